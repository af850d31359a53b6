"""Validates and reads selected fields of an object without decoding the rest.

`Projection` is the fast path. It compiles the field paths of all checks into one msgspec decoder that skips every
other field. One pass takes about 4 µs for a pod of 5.5 kB, regardless of the number of fields. Searching for the
field names with `bytes.find` would take 7 µs and would not detect invalid JSON.

A `Projection` only reports whether all fields are valid. If they may not be, the slower `field_search` locates the values.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from operator import attrgetter
from typing import Any

import msgspec
from attrs import define, field
from msgspec import Raw

from informer._codec.raw_json import DECODE_ERRORS

# A field path. None stands for `[*]`, which is every item of a list or every value of a map.
type Steps = tuple[str | None, ...]
type ValueValidator = Callable[[bytes], str | None]

_REMEMBERED = 256
_SHORT = 64
# A `Projection` needs a slot for each field in each object of a list, even if the object is empty.
_MOST_SLOTS = 1_800_000
_ABSENT = Raw(b"")

_members = msgspec.json.Decoder(dict[str, Raw]).decode
_elements = msgspec.json.Decoder(list[Raw]).decode
_members_or_elements = msgspec.json.Decoder(dict[str, Raw] | list[Raw]).decode


@define
class _Node:
    """A node in a tree of field paths. It has either validators (`rules`), named children (`below`) or `[*]` (`each`)."""

    rules: list[ValueValidator] = field(factory=list)
    below: dict[str, _Node] = field(factory=dict)
    each: _Node | None = None
    accepted: set[bytes] = field(factory=set)
    value_in: Callable[[Any], Any] = field(init=False)  # reads a named child from its decoded parent

    def add(self, steps: Steps, rule: ValueValidator) -> bool:
        """Add a validator at a path. Return False on a conflict, such as `limits.cpu` when `limits[*]` is present."""
        if not steps:
            if self.below or self.each:
                return False
            self.rules.append(rule)
            return True
        if self.rules:
            return False
        step, rest = steps[0], steps[1:]
        if step is None:
            if self.below:
                return False
            self.each = self.each or _Node()
            return self.each.add(rest, rule)
        if self.each:
            return False
        return self.below.setdefault(step, _Node()).add(rest, rule)

    def fine(self, values: Iterable[Any]) -> bool:
        """Validate all values at this path in one call, so that a field costs no Python code for the items that lack it."""
        present = filter(None, values)
        if self.rules:
            return all(map(self.accepts, map(bytes, present)))
        if self.each is not None:
            parts: list[Any] = []
            for value in present:
                parts += value.values() if isinstance(value, dict) else value
            return self.each.fine(parts)
        parents = [*present]
        for node in self.below.values():  # noqa: SIM110 - a generator expression is slower
            if not node.fine(map(node.value_in, parents)):
                return False
        return True

    def accepts(self, text: bytes) -> bool:
        if not text or text in self.accepted:  # an absent field is no problem
            return True
        for rule in self.rules:
            if rule(text) is not None:
                return False
        if len(text) <= _SHORT:
            _remember(self.accepted, text)
        return True

    def decoded(self) -> Any:
        """Return the type that msgspec should decode this node's value into."""
        if self.rules:
            return Raw
        if self.each is not None:
            item = self.each.decoded()
            return list[item] | dict[str, item] | None  # type: ignore[valid-type]  # types are made here, not checked
        fields: list[Any] = []
        names: dict[str, str] = {}
        for i, (name, node) in enumerate(self.below.items()):
            kind = node.decoded()
            default: Any = _ABSENT if node.rules else None
            if node.below:
                # Default an absent parent to an empty struct, so that attribute access down to a leaf succeeds.
                default, kind = kind(), kind | None
            fields.append((f"f{i}", kind, default))
            names[f"f{i}"] = name
            node.value_in = attrgetter(f"f{i}")
        return msgspec.defstruct("Projected", fields, rename=names, gc=False, frozen=True)

    def plain_leaves(self, prefix: str = "") -> Iterator[tuple[str, _Node]]:
        """Yield each leaf and each `[*]` node that is not below another `[*]`, with its dotted attribute path."""
        for i, node in enumerate(self.below.values()):
            path = f"{prefix}f{i}"
            if node.rules or node.each is not None:
                yield path, node
            else:
                yield from node.plain_leaves(f"{path}.")


class _Tree:
    """A tree of field paths that do not conflict, and the msgspec decoder compiled from it."""

    def __init__(self) -> None:
        self.root = _Node()

    def compile(self) -> None:
        self._decode = msgspec.json.Decoder(self.root.decoded()).decode
        found = dict(self.root.plain_leaves())
        leaves = {path: node for path, node in found.items() if node.rules}
        self._leaves = [*leaves.values()]
        self._values: Callable[[Any], tuple[Raw, ...]] = lambda _: ()
        if leaves:  # `attrgetter` returns a tuple only for several names, so a single leaf is passed twice.
            self._values = attrgetter(*leaves) if len(leaves) > 1 else attrgetter(*leaves, *leaves)
        self._others = [(attrgetter(path), node) for path, node in found.items() if not node.rules]
        self._accepted: set[bytes] = set()

    def passes(self, raw: bytes) -> bool:
        try:
            found = self._decode(raw)
            values = self._values(found)
            # Nearly all objects have the same few values, so remember the valid combinations. Walking the tree instead
            # makes a listed object with two checks 10 % more expensive. The joined key is unambiguous because JSON
            # values are self-delimiting and none starts with NUL.
            together = b"\0".join(values)
            if together not in self._accepted and not self._accepts(values, together):
                return False
            # An explicit loop, because a generator expression would cost as much as the decoding.
            for get, node in self._others:
                if not node.fine((get(found),)):
                    return False
        except Exception:  # noqa: BLE001 - a parent is null, the JSON is invalid, or a user's rule raised
            return False
        return True

    def _accepts(self, values: tuple[Raw, ...], together: bytes) -> bool:
        for node, value in zip(self._leaves, values, strict=False):
            if not node.accepts(bytes(value)):
                return False
        if len(together) <= _SHORT * len(values):
            _remember(self._accepted, together)
        return True


def _remember(accepted: set[bytes], text: bytes) -> None:
    """Add a valid value to a bounded cache. Most objects of a kind share the same few values."""
    if len(accepted) >= _REMEMBERED:
        accepted.clear()
    accepted.add(text)


class Projection:
    """Validates several fields of an object, usually in a single pass over its JSON.

    Args:
        fields: Pairs of a field path and a validator. A validator takes the field's JSON and returns why it is
            invalid, or None. It must be deterministic, because valid values are cached.
    """

    def __init__(self, fields: Iterable[tuple[Steps, ValueValidator]]) -> None:
        self._trees: list[_Tree] = []
        self._slots_per_item = 0
        for steps, rule in fields:
            self._slots_per_item += None in steps
            # One tree usually suffices. Conflicting paths, such as `limits.cpu` and `limits[*]`, need another.
            if not any(tree.root.add(steps, rule) for tree in self._trees):
                self._trees.append(_Tree())
                self._trees[-1].root.add(steps, rule)
        for tree in self._trees:
            tree.compile()

    def passes(self, raw: bytes) -> bool:
        """Return True if every field is certainly valid, and False if the object needs the full checks."""
        # Counting costs as much as decoding, so it is skipped if the length rules out too many objects.
        slots = self._slots_per_item
        if slots * len(raw) > _MOST_SLOTS and slots * raw.count(b"{") > _MOST_SLOTS:
            return False
        for tree in self._trees:  # noqa: SIM110
            if not tree.passes(raw):
                return False
        return True


def object_members(raw: bytes) -> dict[str, bytes]:
    """Return the undecoded fields of a JSON object.

    Raises:
        ValueError: The input is not a valid JSON object.
    """
    return {name: bytes(member) for name, member in raw_members(raw).items()}


def raw_members(raw: bytes) -> dict[str, Raw]:
    """Like `object_members`, but return views of `raw` instead of copies."""
    try:
        return _members(raw)
    except DECODE_ERRORS as error:
        raise ValueError(f"not readable as JSON: {error}") from None


def list_elements(raw: bytes) -> Sequence[bytes]:
    """Return the undecoded elements of a JSON list.

    Raises:
        ValueError: The input is not a valid JSON list.
    """
    return [*map(bytes, raw_elements(raw))]


def raw_elements(raw: bytes) -> list[Raw]:
    """Like `list_elements`, but return views of `raw` instead of copies."""
    try:
        return _elements(raw)
    except DECODE_ERRORS as error:
        raise ValueError(f"not readable as JSON: {error}") from None


def value_at(raw: bytes, path: Iterable[str | int]) -> bytes | None:
    """Return the JSON at a concrete path, or None if the path does not exist or the input cannot be parsed."""
    return Values(raw).at(path)


class Values:
    """Looks up many paths in one JSON value, and parses each object and list on the way only once."""

    def __init__(self, raw: bytes) -> None:
        self._raw = Raw(raw)
        self._parts: dict[tuple[str | int, ...], Any] = {}  # by path; a `Raw` is a view, so nothing is copied

    def at(self, path: Iterable[str | int]) -> bytes | None:
        """Return the JSON at a concrete path, or None if the path does not exist or the input cannot be parsed."""
        value = self._find(path)
        return None if value is None else bytes(value)

    def first_byte(self, path: Iterable[str | int]) -> bytes:
        """Return the first byte of the JSON at a path, or empty bytes if there is none. This copies no large value."""
        value = self._find(path)
        return b"" if value is None else bytes(memoryview(value)[:1])

    def _find(self, path: Iterable[str | int]) -> Raw | None:
        value = self._raw
        parent: tuple[str | int, ...] = ()
        for part in path:
            if parent not in self._parts:
                self._parts[parent] = _split(value)
            try:
                value = self._parts[parent][part]
            except LookupError, TypeError:
                return None
            parent += (part,)
        return value


def _split(value: Raw) -> dict[str, Raw] | list[Raw] | None:
    try:
        parts: dict[str, Raw] | list[Raw] = _members_or_elements(value)
    except DECODE_ERRORS:
        return None
    return parts


def replaced(raw: bytes, path: Sequence[str | int], value: bytes) -> bytes:
    """Return a copy of the JSON in which the value at a concrete path is replaced.

    Raises:
        ValueError, LookupError: The path does not exist.
    """
    if not path:
        return value
    part, rest = path[0], path[1:]
    parts: Any = _elements(raw) if isinstance(part, int) else _members(raw)
    parts[part] = Raw(replaced(bytes(parts[part]), rest, value))
    return msgspec.json.encode(parts)
