"""Parse the API server's response to an eviction: the status code, the `Status` body and the Retry-After header.

`read_response` takes the raw parts of a response. `read_exception` extracts them from any client's exception.
"""

import json
import time
from collections.abc import Callable, Mapping
from email.utils import parsedate_to_datetime
from typing import Any, Final

from attrs import field, frozen

MAX_RETRY_AFTER: Final = 300.0
"""The cap on Retry-After in seconds, so that a proxy that asks for a week cannot stall a drain for a week."""

MAX_MESSAGE: Final = 1024
MAX_BODY: Final = 1 << 20

# Any one of these values identifies a `Status`, even if a client kept only some of its fields. `code` and `message` do
# not, because gateways use those names too.
_STATUS_FIELDS: Final = {"kind": "Status", "status": "Failure", "reason": "TooManyRequests"}


@frozen
class Answer:
    """The parts of an HTTP response that are needed to classify it. A malformed part keeps its default value."""

    status: int | None = None
    message: str = ""
    is_json: bool = False
    """Whether the body was a JSON object. An overloaded API server responds in plain text instead."""
    is_status: bool = False
    """Whether that object was a Kubernetes `Status`, as opposed to a gateway's own error format."""
    is_foreign: bool = False
    """Whether that object has contents, but is neither a Kubernetes object nor a `Status` that reports a success."""
    causes: Mapping[str, str] = field(factory=dict)
    """The message of each entry in `details.causes`, by its reason."""
    details_kind: str = ""
    retry_after: float | None = None
    retry_in_body: bool = False
    """Whether `details.retryAfterSeconds` is positive, which shows that the API server, not a proxy, asked to wait."""
    date: float | None = None
    """The server's time as a Unix timestamp, from the Date header."""


def read_response(status: int, headers: Any, body: Any, fallback: str = "") -> Answer:
    """Parse an HTTP response. This never raises.

    Args:
        status: The HTTP status code.
        headers: A mapping, an iterable of pairs, or None.
        body: Bytes, a string, an already decoded object, or None.
        fallback: The message to use if the body contains none.
    """
    text, tree = _decode(body)
    is_json = tree is not None
    details = _get(tree, "details")
    causes: dict[str, str] = {}
    listed = _get(details, "causes")
    for cause in listed if isinstance(listed, (list, tuple)) else ():
        reason = _get(cause, "reason")
        if isinstance(reason, str) and reason:
            said = _text(_get(cause, "message"))
            causes[reason] = f"{causes[reason]} {said}" if reason in causes else said
    code = status or _integer(_get(tree, "code"))
    kind = _get(details, "kind")
    in_body = _integer(_get(details, "retryAfterSeconds")) or 0
    message = _text(_get(tree, "message")) if is_json else text
    found_headers = _read_headers(headers)
    date = _timestamp(found_headers.get("date", ""))
    asked = _retry_header(found_headers.get("retry-after", ""), date)
    waits = [wait for wait in (asked, _capped(in_body)) if wait is not None]
    return Answer(
        status=code or None,
        message=one_line(" ".join(filter(None, (message, *causes.values()))) or fallback),
        is_json=is_json,
        is_status=bool(causes) or any(_text(_get(tree, name)) == value for name, value in _STATUS_FIELDS.items()),
        is_foreign=_is_foreign(tree),
        causes=causes,
        details_kind=kind if isinstance(kind, str) else "",
        retry_after=max(waits, default=None),
        retry_in_body=in_body > 0,
        date=date,
    )


def read_exception(exc: BaseException) -> Answer:
    """Parse the HTTP response that a client's exception carries. This never raises."""
    source = _with_the_response(exc)
    body = _body(source)
    if body is None and isinstance(exc, UnicodeDecodeError):
        body = exc.object
    headers = _first(source, ("headers",), _get(source, "response"), ("headers",))
    return read_response(_status(source) or 0, headers, body, fallback=_describe(source))


def _with_the_response(exc: BaseException) -> BaseException:
    """Return the exception that has the response: `exc` itself, or the one that a client replaced with `exc`."""
    original = exc.__context__ if exc.__cause__ is None else exc.__cause__
    if original is None or _status(original) is None:
        return exc
    # If an error body is not valid UTF-8, kubernetes-asyncio raises this while it handles its own ApiException.
    if isinstance(exc, UnicodeDecodeError):
        return original
    # pykube-ng copies only the status code and the message from the exception of `requests`. If either differs,
    # the context is an earlier failure that the caller was handling.
    text, tree = _decode(_body(original))
    message = text if tree is None else _text(_get(tree, "message"))
    is_copy = _status(original) == _status(exc) and bool(message) and _quietly(lambda: str(exc)) == message
    return original if is_copy and _body(exc) is None else exc


def _body(exc: BaseException) -> Any:
    body = _first(exc, ("body", "data"), _get(exc, "response"), ("content", "data", "text"))
    return _status_model(exc) if body is None else body


def _status(exc: BaseException | None) -> int | None:
    response = _get(exc, "response")
    model = _get(exc, "status")
    for holder, name in (
        (exc, "status"),
        (exc, "status_code"),
        (exc, "code"),
        (response, "status"),
        (response, "status_code"),
        (model, "code"),
    ):
        if (number := _integer(_get(holder, name))) is not None:
            return number
    return None


def _status_model(exc: BaseException) -> Any:
    """Return the decoded Status of an exception, or None. lightkube and kr8s keep it in `status`."""
    model = _get(exc, "status")
    if model is not None and _integer(model) is None and not isinstance(model, (str, bytes)):
        return model
    # kopf's exception has the fields of the Status itself. Other exceptions have `details` with another meaning.
    has_details = any(_get(_get(exc, "details"), name) for name in ("causes", "kind", "retryAfterSeconds"))
    return exc if has_details and _integer(_get(exc, "code")) and _get(exc, "message") else None


def _first(one: Any, names: tuple[str, ...], other: Any, others: tuple[str, ...]) -> Any:
    for holder, name in (*((one, name) for name in names), *((other, name) for name in others)):
        value = _get(holder, name)
        if value is not None and not callable(value):
            return value
    return None


def _decode(body: Any) -> tuple[str, Any]:
    """Return the body as a string and, if it is a JSON object, also in decoded form.

    A body that the client has already decoded is returned as it is, with an empty string.
    """
    if body is None:
        return "", None
    if isinstance(body, (bytes, bytearray, memoryview)):
        body = bytes(body[:MAX_BODY]).decode("utf-8", errors="replace")
    if not isinstance(body, str):
        return "", body
    # `json.loads` raises ValueError for invalid JSON or a huge number, and RecursionError for very deep nesting.
    tree = _quietly(lambda: json.loads(body))
    return body, tree if isinstance(tree, dict) else None


def _is_foreign(tree: Any) -> bool:
    if not isinstance(tree, Mapping) or not tree or tree.get("status") == "Success":
        return False
    return tree.get("status") == "Failure" or not tree.keys() & {"kind", "metadata"}


def _read_headers(headers: Any) -> dict[str, str]:
    found: dict[str, str] = {}
    pairs = _quietly(lambda: list(headers.items()) if hasattr(headers, "items") else list(headers or ()))
    for pair in pairs or ():
        if isinstance(pair, (tuple, list)) and len(pair) == 2:
            found.setdefault(_text(pair[0]).lower(), _text(pair[1]).strip())
    return found


def _retry_header(value: str, sent: float | None) -> float | None:
    number = _integer(value) if value.isascii() else None
    if number is not None:
        return _capped(number)
    date = _timestamp(value)
    if date is None:
        return None
    # Measure the delay from the response's Date header if there is one, because the server's clock may differ from
    # ours.
    return _capped(date - (time.time() if sent is None else sent))


def _timestamp(text: str) -> float | None:
    return _quietly(lambda: parsedate_to_datetime(text).timestamp()) if text else None


def _capped(wait: float) -> float | None:
    return float(min(wait, MAX_RETRY_AFTER)) if wait > 0 else None


def _integer(value: Any) -> int | None:
    if isinstance(value, bool) or not isinstance(value, (int, float, str)):
        return None
    number = _quietly(lambda: int(value))
    # Convert subclasses of int, such as http.HTTPStatus, to a plain int.
    return None if number is None else int(number)


def _get(holder: Any, name: str) -> Any:
    if holder is None:
        return None
    if isinstance(holder, Mapping):
        return _quietly(lambda: holder.get(name))
    return _quietly(lambda: getattr(holder, name, None))


def _describe(exc: BaseException) -> str:
    reason = _get(exc, "reason")
    text = reason if isinstance(reason, str) else _quietly(lambda: str(exc)) if _status(exc) is None else ""
    return f"{type(exc).__name__}: {text}" if text else type(exc).__name__


def _text(value: Any) -> str:
    if isinstance(value, (bytes, bytearray)):
        return value.decode("utf-8", errors="replace")
    return value if isinstance(value, str) else ""


def one_line(text: str) -> str:
    """Make a string safe to log: shorten it to one line, and replace control characters and lone surrogates."""
    plain = text[: MAX_MESSAGE * 4].encode("utf-8", errors="replace").decode("utf-8")
    line = " ".join("".join(char if char.isprintable() else " " for char in plain).split())
    return line if len(line) <= MAX_MESSAGE else line[: MAX_MESSAGE - 1] + "…"


def _quietly(read: Callable[[], Any]) -> Any:
    """Call `read`, and return None if it raises. Properties and methods of other libraries' objects can raise anything."""
    try:
        return read()
    except Exception:  # noqa: BLE001 - an exception here would hide the rejection that is being classified
        return None
