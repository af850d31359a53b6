"""Recognizes the errors that an API server returns when it cannot read one of its own stored objects.

One such object fails every list that includes it, and every watch of its resource. These errors are recognized by
their message, because the server sets the reason `StorageReadError` only if a feature gate is enabled.
"""

import re
from collections.abc import Mapping
from typing import TypeGuard

from informer._core.errors import ApiError, hide_credentials
from informer._core.invalid.problems import excerpt

_CAUSES = re.compile(
    r"conversion webhook for |convert CR from an invalid group/version"
    r"|unable to transform key|failed to decrypt|no matching (?:key was|prefix) found"
    r"|corrupt object|proto: |: unexpected EOF$|illegal base64|cannot unmarshal|couldn't get version/kind|no kind \S+ is registered"
    # The damaged JSON of a custom resource. These words must begin the error of the list or of the watch cache, because
    # an authorization webhook's invalid response causes them too.
    r"|(?:^[^:]+|failed to list \S+ Kind=\w+): (?:unexpected end of JSON input|invalid character |invalid metadata: "
    r"|Object 'Kind' is missing|/, Kind=\w+ is unstructured)"
)
_CONVERSION = re.compile(r"conversion webhook for [^/ ]+/([a-z0-9-]+)")
# EOF and timeouts do not count as unreachable, because one particular object may make the webhook crash or hang.
_UNREACHABLE = re.compile(r'failed: Post .*(?:no endpoints available|service "[^"]*" not found|dial tcp|x509: |tls: )')
_STORAGE_KEY = re.compile(r'(?:unable to transform key "|corrupt object, Code: \d+, Key: )(/[^\s",]+)[",]')


def is_storage_error(error: BaseException) -> TypeGuard[ApiError]:
    """Return whether the error says that the server could not convert, decrypt or decode a stored object."""
    return (
        isinstance(error, ApiError)
        and (error.status == 429 or error.status >= 500)
        and (error.reason == "StorageReadError" or _CAUSES.search(error.message) is not None)
    )


def unconverted_version(error: ApiError) -> str:
    """Return the API version that a conversion webhook failed to convert from, or an empty string
    for any other error.
    """
    found = _CONVERSION.search(error.message)
    return found[1] if found else ""


def webhook_is_unreachable(error: ApiError) -> bool:
    """Return whether the API server could not connect to the conversion webhook, so that no object is to blame."""
    return _UNREACHABLE.search(error.message) is not None


def server_text(error: ApiError) -> str:
    """Return the server's own message, without the description of the request that this library puts before it."""
    return error.message.partition(": ")[2]


def with_first_cause(error: ApiError) -> str:
    """Return an error's text with the server's reason, which a `StorageReadError` may give only in its causes."""
    suffix = _reason_suffix(error.causes[0]) if error.reason == "StorageReadError" and error.causes else ""
    return str(error) if suffix in str(error) else f"{error}{suffix}"


def named_objects(error: ApiError, *, namespaced: bool) -> dict[str, str]:
    """Return the objects whose etcd keys appear in the error, as a mapping from `namespace/name` to the reason."""
    named = dict.fromkeys(_STORAGE_KEY.findall(error.message), server_text(error))
    for cause in error.causes:
        if (path := cause.get("field", "")).startswith("/"):
            named[path] = f"the server cannot decrypt or decode {path}{_reason_suffix(cause)}"
    return {"/".join(path.split("/")[-2 if namespaced else -1 :]): reason for path, reason in named.items()}


def _reason_suffix(cause: Mapping[str, str]) -> str:
    """Return `: ` and the reason in a cause, if it has one. The transport has redacted it like the message."""
    # Omit the preamble, which calls the object corrupt whatever the reason is.
    reason = cause.get("message", "").split("AdditionalErrorMsg: ", 1)[-1]
    line = hide_credentials(" ".join(reason.split()))
    return f": {excerpt(line, 1000)}" if line else ""
