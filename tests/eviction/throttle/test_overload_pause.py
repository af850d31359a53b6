"""The backoff that all keys of a throttle share while the API server is overloaded."""

import pytest
from attrs import evolve

from eviction import Refusal, RefusalKind
from eviction._throttle.backoff import OverloadPause

OVERLOAD = Refusal(kind=RefusalKind.OVERLOADED, message="too many requests")


@pytest.mark.parametrize(("started", "wait"), [(9, 1), (10, 1), (11, 2)])
def test_overload_backoff_doubles_only_for_evictions_sent_after_a_rejection(started: float, wait: float) -> None:
    """When an overloaded API server rejects two evictions, the backoff should double only if the second was sent after
    the first had been rejected. Concurrent requests count as one failure.
    """
    pause = OverloadPause()
    pause.extend(OVERLOAD, now=10, started=5)
    pause.extend(OVERLOAD, now=20, started=started)
    assert pause.until == 20 + wait


@pytest.mark.parametrize(("started", "wait"), [(9, 2), (10, 2), (11, 1)])
def test_only_an_eviction_sent_after_an_overload_resets_the_backoff(started: float, wait: float) -> None:
    """When evictions back off because the API server reported an overload, a normal response should reset the backoff
    only if its request was sent after that report.
    """
    pause = OverloadPause()
    pause.extend(OVERLOAD, now=10, started=5)
    pause.answered(started=started)
    pause.extend(OVERLOAD, now=20, started=19)
    assert pause.until == 20 + wait


def test_later_rejection_does_not_shorten_the_pause() -> None:
    """When an overloaded API server rejects one eviction with `Retry-After: 20` and then another without that header,
    evictions should stay paused for the full 20 s.
    """
    pause = OverloadPause()
    pause.extend(evolve(OVERLOAD, retry_after=20), now=10, started=5)
    pause.extend(OVERLOAD, now=11, started=5)
    assert pause.until == 30


def test_pause_stays_at_its_maximum_in_a_long_overload() -> None:
    """When an overloaded server rejects 2,000 evictions in a row, `OverloadPause` should stay at its maximum of 30 s
    instead of overflowing a float.
    """
    pause = OverloadPause()
    for now in range(2001):
        pause.extend(OVERLOAD, now=now, started=now)
    assert pause.until == 2030
