"""One GET over the caller's client, bounded in time, and the ApiError for each of its failures."""

import asyncio
import json
import socket
from collections.abc import AsyncIterator, Mapping
from types import SimpleNamespace
from typing import Any

import pytest

from informer._client.http import api_errors, streaming
from informer._core.errors import ApiError
from informer.testing import End, FakeApiServer, faults, match
from tests import sending
from tests.client.http.test_body import each, lines_of
from tests.support import WIDGETS

PATH = WIDGETS.path()
WHAT = "list widgets"


# ---------------------------------------------------------------------- what an answer says

STATUS = {
    "kind": "Status",
    "apiVersion": "v1",
    "metadata": {},
    "status": "Failure",
    "message": "no",
    "reason": "Forbidden",
}
DATE = "Thu, 01 Jan 2026 00:00:00 GMT"


@pytest.mark.parametrize(
    ("status", "body", "expected"),
    [
        (403, json.dumps(STATUS).encode(), "403 Forbidden: list widgets: no"),
        (403, json.dumps(STATUS, indent=2).encode(), "403 Forbidden: list widgets: no"),
        (
            429,
            b"Too many requests, please try again later.\n",
            "429 TooManyRequests: list widgets: Too many requests, please",
        ),
        (502, b"<html>\r\n<body>\x1b[31m502\x00</body>", "502: list widgets: <html> <body> [31m502 </body>"),
        (504, b"", "504 Timeout: list widgets: an empty answer"),
        (410, b"gone", "410 Expired: list widgets: gone"),
        (500, b"\xff\xfe", "500 InternalError: list widgets: \ufffd\ufffd"),
        (418, b"tea", "418: list widgets: tea"),
        (200, json.dumps(STATUS | {"code": 410}).encode(), "410 Forbidden: list widgets: no"),
        (200, json.dumps(STATUS).encode(), "500 Forbidden: list widgets: no"),
        (
            500,
            json.dumps(STATUS | {"reason": "", "message": ""}).encode(),
            "500 InternalError: list widgets: no message",
        ),
        (200, b"<html>hello", "UnreadableAnswer: list widgets"),
        (200, b'{"data":{"password":"hunter2"}}', "UnreadableAnswer: list widgets"),
        (200, b"", "UnreadableAnswer: list widgets"),
    ],
)
def test_error_response_becomes_one_printable_line(status: int, body: bytes, expected: str) -> None:
    """When the API server returns an error response, the resulting ApiError should show the status code, reason and
    message on one printable line.
    """
    error = api_errors.status_error(WHAT, status, body, {})
    assert str(error).startswith(expected)
    assert str(error).isprintable()
    assert "hunter2" not in str(error)
    assert error.status == (0 if "Unreadable" in expected else int(expected[:3]))


def test_long_server_message_is_truncated_in_the_api_error() -> None:
    """When an error response contains a very long message, the client should truncate it to about 1,000 characters in
    the resulting ApiError.
    """
    for body in (b"x" * 60_000, json.dumps(STATUS | {"message": "x " * 60_000}).encode()):
        assert len(str(api_errors.status_error(WHAT, 500, body, {}))) < 1100


@pytest.mark.parametrize(
    ("headers", "in_body", "seconds"),
    [
        ({}, None, None),
        ({"Retry-After": "7"}, None, 7),
        ({"Retry-After": " 7 "}, None, 7),
        ({"Retry-After": "7"}, 5, 7),
        ({"Retry-After": "5"}, 7, 7),
        ({}, 5, 5),
        ({"Retry-After": "86400"}, None, 86400),
        ({"Retry-After": "0"}, None, 0),
        # Against the response's own Date: our clock may be an hour off.
        ({"Retry-After": "Thu, 01 Jan 2026 00:01:30 GMT", "Date": DATE}, None, 90),
        ({"Retry-After": "Thu, 01 Jan 2026 01:01:30 +0100", "Date": DATE}, None, 90),
        ({"Retry-After": "Wed, 31 Dec 2025 23:59:00 GMT", "Date": DATE}, None, 0),
        ({"Retry-After": "Thu, 01 Jan 2026 00:01:30 GMT"}, None, None),
        ({"Retry-After": "Thu, 01 Jan 2026 00:01:30 GMT", "Date": "yesterday"}, None, None),
        ({"Retry-After": "Thu, 01 Jan 2026 00:01:30 GMT", "Date": "nonsense"}, 5, 5),
        ({"Retry-After": "Thu, 01 Jan 2026 00:01:30 -0000", "Date": DATE}, None, None),
        ({"Retry-After": f"Thu, 01 Jan 2026 00:01:30 +{'9' * 30}", "Date": DATE}, None, None),
        ({"Retry-After": "soon"}, None, None),
        ({"Retry-After": "-5"}, None, None),
        ({"Retry-After": "1.5"}, None, None),
        ({"Retry-After": "٧"}, None, None),
        ({"Retry-After": "inf"}, None, None),
    ],
)
def test_longest_retry_after_wins(headers: Mapping[str, str], in_body: int | None, seconds: float | None) -> None:
    """When a 429 response gives a delay in both its Retry-After header and its body's `retryAfterSeconds`,
    `ApiError.retry_after` should be the longer delay. A missing or malformed header should be ignored.
    """
    body = json.dumps(STATUS | ({"details": {"retryAfterSeconds": in_body}} if in_body else {})).encode()
    assert api_errors.status_error(WHAT, 429, body, headers).retry_after == seconds


def test_huge_retry_after_is_parsed() -> None:
    """When a 429 has a Retry-After header of 10,000 digits, `status_error` should parse it as a very long delay instead
    of raising.
    """
    error = api_errors.status_error(WHAT, 429, b"", {"Retry-After": "9" * 10_000})
    assert error.retry_after is not None
    assert error.retry_after > 1e6


def test_status_causes_are_preserved() -> None:
    """When an error Status lists a cause such as `ResourceVersionTooLarge` in `details.causes`, the resulting ApiError
    should expose that cause.
    """
    cause = {"reason": "ResourceVersionTooLarge", "message": "Too large resource version"}
    body = json.dumps(STATUS | {"reason": "Timeout", "details": {"causes": [cause]}}).encode()
    assert api_errors.status_error(WHAT, 504, body, {}).version_too_large


WRONG_TYPE = "json: cannot unmarshal number into Go struct field Secret.data of type []uint8"


def rejected_patch(value):
    """Return the API server's response to a patch whose result has a value of the wrong type."""
    quoted = json.dumps(json.dumps({"data": {"a": value, "b": 5}, "metadata": {}}))
    cause = {"reason": "FieldValueInvalid", "field": "patch", "message": f"Invalid value: {quoted}: {WRONG_TYPE}"}
    status = {"reason": "Invalid", "message": f'"" is invalid: patch: {cause["message"]}'}
    return json.dumps(STATUS | status | {"details": {"causes": [cause]}}).encode()


@pytest.mark.parametrize("size", [1, 5000])
def test_rejected_patch_message_keeps_its_reason(size):
    """When the server's 422 for a PATCH quotes the whole object before saying what is wrong, the ApiError's message
    should stay short but keep that explanation at its end.
    """
    text = str(api_errors.status_error(WHAT, 422, rejected_patch('": ' * size), {}))
    assert text.endswith(f": {WRONG_TYPE}")
    assert text.count(WRONG_TYPE) == 1
    assert len(text) < 1200


@pytest.mark.parametrize("size", [1, 500])
def test_rejected_secret_patch_leaks_no_values(size):
    """When the server's 422 for a PATCH quotes the content of a Secret, no attribute of the ApiError should contain the
    Secret's values.
    """
    error = api_errors.status_error(WHAT, 422, rejected_patch("hunter2" * size), {}, sensitive=True)
    assert "hunter2" not in repr(vars(error))
    assert [(cause["reason"], cause["field"]) for cause in error.causes] == [("FieldValueInvalid", "patch")]


def sensitive_error(field, message):
    status = {
        "message": f'Token "t" is invalid: {field}: {message}',
        "details": {"causes": [{"field": field, "message": message}]},
    }
    return api_errors.status_error(WHAT, 422, json.dumps(STATUS | status).encode(), {}, sensitive=True)


@pytest.mark.quick_cases(15)
@pytest.mark.parametrize("field", ["token", "data.a b", "data[a]", "spec.type", "spec.metadata.name", "keys[1]"])
@pytest.mark.parametrize(
    "message",
    [
        'Invalid value: "hunter2": must be of type byte: "hunter2"',
        'Invalid value: "hunter2&{x": no match',
        'Invalid value: "hunter2, type: any value: x: Duplicate value: x": no match',
        r'Invalid value: "x": no match, spec.b: Invalid value: "hunter2\"x": no match',
        'Duplicate value: {"k":"a, b: hunter2"}',
        'Duplicate value: map[string]interface {}{"j":1, "k":"hunter2"}',
        'duplicate entries for key [="hunter2"]',
        "invalid character 'k' looking for beginning of value hunter2",
        """Object 'Kind' is missing in '{"a": "hunter2"}' ({"a": "hunter2" ...)""",
    ],
)
def test_rejected_value_of_a_sensitive_resource_is_hidden(field, message):
    """When the server quotes a value of a sensitive resource, the error should name the field but not the value."""
    error = sensitive_error(field, message)
    assert "hunter2" not in repr(vars(error))
    assert field in str(error)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("metadata.name", "B_"),
        ("type", "a/b"),
        ("data[a b]", "a b"),
        ("data[.dockercfg]", "<secret contents redacted>"),
    ],
)
def test_rejected_name_of_a_secret_is_shown(field, value):
    """When the server rejects a Secret without quoting its data, the error should keep the whole message."""
    message = f'Invalid value: "{value}": not allowed'
    error = sensitive_error(field, message)
    assert str(error).endswith(f"{field}: {message}")
    assert error.causes[0]["message"] == message


@pytest.mark.parametrize("character", "kx")
def test_only_the_first_character_of_an_encrypted_value_is_shown(character):
    """When a sensitive object is not JSON, it should hide the invalid character, unless that suggests encryption."""
    error = sensitive_error("data", f"invalid character '{character}' looking for beginning of value")
    assert (f"'{character}'" in str(error)) == (character == "k")


@pytest.mark.parametrize("item", ['"a"', '{"k":"a"}', "7"])
def test_hidden_duplicate_keeps_the_next_error(item):
    """When another error follows a sensitive resource's duplicate list item, it should still be shown."""
    error = sensitive_error("spec.keys[1]", f"Duplicate value: {item}, spec.a[b-c]: Required value")
    assert str(error).endswith("value: (not shown: the resource is sensitive), spec.a[b-c]: Required value")


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("stray", ["", '"'])
def test_thousand_repeated_values_are_hidden(stray):
    """When an error repeats a thousand rejected strings, even after a stray quote, it should hide every one."""
    template = "Invalid value: {0}: {1}is {0}"
    message = ", a: ".join(template.format(f'"s{number}"', stray) for number in range(1000))
    hidden = ", a: ".join([template.format("(not shown: the resource is sensitive)", stray)] * 1000)
    assert sensitive_error("a", message).causes[0]["message"] == hidden


# ---------------------------------------------------------------------- the request


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([WIDGETS]) as server:
        server.create(WIDGETS, {"metadata": {"name": "a"}})
        yield server


async def fetch(api: Any, *, first_byte: float = 30.0) -> bytes:
    async with sending.get(
        api, PATH, {"limit": "5"}, what=WHAT, first_byte=first_byte, headers={"X-Test": "1"}
    ) as response:
        return bytes(await response.read())


async def test_successful_get_reuses_its_connection(server: FakeApiServer) -> None:
    """When a GET succeeds, the client should return the response body and reuse the connection for the next request."""
    async with server.api_client() as api:
        for _ in range(2):
            assert json.loads(await fetch(api))["kind"] == "WidgetList"
        assert server.open_connections == 1
    (first, _) = server._list_requests(WIDGETS)
    assert first.query == {"limit": "5"}
    assert first.headers["accept"] == "application/json"
    assert first.headers["x-test"] == "1"


@pytest.mark.parametrize("size", [0, 10, 100_000])
async def test_error_body_does_not_affect_the_next_request(server: FakeApiServer, size: int) -> None:
    """When a request gets a 503 with a body of 0 to 100,000 bytes, it should raise ApiError, and the client's next
    request should succeed.
    """
    server.faults.add(match("list"), faults.Answer(503, "x" * size, content_type="text/plain"))
    async with server.api_client() as api:
        with pytest.raises(ApiError, match="503 ServiceUnavailable: list widgets"):
            await fetch(api)
        assert json.loads(await fetch(api))["kind"] == "WidgetList"
        assert server.open_connections == 1


async def test_stalled_error_body_still_reports_the_status(server: FakeApiServer) -> None:
    """When the server sends the headers of a 429 but never finishes the body, the request should fail after 5 s with an
    ApiError that has the status and the Retry-After delay.
    """
    server.faults.add(match("list"), faults.Script(b"slow", End.STALL, status=429, headers={"Retry-After": "7"}))
    begin = asyncio.get_running_loop().time()
    async with server.api_client() as api:
        with pytest.raises(ApiError, match="429 TooManyRequests: list widgets: slow") as caught:
            await fetch(api)
        await server.wait_until(lambda: server.open_connections == 0)
    assert caught.value.retry_after == 7
    assert asyncio.get_running_loop().time() - begin == pytest.approx(5, abs=1)


async def test_missing_response_headers_time_out(server: FakeApiServer) -> None:
    """When the server accepts a request but never sends response headers, the client should time out with an ApiError
    and close the connection.
    """
    server.faults.add(match("list"), faults.NoAnswer())
    begin = asyncio.get_running_loop().time()
    async with server.api_client() as api:
        with pytest.raises(ApiError, match="Timeout: list widgets: no answer within 30 s"):
            await fetch(api)
        assert asyncio.get_running_loop().time() - begin == pytest.approx(30, abs=0.5)
        await server.wait_until(lambda: server.open_connections == 0)


@pytest.mark.parametrize("end", [End.RESET, End.DROP])
async def test_disconnect_before_the_response_is_a_connection_error(server: FakeApiServer, end: End) -> None:
    """When the server drops the connection before it responds to a GET, the request should raise an ApiError that says
    "ConnectionError" and has no HTTP status.
    """
    server.faults.add(match("list"), faults.NoAnswer(end), times=2)  # aiohttp itself sends a GET once more
    async with server.api_client() as api:
        with pytest.raises(ApiError, match="ConnectionError: list widgets: ") as caught:
            await fetch(api)
    assert caught.value.status == 0


async def test_connection_refused_error_names_the_request() -> None:
    """When the server refuses the TCP connection, the client should raise an ApiError that names the failed request,
    such as "list widgets".
    """
    async with FakeApiServer([WIDGETS]) as server:
        await server.stop()
        async with server.api_client() as api:
            with pytest.raises(ApiError, match="ConnectionError: list widgets: ClientConnectorError"):
                await fetch(api)


async def test_exhausted_pool_times_out(server: FakeApiServer) -> None:
    """When every connection in a client's pool stays busy and the pool cannot grow, a LIST should time out after 10 s
    instead of waiting forever.
    """
    async with server.api_client() as api:
        api.rest_client.pool_manager.connector._limit = 1
        server.faults.add(match("list"), faults.Script(b"{", End.STALL))
        async with await api.call_api(PATH, "GET", _preload_content=False):  # a request of the program's own
            begin = asyncio.get_running_loop().time()
            with pytest.raises(ApiError, match="Timeout: list widgets: no connection within 10 s"):
                await fetch(SimpleNamespace(call_api=api.call_api))
            assert asyncio.get_running_loop().time() - begin == pytest.approx(10, abs=0.5)


async def test_tcp_keepalive_is_enabled(server: FakeApiServer) -> None:
    """When the client opens a watch, it should enable TCP keepalive on the socket with an idle time of 30 s."""
    async with (
        server.api_client() as api,
        sending.get(api, PATH, {"watch": "1"}, what="watch", first_byte=30, headers={}) as response,
    ):
        sock = response.connection.transport.get_extra_info("socket")
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == 30


async def test_keepalive_idle_time_is_set_on_macos(server: FakeApiServer, monkeypatch: pytest.MonkeyPatch) -> None:
    """When the `socket` module has TCP_KEEPALIVE instead of TCP_KEEPIDLE, as on macOS, the client should still set a
    watch's keepalive idle time to 30 s.
    """
    option = socket.TCP_KEEPIDLE
    monkeypatch.delattr(socket, "TCP_KEEPIDLE")
    monkeypatch.setattr(socket, "TCP_KEEPALIVE", option, raising=False)
    async with (
        server.api_client() as api,
        sending.get(api, PATH, {"watch": "1"}, what="watch", first_byte=30, headers={}) as response,
    ):
        assert response.connection.transport.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, option) == 30


async def test_expired_deadline_closes_the_stream(server: FakeApiServer) -> None:
    """When a watch is still open after the time limit given to `streaming.deadline`, reading from it should raise a
    timeout ApiError, and the connection should be closed.
    """
    server.faults.add(match("watch"), faults.Script(b"one\n", End.STALL))
    async with (
        server.api_client() as api,
        sending.get(api, PATH, {"watch": "1"}, what="watch", first_byte=30, headers={}) as response,
    ):
        got = []
        begin = asyncio.get_running_loop().time()
        with pytest.raises(ApiError, match="Timeout: watch widgets: the server did not end the watch"):
            with streaming.deadline(response, 330, "watch widgets"):
                async for line in each(lines_of(response)):
                    got.append(line)  # noqa: PERF401 - what came before the error counts
        assert got == [b"one"]
        assert asyncio.get_running_loop().time() - begin == pytest.approx(330, abs=0.5)
        await server.wait_until(lambda: server.open_connections == 0)


async def test_deadline_is_cancelled_when_the_stream_ends(server: FakeApiServer) -> None:
    """When a watch ends before the time limit given to `streaming.deadline`, the timer for that limit should not break
    the client's later requests.
    """
    server.faults.add(match("watch"), faults.Script(b"one\n", faults.Wait(100)))
    async with server.api_client() as api:
        async with sending.get(api, PATH, {"watch": "1"}, what="watch", first_byte=30, headers={}) as response:
            with streaming.deadline(response, 330, "watch widgets"):
                assert [line async for line in each(lines_of(response))] == [b"one"]
        await asyncio.sleep(1000)
        assert json.loads(await fetch(api))["kind"] == "WidgetList"


async def test_unread_response_is_discarded(server: FakeApiServer) -> None:
    """When the caller exits `streaming.get` without reading a fully received body, the body should be discarded instead
    of staying in memory with the pooled connection.
    """
    async with server.api_client() as api:
        async with sending.get(api, PATH, {}, what=WHAT, first_byte=30, headers={}) as response:
            await response.content.wait_eof()
        assert response.content.at_eof()
