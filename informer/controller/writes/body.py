"""From what an author passes to a write to the body that is sent: the encoder's JSON, set against the object that it is for."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, lru_cache
from typing import Any, NamedTuple

from attrs import define, evolve

from informer.controller.writes.encoder import Body, Encoder
from informer.controller.writes.managed_fields import is_partial
from informer.controller.writes.writer import Writer
from informer.core.objects import KubeObject
from informer.core.problems import Path, path_text
from informer.core.resource import Resource, built_in_kind
from informer.models import write_back
from informer.models.encoded import EncodedInstance
from informer.models.reader import Reader, UnfitError
from informer.models.write_back import WriteBack, WriteMode

_log = logging.getLogger("informer.models")

_SET_BY_SERVER = ("uid", "resourceVersion", "creationTimestamp", "generation")
# By resource, the times that the server refuses without six digits of a second.
_MICRO_TIMES: Mapping[tuple[str, str], Sequence[tuple[str, ...]]] = {
    ("coordination.k8s.io", "leases"): [("spec", "acquireTime"), ("spec", "renewTime")],
    ("coordination.k8s.io", "leasecandidates"): [("spec", "pingTime"), ("spec", "renewTime")],
    ("events.k8s.io", "events"): [("eventTime",), ("series", "lastObservedTime")],
    ("", "events"): [("eventTime",), ("series", "lastObservedTime")],
}


class OwnModel(NamedTuple):
    """The object of a run.

    Attributes:
        resource: Its resource.
        object: As the run has last seen it; None if it is withheld.
        reader: That of the controller's model, if it has one.
        instance: The instance of that model which the author's function has got.
    """

    resource: Resource
    object: KubeObject | None
    reader: Reader[Any] | None
    instance: Any


class Target(NamedTuple):
    """The object that a write is for, if it is known. Unless it `is_current`, a write of this process may have changed it."""

    object: KubeObject | None
    is_current: bool = False


@define(eq=False, slots=False)
class BodyMaker:
    """Makes the body of one write.

    Attributes:
        writer: For its client, its informers' models and its warnings.
        own: None in a run without an object.
        resource: What is written.
        applies: It is an apply and no merge patch.
        target: Returns the object that is written, given the `metadata` of the body.
    """

    writer: Writer
    own: OwnModel | None
    resource: Resource
    applies: bool
    target: Callable[[Mapping[str, Any]], Target]

    def plain(self, body: Body) -> dict[str, Any]:
        """Return a deep copy that has only JSON's own types.

        Raises:
            TypeError: A value cannot be written; names the field.
            ValueError: It contains itself.
        """
        encoder = self._encoder(self._warn)
        try:
            written = encoder.plain(body)
            plain = self._written_back(written, encoder.classes) if encoder.classes else dict(written)
        except RecursionError:
            raise ValueError("what is written contains itself, or is nested too deeply") from None
        if self.applies:
            _metadata(plain).pop("managedFields", None)  # the server refuses an apply that has them
        for *parents, last in _MICRO_TIMES.get((self.resource.group, self.resource.plural), ()):
            holder = plain.get(parents[0]) if parents else plain
            if isinstance(holder, dict) and last in holder:
                holder[last] = write_back.micro_time(holder[last])
        return plain

    @cached_property
    def _readers(self) -> list[Reader[Any]]:
        readers = (self.own.reader if self.own else None, *(informer.reader for informer in self.writer.informers()))
        return [reader for reader in dict.fromkeys(readers) if reader is not None]

    def _is_read(self, cls: type) -> bool:
        return any(reader.has(cls) for reader in self._readers)

    def _encoder(self, warn: Callable[[Path, str], None]) -> Encoder:
        return Encoder(self.writer.api, self.applies, self._is_read, bool(self.own and self.own.reader), warn)

    def _warn(self, path: Path, mistake: str) -> None:
        same_as = (self.resource, path[:2], mistake)  # deeper, there may be names of objects
        self.writer.warn_once(f"in a write to {self.resource}, {path_text(path)} is {mistake}", same_as)

    def _warn_of_lost(self, path: Path, fields: str) -> None:
        self.writer.warn_once(
            f"in a write to {self.resource}, {path_text(path)} replaces an item that has {fields}, which its class"
            " does not declare. To keep that, declare it",
            (self.resource, path[:2], "lost"),
        )

    def _written_back(self, written: dict[str, Any], classes: set[type]) -> dict[str, Any]:
        metadata, own = _metadata(written), self.own.object if self.own else None
        target, is_current = self.target(metadata)
        stored: Any = write_back.UNKNOWN
        read = None
        if target is not None:
            stored = (dict.fromkeys(written, write_back.UNKNOWN) if is_partial(target) else {}) | target.to_dict()
            # A child that is made anew for each apply is to have exactly what its body says.
            if not self.applies or target.uid in (metadata.get("uid"), own and own.uid):
                read = self._read(self.resource, target, classes)
        rule = WriteMode.APPLY if self.applies else WriteMode.CHANGES if is_current else WriteMode.MERGE
        was_read = read is not None and self._was_read(written, read)
        plain = WriteBack(was_read, self._guess, self._warn_of_lost).body(written, read, stored, rule)
        for reference in _references(plain):
            if "apiVersion" not in reference:  # an `OwnerReference` has none
                known = [one for obj in (target, own) if obj is not None for one in _references(obj)]
                reference.update(next((one for one in known if one.get("uid") == reference.get("uid")), {}) | reference)
        return plain

    def _read(self, resource: Resource, obj: KubeObject, classes: set[type]) -> Any:
        """Return an object after a trip through the model that has one of these classes; None if there is none."""
        for reader in self._readers:
            if reader.resource == resource and any(map(reader.has, classes)):
                with suppress(UnfitError):
                    return evolve(self._encoder(lambda *_: None), refuses=False).plain(reader.read(obj))
        return None

    def _was_read(self, written: dict[str, Any], read: dict[str, Any]) -> bool:
        """True for the run's own instance, and for metadata that has all which only the server sets."""
        instance, metadata, before = self.own.instance if self.own else None, _metadata(written), _metadata(read)
        if not (isinstance(metadata, EncodedInstance) and isinstance(before, EncodedInstance)):
            is_own = isinstance(written, EncodedInstance) and written.instance is instance
            return is_own or (bool(metadata.get("uid")) and metadata.get("uid") == before.get("uid"))
        if metadata.instance is getattr(instance, "metadata", None):
            return metadata.get("name") == before.get("name")
        has_all = all(metadata.get(key) for key in _SET_BY_SERVER if before.get(key))
        is_alike = type(metadata.instance) is type(before.instance)
        return has_all and is_alike and bool(metadata.get("uid")) and metadata["uid"] == before.get("uid")

    def _guess(self, members: EncodedInstance, key: str, path: Path) -> str:
        """Return the key for an attribute that the object does not have yet. Its neighbours do not decide that."""
        cls, name = type(members.instance), members.guessed[key]
        seen = {reader: reader.spellings(cls, name) for reader in self._readers}
        spellings = {one for found in seen.values() for one in found}
        attribute = f"{cls.__name__}.{name}"
        if spellings <= {key}:
            if not spellings and "_" in name.strip("_"):
                _note_guess(attribute, key)
            return key
        if own := self._own_spellings.get((cls, key)):
            return own
        if len(spellings) == 1 and all(self._decides(reader.resource) for reader, found in seen.items() if found):
            return spellings.pop()
        if key not in spellings:
            other = min(spellings)
            mistake = f"a guess at the key of {attribute}, and other objects have {other!r}"
            self._warn((*path, key), f"{mistake}. To fix it, name the key: metadata={{'json': {other!r}}}")
        return key

    def _decides(self, source: Resource) -> bool:
        """True if the server spells the keys of a resource, or if the instance is a copy from one that has no part in the write."""
        has_schema = built_in_kind(source) not in {"", "ConfigMap", "Secret"}
        return has_schema or source not in (self.resource, self.own.resource if self.own else None)

    @cached_property
    def _own_spellings(self) -> Mapping[tuple[type, str], str]:
        found: dict[tuple[type, str], str] = {}
        for reader in self._readers:
            if self.own and self.own.object is not None and reader.resource == self.own.resource:
                read = self._read(reader.resource, self.own.object, {reader.model})
                found |= write_back.spellings(read, self.own.object.to_dict())
        return found


@lru_cache(1024)
def _note_guess(attribute: str, key: str) -> None:
    _log.info(
        "%s is written as %r, which is a guess: no object has had it. For another key, name it: metadata={'json': …}",
        *(attribute, key),
    )


def _metadata(obj: Mapping[str, Any] | KubeObject) -> dict[str, Any]:
    found = obj.get("metadata")
    return found if isinstance(found, dict) else {}


def _references(obj: Mapping[str, Any] | KubeObject) -> list[dict[str, Any]]:
    found = _metadata(obj).get("ownerReferences")
    return [one for one in found if isinstance(one, dict)] if isinstance(found, list) else []
