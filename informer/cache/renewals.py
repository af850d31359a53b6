"""Decides whether a silent watch is renewed: continued over a new connection, from the same version and until the same end.

That finds a connection that has died in silence, for one request. With two kinds of server it would cost lists instead,
which the open watch does not need, so there it pauses.
"""

from __future__ import annotations

import math

from attrs import define, field

PAUSE_SECONDS = 3600.0
_ON_TIME_SECONDS = 2.0
_BOOKMARK_SECONDS = 300.0
"""A server whose last bookmark is older than this sends none."""


@define
class Renewals:
    """The rules, without any input or output.

    - Without bookmarks our version ages during a silence, and the server may forget it, as it does for Events.
    - A server may ignore `timeoutSeconds` and end each connection after a time of its own, which no renewed one reaches.
      So after a watch that did not end, the next one keeps its connection, as a trial.
    """

    _renewed_from: str | None = field(default=None, init=False)
    _bookmark_at: float = field(default=-math.inf, init=False)
    _on_trial: bool = field(default=False, init=False)
    _paused_until: float = field(default=-math.inf, init=False)

    def allowed(self, now: float) -> bool:
        """True unless a watch that opens now has to keep its connection."""
        return not self._on_trial and now >= self._paused_until

    def on_bookmark(self, now: float) -> None:
        """Note a bookmark. While they come, only a dead connection lets our version expire, and the list is needed."""
        self._bookmark_at = now

    def on_renewal(self, version: str) -> None:
        """Note that a watch is renewed from this version."""
        self._renewed_from = version

    def on_clean_end(self, due: float, now: float) -> None:
        """Note that the server ended a watch, which it was asked to do at `due`."""
        if self._on_trial and abs(now - due) > _ON_TIME_SECONDS:
            self._paused_until = now + PAUSE_SECONDS
        self._renewed_from, self._on_trial = None, False

    def on_broken_end(self, *, first_without_end: bool) -> None:
        """Note that a watch broke, or was given up; `first_without_end`: unlike the one before, it was silent and never ended."""
        self._on_trial = first_without_end

    def on_error(self, version: str, now: float, *, expired: bool) -> None:
        """Note that a watch from this version failed; `expired`: because the server no longer knows it."""
        costs_a_list = version == self._renewed_from or now < self._paused_until
        if expired and costs_a_list and now > self._bookmark_at + _BOOKMARK_SECONDS:
            self._paused_until = now + PAUSE_SECONDS
        self._renewed_from = None
