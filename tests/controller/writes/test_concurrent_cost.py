"""A write stays linear if a large map or a long list has changed since the reconcile read it."""

import tracemalloc
from unittest import mock

import attrs
import pytest

from informer import KubeObject
from informer.controller._writes.noop import merge_patch
from tests.controller.operating import WEBSITES
from tests.models.writing import reconciled_status


@attrs.define
class Status:
    seen: dict[str, int]
    phase: str = ""


@attrs.define
class Site:
    status: Status


def spy(owner, name):
    return mock.patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


@pytest.mark.parametrize("writer", ["another client", "the reconcile"])
async def test_changed_map_is_not_copied_for_each_entry(server, writer):
    """When all 200 entries of a map have changed since a status instance was read, patching that instance should keep
    them, and neither decode the object nor copy the map once for each entry.
    """
    keys = [f"k{n}" for n in range(200)]
    newer = {"seen": dict.fromkeys(keys, 1)}

    async def act(site, context):
        if writer == "another client":
            server.patch(WEBSITES, "a", {"status": newer}, namespace="shop")
        else:
            await context.patch_status(newer)
            site.status.seen = newer["seen"]
        site.status.phase = "Ready"
        with spy(KubeObject, "to_dict") as decode, spy(merge_patch, "with_values") as copy:
            await context.patch_status(site.status)
        assert decode.call_count < 50
        assert copy.call_count < 50

    stored = await reconciled_status(server, Site, {"seen": dict.fromkeys(keys, 0)}, act)
    assert stored["status"] == newer | {"phase": "Ready"}


def test_deep_paths_are_not_copied_at_each_level():
    """When 100 values are set 500 levels deep, it should take about as much memory as the result."""
    parents = ("a",) * 500
    values = {(*parents, f"k{n}"): n for n in range(100)}
    tracemalloc.start()
    try:
        result = merge_patch.with_values({}, values)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert len(merge_patch.value_at(result, parents)) == 100
    assert peak < 1_000_000
