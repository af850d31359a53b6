"""Replace the asterisks that pydantic writes for a secret with the secret.

Only Python mode keeps the secrets, so an instance is serialized in both modes, and the two results are walked together.
If a serializer may have given a list or a map another order in JSON mode, the write is refused, because one item
could get the secret of another.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from enum import Enum
from functools import cached_property, lru_cache
from itertools import chain
from pathlib import PurePath
from typing import Any

from attrs import define

from informer._models.pydantic import schemas as pydantic_schemas
from informer._models.pydantic.schemas import Schema
from informer._models.values.metadata import Metadata
from informer._models.write.pydantic_item_order import may_be_reordered, may_have_reordered_keys

MASK = "**********"
_CONTAINERS = frozenset({"any", "dataclass", "deque", "dict", "list", "model", "tuple", "typed-dict"})  # core schemas


def reveal_secrets(instance: Any, dumped: Any, written: Any, *, is_read: bool) -> Any:
    """Return the JSON of an instance with each masked secret replaced.

    Args:
        instance: An instance of a pydantic model or dataclass.
        dumped: The instance as it is serialized in Python mode.
        written: The instance as it is serialized in JSON mode.
        is_read: The class is part of an informer's model.

    Raises:
        TypeError: A custom serializer leaves it unclear which secret some asterisks stand for.
    """
    return _Revealer(instance, is_read).reveal(dumped, written)


@define(slots=False)
class _Revealer:
    instance: Any
    is_read: bool

    @cached_property
    def _has_serializer(self) -> bool:
        # A model in an `Any` field brings along serializers that the schema of the instance lacks.
        return any(map(_serializes_around_secrets, chain([type(self.instance)], _model_classes(self.instance))))

    def reveal(self, value: Any, written: Any) -> Any:
        if _is_masked_secret(value, written, is_read=self.is_read):
            secret = value.get_secret_value()
            with suppress(AttributeError, UnicodeDecodeError):  # a str is returned as it is, and so is binary data
                return secret.decode()
            return secret
        if _cannot_hold_secret(value):
            return written

        is_same_size = isinstance(value, Collection) and isinstance(written, dict | list) and len(value) == len(written)
        if is_same_size and isinstance(written, list):
            if not (self._has_serializer and may_be_reordered([*value], written)):
                return [*map(self.reveal, value, written, strict=True)]
        elif is_same_size and isinstance(value, Mapping):
            # The entries whose keys JSON mode has changed, for example from a number to a string, are paired in order.
            old = {key: item for key, item in value.items() if key not in written}
            new = {key: item for key, item in written.items() if key not in value}
            if not (old and self._has_serializer and may_have_reordered_keys(_with_secrets(old), _with_secrets(new))):
                sources = {**value, **dict(zip(new, old.values(), strict=True))}
                return {key: self.reveal(sources[key], item) for key, item in written.items()}

        if MASK in repr(written) and value != written:  # if they are equal, the user's data really has asterisks
            raise TypeError(
                f"{type(self.instance).__name__} serializes a secret as asterisks."
                " To fix it, make its serializer call get_secret_value()"
            )
        return written


def _with_secrets(entries: Mapping[Any, Any]) -> dict[Any, Any]:
    return {key: value for key, value in entries.items() if MASK in repr(value)}


def _cannot_hold_secret(value: Any) -> bool:
    """Return whether a value differs from its JSON only because of its type, so that any asterisks are the user's data."""
    is_url = hasattr(value, "unicode_string")
    return is_url or isinstance(value, Metadata | bytes | PurePath | Enum)


def _is_masked_secret(value: Any, written: Any, *, is_read: bool) -> bool:
    if not hasattr(value, "get_secret_value"):
        return False
    if is_read and written == MASK and isinstance(value.get_secret_value(), bytes):
        # A model's `SecretBytes` contains the stored string itself. In any other class it may or may not need base64,
        # so that class has to choose with a serializer.
        return True
    # `written` is the secret object itself if JSON mode failed. Anything else comes from a custom serializer.
    return written is value or written == str(value)


def _model_classes(instance: Any) -> Iterator[type]:
    """Yield the class of each pydantic model in an instance."""
    pending = [instance]
    seen: dict[int, Any] = {}  # An excluded field or a cached property may refer to a parent.
    while pending:
        value = pending.pop()
        if pydantic_schemas.is_model(type(value)):
            yield type(value)
            value = vars(value)
        if isinstance(value, Mapping | list | tuple) and id(value) not in seen:
            seen[id(value)] = value
            pending += value.values() if isinstance(value, Mapping) else value


@lru_cache(1024)
def _serializes_around_secrets(cls: type) -> bool:
    """Return whether the program's own code serializes a list, a map or an object that can hold a secret."""
    if pydantic_schemas.is_users_function(getattr(cls, "model_dump", None)):
        return True
    schemas = [*pydantic_schemas.walk(pydantic_schemas.adapter(cls).core_schema)]
    definitions = {schema["ref"]: schema for schema in schemas if "ref" in schema}
    for schema in schemas:
        if pydantic_schemas.is_users_function(schema.get("serialization", {}).get("function")):
            inside = [*_with_definitions({**schema, "serialization": None}, dict(definitions))]
            if any(one["type"] in _CONTAINERS for one in inside) and any(map(_may_be_secret, inside)):
                return True
    return False


def _with_definitions(schema: Schema, unvisited: dict[str, Schema]) -> Iterator[Schema]:
    """Yield a schema, every schema nested in it, and those that they refer to."""
    for one in pydantic_schemas.walk(schema):
        yield one
        if definition := unvisited.pop(one.get("schema_ref", ""), None):
            yield from _with_definitions(definition, unvisited)


def _may_be_secret(schema: Schema) -> bool:
    # Every secret type has a serializer, which writes the asterisks.
    return schema["type"] == "any" or schema.get("serialization") is not None
