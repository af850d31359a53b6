"""Makes the shape of a type hint, or says why no object could be read into it."""

from __future__ import annotations

import collections.abc
import sys
import types
import typing
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import partial
from typing import Annotated, Any, Literal, TypeVar, Union, get_args, get_origin

import msgspec
from attrs import Factory, define, evolve

from informer.codec.raw_json import decode_json
from informer.models import classes
from informer.models.classes import Attribute
from informer.models.converters import Converted
from informer.models.duration import Duration
from informer.models.expected import CHECKS, LIST, OBJECT, Expected, any_of, of_hint
from informer.models.pydantic_models import Pydantic, is_pydantic, keeps_own_rules, warn_of_timedelta
from informer.models.quantity import Quantity
from informer.models.shapes import (
    Choice,
    Class,
    Collection,
    Deferred,
    Member,
    Nullable,
    Parsed,
    Plain,
    Shape,
    Tagged,
)

_LISTS: Mapping[object, type] = {
    **dict.fromkeys(
        (list, collections.abc.Sequence, collections.abc.MutableSequence, collections.abc.Collection), list
    ),
    **dict.fromkeys((set, collections.abc.Set, collections.abc.MutableSet), set),
    collections.abc.Iterable: list,
    collections.deque: collections.deque,
    tuple: tuple,
    frozenset: frozenset,
}
_MAPS: Mapping[object, type] = {
    **dict.fromkeys((dict, collections.abc.Mapping, collections.abc.MutableMapping), dict),
    collections.OrderedDict: collections.OrderedDict,
}
_QUALIFIERS = {"Final", "Required", "NotRequired", "ReadOnly"}  # by name, since typing_extensions has its own
_DEEPEST_ALIAS = 50
_DURATION = Parsed(of_hint(Duration), CHECKS[Duration].rule, lambda raw: Duration.parse(decode_json(raw)))
_QUANTITY = Parsed(of_hint(Quantity), CHECKS[Quantity].rule, lambda raw: Quantity.parse(raw.strip(b'"').decode()))


@define(frozen=True)
class _Place:
    """The attribute that has a hint.

    Attributes:
        name: For messages.
        variables: What the type variables and `Self` stand for.
        in_struct: msgspec's rules hold.
        module: The name of the module that has the hint.
    """

    name: str
    variables: Mapping[object, Any] = Factory(dict)
    in_struct: bool = False
    module: str = ""

    def unusable(self, why: str) -> TypeError:
        return TypeError(f"{self.name} cannot be read from JSON: {why}")


@define(eq=False)
class Shapes:
    """The shapes of one model. `on_learned` is that of `Class`; `classes` are by class and type arguments."""

    on_learned: Callable[[], None]
    classes: dict[tuple[type, tuple[Any, ...]], Class] = Factory(dict)
    of_pydantic: dict[object, Pydantic] = Factory(dict)
    _aliases: dict[object, Deferred] = Factory(dict)  # those that are being made
    _names: dict[str, type] = Factory(dict)  # a class inside a function can be named by those that it contains

    def of_model(self, model: object) -> Shape:
        """Return the shape of a whole object.

        Raises:
            TypeError: It is no model, or has an attribute that cannot be read.
        """
        cls: Any = get_origin(model) or model
        if not (classes.is_class(cls) or is_pydantic(cls)):
            raise TypeError(
                "model= takes an attrs class, a dataclass, a msgspec Struct, a model of pydantic 2 or a class of a"
                f" Kubernetes client, not {getattr(model, '__qualname__', None) or f'a {type(model).__name__}'};"
                " a function is passed as decode="
            )
        return self._of(model, _Place(cls.__name__))

    def _of(self, hint: Any, place: _Place, limits: tuple[msgspec.Meta, ...] = ()) -> Shape:
        hint = _unwrap(hint, place)
        origin, arguments = get_origin(hint) or hint, get_args(hint)
        if _is_alias(origin):
            return self._alias(origin, tuple(_bound(one, place) for one in arguments), place, limits)
        if isinstance(hint, typing.ForwardRef):  # what `typing` leaves of a plain alias inside itself
            name = hint.__forward_arg__
            return self._named((place.module, name), name, partial(classes.resolve, name), place, limits)
        if origin is Annotated:
            return self._of(
                arguments[0], place, (*limits, *(one for one in arguments if isinstance(one, msgspec.Meta)))
            )
        if origin in {Union, types.UnionType}:
            return self._union(arguments, place, limits)
        if hint is Duration or (hint is timedelta and not place.in_struct):
            return _DURATION
        if hint is Quantity:
            return _QUANTITY
        if classes.is_class(origin) or is_pydantic(origin):
            return self._class(origin, tuple(_bound(one, place) for one in arguments))
        if origin in _MAPS:
            keys, values = arguments or (str, Any)
            key = self._of(keys, place)
            key = key.inner if isinstance(key, Nullable) else key
            keys = key.hint if isinstance(key, Plain) else self._plain(_unwrap(keys, place), place, ()).hint
            return _collection(place, OBJECT, self._of(values, place), _MAPS[origin], keys, limits)
        if origin in _LISTS and (origin is not tuple or arguments[1:] == (...,) or not arguments):
            item = self._of(arguments[0] if arguments else Any, place)
            if _LISTS[origin] in {set, frozenset} and arguments and _is_unhashable(_unwrap(arguments[0], place)):
                raise place.unusable("the items of its set cannot be hashed")
            return _collection(place, LIST, item, _LISTS[origin], None, limits)
        plain = self._plain(hint, place, limits)
        return Nullable(plain.expected, plain) if plain.hint is Any or None in arguments else plain

    def _alias(self, alias: Any, arguments: tuple[Any, ...], place: _Place, limits: tuple[msgspec.Meta, ...]) -> Shape:
        own = {one.__name__: one for one in (alias, *alias.__type_params__)}
        variables = dict(zip(alias.__type_params__, arguments, strict=False))
        inside = evolve(place, variables=variables, module=alias.__module__)
        return self._named(
            (alias, arguments),
            alias.__name__,
            lambda scope: classes.resolve(alias.__value__, scope | own),
            inside,
            limits,
        )

    def _named(
        self,
        key: object,
        name: str,
        resolve: Callable[[dict[str, Any]], Any],
        place: _Place,
        limits: tuple[msgspec.Meta, ...],
    ) -> Shape:
        """Return the shape of a type that may contain itself. `resolve` gets the names of its module."""
        if (known := self._aliases.get(key)) is not None:
            return known
        if len(self._aliases) > _DEEPEST_ALIAS:
            raise place.unusable(f"{name} has other type arguments at each level")
        try:
            value = resolve({**self._names, **getattr(sys.modules.get(place.module), "__dict__", {})})
        except Exception as error:  # noqa: BLE001 - a hint is any expression
            raise place.unusable(f"{name} cannot be resolved: {error}") from None
        deferred = self._aliases[key] = Deferred(Expected((), ""))
        try:
            shape = self._of(value, place, limits)
        finally:
            del self._aliases[key]
        if deferred in (shape, *getattr(getattr(shape, "inner", shape), "branches", ())):
            raise place.unusable(f"{name} stands for itself")
        deferred.target, deferred.expected = shape, shape.expected
        return shape

    def _plain(self, hint: Any, place: _Place, limits: tuple[msgspec.Meta, ...]) -> Plain:
        hint = Any if hint is object else str if hint is typing.LiteralString else hint
        if hint is timedelta:
            warn_of_timedelta(place.name)
        if hint is datetime and all(limit.tz is None for limit in limits):
            limits = (*limits, msgspec.Meta(tz=True))
        limited: Any = Annotated[(hint, *limits)] if limits else hint
        try:
            decode = msgspec.json.Decoder(limited).decode
            if hint not in {str, int, bool, Any}:
                _require_plain(msgspec.inspect.type_info(hint), set())
        except (TypeError, NameError) as error:
            raise place.unusable(str(error)) from None
        return Plain(of_hint(hint), limited, decode)

    def _union(self, arguments: Sequence[Any], place: _Place, limits: tuple[msgspec.Meta, ...]) -> Shape:
        branches = [self._of(one, place, limits) for one in arguments if one not in {type(None), msgspec.UnsetType}]
        nullable = type(None) in arguments or any(branch.nullable for branch in branches)
        branches = [branch.inner if isinstance(branch, Nullable) else branch for branch in branches]
        objects = [branch for branch in branches if "object" in branch.expected.types]
        if len(objects) > 1 and (tagged := self._tagged(objects, place)):
            branches = [*(branch for branch in branches if branch not in objects), tagged]
        # What takes the most comes last, or `str | Duration` would never be a Duration.
        branches.sort(key=lambda branch: isinstance(branch, Plain) and branch.hint in {str, float, Any})
        shape = branches[0] if len(branches) == 1 else Choice(any_of(one.expected for one in branches), branches)
        return Nullable(shape.expected, shape) if nullable else shape

    def _tagged(self, branches: Sequence[Shape], place: _Place) -> Shape | None:
        tags = [_literals(branch) for branch in branches]
        for key in tags[0]:
            chosen = {value: branch for branch, tag in zip(branches, tags, strict=True) for value in tag.get(key, ())}
            if all(key in tag for tag in tags) and len(chosen) == sum(len(tag[key]) for tag in tags):
                return Tagged(OBJECT, key, self._plain(Literal[tuple(chosen)], place, ()), chosen)
        return None

    def _class(self, cls: Any, arguments: tuple[Any, ...]) -> Shape:
        if (known := self.classes.get((cls, arguments))) is not None:
            return known
        if classes.is_generated(cls) or not is_pydantic(cls):
            return self._described(cls, arguments)
        hint = cls[arguments] if arguments else cls
        if hint not in self.of_pydantic and not keeps_own_rules(cls):
            before = dict(self.classes)
            with suppress(TypeError):  # for a type that only pydantic knows
                return self._described(cls, arguments)
            self.classes = before
        if hint not in self.of_pydantic:
            self.of_pydantic[hint] = Pydantic.of(hint)
        return self.of_pydantic[hint]

    def _described(self, cls: Any, arguments: tuple[Any, ...]) -> Class:
        self._names[cls.__name__] = cls
        described = classes.describe(cls, self._names)
        shape = Class(OBJECT, cls.__name__, described.construct, None if described.generated else self.on_learned)
        self.classes[cls, arguments] = shape
        variables, itself = _variables(cls, arguments), {typing.Self: cls[arguments] if arguments else cls}
        # Literals first: a union further down may contain this class, and looks for its tag.
        for one in sorted(described.attributes, key=lambda one: get_origin(one.hint) is not Literal):
            bound = variables.get(one.owner, {}) | itself
            place = _Place(f"{cls.__name__}.{one.name}", bound, issubclass(cls, msgspec.Struct), one.owner.__module__)
            if any(member.key == one.key for member in shape.members):
                raise place.unusable(f"another attribute has the key {one.key!r}, too")
            shape.members.append(Member(one, self._attribute(one, place), one.key))
        shape.members.sort(key=lambda member: described.attributes.index(member.declared))
        return shape

    def _attribute(self, attribute: Attribute, place: _Place) -> Shape:
        if attribute.converter is None:
            return self._of(attribute.hint, place)
        declared, before = None, dict(self.classes)
        try:
            declared = self._of(attribute.hint, place)
        except TypeError:  # only the converter makes that type
            self.classes = before
        expected = declared.expected if declared else Expected((), "")
        shape = Converted(expected, declared, attribute.converter, has_bytes=_has_bytes(attribute.hint))
        return Nullable(expected, shape) if type(None) in get_args(attribute.hint) else shape


def _has_bytes(hint: Any) -> bool:
    return hint in (bytes, bytearray) or any(map(_has_bytes, get_args(hint)))


def _is_alias(hint: Any) -> bool:
    return type(hint).__name__ == "TypeAliasType"


def _collection(place: _Place, *arguments: Any) -> Collection:
    try:
        return Collection(*arguments)
    except TypeError as error:
        raise place.unusable(str(error)) from None


def _is_unhashable(hint: Any) -> bool:
    origin = get_origin(hint) or hint
    return _is_unhashable(origin.__value__) if _is_alias(origin) else origin.__hash__ is None


def _unwrap(hint: Any, place: _Place) -> Any:
    """Return the type behind a type variable, `Self`, a NewType or a qualifier such as Final."""
    if isinstance(hint, TypeVar):
        unbound = hint.__bound__ or (Union[hint.__constraints__] if hint.__constraints__ else Any)  # noqa: UP007
        unbound = hint.__default__ if getattr(hint, "has_default", bool)() else unbound  # type: ignore[attr-defined,unused-ignore]
        return _unwrap(place.variables.get(hint, unbound), _Place(place.name))
    if hint is typing.Self:
        return place.variables.get(hint, hint)
    if getattr(get_origin(hint), "_name", None) in _QUALIFIERS:
        return _unwrap(get_args(hint)[0], place)
    return _unwrap(hint.__supertype__, place) if isinstance(hint, typing.NewType) else hint


def _bound(hint: Any, place: _Place) -> Any:
    """Return a hint without type variables."""
    if get_origin(hint) and (variables := getattr(hint, "__parameters__", ())):
        return hint[tuple(_unwrap(variable, place) for variable in variables)]
    return _unwrap(hint, place)


def _variables(cls: type, arguments: tuple[Any, ...]) -> dict[type, dict[object, Any]]:
    """Return the type arguments of a class and of each of its bases."""
    own = dict(zip(getattr(cls, "__parameters__", ()), arguments, strict=False))
    found: dict[type, dict[object, Any]] = {cls: own}
    for base in vars(cls).get("__orig_bases__", cls.__bases__):
        if isinstance(origin := get_origin(base) or base, type):
            found |= _variables(origin, tuple(_bound(one, _Place("", own)) for one in get_args(base)))
    return found


def _literals(shape: Shape) -> dict[str, tuple[object, ...]]:
    plain = {one.key: one.shape for one in shape.members} if isinstance(shape, Class) else {}
    hints = {key: one.hint for key, one in plain.items() if isinstance(one, Plain)}
    return {key: get_args(hint) for key, hint in hints.items() if get_origin(hint) is Literal}


def _require_plain(info: object, seen: set[int]) -> None:
    """Refuse a type in which msgspec would meet an unknown class, or read one by other rules than ours."""
    if isinstance(info, msgspec.inspect.CustomType):
        raise TypeError(f"{info.cls.__name__} is no model and no type that JSON has")
    if isinstance(info, msgspec.inspect.DataclassType):
        raise TypeError(f"{info.cls.__name__} stands in a tuple or a key; use a list or a class there")
    if id(info) not in seen and isinstance(info, msgspec.inspect.Type | msgspec.inspect.Field | tuple):
        seen.add(id(info))
        for part in info if isinstance(info, tuple) else msgspec.structs.astuple(info):
            _require_plain(part, seen)
