"""Reduce a type hint to the type that it stands for, by substituting type variables and removing wrappers."""

import typing
from collections.abc import Mapping
from typing import Any, TypeVar, Union, get_args, get_origin

type Bindings = Mapping[object, Any]
"""The type that each type variable, and `Self`, stands for."""

_QUALIFIERS = (typing.Final, typing.Required, typing.NotRequired, typing.ReadOnly)


def unwrap(hint: Any, bindings: Bindings) -> Any:
    """Return the type behind a type variable, `Self`, a NewType, or a qualifier such as `Final[...]`."""
    if isinstance(hint, TypeVar):
        # The result is not looked up again: a variable that is bound to itself would recurse forever.
        return unwrap(bindings.get(hint, _fallback(hint)), {})
    if hint is typing.Self:
        return bindings.get(hint, hint)
    if is_qualifier(hint):
        return unwrap(get_args(hint)[0], bindings)
    if isinstance(hint, typing.NewType):
        return unwrap(hint.__supertype__, bindings)
    return hint


def is_qualifier(hint: Any) -> bool:
    """Return whether a hint is `Final[...]`, `Required[...]`, `NotRequired[...]` or `ReadOnly[...]`."""
    return get_origin(hint) in _QUALIFIERS


def _fallback(variable: Any) -> Any:
    """Return the type of a variable for which no type argument was given."""
    if variable.has_default():
        return variable.__default__
    if variable.__bound__:
        return variable.__bound__
    if variable.__constraints__:
        return Union[variable.__constraints__]  # noqa: UP007 - built at run time
    return Any


def type_arguments(hint: Any, bindings: Bindings) -> tuple[Any, ...]:
    """Return the type arguments of a hint such as `Box[list[T]]`, with every type variable in them substituted."""
    return tuple(_substitute(argument, bindings) for argument in get_args(hint))


def _substitute(hint: Any, bindings: Bindings) -> Any:
    # A bare generic class has `__parameters__` too, but those are its own variables and not the caller's.
    variables = getattr(hint, "__parameters__", ()) if get_origin(hint) else ()
    if variables:
        return hint[tuple(unwrap(variable, bindings) for variable in variables)]
    return unwrap(hint, bindings)


def bindings_by_class(cls: type, arguments: tuple[Any, ...]) -> dict[type, dict[object, Any]]:
    """Return the bindings of `cls[arguments]` and of each base, since each may bind a variable differently."""
    own = dict(zip(getattr(cls, "__parameters__", ()), arguments, strict=False))
    found: dict[type, dict[object, Any]] = {cls: own}
    for base in vars(cls).get("__orig_bases__", cls.__bases__):
        base_class = get_origin(base) or base
        if isinstance(base_class, type):  # `TypedDict` is listed as a base, but is a function
            found |= bindings_by_class(base_class, type_arguments(base, own))
    return found
