"""`Reader`: turn an object into an instance of a model, or into the list of fields that make it invalid.

1. Reject an object that could block the event loop by its nesting or its hashes (`_enforce_limits`).
2. Add `apiVersion` and `kind` if the model declares them, because list items may lack them (`_with_type_meta`).
3. Try the fast path, which is generated on first use and again whenever the slow path has learned a new key.
4. If the fast path raises, read the object with the model's shape, which has the final word and names the problems.

A small object skips step 1. For any other, steps 3 and 4 each have a budget (`work`).
"""

import json
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import cached_property, lru_cache
from typing import Any, get_origin

import msgspec

from informer._codec import brackets, fields
from informer._core import work_limits
from informer._core.invalid.problems import Problem, first_findings
from informer._core.objects import KubeObject
from informer._core.redaction.constant_reasons import constant
from informer._core.resource import Resource, built_in_kind
from informer._core.work_budget import OverBudgetError
from informer._models import work
from informer._models.introspection.classes import is_generated
from informer._models.read import collisions
from informer._models.reasons.expected import LazyProblem
from informer._models.shapes.base import Shape
from informer._models.values import leaves
lazy from informer._models.builders.class_shape import ClassShape
lazy from informer._models.builders.hints import ShapeBuilder
lazy from informer._models.pydantic.models import PydanticShape
lazy from informer._models.pydantic.schemas import classes_in
lazy from informer._models.read.model_walk import is_recursive
lazy from informer._models.read.secret_fields import SecretFields

_METADATA_ONLY_KEYS = frozenset({"apiVersion", "kind", "metadata"})

# Each nested object may be tried with every class of a union, and each level of a recursive class scans its JSON again.
_MAX_NESTED_OBJECTS = 100_000
_SMALL_BYTES = 10_000
LARGE_BYTES = 300_000  # a smaller object has no room for that many `{},`
_MAX_DEPTH_IF_LARGE = 64
TOO_MANY_OBJECTS = constant("has more than 100,000 nested objects outside metadata, which is the limit for decoding")
_COLLISIONS = constant(
    "has too many entries, or too many of the same hash, in sets or maps of other types than strings"
)
_TOO_MUCH_WORK = constant("has too many or too deeply nested values for the model's unions or recursive classes")
_TOO_DEEP = constant(
    "has more than 300 kB and more than 64 levels of nesting, which is the limit for a recursive model"
)


class UnfitError(ValueError):
    """An object is invalid for its model. The message quotes no value, because the object may be a Secret.

    Attributes:
        model: The name of the model.
        problems: One entry for each invalid field.
    """

    def __init__(self, model: str, problems: Sequence[Problem]) -> None:
        super().__init__(f"it does not fit {model} at {problems[0].path_text or 'its root'}")
        self.model = model
        self.problems = problems


class ModelledObject(KubeObject, gc=False, frozen=True, eq=False):
    """The cache entry of an informer that has a model.

    Listers and handlers receive `instance`. Controllers also need the object's JSON, to compare their writes with it.
    """

    instance: Any = None

    def __reduce__(self) -> tuple[Any, tuple[object, ...]]:
        # Pickle it as a plain KubeObject, because the user's class may not be picklable.
        return KubeObject, super().__reduce__()[1]


class Reader[T]:
    """Reads the objects of one resource into one model. An informer calls it as its `decode` function.

    Args:
        model: The user's class, which may have type arguments.
        resource: The resource of the objects.
        metadata_only: The objects are `PartialObjectMetadata`.

    Attributes:
        hint: The class as it was given, with any type arguments.
        model: The class, without type arguments.
        name: The name of the class, for messages.
        resource: The resource of the objects.

    Raises:
        TypeError: No object could be read into the model. The message names the attribute.
        ValueError: `metadata_only` is set, but a field outside `metadata` is required, or has a default other than None.
    """

    def __init__(self, model: type[T], resource: Resource, *, metadata_only: bool = False) -> None:
        self._fast_path: Callable[[bytes], T] | None = None
        self._shapes = ShapeBuilder(self._invalidate_fast_path)
        self._shape = self._shapes.of_model(model)
        self.hint: type = model
        self.model: type = get_origin(model) or model
        self.name: str = model.__name__
        self.resource = resource

        self._classes = {cls for cls, _ in self._shapes.classes}
        for shape in self._shapes.pydantic_classes.values():
            self._classes.update(classes_in(shape.hint))

        keys, required_keys = _top_level_keys(self._shape, self.model)
        if metadata_only:
            self._require_only_metadata(required_keys)
            self._refuse_defaults_outside_metadata()
        self._metadata_only = metadata_only
        # A few bytes can use up the budget of a recursive pydantic class, so a list of those must share one.
        nested = [shape for shape in self._shapes.pydantic_classes.values() if shape is not self._shape]
        self._max_unlimited_bytes = 0 if any(shape.is_recursive for shape in nested) else _SMALL_BYTES
        # A client's own class keeps None for a missing kind, as it does when the client reads a list.
        self._type_meta = b"" if is_generated(model) else _type_meta(resource, keys)

    def _require_only_metadata(self, required_keys: Collection[str]) -> None:
        unavailable = {*required_keys} - _METADATA_ONLY_KEYS
        if unavailable:
            raise ValueError(
                f"{self.name} requires the field {min(unavailable)!r}, but with metadata_only=True the objects contain"
                " only metadata; remove metadata_only=True, or remove the field from the model"
            )

    def _refuse_defaults_outside_metadata(self) -> None:
        """Refuse a default that would pass for the stored value. None says that the value is not there."""
        if isinstance(self._shape, ClassShape):
            with_default = [one.attribute for one in self._shape.fields if one.attribute.default is not None]
            outside = [one.name for one in with_default if one.key not in _METADATA_ONLY_KEYS]
        else:
            outside = [
                one.name
                for one in classes_in(self.hint)[self.model]
                # An attribute can have several keys, and any one is enough.
                if one.has_default_value and _METADATA_ONLY_KEYS.isdisjoint(path[0] for path in one.read_at)
            ]
        if outside:
            raise ValueError(
                f"{self.name}.{outside[0]} has a default, which with metadata_only=True every object would get instead"
                " of its stored value; remove metadata_only=True, or remove the field from the model"
            )

    def __call__(self, obj: KubeObject) -> ModelledObject:
        """Return the object together with its instance.

        Raises:
            UnfitError: The object is invalid for the model.
        """
        return ModelledObject(obj.raw, obj.name, obj.namespace, obj.uid, obj.resource_version, None, self.read(obj))

    def read(self, obj: KubeObject) -> T:
        """Return a new instance of the model.

        Raises:
            UnfitError: The object is invalid for the model.
        """
        raw = self._with_type_meta(obj.raw) if self._type_meta else obj.raw
        is_limited = len(raw) > self._max_unlimited_bytes
        if isinstance(self._shape, ClassShape) and not is_limited:
            fast_path = self._fast_path or self._generate_fast_path()
            try:
                return fast_path(raw)
            except Exception:  # noqa: BLE001, S110 - the slow path decides whether the object is invalid
                pass
        found: list[LazyProblem] = []
        try:
            instance: T = self._read_limited(raw, found) if is_limited else self._shape.read(raw, (), found)
        except OverBudgetError:
            raise self._refusal(_TOO_MUCH_WORK) from None
        if found:
            problems = [build() for build in first_findings(found)]
            raise UnfitError(self.name, self.secret_fields.hide(problems, raw) if self.secret_fields else problems)
        return instance

    def _read_limited(self, raw: bytes, found: list[LazyProblem]) -> Any:
        self._enforce_limits(raw)
        if not isinstance(self._shape, ClassShape):  # a pydantic shape has a fast path and a budget of its own
            return self._shape.read(raw, (), found)
        fast_path = self._fast_path or self._generate_fast_path()
        with suppress(Exception), work.limited(raw, share=work_limits.FAST_PATH_SHARE):
            return fast_path(raw)
        with work.limited(raw):
            return self._shape.read(raw, (), found)

    def _enforce_limits(self, raw: bytes) -> None:
        if len(raw) > LARGE_BYTES:
            if self._is_recursive and brackets.deeper_than(_MAX_DEPTH_IF_LARGE, raw):
                raise self._refusal(_TOO_DEEP)
            if has_too_many_objects(raw):
                raise self._refusal(TOO_MANY_OBJECTS)
        if self._can_collide:
            with work.limited(raw):
                if collisions.has_collisions(self._shape, raw):
                    raise self._refusal(_COLLISIONS)

    def _refusal(self, reason: str) -> UnfitError:
        return UnfitError(self.name, [Problem((), "", reason)])

    @cached_property
    def _can_collide(self) -> bool:
        return collisions.can_collide(self._shape)

    @cached_property
    def _is_recursive(self) -> bool:
        return is_recursive(self._shape)

    @cached_property
    def secret_fields(self) -> SecretFields | None:
        """The fields whose values no problem may quote, or None if the model has none."""
        return SecretFields.of(self._shape)

    def has(self, cls: type) -> bool:
        """Return whether a class is the model itself or is nested in it."""
        return cls in self._classes

    def spellings(self, cls: type, attribute: str) -> set[str]:
        """Return the first few keys under which objects have had an attribute, unless pydantic reads its class."""
        keys: set[str] = set()
        for (shape_cls, _), shape in self._shapes.classes.items():  # a generic class has several shapes
            if shape_cls is cls:
                keys.update(*(field.seen_keys for field in shape.fields if field.attribute.name == attribute))
        return keys

    def _with_type_meta(self, raw: bytes) -> bytes:
        """Splice `apiVersion` and `kind` into the JSON. If a key then occurs twice, decoders use the later value."""
        own_fields = raw.strip()[1:-1]
        if self._metadata_only:
            return b"{%b,%b}" % (own_fields, self._type_meta)  # overrides the kind PartialObjectMetadata
        return b"{%b,%b}" % (self._type_meta, own_fields)

    def _generate_fast_path(self) -> Callable[[bytes], T]:
        decoded_as, convert = self._shape.fast_path({})
        assert convert is not None
        decode = msgspec.json.Decoder(decoded_as, dec_hook=leaves.decode_hook).decode
        self._fast_path = lambda raw: convert(decode(raw))
        return self._fast_path

    def _invalidate_fast_path(self) -> None:
        self._fast_path = None


@lru_cache(64)
def trial_reader(resource: Resource, model: type) -> Reader[Any]:
    """Return a reader for objects that the caller never sees. The usual one would pass their spellings to later writes."""
    return Reader(model, resource)


def has_too_many_objects(raw: bytes) -> bool:
    """Return whether an object exceeds the limit. `metadata` is exempt, because `managedFields` has a `{}` per field."""
    if raw.count(b"{") <= _MAX_NESTED_OBJECTS:
        return False
    exempt = brackets.count_objects(fields.value_at(raw, ("metadata",)) or b"") + 1  # and the object itself
    return brackets.count_objects(raw) - exempt > _MAX_NESTED_OBJECTS


def _top_level_keys(shape: Shape, model: type) -> tuple[list[str], list[str]]:
    """Return the top-level keys that a model declares, and those of them that it requires."""
    if isinstance(shape, ClassShape):
        required = [field.attribute.key for field in shape.fields if field.must_be_present]
        return [field.attribute.key for field in shape.fields], required
    assert isinstance(shape, PydanticShape)
    required = [str(field.read_at[0][0]) for field in classes_in(shape.hint)[model] if field.required]
    return [*shape.root.fields], required


def _type_meta(resource: Resource, declared_keys: Collection[str]) -> bytes:
    """Return `apiVersion` and `kind` as JSON without the braces, as far as they are known and the model declares them.

    The API server omits both from the items in a list of a built-in kind (kubernetes#3030).
    """
    known = {"apiVersion": resource.api_version, "kind": resource.kind or built_in_kind(resource)}
    wanted = {key: value for key, value in known.items() if value and key in declared_keys}
    return json.dumps(wanted)[1:-1].encode()
