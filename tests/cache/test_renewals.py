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
    """When a renewal gets a 410 from a server without bookmarks, it should pause renewals for an hour."""
    renewals = paused_at(100)
    assert not renewals.allowed(3699)
    assert renewals.allowed(3700)


@pytest.mark.parametrize(("now", "allowed"), [(PAUSE_SECONDS - 1, False), (PAUSE_SECONDS, True)])
def test_expired_watch_extends_a_pause_but_starts_none(now: float, allowed: bool) -> None:
    """When a watch that was not renewed gets a 410, it should only extend a pause that is still in effect."""
    renewals = paused_at(0)
    renewals.on_error("20", now, expired=True)
    assert renewals.allowed(PAUSE_SECONDS + 100) is allowed


@pytest.mark.parametrize(("now", "allowed"), [(1, True), (300, True), (301, False)])
def test_recent_bookmark_prevents_a_pause(now: float, allowed: bool) -> None:
    """When a renewal gets a 410 within five minutes of a bookmark, it should not pause renewals."""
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
    """When a watch ends more than two seconds off its timeout, it should pause renewals only if it was a trial."""
    renewals = Renewals()
    renewals.on_broken_end(first_without_end=trial)
    renewals.on_clean_end(300, now)
    assert renewals.allowed(now) is allowed


@pytest.mark.parametrize(
    ("watches", "late", "allowed"),
    [(1, WATCH_OVERDUE, True), (1, WATCH_OVERDUE + 1, False), (2, WATCH_OVERDUE + 1, True)],
)
def test_only_the_first_overdue_watch_starts_a_trial(watches: int, late: float, allowed: bool) -> None:
    """When watches outlast their timeout and its grace period, it should suspend renewals only after the first."""
    state, now = ReflectorState("widgets", StreamingLists(enabled=False)), 0.0
    state.on_list("10", now)
    for _ in range(watches):
        watch = state.on_watch_opened(300, now)
        now += 300 + late
        state.on_watch_end(watch, now)
    assert state.renewals.allowed(now) is allowed
