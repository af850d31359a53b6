"""The timeouts of requests to the API server, in seconds. docs/limits.md documents the same values.

    request          first byte   whole request                  silence
    page of a list   REQUEST      REQUEST
    watch            REQUEST      timeoutSeconds + WATCH_GRACE   `watch_silence`, or MISSED_BOOKMARKS
    streaming list   REQUEST      same as a watch                `stream_silence`, until the list is complete
    write an Event   EVENT        EVENT
    any other        ONE_OBJECT   ONE_OBJECT

Evictions take their timeout as an argument, and Lease requests derive theirs from the renew deadline.
"""

CONNECT = 10.0
"""The total time for getting a connection from the client's pool and for the TCP and TLS handshakes."""
REQUEST = 120.0
"""The default `request_timeout`. It is long because a server may filter for a long time before it sends the first byte,
and because a proxy may buffer a watch's headers until the first bookmark, which takes a minute.
"""
WATCH = 300.0
"""The default `watch_timeout`. Each watch requests a random `timeoutSeconds` between this value and twice this value.
"""
WATCH_GRACE = 30.0
"""How long a watch may outlast its `timeoutSeconds` before its connection is considered dead."""
SLOW_CALL_GRACE = 60.0
"""How long a call of a source may outlast its timeout before a warning is logged. This exceeds `WATCH_GRACE`, so that a
source which enforces its timeouts fails first."""
WATCH_OVERDUE = 15.0
"""A silent watch that is still open this long after its `timeoutSeconds` is reconnected once before it is considered
dead.
"""
WATCH_SILENCE = 75.0
"""A watch that receives nothing for this long is reconnected. Servers that send bookmarks send one every minute."""
RENEWALS_PER_SECOND = 5
"""The maximum average number of silent watches that one client reconnects per second."""
MISSED_BOOKMARKS = 3
"""After this many evenly spaced bookmarks, more are expected. A watch that then misses this many in a row is closed."""
ONE_OBJECT = 30.0
"""The timeout for reading or writing one object, or for reading a discovery document."""
EVENT = 10.0
"""The timeout for one attempt to write an Event. It is short, because only a few Events are written at a time."""
ERROR_BODY = 5.0
"""The timeout for reading the body of an error response after its HTTP status has arrived."""


def stream_silence(initial_list: str, request_timeout: float) -> float:
    """Return how long an incomplete streaming list may be silent before it is abandoned: by default 60 s, or 10 s for
    `auto`.
    """
    return max(request_timeout, REQUEST) / (12 if initial_list == "auto" else 2)


def watch_silence(other_watches: int) -> float:
    """Return how long a watch may be silent before it is reconnected.

    The time grows with the number of the client's other watches. That limits the rate of reconnections, and it
    staggers watches that were opened together.
    """
    return WATCH_SILENCE + other_watches / RENEWALS_PER_SECOND


def longest_watch(watch_timeout: float) -> float:
    """Return the maximum lifetime of a watch, after which the server has ended it or the client has abandoned it."""
    return 2 * watch_timeout + WATCH_GRACE
