"""Notices a key whose runs cause each other without end, because each writes a new value, such as the present time."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, TypeAlias

from attrs import Factory, define, frozen

from informer.controller.writes.managed_fields import Path
from informer.controller.writes.quarrel import changed_fields, field_text
from informer.core.objects import KubeObject
from informer.core.resource import Resource

WARN_AT = 20
"""Runs in a row. A function that takes one step in each run needs fewer."""
_COMPARE_FROM = 10
"""Only from this run on are states compared, so that the usual second run costs nothing."""
_SHOWN_FIELDS = 3

_Field: TypeAlias = tuple[Resource, str, Path]


@frozen
class Change:
    """A body that was written, and the states of its object before and after."""

    resource: Resource
    body: Mapping[str, Any]
    before: KubeObject
    after: KubeObject

    def fields(self) -> Iterator[_Field]:
        """Yield the fields that it has changed, and the maps and lists that they are in."""
        for path in changed_fields(self.body, self.before, self.after):
            if path != ("metadata", "resourceVersion"):
                yield from ((self.resource, self.after.key, path[:end]) for end in range(1, len(path) + 1))


@define(eq=False)
class Loop:
    """The latest runs of a key, as long as each has caused the next one by its own writes.

    Attributes:
        runs: How many there are.
        changes: Those of the present run.
    """

    runs: int = 0
    changes: list[Change] = Factory(list)
    _fields: set[_Field] = Factory(set)  # that each compared run has changed

    def add_run(self) -> tuple[str, object] | None:
        """Count the present run. When it is time to warn, returns the text, and what tells this loop from others."""
        self.runs += 1
        if not _COMPARE_FROM <= self.runs <= WARN_AT:
            return None
        fields = {field for change in self.changes for field in change.fields()}
        self._fields = fields if self.runs == _COMPARE_FROM else self._fields & fields
        if not self._fields:
            self.runs = _COMPARE_FROM - 1
        if self.runs < WARN_AT:
            return None
        resource, key, deepest = max(self._fields, key=lambda one: (len(one[2]), str(one)))
        paths = {path for *where, path in self._fields if where == [resource, key]}
        names = sorted(repr(field_text(path)) for path in paths - {path[:-1] for path in paths})
        text = (
            f"each run writes a new value to {' and '.join(names[:_SHOWN_FIELDS])} of {resource} {key}, and that change causes"
            " the next run. Unless this is intended, leave the field out, write it only when something else has changed,"
            " or name the changes that matter with changed=, such as changed=lambda obj: obj['spec']"
        )
        return text, (resource, deepest[:2])  # deeper, there may be names of objects
