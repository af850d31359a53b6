"""`ReconcileFields`, which tells the log records of concurrent reconciles apart."""

import logging
from contextvars import ContextVar

from attrs import define

from informer._core.logs import printable


@define
class RunningReconcile:
    """The controller and key of a reconcile. They are cleared at its end, because its tasks may outlive it."""

    controller: str = ""
    key: str = ""

    def end(self) -> None:
        """Stop attributing records to this reconcile."""
        self.controller = self.key = ""


current_reconcile: ContextVar[RunningReconcile | None] = ContextVar("informer_reconcile", default=None)


class ReconcileFields(logging.Filter):
    """A filter for a logging handler, which gives every record the attributes `controller` and `key`.

    ```python
    handler = logging.StreamHandler()
    handler.addFilter(ReconcileFields())
    logging.basicConfig(format="%(controller)s %(key)s %(message)s", handlers=[handler])
    ```

    The attributes name the reconcile that has logged the record, also from its tasks and from `asyncio.to_thread`. They
    are empty outside a reconcile, and once it has ended. Unprintable characters are escaped, and a record that already
    has one of the attributes keeps its value. If you log through a queue, add the filter to the `QueueHandler`.
    """

    def __init__(self) -> None:
        super().__init__()

    def filter(self, record: logging.LogRecord) -> bool:
        """Add the attributes to a record, and let it pass."""
        reconcile = current_reconcile.get() or RunningReconcile()
        vars(record).setdefault("controller", printable(reconcile.controller))
        vars(record).setdefault("key", printable(reconcile.key))
        return True
