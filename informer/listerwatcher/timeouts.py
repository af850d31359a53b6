"""How long each request to the API server may take, in seconds. docs/limits.md has the same numbers.

    request          first byte   end                        silence
    page of a LIST   REQUEST      REQUEST
    WATCH            REQUEST      its length + WATCH_GRACE   `watch_silence`, or MISSED_BOOKMARKS
    streaming list   REQUEST      as a WATCH                 `stream_silence`, until it is complete
    an Event         EVENT        EVENT
    any other        ONE_OBJECT   ONE_OBJECT

Evictions take a timeout as an argument, and requests for a lease get theirs from its renew deadline.
"""

from __future__ import annotations

CONNECT = 10.0
"""For a free connection of the client's pool and for the TCP and TLS handshakes, together."""
REQUEST = 120.0
"""The default of `request_timeout`. A server may filter for long before its first byte, and a proxy may hold back the
headers of a watch until its first bookmark, which takes a minute."""
WATCH = 300.0
"""The default of `watch_timeout`: the server is asked to end each watch after this to twice as long."""
WATCH_GRACE = 30.0
"""A watch may last this much longer than was asked for before it counts as dead."""
SLOW_CALL_GRACE = 60.0
"""How long a call of a source may outlast its timeout before a warning is logged. This exceeds `WATCH_GRACE`, so that a
source which enforces its timeouts fails first."""
WATCH_OVERDUE = 15.0
"""A silent watch that has not ended this long after it was due gets a new connection, once, before it counts as dead."""
WATCH_SILENCE = 75.0
"""A watch that is silent for this long gets a new connection. Servers that send bookmarks do so every minute."""
RENEWALS_PER_SECOND = 5
"""How many silent watches of one client get a new connection in a second, on average at most."""
MISSED_BOOKMARKS = 3
"""So many bookmarks at a steady pace are needed before any can be missed, and so many missed in a row end the watch."""
ONE_OBJECT = 30.0
"""To read or write one object, or to read a discovery document."""
EVENT = 10.0
"""To write an Event, for which the next ones wait."""
ERROR_BODY = 5.0
"""For the text of a refusal, whose status has come already."""


def stream_silence(initial_list: str, request_timeout: float) -> float:
    """Return the silence after which a streaming list will never be marked complete: by default 60 s, or 10 s for `auto`."""
    return max(request_timeout, REQUEST) / (12 if initial_list == "auto" else 2)


def watch_silence(other_watches: int) -> float:
    """Return the silence after which a watch gets a new connection.

    It grows with the number of the client's watches. That bounds the rate, and spreads those that were opened together.
    """
    return WATCH_SILENCE + other_watches / RENEWALS_PER_SECOND


def longest_watch(watch_timeout: float) -> float:
    """Return the time after which any watch has ended or has been given up."""
    return 2 * watch_timeout + WATCH_GRACE
