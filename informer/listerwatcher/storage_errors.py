"""Recognises the answers of an API server that cannot read one of its own stored objects.

One such object fails every LIST that includes it, and every WATCH of its resource. Only the text tells these answers from
other failures: the reason `StorageReadError` needs a feature gate.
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
# Not EOF or a timeout: a webhook may crash or hang over one object.
_UNREACHABLE = re.compile(r'failed: Post .*(?:no endpoints available|service "[^"]*" not found|dial tcp|x509: |tls: )')
_STORAGE_KEY = re.compile(r'(?:unable to transform key "|corrupt object, Code: \d+, Key: )(/[^\s",]+)[",]')


def is_storage_error(error: BaseException) -> bool:
    """Return True when the server says that it could not convert, decrypt or decode what it has stored."""
    return (
        isinstance(error, ApiError)
        and (error.status == 429 or error.status >= 500)
        and (error.reason == "StorageReadError" or _CAUSES.search(error.message) is not None)
    )


def unconverted_version(error: ApiError) -> str:
    """Return the version from which a conversion has failed; empty for other errors."""
    found = _CONVERSION.search(error.message)
    return found[1] if found else ""


def webhook_is_unreachable(error: ApiError) -> bool:
    """Return True when the conversion webhook has not even seen the object."""
    return _UNREACHABLE.search(error.message) is not None


def server_text(error: ApiError) -> str:
    """Return the message without the request that stands before it."""
    return error.message.partition(": ")[2]


def named_objects(error: ApiError, *, namespaced: bool) -> dict[str, str]:
    """Return the keys of the objects that the server names by their key in etcd, each with its reason."""
    named = dict.fromkeys(_STORAGE_KEY.findall(error.message), server_text(error))
    for cause in error.causes:  # not their messages, which may quote a Secret
        if (path := cause.get("field", "")).startswith("/"):
            named[path] = f"the server cannot decrypt or decode {path}"
    return {"/".join(path.split("/")[-2 if namespaced else -1 :]): reason for path, reason in named.items()}
