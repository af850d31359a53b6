"""Reads a paginated list from any source, and passes its items to a callback one at a time."""

from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import cast

from attrs import Factory, define, evolve

from informer._core.arguments import signature_of
from informer._core.concurrency.aio import TimeSlice
from informer._core.errors import ApiError
from informer._listerwatcher import activity
from informer._listerwatcher.protocol import Item, ListerWatcher, ListOptions, OnItem, Page, Withheld

EMPTY_PAGES = 100
"""The number of consecutive empty pages after which a list fails. Empty pages are legal, but each costs a request.

A page does not count if the server sent objects and a filter in the client dropped them.
"""


async def list_each[T](source: ListerWatcher[T], options: ListOptions, on_item: OnItem[T]) -> Page[T]:
    """Fetch one page, pass each item to `on_item` as early as the source allows, and return the
    page without its items.
    """
    fetch: Callable[..., Awaitable[Page[T]]] = source.list
    # Pass `on_item` only if the method declares that parameter. A wrapper that merely forwards `**kwargs` expects to
    # find the items in the returned page.
    streams = "on_item" in signature_of(fetch, follow_wrapped=False).parameters
    page = await (fetch(options, on_item=on_item) if streams else fetch(options))
    if isinstance(cast("object", page), dict | list):
        raise TypeError(
            f"list() of the source of {source.resource} must return a Page, not a {type(page).__name__}; to return"
            " plain dicts, build the source with informer.ListWatch(resource, list_objects, watch_objects)"
        )
    time_slice = TimeSlice()
    for item in page.items:
        if time_slice.expired():
            await time_slice.yield_to_loop()
        on_item(item)
    return Page([], page.resource_version, page.continue_token, page.unidentifiable)


async def pages[T](
    source: ListerWatcher[T], options: ListOptions, on_item: OnItem[T], *, name: str = ""
) -> AsyncGenerator[Page[T]]:
    """Fetch all pages of a list, starting at `options`, and yield each page after passing its items to `on_item`.

    Raises:
        ApiError: The source failed, or the server keeps repeating pages. The error about repeated pages calls the
            source `name`, which defaults to its resource.
    """
    pager = _Pager(source, name or str(source.resource))
    while True:
        page = await pager.fetch(options, on_item)
        yield page
        if not page.continue_token:
            return
        options = evolve(options, resource_version=None, continue_token=page.continue_token)


@define
class _Pager[T]:
    """Fetches the pages of one list, and fails if the server's pagination loops forever (kubescape#3859)."""

    _source: ListerWatcher[T]
    _name: str
    _tokens: set[str] = Factory(set)
    _first_keys: set[str] = Factory(set)
    _empty: int = 0

    async def fetch(self, options: ListOptions, on_item: OnItem[T]) -> Page[T]:
        """Fetch the next page and pass its items to `on_item`.

        Raises:
            ApiError: The source failed, the page has the same first key or continue token as an earlier page, or the
                list has reached `EMPTY_PAGES` consecutive empty pages.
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
        is_empty = first_key is None and not active
        self._empty = self._empty + 1 if is_empty else 0
        self._require_progress(page.continue_token, first_key)
        return page

    def _require_progress(self, token: str, first_key: str | None) -> None:
        if token in self._tokens or first_key in self._first_keys or self._empty >= EMPTY_PAGES:
            message = f"list {self._name}: the server repeats itself after {len(self._tokens)} pages"
            raise ApiError(message, reason="RepeatedPages")
        self._tokens.add(token)
        if first_key is not None:
            self._first_keys.add(first_key)
