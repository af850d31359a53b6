"""The attributes and the constructor of each kind of class: attrs, dataclass, Struct, TypedDict, or generated for a client."""

from __future__ import annotations

import dataclasses
import inspect
import re
import sys
import typing
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime
from functools import partial
from importlib import import_module
from types import SimpleNamespace
from typing import Any, Literal, Optional, TypeGuard

import attrs
import msgspec

_GENERATED_TYPES = {
    **{kind.__name__: kind for kind in (str, int, float, bool, date, datetime)},
    "object": Any,
    "bytes": str,  # the clients keep the base64 text
    "bytearray": str,
}
_CONTAINERS = (list, tuple, set, frozenset, dict, sorted)  # as converters they ask for nothing
_TAG = "tag of the union"  # an argument that no constructor has


@attrs.frozen(eq=False)
class Attribute:
    """One attribute as its class declares it.

    Attributes:
        argument: Its name in the constructor.
        key: Its name in JSON.
        required: The constructor needs it.
        owner: The class or base that has the hint.
        loose: Any key that differs only by case and underscores is meant.
        converter: One of attrs that does not say what it takes.
        validate: Runs the converter and validator of this attribute alone, on all arguments.
    """

    name: str
    argument: str
    key: str
    hint: Any
    required: bool
    owner: type = object
    loose: bool = False
    converter: Callable[[Any], object] | None = None
    validate: Callable[[Mapping[str, Any]], object] | None = None


@attrs.frozen
class Description:
    """A class as far as reading needs it. `generated`: it is a client's, so its keys are right."""

    attributes: Sequence[Attribute]
    construct: Callable[..., Any]
    generated: bool = False


def is_generated(cls: object) -> bool:
    """True for a class of a Kubernetes client, such as `V1Pod`."""
    return isinstance(cls, type) and hasattr(cls, "openapi_types") and hasattr(cls, "attribute_map")


def is_class(cls: object) -> TypeGuard[type]:
    """True for a class that `describe` knows."""
    if not isinstance(cls, type):
        return False
    if issubclass(cls, msgspec.Struct):
        return not cls.__struct_config__.array_like
    return is_generated(cls) or attrs.has(cls) or dataclasses.is_dataclass(cls) or _is_typed_dict(cls)


def describe(cls: type, names: Mapping[str, type]) -> Description:
    """Describe a class. `names` are classes that its hints may name although their module does not have them.

    Raises:
        TypeError: A hint cannot be resolved, or the constructor does not take the attributes.
    """
    if is_generated(cls):
        return _generated(cls)
    if issubclass(cls, msgspec.Struct):
        return _struct(cls, names)
    if _is_typed_dict(cls):
        return _typed_dict(cls, names)
    attributes = _of_attrs(cls, names) if attrs.has(cls) else _of_dataclass(cls, names)
    try:
        inspect.signature(cls).bind(**{one.argument: None for one in attributes})
    except TypeError as error:
        raise TypeError(f"{cls.__name__} cannot be made of its attributes: {error}") from None
    return Description(attributes, cls)


def camel(name: str) -> str:
    """Return the usual key for the name of an attribute."""
    first, *others = name.strip("_").split("_")
    return first + "".join(word[:1].upper() + word[1:] for word in others)


def empty_defaults(instance: Any) -> set[str]:
    """Return the attributes of a Struct, an attrs class or a dataclass that are None or empty, as they are by default."""
    cls, defaults = type(instance), {}
    if isinstance(instance, msgspec.Struct):
        defaults = dict(zip(reversed(cls.__struct_fields__), reversed(cls.__struct_defaults__), strict=False))
    elif attrs.has(cls):
        defaults = {one.name: one.default for one in attrs.fields(cls)}
    else:
        for one in dataclasses.fields(cls):
            defaults[one.name] = one.default if one.default_factory is dataclasses.MISSING else attrs.Factory(list)
    return {name for name, default in defaults.items() if _is_empty_default(getattr(instance, name, None), default)}


def _is_empty_default(value: Any, default: Any) -> bool:
    is_made = hasattr(default, "factory") or getattr(default, "default_factory", None) is not None
    if value is None:
        return not is_made and getattr(default, "default", default) is None  # inside a pydantic.Field
    return (
        isinstance(value, str | int | Collection) and not value and (is_made or value == default or default in ((), []))
    )


def _annotations(cls: type) -> Mapping[str, Any]:
    if sys.version_info >= (3, 14):  # where reading them evaluates them all
        import annotationlib  # noqa: PLC0415

        return annotationlib.get_annotations(cls, format=annotationlib.Format.FORWARDREF)
    return inspect.get_annotations(cls)


def resolve(hint: Any, scope: Mapping[str, Any]) -> Any:
    """Return a hint with types in place of the names in it."""
    holder = type("Holder", (), {"__annotations__": {"it": hint}})
    return typing.get_type_hints(holder, {}, dict(scope), include_extras=True)["it"]


def _hint(cls: type, name: str, names: Mapping[str, type]) -> tuple[Any, type]:
    """Return the hint of one attribute and the class that has it. Hints of other attributes need not be resolvable."""
    for owner in cls.__mro__:
        try:
            annotations = _annotations(owner)
            if name in annotations:
                inner = {key: value for key, value in vars(owner).items() if isinstance(value, type)}
                variables = {one.__name__: one for one in getattr(owner, "__type_params__", ())}
                module = getattr(sys.modules.get(owner.__module__), "__dict__", {})
                scope = {**names, **module, owner.__name__: owner, **inner, **variables}
                return resolve(annotations[name], scope), owner
        except Exception as error:  # noqa: BLE001 - a hint is any expression
            raise TypeError(
                f"the type of {cls.__name__}.{name} cannot be resolved: {error}."
                " Define or import what it names at the top of the module, and not under TYPE_CHECKING"
            ) from None
    return Any, cls


def _named(name: str, argument: str, metadata: Mapping[Any, Any], *, required: bool) -> Callable[..., Attribute]:
    key = metadata.get("json")
    if not isinstance(key, str | None):
        raise TypeError(f"metadata['json'] of the attribute {name} is the name of a key, not {key!r}")
    return partial(Attribute, name, argument, key or camel(name), required=required, loose=not key)


def _of_dataclass(cls: Any, names: Mapping[str, type]) -> list[Attribute]:
    attributes = []
    for one in dataclasses.fields(cls):
        if one.init:
            hint, owner = _hint(cls, one.name, names)
            required = one.default is dataclasses.MISSING and one.default_factory is dataclasses.MISSING
            required |= getattr(one.default, "is_required", bool)()  # a pydantic.Field
            attributes.append(_named(one.name, one.name, one.metadata, required=required)(hint, owner=owner))
    return attributes


def _of_attrs(cls: Any, names: Mapping[str, type]) -> list[Attribute]:
    attributes = []
    for one in attrs.fields(cls):
        if one.init:
            hint, owner = _hint(cls, one.name, names)
            hint, converter = _takes(one.converter, one.type if hint is Any and isinstance(one.type, type) else hint)
            named = _named(one.name, one.alias, one.metadata, required=one.default is attrs.NOTHING)
            attributes.append(named(hint, owner=owner, converter=converter, validate=partial(_validate, one)))
    return attributes


def _takes(converter: Any, hint: Any) -> tuple[Any, Callable[[Any], object] | None]:
    """Return the type that a converter declares for its argument. Else return the attribute's, and the converter to be asked."""
    function = getattr(converter, "converter", converter)  # inside an attrs.Converter
    with suppress(Exception):
        declared = typing.get_type_hints(function)[next(iter(inspect.signature(function).parameters))]
        return (str if {str, bytes} <= {*typing.get_args(declared)} and hint is bytes else declared), None
    needs_more = getattr(converter, "takes_self", False) or getattr(converter, "takes_field", False)
    return hint, None if needs_more or function in _CONTAINERS else function


def _validate(attribute: Any, given: Mapping[str, Any]) -> None:
    value = given[attribute.alias]
    if callable(attribute.converter):
        value = attribute.converter(value)
    if attribute.validator is not None:
        attribute.validator(SimpleNamespace(**given), attribute, value)


def _struct(cls: type[msgspec.Struct], names: Mapping[str, type]) -> Description:
    attributes, parameters = [], _required_of(cls)
    for name, key in zip(cls.__struct_fields__, cls.__struct_encode_fields__, strict=True):
        hint, owner = _hint(cls, name, names)
        attributes.append(Attribute(name, name, key, hint, name in parameters, owner))
    config = cls.__struct_config__
    if config.tag_field is None:
        return Description(attributes, cls)
    tag = Attribute(config.tag_field, _TAG, config.tag_field, Literal[config.tag], required=False)
    return Description([*attributes, tag], lambda **given: cls(**{k: v for k, v in given.items() if k != _TAG}))


def _required_of(cls: type[msgspec.Struct]) -> set[str]:
    # Not `msgspec.structs.fields`, which resolves all hints at once and in its own way.
    fields, defaults = cls.__struct_fields__, cls.__struct_defaults__
    padded = (*[msgspec.NODEFAULT] * (len(fields) - len(defaults)), *defaults)
    return {name for name, default in zip(fields, padded, strict=True) if default is msgspec.NODEFAULT}


def _is_typed_dict(cls: type) -> bool:
    return issubclass(cls, dict) and hasattr(cls, "__required_keys__")  # also that of typing_extensions


def _typed_dict(cls: Any, names: Mapping[str, type]) -> Description:
    attributes = []
    for name in _annotations(cls):
        hint, owner = _hint(cls, name, names)
        qualifier = typing.get_origin(hint)  # which the class has not seen, if its hints are strings
        required = qualifier is typing.Required or (
            name in cls.__required_keys__ and qualifier is not typing.NotRequired
        )
        attributes.append(Attribute(name, name, name, hint, required, owner))
    return Description(attributes, dict)


def _generated(cls: Any) -> Description:
    """Any attribute may be None: the server leaves out some that the classes call required (kubernetes-client/python#1616)."""
    owner = next(base for base in cls.__mro__ if "openapi_types" in vars(base))
    is_pydantic = hasattr(cls, "model_construct")
    attributes = [
        Attribute(name, name, cls.attribute_map[name], _generated_hint(owner, name, text), required=is_pydantic)
        for name, text in cls.openapi_types.items()
    ]
    if is_pydantic:
        return Description(attributes, cls.model_construct, generated=True)
    # Not a `Configuration`: making one resets the levels of the client's loggers.
    lenient = SimpleNamespace(client_side_validation=False)
    return Description(attributes, partial(cls, local_vars_configuration=lenient), generated=True)


def _generated_hint(owner: type, name: str, text: str) -> Any:
    hint: Any
    if found := re.fullmatch(r"[Ll]ist\[(.*)\]|([Dd]ict)[\[(]str, (.*)[\])]|Optional\[(.*)\]", text):
        inner = _generated_hint(owner, name, found[1] or found[3] or found[4])
        hint = inner if found[4] else dict[str, inner] if found[2] else list[inner]  # type: ignore[valid-type]
    elif (hint := _GENERATED_TYPES.get(text)) is None:
        modules = (owner.__module__, owner.__module__.rpartition(".")[0] or owner.__module__)
        hint = next(filter(None, (getattr(import_module(module), text, None) for module in modules)), None)
        if hint is None:
            raise TypeError(f"the type of {owner.__name__}.{name} cannot be resolved: {modules[1]} has no {text}")
    return Optional[hint]  # noqa: UP045 - made at run time
