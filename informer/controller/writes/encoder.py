"""Turns what an author passes to a write into plain JSON values, and warns of values that other programs cannot read."""

from __future__ import annotations

import dataclasses
import enum
import json
import math
from collections.abc import Callable, Mapping
from collections.abc import Set as AbstractSet
from contextlib import suppress
from datetime import date, datetime, timedelta
from typing import Any, ClassVar, Protocol, TypeAlias

import attrs
import msgspec

from informer.checks.formats import duration_problem
from informer.core.problems import Path, path_text
from informer.models.classes import camel, is_generated
from informer.models.duration import Duration
from informer.models.metadata import Metadata
from informer.models.pydantic_models import is_pydantic
from informer.models.quantity import Quantity


class _ClientObject(Protocol):
    def to_dict(self) -> Any: ...


class _Dataclass(Protocol):
    __dataclass_fields__: ClassVar[dict[str, Any]]


class _PydanticModel(Protocol):
    def model_dump(self) -> Any: ...


Body: TypeAlias = Mapping[str, Any] | _ClientObject | attrs.AttrsInstance | _Dataclass | msgspec.Struct | _PydanticModel
# The keys that a model reads into the attributes of a class, as far as known; None if the class is not to be written as a model.
Keys: TypeAlias = Callable[[type], Mapping[str, str] | None]
# Gets the text, and what tells this mistake from others without naming an object.
Warn: TypeAlias = Callable[[str, object], None]

_TIMEDELTA = "a timedelta, whose JSON form (PT600S) Go cannot read. To fix it, write informer.Duration.of(…)"
_NO_ZONE = "a datetime without a time zone, which Go cannot read. To fix it, add one: datetime.now(UTC)"
_NOT_FINITE = "NaN or infinite, which JSON does not have. To fix it, leave it out or write a string"


def plain_copy(
    body: Body, api: Any, *, applies: bool = False, keys_of: Keys = lambda _: None, warn: Warn = lambda *_: None
) -> dict[str, Any]:
    """Return a deep copy that has only JSON's own types.

    Args:
        body: What is written.
        api: The client, which is asked about values of other types.
        applies: It is for an apply and no merge patch. Stored objects depend on the differences: an apply writes UTC as `Z`,
            and sends a timedelta or NaN (as null) with a warning.
        keys_of: Tells the classes that are written as a model reads them. Others keep the names of their attributes.
        warn: Called for a value that is sent although it should not be.

    Raises:
        TypeError: A value cannot be written; names the field.
        ValueError: It contains itself.
    """
    try:
        if isinstance(plain := _copy_if_plain(body), dict):
            return plain
        plain = _Encoder(api, applies, keys_of, warn).plain(body, ())
    except RecursionError:
        raise ValueError("what is written contains itself, or is nested too deeply") from None
    return dict(plain)


def _copy_if_plain(value: Any) -> Any:
    """Return a copy of what has only ASCII texts, integers and the like; else `...`. It takes a tenth of `_Encoder`'s time."""
    kind = type(value)
    if kind is dict:
        members = {}
        for key, member in value.items():
            if type(member) is not str or not member.isascii():
                member = _copy_if_plain(member)  # noqa: PLW2901
            if member is ... or type(key) is not str or not key.isascii():
                return ...
            members[key] = member
        return members
    if kind is list:
        items = [_copy_if_plain(item) for item in value]
        return ... if ... in items else items
    return value if value is None or kind is int or kind is bool or (kind is str and value.isascii()) else ...


@attrs.frozen
class _Encoder:
    api: Any
    applies: bool
    keys_of: Keys
    warn: Warn

    def plain(self, value: Any, path: Path) -> Any:
        match value:
            case None | bool():
                return value
            case enum.Enum():
                return self.plain(value.value, path)
            case str():
                return str.encode(value, errors="replace").decode()  # a lone surrogate, as in a file name, is no UTF-8
            case int():
                return int(value)
            case float():
                return float(value) if math.isfinite(value) else self._only_applied(None, path, _NOT_FINITE)
            case Mapping():
                members = ((self._key(key, path), member) for key, member in value.items())
                return {key: self.plain(member, (*path, key)) for key, member in members}
            case list() | tuple():
                return [self.plain(item, (*path, n)) for n, item in enumerate(value)]
            case AbstractSet():  # in one order, or each process would write it anew
                with suppress(TypeError):
                    return self.plain(sorted(value), path)
                return sorted(self.plain([*value], path), key=json.dumps)  # enums and instances have no order
            case Duration() if problem := duration_problem(str(value)):
                raise _refusal(path, problem)
            case Duration() | Quantity():
                return str(value)
            case timedelta():
                text = msgspec.to_builtins(timedelta(value.days, value.seconds, value.microseconds))
                return self._only_applied(text, path, _TIMEDELTA)
            case datetime():
                if value.utcoffset() is None:
                    self._warn(path, _NO_ZONE)
                return value.isoformat().replace("+00:00", "Z") if self.applies else value.isoformat()
            case date():
                return value.isoformat()
            case _:
                return self.plain(self._simpler(value, path), path)

    def _key(self, key: object, path: Path) -> str:
        plain = self.plain(key, path)
        if isinstance(plain, list | dict):
            raise _refusal(path, f"a map with a {type(key).__name__} for a key; JSON has only strings there")
        return plain if isinstance(plain, str) else json.dumps(plain)

    def _simpler(self, value: Any, path: Path) -> Any:
        """Return the members of an instance, or the text of another value."""
        cls = type(value)
        if is_generated(cls):
            members = ((cls.attribute_map[name], getattr(value, name)) for name in cls.openapi_types)
            return {key: member for key, member in members if member is not None}
        if attrs.has(cls) or dataclasses.is_dataclass(cls):
            return self._attributes(value, path)
        if is_pydantic(cls) and not hasattr(cls, "to_dict"):
            return value.model_dump(by_alias=True, exclude_none=self.applies)
        if isinstance(value, msgspec.Raw):
            return msgspec.json.decode(value)
        if isinstance(value, msgspec.Struct):
            return self._struct(value)
        with suppress(TypeError):
            return msgspec.to_builtins(value)
        with suppress(AttributeError, TypeError):
            if (simpler := self.api.sanitize_for_serialization(value)) is not value:
                return simpler
        raise _refusal(path, f"a {cls.__name__}, which has no JSON form")

    def _struct(self, value: msgspec.Struct) -> Any:
        """Let msgspec decide which keys there are. It would write the values by other rules than ours."""
        written = msgspec.to_builtins(value, enc_hook=lambda _: None)
        members = msgspec.structs.astuple(value)
        if isinstance(written, list | tuple):
            tag = [*written[: value.__struct_config__.tag is not None]]
            return [*tag, *members][: len(written)]
        written |= {
            key: one for key, one in zip(value.__struct_encode_fields__, members, strict=True) if key in written
        }
        if isinstance(
            value, Metadata
        ):  # empty lists would remove the finalizers, and keep a child from getting its owner
            return {key: member for key, member in written.items() if member}
        return written if self.keys_of(type(value)) is None else self._without_absent(written)

    def _without_absent(self, members: dict[str, Any]) -> dict[str, Any]:
        """None removes a member in a patch. An apply does that by leaving it out, and its null may be refused."""
        return {key: member for key, member in members.items() if member is not None or not self.applies}

    def _attributes(self, value: Any, path: Path) -> dict[str, Any]:
        cls = type(value)
        fields: Any = attrs.fields(cls) if attrs.has(cls) else dataclasses.fields(cls)
        keys = {one.name: one.metadata.get("json") for one in fields}
        if (read := self.keys_of(cls)) is not None:
            shown = [one.name for one in fields if one.init or keys[one.name] or not one.name.startswith("_")]
            members = {read.get(name) or keys[name] or camel(name): getattr(value, name, None) for name in shown}
            return self._without_absent(_with_durations(members))
        if attrs.has(cls):  # as msgspec writes these
            names = {**keys, **getattr(value, "__dict__", {})}
            keys = {name: keys.get(name) for name in names if keys.get(name) or not name.startswith("_")}
        members = {}
        for name, key in keys.items():
            if (member := getattr(value, name, msgspec.UNSET)) is not msgspec.UNSET:
                members[key or name] = member
                if not key and camel(name) != name:
                    fix = f"give {cls.__name__}.{name} its key: metadata={{'json': {camel(name)!r}}}"
                    self._warn((*path, name), f"written under the name of its attribute. To fix it, {fix}")
        return members

    def _only_applied(self, plain: object, path: Path, mistake: str) -> object:
        if not self.applies:
            raise _refusal(path, mistake)
        self._warn(path, mistake)
        return plain

    def _warn(self, path: Path, mistake: str) -> None:
        self.warn(f"{path_text(path)} is {mistake}", (path[:2], mistake))  # deeper, there may be names of objects


def _with_durations(value: Any) -> Any:
    """Return the value of an attribute with a `Duration` for each timedelta."""
    match value:
        case timedelta():
            return Duration.of(value)
        case Mapping():
            return {key: _with_durations(member) for key, member in value.items() if member is not msgspec.UNSET}
        case AbstractSet():
            return {*map(_with_durations, value)}
        case list() | tuple():
            return (*map(_with_durations, value),)
    return value


def _refusal(path: Path, mistake: str) -> TypeError:
    return TypeError(f"{path_text(path) or 'what is written'} is {mistake}")
