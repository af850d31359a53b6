"""Logs the reflector's failed requests and its recovery, without flooding the log during an outage."""

import logging

from attrs import define, field

from informer._core.errors import InformerError, message_of
from informer._core.invalid.problems import excerpt
from informer._core.resource import Resource
from informer._listerwatcher.storage_errors import is_storage_error, with_first_cause

_log = logging.getLogger("informer.reflector")


@define
class FailureLog:
    """Decides which failures of one reflector are logged, and logs them under the informer's name."""

    _name: str
    _resource: Resource
    _logged_causes: list[tuple[object, ...]] = field(factory=list, init=False)

    def failed(self, error: Exception, failures: int, delay: float) -> None:
        """Log the first failure and every tenth, because an hour of outage causes about 80 failures.

        In between, a failure is logged if its cause differs from that of the previous line, but each cause at most
        twice.
        """
        if failures == 1 or failures % 10 == 0:
            self._logged_causes.clear()
        cause = _cause(error)
        if cause in self._logged_causes[-1:] or self._logged_causes.count(cause) >= 2:
            return
        self._logged_causes.append(cause)
        resource = self._resource
        unexpected = not isinstance(error, InformerError | OSError)
        _log.warning(
            "%s: %s (failure %d in a row; next attempt in %.1f s)",
            self._name,
            describe(error, resource),
            failures,
            delay,
            exc_info=error if unexpected and not resource.sensitive else None,
            extra={"resource": str(resource), "failures": failures, "delay": delay},
        )

    def recovered(self, failures: int) -> None:
        """Log that requests succeed again, unless the number of preceding `failures` is zero."""
        if failures:
            _log.warning(  # the same level as the failures, so that their end is visible too
                "%s: the server answers again after %d failure%s",
                self._name,
                failures,
                "s" * (failures > 1),
                extra={"resource": str(self._resource), "failures": failures},
            )


def describe(error: BaseException, resource: Resource) -> str:
    """Describe an error in one short line.

    For a sensitive resource, the message of an exception from outside this library is omitted, because it may quote
    an object.
    """
    if is_storage_error(error):  # the object may be in any namespace, not only the watched one
        command = f"python -m informer scan {resource}{' -A' * resource.namespaced}"
        text = with_first_cause(error)
        return f"{text}; one stored object that the server cannot read may be the cause. To find it, run `{command}`"
    if isinstance(error, InformerError):
        return str(error)
    name = type(error).__name__
    text = "" if resource.sensitive else excerpt(" ".join(message_of(error).split()), 1000)
    return f"{name}: {text}" if text else name


def _cause(error: Exception) -> tuple[object, ...]:
    """Return a comparable key for the cause of a failure. It omits the message, which may differ each time."""
    return type(error), getattr(error, "status", 0), getattr(error, "reason", ""), is_storage_error(error)
