"""The recipes of the manual, on a real control plane."""

import pytest

from tests.docs import recipes

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@pytest.mark.parametrize("recipe", recipes.RECIPES)
async def test_recipe_has_its_documented_effect(core, recipe, tmp_path):
    """When a recipe runs unchanged, it should have the effect that its page describes."""
    await recipes.run(recipe, core, await core.widgets(), tmp_path)
