"""Track the state of an object that the caller has read, so that a status patch can tell what the caller has changed.

If an instance were compared with the newest state, each change by another client would look like a field that the caller
wants to set back. It is therefore compared with its baseline, which includes this reconcile's own writes so that a field
can be set and then set back.

An object has no baseline after a write whose fields we do not know, such as one reported by `Context.wrote`. Its
instances are then compared with the newest state.

A listing may return any number of objects, so an object from a lister gets its baseline only when a status patch needs it.
`Baselines.of_listed` then replays the updates of the status that the other baselines have received.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from attrs import Factory, define

from informer._codec.json_equality import canonical_json, same_json
from informer._core.invalid.problems import Path
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._core.versions import is_older
from informer._models.read.reader import ModelledObject
from informer.controller._writes.noop.merge_patch import leaves, value_at, with_values
from informer.controller._writes.send.results import object_id

_MAX_PER_OBJECT = 16
"""A reconcile that polls an object keeps its first baseline and the most recent ones."""
_SET_BY_SERVER = {("metadata", "resourceVersion"), ("metadata", "generation"), ("metadata", "managedFields")}


@define(eq=False)
class Baseline:
    """One read of an object by the caller, and this reconcile's writes to the object since then.

    Attributes:
        read: The object as it was read.
        instance: The model instance that the caller received, if any.
        status: The status that the instance had then. The caller may have assigned another one since.
        sent_status: That status as it was last encoded for a patch, if ever.
        version: The resourceVersion after the last write before which no other client is known to have written.
        uncertain: The fields of failed or cancelled writes that may have been stored nevertheless.
        edited: The fields that an edit has written last. They are not in `state`.
    """

    read: KubeObject
    instance: Any = None
    status: Any = Factory(lambda self: _status_of(self.instance), takes_self=True)
    sent_status: Any = None
    version: str = Factory(lambda self: self.read.resource_version, takes_self=True)
    uncertain: set[Path] = Factory(set)
    edited: set[Path] = Factory(set)
    # Most reconciles never ask for `state`, so the writes are merged into it only on demand.
    _state: KubeObject = Factory(lambda self: self.read, takes_self=True)
    _unmerged: list[tuple[Mapping[str, Any], KubeObject | None]] = Factory(list)

    @property
    def state(self) -> KubeObject:
        """The object with this reconcile's writes. It keeps the resourceVersion that was read."""
        if self._unmerged:
            content = self._state.to_dict()
            for fields, result in self._unmerged:
                content = _with_write(content, fields, result.to_dict() if result else fields)
            self._unmerged.clear()
            self._state = KubeObject.parse(canonical_json(content))
        return self._state

    def add_fields(self, fields: Mapping[str, Any], result: KubeObject | None) -> None:
        """Add the fields of a successful write, with the values that they have in its result if that is known."""
        self._unmerged.append((fields, result))
        if self.edited:
            self.edited.difference_update(path for path, _ in leaves(fields))

    def was_edited(self, path: Path) -> bool:
        """Return whether an edit has written a field, a part of it, or something that contains it."""
        return any(path[: len(other)] == other[: len(path)] for other in self.edited)

    def add_uncertain(self, fields: Mapping[str, Any]) -> None:
        """Add the fields of a write whose outcome the caller does not know."""
        known = self.state.to_dict()  # a status is sent in full, and what it only repeats stays certain
        changed = (
            path for path, value in leaves(fields) if value != {} and not same_json(value, value_at(known, path))
        )
        self.uncertain.update(changed)

    def add_version(self, before: str, after: str) -> None:
        """Note that a write which was planned against one resourceVersion has resulted in another."""
        if before == self.version or is_older(before, self.version):
            self.version = after

    def conflicts_with(self, newer: KubeObject, patch: Mapping[str, Any]) -> bool:
        """Return whether a newer state has another client's change, which must fail a patch with `exact=True`."""
        if newer.resource_version != self.version:
            return True
        # The response to a write without a precondition can include such a change too. It cannot be told from the work
        # of a mutating webhook, which would fail every retry, so it counts only if the patch would overwrite it.
        known = self.state.to_dict()
        stored = newer.to_dict()
        for path, value in leaves(patch):
            if path[0] == "status" or path in _SET_BY_SERVER or value == {}:
                continue
            stored_value = value_at(stored, path)
            if not same_json(stored_value, value_at(known, path)) and not same_json(stored_value, value):
                return True
        return False


type Update = Callable[[Baseline], None]
"""Adds one write to a baseline."""


class Baselines:
    """The baselines of one reconcile.

    Attributes:
        given: The baseline of the reconcile function's argument, if it has one.
    """

    def __init__(self) -> None:
        self.given: Baseline | None = None
        self._by_object: dict[tuple[Resource, str], list[Baseline]] = {}
        self._forgotten: dict[tuple[Resource, str], list[Baseline]] = {}
        self._resources: set[Resource] = set()
        self._listed: dict[tuple[Resource, str], list[Baseline]] = {}
        self._status_updates: dict[tuple[Resource, str], list[tuple[Update, str]]] = {}
        self._outlines: dict[str, Mapping[str, Any]] = {}

    def of(self, resource: Resource, key: str) -> Sequence[Baseline]:
        """Return the baselines of an object, oldest first."""
        return self._by_object.get((resource, key), ())

    def reads_of(self, resource: Resource, key: str) -> Sequence[Baseline]:
        """Return the baselines of an object including the forgotten ones, whose `state` is no longer known."""
        return [*self._forgotten.get((resource, key), ()), *self.of(resource, key)]

    def add(self, resource: Resource, obj: KubeObject, instance: Any) -> Baseline:
        """Note that the caller has read an object."""
        self._resources.add(resource)
        baselines = self._by_object.setdefault((resource, obj.key), [])
        baselines.append(Baseline(obj, instance))
        if len(baselines) > _MAX_PER_OBJECT:
            del baselines[1]
        return baselines[-1]

    def of_listed(self, resource: Resource, key: str, states: Sequence[ModelledObject]) -> list[Baseline]:
        """Return baselines for the states in which a lister has returned an object. They serve only for status patches."""
        earlier = {baseline.read.resource_version: baseline for baseline in self._listed.get((resource, key), ())}
        baselines = [earlier.get(state.resource_version) or self._replay(resource, state) for state in states]
        self._listed[resource, key] = [*dict.fromkeys(baselines)]
        return baselines

    def _replay(self, resource: Resource, state: ModelledObject) -> Baseline:
        baseline = Baseline(state, state.instance)
        for update, version in self._status_updates.get((resource, state.key), ()):
            if not is_older(version, state.resource_version):
                update(baseline)
        return baseline

    def update_status(self, resource: Resource, key: str, update: Update, version: str) -> None:
        """Add a write of the status to each baseline of an object, including those that `of_listed` builds later.

        A state that is newer than the resourceVersion `version` already shows the write. It is empty if unknown.
        """
        for baseline in (*self.of(resource, key), *self._listed.get((resource, key), ())):
            update(baseline)
        self._status_updates.setdefault((resource, key), []).append((update, version))

    def without_values(self, fields: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return only the names of written fields, for `Baseline.add_fields` with a result. Equal outlines are shared."""
        outline = _outline(fields)
        return self._outlines.setdefault(repr(outline), outline)

    def has_status_updates(self, resource: Resource, key: str) -> bool:
        """Return whether this reconcile has written the status of an object, or may have."""
        return (resource, key) in self._status_updates

    def forget(self, resource: Resource, key: str) -> None:
        """Drop the baselines of an object, because this reconcile has changed unknown fields of it."""
        dropped = self._by_object.pop((resource, key), None)
        if dropped is None:
            return
        if self.given in dropped:
            self.given = None
        forgotten = self._forgotten.setdefault((resource, key), [])
        forgotten += dropped
        del forgotten[1:-_MAX_PER_OBJECT]

    def forget_other_versions(self, resource: Resource, key: str) -> None:
        """Drop the baselines that were read in another API version than a write used, since the fields may differ."""
        for other in self._resources:
            if other != resource and object_id(other, key) == object_id(resource, key):
                self.forget(other, key)


def _status_of(instance: Any) -> Any:
    """Return the `status` of a model instance, or the whole instance if it keeps the status under another name."""
    with suppress(Exception):  # a property of the caller's class may raise anything
        return instance["status"] if isinstance(instance, dict) else instance.status
    return instance


def _outline(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Replace each value with `...`, which differs from every stored value."""
    return {name: _outline(value) if isinstance(value, dict) else ... for name, value in fields.items()}


def _with_write(content: dict[str, Any], fields: Mapping[str, Any], result: Mapping[str, Any]) -> dict[str, Any]:
    """Copy the written fields from the result of a write, where they are as the server has defaulted or pruned them."""
    written: dict[Path, Any] = {}
    for path, value in leaves(fields):
        known = value_at(content, path)
        if path in _SET_BY_SERVER or same_json(value, known):
            continue
        if value == {}:  # this creates a map, but any entries in the result are another client's
            if not isinstance(known, dict):
                written[path] = {}
            continue
        stored_path = ("data", *path[1:]) if path[0] == "stringData" else path  # as a Secret stores it
        written[stored_path] = value_at(result, stored_path)
    return with_values(content, written)
