"""Limits the search for hidden strings, so that one large object cannot block the event loop.

The budget counts work and not time, so the same input always has the same result. A text for which the budget does not
suffice is hidden as a whole.
"""

NOT_SEARCHED = "(not shown: there is too much to search for the secrets that it may quote)"

MAX_STEPS = 400_000
_BYTES_PER_STEP = 1000
_BYTES_PER_SEARCH = 100  # what it costs to begin a search


class OverBudgetError(Exception):
    """A search would need more work than its budget has left."""


class WorkBudget:
    """The work that a search may still do.

    A *step* is a few lines of Python, or about a microsecond. `bytes.find` scans about a thousand bytes in that time.
    Work is paid for in advance, so a search that is far too large ends at once.
    """

    def __init__(self, steps: int = MAX_STEPS) -> None:
        self._bytes_left = steps * _BYTES_PER_STEP

    def spend(self, *, steps: int = 0, scanned: int = 0) -> None:
        """Pay for some steps, and for scanning a number of bytes.

        Raises:
            OverBudgetError: Not enough is left. Every later call raises it too.
        """
        self._bytes_left -= steps * _BYTES_PER_STEP + scanned
        if self._bytes_left < 0:
            raise OverBudgetError

    def spend_on_search(self, needles: int, length: int) -> None:
        """Pay for looking for each of several strings in a text of the given length."""
        self.spend(scanned=needles * (length + _BYTES_PER_SEARCH))
