"""The recipes of the manual, on the fake server."""

import pytest

from informer.testing import FakeApiServer
from tests.controller.operating import CONFIG_MAPS, EVENTS, SECRETS, WEBSITES
from tests.docs import recipes
from tests.real.clusters import NAMESPACES, cluster_of


@pytest.mark.parametrize("recipe", recipes.RECIPES)
async def test_recipe(recipe, tmp_path):
    """When somebody copies a recipe, it should bring about what its page says."""
    async with FakeApiServer([WEBSITES, CONFIG_MAPS, SECRETS, EVENTS, NAMESPACES, recipes.DEPLOYMENTS]) as server:
        kubeconfig = server.kubeconfig(tmp_path / "config")
        async with cluster_of(kubeconfig, core=True, package="kubernetes_asyncio") as cluster:
            await recipes.run(recipe, cluster, WEBSITES, tmp_path)
