"""When the renewal of silent watches is paused."""

import pytest

from informer._cache.reflector_state import ReflectorState
from informer._cache.renewals import PAUSE_SECONDS, Renewals
from informer._cache.streaming_lists import StreamingLists
from informer._listerwatcher.timeouts import WATCH_OVERDUE


def paused_at(now: float) -> Renewals:
    renewals = Renewals()
    renewals.on_renewal("10")
    renewals.on_error("10", now, expired=True)
    return renewals


def test_410_on_reconnect_suspends_idle_watch_reconnects_for_an_hour() -> None:
    """When the reflector reconnects an idle watch as a precaution and gets 410 Gone, it should leave idle watches open
    for the next hour, because each 410 costs a relist.
    """
    renewals = paused_at(100)
    assert not renewals.allowed(3699)
    assert renewals.allowed(3700)


@pytest.mark.parametrize(("now", "allowed"), [(PAUSE_SECONDS - 1, False), (PAUSE_SECONDS, True)])
def test_410_prolongs_the_suspension_of_idle_watch_reconnects(now: float, allowed: bool) -> None:
    """When the reflector has stopped reconnecting idle watches for an hour because a reconnect got 410 Gone, a further
    410 on an ordinary watch should restart that hour.
    """
    renewals = paused_at(0)
    renewals.on_error("20", now, expired=True)
    assert renewals.allowed(PAUSE_SECONDS + 100) is allowed


@pytest.mark.parametrize(("now", "allowed"), [(1, True), (300, True), (301, False)])
def test_410_soon_after_a_bookmark_does_not_stop_idle_watch_reconnects(now: float, allowed: bool) -> None:
    """When the reflector reconnects an idle watch and gets 410 Gone despite a recent bookmark, it should keep
    reconnecting idle watches. Without bookmarks it would stop, because each reconnect could then cost a relist.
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
    """When a server ignores `timeoutSeconds` and ends watches on its own timer, the reflector should pause its routine
    reconnects of idle watches. Each reconnect would restart that timer, so no watch would end normally.
    """
    renewals = Renewals()
    renewals.on_broken_end(first_without_end=trial)
    renewals.on_clean_end(300, now)
    assert renewals.allowed(now) is allowed


@pytest.mark.parametrize(
    ("watches", "late", "allowed"),
    [(1, WATCH_OVERDUE, True), (1, WATCH_OVERDUE + 1, False), (2, WATCH_OVERDUE + 1, True)],
)
def test_next_watch_is_not_interrupted_after_a_watch_outlasts_its_timeout(
    watches: int, late: float, allowed: bool
) -> None:
    """When a watch runs well past its `timeoutSeconds`, the reflector should leave the next watch open to see whether
    the server ever ends it. Normally, the reflector reconnects a watch that goes idle.
    """
    state, now = ReflectorState("widgets", StreamingLists(enabled=False)), 0.0
    state.on_list("10", now)
    for _ in range(watches):
        watch = state.on_watch_opened(300, now)
        now += 300 + late
        state.on_watch_end(watch, now)
    assert state.renewals.allowed(now) is allowed
