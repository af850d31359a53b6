"""Records the work that a controller is not getting done: keys that keep failing, and objects that await its finalizer.

The gauges read these records at each scrape, possibly from another thread, so they work on copies. Neither record grows
with the number of healthy objects.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from functools import partial
from typing import NamedTuple

from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer.controller._failures import event_cause, is_expected
from informer.controller._reporting.failing_parts import Failing, FailingParts
from informer.controller._writes.events import RECONCILE_FAILED, Trouble
from informer.controller._writes.reconcile_writer import Reconciled

_log = logging.getLogger("informer.controller")

_EVENT_AFTER_SECONDS = 60.0
WARN_AFTER_SECONDS = 600.0  # before the alert fires
STILL_FAILING = "it has not succeeded for 10 minutes; the details are logged at INFO"


class _Failure(NamedTuple):
    """A series of failed reconciles of one key.

    Attributes:
        since: The event loop's time at the first failure.
        reconciled: The object of the last reconcile. None for a singleton.
        cause: The description of the last exception. It is empty if the failure gets no Event.
    """

    since: float
    reconciled: Reconciled | None
    cause: str

    @property
    def uid(self) -> str:
        return self.reconciled.object.uid if self.reconciled else ""


class FailingKeys:
    """The keys whose last reconcile raised an exception, or that have a failing part.

    Attributes:
        parts: The parts that keep failing in `PassResults.collect`.
    """

    def __init__(self, controller: str) -> None:
        self._controller = controller
        self._clock: Callable[[], float] = time.monotonic  # replaced by that of the loop, which may not be running yet
        self._failures: dict[str, _Failure] = {}
        self._warnings: dict[str, asyncio.Handle] = {}
        self.parts = FailingParts()

    def on_reconcile(self, key: str, uid: str) -> None:
        """End the series of a key whose object has been recreated."""
        self.parts.on_reconcile(key, uid)
        if key in self._failures and self._failures[key].uid != uid:
            self.on_success(key)

    def on_failure(self, key: str, reconciled: Reconciled | None, error: Exception) -> None:
        """Start or continue the series of a key."""
        self._clock = asyncio.get_running_loop().time
        cause = event_cause(error, reconciled.object.namespace) if reconciled else ""
        earlier = self._failures.get(key)
        self._failures[key] = _Failure(self._clock() if earlier is None else earlier.since, reconciled, cause)
        if is_expected(error) and key not in self._warnings:
            # Such a failure is logged at INFO, so by default nothing would name the key for which the alert fires.
            loop = asyncio.get_running_loop()
            self._warnings[key] = loop.call_later(WARN_AFTER_SECONDS, self._warn, key, type(error).__name__)

    def _warn(self, key: str, cause: str) -> None:
        extra = {"controller": self._controller, "key": key}
        _log.warning("controller %s: %s failed: %s (%s)", self._controller, key, cause, STILL_FAILING, extra=extra)

    def on_success(self, key: str) -> None:
        """End a key's series of failed reconciles. Its parts may still be failing."""
        self._failures.pop(key, None)
        if key in self._warnings:
            self._warnings.pop(key).cancel()

    def forget(self, key: str) -> None:
        """End every series of a key whose object was deleted."""
        self.on_success(key)
        self.parts.forget(key)

    def clear(self) -> None:
        """End every series, because the controller has stopped."""
        for key in [*self._failures]:
            self.forget(key)
        self.parts.clear()

    def ages(self) -> dict[str, float]:
        """Return the age in seconds of each failing key's longest series."""
        return {one.key: one.seconds for one in self._shortest_first()}

    def troubles(self) -> Iterator[Trouble]:
        """Yield a warning for each object that has been failing for a minute, with the cause of its longest series."""
        longest = {one.key: one for one in self._shortest_first() if one.cause}
        for _, reconciled, seconds, cause in longest.values():
            if reconciled is not None and seconds >= _EVENT_AFTER_SECONDS:
                message = partial(_failure_message, self._controller, cause)
                yield Trouble(
                    reconciled.resource, reconciled.object, RECONCILE_FAILED, (self._controller, cause), message
                )

    def _shortest_first(self) -> list[Failing]:
        """Return the series of failed reconciles together with those of failed parts."""
        now = self._clock()
        failures = self._failures.copy().items()
        reconciles = [Failing(key, one.reconciled, now - one.since, one.cause) for key, one in failures]
        return sorted(self.parts.current() + reconciles, key=lambda one: one.seconds)


def _failure_message(controller: str, cause: str) -> str:
    return f"controller {controller} has not succeeded for over a minute, and last failed with {cause}; see its log"


class _Deletion(NamedTuple):
    uid: str
    began_at: float  # the deletionTimestamp, in seconds since the epoch
    finalizers: tuple[str, ...]


class Terminating:
    """The objects that are being deleted.

    All are recorded whatever their finalizers, because the controller may get its finalizer later.

    Attributes:
        finalizers: The current and former names of the controller's finalizer.
    """

    def __init__(self, on_first_seen: Callable[[str], None]) -> None:
        self.finalizers: frozenset[str] = frozenset()
        self._on_first_seen = on_first_seen
        self._deletions: dict[str, _Deletion] = {}

    def note(self, obj: KubeObject | QuarantinedObject) -> None:
        """Record an object's new state. Call `on_first_seen` if it has just begun to wait for the finalizer."""
        earlier = self._deletions.pop(obj.key, None)
        if isinstance(obj, KubeObject) and b"deletionTimestamp" not in obj.raw:
            return  # This spares a standby from decoding the metadata of every object.
        timestamp = obj.metadata.deletion_timestamp
        if timestamp is None:
            return
        deletion = self._deletions[obj.key] = _Deletion(obj.uid, _epoch_seconds(timestamp), obj.metadata.finalizers)
        if self._is_held(deletion) and (earlier is None or earlier.uid != obj.uid):
            self._on_first_seen(obj.key)

    def forget(self, key: str) -> None:
        """Drop an object that no longer exists, or that the controller no longer watches."""
        self._deletions.pop(key, None)

    def awaits_only_others(self, key: str) -> bool:
        """Return whether an object is being deleted, and does not have the controller's finalizer."""
        return key in self._deletions and not self._is_held(self._deletions[key])

    def held_keys(self) -> list[str]:
        """Return the keys of the objects that wait for the controller's finalizer."""
        return [key for key, deletion in self._deletions.items() if self._is_held(deletion)]

    @property
    def oldest_seconds(self) -> float:
        """For how long the oldest of those objects has been terminating.

        This is never negative, although a pod's deletionTimestamp includes its grace period.
        """
        now = time.time()
        held = filter(self._is_held, self._deletions.copy().values())
        return max([0.0, *(now - deletion.began_at for deletion in held)])

    def _is_held(self, deletion: _Deletion) -> bool:
        return not self.finalizers.isdisjoint(deletion.finalizers)


def _epoch_seconds(timestamp: str) -> float:
    try:
        return datetime.fromisoformat(timestamp).timestamp()
    except ValueError:  # Only a custom source can deliver such a timestamp.
        return time.time()
