"""`Lister.last_valid` returns the previous state of a quarantined object, unless its key is known-bad."""

import asyncio
from datetime import timedelta

import pytest
from attrs import evolve, frozen

from informer import (
    DegradedListerWatcher,
    InformerFactory,
    NotFollowedError,
    NotSyncedError,
    Problem,
    QuarantinedError,
    SharedInformer,
    checks,
)
from informer.testing import FakeApiServer, FakeListerWatcher
from tests.support import WIDGETS


@frozen
class Spec:
    timeout: timedelta


@frozen
class Widget:
    spec: Spec


def widget(timeout: str) -> dict[str, object]:
    return {"metadata": {"name": "x", "namespace": "a"}, "spec": {"timeout": timeout}}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("namespace", [None, ["a", "b"]])
async def test_last_valid_state_outlives_invalid_edits_and_relists(namespace) -> None:
    """When a valid object receives two invalid edits, `last_valid` should return its valid state until it is repaired,
    while the other reads omit it and the second `on_quarantined` receives no old state.
    """
    first, olds = Widget(Spec(timedelta(minutes=1))), []
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.create(WIDGETS, widget("1m"))
        informer = factory.informer(WIDGETS, model=Widget, namespace=namespace)
        await informer.add_handler(on_quarantined=lambda old, _: olds.append(old)).wait_for_sync()
        assert informer.lister.last_valid("a/x") is informer.lister["a/x"]
        for typo in ("2", "3"):
            server.patch(WIDGETS, "x", widget(typo), namespace="a")
            await asyncio.sleep(30)
            await informer.relist()
            assert (informer.lister.last_valid("a/x"), informer.lister.list()) == (first, [])
            with pytest.raises(QuarantinedError):
                informer.lister.get("a/x")
        assert olds == [first, None]
        server.patch(WIDGETS, "x", widget("3m"), namespace="a")
        await asyncio.sleep(30)
        assert informer.lister.last_valid("a/x") == Widget(Spec(timedelta(minutes=3)))


@pytest.mark.parametrize("is_recreated", [False, True])
async def test_last_valid_state_ends_with_the_uid(is_recreated: bool) -> None:
    """When a relist finds a quarantined object deleted, or replaced by an invalid one, `last_valid` should be None."""
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.create(WIDGETS, widget("1m"))
        informer = factory.informer(WIDGETS, model=Widget)
        await informer.wait_for_sync()
        server.patch(WIDGETS, "x", widget("1"), namespace="a")
        await asyncio.sleep(30)
        with server.drop_events():
            server.delete(WIDGETS, "x", namespace="a")
            if is_recreated:
                server.create(WIDGETS, widget("1"))
        await informer.relist()
        assert (informer.lister.last_valid("a/x"), len(informer.lister.withheld())) == (None, is_recreated)


@pytest.mark.parametrize("sensitive", [False, True])
@pytest.mark.parametrize("other_problems", [0, 1, 150])
async def test_known_bad_object_has_no_last_valid_state(sensitive: bool, other_problems: int) -> None:
    """When a key becomes known-bad, `last_valid` should return None, however many other problems the object has."""
    source, keys = FakeListerWatcher(evolve(WIDGETS, sensitive=sensitive)), set()
    source.create("x", [])

    def no_items(obj):
        return [Problem(("spec", index), "", "is not allowed") for index in obj["spec"]]

    degraded = DegradedListerWatcher(source, checks=[no_items, checks.known_bad(keys, reason="it is too large")])
    async with SharedInformer(degraded) as informer:
        await informer.wait_for_sync()
        source.update("x", [*range(other_problems)])
        await asyncio.sleep(30)
        assert informer.lister.last_valid("default/x")["spec"] == []
        keys.add("default/x")
        await informer.relist()
        assert informer.lister.last_valid("default/x") is None


async def test_last_valid_raises_if_the_cache_cannot_know() -> None:
    """When the cache has not synced or does not cover the namespace, `last_valid` should raise, not return None."""
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        informer = factory.informer(WIDGETS, namespace=["a"])
        with pytest.raises(NotSyncedError):
            informer.lister.last_valid("a/x")
        await informer.wait_for_sync()
        with pytest.raises(NotFollowedError):
            informer.lister.last_valid("b/x")
        with pytest.raises(TypeError, match="obj.key"):
            informer.lister.last_valid(widget("1m"))
