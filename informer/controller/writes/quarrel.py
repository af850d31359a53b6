"""Finds out why a write had to be repeated: which field was changed back, and by which program."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from typing import Any, Self

from attrs import frozen

from informer.controller.writes.managed_fields import Path, is_partial, managers_of
from informer.controller.writes.merge_patch import encode
from informer.core.objects import KubeObject
from informer.core.quarantined import QuarantinedObject
from informer.core.resource import Resource
from informer.core.selectors import name_selector


@frozen
class Quarrel:
    """A write that was undone.

    Attributes:
        description: For the log. It names fields, and never their values.
        spec_of: The uid of the object, if the write has changed its `revision`.
    """

    description: str
    spec_of: str = ""

    @classmethod
    def deleted_again(cls, resource: Resource, key: str) -> Self:
        """Describe an object that had to be created once more."""
        return cls(f"{resource} {key} is deleted each time; the audit log says by whom. {_watch(resource, key)}")

    @classmethod
    def created_again(cls, resource: Resource, key: str, found: KubeObject | None) -> Self:
        """Describe an object that had to be deleted once more."""
        managers = managers_of(found, ()) if found else []
        return cls(f"{resource} {key} is created again{_by(managers)}. {_watch(resource, key)}")

    @classmethod
    def taken_again(cls, resource: Resource, key: str, managers: list[str]) -> Self:
        """Describe an object whose fields had to be taken from other managers once more."""
        return cls(
            f"what take_fields_of removes from {resource} {key} is set again{_by(managers)}. {_watch(resource, key)}"
        )

    @classmethod
    def find(
        cls, resource: Resource, body: Mapping[str, Any], before: KubeObject, after: KubeObject, applied_by: str = ""
    ) -> list[Self]:
        """Describe the first field that a repeated write has changed, if there is one."""
        path = next(changed_fields(body, before, after), None)
        if path is None:
            return []
        managers = managers_of(before, path)
        text = f"{field_text(path)!r} of {resource} {after.key} is changed back{_by(managers)}."
        if applied_by and set(managers) <= {applied_by}:
            text += " If several objects or controllers of this operator apply it, pass shared=True."
        return [cls(f"{text} {_watch(resource, after.key)}", after.uid if revision(before) != revision(after) else "")]


def revision(obj: KubeObject | QuarantinedObject) -> int:
    """Return the generation, or for a kind without one a hash of what it would count."""
    if obj.metadata.generation or not isinstance(obj, KubeObject):
        return obj.metadata.generation
    return hash(encode(obj.to_dict() | dict.fromkeys(("apiVersion", "kind", "metadata", "status"))))


def changed_fields(body: Mapping[str, Any], before: KubeObject, after: KubeObject) -> Iterator[Path]:
    """Yield the fields of a body that its write has changed."""
    if before.resource_version == after.resource_version:
        return
    content = {name: value for name, value in body.items() if name not in {"apiVersion", "kind"}}
    for path in _changes(content, before.to_dict(), after.to_dict()):
        # Without the old values, every field looks changed.
        yield path[:1] if is_partial(before) and path[0] != "metadata" else path


def field_text(path: Path) -> str:
    """Return a path as people write it: `spec.ports[0].name`."""
    return "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in path)[1:]


def _changes(body: Any, before: Any, after: Any, path: Path = ()) -> Iterator[Path]:
    """Yield the fields of a body in which two states differ."""
    if before == after:
        return
    if isinstance(body, Mapping) and isinstance(after, dict):
        for name, value in body.items():
            old = before.get(name) if isinstance(before, dict) else None
            yield from _changes(value, old, after.get(name), (*path, name))
    elif isinstance(before, list) and isinstance(after, list) and len(before) == len(after):
        for index, (old, new) in enumerate(zip(before, after, strict=True)):
            if old != new:
                yield next(_changes(new, old, new, (*path, index)), (*path, index))
    else:
        yield path


def _by(managers: list[str]) -> str:
    return f" by {' or '.join(map(repr, managers))}" if managers else ""


def _watch(resource: Resource, key: str) -> str:
    namespace, _, name = key.rpartition("/")
    words = [str(resource) if resource.group else resource.plural, f"--field-selector={name_selector(name)}"]
    words += ["-n", namespace] if namespace else []
    return f"To see it happen, run: kubectl get {shlex.join(words)} --watch -o yaml --show-managed-fields"
