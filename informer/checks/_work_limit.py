"""The limit on the work of `checks.schema` for one object.

That work is the product of the object's size and the schema's. For example, each of 500,000 items can get 30 defaults,
or be compared with 30 branches of `anyOf`. The work is counted instead of timed, so that the verdict is the same on every
machine and in every run.
"""

from collections import defaultdict
from typing import Any, Final

MAX_STEPS: Final = 30_000_000
"""The limit. The callers of `Work.add` estimate their cost in steps of about 0.1 µs."""


class WorkLimitError(ValueError):
    """An object needs more than `MAX_STEPS`."""


class Work:
    """Counts the steps that one object has needed.

    Attributes:
        paid_for: For each pattern, the characters and the moves that it has computed for this object, and may reuse.
    """

    __slots__ = ("_steps", "paid_for")

    def __init__(self) -> None:
        self._steps = 0
        self.paid_for: defaultdict[object, tuple[dict[Any, Any], dict[Any, Any]]] = defaultdict(lambda: ({}, {}))

    def add(self, steps: int) -> None:
        """Count steps, or raise `WorkLimitError` if they exceed the limit."""
        self._steps += steps
        if self._steps > MAX_STEPS:
            raise WorkLimitError
