"""The recipes of the manual, on the fake server."""

import pytest

from informer.resources import CLUSTER_ROLES
from informer.testing import FakeApiServer
from tests.controller.operating import CONFIG_MAPS, EVENTS, SECRETS, WEBSITES
from tests.docs import recipes
from tests.real.clusters import CRDS, NAMESPACES, cluster_of

LONG = {"writes: register": pytest.mark.long}


@pytest.mark.long
@pytest.mark.parametrize("recipe", [pytest.param(name, marks=LONG.get(name, ())) for name in recipes.RECIPES])
async def test_recipe_behaves_as_documented(recipe, tmp_path):
    """When an example program is copied unchanged from a how-to guide and run against the fake API server, it should
    pass the assertions that `recipes.py` defines for that example.
    """
    resources = [WEBSITES, CONFIG_MAPS, SECRETS, EVENTS, NAMESPACES, recipes.DEPLOYMENTS, CLUSTER_ROLES, CRDS]
    async with FakeApiServer(resources, install_crds=True) as server:
        kubeconfig = server.kubeconfig(tmp_path / "config")
        async with cluster_of(kubeconfig, core=True, package="kubernetes_asyncio") as cluster:
            await recipes.run(recipe, cluster, WEBSITES, tmp_path)
