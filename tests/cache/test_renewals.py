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
def test_410_prolongs_the_suspension_of_idle_watch_reconnects(now: float, allowed: bool) -> None:
    """When the reflector has temporarily stopped reconnecting idle watches because a reconnect got 410, another 410
    should prolong that suspension. Once the suspension is over, a 410 on an ordinary watch should not start a new one.
    """
    renewals = paused_at(0)
    renewals.on_error("20", now, expired=True)
    assert renewals.allowed(PAUSE_SECONDS + 100) is allowed


@pytest.mark.parametrize(("now", "allowed"), [(1, True), (300, True), (301, False)])
def test_410_soon_after_a_bookmark_does_not_stop_idle_watch_reconnects(now: float, allowed: bool) -> None:
    """When the reflector reconnects an idle watch and gets 410, it should suspend such reconnects only if no bookmark
    arrived in the last five minutes. Without bookmarks the resource version goes stale, so every reconnect could force
    a relist.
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
def test_idle_watches_are_not_reconnected_if_the_server_ignores_timeouts(
    trial: bool, now: float, allowed: bool
) -> None:
    """When the reflector tests whether the server honors `timeoutSeconds` and the watch ends over 2 s early or late,
    the reflector should temporarily stop reconnecting idle watches. Such a server times each connection itself, so a
    repeatedly reconnected watch would never end normally.
    """
    renewals = Renewals()
    renewals.on_broken_end(first_without_end=trial)
    renewals.on_clean_end(300, now)
    assert renewals.allowed(now) is allowed


@pytest.mark.parametrize(
    ("watches", "late", "allowed"),
    [(1, WATCH_OVERDUE, True), (1, WATCH_OVERDUE + 1, False), (2, WATCH_OVERDUE + 1, True)],
)
def test_one_watch_is_left_open_after_a_watch_outlasts_its_timeout(watches: int, late: float, allowed: bool) -> None:
    """When a watch outlasts its `timeoutSeconds` by over 15 s, the reflector should leave the next watch open to learn
    when the server ends it. Normally it reconnects idle watches, and it should return to that if the second watch
    overruns too.
    """
    state, now = ReflectorState("widgets", StreamingLists(enabled=False)), 0.0
    state.on_list("10", now)
    for _ in range(watches):
        watch = state.on_watch_opened(300, now)
        now += 300 + late
        state.on_watch_end(watch, now)
    assert state.renewals.allowed(now) is allowed
