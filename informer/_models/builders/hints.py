"""Build the shape for a type hint, or raise a TypeError that says why no object could be read into it.

`ShapeBuilder._of` looks at the outermost part of a hint and recurses:

1. Wrappers are removed: type variables and qualifiers (`unwrap`), aliases (`_alias`), and `Annotated`, whose
   `msgspec.Meta` constraints are passed down. A declaration that nothing would enforce is refused (`declarations`).
2. A union, a leaf type, a class, a map or a list gets the shape of that kind.
3. Everything else is left to msgspec (`_plain`): scalars, enums, literals and fixed tuples.

Classes and aliases may contain themselves, so each is registered before its contents are visited.
"""

import collections.abc
import sys
import typing
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from functools import partial
from typing import Annotated, Any, Literal, TypeAliasType, Union, get_args, get_origin

import msgspec
from attrs import Factory, define, evolve, frozen

from informer._models.builders.class_shape import ClassShape
from informer._models.builders.converters import Converted
from informer._models.builders.keys import Field, KeyMatcher
from informer._models.builders.label_selector import LabelSelector, SelectorShape
from informer._models.builders.unions import TaggedUnion, UntaggedUnion, alternatives
from informer._models.introspection import classes, declarations
from informer._models.introspection.classes import Attribute
from informer._models.introspection.declarations import UnenforcedError
from informer._models.introspection.quantity_fields import QuantityText, decode_quantity_text
from informer._models.introspection.type_variables import Bindings, bindings_by_class, type_arguments, unwrap
from informer._models.pydantic.models import PydanticShape, is_handled_by_pydantic, is_pydantic
from informer._models.reasons.expected import LIST, OBJECT, UNSPECIFIED, any_of, of_hint
from informer._models.reasons.spelling import warn_of_timedelta
from informer._models.shapes.base import (
    Collection,
    Deferred,
    Leaf,
    LeafKeyedMap,
    Nullable,
    Plain,
    PlainWithTimes,
    Shape,
    without_null,
)
from informer._models.values import leaves
from informer._models.values.duration import Duration

type _Constraints = tuple[msgspec.Meta, ...]

# The container that is created for each collection hint.
_ARRAYS: Mapping[object, type] = {
    list: list,
    collections.abc.Collection: list,
    collections.abc.Iterable: list,
    collections.abc.MutableSequence: list,
    collections.abc.Sequence: list,
    set: set,
    collections.abc.MutableSet: set,
    collections.abc.Set: set,
    collections.deque: collections.deque,
    frozenset: frozenset,
    tuple: tuple,
}
_MAPS: Mapping[object, type] = {
    dict: dict,
    collections.abc.Mapping: dict,
    collections.abc.MutableMapping: dict,
    collections.OrderedDict: collections.OrderedDict,
    frozendict: frozendict,
}
_CLASSES_READ_BY_MSGSPEC = (msgspec.inspect.NamedTupleType, msgspec.inspect.StructType, msgspec.inspect.TypedDictType)
_MAX_ALIAS_DEPTH = 50


@frozen
class _Site:
    """Where a hint was written.

    Attributes:
        name: `Class.attribute`, for messages.
        bindings: The types that type variables and `Self` stand for.
        in_struct: The class is a msgspec Struct, so a `timedelta` is in msgspec's format and not in Go's.
        module: The module in which quoted names are resolved.
        in_pydantic_dataclass: The constructor of the class applies pydantic's constraints and validators.
    """

    name: str
    bindings: Bindings = Factory(dict)
    in_struct: bool = False
    module: str = ""
    in_pydantic_dataclass: bool = False

    def error(self, reason: str) -> TypeError:
        return TypeError(f"{self.name} cannot be read from JSON: {reason}")

    def refuse_pydantic_metadata(self, hint: Any) -> None:
        if not self.in_pydantic_dataclass:
            declarations.refuse_pydantic_metadata(self.name, hint)

    def refuse_constraints(self, constraints: _Constraints, hint: Any) -> None:
        if constraints:
            fix = "check the value in a validator, or in the __post_init__ of a dataclass or a Struct"
            raise UnenforcedError(self.name, f"msgspec.Meta on {getattr(hint, '__name__', hint)}", fix)


@define(eq=False)
class ShapeBuilder:
    """Builds and keeps the shapes of one model.

    Attributes:
        invalidate_fast_path: Called when the shape of a class has learned a new key.
        classes: The shape of each class that we read ourselves, by class and type arguments.
        pydantic_classes: The shape of each class that pydantic reads, by hint.
    """

    invalidate_fast_path: Callable[[], None]
    classes: dict[tuple[type, tuple[Any, ...]], ClassShape] = Factory(dict)
    pydantic_classes: dict[object, PydanticShape] = Factory(dict)
    _aliases_in_progress: dict[object, Deferred] = Factory(dict)
    # A class that was defined inside a function is not in its module, but the hints of nested classes may name it.
    _classes_by_name: dict[str, type] = Factory(dict)

    def of_model(self, model: object) -> Shape:
        """Return the shape of a whole object.

        Raises:
            TypeError: `model` is not a supported class, or has an attribute that cannot be read from JSON.
        """
        cls: Any = get_origin(model) or model
        if not _is_model_class(cls):
            given = getattr(model, "__qualname__", None) or f"a {type(model).__name__}"
            raise TypeError(
                "model must be an attrs class, a dataclass, a msgspec Struct, a pydantic 2 model or a class of a"
                f" Kubernetes client, not {given}; to use a function, pass it as decode= to an informer or a scan"
                + (". To read objects like dicts, omit model=" if cls is dict else "")
            )
        return self._of(model, _Site(cls.__name__))

    def _of(self, hint: Any, site: _Site, constraints: _Constraints = ()) -> Shape:
        hint = unwrap(hint, site.bindings)
        origin = get_origin(hint) or hint
        arguments = get_args(hint)

        if declarations.is_json_value(hint):
            return self._of(Any, site, constraints)
        if isinstance(origin, TypeAliasType):
            return self._alias(origin, type_arguments(hint, site.bindings), site, constraints)
        if isinstance(hint, typing.ForwardRef):
            # `typing` leaves the inner name of a recursive alias unresolved, as in `Json = int | list["Json"]`.
            name = hint.__forward_arg__
            return self._recursive((site.module, name), name, partial(classes.resolve, name), site, constraints)
        if origin is Annotated:
            site.refuse_pydantic_metadata(hint)
            added = filter(declarations.is_msgspec_constraint, arguments)
            return self._of(arguments[0], site, (*constraints, *added))

        if origin is Union:
            return self._union(arguments, site, constraints)
        # attrs and dataclasses have no format of their own for a timedelta, so Go's applies.
        is_go_duration = hint is timedelta and not site.in_struct
        if leaf := leaves.find(Duration if is_go_duration else hint):
            site.refuse_constraints(constraints, hint)
            return Leaf(of_hint(leaf.cls), hint, leaf)
        if hint is QuantityText:
            # The fast path accepts only a string, so built-in kinds pay nothing. A number takes the slow path.
            return Plain(of_hint(str), str, decode_quantity_text)
        if _is_model_class(origin):
            site.refuse_constraints(constraints, hint)
            if issubclass(origin, LabelSelector):
                return SelectorShape(OBJECT, origin)
            return self._class(origin, type_arguments(hint, site.bindings))
        if origin in _MAPS:
            return self._map(_MAPS[origin], arguments, site, constraints)
        if origin in _ARRAYS and not _is_fixed_tuple(hint):
            return self._array(_ARRAYS[origin], arguments, site, constraints)

        plain = self._plain(hint, site, constraints)
        accepts_null = plain.hint is Any or None in arguments  # the second is `Literal["a", None]`
        return Nullable(plain.expected, plain) if accepts_null else plain

    # ------------------------------------------------------------------ aliases

    def _alias(self, alias: Any, arguments: tuple[Any, ...], site: _Site, constraints: _Constraints) -> Shape:
        """Return the shape of an alias that was made with the `type` statement."""
        own_names = {named.__name__: named for named in (alias, *alias.__type_params__)}

        def resolve(scope: dict[str, Any]) -> Any:
            return classes.resolve(alias.__value__, scope | own_names)

        bindings = dict(zip(alias.__type_params__, arguments, strict=False))
        inside = evolve(site, bindings=bindings, module=alias.__module__)
        return self._recursive((alias, arguments), alias.__name__, resolve, inside, constraints)

    def _recursive(
        self,
        identity: object,
        name: str,
        resolve: Callable[[dict[str, Any]], Any],
        site: _Site,
        constraints: _Constraints,
    ) -> Shape:
        """Return the shape of an alias that may contain itself. `resolve` evaluates it with the given names."""
        if identity in self._aliases_in_progress:
            return self._aliases_in_progress[identity]
        if len(self._aliases_in_progress) > _MAX_ALIAS_DEPTH:  # `type Deep[T] = T | Deep[list[T]]` never ends
            raise site.error(f"the recursive type alias {name} must use the same type arguments at each level")
        try:
            value = resolve({**self._classes_by_name, **getattr(sys.modules.get(site.module), "__dict__", {})})
        except Exception as error:  # noqa: BLE001 - a hint can be any expression
            raise site.error(f"{name} cannot be resolved: {error}") from None

        deferred = Deferred(UNSPECIFIED)
        self._aliases_in_progress[identity] = deferred
        try:
            shape = self._of(value, site, constraints)
        finally:
            del self._aliases_in_progress[identity]
        if deferred in alternatives(shape):  # reading `Loop = int | Loop` would recurse without consuming any JSON
            raise site.error(f"the type alias {name} may refer to itself only inside a container, such as a list")
        deferred.target = shape
        deferred.expected = shape.expected
        return shape

    # ------------------------------------------------------------------ collections and scalars

    def _array(self, container: type, arguments: Sequence[Any], site: _Site, constraints: _Constraints) -> Shape:
        item_hint = arguments[0] if arguments else Any
        item = self._of(item_hint, site)
        if container in {set, frozenset} and _is_unhashable(unwrap(item_hint, site.bindings)):
            raise site.error("the items of a set must be hashable; use a list, or a hashable item type")
        try:
            return Collection(LIST, item, container, None, constraints)
        except TypeError as error:  # a constraint that does not apply to lists
            raise site.error(_explain_refusal(error, container)) from None

    def _map(self, container: type, arguments: Sequence[Any], site: _Site, constraints: _Constraints) -> Shape:
        key_hint, value_hint = arguments or (str, Any)
        key = without_null(self._of(key_hint, site))
        # As a key, a plain timedelta is in msgspec's format and not in Go's.
        if isinstance(key, Leaf) and key.hint is not timedelta:
            with_string_keys = self._map(container, (str, value_hint), site, constraints)
            assert isinstance(with_string_keys, Collection)
            return LeafKeyedMap(OBJECT, with_string_keys, key.leaf)
        if not isinstance(key, Plain):
            # Keys are decoded by msgspec, so it must be able to read the hint as a whole, such as `int | str`.
            key = self._plain(unwrap(key_hint, site.bindings), site, ())
        value = self._of(value_hint, site)
        try:
            return Collection(OBJECT, value, container, key.hint, constraints)
        except TypeError as error:  # a key type or a constraint that msgspec does not support in a map
            raise site.error(_explain_refusal(error, container)) from None

    def _plain(self, hint: Any, site: _Site, constraints: _Constraints) -> Plain:
        """Return the shape of a hint that msgspec decodes as a whole."""
        if hint is object:
            hint = Any
        elif hint is typing.LiteralString:
            hint = str
        elif hint is timedelta:
            warn_of_timedelta(site.name)
        elif hint is datetime and all(constraint.tz is None for constraint in constraints):
            constraints = (*constraints, msgspec.Meta(tz=True))  # Go rejects a timestamp without a time zone

        constrained: Any = Annotated[(hint, *constraints)] if constraints else hint
        try:
            decode = msgspec.json.Decoder(constrained, dec_hook=leaves.decode_hook).decode
            if hint not in {str, int, bool, Any}:  # inspecting a type is slow, and most attributes have one of these
                self._require_plain(hint, site)
        except UnenforcedError:
            raise
        except (TypeError, NameError) as error:
            raise site.error(str(error)) from None
        shape = PlainWithTimes if _is_tuple_with_times(hint) else Plain
        return shape(of_hint(hint), constrained, decode)

    def _require_plain(self, hint: Any, site: _Site) -> None:
        """Raise TypeError if a hint contains a class that msgspec cannot read, or would not read by our rules."""
        site.refuse_pydantic_metadata(hint)
        for info in _nested_types(msgspec.inspect.type_info(hint), set()):
            if isinstance(info, _CLASSES_READ_BY_MSGSPEC):
                cls = get_origin(info.cls) or info.cls
                classes.refuse_extra_items(cls)
                for field in info.fields:
                    site.refuse_pydantic_metadata(classes.hint_and_owner(cls, field.name, {})[0])
            if isinstance(info, msgspec.inspect.DataclassType):
                raise TypeError(
                    f"{info.cls.__name__} cannot be used inside a tuple or as a dict key; use a list or a class instead"
                )
            if isinstance(info, msgspec.inspect.CustomType) and not leaves.find(info.cls):
                raise TypeError(
                    f"{info.cls.__name__} is neither a model class nor a JSON type. If it is your own class,"
                    " decorate it with @attrs.frozen or @dataclass"
                )

    # ------------------------------------------------------------------ unions

    def _union(self, arguments: Sequence[Any], site: _Site, constraints: _Constraints) -> Shape:
        # UNSET is msgspec's default for an absent field, and never occurs in JSON.
        hints = [hint for hint in arguments if hint not in {type(None), msgspec.UnsetType}]
        branches = [self._of(hint, site, constraints) for hint in hints]
        accepts_null = type(None) in arguments or any(branch.nullable for branch in branches)
        # An alias may have nested another union in this one, and its tags count here too.
        branches = [*dict.fromkeys(inner for branch in branches for inner in alternatives(branch))]

        objects = [branch for branch in branches if "object" in branch.expected.types]
        tagged = self._tagged_union(objects, site)
        if tagged is not None:
            branches = [*(branch for branch in branches if branch not in objects), tagged]
        branches.sort(key=_is_catch_all)  # these go last, or `str | Duration` would never yield a Duration

        if len(branches) == 1:
            shape = branches[0]
        else:
            shape = UntaggedUnion(any_of(branch.expected for branch in branches), branches)
        return Nullable(shape.expected, shape) if accepts_null else shape

    def _tagged_union(self, branches: Sequence[Shape], site: _Site) -> Shape | None:
        """Return a tagged union if all branches have a `Literal` field with the same key and no value in common."""
        shapes = [branch for branch in branches if isinstance(branch, ClassShape)]
        if len(branches) < 2 or len(shapes) < len(branches):
            return None
        literals = [_literal_fields(shape) for shape in shapes]
        for key in literals[0]:
            if not all(key in fields for fields in literals):
                continue
            tags = [(tag, branch) for branch, fields in zip(shapes, literals, strict=True) for tag in fields[key]]
            by_tag = dict(tags)
            if len(by_tag) == len(tags):
                return TaggedUnion(OBJECT, key, self._plain(Literal[tuple(by_tag)], site, ()), by_tag)
        return None

    # ------------------------------------------------------------------ classes

    def _class(self, cls: Any, arguments: tuple[Any, ...]) -> Shape:
        """Return the shape of a class, and decide whether we or pydantic read it."""
        if (cls, arguments) in self.classes:
            return self.classes[cls, arguments]
        if not is_pydantic(cls):
            return self._class_shape(cls, arguments)
        if classes.is_generated(cls):  # the official client's classes are pydantic models, but are too strict
            return self._class_shape(cls, arguments)

        hint = cls[arguments] if arguments else cls
        if hint in self.pydantic_classes:
            return self.pydantic_classes[hint]
        if not is_handled_by_pydantic(cls):
            # A simple pydantic dataclass is read like any dataclass, unless it has a type that only pydantic knows.
            shape = self._if_readable(partial(self._class_shape, cls, arguments), passing_on=())
            if shape is not None:
                return shape
        self.pydantic_classes[hint] = PydanticShape.of(hint)
        return self.pydantic_classes[hint]

    def _if_readable(self, build: Callable[[], Shape], *, passing_on: tuple[type[TypeError], ...]) -> Shape | None:
        """Build a shape. If that raises any other TypeError, forget the half-built classes and return None."""
        classes_before = dict(self.classes)
        try:
            return build()
        except passing_on:
            raise
        except TypeError:
            self.classes = classes_before
            return None

    def _class_shape(self, cls: Any, arguments: tuple[Any, ...]) -> ClassShape:
        self._classes_by_name[cls.__name__] = cls
        description = classes.describe(cls, self._classes_by_name)
        fields: list[Field] = []
        matcher = None if classes.is_generated(cls) else KeyMatcher(cls.__name__, fields, self.invalidate_fast_path)
        shape = ClassShape(OBJECT, description.construct, fields, matcher)
        self.classes[cls, arguments] = shape

        bindings = bindings_by_class(cls, arguments)
        self_binding = {typing.Self: cls[arguments] if arguments else cls}
        # Literals come first: a union in another attribute may contain this class, and will look for its tag.
        for attribute in sorted(description.attributes, key=lambda one: get_origin(one.hint) is not Literal):
            site = _Site(
                name=f"{cls.__name__}.{attribute.name}",
                bindings=bindings.get(attribute.owner, {}) | self_binding,
                in_struct=issubclass(cls, msgspec.Struct),
                module=attribute.owner.__module__,
                in_pydantic_dataclass=is_pydantic(cls),
            )
            declarations.refuse_field_specifier(site.name, attribute.default)
            if any(field.attribute.key == attribute.key for field in fields):
                raise site.error(f"another attribute already uses the JSON key {attribute.key!r}")
            fields.append(Field(attribute, self._attribute(attribute, site), attribute.key))
        fields.sort(key=lambda field: description.attributes.index(field.attribute))  # problems follow this order
        return shape

    def _attribute(self, attribute: Attribute, site: _Site) -> Shape:
        if attribute.converter is None:
            return self._of(attribute.hint, site)
        declared = self._if_readable(partial(self._of, attribute.hint, site), passing_on=(UnenforcedError,))
        constraints = tuple(filter(declarations.is_msgspec_constraint, declarations.parts(attribute.hint)))
        if declared is None:
            site.refuse_constraints(constraints, "the result of a converter")
        expected = declared.expected if declared else UNSPECIFIED
        shape = Converted(
            expected,
            declared,
            attribute.converter,
            has_bytes=_has_bytes(attribute.hint),
            is_constrained=bool(constraints),
        )
        return Nullable(expected, shape) if type(None) in get_args(attribute.hint) else shape


def _is_model_class(cls: object) -> bool:
    return classes.is_class(cls) or is_pydantic(cls)


def _is_fixed_tuple(hint: Any) -> bool:
    """Return True for `tuple[int, str]`, and False for `tuple[int, ...]` and a bare `tuple`."""
    arguments = get_args(hint)
    return get_origin(hint) is tuple and bool(arguments) and arguments[1:] != (...,)


def _is_tuple_with_times(hint: Any) -> bool:
    """Return whether a hint is a tuple with a plain `datetime`, and with none that `Meta(tz=False)` declares naive."""
    origin = get_origin(hint) or hint
    if not isinstance(origin, type) or not issubclass(origin, tuple):
        return False
    nested = _nested_types(msgspec.inspect.type_info(hint), set())
    zones = {info.tz for info in nested if isinstance(info, msgspec.inspect.DateTimeType)}
    return None in zones and False not in zones


def _explain_refusal(error: TypeError, container: type) -> str:
    """Return why msgspec refused a collection, without the type that it quotes, which is ours and not the user's."""
    reason = str(error).partition(" - type `")[0]
    if not reason.startswith("Can only set"):
        return reason
    return (
        f"its msgspec.Meta does not apply to a {container.__name__} ({reason}); remove it, or move it to the type of"
        " the values, as in dict[str, Annotated[int, Meta(gt=0)]] or list[Annotated[int, Meta(gt=0)]]"
    )


def _is_unhashable(hint: Any) -> bool:
    origin = get_origin(hint) or hint
    return _is_unhashable(origin.__value__) if isinstance(origin, TypeAliasType) else origin.__hash__ is None


def _has_bytes(hint: Any) -> bool:
    return hint in (bytes, bytearray) or any(map(_has_bytes, get_args(hint)))


def _is_catch_all(shape: Shape) -> bool:
    """Return whether a branch of a union accepts values that a more specific branch should get."""
    return isinstance(shape, Plain) and shape.hint in {str, float, Any}


def _literal_fields(shape: ClassShape) -> dict[str, tuple[object, ...]]:
    """Return the allowed values of each `Literal` attribute of a class, by key."""
    return {
        field.attribute.key: field.shape.literals
        for field in shape.fields
        if isinstance(field.shape, Plain) and field.shape.literals
    }


def _nested_types(info: object, seen: set[int]) -> Iterator[object]:
    """Yield a node from `msgspec.inspect.type_info` and all nodes in it. `seen` ends the cycles of a recursive type."""
    if isinstance(info, tuple):
        for item in info:
            yield from _nested_types(item, seen)
    elif isinstance(info, msgspec.inspect.Type | msgspec.inspect.Field) and id(info) not in seen:
        seen.add(id(info))
        yield info
        yield from _nested_types(msgspec.structs.astuple(info), seen)
