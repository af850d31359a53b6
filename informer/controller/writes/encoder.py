"""Turns what an author passes to a write into plain JSON values, and warns of values that other programs cannot read."""

from __future__ import annotations

import dataclasses
import enum
import json
import math
from collections import deque
from collections.abc import Callable, Mapping
from collections.abc import Set as AbstractSet
from contextlib import suppress
from datetime import date, datetime, timedelta
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from pathlib import PurePath
from typing import Any, ClassVar, Protocol, TypeAlias

import attrs
import msgspec

from informer.checks.formats import duration_problem
from informer.core.problems import Path, path_text
from informer.models import pydantic_json
from informer.models.classes import camel, empty_defaults, is_generated
from informer.models.duration import Duration
from informer.models.encoded import EncodedInstance
from informer.models.leaves import is_leaf
from informer.models.metadata import Metadata
from informer.models.pydantic_json import UnreadableByGo
from informer.models.pydantic_models import is_handled_by_pydantic


class _ClientObject(Protocol):
    def to_dict(self) -> Any: ...


class _Dataclass(Protocol):
    __dataclass_fields__: ClassVar[dict[str, Any]]


class _PydanticModel(Protocol):
    def model_dump(self) -> Any: ...


Body: TypeAlias = Mapping[str, Any] | _ClientObject | attrs.AttrsInstance | _Dataclass | msgspec.Struct | _PydanticModel

_TIMEDELTA = "a timedelta, whose JSON form (PT600S) Go cannot read. To fix it, write informer.Duration.of(…)"
_NO_ZONE = "a datetime without a time zone, which Go cannot read. To fix it, add one: datetime.now(UTC)"
_NOT_FINITE = "NaN or infinite, which JSON does not have. To fix it, leave it out or write a string"


@attrs.define
class Encoder:
    """Makes a deep copy that has only JSON's own types, with `EncodedInstance` for each instance.

    Attributes:
        api: The client, which is asked about values of other types.
        applies: It is for an apply and no merge patch. Stored objects depend on the differences: an apply writes UTC as `Z`,
            and sends a timedelta or NaN (as null) with a warning.
        is_read: Tells the classes that are a part of a model.
        has_model: Other classes are written as a model would read them, too. Without it, they keep the names of their attributes.
        warn: Called for a value that is sent although it should not be.
        refuses: Else a value without a JSON form is null, as in an instance that is only compared.
        classes: Those of the instances that it has met.
    """

    api: Any
    applies: bool
    is_read: Callable[[type], bool]
    has_model: bool
    warn: Callable[[Path, str], None]
    refuses: bool = True
    classes: set[type] = attrs.Factory(set)

    def plain(self, value: Any, path: Path = ()) -> Any:
        """Return the copy of one value.

        Raises:
            TypeError: A value cannot be written; names the field.
        """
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
            case EncodedInstance():
                self.classes.add(type(value.instance))
                value.update({key: self.plain(member, (*path, key)) for key, member in value.items()})
                return value
            case UnreadableByGo():
                self.warn(path, _TIMEDELTA if isinstance(value.value, timedelta) else _NO_ZONE)
                return value.text
            case Mapping():
                members = ((self._key(key, path), member) for key, member in value.items())
                return {key: self.plain(member, (*path, key)) for key, member in members}
            case list() | tuple() | deque():
                return [self.plain(item, (*path, n)) for n, item in enumerate(value)]
            case AbstractSet():  # in one order, or each process would write it anew
                with suppress(TypeError):
                    return self.plain(sorted(value), path)
                return sorted(self.plain([*value], path), key=json.dumps)  # enums and instances have no order
            case Duration() if problem := duration_problem(str(value)):
                return self._refuse(path, problem)
            case _ if is_leaf(value):
                return str(value)
            case timedelta():
                return self._only_applied(_in_iso(value).text, path, _TIMEDELTA)
            case datetime():
                if value.utcoffset() is None:
                    self.warn(path, _NO_ZONE)
                return value.isoformat().replace("+00:00", "Z") if self.applies else value.isoformat()
            case date():
                return value.isoformat()
            case PurePath() | IPv4Address() | IPv6Address() | IPv4Network() | IPv6Network():
                return str(value)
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
            declared = {cls.attribute_map[name]: getattr(value, name) for name in cls.openapi_types}
            members = EncodedInstance(value, {key: member for key, member in declared.items() if member is not None})
            members.left_out = declared.keys() - members.keys()
            return members
        if is_handled_by_pydantic(cls) and (self.is_read(cls) or not hasattr(cls, "to_dict")):
            return pydantic_json.dump(value, exclude_none=self.applies, is_read=self.is_read(cls))
        if attrs.has(cls) or dataclasses.is_dataclass(cls):
            return self._as_model(value) if self._is_model(cls) else self._by_names(value, path)
        if isinstance(value, msgspec.Raw):
            return msgspec.json.decode(value)
        if isinstance(value, msgspec.Struct):
            return self._struct(value, path)
        with suppress(TypeError):
            return msgspec.to_builtins(value)
        with suppress(AttributeError, TypeError):
            if (simpler := self.api.sanitize_for_serialization(value)) is not value:
                return simpler
        return self._refuse(path, f"a {cls.__name__}, which has no JSON form")

    def _is_model(self, cls: type) -> bool:
        return self.has_model or self.is_read(cls)

    def _struct(self, value: msgspec.Struct, path: Path) -> Any:
        """Let msgspec decide which keys there are. It would write the values by other rules than ours."""
        cls, values = type(value), msgspec.structs.astuple(value)
        written = msgspec.to_builtins(value, enc_hook=lambda _: None)
        if isinstance(written, list | tuple):
            tag = [*written[: cls.__struct_config__.tag is not None]]
            return [*tag, *values][: len(written)]
        members, empty = EncodedInstance(value, written), empty_defaults(value)
        members.left_out = {*cls.__struct_encode_fields__} - written.keys()
        for name, key, member in zip(cls.__struct_fields__, cls.__struct_encode_fields__, values, strict=True):
            if key in members:
                members[key] = _with_timedeltas(member, _in_iso) if self.is_read(cls) else member
                members.empty_defaults |= {key} if name in empty else set()
        if isinstance(value, Metadata):
            lists = {"finalizers", "ownerReferences"} if path == ("metadata",) else set()  # may have been emptied
            for key in members.empty_defaults - lists:
                del members[key]
        return self._without_absent(members) if self._is_model(cls) else members

    def _without_absent(self, members: EncodedInstance) -> EncodedInstance:
        """None removes a member in a patch. An apply does that by leaving it out, and its null may be refused."""
        for key in [key for key, member in members.items() if member is None and self.applies]:
            del members[key]
        return members

    def _as_model(self, value: Any) -> EncodedInstance:
        members, empty = EncodedInstance(value), empty_defaults(value)
        for one in _fields(value):
            named, member = one.metadata.get("json"), getattr(value, one.name, None)
            if (one.init or named or not one.name.startswith("_")) and member is not msgspec.UNSET:
                key = named or camel(one.name)
                members[key] = _with_timedeltas(member, Duration.of)
                members.empty_defaults |= {key} if one.name in empty else set()
                members.guessed |= {} if named else {key: one.name}
        return self._without_absent(members)

    def _by_names(self, value: Any, path: Path) -> EncodedInstance:
        cls, keys = type(value), {one.name: one.metadata.get("json") for one in _fields(value)}
        if attrs.has(cls):  # as msgspec writes these
            names = {**keys, **getattr(value, "__dict__", {})}
            keys = {name: keys.get(name) for name in names if keys.get(name) or not name.startswith("_")}
        members, empty = EncodedInstance(value), empty_defaults(value)
        for name, key in keys.items():
            if (member := getattr(value, name, msgspec.UNSET)) is not msgspec.UNSET:
                members[key or name] = member
                members.empty_defaults |= {key or name} if name in empty else set()
                if not key and camel(name) != name:
                    fix = f"give {cls.__name__}.{name} its key: metadata={{'json': {camel(name)!r}}}"
                    self.warn((*path, name), f"written under the name of its attribute. To fix it, {fix}")
        return members

    def _only_applied(self, plain: object, path: Path, mistake: str) -> object:
        if not self.applies:
            return self._refuse(path, mistake)
        self.warn(path, mistake)
        return plain

    def _refuse(self, path: Path, mistake: str) -> Any:
        if self.refuses:
            raise _refusal(path, mistake)


def _fields(value: Any) -> Any:
    return attrs.fields(type(value)) if attrs.has(type(value)) else dataclasses.fields(value)


def _in_iso(value: timedelta) -> UnreadableByGo:
    return UnreadableByGo(value, msgspec.to_builtins(timedelta(value.days, value.seconds, value.microseconds)))


def _with_timedeltas(value: Any, spell: Callable[[timedelta], object]) -> Any:
    """Return the value of an attribute with each plain timedelta as its class reads one."""
    match value:
        case timedelta() if not isinstance(value, Duration):
            return spell(value)
        case Mapping():
            return {key: _with_timedeltas(one, spell) for key, one in value.items() if one is not msgspec.UNSET}
        case AbstractSet():
            return {_with_timedeltas(item, spell) for item in value}
        case list() | tuple():
            return tuple(_with_timedeltas(item, spell) for item in value)
    return value


def _refusal(path: Path, mistake: str) -> TypeError:
    return TypeError(f"{path_text(path) or 'what is written'} is {mistake}")
