"""Reads the pages of a LIST from any source, an item at a time."""

from __future__ import annotations

import inspect
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Generic, TypeVar

from attrs import Factory, define, evolve

from informer.core._aio import TimeSlice
from informer.core.errors import ApiError
from informer.listerwatcher import activity
from informer.listerwatcher.protocol import Item, ListerWatcher, ListOptions, OnItem, Page, Withheld

T = TypeVar("T")

EMPTY_PAGES = 100
"""So many empty pages end a LIST: a few are legal, but each costs a request."""


async def list_each(source: ListerWatcher[T], options: ListOptions, on_item: OnItem[T]) -> Page[T]:
    """Fetch a page, call `on_item` with each item as early as the source allows, and return the page without items."""
    fetch: Callable[..., Awaitable[Page[T]]] = source.list
    # Only a method that names the argument: a wrapper that passes on `**kwargs` expects to find the items in the page.
    streams = "on_item" in inspect.signature(fetch, follow_wrapped=False).parameters
    page = await (fetch(options, on_item=on_item) if streams else fetch(options))
    if isinstance(page, dict | list):
        raise TypeError(
            f"list() of the source of {source.resource} must return a Page, not a {type(page).__name__};"
            " informer.ListWatch makes a source from functions that return plain dicts"
        )
    time_slice = TimeSlice()
    for item in page.items:
        if time_slice.expired():
            await time_slice.yield_to_loop()
        on_item(item)
    return Page([], page.resource_version, page.continue_token, page.unidentifiable)


async def pages(
    source: ListerWatcher[T], options: ListOptions, on_item: OnItem[T], *, name: str = ""
) -> AsyncIterator[Page[T]]:
    """Fetch the pages of a LIST, beginning with that of `options`, and yield each once `on_item` has had its items.

    Raises:
        ApiError: also when the server repeats itself; `name` stands for the source then, by default its resource.
    """
    pager = _Pager(source, name or str(source.resource))
    while True:
        page = await pager.fetch(options, on_item)
        yield page
        if not page.continue_token:
            return
        options = evolve(options, resource_version=None, continue_token=page.continue_token)


@define
class _Pager(Generic[T]):
    """Fetches the pages of one LIST, and ends it if the server sends the same ones again and again (kubescape#3859)."""

    _source: ListerWatcher[T]
    _name: str
    _tokens: set[str] = Factory(set)
    _first_keys: set[str] = Factory(set)
    _empty: int = 0

    async def fetch(self, options: ListOptions, on_item: OnItem[T]) -> Page[T]:
        """Fetch the next page, as `list_each` does.

        Raises:
            ApiError: also when it begins like an earlier one, has the same token, or is one empty page too many.
        """
        first_key: str | None = None
        active = False

        def add(item: Item[T] | Withheld) -> None:
            nonlocal first_key
            if first_key is None:
                first_key = item.key
            on_item(item)

        def on_activity() -> None:
            nonlocal active
            active = True

        with activity.reported_to(activity.Listener(on_activity)):
            page = await list_each(self._source, options, add)
        self._empty += first_key is None and not active
        self._require_progress(page.continue_token, first_key)
        return page

    def _require_progress(self, token: str, first_key: str | None) -> None:
        if token in self._tokens or first_key in self._first_keys or self._empty >= EMPTY_PAGES:
            message = f"list {self._name}: the server repeats itself after {len(self._tokens)} pages"
            raise ApiError(message, reason="RepeatedPages")
        self._tokens.add(token)
        if first_key is not None:
            self._first_keys.add(first_key)
