"""Logs the `Warning` headers of the API server, such as those about an unknown field or a deprecated version."""

import logging
import re
from collections.abc import Hashable, Iterator, Mapping
from functools import lru_cache
from itertools import count

from informer._client.http.sent_strings import Sent, without_sent_strings
from informer._client.http.server_messages import NOT_SHOWN, one_line, without_values
from informer._core.work_budget import NOT_SEARCHED, OverBudgetError

_log = logging.getLogger("informer.api")

# The server sends about 4,096 characters of warnings, each in its own header. That can be 250 pruned fields, or one
# warning of 16 KiB. Beyond aiohttp's limits of 128 headers and 8 KiB, a write that was stored would look like a failure.
MAX_HEADERS = 1024
MAX_HEADER_BYTES = 20 << 10
REMEMBERED = 1000
# Kubernetes uses the code 299. Other codes come from HTTP caches.
_WARNING = re.compile(r'\b299 \S+ "((?:[^"\\]|\\.)*)"')
_RESOURCE = re.compile(r"(/api/[^/]+|/apis/[^/]+/[^/]+)(?:/namespaces/[^/]+)?(/[^/]+).*")
_QUOTES_NO_VALUE = re.compile(r"(unknown|duplicate) field |\S+ \S+ is deprecated")
_LIST_INDEX = re.compile(r"\[\d+\]")  # the server warns of each item that has an unknown field
_PARENT_PATH = re.compile(r'(?<= field ").*\.')


def log_warnings(
    client: Hashable, method: str, path: str, headers: Mapping[str, str], *, sensitive: bool, sent: object = None
) -> None:
    """Log the warnings in a response's headers, without the hidden strings of `sent`, which is the request's body.

    Each warning is logged once for each client and resource.
    """
    if "Warning" not in headers:
        return
    new = []
    for quoted in _WARNING.findall(", ".join(value for name, value in headers.items() if name.lower() == "warning")):
        text = without_values(re.sub(r"\\(.)", r"\1", quoted))
        if sensitive and not _QUOTES_NO_VALUE.match(text):  # An admission webhook's warning may quote the object.
            text = NOT_SHOWN
        elif sensitive:  # The path to a field may have the keys of maps.
            text = _PARENT_PATH.sub("….", text)
        if next(_times_seen(client, _RESOURCE.sub(r"\1\2", path), _LIST_INDEX.sub("", one_line(text)))) == 0:
            new.append(text)
    if new and sent:
        try:
            new = without_sent_strings(new, Sent(path, sent))
        except OverBudgetError:
            new = [NOT_SEARCHED]
    for text in new:
        _log.warning("%s %s: the server warns: %s", method, path, one_line(text))


@lru_cache(maxsize=REMEMBERED)
def _times_seen(*_key: object) -> Iterator[int]:
    return count()
