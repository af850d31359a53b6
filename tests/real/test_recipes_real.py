"""The recipes of the manual, on a real control plane."""

import pytest

from tests.docs import recipes

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@pytest.mark.parametrize("recipe", recipes.RECIPES)
async def test_recipe(core, recipe, tmp_path):
    """When somebody copies a recipe, it should bring about what its page says."""
    await recipes.run(recipe, core, await core.widgets(), tmp_path)
