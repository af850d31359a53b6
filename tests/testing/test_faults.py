import asyncio
import json

import aiohttp
import pytest

from informer.testing import End, FakeApiServer, faults, match

from .conftest import CLUSTERS, WIDGETS, Http, event, events, widget

PATH = "/apis/example.test/v1/widgets"
GET_LIST = match("list", WIDGETS)
GET_WATCH = match("watch", WIDGETS)


def loop_time() -> float:
    return asyncio.get_running_loop().time()


async def test_rules_apply_in_order(server: FakeApiServer, http: Http):
    """When several fault injection rules match, successive requests should use them up in the order they were added,
    and then the server should respond normally.
    """
    server.faults.add(GET_LIST, faults.status_answer(429, "TooManyRequests", "slow down", retry_after=7))
    passed = server.faults.add(GET_LIST, faults.Pass())
    server.faults.add(GET_LIST, faults.Answer(503, "<html>", content_type="text/html"), times=2)
    assert [(await http("GET", PATH))[0] for _ in range(5)] == [429, 200, 503, 503, 200]
    assert passed.hits == 1
    assert [request.status for request in server._list_requests(WIDGETS)] == [429, 200, 503, 503, 200]


async def test_error_injected_with_times_none_repeats_until_removed(server: FakeApiServer, http: Http):
    """When a test injects an error response into the fake API server with `times=None`, every matching request should
    get that error until the test removes it.
    """
    rule = server.faults.add(match(), faults.Answer(500, "x", content_type="text/plain"), times=None)
    server.faults.add(match("get"), faults.Answer(501, "x", content_type="text/plain"), times=None)
    assert [(await http("GET", PATH))[0] for _ in range(3)] == [500] * 3
    server.faults.remove(rule)
    assert (await http("GET", f"{PATH}/a"))[0] == 501
    server.faults.clear()
    assert (await http("GET", PATH))[0] == 200
    assert rule.hits == 3


@pytest.mark.parametrize(
    ("rule", "hit"),
    [
        (match(), True),
        (match("list"), True),
        (match("watch"), False),
        (match("list", WIDGETS), True),
        (match("list", CLUSTERS), False),
        (match(namespace="team-a"), True),
        (match(namespace=""), False),
        (match(name="a"), False),
        (match(subresource=""), True),
        (match(when=lambda request: request.query.get("limit") == "5"), True),
        (match(when=lambda request: "continue" in request.query), False),
    ],
)
async def test_fault_applies_only_if_all_criteria_match(server: FakeApiServer, http: Http, rule, hit: bool):
    """When a test injects an error response into the fake API server with a `match(...)` filter, only requests that
    meet every criterion, such as verb and namespace, should get the error.
    """
    server.faults.add(rule, faults.Answer(418, "x", content_type="text/plain"))
    status, _ = await http("GET", "/apis/example.test/v1/namespaces/team-a/widgets", limit="5")
    assert (status == 418) is hit


async def test_status_answer_sends_a_kubernetes_status(server: FakeApiServer, http: Http):
    """When a test injects an error into the fake API server with `faults.status_answer`, the response body should be a
    Kubernetes Status object with the given code, reason and message.
    """
    answer = faults.status_answer(504, "Timeout", "late", causes=[{"message": "x"}], retry_after=3, pretty=True)
    server.faults.add(GET_LIST, answer)
    async with http.session.get(PATH) as got:
        text = await got.text()
    assert (got.status, got.headers["Retry-After"], got.content_type) == (504, "3", "application/json")
    assert text.count("\n") > 10
    assert json.loads(text) == {
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Failure",
        "message": "late",
        "reason": "Timeout",
        "details": {"causes": [{"message": "x"}], "retryAfterSeconds": 3},
        "code": 504,
    }


async def test_script_sends_each_step_on_time(server: FakeApiServer, http: Http):
    """When a response is scripted with `faults.Script` as one line, a 60 s pause and another line, the client should
    receive the lines 60 s apart, followed by a clean end of the body.
    """
    server.faults.add(GET_WATCH, faults.Script(b"one\n", faults.Wait(60), b"two\n", headers={"X-A": "b"}))
    async with http.watch() as answer:
        assert answer.headers["X-A"] == "b"
        assert (await answer.content.readline(), loop_time()) == (b"one\n", 1000)
        assert (await answer.content.readline(), loop_time()) == (b"two\n", 1060)
        assert await answer.content.readline() == b""


async def test_empty_script_sends_an_empty_200(server: FakeApiServer, http: Http):
    """When a test gives the fake API server a scripted response for a watch, and the script has no steps, the client
    should receive a 200 with an empty body.
    """
    server.faults.add(GET_WATCH, faults.Script())
    async with http.watch() as answer:
        assert (answer.status, await answer.read()) == (200, b"")


@pytest.mark.parametrize("end", [End.RESET, End.DROP])
async def test_script_can_break_off_within_a_line(server: FakeApiServer, http: Http, end: End):
    """When a response scripted with `faults.Script` breaks the connection in the middle of a JSON line, the client
    should receive the partial line and then an error.
    """
    server.faults.add(GET_WATCH, faults.Script(b'{"type":', faults.Wait(1), end))
    async with http.watch() as answer:
        assert await answer.content.readany() == b'{"type":'
        with pytest.raises(aiohttp.ClientPayloadError):
            await answer.content.readany()


async def test_stalled_body_stays_silent_until_the_client_leaves(server: FakeApiServer, http: Http):
    """When `faults.Cut` stalls a response after 10 bytes, the fake server should send nothing more, and release the
    connection once the client closes it.
    """
    server.faults.add(GET_LIST, faults.Cut(after_bytes=10, then=End.STALL))
    async with http.session.get(PATH) as answer:
        assert await answer.content.readexactly(10) == b'{"apiVersi'
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(answer.content.read(1), 86_400)
    await server.wait_until(lambda: server.open_connections == 0)


@pytest.mark.parametrize(("end", "error"), [(End.RESET, OSError), (End.DROP, aiohttp.ServerDisconnectedError)])
async def test_reset_or_dropped_connection_raises_in_the_client(
    server: FakeApiServer, http: Http, end: End, error: type[Exception]
):
    """When `faults.NoAnswer` makes the fake server reset or drop the connection instead of responding, the client
    should get a connection error.
    """
    server.faults.add(GET_LIST, faults.NoAnswer(end), times=None)
    with pytest.raises(error):
        await http.session.get(PATH)


async def test_no_answer_makes_the_client_time_out(server: FakeApiServer, http: Http):
    """When `faults.NoAnswer` keeps the fake server from responding, the client should time out, and the request should
    be recorded without an HTTP status.
    """
    server.faults.add(GET_LIST, faults.NoAnswer())
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(http.session.get(PATH), 65)
    assert loop_time() == 1065
    assert server._list_requests(WIDGETS)[0].status is None


@pytest.mark.parametrize("then", list(End))
async def test_cut_after_lines_sends_exactly_those_events(server: FakeApiServer, http: Http, then: End):
    """When a test injects `faults.Cut(after_lines=2, then=...)` into a watch, the fake API server should send exactly
    two events. It should then close, stall or break the connection, depending on `then`.
    """
    for name in "abc":
        server.create(WIDGETS, widget(name))
    server.faults.add(GET_WATCH, faults.Cut(after_lines=2, then=then))
    async with http.watch(resourceVersion="1", timeoutSeconds="30") as answer:
        assert [(await event(answer))[1]["metadata"]["name"] for _ in range(2)] == ["a", "b"]
        match then:
            case End.CLOSE:
                assert await event(answer) is None
            case End.STALL:
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(event(answer), 600)
            case _:
                with pytest.raises(aiohttp.ClientPayloadError):
                    await event(answer)


async def test_cut_after_bytes_truncates_an_event(server: FakeApiServer, http: Http):
    """When `faults.Cut(after_bytes=30)` ends a watch response cleanly, the client should receive only the first 30
    bytes of the event.
    """
    server.create(WIDGETS, widget("a"))
    server.faults.add(GET_WATCH, faults.Cut(after_bytes=30, then=End.CLOSE))
    async with http.watch(resourceVersion="1") as answer:
        assert await answer.read() == b'{"type":"ADDED","object":{"api'


@pytest.mark.long
async def test_drip_sends_the_whole_body_at_the_given_rate(server: FakeApiServer, http: Http):
    """When a response is slowed with `faults.Drip(bytes_per_second=10)`, the whole body should arrive byte by byte at
    that rate.
    """
    server.create(WIDGETS, widget("a", tier="日本語"))
    _, expected = await http("GET", PATH)
    server.faults.add(GET_LIST, faults.Drip(bytes_per_second=10))
    began = loop_time()
    async with http.session.get(PATH) as answer:
        pieces = [piece async for piece in answer.content.iter_any()]
    body = b"".join(pieces)
    assert json.loads(body) == expected
    assert len(pieces) == len(body)
    assert loop_time() - began == pytest.approx(len(body) / 10)


async def test_drip_without_a_rate_takes_no_time(server: FakeApiServer, http: Http):
    """When `faults.Drip(chunk=7)` splits a response into small chunks without a rate limit, the whole body should
    arrive without delay.
    """
    server.faults.add(GET_LIST, faults.Drip(chunk=7))
    async with http.session.get(PATH) as answer:
        chunks = [piece async for piece, _ in answer.content.iter_chunks()]
    assert json.loads(b"".join(chunks))["items"] == []
    assert loop_time() == 1000


async def test_inject_inserts_bytes_after_the_given_line(server: FakeApiServer, http: Http):
    """When `faults.Inject(data, after_lines=1)` is added to a watch, the data should arrive after the first event, and
    no event should be lost.
    """
    for name in "ab":
        server.create(WIDGETS, widget(name))
    server.faults.add(GET_WATCH, faults.Inject(b"\xff\xfe\n", after_lines=1))
    server.faults.add(GET_WATCH, faults.Inject(b"first\n"))
    async with http.watch(resourceVersion="1", timeoutSeconds="1") as answer:
        assert [line[:5] async for line in answer.content] == [b'{"typ', b"\xff\xfe\n", b'{"typ']
    async with http.watch(resourceVersion="1", timeoutSeconds="1") as answer:
        assert [line[:5] async for line in answer.content] == [b"first", b'{"typ', b'{"typ']


async def test_drop_events_omits_only_matching_events(server: FakeApiServer, http: Http):
    """When `faults.DropEvents` is added to a watch with a predicate, the client should receive every event except those
    that match the predicate.
    """
    for name in "abc":
        server.create(WIDGETS, widget(name))
    server.faults.add(GET_WATCH, faults.DropEvents(lambda line: b'"name":"b"' in line))
    async with http.watch(resourceVersion="1", timeoutSeconds="1") as answer:
        assert [name for _, name, _ in await events(answer)] == ["a", "c"]


async def test_delay_postpones_the_normal_response(server: FakeApiServer, http: Http):
    """When a test injects `faults.Delay(30)` into a LIST, the fake API server should send its normal response after 30
    s.
    """
    server.faults.add(GET_LIST, faults.Delay(30))
    assert (await http("GET", PATH))[0] == 200
    assert loop_time() == 1030


async def test_faults_injected_into_one_watch_all_take_effect(server: FakeApiServer, http: Http):
    """When a test tells the fake API server to delay a watch, drop its first event and close it after the second, all
    three faults should apply: only the second event arrives, after the delay.
    """
    for name in "abc":
        server.create(WIDGETS, widget(name))
    server.faults.add(
        GET_WATCH,
        faults.Delay(5),
        faults.DropEvents(lambda line: b'"name":"a"' in line),
        faults.Cut(after_lines=2, then=End.CLOSE),
    )
    async with http.watch(resourceVersion="1") as answer:
        assert [name for _, name, _ in await events(answer)] == ["b"]
    assert loop_time() == 1005


async def test_async_function_can_intercept_requests_like_middleware(server: FakeApiServer, http: Http):
    """When a plain async function is passed to `server.faults.add`, the fake API server should call it like middleware,
    with the request and a callback that sends the normal response.
    """
    seen = []

    async def mine(exchange: faults.Exchange, proceed) -> None:
        seen.append(exchange.request.verb)
        await asyncio.sleep(1)
        await proceed()
        seen.append(exchange.request.status)

    server.faults.add(GET_LIST, mine)
    assert (await http("GET", PATH))[0] == 200
    assert seen == ["list", 200]


async def test_exception_in_a_fault_is_logged_and_sent_as_500(
    server: FakeApiServer, http: Http, caplog: pytest.LogCaptureFixture
):
    """When a fault injection callback raises, the client should get a 500 with the exception's message, and the
    exception should be logged.
    """

    async def broken(_exchange, _proceed) -> None:
        raise LookupError("oops")

    server.faults.add(GET_LIST, broken)
    status, body = await http("GET", PATH)
    assert (status, body["reason"]) == (500, "InternalError")
    assert "oops" in body["message"]
    assert "LookupError" in caplog.text
