"""`InformerOptions.max_backoff`: how often an informer retries during an outage."""

import asyncio
import math
from functools import partialmethod
from itertools import pairwise

import pytest

from informer import ApiError, InformerOptions, SharedInformer
from informer._cache.reflector import Reflector
from informer.testing import FakeListerWatcher
from tests.support import WIDGETS

UNAVAILABLE = ApiError("unavailable", status=503)


@pytest.fixture
def jitter(monkeypatch):
    """Returns a function that fixes the jitter of all reflectors at a fraction between 0 and 1."""
    original = Reflector.__init__
    return lambda fraction: monkeypatch.setattr(Reflector, "__init__", partialmethod(original, rng=lambda: fraction))


async def delays(options, errors, verb="list"):
    """The seconds between the requests of an informer whose lists or watches fail with these errors."""
    source = FakeListerWatcher(WIDGETS)
    (source.fail_lists if verb == "list" else source.fail_watches)(*errors)
    async with SharedInformer(source, options=options):
        await asyncio.sleep(1000)
    times = [call.time for call in source.calls if call.verb == verb]
    return [later - earlier for earlier, later in pairwise(times)][: len(errors)]


@pytest.mark.parametrize("verb", ["list", "watch"])
@pytest.mark.parametrize(
    ("options", "expected"),
    [
        (InformerOptions(max_backoff=1), [0.8] + [1] * 19),
        (InformerOptions(max_backoff=2.5), [0.8, 1.6] + [2.5] * 18),
        (InformerOptions(max_backoff=10), [0.8, 1.6, 3.2, 6.4] + [10] * 16),
        (InformerOptions(), [0.8, 1.6, 3.2, 6.4, 12.8, 25.6] + [30] * 14),
        (InformerOptions(max_backoff=60), [0.8, 1.6, 3.2, 6.4, 12.8, 25.6, 51.2] + [60] * 5),
    ],
    ids=["1", "2.5", "10", "default", "60"],
)
async def test_delay_doubles_up_to_max_backoff(jitter, options, expected, verb):
    """When lists or watches keep failing, the informer should double its retry delay from 0.8 s up to `max_backoff`,
    and its request rate limit should not lengthen those delays.
    """
    jitter(0.0)
    assert await delays(options, [UNAVAILABLE] * len(expected), verb) == pytest.approx(expected)


async def test_jitter_is_added_at_max_backoff(jitter):
    """When an informer's retry delay has grown to `max_backoff`, the informer should still add jitter on top, so that
    many informers do not retry at the same moment.
    """
    jitter(0.5)
    assert await delays(InformerOptions(max_backoff=1), [UNAVAILABLE] * 3) == pytest.approx([1.2, 1.5, 1.5])


async def test_retry_after_overrides_max_backoff(jitter):
    """When an informer gets a 429 with `Retry-After: 20`, it should wait the full 20 s, even though its `max_backoff`
    is 1 s.
    """
    jitter(0.0)
    errors = [ApiError("slow down", status=429, retry_after=20), UNAVAILABLE]
    assert await delays(InformerOptions(max_backoff=1), errors) == pytest.approx([20, 1])


@pytest.mark.parametrize(("max_backoff", "period"), [(1, 1), (5, 5), (6, 6), (30, 6), (60, 6)])
async def test_max_backoff_caps_the_rate_limit_interval(max_backoff, period):
    """When `relist()` is called in a tight loop, the informer should slow to its built-in rate limit of one request
    every 6 s. A `max_backoff` below 6 s should shorten this wait too.
    """
    source = FakeListerWatcher(WIDGETS)
    async with SharedInformer(source, options=InformerOptions(max_backoff=max_backoff)) as informer:
        for _ in range(10):
            await informer.relist()
    times = [call.time for call in source.calls[-5:]]
    assert [later - earlier for earlier, later in pairwise(times)] == pytest.approx([period] * 4)


@pytest.mark.parametrize("wrong", [0, -1, 0.5, math.inf, math.nan, None, "1"])
def test_invalid_max_backoff_raises_value_error(wrong):
    """When `max_backoff` is below 1 second or is not a finite number, `InformerOptions` should raise ValueError."""
    with pytest.raises(ValueError, match=r"max_backoff must be (at least 1 second|a finite number of seconds)"):
        InformerOptions(max_backoff=wrong)
