"""`Reader`: from an object to an instance of a model, or to the problems that keep it from being one."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from typing import Any, Generic, TypeVar, get_origin

import msgspec

from informer.core.objects import KubeObject
from informer.core.problems import Problem
from informer.core.resource import Resource, built_in_kind
from informer.models.classes import is_generated
from informer.models.hints import Shapes
from informer.models.pydantic_models import Pydantic
from informer.models.pydantic_schemas import classes_in
from informer.models.shapes import Class

T = TypeVar("T")


class UnfitError(ValueError):
    """An object does not fit its model. The message has no value in it, since that may be a Secret's."""

    def __init__(self, model: str, problems: Sequence[Problem]) -> None:
        super().__init__(f"it does not fit {model} at {problems[0].path_text or 'its root'}")
        self.model = model
        self.problems = problems


class ModelledObject(KubeObject, gc=False, frozen=True, eq=False):
    """What the cache of an informer with a model keeps: the object for controllers, and its instance for readers."""

    instance: Any = None

    def __reduce__(self) -> tuple[Any, tuple[object, ...]]:
        return KubeObject, super().__reduce__()[1]


class Reader(Generic[T]):
    """Reads the objects of one resource into one model. Called as a `decode`, it returns a `ModelledObject`.

    Attributes:
        model: The class.
        name: The model's.
        resource: That of the objects.

    Raises:
        TypeError: The model cannot work; names the attribute.
        ValueError: It needs more than the metadata, and `metadata_only` says that the objects have no more.
    """

    def __init__(self, model: type[T], resource: Resource, *, metadata_only: bool = False) -> None:
        self._shortcut: Callable[[bytes], T] | None = None
        self._shapes = Shapes(self._forget_shortcut)
        self._shape = shape = self._shapes.of_model(model)
        self.model: type = get_origin(model) or model
        self.name: str = model.__name__
        self.resource = resource
        self._classes = {cls for cls, _ in self._shapes.classes}
        self._classes.update(*(classes_in(one.cls) for one in self._shapes.of_pydantic.values()))
        if isinstance(shape, Class):
            keys = [member.key for member in shape.members]
            required = [one.key for one in shape.members if one.must_be_there]
        else:
            assert isinstance(shape, Pydantic)
            keys = [*shape.place.members]
            required = [str(one.read_at[0][0]) for one in classes_in(shape.cls)[self.model] if one.required]
        if metadata_only and (others := sorted({*required} - {"apiVersion", "kind", "metadata"})):
            raise ValueError(
                f"{self.name} needs {others[0]}, and with metadata_only=True the objects have only metadata"
            )
        # Items of a built-in kind lack these in a LIST (kubernetes#3030). The clients' own classes have None there.
        known = {"apiVersion": resource.api_version, "kind": resource.kind or built_in_kind(resource)}
        head = {key: value for key, value in known.items() if value and key in keys and not is_generated(model)}
        self._head, self._metadata_only = json.dumps(head)[1:-1].encode(), metadata_only

    def __call__(self, obj: KubeObject) -> ModelledObject:
        """Return the object together with its instance; raises as `read`."""
        return ModelledObject(obj.raw, obj.name, obj.namespace, obj.uid, obj.resource_version, None, self.read(obj))

    def read(self, obj: KubeObject) -> T:
        """Return a new instance.

        Raises:
            UnfitError: The object does not fit.
        """
        raw = obj.raw
        if (
            self._head
        ):  # of two equal keys the later one counts: the object's own, unless that says PartialObjectMetadata
            own = raw.strip()[1:-1]
            raw = b"{%b,%b}" % ((own, self._head) if self._metadata_only else (self._head, own))
        if isinstance(self._shape, Class):
            shortcut = self._shortcut or self._make_shortcut()
            try:
                return shortcut(raw)
            except Exception:  # noqa: BLE001, S110 - the shape tells what it is
                pass
        problems: list[Problem] = []
        instance: T = self._shape.read(raw, (), problems)
        if problems:
            raise UnfitError(self.name, problems)
        return instance

    def has(self, cls: type) -> bool:
        """True for a class that is a part of the model."""
        return cls in self._classes

    def spellings(self, cls: type, attribute: str) -> set[str]:
        """Return the keys under which objects have had an attribute."""
        shapes = (shape for (one, _), shape in self._shapes.classes.items() if one is cls) if self.has(cls) else ()
        return {
            key for shape in shapes for one in shape.members if one.declared.name == attribute for key in one.spellings
        }

    def _make_shortcut(self) -> Callable[[bytes], T]:
        hint, make = self._shape.mirror({})
        assert make is not None
        decode = msgspec.json.Decoder(hint).decode
        self._shortcut = lambda raw: make(decode(raw))
        return self._shortcut

    def _forget_shortcut(self) -> None:
        self._shortcut = None
