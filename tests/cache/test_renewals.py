"""When the renewal of silent watches is paused."""

from __future__ import annotations

import pytest

from informer.cache.reflector_state import ReflectorState
from informer.cache.renewals import PAUSE_SECONDS, Renewals
from informer.cache.streaming_lists import StreamingLists
from informer.listerwatcher.timeouts import WATCH_OVERDUE


def paused_at(now: float) -> Renewals:
    renewals = Renewals()
    renewals.on_renewal("10")
    renewals.on_error("10", now, expired=True)
    return renewals


def test_expired_renewal_pauses_renewals_for_an_hour() -> None:
    """When the reflector reconnects a silent watch in case the connection is dead (a "renewal") and gets 410, it should
    stop reconnecting silent watches for an hour, because each 410 costs a relist.
    """
    renewals = paused_at(100)
    assert not renewals.allowed(3699)
    assert renewals.allowed(3700)


@pytest.mark.parametrize(("now", "allowed"), [(PAUSE_SECONDS - 1, False), (PAUSE_SECONDS, True)])
def test_expired_watch_extends_a_pause_but_starts_none(now: float, allowed: bool) -> None:
    """When the reconnecting of silent watches is paused and a watch gets 410, `Renewals` should extend the pause. The
    same 410 after the pause has ended should not start a new pause.
    """
    renewals = paused_at(0)
    renewals.on_error("20", now, expired=True)
    assert renewals.allowed(PAUSE_SECONDS + 100) is allowed


@pytest.mark.parametrize(("now", "allowed"), [(1, True), (300, True), (301, False)])
def test_recent_bookmark_prevents_a_pause(now: float, allowed: bool) -> None:
    """When reconnecting a silent watch fails with 410, but a bookmark arrived in the last five minutes, `Renewals`
    should keep allowing such reconnections, because the reconnection cannot have caused the 410.
    """
    renewals = Renewals()
    renewals.on_bookmark(0)
    renewals.on_renewal("10")
    renewals.on_error("10", now, expired=True)
    assert renewals.allowed(now) is allowed


@pytest.mark.parametrize(
    ("trial", "now", "allowed"),
    [(True, 297, False), (True, 298, True), (True, 302, True), (True, 303, False), (False, 900, True)],
)
def test_trial_that_ignores_its_timeout_pauses_renewals(trial: bool, now: float, allowed: bool) -> None:
    """When the reflector leaves a watch open to test whether the server honors `timeoutSeconds`, and the watch ends
    more than 2 s early or late, `Renewals` should stop reconnecting silent watches for a while.
    """
    renewals = Renewals()
    renewals.on_broken_end(first_without_end=trial)
    renewals.on_clean_end(300, now)
    assert renewals.allowed(now) is allowed


@pytest.mark.parametrize(
    ("watches", "late", "allowed"),
    [(1, WATCH_OVERDUE, True), (1, WATCH_OVERDUE + 1, False), (2, WATCH_OVERDUE + 1, True)],
)
def test_only_the_first_overdue_watch_starts_a_trial(watches: int, late: float, allowed: bool) -> None:
    """When a watch outlasts its `timeoutSeconds` by over 15 s, the reflector should leave the next watch open even if
    it is silent, to learn when the server ends it. If that watch overruns too, silent watches should be reconnected
    again.
    """
    state, now = ReflectorState("widgets", StreamingLists(enabled=False)), 0.0
    state.on_list("10", now)
    for _ in range(watches):
        watch = state.on_watch_opened(300, now)
        now += 300 + late
        state.on_watch_end(watch, now)
    assert state.renewals.allowed(now) is allowed
