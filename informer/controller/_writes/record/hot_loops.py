"""Detect a hot loop: each reconcile writes a new value, such as a timestamp, which triggers the next reconcile.

`ReconcileTask.warn_of_loop` calls `count_reconcile` for each consecutive reconcile that triggered its own successor. A warning is
due only if the same field changed in every one of the last reconciles, because a reconcile function that advances a
different field each time is making progress.
"""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple, Protocol

from attrs import Factory, define, frozen

from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._writes.managed_fields import Path
from informer.controller._writes.record.fights import changed_fields, field_text

WARN_AT = 20
"""The fewest consecutive self-triggered reconciles that can cause the warning. A step-by-step rollout needs fewer."""
_COMPARE_FROM = 10
"""The first reconcile of a series whose writes are compared. Shorter series are normal and should cost no CPU time."""
_SHOWN_FIELDS = 3

type ChangedField = tuple[Resource, str, Path]
"""The resource and key of an object, and the path of a field in it."""


class LoopEvidence(Protocol):
    """What one write has changed. The fields are computed only once a hot loop is suspected."""

    def fields(self) -> Iterator[ChangedField]:
        """Yield the changed fields."""


@frozen
class FieldChanges:
    """A body that was written, with the states of the object before and after the write."""

    resource: Resource
    body: Mapping[str, Any]
    before: KubeObject
    after: KubeObject

    def fields(self) -> Iterator[ChangedField]:
        """Yield each changed field and its parents, so that a map which gains a new key each time is noticed."""
        for path in changed_fields(self.body, self.before, self.after):
            if path != ("metadata", "resourceVersion"):
                yield from ((self.resource, self.after.key, path[:end]) for end in range(1, len(path) + 1))


@frozen
class Creation:
    """A new object. For a generated name, `key_pattern` ends in `*`, so that it is the same in every reconcile."""

    resource: Resource
    key_pattern: str

    def fields(self) -> Iterator[ChangedField]:
        """Yield the empty path, which stands for the whole object."""
        yield self.resource, self.key_pattern, ()


class LoopWarning(NamedTuple):
    """The text of a warning, and a value that identifies the loop so that it is logged only once."""

    text: str
    same_as: object


@define(eq=False)
class HotLoopDetector:
    """Tracks the consecutive reconciles of one key that each triggered the next one by their own writes.

    Attributes:
        reconciles: The length of the series so far. It is set back whenever the comparison starts over.
        evidence: What the writes of the running reconcile have changed.
    """

    reconciles: int = 0
    evidence: list[LoopEvidence] = Factory(list)
    _always_changed: set[ChangedField] = Factory(set)  # the fields that every compared reconcile has changed

    def count_reconcile(self) -> LoopWarning | None:
        """Count the reconcile that has just ended, and return a warning if a hot loop is now evident.

        That is the case if the count reaches `WARN_AT` and one field has changed in every reconcile since
        `_COMPARE_FROM`. If no field has, the count is set back and the comparison starts over.
        """
        self.reconciles += 1
        if not _COMPARE_FROM <= self.reconciles <= WARN_AT:
            return None
        changed = {field for write in self.evidence for field in write.fields()}
        if self.reconciles == _COMPARE_FROM:
            self._always_changed = changed
        else:
            self._always_changed &= changed
        if not self._always_changed:
            self.reconciles = _COMPARE_FROM - 1  # no common field, so the comparison starts over
        return self._warning() if self.reconciles == WARN_AT else None

    def _warning(self) -> LoopWarning:
        resource, key, deepest = max(self._always_changed, key=lambda field: (len(field[2]), str(field)))
        if not deepest:
            text = (
                f"each reconcile creates {resource} {key}, and that causes the next reconcile. Unless this is intended,"
                " check a lister for the objects that exist already before calling context.create"
            )
            return LoopWarning(text, (resource, "created"))
        paths = {path for *where, path in self._always_changed if where == [resource, key]}
        leaves = paths - {path[:-1] for path in paths}
        names = " and ".join(sorted(repr(field_text(path)) for path in leaves)[:_SHOWN_FIELDS])
        text = (
            f"each run writes a new value to {names} of {resource} {key}, and that change causes"
            " the next run. Unless this is intended, leave the field out, write it only when something else has changed,"
            " or name the changes that matter with changed=, such as changed=lambda obj: obj['spec']"
        )
        return LoopWarning(text, (resource, deepest[:2]))  # a deeper path may contain the names of objects
