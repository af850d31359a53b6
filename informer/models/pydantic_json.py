"""Lets pydantic write an instance as JSON, and adds what that JSON does not say: which keys were set, and the secrets."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from datetime import datetime, timedelta
from functools import lru_cache, partial
from typing import Any, NamedTuple

from attrs import frozen

from informer.models import pydantic_schemas
from informer.models.duration import Duration
from informer.models.members import Members
from informer.models.metadata import Metadata
from informer.models.pydantic_schemas import Field

_STARS = "**********"


class NotForGo(NamedTuple):
    """A timedelta, or a time without a zone, and the text that pydantic writes for it."""

    value: timedelta | datetime
    text: str


def dump(instance: Any, *, exclude_none: bool, is_read: bool) -> Any:
    """Return JSON values, with `Members` for each instance. Values that pydantic has no good form for stay as they are.

    Args:
        instance: Of a model or a dataclass of pydantic.
        exclude_none: As in pydantic.
        is_read: The class also reads objects. pydantic reads `bytes` as their text, so only those of other classes need base64.

    Raises:
        TypeError: A secret would be stored as stars.
    """
    cls: Any = type(instance)
    own = getattr(instance, "model_dump", None) or partial(pydantic_schemas.adapter(cls).dump_python, instance)
    write = partial(own, by_alias=True, exclude_none=exclude_none, round_trip=_has_json_text(cls), warnings=False)
    try:
        written = write(mode="json")
    except ValueError as error:
        if not any(cause in str(error) for cause in ("unknown type", "utf-8")):
            raise
        written = write()  # binary data, or a class of another library: the encoder knows both
    if _STARS in repr(written):
        written = _revealed(write(), written, cls)
    return _Annotator(pydantic_schemas.classes_in(cls), is_read).value(instance, written)


@lru_cache(1024)
def _has_json_text(cls: type) -> bool:
    """True if an attribute is a `pydantic.Json`, which only a round trip writes as the text that it was."""
    return any(one["type"] == "json" for one in pydantic_schemas.parts(pydantic_schemas.adapter(cls).core_schema))


def _revealed(value: Any, written: Any, cls: type) -> Any:
    """Return the JSON form of some Python values, with the secrets in place of their stars."""
    if hasattr(value, "get_secret_value") and (written is value or written == str(value)):
        secret = value.get_secret_value()
        with suppress(AttributeError, UnicodeDecodeError):
            return secret.decode()
        return secret
    if isinstance(value, Collection) and isinstance(written, dict | list) and len(value) == len(written):
        if isinstance(value, Mapping) and isinstance(written, dict):
            return {key: _revealed(one, written[key], cls) for key, one in zip(written, value.values(), strict=True)}
        if isinstance(written, list):
            return [_revealed(one, item, cls) for one, item in zip(value, written, strict=True)]
    if _STARS in repr(written) and value != written:
        raise TypeError(
            f"{cls.__name__} writes a secret as stars. To fix it, let its serializer call get_secret_value()"
        )
    return written


@frozen
class _Annotator:
    classes: Mapping[type, Sequence[Field]]
    is_read: bool

    def value(self, value: Any, written: Any) -> Any:
        """Walk an instance beside its JSON. Where a serializer has made them differ, the JSON stands."""
        if pydantic_schemas.is_model(type(value)) and type(value).__pydantic_root_model__:
            return self.value(value.root, written)
        match value, written:
            case Metadata(), dict():
                return value
            case Mapping(), dict() if len(value) == len(written):
                return {key: self.value(value.get(key), member) for key, member in written.items()}
            case _, dict():
                return self._members(value, written)
            case AbstractSet(), list():  # in one order, or each process would write it anew
                with suppress(TypeError):
                    return sorted(written)
                return sorted(written, key=partial(json.dumps, default=str))
            case Sequence(), list() if len(value) == len(written):
                return [*map(self.value, value, written)]
            case timedelta(), str() if written.startswith(("P", "-P")):
                return value if isinstance(value, Duration) else NotForGo(value, written)
            case datetime(), str() if value.utcoffset() is None and written == value.isoformat():
                return NotForGo(value, written)
            case bytes(), bytes() if value != written:
                return written.decode()
            case bytes(), str() if not self.is_read and value == written.encode():
                return value
        return written

    def _members(self, instance: Any, written: dict[str, Any]) -> dict[str, Any]:
        cls: Any = type(instance)
        classes = self.classes
        if cls not in classes and pydantic_schemas.is_model(cls):  # a subclass, or under `Any`
            classes = {**pydantic_schemas.classes_in(cls), **classes}
        if cls not in classes:
            return written
        members, below = Members(instance, written), _Annotator(classes, self.is_read)
        was_set = getattr(instance, "model_fields_set", None)
        for field in classes[cls]:
            if (key := field.alias or field.name) not in written:
                continue
            value = getattr(instance, field.name, None)
            members[key] = below.value(value, written[key])
            if field.alias is None and (key,) not in field.read_at:
                key = _move(members, key, field)
            if (key,) in field.read_at:
                members.aliases[key] = [str(path[0]) for path in field.read_at if len(path) == 1]
            if field.name not in (was_set or ()) and _is_default(value, field.schema):
                if was_set is not None:
                    members.unset.add(key)
                if not value:
                    members.empty_defaults.add(key)
        return members


def _move(members: Members, key: str, field: Field) -> str:
    """Put the value of an attribute that has only a `validation_alias` where it is read, and return its key in `members`."""
    *parents, last = field.read_at[0]
    if not all(isinstance(step, str) for step in field.read_at[0]):
        return key
    holder: Any = members
    value = members.pop(key)
    if parents and value is None:
        return key
    for step in parents:
        holder = holder.setdefault(step, {})
    holder[last] = value
    return key if parents else str(last)


def _is_default(value: Any, schema: pydantic_schemas.Schema) -> bool:
    """False also for a default that was changed in place, and for the one value of a `Literal`, which is a tag."""
    if schema["type"] != "default" or len(schema["schema"].get("expected", ())) == 1:
        return False
    with suppress(Exception):  # a factory may take arguments
        return bool(value == (schema["default"] if "default" in schema else schema["default_factory"]()))
    return False
