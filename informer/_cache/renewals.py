"""Decides whether a silent watch is renewed, which means reconnecting it with the same version and the same end time.

A renewal costs one request, and recovers from a connection that has died without an error. With two kinds of server,
however, renewals would cause full relists that the open watch does not need, so they are paused for those servers.
"""

import math

from attrs import define, field

PAUSE_SECONDS = 3600.0
_ON_TIME_SECONDS = 2.0
_BOOKMARK_SECONDS = 300.0
"""If the last bookmark is older than this, the server is assumed to send no bookmarks."""


@define
class Renewals:
    """The rules for pausing renewals, without any I/O.

    Renewals pause for an hour in two cases:

    - The server sends no bookmarks, so our `resourceVersion` ages while the watch is silent. The server may compact
      it, as it does for Events, and the renewed watch then fails with 410.
    - The server ignores `timeoutSeconds` and ends each connection after a fixed time of its own, which a repeatedly
      renewed watch never reaches. To detect that, the watch that follows a never-ending watch is not renewed, as a
      trial.
    """

    _renewed_from: str | None = field(default=None, init=False)
    _bookmark_at: float = field(default=-math.inf, init=False)
    _on_trial: bool = field(default=False, init=False)
    _paused_until: float = field(default=-math.inf, init=False)

    def allowed(self, now: float) -> bool:
        """Return whether a watch that opens now may be renewed."""
        return not self._on_trial and now >= self._paused_until

    def on_bookmark(self, now: float) -> None:
        """Record that a bookmark has arrived.

        Bookmarks keep our version fresh, so a 410 soon after one was not caused by a renewal, and does not pause
        renewals.
        """
        self._bookmark_at = now

    def on_renewal(self, version: str) -> None:
        """Record that a watch is being renewed from `version`."""
        self._renewed_from = version

    def on_clean_end(self, due: float, now: float) -> None:
        """Record that the server ended a watch normally. `due` is when its `timeoutSeconds` expired.

        If the watch was a trial (deliberately not renewed) and ended more than two seconds before or after `due`,
        the server ignores `timeoutSeconds`, so renewals are paused.
        """
        if self._on_trial and abs(now - due) > _ON_TIME_SECONDS:
            self._paused_until = now + PAUSE_SECONDS
        self._renewed_from, self._on_trial = None, False

    def on_broken_end(self, *, first_without_end: bool) -> None:
        """Record that a watch failed or was abandoned.

        `first_without_end` says that the watch outlasted its `timeoutSeconds`, and that it is the first failed watch
        in a row. The next watch is then a trial: it is not renewed, to find out when the server ends it.
        """
        self._on_trial = first_without_end

    def on_error(self, version: str, now: float, *, expired: bool) -> None:
        """Record that a watch from `version` failed. `expired` says that the error was 410 Gone.

        If the server sends no bookmarks, a 410 pauses renewals if it was the response to a renewal, and extends a
        pause that is already in effect.
        """
        costs_a_list = version == self._renewed_from or now < self._paused_until
        if expired and costs_a_list and now > self._bookmark_at + _BOOKMARK_SECONDS:
            self._paused_until = now + PAUSE_SECONDS
        self._renewed_from = None
