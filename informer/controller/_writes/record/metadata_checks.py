"""Tell a new request from a write fight over a label or an annotation of the reconciled object.

A user asks for work by setting one, such as Argo CD's annotation `refresh`, and the reconcile removes or resets it.
Each request therefore repeats the same write, just as a fight does. The difference is that our write lasts for a while.

The time between our own two writes would not show that, because it includes a slow reconcile, the wait for a worker and
any backoff. `MetadataChecks` therefore looks at the cached object a fixed time after each write.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence

from informer._core.objects import KubeObject
from informer.controller._writes.managed_fields import Path

REQUEST_PATHS: Sequence[Path] = (("metadata", "labels"), ("metadata", "annotations"))
"""Where a request can be. Finalizers and owner references are left out, because nobody requests work with them."""
MIN_REQUEST_SECONDS = 3.0
"""A label or an annotation that is set again sooner than this after our write is part of a fight."""


class MetadataCheck:
    """Says which labels and annotations of a write to the reconciled object are no request if the write is repeated.

    These are the ones that someone changed within `MIN_REQUEST_SECONDS`, and those that we changed ourselves.
    """

    def __init__(self) -> None:
        self._is_complete = False  # stays False if the object is not cached once that time has passed
        self._changed: set[Path] = set()

    def complete(self, written: Mapping[Path, object], later: Mapping[Path, object]) -> None:
        """Compare the values that we wrote with those that the object has once that time has passed."""
        self._is_complete = True
        self._changed |= _differences(written, later)

    def add_own_write(self, before: KubeObject, after: KubeObject) -> None:
        """Exclude what another of our writes has changed, because an operator sends itself no requests."""
        self._changed |= _differences(_labels_and_annotations(before), _labels_and_annotations(after))

    def have_lasted(self, paths: Sequence[Path]) -> bool:
        """Return whether these paths kept their values. A path may also name all labels or all annotations."""
        if not self._is_complete:
            return False
        return not any(changed[: len(path)] == path for changed in self._changed for path in paths)


class MetadataChecks:
    """The timers of one controller's unfinished checks."""

    def __init__(self) -> None:
        self._timers: dict[MetadataCheck, asyncio.TimerHandle] = {}

    def start(self, written: KubeObject, get_cached: Callable[[], KubeObject | None]) -> MetadataCheck:
        """Start the check for a write that has returned this object."""
        check = MetadataCheck()
        loop = asyncio.get_running_loop()
        self._timers[check] = loop.call_later(
            MIN_REQUEST_SECONDS, self._finish, check, _labels_and_annotations(written), get_cached
        )
        return check

    def _finish(
        self, check: MetadataCheck, written: Mapping[Path, object], get_cached: Callable[[], KubeObject | None]
    ) -> None:
        del self._timers[check]
        cached = get_cached()
        if cached is not None:
            check.complete(written, _labels_and_annotations(cached))

    def cancel(self) -> None:
        """Cancel all timers, which would otherwise keep the caches of a stopped controller in memory."""
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()


def _labels_and_annotations(obj: KubeObject) -> dict[Path, object]:
    metadata = obj.metadata  # `obj["metadata"]` would decode all of `managedFields`
    maps = zip(REQUEST_PATHS, (metadata.labels, metadata.annotations), strict=True)
    return {(*path, name): value for path, values in maps for name, value in values.items()}


def _differences(one: Mapping[Path, object], other: Mapping[Path, object]) -> set[Path]:
    return {path for path in one.keys() | other.keys() if one.get(path) != other.get(path)}
