"""Encode a body that may contain model instances, so that the write changes only what the caller has changed.

A class says less than the stored object: it lacks some fields, adds defaults, and may spell keys differently. The
comparison itself is done by `models.write_back`. This module gives it three values, and guesses keys for new fields:

- `written` is the caller's body, as `JsonEncoder` encodes it.
- `stored` is the object that the caller read (see `states/`). Without a baseline, and in an apply, it is the latest
  state that we know.
- `read` is `stored` after a round trip through the model. Where `written` equals `read`, the caller changed nothing.

A patch of anything but the status takes no instance of a class that the resource is read into. Equal values could mean
"leave it" or "set it back", and a list would overwrite other clients' items. Only an edit knows what was changed.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime
from functools import cached_property, partial
from typing import Any, Literal, NamedTuple

from attrs import define, field

from informer._core import work_limits
from informer._core.invalid.problems import Path, path_text
from informer._core.objects import KubeObject
from informer._core.resource import Resource, built_in_kind
from informer._core.work_budget import OverBudgetError, WorkBudget
from informer._degraded.validator import PrivateDecoder
from informer._informers.shared_informer import runtime_of
from informer._models import work
from informer._models.read.reader import Reader, UnfitError
from informer._models.write import write_back
from informer._models.write.encoded import EncodedInstance, has_instances, instances_in
from informer._models.write.overlay import Overlay
from informer._models.write.position import Position, undeclared
from informer._models.write.write_back import WriteBack, WriteMode
from informer.controller._writes.conditions import CONDITIONS
from informer.controller._writes.encode import dropped_fields, unset_defaults
from informer.controller._writes.encode.instance_patch import InstanceBody, InstancePatch
from informer.controller._writes.encode.json_values import Body, JsonEncoder
from informer.controller._writes.managed_fields import is_partial, outlives_apply
from informer.controller._writes.noop import merge_patch
from informer.controller._writes.send.writer import Writer
from informer.controller._writes.states.baseline import Baseline

_SET_BY_SERVER = ("uid", "resourceVersion", "creationTimestamp", "generation")

type StatusMode = Literal["merge", "replace"]


class ReconciledModel(NamedTuple):
    """The object being reconciled, and the model through which the reconcile function sees it.

    Attributes:
        resource: The resource of the object.
        object: The object as this reconcile last saw it, or None if it is quarantined.
        reader: The reader of the controller's model, or None if the controller has no model.
        instance: The model instance that was passed to the reconcile function.
    """

    resource: Resource
    object: KubeObject | None
    reader: Reader[Any] | None
    instance: Any


class StoredObject(NamedTuple):
    """What we know about the object that is being written.

    Attributes:
        object: Its state, or None if it is unknown.
        is_current: The state includes every write of this process, so a patch may omit fields that equal it.
        baselines: The states that the caller has read into a model, beginning with the most likely source of a copy.
        may_be_decoded: An informer's `decode` may have removed fields from `object`.
        reads: Each read that has given the caller an instance, even if it no longer serves as a baseline.
    """

    object: KubeObject | None
    is_current: bool = False
    baselines: Sequence[Baseline] = ()
    may_be_decoded: bool = False
    reads: Sequence[Baseline] = ()


@define(eq=False, slots=False)
class InstanceWriter:
    """Encodes the body of one write.

    Attributes:
        writer: Supplies the client and the informers' models, and logs warnings.
        reconciled: The object being reconciled. None for a singleton.
        resource: The resource that is written.
        whole_object: The body is for an apply or a create, and not for a merge patch.
        find_stored: Returns the object that is written, given the encoded `metadata` of the body.
        status_mode: How a patch of the status subresource treats unset defaults. None for any other write.
        tracks_dicts: The write is an edit with a model, which must recognize the dicts that it has handed out.
    """

    writer: Writer
    reconciled: ReconciledModel | None
    resource: Resource
    whole_object: bool
    find_stored: Callable[[Mapping[str, Any]], StoredObject]
    status_mode: StatusMode | None = None
    tracks_dicts: bool = False
    _guessed_keys: list[Path] = field(factory=list, init=False)
    _read_times: set[datetime] = field(factory=set, init=False)
    _budget: WorkBudget = field(factory=lambda: WorkBudget(work_limits.WRITE_STEPS), init=False)

    def encode(self, body: Body) -> dict[str, Any]:
        """Return a deep copy of the body that has only JSON types.

        Raises:
            TypeError: A value has no JSON form, or is an instance that a patch does not take.
            ValueError: The body contains itself, takes too much work, or could lose or keep a field against the
                caller's intent.
        """
        encoder = self._encoder(self._warn)
        with self._limited():
            written = encoder.encode(body)
            if not encoder.classes:
                return dict(written)
            encoded = self._write_back(written, encoder.classes)
        encoded.guessed_keys = self._guessed_keys
        return encoded

    def reject_read_classes(self, value: Any) -> None:
        """Raise TypeError if a value that replaces a stored one has an instance of a class in the resource's models."""
        with self._limited():
            self._reject_read_classes({type(one.instance) for one in instances_in(self.snapshot(value))})

    def _reject_read_classes(self, classes: set[type]) -> None:
        names = [cls.__name__ for cls in classes if any(map(self._is_read_back, cls.__mro__))]
        if names:
            raise TypeError(
                f"{min(names)} is part of a model of {self.resource}, so a patch cannot tell which of its fields you have"
                " changed. Call context.edit(resource, name, function, model=…), or patch a dict of only the fields to set"
            )

    def _reject_decoded_items(self, written: dict[str, Any]) -> None:
        """Raise TypeError for a list of instances that may have come from the cache of an informer with `decode`."""
        decoders = (runtime_of(informer).decode for informer in self.writer.informers_of(self.resource))
        if all(isinstance(decode, PrivateDecoder | None) for decode in decoders):  # none of them is the caller's
            return
        for path, value in merge_patch.leaves(written):
            if isinstance(value, list) and has_instances(value):
                raise TypeError(
                    f"the items of {path_text(path)} would lose every field that their class does not declare, because"
                    f" an informer of {self.resource} has decode=. Call context.edit(), or write the items as dicts"
                )

    def snapshot(self, instance: Any) -> Any:
        """Encode an instance that is only compared, and therefore causes neither warnings nor errors."""
        with self._limited():
            return self._encoder(lambda *_: None, strict=False).encode(instance)

    def encode_edited(self, edited: Body, read: dict[str, Any] | None, obj: KubeObject) -> dict[str, Any]:
        """Return the whole object after an edit, with only JSON types.

        `read` is the snapshot of the instance before the edit. It is None for a dict, which has lost nothing of `obj`.
        """
        guess_key = partial(self._guess_key, is_reconciled=self._is_reconciled(obj))
        stored = {} if read is None else obj.to_dict()
        with self._limited():
            result = Overlay(read or {}, stored, guess_key).result(self._encoder(self._warn).encode(edited))
        self._complete_owner_references(result, obj)
        return result

    @contextmanager
    def _limited(self) -> Iterator[None]:
        """Spend from the budget of this write, and raise ValueError if the work or the depth is too much."""
        try:
            with work.budget.set(self._budget):
                yield
                work.spend(0)  # a fallback may have caught the error
        except RecursionError:
            raise ValueError("the body to write contains a circular reference, or is nested too deeply") from None
        except OverBudgetError:
            raise ValueError(
                f"this write to {self.resource} would block the event loop, because the object has too many values to"
                " encode and compare. Call context.edit() without model=, or patch a dict of only the fields to set"
            ) from None

    def _encoder(self, warn: Callable[[Path, str], None], *, strict: bool = True) -> JsonEncoder:
        controller_has_model = bool(self.reconciled and self.reconciled.reader)
        return JsonEncoder(
            self.writer.api,
            self._budget,
            self.whole_object,
            self._is_in_model,
            self._is_read_back,
            controller_has_model,
            warn,
            strict,
            self._read_times,
            self.tracks_dicts,
        )

    @cached_property
    def _readers(self) -> list[Reader[Any]]:
        """The readers of all models in this `Manager`, beginning with the controller's own."""
        readers = [self.reconciled.reader] if self.reconciled else []
        readers += [runtime_of(informer).reader for informer in self.writer.informers()]
        readers += self.writer.readers.values()
        return [reader for reader in dict.fromkeys(readers) if reader is not None]

    def _is_in_model(self, cls: type) -> bool:
        return any(reader.has(cls) for reader in self._readers)

    def _is_read_back(self, cls: type) -> bool:
        return any(reader.has(cls) for reader in self._readers if reader.resource == self.resource)

    # ------------------------------------------------------------------ comparing with the stored object

    def _write_back(self, written: dict[str, Any], classes: set[type]) -> InstanceBody:
        latest, is_current, baselines, may_be_decoded, reads = self.find_stored(_metadata(written))
        if self.whole_object:
            return InstanceBody(self._compare(written, classes, latest, WriteMode.APPLY))
        if self.status_mode is None:
            self._reject_read_classes(classes)
            if latest is None or is_partial(latest) or may_be_decoded:  # `_compare` cannot see what is lost
                self._reject_decoded_items(written)
            return self._compare(written, classes, latest, WriteMode.MERGE)

        has_empty_conditions = _remove_empty_conditions(written.get("status"))
        baseline = self._baseline_of(written, baselines)
        if baseline is None:
            mode = WriteMode.CHANGES if is_current else WriteMode.MERGE
            patch = self._compare(written, classes, latest, mode, reads=reads)
        else:
            patch = self._compare(written, classes, baseline.state, WriteMode.CHANGES, baseline, reads=reads)
            _reject_unsent_reversals(patch, baseline)
        _note_sent_status(written.get("status"), reads)
        if "status" in written:
            patch.setdefault("status", {})  # a whole instance with an unchanged status is still a valid status patch
        patch.has_empty_conditions = has_empty_conditions
        return patch

    def _baseline_of(self, written: dict[str, Any], baselines: Sequence[Baseline]) -> Baseline | None:
        """Return the read that the body shares the most instances with. Among equals, the first one wins."""
        version = _version_in_instance(written)
        candidates = [one for one in baselines if version in (None, one.read.resource_version)]
        if len(candidates) < 2:
            return next(iter(candidates), None)
        parts = _instance_ids(written)
        return max(candidates, key=lambda one: len(parts & _instance_ids(self.snapshot(one.instance))))

    def _compare(
        self,
        written: dict[str, Any],
        classes: set[type],
        obj: KubeObject | None,
        mode: WriteMode,
        baseline: Baseline | None = None,
        *,
        reads: Sequence[Baseline] = (),
    ) -> InstancePatch:
        """Return the body to send, assuming that the caller's instances were read from `obj`."""
        metadata = _metadata(written)
        stored: Any = write_back.UNKNOWN
        read = None
        if obj is not None:
            stored = obj.to_dict()
            if is_partial(obj):
                stored = dict.fromkeys(written, write_back.UNKNOWN) | stored
            if self._may_be_edited_copy(obj, metadata):
                read = self._round_trip(self.resource, obj, classes)

        stored_status = None if obj is None else stored.get("status")
        status = Position(("status",), written.get("status"), (read or {}).get("status"), stored_status)
        if self.status_mode == "replace":
            unset_defaults.include_defaults(status.written)
            dropped_fields.remove(status, reads, self.snapshot)
        elif self.status_mode == "merge":
            unset_defaults.reject_unsent_removals(status)
            dropped_fields.reject_cleared(status, reads, self.snapshot)

        was_read = read is not None and self._metadata_was_read(written, read)
        guess_key = partial(self._guess_key, is_reconciled=self._is_reconciled(obj))
        uncertain = baseline.uncertain if baseline else ()
        is_callers_read = baseline is not None and read is not None
        replaces = self.status_mode == "replace"
        comparison = WriteBack(was_read, guess_key, self._is_read_back, replaces, uncertain, is_callers_read)
        body = comparison.body(written, read, stored, mode)
        for switch in comparison.switched:
            assert obj is not None
            body = self._without_old_class(body, switch, obj)
        self._complete_owner_references(body, obj)
        if self.status_mode == "merge":
            self._warn_of_kept_fields(status, {switch.path for switch in comparison.switched}, baseline)

        passed_on = comparison.passed_on
        if mode is not WriteMode.CHANGES:
            # A newer value may be our own, which the caller wants to set back.
            return InstancePatch(body, {})
        if self.status_mode == "replace":  # every field counts as given, except for the conditions
            passed_on = {path: value for path, value in passed_on.items() if path == CONDITIONS}
        return InstancePatch(body, passed_on, baseline)

    def _without_old_class(self, body: dict[str, Any], switch: Position, obj: KubeObject) -> dict[str, Any]:
        """Remove the fields of a union's old class. Otherwise the object would still be read as that class."""
        path, _, read, stored = switch
        kept = undeclared(read, stored)
        old = {key: value for key, value in stored.items() if key not in kept and (*path, key) != CONDITIONS}
        new = merge_patch.value_at(body, path)
        if not self.whole_object:
            return merge_patch.with_value(body, path, merge_patch.replacing(old, new))
        for key in sorted(old.keys() - new.keys()):
            if outlives_apply(obj, (*path, key), self.writer.name):
                raise ValueError(
                    f"an apply cannot switch {path_text(path)} to another class, because it cannot remove"
                    f" {path_text((*path, key))}, which it has not set. Call context.edit(resource, name, function, model=…)"
                )
        return body

    def _may_be_edited_copy(self, obj: KubeObject, metadata: Mapping[str, Any]) -> bool:
        """Return False for the apply of a child that the caller builds from scratch, which must be sent as it is."""
        if not self.whole_object or obj.uid == metadata.get("uid"):
            return True
        return self._is_reconciled(obj)

    def _is_reconciled(self, obj: KubeObject | None) -> bool:
        return obj is not None and self._reconciled_object is not None and obj.uid == self._reconciled_object.uid

    @property
    def _reconciled_object(self) -> KubeObject | None:
        return self.reconciled.object if self.reconciled else None

    def _round_trip(self, resource: Resource, obj: KubeObject, classes: set[type]) -> Any:
        """Read an object with a model that contains one of these classes, and encode it again. None if no model can."""
        readers = [reader for reader in self._readers if reader.resource == resource]
        # Several models can contain a class such as `Metadata`. The instances' own model contains all their classes.
        readers.sort(key=lambda reader: sum(map(reader.has, classes)), reverse=True)
        for reader in readers:
            if any(map(reader.has, classes)):
                with suppress(UnfitError):
                    return self.snapshot(reader.read(obj))
        return None

    def _metadata_was_read(self, written: dict[str, Any], read: dict[str, Any]) -> bool:
        """Return whether the body's metadata was read from the object, as opposed to newly constructed.

        In metadata that was read, an empty list of finalizers means that the caller has removed them. In new metadata,
        it is only the default value.
        """
        given_instance = self.reconciled.instance if self.reconciled else None
        metadata = _metadata(written)
        read_metadata = _metadata(read)
        has_same_uid = bool(metadata.get("uid")) and metadata.get("uid") == read_metadata.get("uid")

        if not (isinstance(metadata, EncodedInstance) and isinstance(read_metadata, EncodedInstance)):
            is_given_instance = isinstance(written, EncodedInstance) and written.instance is given_instance
            return is_given_instance or has_same_uid
        if metadata.instance is getattr(given_instance, "metadata", None):
            return metadata.get("name") == read_metadata.get("name")
        # Otherwise it counts as a copy only if it has the model's class and every field that the server sets.
        if not has_same_uid or type(metadata.instance) is not type(read_metadata.instance):
            return False
        return all(metadata.get(key) for key in _SET_BY_SERVER if read_metadata.get(key))

    def _complete_owner_references(self, body: dict[str, Any], obj: KubeObject | None) -> None:
        """Fill in `apiVersion` and other fields that our `OwnerReference` class lacks, from the stored references."""
        for reference in _references(body):
            if "apiVersion" in reference:
                continue
            sources = (source for source in (obj, self._reconciled_object) if source is not None)
            known = (one for source in sources for one in _references(source))
            original = next((one for one in known if one.get("uid") == reference.get("uid")), {})
            reference.update(original | reference)

    # ------------------------------------------------------------------ keys that the class does not name

    def _guess_key(self, encoded: EncodedInstance, key: str, path: Path, *, is_reconciled: bool) -> str:
        """Choose the key for a new field, and note it for the server to confirm if a wrong key could lose a value."""
        chosen = self._choose_key(encoded, key, path, is_reconciled=is_reconciled)
        is_single_word = key == encoded.guessed[key]  # which has only one plausible spelling
        if not is_single_word and encoded[key] is not None:
            self._guessed_keys.append((*path, chosen))
        return chosen

    def _choose_key(self, encoded: EncodedInstance, key: str, path: Path, *, is_reconciled: bool) -> str:
        """Choose the JSON key for an attribute that the stored object lacks. `key` is its name in camelCase.

        The real key may be spelled differently, such as `podIP` for `pod_ip`. We use the spelling of the reconciled
        object, or the spelling of other objects if it can be trusted. Otherwise we keep `key`.

        A spelling with hyphens is never carried to another object, because existing programs rely on getting `key`
        there. It is used only if `is_reconciled` says that the reconciled object itself is being written.
        """
        cls = type(encoded.instance)
        name = encoded.guessed[key]
        attribute = f"{cls.__name__}.{name}"
        spellings_by_reader = {reader: reader.spellings(cls, name) for reader in self._readers}
        spellings = {one for found in spellings_by_reader.values() for one in found}
        if spellings <= {key}:
            return key

        own_spelling = self._reconciled_spellings.get((cls, key))
        if own_spelling and (is_reconciled or "-" not in own_spelling):
            return own_spelling
        portable = {one for one in spellings if "-" not in one}
        sources = [reader.resource for reader, found in spellings_by_reader.items() if found & portable]
        if len(portable) == 1 and all(map(self._has_trusted_spelling, sources)):
            return portable.pop()
        if key not in spellings:
            other = min(spellings)
            mistake = f"a guess at the key of {attribute}, and other objects have {other!r}"
            self._warn((*path, key), f"{mistake}. To fix it, name the key: metadata={{'json': {other!r}}}")
        return key

    def _has_trusted_spelling(self, source: Resource) -> bool:
        """Return whether the spelling in objects of a resource may decide the key in the object that we write."""
        if built_in_kind(source) not in {"", "ConfigMap", "Secret"}:
            return True  # the server enforces the spelling of this built-in kind
        # A typo in one user's object must not spread to other objects of the written or the reconciled resource. If the
        # source is a third resource, the instance was copied from there and keeps its spelling.
        return source not in (self.resource, self.reconciled.resource if self.reconciled else None)

    @cached_property
    def _reconciled_spellings(self) -> Mapping[tuple[type, str], str]:
        """How the reconciled object spells each guessed key, by class and camelCase key. Hyphens count last."""
        found: dict[tuple[type, str], str] = {}
        if self.reconciled is None or self.reconciled.object is None:
            return found
        obj = self.reconciled.object
        for reader in self._readers:
            if reader.resource == self.reconciled.resource:
                read = self._round_trip(reader.resource, obj, {reader.model})
                for attribute, spelling in write_back.spellings(read, obj.to_dict()):
                    if attribute not in found or "-" not in spelling:
                        found[attribute] = spelling
        return found

    # ------------------------------------------------------------------ warnings

    def _warn(self, path: Path, mistake: str) -> None:
        same_as = (self.resource, path[:2], mistake)  # a deeper path may contain the names of objects
        self.writer.warn_once(f"in a write to {self.resource}, {path_text(path)} is {mistake}", same_as)

    def _warn_of_kept_fields(self, status: Position, switched: set[Path], baseline: Baseline | None) -> None:
        kept = [*unset_defaults.kept_fields(status, switched)]
        if kept and baseline:  # a copy of what was read cannot have the fields that this reconcile has written since
            as_read = {*unset_defaults.kept_fields(status._replace(stored=baseline.read.get("status")), switched)}
            kept = [one for one in kept if one in as_read]
        for cls, path in kept:
            self.writer.warn_once(
                f"in a write to {self.resource}, {path_text(('status', *path))} keeps its stored value, because this"
                f" {cls.__name__} leaves it unset. To write the default, pass replace=True. To keep the value without"
                " this warning, patch a dict of only the fields to set",
                (cls, path[-1]),
            )


def _remove_empty_conditions(status: Any) -> bool:
    """Take empty conditions out of a status instance, so that they erase nothing. Return whether they were a list."""
    if not isinstance(status, EncodedInstance) or status.get("conditions"):
        return False
    return isinstance(status.pop("conditions", None), list)


def _note_sent_status(status: Any, reads: Sequence[Baseline]) -> None:
    """Remember which fields a received status has in this patch, so that the next one can tell which were cleared."""
    for read in reads:
        if isinstance(status, EncodedInstance) and status.instance is read.status:
            read.sent_status = status


def _reject_unsent_reversals(patch: InstancePatch, baseline: Baseline) -> None:
    """Raise if an instance has the old value of an edited field. It may be meant to undo the edit, or only be outdated."""
    work.spend(3 * len(patch.passed_on) * len(baseline.edited))
    for path, value in patch.passed_on.items():
        if path != CONDITIONS and not isinstance(value, dict) and baseline.was_edited(path):
            raise ValueError(
                f"this reconcile has edited {path_text(path)}, but the instance has the value from before the edit."
                " To set it back, pass replace=True. To keep it, patch a dict of only the fields to set"
            )


def _instance_ids(encoded: Any) -> set[int]:
    return {id(one.instance) for one in instances_in(encoded)}


def _version_in_instance(written: dict[str, Any]) -> str | None:
    """Return the resourceVersion that an instance brings along, as opposed to one that the caller put into a dict."""
    if isinstance(written, EncodedInstance) or isinstance(_metadata(written), EncodedInstance):
        return _metadata(written).get("resourceVersion") or None
    return None


def _metadata(obj: Mapping[str, Any] | KubeObject) -> dict[str, Any]:
    found = obj.get("metadata")
    return found if isinstance(found, dict) else {}


def _references(obj: Mapping[str, Any] | KubeObject) -> list[dict[str, Any]]:
    found = _metadata(obj).get("ownerReferences")
    return [one for one in found if isinstance(one, dict)] if isinstance(found, list) else []
