"""F17: the server goes silent without closing the connection, and the informer must notice."""

import asyncio
import contextlib
import logging
import socket
from collections.abc import Callable

import pytest

from informer import ApiListerWatcher, DegradedListerWatcher, InformerOptions, SharedInformer
from informer.testing import faults, match
from informer.testing.faults import End, Script

from .world import CHECKS, WIDGETS, World, decode_widget, list_json, to_bytes, widget_json

HALF = to_bytes(list_json("50", [widget_json("a", "1"), widget_json("b", "2")]))[:150]


async def test_informer_reconnects_a_silent_watch(world: World) -> None:
    """When a watch connection stays open but delivers nothing for about 75 seconds, the informer should close it and
    open a new watch, without a relist or a warning.
    """
    server = world.server
    server.create(WIDGETS, widget_json("a", ""))
    server.faults.add(match("watch", WIDGETS), faults.Cut(after_lines=1, then=End.STALL))
    async with world.follow() as follower:
        server.create(WIDGETS, widget_json("b", ""))
        await world.until(1)
        assert follower.store == ["a", "b"]
        server.create(WIDGETS, widget_json("c", ""))
        opened = world.times("watch")[0]

        await world.until(opened + 73)
        assert follower.store == ["a", "b"]
        # How old the cache is can be told at any time.
        assert follower.informer.health.seconds_since_contact == pytest.approx(73, abs=2)

        await world.until(opened + 77)
        assert follower.store == ["a", "b", "c"]
        assert follower.calls == ["add a", "add b", "add c"]
        assert follower.informer.health.state == "live"
        assert server.open_connections == 1  # the server has seen the end of the other
        seen_last = server.get(WIDGETS, "b", namespace="team-a")["metadata"]["resourceVersion"]
        assert world.asked()[1:] == [world.asked()[1], f"WATCH rv={seen_last}"]
        assert not world.log.at(logging.WARNING)


async def test_overdue_watch_is_an_error(world: World) -> None:
    """When watches deliver nothing and the server has still not ended them about a minute after `timeoutSeconds`,
    `health.last_error` should report a dead connection.
    """
    server = world.server
    server.faults.add(match("watch", WIDGETS), faults.Script(End.STALL), times=None)
    async with world.follow() as follower:
        await world.until(1)
        due = world.times("watch")[0] + float(server._open_watches()[0].query["timeoutSeconds"])
        await world.until(due + 45)
        assert follower.informer.health.last_error is None
        await world.until(due + 57)  # 15 s overdue, then a last connection of 5 s, and 30 s of grace
        assert "dead" in str(follower.informer.health.last_error)


async def test_short_watch_timeout_detects_silence_sooner(world: World) -> None:
    """When a watch hangs and `watch_timeout` is 20 s, the informer should reconnect and catch up within 75 s. A watch
    may last up to twice `watch_timeout`, plus a 30 s grace period.
    """
    server = world.server
    server.watch_rules.bookmark_period = None
    server.create(WIDGETS, widget_json("a", ""))
    server.faults.add(match("watch", WIDGETS), faults.Script(End.STALL))
    async with world.follow(options=InformerOptions(watch_timeout=20.0)) as follower:
        server.create(WIDGETS, widget_json("b", ""))
        await world.until(72)  # twice the option, and 30 s
        assert follower.store == ["a", "b"]


async def test_watch_timeouts_are_randomized(world: World) -> None:
    """When watches are opened, their `timeoutSeconds` should vary between five and ten minutes."""
    world.server.watch_rules.bookmark_period = 60
    async with world.follow():
        await world.until(7200)
        limits = [int(one.query["timeoutSeconds"]) for one in world.server._open_watches()]
        assert len(limits) >= 12
        assert all(300 <= limit <= 600 for limit in limits)
        assert len(set(limits)) > len(limits) / 2
        assert not world.log.at(logging.DEBUG + 1)  # quiet but alive is nothing to speak of


@pytest.mark.parametrize(("verb", "limit"), [("list", 120.0), ("watch", 120.0)])
async def test_request_without_a_response_times_out(world: World, verb: str, limit: float) -> None:
    """When the API server never responds to a LIST or WATCH, the informer should time out after 120 seconds and retry
    the request.
    """
    world.server.create(WIDGETS, widget_json("a", ""))
    world.server.faults.add(match(verb, WIDGETS), faults.NoAnswer())
    async with world.follow(sync=False) as follower:
        await world.until(limit - 1)
        assert len(world.times(verb)) == 1
        await world.until(limit + 0.7)
        health = follower.informer.health
        assert health.state == "failing"
        assert health.last_error is not None
        assert f"no answer within {limit:g} s" in health.last_error
        assert world.server.open_connections == 0
        await world.until(limit + 5)
        assert follower.store == ["a"]
        first, second = world.times(verb)
        assert second - first >= limit + 0.8
        assert len(world.times("list")) == (2 if verb == "list" else 1)
        assert follower.informer.health.state == "live"


async def test_connection_attempt_times_out(world: World) -> None:
    """When the TCP handshake with the API server never completes, the informer should report a connection failure after
    10 seconds.
    """
    with socket.socket() as deaf, contextlib.ExitStack() as others:
        deaf.bind(("127.0.0.1", 0))
        deaf.listen(0)
        for _ in range(3):
            other = others.enter_context(socket.socket())
            other.setblocking(False)
            other.connect_ex(deaf.getsockname())
        api = world.server.api_client()
        api.configuration.host = f"http://127.0.0.1:{deaf.getsockname()[1]}"
        async with world.follow(api=api, sync=False) as follower:
            await world.until(9)
            assert follower.informer.health.last_error is None
            await world.until(10.5)
            health = follower.informer.health
            assert health.state == "failing"
            assert health.last_error is not None
            assert "no connection within 10 s" in health.last_error


async def test_stalled_list_body_times_out(world: World) -> None:
    """When a LIST response stalls halfway during a relist, the informer should time out after 120 seconds and retry,
    keeping its cached objects in the meantime.
    """
    world.server.create(WIDGETS, widget_json("a", ""))
    world.on_list(faults.Pass(), Script(HALF, End.STALL))
    async with world.follow() as follower:
        await world.until(5)
        relist = asyncio.create_task(follower.informer.relist())
        await world.until(120)
        assert not relist.done()
        assert follower.store == ["a"]
        world.server.create(WIDGETS, widget_json("b", ""))
        await world.until(125.5)  # 120 s for a page
        assert follower.informer.health.state == "failing"
        await relist
        assert world.now < 130
        assert len(world.times("list")) == 3
        assert follower.store == ["a", "b"]
        assert not follower.quarantine


SILENCES: dict[str, tuple[Callable[[World], object], int]] = {
    "a": (lambda world: world.on_watch(Script(b"\n", End.STALL)), 0),
    "b, watch": (lambda world: world.on_watch(faults.NoAnswer()), 0),
    "b, list": (lambda world: world.on_list(faults.NoAnswer()), 0),
    "c": (lambda world: world.on_list(Script(HALF, End.STALL)), 0),
    # The refusal was read to its end, so its connection waits in the client's pool for the next request.
    "in backoff": (lambda world: world.on_list(faults.status_answer(500, "InternalError", "no", retry_after=60)), 1),
}


@pytest.mark.parametrize(("silence", "pooled"), SILENCES.values(), ids=SILENCES)
async def test_cancelling_is_prompt_and_leaves_no_socket(
    world: World, silence: Callable[[World], object], pooled: int
) -> None:
    """When an informer is cancelled while waiting on a hung request or backing off after an error, it should stop
    promptly and leak no socket or task.
    """
    silence(world)
    async with world.server.api_client() as api:
        source = DegradedListerWatcher(ApiListerWatcher(api, WIDGETS), decode=decode_widget, checks=CHECKS)

        async def follow() -> None:
            async with SharedInformer(source):
                await asyncio.Event().wait()

        task = asyncio.create_task(follow())
        await world.until(10)
        assert world.server.open_connections == 1
        begin = world.now
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert world.now - begin < 1
        await asyncio.sleep(0.1)
        assert world.server.open_connections == pooled
        # One task is the test, and the server has one for each connection.
        assert len(asyncio.all_tasks()) == 1 + pooled
        asked = len(world.server.requests)
        await asyncio.sleep(1000)
        assert len(world.server.requests) == asked
