"""The degraded mode end to end: from the API server through the quarantine and cache to the handlers."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from informer import (
    ApiListerWatcher,
    DegradedListerWatcher,
    Event,
    InformerOptions,
    Item,
    KubeObject,
    ListOptions,
    Page,
    SharedInformer,
    WatchOptions,
    checks,
    readiness,
)
from informer.testing import FakeApiServer, FakeListerWatcher
from tests.support import TIMEOUT_CHECK, WIDGETS, Replay, good, obj, short


class WidgetEditor:
    """One widget and its server."""

    def __init__(self, server: FakeApiServer) -> None:
        self.server = server

    def create(self, timeout: str, **metadata) -> None:
        self.server.create(WIDGETS, {"metadata": {"name": "a", **metadata}, "spec": {"timeout": timeout}})

    def good(self, timeout: str = "5m") -> None:
        self.server.patch(WIDGETS, "a", {"spec": {"timeout": timeout}})

    def bad(self, timeout: str = "1") -> None:
        self.good(timeout)

    def delete(self) -> None:
        self.server.delete(WIDGETS, "a")

    def patch(self, **metadata) -> None:
        self.server.patch(WIDGETS, "a", {"metadata": metadata})

    def recreate(self, timeout: str) -> None:
        self.delete()
        self.create(timeout)


Step = Callable[[WidgetEditor], None]

# Steps before the handler is added; steps after that; the event; the expected handler calls; the object's final state.
TABLE: dict[str, tuple[list[Step], list[Step], Step, list[str], str]] = {
    "unknown, bad": ([], [], lambda w: w.create("1"), ["quarantined new"], "bad"),
    "good, bad": ([lambda w: w.create("1m")], [], lambda w: w.bad(), ["quarantined old"], "bad"),
    "good, bad of another life": (
        [lambda w: w.create("1m")],
        [],
        lambda w: w.recreate("1"),
        ["delete", "quarantined new"],
        "bad",
    ),
    "bad, bad in the same way": ([lambda w: w.create("1")], [], lambda w: w.patch(labels={"x": "y"}), [], "bad"),
    "bad, bad in another way": ([lambda w: w.create("1")], [], lambda w: w.bad("2"), ["quarantined new"], "bad"),
    "bad, another finalizer": (
        [lambda w: w.create("1")],
        [],
        lambda w: w.patch(finalizers=["x.test/y"]),
        ["quarantined new"],
        "bad",
    ),
    "bad, begins to terminate": (
        [lambda w: w.create("1", finalizers=["x.test/y"])],
        [],
        lambda w: w.delete(),
        ["quarantined new"],
        "bad",
    ),
    "bad, good": ([lambda w: w.create("1")], [], lambda w: w.good(), ["add"], "good"),
    "bad, never good, gone": ([lambda w: w.create("1")], [], lambda w: w.delete(), [], "none"),
    "good before the handler joined, bad, gone": (
        [lambda w: w.create("1m"), lambda w: w.bad()],
        [],
        lambda w: w.delete(),
        [],
        "none",
    ),
    "bad, once good, gone": (
        [lambda w: w.create("1m")],
        [lambda w: w.bad()],
        lambda w: w.delete(),
        ["delete unknown"],
        "none",
    ),
    "bad, once good, good of another life": (
        [lambda w: w.create("1m")],
        [lambda w: w.bad()],
        lambda w: w.recreate("2m"),
        ["delete unknown", "add"],
        "good",
    ),
    "bad, never good, good of another life": (
        [lambda w: w.create("1")],
        [],
        lambda w: w.recreate("2m"),
        ["add"],
        "good",
    ),
    "bad, never good, bad of another life": (
        [lambda w: w.create("1")],
        [],
        lambda w: w.recreate("1"),
        ["quarantined new"],
        "bad",
    ),
}


def describe_change(change: tuple) -> str:
    match change:
        case ("quarantined", None, _):
            return "quarantined new"
        case ("quarantined", _, _):
            return "quarantined old"
        case ("delete", _, "unknown"):
            return "delete unknown"
        case _:
            return change[0]


@pytest.mark.quick_cases(4)
@pytest.mark.parametrize("mode", ["list", "stream"])
@pytest.mark.parametrize("by", ["watch", "relist"])
@pytest.mark.parametrize("row", TABLE.values(), ids=TABLE)
async def test_validity_transitions_reach_handlers_cache_and_health(row, by: str, mode):
    """When an object switches between valid and invalid, the informer should notify handlers, cache the object only
    while it is valid, and otherwise count it as invalid in its health status.
    """
    before, known, event, expected, end = row
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as client:
        editor = WidgetEditor(server)
        for step in before:
            step(editor)
        source = DegradedListerWatcher(ApiListerWatcher(client, WIDGETS), checks=[TIMEOUT_CHECK])
        async with SharedInformer(source, options=InformerOptions(initial_list=mode)) as informer:
            await informer.wait_for_sync(timeout=60)
            replay = Replay()
            informer.add_handler(on_change=replay)
            for step in known:
                step(editor)
            await asyncio.sleep(1)
            calls = len(replay.calls)
            if by == "watch":
                event(editor)
            else:
                with server.drop_events():
                    event(editor)
                await informer.relist()
            await asyncio.sleep(1)
            actual = [describe_change(short(change)) for change in replay.calls[calls:]]
            if by == "relist":  # nobody has seen the last state
                expected = ["delete unknown" if text == "delete" else text for text in expected]
            assert actual == expected
            assert len(informer.lister) == (end == "good")
            assert [*source.quarantine] == (["default/a"] if end == "bad" else [])
            assert informer.health.quarantined == (end == "bad")
            assert informer.lister.complete == (end != "bad")
            if by == "watch":  # never a second request for a bad object's sake
                assert len(server.requests) == (2 if mode == "list" else 1)


class ChurningSource:
    """A source of a thousand widgets that cannot be read, each of which is edited every twenty seconds."""

    resource = WIDGETS
    count, edits = 1_000, 12

    def __init__(self) -> None:
        self.calls: list[str] = []

    def _all(self, version: int) -> Iterator[Item[KubeObject]]:
        return (good(obj(f"w-{number}", version, timeout="1")) for number in range(self.count))

    async def list(self, _: ListOptions, /) -> Page[KubeObject]:
        self.calls.append("list")
        return Page([*self._all(1)], "1")

    @asynccontextmanager
    async def watch(self, _: WatchOptions, /) -> AsyncIterator[AsyncIterator[Event[KubeObject]]]:
        self.calls.append("watch")
        yield self._events()

    async def _events(self) -> AsyncIterator[Event[KubeObject]]:
        for edit in range(self.edits):
            await asyncio.sleep(20)
            for item in self._all(2 + edit):
                yield item
        await asyncio.Event().wait()


@pytest.mark.long
async def test_churn_of_invalid_objects_causes_no_relists_or_log_flood(caplog: pytest.LogCaptureFixture):
    """When 1,000 invalid objects are each updated twelve times, the informer should send only one LIST and one WATCH.
    It should log the total count, but only 100 of the objects individually.
    """
    edited = ChurningSource()
    source = DegradedListerWatcher(edited, checks=[TIMEOUT_CHECK])
    async with SharedInformer(source) as informer:
        await informer.wait_for_sync(timeout=60)
        changes: list[object] = []
        informer.add_handler(on_change=changes.append)
        await asyncio.sleep(20 * edited.edits + 1)
        assert edited.calls == ["list", "watch"]
        assert len(changes) == edited.count  # as initial ones; an edit that fixes nothing is no change
        assert {entry.times_seen for entry in source.quarantine.values()} == {1 + edited.edits}
    named = [record for record in caplog.records if record.levelname == "ERROR" and "timeout" in record.getMessage()]
    assert len(named) == 100
    assert any("1000 objects" in record.getMessage() for record in caplog.records)


def broken(obj: KubeObject) -> object:
    return obj["spec"]["typo"]


@pytest.mark.parametrize(
    ("judges", "culprit"),
    [
        ({"decode": broken}, "decode=broken"),
        ({"checks": [checks.duration("metadata.name")]}, "the check of metadata.name"),
    ],
    ids=["decode", "check"],
)
async def test_readiness_fails_while_all_objects_are_invalid(
    caplog: pytest.LogCaptureFixture, judges: dict[str, Any], culprit: str
) -> None:
    """When an informer has several objects and a user's decoder or validation check rejects every one, the readiness
    probe should return 503 and name that decoder or check.
    """
    fake = FakeListerWatcher(WIDGETS)
    fake.create("a", {})
    async with SharedInformer(DegradedListerWatcher(fake, **judges)) as informer:
        await informer.wait_for_sync(timeout=5)
        await asyncio.sleep(1)
        assert readiness(informer)[0] == 200  # of one object, nobody can tell whose fault it is
        for name in "bcd":
            fake.create(name, {})
        await asyncio.sleep(1)
        assert (informer.health.state, readiness(informer)[0]) == ("failing", 503)
        assert f"all 4 objects of {WIDGETS} are withheld: {culprit} refuses them" in readiness(informer)[1]
        assert [line for line in caplog.messages if line.startswith("all ") and culprit in line]
        fake.create("5m", {"typo": 1})
        await asyncio.sleep(1)
        assert (informer.health.state, readiness(informer)[0]) == ("live", 200)
        fake.delete("5m")
        await asyncio.sleep(1)
        assert (informer.health.state, readiness(informer)[0]) == ("failing", 503)


@pytest.mark.parametrize("initial_list", ["list", "stream"])
@pytest.mark.parametrize("history", ["fixed", "fixed while known-bad", "recreated"])
async def test_readiness_names_what_rejects_the_objects_now(initial_list: Any, history: str) -> None:
    """When objects that once had invalid durations are all marked as known-bad, the readiness probe should name the
    known-bad keys instead of the duration check.
    """
    fake = FakeListerWatcher(WIDGETS)
    keys: set[str] = set()
    for name in "ab":
        fake.create(name, {"timeout": "1"})
    source = DegradedListerWatcher(fake, checks=[TIMEOUT_CHECK, checks.known_bad(keys)])
    async with SharedInformer(source, options=InformerOptions(initial_list=initial_list)) as informer:
        await informer.wait_for_sync(timeout=5)
        await informer.relist()
        await asyncio.sleep(1)
        assert "withheld: the check of spec.timeout refuses them" in readiness(informer)[1]
        all_keys = set(source.quarantine)
        if history == "fixed while known-bad":
            keys.update(all_keys)
        for name in "ab":
            if history == "recreated":
                fake.delete(name)
                fake.create(name, {"timeout": "5m"})
            else:
                fake.update(name, {"timeout": "5m"})
        await asyncio.sleep(1)
        keys.update(all_keys)
        await informer.relist()
        await asyncio.sleep(1)
        assert "withheld: the check of known-bad keys refuses them" in readiness(informer)[1]


async def test_check_of_a_field_that_no_object_has_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    """When a validation check names a field that no object has, such as the typo `spec.refrsh`, the informer should log
    one hint to check the spelling. A field that is present but null should get no hint.
    """
    fake = FakeListerWatcher(WIDGETS)
    fake.create("a", {"refresh": "1m", "limits": {"x": "1"}, "old": None})
    fake.create("b", {"refesh": ["refesh"]})
    paths = ["spec.refresh", "spec.limits[*]", "spec.old", "spec.nodes.refresh", "spec.refrsh", "metadata.nme"]
    async with SharedInformer(
        DegradedListerWatcher(fake, checks=[checks.duration(path) for path in paths])
    ) as informer:
        await informer.wait_for_sync(timeout=5)
        await informer.relist()
        await asyncio.sleep(1)
    actual = [line for line in caplog.messages if "check its spelling" in line]
    assert [line.split()[7] for line in actual] == ["spec.refrsh,", "metadata.nme,"]
