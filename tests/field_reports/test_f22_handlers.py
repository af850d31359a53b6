"""F22: a handler raises, or never returns."""

import asyncio
import gc
import logging
import re
import threading
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from informer import Added, Change, DegradedListerWatcher, InformerOptions, KubeObject, SharedInformer, Updated
from informer.testing import FakeListerWatcher
from informer.testing._virtual import VirtualTimeLoop, run
from informer.testing.faults import End, Wait
from tests.logs import keeping

from .world import SILENT, WIDGETS, Follower, World, decode_widget, list_json, watch_line, widget_json

KEYS, EVENTS = 100, 10_000


class Seen:
    """The versions that a handler got, by key."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.calls = 0
        self.by_key: dict[str, list[int]] = defaultdict(list)

    def note(self, change: Change[Any]) -> None:
        self.calls += 1
        assert isinstance(change, Added | Updated)
        obj = change.object if isinstance(change, Added) else change.new
        self.by_key[obj.name].append(int(obj.metadata.resource_version))

    @property
    def total(self) -> int:
        return sum(len(versions) for versions in self.by_key.values())

    def in_order(self) -> bool:
        return all(versions == sorted(set(versions)) for versions in self.by_key.values())


@contextmanager
def ending(release: threading.Event) -> Iterator[None]:
    """However the test ends, no thread stays blocked."""
    try:
        yield
    finally:
        release.set()


class DeviceError(Exception):
    """What an application raises."""


@pytest.mark.long
async def test_failing_or_blocked_handlers_do_not_affect_others(world: World) -> None:
    """When some of an informer's handlers raise or hang, the other handlers should still get all events of each object
    in order. The event queue of a hanging handler should stay bounded.
    """
    asyncio_loop = asyncio.get_running_loop()
    assert isinstance(asyncio_loop, VirtualTimeLoop)
    asyncio_loop.wait_for_threads = False  # a blocked thread must not stop the clock
    lines = [watch_line("MODIFIED", widget_json(f"w{i % KEYS}", str(1001 + i))) for i in range(EVENTS)]
    world.on_list(list_json("1000", [widget_json(f"w{i}", "1") for i in range(KEYS)]))
    # The pause lets the handlers finish the list. Together with the events it would exceed `max_backlog` on a fast machine.
    world.on_watch([Wait(1), *[b"".join(lines[i : i + 500]) for i in range(0, EVENTS, 500)], Wait(60)])
    world.on_watch(SILENT, times=None)
    raising, raising_async, fine, fine_async, slow, blocked = (
        Seen(name) for name in ("H1", "H1 async", "H2", "H2 async", "H3", "H3 in a thread")
    )
    release = threading.Event()

    def raises(change: Change[Any]) -> None:
        raising.note(change)
        if raising.calls % 2 == 0:
            raise DeviceError("plain")

    async def raises_async(change: Change[Any]) -> None:
        raising_async.note(change)
        await asyncio.sleep(0)
        if raising_async.calls % 2 == 0:
            raise DeviceError("async")

    async def notes(change: Change[Any]) -> None:
        fine_async.note(change)

    async def sleeps(change: Change[Any]) -> None:
        slow.note(change)
        if slow.calls == 1:
            await asyncio.sleep(3600)

    def blocks(change: Change[Any]) -> None:
        blocked.note(change)
        if blocked.calls == 1:
            release.wait(60)

    registrations = {}

    def prepare(follower: Follower) -> None:
        add = follower.informer.add_handler
        add(on_change=raises, name="H1")
        add(on_change=raises_async, name="H1 async")
        add(on_change=fine.note, name="H2")
        add(on_change=notes, name="H2 async")
        registrations["H3"] = add(on_change=sleeps, name="H3")
        registrations["in thread"] = add(on_change=blocks, in_thread=True, name="H3 in a thread")

    registry = CollectorRegistry()
    options = InformerOptions(registry=registry)
    with keeping("informer.handlers") as failures, ending(release):
        async with world.follow(options=options, before=prepare) as follower:
            await follower.informer.wait_for_version(str(1000 + EVENTS), timeout=30)
            await world.until(59)
            # The watch is read on, and those who can keep up have got everything, in order per key.
            for handler in (raising, raising_async, fine, fine_async):
                assert handler.total == EVENTS + KEYS, handler.name
                assert handler.in_order(), handler.name
            for name, text in (("H1", "plain"), ("H1 async", "async")):
                told = [record for record in failures if record.handler == name]  # type: ignore[attr-defined]  # an extra
                record, *counts = told
                assert record.levelno == logging.ERROR
                assert record.exc_info is not None
                assert isinstance(record.exc_info[1], DeviceError)
                assert str(record.exc_info[1]) == text
                assert record.exc_info[2] is not None
                assert re.search(rf"handler {name} failed on Added of team-a/w\d+;", record.getMessage())
                assert [re.search(r"DeviceError for (\d+) ", count.getMessage())[1] for count in counts] == [  # type: ignore[index]
                    "10",
                    "100",
                    "1000",
                ]
            # Who hangs has a backlog that is bounded and can be seen.
            assert slow.calls == blocked.calls == 1
            for registration in registrations.values():
                assert KEYS <= registration.backlog < options.max_backlog
            labels = {"resource": "widgets.v1.example.test", "informer": ""}
            metric = registry.get_sample_value("informer_handler_backlog", labels)
            assert metric == max(one.backlog for one in registrations.values())

            release.set()
            asyncio_loop.wait_for_threads = True
            await world.until(3700)
            for handler in (slow, blocked):
                assert handler.in_order(), handler.name
                assert {name: versions[-1] for name, versions in handler.by_key.items()} == {
                    f"w{i}": 1000 + EVENTS - KEYS + i + 1 for i in range(KEYS)
                }
            assert all(one.backlog == 0 for one in registrations.values())
            assert world.asked()[:3] == ["LIST rv= limit=500", "WATCH rv=1000", f"WATCH rv={1000 + EVENTS}"]


async def test_shutdown_cancels_a_handler_without_a_warning(world: World) -> None:
    """When the informer stops while a handler is running, it should cancel the handler and log no failure."""
    ended: list[str] = []

    async def sleeps(_: object) -> None:
        try:
            await asyncio.sleep(3600)
        except asyncio.CancelledError:
            ended.append("cancelled")
            raise

    world.on_list(list_json("1", [widget_json("a", "1"), widget_json("b", "1")]))
    world.on_watch(SILENT)
    async with world.follow(before=lambda follower: follower.informer.add_handler(on_add=sleeps)):
        await world.until(10)
    assert ended == ["cancelled"]
    assert world.now < 11
    assert not [record for record in world.log.at(logging.WARNING) if record.name == "informer.handlers"]


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # asyncio's own end is cut short
@pytest.mark.parametrize("kind", [SystemExit, KeyboardInterrupt])
def test_exit_exceptions_propagate_from_a_handler(kind: type[BaseException], caplog: pytest.LogCaptureFixture) -> None:
    """When a handler raises SystemExit or KeyboardInterrupt, it should end the program instead of being logged."""
    calls: list[str] = []

    def leaves(obj: Any) -> None:
        calls.append(obj.name)
        raise kind

    async def main() -> None:
        source = FakeListerWatcher(WIDGETS)
        source.create("a")
        source.create("b")
        informer = SharedInformer(DegradedListerWatcher(source, decode=decode_widget))
        informer.add_handler(on_add=leaves)
        async with informer:
            await asyncio.sleep(60)
            raise AssertionError("the process went on")

    with pytest.raises(kind):
        run(main())
    assert calls == ["a"]
    assert not [record for record in caplog.records if "failed on" in record.getMessage()]
    gc.collect()


async def test_handler_cannot_modify_a_cached_kube_object(world: World) -> None:
    """When a handler tries to modify a `KubeObject`, the informer's default object type, the cache and other handlers
    should still see the original.
    """
    world.on_list(list_json("1", [widget_json("a", "1", spec={"tier": "true"})]))
    world.on_watch([Wait(1), watch_line("MODIFIED", widget_json("a", "2", spec={"tier": "true"})), End.STALL])
    seen: list[str] = []

    def vandal(change: Change[KubeObject]) -> None:
        obj = change.object if isinstance(change, Added) else change.new  # type: ignore[union-attr]  # no others here
        obj.to_dict()["spec"]["tier"] = "false"
        obj["spec"]["tier"] = "false"
        for name, value in (("raw", b"{}"), ("name", "x")):
            with pytest.raises(AttributeError):
                setattr(obj, name, value)

    def reader(change: Change[KubeObject]) -> None:
        obj = change.object if isinstance(change, Added) else change.new  # type: ignore[union-attr]  # no others here
        seen.append(obj["spec"]["tier"])

    def prepare(follower: Follower) -> None:
        follower.informer.add_handler(on_change=vandal)
        follower.informer.add_handler(on_change=reader)

    async with world.follow(decode=None, before=prepare) as follower:
        await world.until(2)
        assert seen == ["true", "true"]
        assert follower.get("a").to_dict()["spec"] == {"tier": "true"}
        assert not [record for record in world.log.at(logging.WARNING) if record.name == "informer.handlers"]
