"""Decides, without any I/O, whether the reflector paginates its lists, and how large the pages are.

A page must arrive before the API server or a proxy ends its request, usually within 60 s. A whole list must arrive before
its continue token expires, after 5 to 10 minutes. Pages can therefore be too large or too small. They begin with the
*usual size*, which is the configured size or `PAGE_SIZE`, and are *shrunken* while they are smaller than that.

1. Shrink (`on_failed_page`). If a slow response breaks off (see `SLOW_PAGE_SECONDS`), the size becomes half the number of
   objects that it delivered, but at least `MIN_SLOW_PAGE_SIZE`. Objects that the client filters out, such as those of
   another shard, do not count. This rule applies only if the result is below that list's limit, or below the current size
   if the list had no limit.
2. Restore. The link may have been slow only briefly, so the usual size returns if every page of a complete list took less
   than `FAST_PAGE_SECONDS` (`on_last_page`), or if a token expires although the pages took less than `SLOW_PAGE_SECONDS`
   on average (`on_expired_token`).
3. Restart (`retry_usual_size`). If the first of several shrunken pages takes less than `RESTART_SECONDS`, the list starts
   again with the usual size. That can recur only after a complete list has used or restored the usual size (`on_list`).
4. Undo the restart (`_count_failed_retry`). If lists then fail while the size is larger than before the restart, the
   earlier size returns. That happens at the third failure, and at each later failure to which rule 1 does not apply. If a
   list completes with a size in between, that size replaces the earlier size (`on_list`).
5. Fall back (`limit`). The next list has no limit if two lists in a row fail after a page has arrived, and rule 1 applies
   to neither. `Reflector._fetch_list` also drops the limit if two tokens expire in a row.
6. Probe (`on_start`). With a high latency, even small pages are too slow for rules 2 and 3. Suppose that the pages are
   shrunken, and that a token has expired since a list last reached its final page. If a list without a limit then fails,
   the next list is a *probe*: its limit is the usual size, in spite of rule 5. If the probe completes, the usual size
   returns (`on_last_page`). Otherwise the shrunken size stays unless another rule changes it, and rule 1 can now raise it.
   There is no probe right after an expiry, because only a list that starts then has the full ten minutes, and a slow link
   may need that time for its small pages.
7. Quarter (`on_too_large`). If a page is oversized, both the size and the usual size become a quarter of its limit, in spite
   of rules 4 and 5. Nothing is quartered if the list had no limit, or had a `resourceVersion`, with which the server may
   ignore the limit.

A new size never applies to the remaining pages of a list. Kubernetes does not promise that `limit` may change between
pages, and a source whose continue token is a page number would silently skip objects.
"""

from collections.abc import Sequence

from attrs import define, field

from informer._core.errors import ApiError, InformerError

PAGE_SIZE = 500
MIN_SLOW_PAGE_SIZE = 10
"""Slow responses never shrink the pages below this number of objects."""
SLOW_PAGE_SECONDS = 10.0
"""A page is slow if it still delivers objects this long after it was requested."""
RESTART_SECONDS = 5.0
"""A list of shrunken pages starts again with the usual size if its first page took less than this.

A shrunken page has half the objects that a slow page delivered. If the link is still slow and the objects are of similar
size, it therefore takes at least this long.
"""
RETRY_ATTEMPTS = 3
"""After such a restart, the shrunken size returns once this many lists have failed with larger pages."""
FAST_PAGE_SECONDS = 1.0
"""The pages return to their usual size after a list in which every page took less than this."""
BROKEN_RESPONSE_REASONS = frozenset({"ConnectionError", "Timeout", "UnreadableAnswer"})
"""The reasons that an `ApiError` can have if a response ends early. `UnreadableAnswer` is for truncated JSON."""


@define
class _CurrentList:
    """The facts about the list in progress. Each list begins with a new record.

    A list that starts again because its token has expired keeps its record. If it then fails, even on its first page,
    that failure still counts for rule 5.
    """

    limit: int | None = None
    page_has_arrived: bool = False
    has_shrunk_pages: bool = False


@define
class Pagination:
    """What earlier lists have shown about the size of the collection, and about whether pagination works.

    Attributes:
        configured_size: The user's `page_size`, or None for `PAGE_SIZE`.
        needed: Whether the first list took more than one page, or a response was too large or too slow. If so, later
            lists paginate through the most recent state.
        page_size: The maximum number of objects in a page of the next list, unless that list is a probe.
    """

    configured_size: int | None = None
    needed: bool = field(default=False, init=False)
    page_size: int = field(init=False)
    _usual_size: int = field(init=False)  # the size to which the pages return after slow responses
    _size_before_retry: int | None = field(default=None, init=False)  # None while `retry_usual_size` may restart a list
    _failed_retries: int = field(default=0, init=False)
    _broken_lists: int = field(default=0, init=False)
    _token_has_expired: bool = field(default=False, init=False)  # since a list last reached its final page
    _next_list_probes: bool = field(default=False, init=False)
    _current: _CurrentList = field(factory=_CurrentList, init=False)

    def __attrs_post_init__(self) -> None:
        self.page_size = self._usual_size = self.configured_size or PAGE_SIZE

    @property
    def limit(self) -> int | None:
        """The `limit` of the next paginated list: the usual size for a probe, None for a fallback, or `page_size`."""
        if self._next_list_probes:
            return self._usual_size
        return None if self._broken_lists >= 2 else self.page_size

    @property
    def sent_limit(self) -> int | None:
        """The `limit` of the list in progress. `on_list` and `on_failed_list` reset it to None."""
        return self._current.limit

    def on_start(self, limit: int | None) -> None:
        """Record that a list requests its first page, and decide whether a probe follows if this list fails."""
        self._current.limit = limit
        pages_may_be_too_small = self._token_has_expired and self.page_size < self._usual_size
        self._next_list_probes = limit is None and pages_may_be_too_small

    def on_page(self, *, more: bool, first_list: bool) -> None:
        """Record that a page has arrived. `more` says whether another page follows."""
        self._current.page_has_arrived = True
        if more and first_list:
            self.needed = True

    def retry_usual_size(self, page_seconds: Sequence[float]) -> bool:
        """Return whether an unfinished list should start again with the usual page size. If so, restore that size.

        Args:
            page_seconds: The time that each page of the list has taken so far.
        """
        limit = self._current.limit
        if limit is None or limit >= self._usual_size:
            return False
        if len(page_seconds) > 1:  # a later page may just have smaller objects, and a restart would discard progress
            return False
        if page_seconds[0] >= RESTART_SECONDS:
            return False
        if self._size_before_retry is not None:  # if small objects precede large ones, the first page is always quick
            return False
        self._size_before_retry = limit
        self._failed_retries = 0
        self.page_size = self._usual_size
        self._current = _CurrentList()  # the abandoned page does not belong to the new list
        return True

    def on_last_page(self, page_seconds: Sequence[float]) -> None:
        """Restore the usual page size if this list has used it, as a probe does, or if every page was fast."""
        self._token_has_expired = False
        self._next_list_probes = False
        if self._current.limit == self._usual_size or max(page_seconds) < FAST_PAGE_SECONDS:
            self.page_size = self._usual_size

    def on_expired_token(self, page_seconds: Sequence[float]) -> None:
        """Restore the usual page size unless the pages before the expiry were slow on average.

        If each request has a high latency, a list of small pages can outlast its continue token on every attempt.
        """
        self._token_has_expired = True
        if sum(page_seconds) / len(page_seconds) < SLOW_PAGE_SECONDS:
            self.page_size = self._usual_size

    def on_failed_page(self, error: Exception, *, objects: int, was_slow: bool) -> None:
        """Shrink the pages if a slow response broke off after it had delivered this number of `objects`.

        Any other failure may be an outage, in which smaller pages would only multiply the requests.
        """
        if not (was_slow and _broke_off(error)):
            return
        self.needed = True
        new_size = max(MIN_SLOW_PAGE_SIZE, objects // 2)
        if new_size < (self._current.limit or self.page_size):  # a probe's limit is larger than `page_size`
            self.page_size = new_size
            self._current.has_shrunk_pages = True

    def on_list(self) -> None:
        """Record that a list is complete. If the page size is now the usual one, allow `retry_usual_size` again."""
        self._broken_lists = 0
        self._current = _CurrentList()
        if self.page_size == self._usual_size:
            self._size_before_retry = None
        elif self._size_before_retry is not None:
            # This size has completed a list, so later outages must not replace it with a smaller one.
            self._size_before_retry = max(self._size_before_retry, self.page_size)

    def on_failed_list(self) -> None:
        """Record that a list failed.

        That counts against pagination only if one of its pages had arrived, and there are no smaller pages to try now.
        """
        counts_against_pagination = self._current.page_has_arrived and not self._current.has_shrunk_pages
        self._broken_lists = self._broken_lists + 1 if counts_against_pagination else 0
        self._count_failed_retry()
        self._current = _CurrentList()

    def _count_failed_retry(self) -> None:
        """Return to the size from before `retry_usual_size` if lists with larger pages keep failing.

        Large pages can fail in a way that shrinks nothing, such as a 504. Only the earlier size helps then.
        """
        if self._size_before_retry is None or self.page_size <= self._size_before_retry:
            return
        self._failed_retries += 1
        if self._failed_retries > RETRY_ATTEMPTS and self._current.has_shrunk_pages:
            # A list with the earlier size may already have outlasted its continue token, which restores the usual size.
            # Try the size that this failure has chosen, because otherwise those two sizes could alternate forever.
            return
        if self._failed_retries >= RETRY_ATTEMPTS:
            self.page_size = self._size_before_retry

    def on_too_large(self, limit: int | None) -> bool:
        """React to an oversized response by paginating, or by quartering the `limit` of a list that was paginated.

        Return True if this switched pagination on, in which case the next list needs no backoff.
        """
        if limit is not None:
            self.page_size = max(1, limit // 4)  # an object can be a megabyte large
            self._usual_size = self.page_size  # a faster connection does not make the objects smaller
        self._broken_lists = 0  # a list without a limit would be larger still
        switched_on = not self.needed
        self.needed = True
        return switched_on


def _broke_off(error: Exception) -> bool:
    """Return whether the error means that a response ended early, and not that this library rejected its content."""
    if isinstance(error, ApiError):
        return error.reason in BROKEN_RESPONSE_REASONS
    return not isinstance(error, InformerError)  # a custom source raises the errors of its own client
