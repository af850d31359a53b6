"""The fake's replacement for etcd: a global version counter, the current objects, and a log of recent changes."""

import bisect
import json
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from attrs import Factory, define, field, frozen

type Key = tuple[str, str]
"""Namespace (empty when cluster-scoped) and name."""


@define(eq=False)
class Stored:
    """One version of one object, as JSON bytes.

    Attributes:
        key: The namespace and name under which it is stored. Bytes from `put_raw` may contain another name.
        version: The resource version of the write that produced it.
        item: The bytes to use inside a LIST response, where built-in kinds omit `kind` and `apiVersion`
            (kubernetes#3030).
        whole: The bytes to use in a GET response or a watch event, which include `kind` and `apiVersion`.
    """

    key: Key
    version: int
    item: bytes
    whole: bytes
    _tree: dict[str, Any] | None = None

    @property
    def tree(self) -> Mapping[str, Any]:
        """The decoded object, or {} if the bytes are not a JSON object. It is cached, so do not modify it."""
        if self._tree is None:
            try:
                tree = json.loads(self.whole)
            except ValueError:
                tree = None
            self._tree = tree if isinstance(tree, dict) else {}
        return self._tree

    def copy(self) -> dict[str, Any]:
        """Decode the object into a new dict that the caller may modify."""
        tree = json.loads(self.whole)
        if not isinstance(tree, dict):
            raise TypeError(f"{self.key} is stored as {type(tree).__name__}, not as an object")
        return tree

    @property
    def metadata(self) -> Mapping[str, Any]:
        """`metadata`, empty when it is missing or of another type."""
        metadata = self.tree.get("metadata")
        return metadata if isinstance(metadata, dict) else {}

    @property
    def labels(self) -> Mapping[str, str]:
        """`metadata.labels`, empty when missing or of another type."""
        labels = self.metadata.get("labels")
        return labels if isinstance(labels, dict) else {}


@frozen
class LogEntry:
    """The creation, update or deletion of one object.

    Attributes:
        old: The previous version, or None for a creation.
        new: The new version, or None for a deletion.
        last: For a deletion, the object's final state with the resource version of the deletion.
        silent: Whether watches skip this entry, to simulate a lost event.
    """

    version: int
    key: Key
    old: Stored | None
    new: Stored | None
    last: Stored | None = None
    silent: bool = False


@define(eq=False)
class Table:
    """The objects of one resource, the log of their changes, and the callbacks that wake its watches.

    Attributes:
        forgotten: The newest version that the log no longer covers, because it was compacted or predates this table.
            A watch at an older version has expired.
    """

    objects: dict[Key, Stored] = Factory(dict)
    log: list[LogEntry] = Factory(list)
    forgotten: int = 0
    listeners: set[Callable[[], object]] = Factory(set)

    def since(self, version: int) -> Sequence[LogEntry]:
        """Return the log entries after a version, oldest first."""
        return self.log[bisect.bisect_right(self.log, version, key=lambda change: change.version) :]

    def after(self, version: int) -> LogEntry | None:
        """Return the first log entry after a version, or None."""
        at = bisect.bisect_right(self.log, version, key=lambda change: change.version)
        return self.log[at] if at < len(self.log) else None

    def at(self, version: int) -> dict[Key, Stored]:
        """Reconstruct the objects as they were at a version, by undoing all later log entries."""
        objects = dict(self.objects)
        for change in reversed(self.since(version)):
            if change.old is None:
                objects.pop(change.key, None)
            else:
                objects[change.key] = change.old
        return objects


@define(eq=False)
class History:
    """The tables of all resources, and the resource version counter that they share.

    Attributes:
        version: The resource version of the latest write.
        compacted: The version up to which the logs have been discarded.
        silencers: The number of open `drop_events` blocks. While it is positive, changes are logged as silent, so that
            no current or future watch sends them.
    """

    version: int = 1
    compacted: int = 0
    tables: list[Table] = Factory(list)
    silencers: int = field(default=0, init=False)

    def table(self) -> Table:
        """Create an empty table. Watches from earlier versions expire, as they do after a CRD is reinstalled."""
        table = Table(forgotten=self.version if self.version > 1 else 0)
        self.tables.append(table)
        return table

    def put(self, table: Table, key: Key, make: Callable[[int], Stored]) -> Stored:
        """Increment the version counter, and store the object that `make` builds for the new version."""
        self.version += 1
        stored = make(self.version)
        self._log(table, LogEntry(self.version, key, table.objects.get(key), stored, silent=self.silencers > 0))
        table.objects[key] = stored
        return stored

    def remove(self, table: Table, key: Key, make: Callable[[int], Stored]) -> Stored:
        """Delete an object. `make` receives the version of the deletion and builds the object's final state."""
        self.version += 1
        last = make(self.version)
        old = table.objects.pop(key)
        self._log(table, LogEntry(self.version, key, old, None, last, silent=self.silencers > 0))
        return last

    def compact(self, version: int) -> None:
        """Discard all log entries up to and including a version."""
        if not 0 <= version <= self.version:
            raise ValueError(
                f"cannot compact to version {version}: it must be between 0 and the newest version, {self.version}"
            )
        self.compacted = max(self.compacted, version)
        for table in self.tables:
            kept = list(table.since(self.compacted))
            if gone := len(table.log) - len(kept):
                table.forgotten = table.log[gone - 1].version
            table.log = kept
            _notify(table)

    def restore(self, version: int) -> None:
        """Roll the objects, the logs and the counter back to an earlier version, as restoring an etcd backup does."""
        if not self.compacted <= version <= self.version:
            raise ValueError(
                f"cannot restore version {version}: it must be between {self.compacted} and {self.version}"
            )
        for table in self.tables:
            table.objects = table.at(version)
            table.forgotten = min(table.forgotten, version)
            del table.log[len(table.log) - len(table.since(version)) :]
        self.version = version

    def _log(self, table: Table, change: LogEntry) -> None:
        table.log.append(change)
        _notify(table)


def _notify(table: Table) -> None:
    for listener in list(table.listeners):
        listener()
