"""Cleared status fields and moved list items on a real cluster."""

from typing import TypedDict

import pytest

pytest.importorskip("pydantic")

from informer import ApiError
from tests.models.reading import REQUIRED, make
from tests.models.write.test_cleared_status import FAILED, clear_error, each_kind, site_with
from tests.real.clusters import Cluster
from tests.real.test_models_real import rewritten

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@each_kind
async def test_cleared_status_field_is_refused_or_removed(core: Cluster, kind) -> None:
    """When a reconcile clears a field that it has received or written, it should raise until it passes `replace=True`."""
    widgets, namespace = await core.widgets(), await core.namespace()
    await core.create(widgets, {"metadata": {"name": "it", "namespace": namespace}, "spec": {}})
    await core.patch(widgets, "it", {"status": FAILED | {"other": 1}}, namespace=namespace, subresource="status")
    seen = []

    async def look() -> None:
        seen.append((await core.get(widgets, "it", namespace=namespace))["status"])

    async def act(site, context) -> None:
        await context.patch_status(kind.cls(phase="Retrying"))
        await look()
        await clear_error(kind, site.status, context)
        await look()
        site.status.last_error = "again"
        await context.patch_status(site.status)
        await look()
        await clear_error(kind, site.status, context)
        await look()

    await rewritten(core, widgets, site_with(kind.cls), namespace, act)
    ready = {"phase": "Ready", "other": 1}
    assert seen == [FAILED | {"phase": "Retrying", "other": 1}, ready, ready | {"lastError": "again"}, ready]


class Rule(TypedDict):
    port: int


async def test_item_that_moves_to_a_list_with_a_narrower_schema(core: Cluster) -> None:
    """When the new list's schema lacks an item's undeclared field, the edit should be rejected, but a copy should work."""

    def list_of(*fields: str) -> dict:
        properties = {field: {"type": "integer"} for field in fields}
        return {"type": "array", "items": {"type": "object", "properties": properties}}

    lists = {"rules": list_of("port", "weight"), "wide": list_of("port", "weight"), "narrow": list_of("port")}
    widgets, namespace = await core.widgets(schema={"type": "object", "properties": lists}), await core.namespace()
    spec = {"rules": [{"port": 1, "weight": 10}, {"port": 2, "weight": 20}], "wide": [], "narrow": []}
    await core.create(widgets, {"metadata": {"name": "it", "namespace": namespace}, "spec": spec})
    model = make("attrs", spec=(dict[str, list[Rule]], REQUIRED))

    async def act(_, context) -> None:
        async def move(target: str, convert=lambda item: item) -> None:
            def change(site):
                site.spec[target].append(convert(site.spec["rules"].pop()))
                return site

            await context.edit(widgets, "it", change, model=model)

        await move("wide")
        with pytest.raises(ApiError, match=r"narrow\[0\]\.weight") as caught:
            await move("narrow")
        assert caught.value.status == 422
        await move("narrow", dict)

    stored = await rewritten(core, widgets, model, namespace, act)
    assert stored["spec"] == {"rules": [], "wide": [{"port": 2, "weight": 20}], "narrow": [{"port": 1}]}
