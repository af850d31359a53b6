"""Run the example of howto/field-ownership.md against a real API server, which fills in defaults."""

from __future__ import annotations

import pytest

from informer import ApiError
from informer.resources import DEPLOYMENTS
from tests.docs.pages import program
from tests.real.clusters import Cluster
from tests.real.shop import deployment, shop
from tests.real.test_writes_real import OWNERS, Place, during_a_run

pytestmark = [pytest.mark.real, pytest.mark.one_client]


async def test_switch_to_recreate(core: Cluster):
    """When a defaulted `rollingUpdate` makes an apply fail, it should succeed after the page's patch."""
    switch_to_recreate = program("howto/field-ownership", "switch_to_recreate")["switch_to_recreate"]
    place = Place(core, await core.namespace())
    await place.create(OWNERS, "a", spec={})
    body = deployment(shop(replicas=0))
    recreated = body | {"spec": body["spec"] | {"strategy": {"type": "Recreate"}}}

    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        await context.apply(DEPLOYMENTS, body, adopt=False)
        with pytest.raises(ApiError, match="rollingUpdate") as rejected:
            await context.apply(DEPLOYMENTS, recreated, adopt=False)
        await switch_to_recreate(context, "shop")
        applied = await context.apply(DEPLOYMENTS, recreated, adopt=False)

    assert rejected.value.status == 422
    assert applied["spec"]["strategy"] == {"type": "Recreate"}
