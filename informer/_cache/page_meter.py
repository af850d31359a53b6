"""Measures how quickly the pages of a list arrive, so that `Pagination` can choose their size."""

import asyncio
import math

from informer._cache.pagination import SLOW_PAGE_SECONDS


class PageMeter:
    """Measures the pages of one list. Create it just before the first request, and call `stop` when the list ends.

    A timer records how many objects have arrived "in time", which means within `SLOW_PAGE_SECONDS` of the request. That
    is cheaper than reading the clock for every object.

    Attributes:
        objects: The number of objects that the current page has delivered. The caller increments it.
        page_seconds: The time that each complete page has taken.
    """

    def __init__(self) -> None:
        self.page_seconds: list[float] = []
        self._loop = asyncio.get_running_loop()
        self._begin_page()

    @property
    def is_slow(self) -> bool:
        """Whether the current page has delivered an object more than `SLOW_PAGE_SECONDS` after its request."""
        return self.objects > self._objects_in_time

    def on_page(self) -> None:
        """Record that the current page is complete, and begin to measure the next page."""
        self.page_seconds.append(self._loop.time() - self._requested_at)
        self.stop()
        self._begin_page()

    def stop(self) -> None:
        """Cancel the timer."""
        self._timer.cancel()

    def _begin_page(self) -> None:
        self.objects = 0
        self._objects_in_time = math.inf  # until the timer fires, every object is in time
        self._requested_at = self._loop.time()
        self._timer = self._loop.call_later(SLOW_PAGE_SECONDS, self._on_timer)

    def _on_timer(self) -> None:
        self._objects_in_time = self.objects
