"""Decides, without any I/O, whether the reflector paginates its lists, and how large the pages are."""

from __future__ import annotations

from attrs import define, field

PAGE_SIZE = 500


@define
class Pagination:
    """What earlier lists have shown about the size of the collection, and about whether pagination works.

    Attributes:
        needed: Whether the first list took more than one page, or a later response was too large. If so, later lists
            paginate through the most recent state.
        page_size: The maximum number of objects in a page.
    """

    needed: bool = field(default=False, init=False)
    page_size: int = field(factory=lambda: PAGE_SIZE, init=False)
    _page_arrived: bool = field(default=False, init=False)
    _broken_lists: int = field(default=0, init=False)

    @property
    def limit(self) -> int | None:
        """The `limit` of the next paginated list, or None after two consecutive lists have failed between pages."""
        return None if self._broken_lists >= 2 else self.page_size

    def on_page(self, *, more: bool, first_list: bool) -> None:
        """Record that a page has arrived. `more` says whether another page follows."""
        self._page_arrived = True
        if more and first_list:
            self.needed = True

    def on_list(self) -> None:
        """Record that a list is complete."""
        self._broken_lists = 0
        self._page_arrived = False

    def on_failed_list(self) -> None:
        """Record that a list failed. That counts against pagination only if one of its pages had arrived."""
        self._broken_lists = self._broken_lists + 1 if self._page_arrived else 0
        self._page_arrived = False

    def on_too_large(self, *, paginated: bool) -> bool:
        """React to an oversized response by paginating, or by shrinking the pages if the list was `paginated`.

        Return True if this switched pagination on, in which case the next list needs no backoff.
        """
        if paginated:
            self.page_size = max(1, self.page_size // 4)  # an object can be a megabyte large
        self._broken_lists = 0  # a list without a limit would be larger still
        switched_on = not self.needed
        self.needed = True
        return switched_on
