"""Describe a write fight: which write keeps being undone, and by which field manager. `History` applies the backoff."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Self

from attrs import frozen

from informer._codec.json_equality import canonical_json
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._core.selectors import name_selector
from informer.controller._writes.managed_fields import Path, is_partial, managers_of


@frozen
class WriteFight:
    """A write that had to be repeated because another program undid it.

    Attributes:
        description: The text for the log. It names fields but never their values, which may be secret.
        spec_of: The uid of the object if the repeated write changed its spec (see `spec_revision`), otherwise empty.
        uid: The uid of the object if the fight is over some of its fields, and empty if it is over its existence.
        fields: The paths of those fields.
    """

    description: str
    spec_of: str = ""
    uid: str = ""
    fields: Sequence[Path] = ()

    def is_only_over(self, uid: str, parents: Sequence[Path]) -> bool:
        """Return whether the fight is over fields of this object that are all at or below the given paths."""
        if self.uid != uid or not self.fields:
            return False
        return all(any(field[: len(parent)] == parent for parent in parents) for field in self.fields)

    @classmethod
    def deleted_again(cls, resource: Resource, key: str) -> Self:
        """Describe an object that someone deleted, so that we had to create it again."""
        hint = _watch_hint(resource, key)
        return cls(f"{resource} {key} is deleted each time; the audit log says by whom. {hint}")

    @classmethod
    def generated_again(cls, resource: Resource, key_pattern: str) -> Self:
        """Describe consecutive reconciles that each create an object from the same body with `generateName`."""
        return cls(
            f"each reconcile creates another {resource} {key_pattern} from the same body. Either something deletes"
            " these objects, or the reconcile function does not check a lister for those that exist already"
        )

    @classmethod
    def created_again(cls, resource: Resource, key: str, found: KubeObject | None) -> Self:
        """Describe an object that someone recreated, so that we had to delete it again."""
        managers = managers_of(found, ()) if found else []
        return cls(f"{resource} {key} is created again{_by(managers)}. {_watch_hint(resource, key)}")

    @classmethod
    def taken_again(cls, resource: Resource, obj: KubeObject, managers: list[str], fields: Sequence[Path]) -> Self:
        """Describe fields that `take_fields_of` removed and that their field managers have set again."""
        text = f"what take_fields_of removes from {resource} {obj.key} is set again{_by(managers)}."
        return cls(f"{text} {_watch_hint(resource, obj.key)}", uid=obj.uid, fields=fields)

    @classmethod
    def field_reverted(
        cls, resource: Resource, body: Mapping[str, Any], before: KubeObject, after: KubeObject, applied_by: str = ""
    ) -> list[Self]:
        """Describe the first field that a repeated write has changed. Return an empty list if it changed none.

        `applied_by` is our field manager in an apply without `shared=True`. If no other manager owned the field, the
        operator is fighting with itself, and the description says how to stop that.
        """
        fields = list(changed_fields(body, before, after))
        if not fields:
            return []
        path = fields[0]
        managers = managers_of(before, path)
        text = f"{field_text(path)!r} of {resource} {after.key} is changed back{_by(managers)}."
        if applied_by and set(managers) <= {applied_by}:
            text += " If several objects or controllers of this operator apply it, pass shared=True."
        spec_of = after.uid if spec_revision(before) != spec_revision(after) else ""
        return [cls(f"{text} {_watch_hint(resource, after.key)}", spec_of, after.uid, fields)]


def spec_revision(obj: KubeObject | QuarantinedObject) -> int:
    """Return `metadata.generation`. For a kind without one, return a hash of everything but metadata and status."""
    if obj.metadata.generation or not isinstance(obj, KubeObject):
        return obj.metadata.generation
    return hash(canonical_json(obj.to_dict() | dict.fromkeys(("apiVersion", "kind", "metadata", "status"))))


def changed_fields(body: Mapping[str, Any], before: KubeObject, after: KubeObject) -> Iterator[Path]:
    """Yield the paths of the fields in a body whose values the write has changed."""
    if before.resource_version == after.resource_version:
        return
    content = {name: value for name, value in body.items() if name not in {"apiVersion", "kind"}}
    for path in _differences(content, before.to_dict(), after.to_dict()):
        if is_partial(before) and path[0] != "metadata":
            yield path[:1]  # a metadata-only cache has no old values, so we cannot tell which nested field changed
        else:
            yield path


def field_text(path: Path) -> str:
    """Format a path in the usual notation, such as `spec.ports[0].name`."""
    return "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in path)[1:]


def _differences(body: Any, before: Any, after: Any, path: Path = ()) -> Iterator[Path]:
    """Yield the paths of the fields in a body at which two states differ."""
    if before == after:
        return
    if isinstance(body, Mapping) and isinstance(after, dict):
        for name, value in body.items():
            old = before.get(name) if isinstance(before, dict) else None
            yield from _differences(value, old, after.get(name), (*path, name))
    elif isinstance(before, list) and isinstance(after, list) and len(before) == len(after):
        for index, (old, new) in enumerate(zip(before, after, strict=True)):
            if old != new:
                yield next(_differences(new, old, new, (*path, index)), (*path, index))
    else:
        yield path


def _by(managers: list[str]) -> str:
    return f" by {' or '.join(map(repr, managers))}" if managers else ""


def _watch_hint(resource: Resource, key: str) -> str:
    """Return a sentence with the kubectl command that shows the fight as it happens."""
    namespace, _, name = key.rpartition("/")
    words = [str(resource) if resource.group else resource.plural, f"--field-selector={name_selector(name)}"]
    if namespace:
        words += ["-n", namespace]
    return f"To see it happen, run: kubectl get {shlex.join(words)} --watch -o yaml --show-managed-fields"
