"""The advice of writes.md about defaulted fields, on a real API server, which fills in defaults."""

from __future__ import annotations

import pytest

from informer import ApiError
from informer.resources import DEPLOYMENTS
from tests.real.clusters import Cluster
from tests.real.shop import deployment, shop
from tests.real.test_writes_real import OWNERS, Place, during_a_run

pytestmark = [pytest.mark.real, pytest.mark.one_client]


async def test_switch_to_recreate_succeeds_after_the_suggested_patch(core: Cluster):
    """When `context.apply` cannot switch a Deployment to Recreate because of the defaulted `rollingUpdate`, the error
    should suggest a patch. After that patch, the apply should succeed.
    """
    place = Place(core, await core.namespace())
    await place.create(OWNERS, "a", spec={})
    body = deployment(shop(replicas=0))
    recreated = body | {"spec": body["spec"] | {"strategy": {"type": "Recreate"}}}

    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        await context.apply(DEPLOYMENTS, body, adopt=False)
        with pytest.raises(ApiError, match="rollingUpdate") as rejected:
            await context.apply(DEPLOYMENTS, recreated, adopt=False)
        strategy = {"type": "Recreate", "rollingUpdate": None}
        await context.patch_object(DEPLOYMENTS, "shop", {"spec": {"strategy": strategy}})
        applied = await context.apply(DEPLOYMENTS, recreated, adopt=False)

    assert rejected.value.status == 422
    assert '{"spec": {"strategy": {"type": …, "rollingUpdate": None}}}' in rejected.value.message
    assert applied["spec"]["strategy"] == {"type": "Recreate"}
