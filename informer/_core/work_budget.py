"""Limits the work for one object or response, so that a large one cannot block the event loop.

A budget counts work and not time, so the same input has the same result on every machine and in every run. It limits
models, `checks.schema`, and the search for hidden strings. A text for which that search runs out is hidden as a whole.
`work_limits.py` has the size of each budget.
"""

NOT_SEARCHED = "(not shown: there is too much to search for the secrets that it may quote)"

_BYTES_PER_STEP = 100
_BYTES_PER_SEARCH = 100  # what it costs to begin a search


class OverBudgetError(Exception):
    """A job would need more work than its budget has left."""


class WorkBudget:
    """The work that a job may still do.

    A *step* is a simple line of Python, or about 0.1 µs. `bytes.find` scans about a hundred bytes in that time.
    Work is paid for in advance, so a job that is far too large ends at once.
    """

    __slots__ = ("_steps_left",)

    def __init__(self, steps: int) -> None:
        self._steps_left: float = steps

    def spend(self, steps: float) -> None:
        """Pay for some steps.

        Raises:
            OverBudgetError: Not enough is left. Every later call raises it too.
        """
        self._steps_left -= steps
        if self._steps_left < 0:
            raise OverBudgetError

    def spend_on_scan(self, length: int, *, steps: int = 0) -> None:
        """Pay for scanning a number of bytes, and for some steps besides."""
        self.spend(steps + length / _BYTES_PER_STEP)

    def spend_on_search(self, needles: int, length: int) -> None:
        """Pay for looking for each of several strings in a text of the given length."""
        self.spend_on_scan(needles * (length + _BYTES_PER_SEARCH))
