"""The recipes of the manual, on a real control plane."""

import pytest

from tests.docs import recipes

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@pytest.mark.parametrize("recipe", recipes.RECIPES)
async def test_recipe_has_its_documented_effect(core, recipe, tmp_path):
    """When an example program from the how-to guides runs unchanged against a real API server, it should have the
    effect that its guide describes.
    """
    await recipes.run(recipe, core, await core.widgets(), tmp_path)
