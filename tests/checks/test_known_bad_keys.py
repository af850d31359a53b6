"""`checks.known_bad`: an operator adds or removes a key, relists, and the object leaves or re-enters the cache."""

from __future__ import annotations

import asyncio
import logging

import pytest
from prometheus_client import CollectorRegistry

from informer import DegradedListerWatcher, InformerOptions, QuarantinedError, SharedInformer, checks
from tests.support import WIDGETS, Replay, names, obj, short, source


async def test_add_and_remove_a_key(caplog: pytest.LogCaptureFixture) -> None:
    """When a key is added and removed, each relist should cause the usual handler call, log line and metric."""
    keys: set[str] = set()
    registry, seen = CollectorRegistry(), Replay()
    wrapper = DegradedListerWatcher(source("a", "b"), checks=[checks.known_bad(keys)])

    def quarantined() -> float | None:
        return registry.get_sample_value("informer_quarantined_objects", {"resource": str(WIDGETS), "informer": ""})

    async with SharedInformer(wrapper, options=InformerOptions(registry=registry)) as informer:
        await informer.add_handler(on_change=seen).wait_for_sync(timeout=5)
        seen.calls.clear()

        keys.add("default/a")
        await informer.relist()
        assert (names(informer.lister.list()), quarantined()) == (["b"], 1)
        with pytest.raises(QuarantinedError, match="known-bad keys") as raised:
            informer.lister.get("default/a")
        assert raised.value.entry.fix_commands() == ()

        keys.clear()
        await informer.relist()
        assert (names(informer.lister.list()), quarantined()) == (["a", "b"], 0)
        await asyncio.sleep(1)

    assert [short(change)[0] for change in seen.calls] == ["quarantined", "add"]
    assert [record.levelno for record in caplog.records] == [logging.ERROR, logging.WARNING]
    assert caplog.messages == [
        (
            "Widget default/a cannot be read and is withheld: its key is among the known-bad keys."
            " (no fix command: remove the key from the known-bad keys, then call relist())"
        ),
        "Widget default/a has recovered and is no longer withheld",
    ]


async def test_a_watch_event_consults_the_keys() -> None:
    """When an object changes after its key was added, it should be quarantined without a relist."""
    keys: set[str] = set()
    fake = source("a")
    async with SharedInformer(
        DegradedListerWatcher(fake, checks=[checks.known_bad(keys, reason="ticket 7")])
    ) as informer:
        await informer.wait_for_sync(timeout=5)
        keys.add("default/a")
        await informer.wait_for_version(fake.update("a", {"size": 2}).resource_version, timeout=5)
        assert [entry.summary for entry in informer.lister.withheld()] == ["ticket 7"]


@pytest.mark.parametrize("keys", [["ns/a"], {"ns/a": "why"}, frozenset({"ns/a"})])
def test_any_container(keys) -> None:
    """When the keys are in any container, only the exact key should match."""
    check = checks.known_bad(keys)
    assert [len(check(one)) for one in (obj("a"), obj("ab"), obj("a", namespace="other"))] == [1, 0, 0]


@pytest.mark.parametrize("keys", ["ns/a", b"ns/a", iter(["ns/a"]), None, lambda: {"ns/a"}])
def test_not_a_container(keys) -> None:
    """When `in` would match substrings, consume the keys or fail, the check should be rejected at once."""
    with pytest.raises(TypeError, match="container of keys"):
        checks.known_bad(keys)


def test_equality() -> None:
    """When two checks consult the same container, and only then, they should be equal, so a factory shares the informer."""
    keys: set[str] = set()
    assert checks.known_bad(keys) == checks.known_bad(keys)
    assert checks.known_bad(keys) != checks.known_bad(set())
