"""The fast path for pydantic classes: recognize, in one pass of msgspec, the objects that need no normalization.

Most objects have no null that matters, no value that pydantic would coerce, and no key that is misspelled. pydantic can
be given their JSON as it is, which takes half the time of normalizing it first (`input`).
"""

from collections.abc import Callable
from typing import Any, Union

import msgspec
from attrs import Factory, define
from msgspec import Raw

from informer._models.pydantic.nodes import Node
from informer._models.shapes.fast_path import MAX_IGNORED_KEYS, can_be_struct_key

_ANY_BUT_NULL = (str, int, float, bool, list, dict)
_ONLY_NULL = type(None)
"""The type of a position that msgspec cannot check. Any real value there fails, so the object takes the slow path."""


@define(eq=False)
class Precheck:
    """A msgspec decoder that is generated from the nodes of a class, and fails for objects that need normalization.

    It rejects an unknown key until the slow path has examined that key's spelling and called `ignore`. It may accept
    invalid values, because pydantic validates the object afterwards.
    """

    root: Node
    _ignored_keys: dict[Node, set[str]] = Factory(dict)
    _decode: Callable[[bytes], object] | None = None
    _is_outdated: bool = False
    _failures: int = 0

    def passes(self, raw: bytes) -> bool:
        """Return whether pydantic can be given this JSON as it is."""
        if self._decode is None or self._should_regenerate():
            self._decode = msgspec.json.Decoder(self._type(self.root, {})).decode
            self._is_outdated = False
        try:
            self._decode(raw)
        except msgspec.MsgspecError, UnicodeDecodeError:
            self._failures += 1
            return False
        return True

    def _should_regenerate(self) -> bool:
        # Generating the decoder takes 30 ms for a model of 150 classes, so it waits for 1, 2, 4, 8... failures.
        return self._is_outdated and self._failures.bit_count() <= 1

    def ignores(self, node: Node, key: str) -> bool:
        """Return whether an undeclared key at this node is already ignored."""
        return key in self._ignored_keys.get(node, ())

    def ignore(self, node: Node, key: str) -> None:
        """Let later objects pass although they have an undeclared key at this node."""
        ignored = self._ignored_keys.setdefault(node, set())
        if len(ignored) >= MAX_IGNORED_KEYS:
            return  # the object may be a map with arbitrary keys, which would grow the set without end
        if can_be_struct_key(key):
            ignored.add(key)
            self._is_outdated = True

    def _type(self, node: Node, visited: dict[Node, Any]) -> Any:
        """Return the msgspec type for the values of a node other than null."""
        if node not in visited:
            visited[node] = _ONLY_NULL  # found by a class that contains itself
            visited[node] = self._new_type(node, visited)
        return visited[node]

    def _new_type(self, node: Node, visited: dict[Node, Any]) -> Any:
        if node.fields and node.item and not node.has_typed_extras:
            return _ONLY_NULL  # a union of a class and a collection
        if node.variants:
            return _ONLY_NULL  # the valid times depend on the class
        if node.fields:
            return self._struct(node, visited)
        if node.item:
            item = self._type(node.item, visited)
            if node.item.nullable:
                item = Union[item, None]  # noqa: UP007 - built at run time
            key = node.key_time_rule.decoded_as if node.key_time_rule else str
            return list[item] | dict[key, item]  # type: ignore[valid-type]
        if node.time_rule:
            others = [json_type for json_type in node.uncoerced_types if json_type is not str]
            return Union[node.time_rule.decoded_as, *others]
        return Union[node.uncoerced_types or _ANY_BUT_NULL]  # noqa: UP007 - built at run time

    def _struct(self, node: Node, visited: dict[Node, Any]) -> Any:
        if not all(map(can_be_struct_key, node.fields)):
            return _ONLY_NULL
        hints = {}
        for key, value in node.fields.items():
            hints[key] = self._type(value, visited)
            if value.nullable and key not in node.drop_if_null:
                hints[key] = Union[hints[key], None]  # noqa: UP007 - built at run time
        if not node.drops_unknown:
            undeclared = self._type(node.item, visited) if node.item else Raw
            hints |= dict.fromkeys(self._ignored_keys.get(node, ()), undeclared)

        fields = []
        for n, (key, hint) in enumerate(hints.items()):
            # If a key has to be added when it is absent, then its absence must fail the check.
            default = msgspec.NODEFAULT if key in node.null_if_absent else None
            fields.append((f"f{n}", hint, default))
        rename = {f"f{n}": key for n, key in enumerate(hints)}
        return msgspec.defstruct("Precheck", fields, rename=rename, forbid_unknown_fields=True, kw_only=True, gc=False)
