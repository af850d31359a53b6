"""The budget for reading one object into a model, or for encoding one write and comparing it with the stored object.

A step is about 0.1 µs. The budget counts work and not time, so it does not depend on the machine or its load.
"""

from contextlib import AbstractContextManager
from contextvars import ContextVar

import msgspec

from informer._core import work_limits
from informer._core.work_budget import WorkBudget

budget: ContextVar[WorkBudget | None] = ContextVar("budget of the object that is read or written", default=None)


def limited(raw: bytes, share: float = 1) -> AbstractContextManager[object]:
    """Give a block the budget for an object, or a share of it. `spend` raises `OverBudgetError` once it is used up."""
    steps = max(work_limits.MODEL_STEPS, work_limits.MODEL_STEPS_PER_BYTE * len(raw))
    return budget.set(WorkBudget(int(share * steps)))


def spend(steps: int) -> None:
    """Pay for work in advance, unless the object that is read is too small to need a budget."""
    if (current := budget.get()) is not None:
        current.spend(steps=steps)


def spend_on_comparison(value: object) -> None:
    """Pay for comparing a map or a list as a whole. A walk does that again at each level, for all that is below it."""
    if isinstance(value, dict | list):
        spend(len(msgspec.json.encode(value)) // 5)
