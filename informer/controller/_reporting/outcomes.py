"""Reports the outcome of each reconcile in the log and in the metrics."""

import logging

from attrs import frozen

from eviction import Requeue
from informer._core.errors import (
    ApiError,
    InformerError,
    error_for_log,
    message_of,
)
from informer.controller._failures import TerminalError, is_expected, is_namespace_terminating, is_race
from informer.controller._leaderelection.leadership import NotLeaderError, has_ended
from informer.controller._queue.workqueue import WorkItem
from informer.controller._reconcile.reconcile_task import RunTimeoutError
from informer.controller._reporting.metrics import ControllerMetrics
from informer.controller._writes.reconcile_writer import ReconcileWriter

_log = logging.getLogger("informer.controller")


@frozen
class Reporter:
    """Logs and counts the reconciles of one controller.

    Attributes:
        name: The controller's name.
        sensitive: Whether the objects contain secrets. If so, only the library's own exception messages are logged.
    """

    name: str
    sensitive: bool
    metrics: ControllerMetrics

    def finished(
        self,
        item: WorkItem[str],
        outcome: Requeue | Exception | None,
        writes: ReconcileWriter,
        *,
        seconds: float,
        delay: float | None,
        deleted: bool,
    ) -> None:
        """Report a finished reconcile.

        `seconds` is its duration, `delay` is the time until the key is due again, and `deleted` says whether the
        object has been deleted since the reconcile began.
        """
        __tracebackhide__ = self.sensitive  # as in `_log_failure`
        result = _result_name(outcome)
        self.metrics.finished(result, seconds)
        if _log.isEnabledFor(logging.DEBUG):
            _log.debug(
                "controller %s: reconciled %s in %.3f s: %s",
                self.name,
                item.key,
                seconds,
                result,
                extra={"controller": self.name, "key": item.key, "seconds": seconds, "result": result},
            )
        if isinstance(outcome, Exception):
            self._log_failure(item, outcome, writes, delay, deleted=deleted)
        elif item.failures:
            text = "controller %s: %s succeeded after %d failure%s"
            _log.info(text, self.name, item.key, item.failures, "s" * (item.failures > 1))

    def slowed_down(self, key: str, cause: str) -> None:
        """Warn that a key is being throttled because its reconciles keep repeating the same write."""
        text = "controller %s: %s keeps repeating a write, and now waits up to a minute between runs: %s"
        _log.warning(text, self.name, key, cause, extra={"controller": self.name, "key": key})

    def _log_failure(
        self, item: WorkItem[str], error: Exception, writes: ReconcileWriter, delay: float | None, *, deleted: bool
    ) -> None:
        # To a record without an exception, Sentry can attach the stack that logged it, whose variables would show the
        # error's message. It omits the frames that set this variable.
        __tracebackhide__ = self.sensitive
        if isinstance(error, NotLeaderError) and has_ended(writes.writer.leadership):
            return  # `Manager.run` reports the lost leadership once, for all reconciles.
        sensitive = self.sensitive
        first_race = is_race(error) and writes.history.races == 1
        expected = is_expected(error) or first_race or (isinstance(error, ApiError) and deleted)
        only_timed_out = isinstance(error, RunTimeoutError) and error.__cause__ is None
        explained = expected or only_timed_out or isinstance(error, ApiError | TerminalError)
        with_traceback = not explained and not writes.history.has_logged_traceback
        writes.history.has_logged_traceback |= with_traceback
        level = logging.INFO if expected else logging.ERROR
        if writes.finalizing and is_namespace_terminating(error):
            level = logging.WARNING  # This finalizer cannot succeed, so it blocks the namespace's deletion.
        text = f"{type(error).__name__}: {message_of(error)}"
        if deleted:
            follows = "it was deleted meanwhile"
        elif isinstance(error, TerminalError):
            follows = "it is not tried again before something changes"
        else:
            rest = writes.history.wait_seconds(writes.object)
            attempt = "with the next start" if delay is None else f"in {max(delay, rest):.1f} s"
            follows = f"failure {item.failures + 1} in a row; next attempt {attempt}"
        if isinstance(error, RunTimeoutError) and error.awaits:
            follows += f"; it was waiting in {error.awaits}"
        _log.log(
            level,
            "controller %s: %s failed: %s (%s)",
            self.name,
            item.key,
            type(error).__name__ if sensitive and not isinstance(error, InformerError) else text,
            follows,
            exc_info=error_for_log(error, sensitive=sensitive) if with_traceback else None,
            extra={"controller": self.name, "key": item.key, "failures": item.failures + 1},
        )


def _result_name(outcome: Requeue | Exception | None) -> str:
    match outcome:
        case RunTimeoutError():
            return "timeout"
        case TerminalError():
            return "terminal"
        case Exception():
            return "error"
        case None | Requeue.DONE:
            return "success"
        case _:
            return "requeue"
