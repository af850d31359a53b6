"""A pydantic model as a shape: pydantic reads it, after the JSON text was brought to Go's rules."""

from __future__ import annotations

import dataclasses
import logging
import types
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from importlib import import_module
from typing import Annotated, Any, Self, TypeAlias, Union, get_args, get_origin, get_type_hints

import msgspec
from attrs import Factory, define
from msgspec import Raw

from informer.codec import fields
from informer.core.problems import Path, Problem
from informer.models import decode_errors
from informer.models.expected import MISSING, OBJECT, Expected, any_of, of_hint
from informer.models.shapes import MOST_PROBLEMS, RAW_NULL, Shape, fold, warn_of_spelling

_log = logging.getLogger("informer.models")

_JSON_TYPE_ERRORS = {f"{name}_type" for name in ("int", "float", "bool", "string", "list", "dict", "model")}
_members = msgspec.json.Decoder(dict[str, Raw]).decode
_elements = msgspec.json.Decoder(list[Raw]).decode
# Errors of pydantic, each with what is left of its location.
_Errors: TypeAlias = Sequence[tuple[Path, Mapping[str, Any]]]


def is_pydantic(cls: object) -> bool:
    """True for a model of pydantic 2."""
    return isinstance(cls, type) and hasattr(cls, "model_validate_json")


def warn_of_timedelta(attribute: str) -> None:
    """Say that msgspec and pydantic have a spelling of their own."""
    _log.warning(
        "%s is a timedelta, which its library reads as ISO 8601 (PT10M). For Go's 10m, declare it as informer.Duration",
        attribute,
    )


@define(eq=False)
class _Place:
    """What the hints at one place ask for. Of a union it is what any branch asks for.

    Attributes:
        is_union: The location of an error names a branch here.
        members: By key.
        attributes: The name of the class and of the attribute, by key.
        required: The keys that have no default and may be None.
        each: For the items of a list and the values of a map.
        forbids_unknown: The class would refuse a key that it does not have.
    """

    expected: Expected
    is_union: bool = False
    members: dict[str, _Place] = Factory(dict)
    attributes: dict[str, tuple[str, str]] = Factory(dict)
    required: set[str] = Factory(set)
    each: _Place | None = None
    nullable: bool = False
    forbids_unknown: bool = False
    _alike: dict[str, str] = Factory(dict)  # by its folded form, each key of which there was no warning

    @classmethod
    def of(cls, hints: tuple[Any, ...], name: str, known: dict[object, Any], config: Any) -> _Place:
        branches = [branch for hint in hints for branch in _branches(hint)]
        if timedelta in branches:
            warn_of_timedelta(name)
        for n, branch in enumerate(branches):
            if isinstance(branch, type) and dataclasses.is_dataclass(branch):
                branches[n] = known.setdefault((branch, repr(config)), _as_model(branch, config))
        identity = tuple(map(id, branches)) if any(map(is_pydantic, branches)) else object()
        if identity in known:
            found: _Place = known[identity]
            return found
        values = [branch for branch in branches if branch not in (None, type(None))]
        place = known[identity] = cls(any_of(OBJECT if is_pydantic(one) else of_hint(one) for one in values))
        place.is_union = any(len([*filter(lambda one: one is not type(None), _branches(hint))]) > 1 for hint in hints)
        place.nullable = _is_nullable(branches)
        below: dict[str, list[Any]] = {}
        configs: dict[str, Any] = {}
        for model in filter(is_pydantic, branches):
            place.forbids_unknown |= model.model_config.get("extra") == "forbid"
            for attribute, info in model.model_fields.items():
                for key, hint in _keys(model, attribute, info):
                    below.setdefault(key, []).append(hint)
                    place.attributes[key] = (model.__name__, attribute)
                    configs[key] = model.model_config
                    place._alike |= {fold(key): key, fold(attribute): key}
                if info.is_required() and _is_nullable(_branches(info.annotation)) and len(values) == 1:
                    place.required.add(next(_keys(model, attribute, info))[0])
        place.members |= {
            key: cls.of((*one,), ".".join(place.attributes[key]), known, configs[key]) for key, one in below.items()
        }
        if items := [item for branch in branches for item in _items(branch)]:
            place.each = cls.of((*items,), name, known, config)
        return place

    def prepare(self, raw: Raw) -> Raw:
        """Return a JSON text without nulls and without keys that would be refused for being unknown; mostly the same one."""
        if not (self.members or self.each):
            return raw
        opening = bytes(memoryview(raw)[:1])
        if opening == b"[" and self.each is not None and (self.each.members or self.each.each):
            found: Any = _elements(raw)
            kept: Any = [*map(self.each.prepare, found)]
        elif opening == b"{":
            found = _members(raw)
            kept = self._prepare_members(found)
        else:
            return raw
        return raw if kept == found else Raw(msgspec.json.encode(kept))

    def _prepare_members(self, found: Mapping[str, Raw]) -> dict[str, Raw]:
        kept = dict.fromkeys(self.required, RAW_NULL)
        for key, value in found.items():
            if (place := self.members.get(key, self.each)) is not None:
                if value != RAW_NULL or (place is self.each and place.nullable):
                    kept[key] = place.prepare(value)
                continue
            if (meant := self._alike.pop(fold(key), None)) is not None:
                warn_of_spelling(*self.attributes[meant], meant, key)
            if not self.forbids_unknown:
                kept[key] = value
        return kept

    def locate(self, errors: _Errors, raw: bytes, path: Path) -> Iterator[Problem]:
        """Yield the problems that errors at or below this place stand for."""
        if self.is_union and (branches := _by_first_step(errors)):
            # Each branch has its errors. Meant is one that has taken the value's type, and has found the least.
            errors = min(branches.values(), key=lambda one: (not any(rest for rest, _ in one), len(one)))
        here = [detail for rest, detail in errors if not rest]
        parts: Mapping[Any, bytes] = {}
        if len(here) < len(errors) and raw[:1] in {b"{", b"["}:
            parts = fields.object_members(raw) if raw.startswith(b"{") else dict(enumerate(fields.list_elements(raw)))
        for step, below in _by_first_step(errors).items():
            place = self.members.get(str(step)) or self.each or _Place(Expected((), ""))
            if below[0][1]["type"] == "missing" and not below[0][0] and raw.startswith(b"{"):
                yield place.expected.problem(parts.get(step, b""), (*path, step), MISSING)
            elif step in parts:
                yield from place.locate(below, parts[step], (*path, step))
            else:  # a validator has put it there
                here.append(below[0][1])
        if here:
            yield self.expected.problem(raw if path else b"", path, here[0]["msg"].removeprefix("Value error, "))


def _by_first_step(errors: _Errors) -> Mapping[str | int, _Errors]:
    groups: dict[str | int, list[tuple[Path, Mapping[str, Any]]]] = {}
    for location, detail in errors:
        if location:
            groups.setdefault(location[0], []).append((location[1:], detail))
    return groups


def _branches(hint: Any) -> list[Any]:
    if get_origin(hint) is Annotated:
        return _branches(get_args(hint)[0])
    if get_origin(hint) in {Union, types.UnionType}:
        return [branch for one in get_args(hint) for branch in _branches(one)]
    if is_pydantic(hint) and [*hint.model_fields] == ["root"] and any(b.__name__ == "RootModel" for b in hint.__mro__):
        return _branches(hint.model_fields["root"].annotation)
    return [hint]


def _as_model(cls: Any, config: Any) -> Any:
    """Return a model in place of a dataclass, which pydantic reads as one: by the configuration of the model around it."""
    with suppress(Exception):  # pydantic still reads it
        hints, declared = get_type_hints(cls, include_extras=True), {}
        for one in dataclasses.fields(cls):
            without_default = ... if one.default_factory is dataclasses.MISSING else None
            declared[one.name] = hints[one.name], without_default if one.default is dataclasses.MISSING else one.default
        create, config = import_module("pydantic").create_model, getattr(cls, "__pydantic_config__", config)
        return create(cls.__name__, __config__=config, **declared)
    return cls


def _is_nullable(branches: Sequence[Any]) -> bool:
    return any(one in (None, type(None), Any, object) or None in get_args(one) for one in branches)


def _items(hint: Any) -> tuple[Any, ...]:
    origin = get_origin(hint)
    if not isinstance(origin, type):
        return ()
    return get_args(hint)[1:] if issubclass(origin, Mapping) else get_args(hint)


def _keys(model: Any, attribute: str, info: Any) -> Iterator[tuple[str, Any]]:
    """Yield each key under which pydantic looks for an attribute, with the hint of what is there."""
    alias = info.validation_alias or info.alias or attribute
    for choice in getattr(alias, "choices", [alias]):
        key, *deeper = getattr(choice, "path", [choice])
        yield key, Any if deeper else info.annotation
    if model.model_config.get("populate_by_name") or model.model_config.get("validate_by_name"):
        yield attribute, info.annotation


@define(eq=False)
class Pydantic(Shape):
    """An object that a pydantic model reads."""

    model: Any
    place: _Place

    @classmethod
    def of(cls, model: Any) -> Self:
        """Return the shape of a model.

        Raises:
            TypeError: One of its hints cannot be resolved.
        """
        try:
            model.model_rebuild()
        except Exception as error:  # noqa: BLE001 - pydantic's own, which cannot be imported here
            names = [name for name, info in model.model_fields.items() if "ForwardRef" in repr(info.annotation)]
            where = ".".join([model.__name__, *names[:1]])
            raise TypeError(f"the type of {where} cannot be resolved: {str(error).splitlines()[0]}") from None
        return cls(OBJECT, model, _Place.of((model,), model.__name__, {}, {}))

    def read(self, raw: bytes, path: Path, problems: list[Problem]) -> Any:  # noqa: D102
        details: list[Any] = []
        try:
            text = bytes(self.place.prepare(Raw(raw)))
            value = self._validate(text, details, strict=True)
            if any(map(_wants_python_type, details)):
                details = [detail for detail in details if not _wants_python_type(detail)]
                value = self._validate(text, details, strict=None)
        except (MemoryError, RecursionError):
            raise
        except Exception as error:  # noqa: BLE001 - a bug of a validator
            problems.append(OBJECT.problem(raw if path else b"", path, decode_errors.describe_bug(error)))
            return None
        if details := details[:MOST_PROBLEMS]:
            problems += dict.fromkeys(self.place.locate([(detail["loc"], detail) for detail in details], raw, path))
        return value

    def _validate(self, text: bytes, details: list[Any], *, strict: bool | None) -> Any:
        try:
            return self.model.model_validate_json(text, strict=strict)
        except ValueError as error:
            details += error.errors()  # type: ignore[attr-defined]  # pydantic turns each ValueError into its own
            return None


def _wants_python_type(detail: Mapping[str, Any]) -> bool:
    """True for an error that JSON cannot avoid: behind a `mode="before"` validator, strict wants a datetime and no text."""
    kind = detail["type"]
    strict_only = kind == "is_instance_of" or (kind.endswith("_type") and kind not in _JSON_TYPE_ERRORS)
    return strict_only and isinstance(detail["input"], str | list | dict)
