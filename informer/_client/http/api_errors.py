"""Turns the client's exceptions and the server's error responses into an ApiError."""

import errno
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from email.utils import parsedate_to_datetime

import aiohttp
from msgspec.structs import replace

from informer._client.http.redirects import RedirectedError
from informer._client.http.sent_strings import Sent, without_sent_strings
from informer._client.http.server_messages import (
    DENIAL,
    NOT_SHOWN,
    one_line,
    without_hidden_keys,
    without_sensitive_values,
    without_values,
)
from informer._client.http.strict_errors import unknown_fields_in
from informer._client.http.transport import MalformedResponseError
from informer._codec import raw_json
from informer._core.errors import ApiError, describe_response, note_unknown_fields
from informer._core.redaction.quoting import MASK, may_quote_key, unquoted
from informer._core.work_budget import NOT_SEARCHED, OverBudgetError
from informer._listerwatcher import timeouts

ERROR_BYTES = 256 << 10
"""The maximum number of bytes that are read from the error response to a list or watch. A `Status` can have 100 long causes."""
_REASON_CHARACTERS = 100
# Unless a webhook has chosen one of these codes, the message quotes no value. The library's retries depend on its wording.
_QUOTES_NO_VALUE = frozenset({404, 409, 429})
# The authorizer never sees the body. A gap in the user's name would only reveal that a password equals a part of it.
_NOT_AUTHORIZED = re.compile(r'\S+ (?:"[^"]*" )?is forbidden: User "[^"]*" cannot \w+ resource "')
_MESSAGE = re.compile(r'"message":\s*("[^"\\]*+(?:\\.[^"\\]*+)*+)')

_ADVICE_BY_ERRNO = {
    errno.EMFILE: "; each watch needs one, so raise `ulimit -n`",
    errno.ECONNREFUSED: "; check that the API server is running, and that the kubeconfig has the right address",
}


@contextmanager
def errors_as_api_error(what: str, seconds: float) -> Iterator[None]:
    """Convert the client's exceptions into an ApiError that starts with `what`.

    A timeout's message quotes `seconds`.
    """
    try:
        yield
    except aiohttp.ServerTimeoutError as error:
        hint = "the server cannot be reached, or other requests hold all connections of the client"
        message = f"{what}: no connection within {timeouts.CONNECT:g} s ({hint}): {_describe(error)}"
        raise ApiError(message, reason="Timeout") from error
    except TimeoutError as error:
        raise ApiError(f"{what}: no answer within {seconds:g} s", reason="Timeout") from error
    except MalformedResponseError as error:
        raise ApiError(f"{what}: {error}", reason="ConnectionError") from None
    except aiohttp.ClientResponseError as error:
        # Do not chain the cause. It shows the response headers, in which a proxy may echo the client's credentials.
        raise ApiError(f"{what}: {_describe(error)}", reason="ConnectionError") from None
    except aiohttp.ClientPayloadError:
        # aiohttp's message is not used, because it mentions a 400 that the server never sent, and can quote the body.
        cause = aiohttp.ClientPayloadError("the body is incomplete or malformed")
        raise ApiError(f"{what}: the connection broke in the middle of the answer", reason="ConnectionError") from cause
    except (aiohttp.ClientError, OSError) as error:
        fix = _ADVICE_BY_ERRNO.get(getattr(error, "errno", 0), "")
        raise ApiError(f"{what}: {_describe(error)}{fix}", reason="ConnectionError") from error
    except ApiError:
        raise
    except RedirectedError as error:
        raise ApiError(f"{what}: {one_line(str(error))}", status=error.status, reason="Redirected") from None
    except Exception as error:
        if (refused := refusal(error)) is None:
            raise
        raise status_error(what, refused[0], b"", refused[1]) from error


def status_error(
    what: str,
    http_status: int,
    body: bytes,
    headers: Mapping[str, str],
    *,
    sensitive: bool = False,
    path: str = "",
    sent: object = None,
) -> ApiError:
    """Build an ApiError from an unexpected response, whose body may be a `Status` or anything else.

    If `sensitive` is true, the body of an error response is only quoted if it is a `Status`. The error does not
    repeat the hidden strings of `sent`, which is the body of the request to `path`.
    """
    status = raw_json.read_status(body)
    request = Sent(path, sent, sensitive) if sent else None
    waits = [wait for wait in (_retry_after(headers), status.retry_after if status else None) if wait is not None]
    retry_after = max(waits, default=None)
    if status is None and http_status == 200:
        # The body could be part of an object, so only quote it if it looks like HTML, and only enough to recognize a
        # proxy's page.
        shown = raw_json.excerpt(body, 40) if body.lstrip()[:1] == b"<" else f"{len(body)} bytes that are no JSON"
        return ApiError(f"{what}: unreadable answer: {shown}", reason="UnreadableAnswer", retry_after=retry_after)
    if status is None:
        text = f"{len(body)} bytes that are no Status" if sensitive else _shown_of(body, request) or "an empty answer"
        reason = _REASONS.get(http_status, "")
        error = ApiError(f"{what}: {text}", status=http_status, reason=reason, retry_after=retry_after)
        return describe_response(error, is_status=False)
    error = from_status(
        what, status, http_status=http_status, retry_after=retry_after, sensitive=sensitive, sent=request
    )
    note_unknown_fields(error, unknown_fields_in(status.message))
    return describe_response(error, is_status=True, details_name=_details_name(body), request_path=path)


def _shown_of(body: bytes, sent: Sent | None) -> str:
    """Return what an error may show of a body that is no `Status`."""
    text = without_values(_text_of(body))
    try:
        return one_line(without_sent_strings([text], sent)[0] if sent else text)
    except OverBudgetError:
        return NOT_SEARCHED


def _text_of(body: bytes) -> str:
    """Return the text of a body that is no `Status`, or the messages of a `Status` that was cut off at ERROR_BYTES."""
    text = body[:ERROR_BYTES].decode("utf-8", "replace")
    messages = _MESSAGE.findall(text) if len(body) >= ERROR_BYTES else []
    return ": ".join(unquoted(f'{message}"') for message in messages) or text


def _details_name(status_body: bytes) -> str:
    """Return the name of the object that a `Status` is about, or an empty string."""
    status = raw_json.loosely(status_body)
    details = status.get("details") if isinstance(status, dict) else None
    return raw_json.text_of(details.get("name")) if isinstance(details, dict) else ""


def from_status(
    what: str,
    status: raw_json.Status,
    *,
    http_status: int = 200,
    retry_after: float | None = None,
    sensitive: bool = False,
    sent: Sent | None = None,
) -> ApiError:
    """Build an ApiError from a `Status`. If the HTTP status was 200, the `Status` supplies the error's status code."""
    code = http_status if http_status != 200 else status.code or 500
    try:
        status = _redacted(without_hidden_keys(status), sensitive=sensitive)
        if sent and _may_repeat_the_request(code, status.message):
            status = _without_sent(status, sent)
    except OverBudgetError:
        status = _hidden_whole(status)
    return ApiError(
        f"{what}: {one_line(status.message, keep_end=True) or 'no message'}",
        status=code,
        reason=one_line(status.reason)[:_REASON_CHARACTERS] or _REASONS.get(code, ""),
        causes=status.causes,
        retry_after=retry_after if retry_after is not None else status.retry_after,
    )


def _may_repeat_the_request(code: int, message: str) -> bool:
    if DENIAL.search(message):
        return True
    return code not in _QUOTES_NO_VALUE and not _NOT_AUTHORIZED.match(message)


def _redacted(status: raw_json.Status, *, sensitive: bool) -> raw_json.Status:
    """Return a `Status` without the objects and the hidden values that it quotes."""
    redact = without_sensitive_values if sensitive else without_values
    denial = DENIAL.search(status.message) if sensitive else None
    if denial is None:
        causes = tuple(_without_content(cause, redact) for cause in status.causes)
        return replace(status, message=redact(status.message), causes=causes)
    # A webhook or a policy writes its own message, reason and causes, and any of them may quote the object.
    return replace(
        status,
        message=redact(status.message[: denial.end()]) + NOT_SHOWN,
        reason=_standard_reason(status),
        causes=tuple({**cause, "message": NOT_SHOWN} for cause in status.causes),
    )


def _without_sent(status: raw_json.Status, sent: Sent) -> raw_json.Status:
    """Return a `Status` without the hidden strings of its request. Some webhooks put their message into the reason."""
    texts = [status.message, status.reason, *(cause.get("message", "") for cause in status.causes)]
    message, reason, *messages = without_sent_strings(texts, sent)
    pairs = zip(status.causes, messages, strict=True)
    causes = tuple({**cause, "message": text} if text else cause for cause, text in pairs)
    return replace(status, message=message, reason=_standard_reason(status) or reason, causes=causes)


def _hidden_whole(status: raw_json.Status) -> raw_json.Status:
    """Return a `Status` that is too large to search, without its messages and without the fields that have a hidden key."""
    causes = []
    for cause in status.causes:
        field = cause.get("field", "")
        causes.append({**cause, "message": NOT_SEARCHED, "field": field if may_quote_key(field) else MASK})
    return replace(status, message=NOT_SEARCHED, reason=_standard_reason(status), causes=tuple(causes))


def _standard_reason(status: raw_json.Status) -> str:
    """Return the reason of a `Status`, or an empty string if a webhook may have written it."""
    return status.reason if status.reason in _STANDARD_REASONS else ""


def _without_content(cause: Mapping[str, str], redact: Callable[[str], str]) -> Mapping[str, str]:
    """Return a cause without the parts of its message that can quote an object."""
    if "message" not in cause:
        return cause
    prefix = f"{cause.get('field', '')}: "  # as in the message of the whole `Status`, which `redact` expects
    return {**cause, "message": redact(prefix + cause["message"]).removeprefix(prefix)}


# The API server's usual reason for each status code. These are used if a response has no reason, as with a proxy's
# errors and with a 429 in plain text.
_REASONS = {
    400: "BadRequest",
    401: "Unauthorized",
    403: "Forbidden",
    404: "NotFound",
    405: "MethodNotAllowed",
    410: "Expired",
    429: "TooManyRequests",
    500: "InternalError",
    503: "ServiceUnavailable",
    504: "Timeout",
}
_STANDARD_REASONS = {*_REASONS.values(), "AlreadyExists", "Conflict", "Invalid", "RequestEntityTooLarge"}


def _retry_after(headers: Mapping[str, str]) -> float | None:
    """Return the Retry-After header in seconds.

    A date is compared with the Date header, because our clock may differ.
    """
    text = headers.get("Retry-After", "").strip()
    if text.isascii() and text.isdigit():
        return float(text[:9])
    try:
        seconds = (parsedate_to_datetime(text) - parsedate_to_datetime(headers.get("Date", ""))).total_seconds()
    except TypeError, ValueError, OverflowError:
        return None
    return max(0.0, seconds)


def _describe(error: BaseException) -> str:
    text = one_line(str(error))
    reset = getattr(error, "os_error", None)
    if isinstance(reset, OSError) and not reset.strerror:
        # aiohttp writes "[None]" for a connection that ends in the middle of the handshake.
        text = f"{text.removesuffix(' [None]')} [{_describe(reset)}]"
    return f"{type(error).__name__}: {text}" if text else type(error).__name__


def refusal(error: BaseException) -> tuple[int, Mapping[str, str]] | None:
    """Return the status and headers if a client raised this exception for an HTTP response, and otherwise None.

    The official client raises after its own retries if `configuration.client_go_retries` is enabled.
    """
    status = getattr(error, "status", None)
    return (status, getattr(error, "headers", None) or {}) if isinstance(status, int) and status else None
