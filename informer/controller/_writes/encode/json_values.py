"""Convert the Python values in a body to JSON values, and reject values that the server or Go programs cannot read."""

import dataclasses
import enum
import json
import math
from collections import deque
from collections.abc import Callable, Mapping, Sized
from collections.abc import Set as AbstractSet
from contextlib import suppress
from datetime import date, datetime, timedelta
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from itertools import repeat
from pathlib import PurePath
from typing import Any, ClassVar, Protocol

import attrs
import msgspec

from informer._client.http.transport import Transport
from informer._core.invalid.problems import Path, path_text
from informer._core.work_budget import WorkBudget
from informer._models import work
from informer._models.introspection.classes import camel, empty_defaults, is_generated
from informer._models.pydantic.models import is_handled_by_pydantic
from informer._models.values.duration import Duration
from informer._models.values.leaves import is_leaf, serializing
from informer._models.values.metadata import Metadata
from informer._models.write import pydantic_json
from informer._models.write.encoded import PLAIN_SCALARS, Dropped, EncodedDict, EncodedInstance
from informer._models.write.pydantic_json import UnreadableByGo
from informer.checks._formats import duration_problem
from informer.controller._writes.conditions import Condition


class _ClientObject(Protocol):
    def to_dict(self) -> Any: ...


class _Dataclass(Protocol):
    __dataclass_fields__: ClassVar[dict[str, Any]]


class _PydanticModel(Protocol):
    def model_dump(self) -> Any: ...


type Body = Mapping[str, Any] | _ClientObject | attrs.AttrsInstance | _Dataclass | msgspec.Struct | _PydanticModel

_TIMEDELTA = "a timedelta, whose JSON form (PT600S) Go cannot read. To fix it, write informer.Duration.of(…)"
_NO_ZONE = "a datetime without a time zone, which Go cannot read. To fix it, add one: datetime.now(UTC)"
_CONDITION = (
    "a Condition, which must be a separate argument so that it is merged with the stored conditions:"
    ' patch_status({}, condition), or patch_object(…, {}, condition, subresource="status").'
    " Without the status subresource, or outside status.conditions, write a dict"
)
_NOT_FINITE = "NaN or infinite, which JSON does not have. To fix it, leave it out or write a string"


@attrs.define
class JsonEncoder:
    """Makes a deep copy of a value that has only JSON types. Each class instance becomes an `EncodedInstance` dict.

    Attributes:
        api: The Kubernetes client, whose serializer is the last resort for values of unknown types.
        budget: The budget of the write. It is also in `work.budget`, which takes longer to reach.
        whole_object: The body is for an apply or a create, and not for a merge patch. None then omits an attribute
            instead of removing the field, and UTC is written as `Z`. Objects in clusters were written by these rules,
            so changing them would cause rollouts.
        is_in_model: Returns whether a class is part of some informer's model.
        is_read_back: Returns whether a class is part of a model of the resource that is written.
        controller_has_model: Classes outside any model are then encoded like model classes, with camelCase keys.
            Otherwise their keys are the attribute names, and a name that differs from its camelCase form is rejected.
        warn: Called with the path and a description of each value that is sent although it is probably a mistake.
        strict: Raise TypeError for a value without a JSON form. Otherwise it becomes null, which is good enough for an
            instance that is only compared.
        read_times: The datetimes without a zone that a model has read. An encoder that is not strict adds to them, and
            a strict one accepts them, because they are stored already.
        tracks_dicts: Each dict becomes an `EncodedDict`, which knows the original.
        classes: The classes of all instances that were encoded so far.
    """

    api: Transport
    budget: WorkBudget
    whole_object: bool
    is_in_model: Callable[[type], bool]
    is_read_back: Callable[[type], bool]
    controller_has_model: bool
    warn: Callable[[Path, str], None]
    strict: bool = True
    read_times: set[datetime] = attrs.Factory(set)
    tracks_dicts: bool = False
    classes: set[type] = attrs.Factory(set)

    def encode(self, value: Any, path: Path = ()) -> Any:
        """Return the JSON copy of the value at a path of the body.

        Raises:
            TypeError: A value has no JSON form. The message names its field.
        """
        # Most of a body is ASCII strings in plain dicts, so these cases come before the slower `match`.
        if type(value) in PLAIN_SCALARS and (type(value) is not str or value.isascii()):
            return value
        # Plain JSON takes one stack frame for each level, so that it can be as deep as any valid object.
        if type(value) is dict or type(value) is EncodedDict:
            self.budget.spend(_steps_for_entries(value, path))
            fields = {}
            for key, field in value.items():
                name = key if type(key) is str and key.isascii() else self._key(key, path)
                is_plain = type(field) in PLAIN_SCALARS and (type(field) is not str or field.isascii())
                fields[name] = field if is_plain else self.encode(field, (*path, name))
            return EncodedDict(value, fields) if self.tracks_dicts else fields
        if type(value) is list:
            self.budget.spend(_steps_for_entries(value, path))
            items = []
            for index, item in enumerate(value):
                is_plain = type(item) in PLAIN_SCALARS and (type(item) is not str or item.isascii())
                items.append(item if is_plain else self.encode(item, (*path, index)))
            return items
        return self._encode_other(value, path)

    def _encode_other(self, value: Any, path: Path) -> Any:
        work.spend(10)
        match value:
            case enum.Enum():
                return self.encode(value.value, path)
            case str():
                # A lone surrogate, as in an undecodable file name, is not valid UTF-8.
                return str.encode(value, errors="replace").decode()
            case int():
                return int(value)
            case float():
                return float(value) if math.isfinite(value) else self._reject(path, _NOT_FINITE)
            case EncodedInstance():
                work.spend(130 + 10 * len(value) + _steps_for_entries(value, path))
                self.classes.add(type(value.instance))
                value.update({key: self.encode(field, (*path, key)) for key, field in value.items()})
                return value
            case UnreadableByGo():
                self.warn(path, _TIMEDELTA)
                return value.text
            case Mapping():
                return self.encode(dict(value), path)
            case list() | tuple() | deque():
                return self.encode(list(value), path)
            case AbstractSet():
                return self._set(value, path)
            case Condition():
                return self._reject(path, _CONDITION)
            case Duration() if problem := duration_problem(str(value)):
                return self._reject(path, problem)
            case _ if is_leaf(value):
                return str(value)
            case timedelta():
                return self._reject(path, _TIMEDELTA)
            case datetime():
                return self._datetime(value, path)
            case date():
                return value.isoformat()
            case PurePath() | IPv4Address() | IPv6Address() | IPv4Network() | IPv6Network():
                return str(value)
            case _:
                return self.encode(self._unwrap(value, path), path)

    def _key(self, key: object, path: Path) -> str:
        encoded = self.encode(key, path)
        if isinstance(encoded, str):
            return encoded
        if isinstance(encoded, list | dict):
            raise _type_error(path, f"a map with a {type(key).__name__} as a key, but JSON keys must be strings")
        return json.dumps(encoded)

    def _set(self, value: AbstractSet[Any], path: Path) -> Any:
        """Return a sorted list. Set order differs between processes, so each restart would rewrite the field."""
        with suppress(TypeError):
            return self.encode(sorted(value), path)
        return sorted(self.encode([*value], path), key=json.dumps)  # enums and instances cannot be compared

    def _datetime(self, value: datetime, path: Path) -> str:
        if value.utcoffset() is None and value not in self.read_times:
            self._reject(path, _NO_ZONE)
            self.read_times.add(value)
        return value.isoformat().replace("+00:00", "Z") if self.whole_object else value.isoformat()

    # ------------------------------------------------------------------ instances

    def _unwrap(self, value: Any, path: Path) -> Any:
        """Convert an instance to its fields, or an unknown value to a simpler one. The caller encodes the result."""
        cls: type = type(value)
        if is_generated(cls):
            return _client_object(value)
        if is_handled_by_pydantic(cls) and (self.is_in_model(cls) or not hasattr(cls, "to_dict")):
            keeps_json_types = self.is_read_back(cls) and not pydantic_json.has_union_of_leaf_and_str(cls)
            with serializing(keeps_json_types=keeps_json_types):
                return pydantic_json.dump(value, exclude_none=self.whole_object, is_read=self.is_in_model(cls))
        if attrs.has(cls) or dataclasses.is_dataclass(cls):
            return self._with_model_keys(value) if self._uses_model_rules(cls) else self._with_own_names(value, path)
        if isinstance(value, msgspec.Raw):
            return msgspec.json.decode(value)
        if isinstance(value, msgspec.Struct):
            return self._struct(value, path)
        with suppress(TypeError):
            return msgspec.to_builtins(value)
        if (simpler := self.api.serialize(value)) is not value:
            return simpler
        return self._reject(path, f"a {cls.__name__}, which has no JSON form")

    def _uses_model_rules(self, cls: type) -> bool:
        return self.controller_has_model or self.is_in_model(cls)

    def _struct(self, value: msgspec.Struct, path: Path) -> Any:
        """Let msgspec choose the keys of a Struct, but keep its original values, which we encode by our own rules."""
        cls = type(value)
        values = msgspec.structs.astuple(value)
        by_msgspec = msgspec.to_builtins(value, enc_hook=lambda _: None)
        if isinstance(by_msgspec, list | tuple):  # array_like=True
            tag = [] if cls.__struct_config__.tag is None else [by_msgspec[0]]
            return [*tag, *values][: len(by_msgspec)]

        encoded = EncodedInstance(value, by_msgspec)
        encoded.left_out = {*cls.__struct_encode_fields__} - by_msgspec.keys()
        empty = empty_defaults(value)
        for name, key, field in zip(cls.__struct_fields__, cls.__struct_encode_fields__, values, strict=True):
            if key in encoded:
                encoded[key] = _convert_timedeltas(field, _as_iso_8601) if self.is_in_model(cls) else field
                if name in empty:
                    encoded.empty_defaults.add(key)
            elif field is msgspec.UNSET:
                encoded.dropped[key] = Dropped(field)
        if isinstance(value, Metadata):
            # In the object's own metadata, an empty list may mean that the caller has removed the last item.
            kept_when_empty = {"finalizers", "ownerReferences"} if path == ("metadata",) else set()
            for key in encoded.empty_defaults - kept_when_empty:
                del encoded[key]
        return self._without_nulls(encoded) if self._uses_model_rules(cls) else encoded

    def _with_model_keys(self, value: Any) -> EncodedInstance:
        """Encode an attrs class or a dataclass under the keys from which a model would read it."""
        encoded = EncodedInstance(value)
        encoded.reads_hyphens = self.is_in_model(type(value))
        empty = empty_defaults(value)
        for attribute in _attributes(value):
            explicit_key = attribute.metadata.get("json")
            field = getattr(value, attribute.name, None)
            is_internal = attribute.name.startswith("_") and not attribute.init and not explicit_key
            if is_internal:
                continue
            key = explicit_key or camel(attribute.name)
            if field is msgspec.UNSET:
                encoded.dropped[key] = Dropped(field)
                continue
            encoded[key] = _convert_timedeltas(field, Duration.of)
            if attribute.name in empty:
                encoded.empty_defaults.add(key)
            if not explicit_key:
                encoded.guessed[key] = attribute.name
        return self._without_nulls(encoded)

    def _with_own_names(self, value: Any, path: Path) -> EncodedInstance:
        """Encode an attrs class or a dataclass under its attribute names, unless a model would use other keys."""
        cls = type(value)
        explicit_keys = {attribute.name: attribute.metadata.get("json") for attribute in _attributes(value)}
        names = [*explicit_keys]
        if attrs.has(cls):
            # Like msgspec, include undeclared instance attributes and leave out private ones.
            candidates = {**explicit_keys, **getattr(value, "__dict__", {})}
            names = [name for name in candidates if explicit_keys.get(name) or not name.startswith("_")]

        encoded = EncodedInstance(value)
        empty = empty_defaults(value)
        for name in names:
            field = getattr(value, name, msgspec.UNSET)
            if field is msgspec.UNSET:
                continue
            key = explicit_keys.get(name) or name
            encoded[key] = field
            if name in empty:
                encoded.empty_defaults.add(key)
            if not explicit_keys.get(name) and camel(name) != name:
                self._reject(
                    (*path, name),
                    f"an attribute whose key could be {name!r} or {camel(name)!r}, because no model reads its class."
                    f" To fix it, give {cls.__name__}.{name} its key, such as metadata={{'json': {camel(name)!r}}}",
                )
        return encoded

    def _without_nulls(self, encoded: EncodedInstance) -> EncodedInstance:
        """Omit None from a whole object. An apply removes a field by omitting it, and the server may reject a null."""
        if self.whole_object:
            for key in [key for key, field in encoded.items() if field is None]:
                del encoded[key]
        return encoded

    # ------------------------------------------------------------------ values without a good JSON form

    def _reject(self, path: Path, mistake: str) -> Any:
        if self.strict:
            raise _type_error(path, mistake)


def _steps_for_entries(value: Sized, path: Path) -> int:
    """Return the work for the entries of a map or a list, each of which may get a copy of the path."""
    return 20 + len(value) * (60 + len(path)) // 30


def _client_object(value: Any) -> EncodedInstance:
    """Encode an instance of a generated client class, such as `V1Pod`. Those use None for a field that is not set."""
    cls = type(value)
    declared = {cls.attribute_map[name]: getattr(value, name, None) for name in cls.openapi_types}
    encoded = EncodedInstance(value, {key: field for key, field in declared.items() if field is not None})
    encoded.left_out = declared.keys() - encoded.keys()
    return encoded


def _attributes(value: Any) -> Any:
    return attrs.fields(type(value)) if attrs.has(type(value)) else dataclasses.fields(value)


def _as_iso_8601(value: timedelta) -> UnreadableByGo:
    return UnreadableByGo(msgspec.to_builtins(timedelta(value.days, value.seconds, value.microseconds)))


def _convert_timedeltas(value: Any, convert: Callable[[timedelta], object]) -> Any:
    """Return an attribute's value with each plain timedelta converted to the format that its class can read back."""
    if type(value) in PLAIN_SCALARS:
        return value
    work.spend(15)
    match value:
        case list():
            return [*map(_convert_timedeltas, value, repeat(convert))]
        case timedelta() if not isinstance(value, Duration):
            return convert(value)
        case Mapping():
            fields = {}
            for key, field in value.items():  # as in `encode`, a comprehension would take a second stack frame
                if field is not msgspec.UNSET:
                    fields[key] = _convert_timedeltas(field, convert)
            return EncodedDict(value, fields)
        case AbstractSet():
            return {_convert_timedeltas(item, convert) for item in value}
        case tuple():  # it may be an item of a set, and must then stay hashable
            return tuple(_convert_timedeltas(item, convert) for item in value)
    return value


def _type_error(path: Path, mistake: str) -> TypeError:
    return TypeError(f"{path_text(path) or 'the body to write'} is {mistake}")
