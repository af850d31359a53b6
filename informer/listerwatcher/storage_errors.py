"""Recognizes the errors that an API server returns when it cannot read one of its own stored objects.

One such object fails every list that includes it, and every watch of its resource. These errors are recognized by
their message, because the server sets the reason `StorageReadError` only if a feature gate is enabled.
"""

from __future__ import annotations

import re

from informer.core.errors import ApiError

_CAUSES = re.compile(
    r"conversion webhook for "
    r"|unable to transform key|failed to decrypt|no matching (?:key was|prefix) found"
    r"|corrupt object|proto: |: unexpected EOF$|illegal base64|cannot unmarshal|couldn't get version/kind|no kind \S+ is registered"
)
_CONVERSION = re.compile(r"conversion webhook for [^/ ]+/([a-z0-9-]+)")
# EOF and timeouts do not count as unreachable, because one particular object may make the webhook crash or hang.
_UNREACHABLE = re.compile(r'failed: Post .*(?:no endpoints available|service "[^"]*" not found|dial tcp|x509: |tls: )')
_STORAGE_KEY = re.compile(r'(?:unable to transform key "|corrupt object, Code: \d+, Key: )(/[^\s",]+)[",]')


def is_storage_error(error: BaseException) -> bool:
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


def named_objects(error: ApiError, *, namespaced: bool) -> dict[str, str]:
    """Return the objects whose etcd keys appear in the error, as a mapping from `namespace/name` to the reason."""
    named = dict.fromkeys(_STORAGE_KEY.findall(error.message), server_text(error))
    for cause in error.causes:  # a cause's message may quote a Secret, so only its field is used
        if (path := cause.get("field", "")).startswith("/"):
            named[path] = f"the server cannot decrypt or decode {path}"
    return {"/".join(path.split("/")[-2 if namespaced else -1 :]): reason for path, reason in named.items()}
