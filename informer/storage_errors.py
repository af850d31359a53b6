"""Recognises the answers of an API server that cannot read one of its own stored objects.

One such object fails every LIST that includes it, and every WATCH of its resource. Only the text tells these answers from
other failures: the reason `StorageReadError` needs a feature gate.
"""

from __future__ import annotations

import re

from informer.errors import ApiError

_CAUSES = re.compile(
    r"conversion webhook for "
    r"|unable to transform key|failed to decrypt|no matching (?:key was|prefix) found"
    r"|corrupt object"
    r"|storage is \(re\)initializing: failed to list"  # without a cause, the server is only starting
)


def is_storage_error(error: BaseException) -> bool:
    """Return True when the server says that it could not convert, decrypt or decode what it has stored."""
    return (
        isinstance(error, ApiError)
        and (error.status == 429 or error.status >= 500)
        and (error.reason == "StorageReadError" or _CAUSES.search(error.message) is not None)
    )
