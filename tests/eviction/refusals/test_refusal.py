"""classify_refusal: why the API server rejected an eviction."""

import asyncio
import datetime as dt
import json
import time
from email.utils import format_datetime
from types import SimpleNamespace
from typing import Any

import aiohttp
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from kubernetes_asyncio.client import ApiException

from eviction import Refusal, RefusalKind, classify_refusal
from eviction._refusals.refusal import classify
from tests.eviction.evicting import BUDGET_TEXT, GONE, OVERLOAD, SEVERAL, Response, pdb_rejection, status

Kind = RefusalKind


def raised(response: Response) -> ApiException:
    """What kubernetes-asyncio makes of an answer."""

    class Http:
        status, reason, data = response.status, "Reason", response.body

        @staticmethod
        def getheaders() -> Any:
            return response.headers

    http: Any = Http()
    return ApiException(http_resp=http)


def cause(reason: str, message: str = "") -> dict[str, Any]:
    return {"causes": [{"reason": reason, "message": message}]}


STORAGE = "storage is (re)initializing"
WEBHOOK = 'admission webhook "evictions.kubevirt.io" denied the request: evacuating the VM'
VERSION = "the API version in the data (policy/v1) does not match the expected API version (policy/v1beta1)"
OLD_STYLE = Response(
    429, json.dumps({"metadata": {}, "status": "Failure", "message": BUDGET_TEXT, "code": 429}).encode()
)
UID_NEW = "Precondition failed: UID in precondition: U1, UID in object meta: U2"
UID_OLD = "the UID in the precondition (U1) does not match the UID in record (U2)"
TERMINATING = "unable to create new content in namespace x because it is being terminated"

TABLE = {
    "a budget without headroom": (pdb_rejection(), Kind.BUDGET, "web"),
    "a budget, with a pause only a proxy asked for": (
        Response(429, pdb_rejection().body, {"Retry-After": "120"}),
        Kind.BUDGET,
        "web",
    ),
    "a budget not observed yet": (pdb_rejection(cause="is still being processed by the server.", retryAfterSeconds=10), Kind.BUDGET_NOT_OBSERVED, "web"),
    "a budget not observed yet, as 1.20 says it": (pdb_rejection(cause="is still being processed by the server."), Kind.BUDGET_NOT_OBSERVED, "web"),
    "a budget whose controller asks for a pause": (pdb_rejection(retryAfterSeconds=10), Kind.BUDGET_NOT_OBSERVED, "web"),
    "a budget that failed to sync": (pdb_rejection(cause="does not allow evicting pods currently because it failed sync: x"), Kind.BUDGET_SYNC_FAILED, "web"),
    "a budget, before causes existed": (OLD_STYLE, Kind.BUDGET, None),
    "overload in plain text": (OVERLOAD, Kind.OVERLOADED, None),
    "overload without a body": (Response(429), Kind.OVERLOADED, None),
    "overload as a JSON text": (Response(429, b'"busy"'), Kind.OVERLOADED, None),
    "storage that starts": (status(429, STORAGE, details={"retryAfterSeconds": 1}), Kind.OVERLOADED, None),
    "unavailable": (status(503, "apiserver is shutting down"), Kind.OVERLOADED, None),
    "a Status without causes": (status(429, "slow down, please"), Kind.WEBHOOK_WAIT, None),
    "a webhook's own 429": (status(429, "Eviction triggered evacuation of VMI ns/vm"), Kind.WEBHOOK_WAIT, None),
    "a webhook's denial with 400": (status(400, WEBHOOK), Kind.WEBHOOK_WAIT, None),
    "a webhook's denial with 403": (status(403, WEBHOOK, reason="Forbidden"), Kind.WEBHOOK_WAIT, None),
    "a webhook's denial with 500": (status(500, WEBHOOK), Kind.WEBHOOK_WAIT, None),
    "a webhook's denial with 404": (status(404, WEBHOOK, details={"kind": "pods"}), Kind.WEBHOOK_WAIT, None),
    "two budgets": (SEVERAL, Kind.SEVERAL_BUDGETS, None),
    "a webhook that broke": (status(500, 'failed calling webhook "x": EOF', reason="InternalError"), Kind.TRANSIENT, None),
    "a gateway": (Response(502, b"<html>bad gateway</html>"), Kind.TRANSIENT, None),
    "conflicts over the budget": (status(504, "couldn't update PodDisruptionBudget", details={"retryAfterSeconds": 10}), Kind.TRANSIENT, None),
    "a redirect": (Response(300), Kind.INVALID, None),
    "a request timeout": (Response(408), Kind.TRANSIENT, None),
    "a pod that is gone": (GONE, Kind.GONE, None),
    "a namespace that is gone": (status(404, "", details={"kind": "namespaces"}), Kind.GONE, None),
    "a path that is not served": (status(404, "the server could not find the requested resource", details={}), Kind.INVALID, None),
    "a 404 from a proxy": (Response(404, b"404 page not found"), Kind.INVALID, None),
    "another pod of that name": (status(409, UID_NEW, reason="Conflict"), Kind.REPLACED, None),
    "another pod of that name, older text": (status(409, UID_OLD, reason="Conflict"), Kind.REPLACED, None),
    "another version of the pod": (status(409, "Precondition failed: ResourceVersion in precondition: 1"), Kind.CONFLICT, None),
    "a namespace that goes": (status(403, TERMINATING, details=cause("NamespaceTerminating")), Kind.NAMESPACE_TERMINATING, None),
    "an RBAC denial in a namespace named terminating": (status(403, 'cannot create resource "pods/eviction" in the namespace "terminating"'), Kind.FORBIDDEN, None),
    "a namespace that goes, without causes": (status(403, TERMINATING), Kind.NAMESPACE_TERMINATING, None),
    "no right to": (status(403, 'pods "web-0" is forbidden: User "x" cannot create', reason="Forbidden"), Kind.FORBIDDEN, None),
    "a budget in a bad state": (status(403, "", details={"kind": "poddisruptionbudget", **cause("DisruptionBudgetNegativeAllowedDisruptions")}), Kind.FORBIDDEN, None),
    "no credentials": (status(401, "Unauthorized"), Kind.FORBIDDEN, None),
    "a version that is not known": (status(400, VERSION), Kind.INVALID, None),
    "an object that makes no sense": (status(422, "Invalid"), Kind.INVALID, None),
    "a method that does not exist": (status(405, ""), Kind.INVALID, None),
}  # fmt: skip


@pytest.mark.parametrize(("response", "kind", "budget"), TABLE.values(), ids=TABLE)
def test_each_response_is_classified(response: Response, kind: RefusalKind, budget: str | None) -> None:
    """When the server rejects an eviction, `classify_refusal` should return the cause (a `RefusalKind`), the PDB's name
    and the HTTP status.
    """
    refusal = classify_refusal(raised(response))
    assert (refusal.kind, refusal.budget, refusal.status) == (kind, budget, response.status)


def test_every_rejection_reason_has_an_example_response() -> None:
    """When the library defines a reason for a rejected eviction, such as a PDB or an overloaded server, this file's
    test data should include an example response for that reason.
    """
    assert {kind for _, kind, _ in TABLE.values()} == set(RefusalKind)


@pytest.mark.parametrize("form", ["bytes", "text", "tree", "bytearray"])
def test_classification_is_the_same_for_every_body_type(form: str) -> None:
    """When the body of a PDB's 429 is bytes, a bytearray, a string or a dict, `classify_refusal` should return the same
    cause and message.
    """
    error = raised(pdb_rejection())
    body: Any = error.body
    error.body = {"bytes": body, "text": body.decode(), "tree": json.loads(body), "bytearray": bytearray(body)}[form]
    refusal = classify_refusal(error)
    assert refusal.kind is Kind.BUDGET
    assert refusal.message == f"{BUDGET_TEXT} The disruption budget web needs 2 healthy pods and has 2 currently"


def test_a_message_is_one_short_printable_line() -> None:
    """When the server's error message is huge and contains newlines or control characters, `classify_refusal` should
    reduce it to one printable line of 1,024 characters.
    """
    text = "a\nb\x1b[31m\ud800" + "x" * 100_000
    refusal = classify_refusal(raised(status(400, text)))
    assert refusal.message.startswith("a b [31m?xx")
    assert refusal.message.isprintable()
    assert len(refusal.message) == 1024
    refusal.message.encode()


@pytest.mark.quick_cases(19)
@pytest.mark.parametrize(
    ("header", "seconds"),
    [
        ("120", 120),
        (" 7 ", 7),
        ("0", None),
        ("-5", None),
        ("99999999999999999999", 300),
        ("9" * 5000, None),
        ("1.5", None),
        ("soon", None),
        ("", None),
        ("٣", None),
        ("Thu, 01 Jan 2026 00:00:42 GMT", 42),
        ("Wed, 31 Dec 2025 00:00:00 GMT", None),
        ("Fri, 01 Jan 2027 00:00:00 GMT", 300),
        ("Thu, 99 Jan 2026 00:00:42 GMT", None),
    ],
)  # fmt: skip
@pytest.mark.parametrize("name", ["Retry-After", "retry-after", "RETRY-AFTER"])
def test_retry_after_is_parsed_and_capped(name: str, header: str, seconds: float | None) -> None:
    """When Retry-After is an integer or an HTTP date, `classify_refusal` should convert it to seconds, at most 300. A
    value such as `soon`, `-5` or a past date should give None.
    """
    headers = {name: header, "Date": "Thu, 01 Jan 2026 00:00:00 GMT"}
    assert classify_refusal(raised(Response(429, b"", headers))).retry_after == seconds


def test_retry_after_date_falls_back_to_the_local_clock() -> None:
    """When an eviction's error response gives Retry-After as a date but has no Date header, `classify_refusal` should
    compute the retry delay from the local clock.
    """
    at = format_datetime(dt.datetime.fromtimestamp(time.time() + 100, dt.UTC), usegmt=True)
    wait = classify_refusal(raised(Response(503, b"", {"Retry-After": at}))).retry_after
    assert wait is not None
    assert 95 < wait <= 100


@pytest.mark.parametrize(
    ("header", "body", "expected"), [("5", 10, 10), ("20", 10, 20), (None, 10, 10), (None, -1, None)]
)
def test_longer_retry_delay_of_header_and_status_body_wins(
    header: str | None, body: int, expected: float | None
) -> None:
    """When an eviction's error response has both a Retry-After header and `retryAfterSeconds` in its body,
    `classify_refusal` should report the longer delay.
    """
    answer = status(503, "x", details={"retryAfterSeconds": body})
    headers = {} if header is None else {"Retry-After": header}
    assert classify_refusal(raised(Response(503, answer.body, headers))).retry_after == expected


@pytest.mark.parametrize(
    ("body", "kind"),
    [
        ({"message": "rate limit exceeded"}, Kind.OVERLOADED),
        ({"code": 429, "message": "slow down", "reason": "quota", "details": ["per minute"]}, Kind.OVERLOADED),
        ({"error": {"code": 429, "status": "RESOURCE_EXHAUSTED"}}, Kind.OVERLOADED),
        ({"status": 429, "title": "Too Many Requests"}, Kind.OVERLOADED),
        ({}, Kind.OVERLOADED),
        ({"message": BUDGET_TEXT}, Kind.BUDGET),
        ({"message": WEBHOOK}, Kind.WEBHOOK_WAIT),
        ({"message": "migrating", "kind": "Status"}, Kind.WEBHOOK_WAIT),
        ({"message": "migrating", "status": "Failure"}, Kind.WEBHOOK_WAIT),
        ({"message": "migrating", "reason": "TooManyRequests"}, Kind.WEBHOOK_WAIT),
        ({"message": "migrating", "details": cause("Migrating")}, Kind.WEBHOOK_WAIT),
    ],
)
def test_a_gateways_json_429_is_an_overload(body: dict[str, Any], kind: RefusalKind) -> None:
    """When a 429 has a JSON body that does not resemble a Kubernetes Status, such as a gateway's "rate limit exceeded",
    `classify_refusal` should classify it as OVERLOADED.
    """
    refusal = classify_refusal(raised(Response(429, json.dumps(body).encode())))
    assert refusal.kind is kind
    assert refusal.message.startswith(body.get("message", ""))


# ---------------------------------------------------------------- what else a client raises


def test_pdb_rejection_is_recognized_despite_invalid_utf8() -> None:
    """When a PDB blocks an eviction and the 429 response contains invalid UTF-8, `classify_refusal` should still
    identify the PDB as the cause. kubernetes-asyncio raises UnicodeDecodeError for such a response.
    """
    body = pdb_rejection().body.replace(b"healthy", b"health\xff")
    try:
        try:
            raise raised(Response(429, body, {"Retry-After": "7"}))
        except ApiException as error:
            (error.body or b"").decode("utf-8")  # what the client does
            raise
    except UnicodeDecodeError as error:
        refusal = classify_refusal(error)
    assert (refusal.kind, refusal.budget, refusal.status, refusal.retry_after) == (Kind.BUDGET, "web", 429, 7)


def test_bare_decode_error_is_classified_from_its_bytes() -> None:
    """When an eviction fails with a UnicodeDecodeError and no HTTP response, the library should take the cause from the
    Kubernetes Status in the exception's bytes. If they cannot be parsed, it should report a transient failure.
    """
    error = UnicodeDecodeError("utf-8", pdb_rejection().body + b"\xff", 0, 1, "x")
    assert classify_refusal(error).kind is Kind.TRANSIENT
    error = UnicodeDecodeError("utf-8", SEVERAL.body, 0, 1, "x")
    assert classify_refusal(error).kind is Kind.SEVERAL_BUDGETS


@pytest.mark.parametrize(
    "error",
    [
        TimeoutError(),
        ConnectionResetError(104, "reset"),
        aiohttp.ServerDisconnectedError(),
        aiohttp.ClientPayloadError("cut"),
        asyncio.IncompleteReadError(b"", 5),
        ApiException(status=0, reason="none"),
        ApiException(),
        UnicodeDecodeError("utf-8", b"\xff", 0, 1, "x"),
        RuntimeError("?"),
        BaseExceptionGroup("g", [KeyboardInterrupt()]),
    ],
    ids=lambda error: type(error).__name__,
)
def test_missing_response_is_transient(error: BaseException) -> None:
    """When an eviction fails without an HTTP response, as on a timeout or connection reset, `classify_refusal` should
    return TRANSIENT with the exception's class name in the message.
    """
    refusal = classify_refusal(error)
    assert refusal.kind is Kind.TRANSIENT
    assert type(error).__name__ in refusal.message or refusal.message == "\ufffd"


class StatusModel:
    """lightkube's decoded Status."""

    code, message = 429, BUDGET_TEXT

    class details:
        class _Cause:
            reason, message = "DisruptionBudget", "The disruption budget web needs 2 healthy pods"

        causes, retryAfterSeconds = [_Cause], None


class Carrier(Exception):
    """An exception with whatever attributes a client gives it."""

    def __init__(self, **attributes: Any) -> None:
        self.__dict__ |= attributes


class HttpResponse:
    """httpx's, as lightkube and kr8s carry it."""

    def __init__(self, response: Response) -> None:
        self.status_code, self.headers, self.content = response.status, response.headers, response.body


OTHER_CLIENT_ERRORS = {
    "kubernetes (sync)": Carrier(status=429, body=pdb_rejection().body, headers={"X": "y"}, reason="Too Many Requests"),
    "kubernetes.aio": Carrier(status=429, body=pdb_rejection().body.decode(), headers=[("X", "y")]),
    "lightkube": Carrier(status=StatusModel, response=None),
    "kr8s": Carrier(status="429 Too Many Requests", response=HttpResponse(pdb_rejection())),
    "httpx": Carrier(response=HttpResponse(pdb_rejection())),
}


@pytest.mark.parametrize("error", OTHER_CLIENT_ERRORS.values(), ids=OTHER_CLIENT_ERRORS)
def test_other_clients_exceptions_are_classified(error: Exception) -> None:
    """When another client library raises its own exception type for a PDB's 429, `classify_refusal` should still
    recognize the rejection and the PDB's name.
    """
    refusal = classify_refusal(error)
    assert (refusal.kind, refusal.budget, refusal.status) == (Kind.BUDGET, "web", 429)


# ---------------------------------------------------------------- never raises


class RaisesOnAccess:
    """Attributes, mappings and texts that fail when touched."""

    def __getattr__(self, name: str) -> Any:
        raise RuntimeError(name)

    def __str__(self) -> str:
        raise RuntimeError("str")


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=20),
    lambda inner: (
        st.lists(inner, max_size=4)
        | st.dictionaries(
            st.sampled_from(["kind", "message", "details", "causes", "reason", "code", "retryAfterSeconds", "x"]), inner
        )
    ),
    max_leaves=20,
)
BODIES = st.one_of(
    st.none(), st.binary(max_size=200), st.text(max_size=50), JSON, JSON.map(json.dumps), st.builds(RaisesOnAccess)
)
HEADERS = st.one_of(
    st.none(),
    st.dictionaries(st.sampled_from(["Retry-After", "date", "x"]), st.text(max_size=30) | st.binary(max_size=9)),
    st.lists(st.tuples(st.text(max_size=12), st.text(max_size=9))),
    st.lists(st.integers()),
    st.integers(),
    st.builds(RaisesOnAccess),
)
STATUSES = st.one_of(st.none(), st.integers(-5, 999), st.text(max_size=5), JSON, st.builds(RaisesOnAccess))


@pytest.mark.long
@settings(max_examples=400, deadline=None)
@given(STATUSES, HEADERS, BODIES, st.booleans())
def test_arbitrary_input_never_raises(code: Any, headers: Any, body: Any, nested: bool) -> None:
    """When an eviction's error response has a random status, headers and body, `classify_refusal` should not raise. The
    message and retry delay that it returns should stay within 1,024 characters and 300 s.
    """
    carried = {"status": code, "headers": headers, "body": body, "reason": body}
    error = Carrier(response=type("R", (), carried)) if nested else Carrier(**carried)
    refusal = classify_refusal(error)
    assert isinstance(refusal, Refusal)
    assert refusal.kind in RefusalKind
    assert isinstance(refusal.message, str)
    refusal.message.encode()
    assert len(refusal.message) <= 1024
    assert refusal.retry_after is None or 0 < refusal.retry_after <= 300
    assert refusal.budget is None or isinstance(refusal.budget, str)


@pytest.mark.long
@settings(max_examples=200, deadline=None)
@given(st.sampled_from(sorted(TABLE)), st.data())
def test_truncated_or_corrupted_body_never_raises(name: str, data: st.DataObject) -> None:
    """When the body of an eviction's error response is truncated or has a corrupt byte, `classify_refusal` should still
    report the HTTP status code, without raising.
    """
    response = TABLE[name][0]
    at = data.draw(st.integers(0, len(response.body)))
    flipped = response.body[:at] + data.draw(st.binary(max_size=2)) + response.body[at + 1 :]
    for body in (response.body[:at], flipped):
        assert classify_refusal(raised(Response(response.status, body, response.headers))).status == response.status


@pytest.mark.parametrize(
    "body", [b"[" * 100_000, b'{"a":' * 50_000, b'{"code":' + b"9" * 10_000 + b"}", b"\xff" * 2_000_000]
)
def test_huge_or_deeply_nested_body_never_raises(body: bytes) -> None:
    """When an eviction gets a 429 with a huge or deeply nested body, `classify_refusal` should still return a reason
    for the rejection instead of raising.
    """
    assert classify_refusal(raised(Response(429, body))).kind in (Kind.OVERLOADED, Kind.WEBHOOK_WAIT)


def test_secrets_in_headers_stay_out_of_the_error_message() -> None:
    """When an eviction's error response has secrets in its Set-Cookie and Authorization headers, `classify_refusal`
    should return an error message without those secrets.
    """
    error = raised(Response(429, b"", {"Set-Cookie": "secret", "Authorization": "secret"}))
    assert "secret" not in classify_refusal(error).message


def test_raw_response_is_classified_like_an_exception() -> None:
    """When an overloaded API server rejects an eviction, the library should derive the same reason for the rejection
    from the raw HTTP response as from the client's exception.
    """
    from eviction._core.status import read_response

    assert classify(read_response(429, OVERLOAD.headers, OVERLOAD.body)) == classify_refusal(raised(OVERLOAD))


def like_pykube(response: Response, code: int | None = None) -> Exception:
    """What pykube-ng raises: only a code and a message, while it handles the exception of `requests`."""
    original: Any = OSError("429 Client Error")
    original.response = SimpleNamespace(status_code=response.status, content=response.body, headers=response.headers)
    text = response.body.decode()
    error: Any = Exception(json.loads(text)["message"] if text.startswith("{") else text)
    error.code, error.__context__ = code or response.status, original
    return error


@pytest.mark.parametrize("response", [pdb_rejection(), GONE, SEVERAL, OVERLOAD])
def test_response_is_read_from_the_exception_context(response: Response) -> None:
    """When the HTTP response is available only through an exception's `__context__`, as with pykube, `classify_refusal`
    should classify that response.
    """
    assert classify_refusal(like_pykube(response)) == classify_refusal(raised(response))


def test_unrelated_exception_context_is_ignored() -> None:
    """When an eviction fails inside the `except` block for an earlier 404, `classify_refusal` should ignore that 404 in
    `__context__` instead of concluding that the pod is gone.
    """
    timeout, blocked = TimeoutError(), raised(pdb_rejection())
    timeout.__context__ = blocked.__context__ = raised(GONE)
    errors = [timeout, blocked, like_pykube(GONE, code=500)]
    assert [classify_refusal(error).kind for error in errors] == [Kind.TRANSIENT, Kind.BUDGET, Kind.TRANSIENT]


def test_earlier_failure_with_the_same_status_is_ignored() -> None:
    """When an eviction gets a 429 with no body, the library should report an overloaded API server, even if the
    exception's `__context__` holds an earlier 429 caused by a PDB.
    """
    error = ApiException(status=429, reason="Too Many Requests")
    error.__context__ = raised(pdb_rejection())
    assert classify_refusal(error).kind is Kind.OVERLOADED


def test_unrelated_details_attribute_is_ignored() -> None:
    """When a client's exception for a failed eviction has its own `details` attribute, the library should not mistake
    it for Kubernetes' `Status.details`, and should still read the cause from the exception's `status`.
    """
    plain, with_model = Exception(), Exception()
    vars(plain).update(status=429, code=429, message="slow down", details={"pod": "web"})
    vars(with_model).update(status=json.loads(pdb_rejection().body), details={"pod": "web"})
    assert [classify_refusal(error).kind for error in (plain, with_model)] == [Kind.OVERLOADED, Kind.BUDGET]


def test_status_fields_on_the_exception_are_read() -> None:
    """When an exception carries the Status fields (`code`, `message`, `details`) as attributes, as kopf's do,
    `classify_refusal` should still recognize a PDB's rejection.
    """
    error = Exception()
    vars(error).update(json.loads(pdb_rejection().body), status=429)
    assert classify_refusal(error).kind is Kind.BUDGET


TWO_CAUSES = {"causes": [{"reason": "Held", "message": "one"}, {"reason": "Held", "message": "two"}]}
MESSAGES = {
    "two causes with one reason": (raised(status(400, "no:", details=TWO_CAUSES)), "no: one two"),
    "a cause without a reason": (raised(status(400, "no", details=cause("", "ignored"))), "no"),
    "JSON that is not an object": (raised(Response(429, b'"busy"')), '"busy"'),
    "a message that is not a string": (raised(Response(429, b'{"message": 7}')), "ApiException: Reason"),
    "the longest whole message": (raised(status(400, "x" * 1024)), "x" * 1024),
    "no response": (OSError("unreachable"), "OSError: unreachable"),
    "no response and no text": (TimeoutError(), "TimeoutError"),
    "a text that may contain headers": (ApiException(status=500), "ApiException"),
    "details without a code": (Carrier(status=500, message="ignored", details={"kind": "pods"}), "Carrier"),
}


@pytest.mark.parametrize(("error", "message"), MESSAGES.values(), ids=MESSAGES)
def test_the_message_comes_from_the_body_or_else_the_exception(error: Exception, message: str) -> None:
    """When the library explains why an eviction failed, it should use the message in the response body. Without a
    usable body, it should describe the client's exception, as in "OSError: unreachable".
    """
    assert classify_refusal(error).message == message


def test_retry_after_is_read_from_a_list_of_pairs() -> None:
    """When an exception's `headers` is a list such as `[("Retry-After", "5")]`, `classify_refusal` should read
    Retry-After from it, skipping items that are not pairs.
    """
    error = Carrier(status=429, headers=[7, ("Date",), ("Retry-After", "5")])
    assert classify_refusal(error).retry_after == 5


@pytest.mark.parametrize(("value", "expected"), [(5.0, 5), (True, None), (float("inf"), None), (float("nan"), None)])
def test_retry_after_seconds_must_be_a_finite_number(value: Any, expected: float | None) -> None:
    """When a Status has `retryAfterSeconds: 5.0`, `classify_refusal` should read 5 s. It should ignore a bool, NaN or
    infinity.
    """
    assert classify_refusal(raised(status(503, details={"retryAfterSeconds": value}))).retry_after == expected


def test_an_explicit_cause_takes_precedence_over_the_context() -> None:
    """When an exception's `__cause__` and `__context__` carry different HTTP responses, `classify_refusal` should use
    the response in `__cause__`.
    """
    error = like_pykube(pdb_rejection())
    error.__cause__ = error.__context__
    error.__context__ = raised(GONE)
    assert classify_refusal(error).kind is Kind.BUDGET


def test_status_is_parsed_from_the_bytes_of_a_unicode_decode_error() -> None:
    """When decoding an eviction's error response raises UnicodeDecodeError, the library should still find out why the
    eviction was rejected, by parsing the response bytes stored in that exception.
    """
    error = UnicodeDecodeError("utf-8", SEVERAL.body, 0, 1, "x")
    error.__context__ = Carrier(data=b"unrelated")
    assert classify_refusal(error).kind is Kind.SEVERAL_BUDGETS


@pytest.mark.parametrize("name", ["uid-service-0", "uid", "a.uid", "precondition-uid"])
@pytest.mark.parametrize(
    ("cause", "kind"),
    [
        (UID_NEW, RefusalKind.REPLACED),
        (UID_OLD, RefusalKind.REPLACED),
        (UID_OLD.replace("UID", "ResourceVersion"), RefusalKind.CONFLICT),
        ("Key: /registry/pods/uid/{name}, " + UID_NEW.replace("UID", "ResourceVersion"), RefusalKind.CONFLICT),
    ],
)
def test_a_conflict_is_not_classified_by_the_name_of_the_pod(name: str, cause: str, kind: RefusalKind) -> None:
    """When a pod's name contains "uid", it should count as replaced only if the UID precondition failed."""
    message = f'Operation cannot be fulfilled on Pod "{name}": {cause.format(name=name)}'
    assert classify_refusal(raised(status(409, message))).kind is kind
