"""What the 404 responses of real API servers mean, and the hints that explain them."""

import pytest
from attrs import evolve

from informer import ApiError, InformerFactory, SyncError
from informer._core.errors import is_gone
from informer.resources import CLUSTER_ROLES, CONFIG_MAPS
from tests.real.clusters import GIVE_UP_SECONDS, Cluster
from tests.sending import request

pytestmark = [pytest.mark.real, pytest.mark.one_client]


async def test_404_means_gone_only_for_a_missing_object(cluster: Cluster, serves_core: bool) -> None:
    """When a real server responds with 404, `is_gone` should return True if the object is missing, and False if the API
    group, version or resource is unknown.
    """
    api, widgets = await cluster.api_client(), await cluster.widgets()
    cases = {
        widgets.path("missing", "a"): True,
        evolve(widgets, plural="others").path("missing", "a"): False,
        evolve(widgets, version="v9").path("missing", "a"): False,
        evolve(widgets, group="missing.test").path("missing", "a"): False,
    }
    if serves_core:
        cases[CONFIG_MAPS.path("missing", "a")] = True
        cases[CLUSTER_ROLES.path(None, 'system:a "b"  ä')] = True
        cases[evolve(CONFIG_MAPS, plural="others").path("missing", "a")] = False
    for path, gone in cases.items():
        for method in ("GET", "DELETE"):
            with pytest.raises(ApiError, match="404") as raised:
                await request(api, method, path, timeout=GIVE_UP_SECONDS)
            assert is_gone(raised.value) == gone, raised.value


async def test_error_for_a_singular_name_suggests_the_plural(cluster: Cluster) -> None:
    """When an informer is mistakenly created for the resource `widget` instead of `widgets`, `wait_for_sync` should
    raise an error that suggests the plural name.
    """
    widgets = await cluster.widgets()
    await cluster.discovered(widgets)
    async with InformerFactory(await cluster.api_client()) as factory:
        informer = factory.informer(evolve(widgets, plural=widgets.plural.removesuffix("s")))
        with pytest.raises(SyncError, match=f"but it serves {widgets}: check the plural"):
            await informer.wait_for_sync()
