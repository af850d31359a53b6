"""The budget for the work of `checks.schema` for one object.

That work is the product of the object's size and the schema's. For example, each of 500,000 items can get 30 defaults,
or be compared with 30 branches of `anyOf`.
"""

from collections import defaultdict
from typing import Any

from informer._core import work_limits
from informer._core.work_budget import WorkBudget


class Work(WorkBudget):
    """The budget for one object.

    Attributes:
        paid_for: For each pattern, the characters and the moves that it has computed for this object, and may reuse.
    """

    __slots__ = ("paid_for",)

    def __init__(self) -> None:
        super().__init__(work_limits.SCHEMA_STEPS)
        self.paid_for: defaultdict[object, tuple[dict[Any, Any], dict[Any, Any]]] = defaultdict(lambda: ({}, {}))
