"""F11: a watch response that contains an error instead of events, or whose last line is truncated."""

import json
import logging

import pytest

from informer import ApiError, ApiListerWatcher, WatchOptions
from informer.testing import faults
from informer.testing.faults import End, Fault, Script

from .world import SILENT, WIDGETS, World, list_json, status_json, to_bytes, watch_line, widget_json

TORN = b'{"type":"MODIFIED","object":{"metadata":{"name":"a"'
ARRIVAL = watch_line("ADDED", widget_json("a", "21"))


def pretty(body: object) -> bytes:
    return json.dumps(body, indent=2).encode()


FORBIDDEN = faults.Answer(403, status_json(403, "Forbidden", "no"), pretty=True)
BUSY = pretty(status_json(429, "TooManyRequests", "slow down", {"retryAfterSeconds": 5}))
COMPACT = to_bytes(json.loads(BUSY))
LINES = [line + b"\n" for line in BUSY.split(b"\n")]


@pytest.mark.parametrize(
    ("answer", "error", "pause"),
    [
        pytest.param(FORBIDDEN, "403 Forbidden", 0.8, id="(a) a refusal over ten lines"),
        pytest.param(Script(BUSY), "429 TooManyRequests", 5.0, id="(b) a refusal in an answer of 200"),
        pytest.param(Script(*LINES), "429 TooManyRequests", 5.0, id="(b) line by line"),
        pytest.param(Script(COMPACT), "429 TooManyRequests", 5.0, id="(b) in one line"),
        pytest.param(Script(COMPACT + b"\n"), "429 TooManyRequests", 5.0, id="(b) in one line that ends"),
        pytest.param(Script(*LINES, End.STALL), "429 TooManyRequests", 5.0, id="(b) and then silence"),
        pytest.param(
            Script(b"<html><body>502 Bad Gateway</body></html>", content_type="text/html"),
            "UnreadableAnswer: watch widgets.v1.example.test: ",
            0.8,
            id="(e) a page",
        ),
    ],
)
async def test_error_response_of_any_format_is_one_failure(
    world: World, answer: Fault, error: str, pause: float
) -> None:
    """When a WATCH response contains a Status or an HTML page instead of events, the informer should count one failure,
    however many lines the body has, and back off.
    """
    world.on_list(list_json("20", [widget_json("x", "1")]))
    world.on_watch(answer, SILENT)
    async with world.follow() as follower:
        await world.server.wait_until(lambda: len(world.times("watch")) == 2)
        health = follower.informer.health
        assert health.consecutive_failures == 1
        assert health.last_error is not None
        assert health.last_error.startswith(error)
        (record,) = world.log.at(logging.INFO)
        assert record.levelno == logging.WARNING
        assert not follower.quarantine
        assert follower.store == ["x"]
        assert follower.calls == ["add x"]
        assert world.asked()[2:] in (["WATCH rv=20"], ["LIST rv=20", "WATCH rv=20"])
        assert world.server.requests[2].time - world.server.requests[1].time >= pause


@pytest.mark.parametrize(
    ("answer", "status", "reason"),
    [(FORBIDDEN, 403, "Forbidden"), (Script(BUSY), 429, "TooManyRequests"), (Script(*LINES), 429, "TooManyRequests")],
)
async def test_multiline_status_in_a_watch_raises_with_its_code_and_reason(
    world: World, answer: Fault, status: int, reason: str
) -> None:
    """When a WATCH response is a Status that is pretty-printed over several lines, `ApiListerWatcher` should raise an
    ApiError with the Status's code, reason and retry delay.
    """
    world.on_watch(answer)
    async with world.server.api_client() as api:

        async def watch() -> None:
            async with ApiListerWatcher(api, WIDGETS).watch(WatchOptions(resource_version="20")) as events:
                async for _ in events:
                    pass

        with pytest.raises(ApiError) as caught:
            await watch()
    assert (caught.value.status, caught.value.reason) == (status, reason)
    assert caught.value.retry_after == (5.0 if status == 429 else None)


@pytest.mark.parametrize("end", [End.RESET, End.CLOSE, End.DROP], ids=["(c) reset", "(d) close", "drop"])
async def test_truncated_last_line_is_ignored(world: World, end: End) -> None:
    """When a watch's connection ends in the middle of an event, the informer should ignore the partial event, and
    resume from the last complete one.
    """
    world.on_list(list_json("20", []))
    world.on_watch([ARRIVAL, faults.Wait(2), TORN, faults.Wait(1), end], SILENT)
    async with world.follow() as follower:
        await world.server.wait_until(lambda: len(world.times("watch")) == 2)
        await world.until(10)
        assert follower.store == ["a"]
        assert follower.get("a").metadata.resource_version == "21"
        assert follower.calls == ["add a"]
        assert not follower.quarantine
        assert world.asked() == ["LIST rv= limit=500", "WATCH rv=20", "WATCH rv=21"]
        assert len(world.log.at(logging.WARNING)) <= 1
