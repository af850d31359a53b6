"""Logs the `Warning` headers of the API server, such as those about an unknown field or a deprecated version."""

from __future__ import annotations

import logging
import re
from collections.abc import Hashable, Iterator, Mapping
from functools import lru_cache
from itertools import count

from informer._client.http.server_messages import NOT_SHOWN, one_line, without_values

_log = logging.getLogger("informer.api")

REMEMBERED = 1000
# Kubernetes uses the code 299. Other codes come from HTTP caches.
_WARNING = re.compile(r'\b299 \S+ "((?:[^"\\]|\\.)*)"')
_RESOURCE = re.compile(r"(/api/[^/]+|/apis/[^/]+/[^/]+)(?:/namespaces/[^/]+)?(/[^/]+).*")
_QUOTES_NO_VALUE = re.compile(r"(unknown|duplicate) field |\S+ \S+ is deprecated")
_LIST_INDEX = re.compile(r"\[\d+\]")  # the server warns of each item that has an unknown field
_PARENT_PATH = re.compile(r'(?<= field ").*\.')


def log_warnings(client: Hashable, method: str, path: str, headers: Mapping[str, str], *, sensitive: bool) -> None:
    """Log the warnings in a response's headers. Each warning is logged once for each client and resource."""
    if "Warning" not in headers:
        return
    for quoted in _WARNING.findall(", ".join(value for name, value in headers.items() if name.lower() == "warning")):
        text = one_line(without_values(re.sub(r"\\(.)", r"\1", quoted)))
        if sensitive and not _QUOTES_NO_VALUE.match(text):  # An admission webhook's warning may quote the object.
            text = NOT_SHOWN
        elif sensitive:  # The path to a field may have the keys of maps.
            text = _PARENT_PATH.sub("….", text)
        if next(_times_seen(client, _RESOURCE.sub(r"\1\2", path), _LIST_INDEX.sub("", text))) == 0:
            _log.warning("%s %s: the server warns: %s", method, path, text)


@lru_cache(maxsize=REMEMBERED)
def _times_seen(*_key: object) -> Iterator[int]:
    return count()
