"""Find what a class declares beyond its types, so that each declaration is either enforced or refused.

Every library ignores the declarations of the others. `PositiveInt` is a plain `int` to a dataclass, and `msgspec.Meta`
means nothing to pydantic. A model with such a declaration would serve the values that its author meant to exclude, so it
is refused when the informer is created.
"""

import typing
from collections import abc
from collections.abc import Iterator
from types import NoneType
from typing import Annotated, Any, Literal, TypeAliasType, get_args, get_origin

import msgspec

_META_CONSTRAINTS = ("gt", "ge", "lt", "le", "multiple_of", "pattern", "min_length", "max_length", "tz")
_JSON_TYPES = (str, int, float, bool, NoneType, Any, object)
_JSON_LISTS = (list, abc.Sequence, abc.MutableSequence)
_JSON_MAPS = (dict, abc.Mapping, abc.MutableMapping)
# pydantic's metadata that neither restricts nor converts a value that is read, by class name.
_IRRELEVANT_TO_READING = {"PlainSerializer", "WrapSerializer", "SerializeAsAny", "SkipValidation", "FailFast", "Unit"}
# The results of `pydantic.Field`, `msgspec.field`, `attrs.field` and `dataclasses.field`, by package and class name.
_FIELD_SPECIFIERS = {
    ("pydantic", "FieldInfo"),
    ("msgspec", "Field"),
    ("attr", "_CountingAttr"),
    ("dataclasses", "Field"),
}


class UnenforcedError(TypeError):
    """A model declares something that would be ignored when an object is read."""

    def __init__(self, attribute: str, declaration: str, fix: str) -> None:
        super().__init__(f"{attribute} declares {declaration}, which would not be enforced; {fix}")


def parts(hint: Any, _aliases: tuple[object, ...] = ()) -> Iterator[Any]:
    """Yield a hint and everything in it, including the metadata of `Annotated`. Classes are not entered."""
    yield hint
    origin = get_origin(hint) or hint
    if origin is Literal or is_json_value(origin):
        return
    if isinstance(hint, typing.NewType):
        yield from parts(hint.__supertype__, _aliases)
    if isinstance(origin, TypeAliasType) and origin not in _aliases:  # an alias may contain itself
        yield from parts(origin.__value__, (*_aliases, origin))
    for argument in get_args(hint):
        yield from parts(argument, _aliases)


def is_json_value(hint: Any) -> bool:
    """Return whether a hint is pydantic's `JsonValue`, which accepts all JSON despite the metadata inside it."""
    return isinstance(hint, TypeAliasType) and (hint.__module__, hint.__name__) == ("pydantic.types", "JsonValue")


def is_msgspec_constraint(part: object) -> bool:
    """Return whether a part of a hint is a `msgspec.Meta` that restricts values, and does not only document them."""
    return isinstance(part, msgspec.Meta) and any(getattr(part, name) is not None for name in _META_CONSTRAINTS)


def refuse_pydantic_metadata(attribute: str, hint: Any) -> None:
    """Raise `UnenforcedError` if a hint has a constraint, validator or alias that only pydantic applies."""
    for part in parts(hint):
        for metadata in get_args(part)[1:] if get_origin(part) is Annotated else ():
            if _needs_pydantic(metadata):
                raise UnenforcedError(
                    attribute,
                    f"pydantic's {type(metadata).__name__}",
                    "make the class a pydantic model, or use msgspec.Meta, as in Annotated[int, Meta(gt=0)]",
                )


def _needs_pydantic(metadata: Any) -> bool:
    name = type(metadata).__name__
    if name in _IRRELEVANT_TO_READING:
        return False
    if name == "FieldInfo":
        changes_reading = metadata.validation_alias is not None or not metadata.is_required()
        return changes_reading or any(map(_needs_pydantic, metadata.metadata))
    if name == "Strict":
        return not metadata.strict  # values are never coerced, so `StrictInt` is enforced
    if hasattr(metadata, "__get_pydantic_core_schema__") or hasattr(
        metadata, "__is_annotated_types_grouped_metadata__"
    ):
        return True
    return any(_identify(base) == ("annotated_types", "BaseMetadata") for base in type(metadata).__mro__)


def refuse_pydantic_hooks(cls: type) -> None:
    """Raise `UnenforcedError` if a class whose constructor is not pydantic's has pydantic's validators or settings."""
    if "__pydantic_validator__" in next(vars(base) for base in cls.__mro__ if "__init__" in vars(base)):
        return
    fix = "make the class a pydantic model, or decorate it with pydantic.dataclasses.dataclass"
    for base in cls.__mro__:
        for name in _pydantic_validators(base):
            raise UnenforcedError(f"{cls.__name__}.{name}", "a validator of pydantic", fix)
    for setting, value in getattr(cls, "__pydantic_config__", {}).items():
        if setting.startswith(("str_", "alias_generator")) and value is not None and value is not False:
            raise UnenforcedError(cls.__name__, f"pydantic's {setting}", fix)


def _pydantic_validators(cls: type) -> Iterator[str]:
    """Yield the names of the methods in the body of a class that have a decorator such as `field_validator`."""
    for name, member in vars(cls).items():
        is_decorated = _identify(type(member)) == ("pydantic", "PydanticDescriptorProxy")
        if is_decorated and "Validator" in type(member.decorator_info).__name__:
            yield name
    # Once pydantic has inspected the class, it may have unwrapped the methods and listed them here.
    for kind in ("field_validators", "model_validators", "validators", "root_validators"):
        yield from getattr(vars(cls).get("__pydantic_decorators__"), kind, ())


def refuse_field_specifier(attribute: str, default: object) -> None:
    """Raise `UnenforcedError` if a class has taken another library's field specifier for an ordinary default."""
    package, name = _identify(type(default))
    if (package, name) in _FIELD_SPECIFIERS:
        raise UnenforcedError(attribute, f"a field of {package}", "use the field function of the class's own library")


def _identify(cls: type) -> tuple[str, str]:
    """Return the package and the name of a class. Comparing those needs no import of an optional library."""
    return cls.__module__.partition(".")[0], cls.__name__


def is_secret(hint: Any) -> bool:
    """Return whether a hint contains a class such as pydantic's `SecretStr`, or a `Field(repr=False)`."""
    return any(
        hasattr(get_origin(part) or part, "get_secret_value") or getattr(part, "repr", None) is False
        for part in parts(hint)
    )


def converts_nothing(hint: Any) -> bool:
    """Return whether reading a valid value as this type gives the plain JSON value."""
    origin = get_origin(hint) or hint
    arguments = get_args(hint)
    if isinstance(hint, typing.NewType):
        return converts_nothing(hint.__supertype__)
    if origin is Annotated:
        return converts_nothing(arguments[0])
    if origin in _JSON_MAPS and arguments and arguments[0] in (int, float):
        return False  # the keys of a JSON object are strings
    if origin in (typing.Union, *_JSON_LISTS, *_JSON_MAPS):
        return all(map(converts_nothing, arguments))
    return origin is Literal or origin in _JSON_TYPES
