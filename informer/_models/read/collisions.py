"""Find a set or a map whose entries were chosen to have the same hash, because building it takes quadratic time.

Python randomizes the hash of a string, but not that of a number, a quantity, a UUID, or a tuple or class of those. Neither
msgspec nor pydantic can be interrupted while it builds a collection, so the entries are hashed before the object is read.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import accumulate

import msgspec
from msgspec import Raw

from informer._core.work_budget import OverBudgetError
from informer._models.pydantic.nodes import Node
from informer._models.reasons.expected import LazyProblem
from informer._models.shapes.base import Collection, LeafKeyedMap, Plain, Shape, split_array, split_object
from informer._models.values import leaves
lazy from informer._models.read.model_walk import Position, members_of, positions_in, readers_of

type _ReadEntry = Callable[[bytes], object]
"""Turns the JSON of a set's item or of a map's key into the value that is hashed. It raises if the entry is invalid."""

_SMALL_BYTES = 2000  # no room for enough entries to matter, even if an object has hundreds of such collections
_MAX_COMPARISONS = 1_000_000
# Different hashes can still be chosen to probe the same slots. That is much cheaper, but only the length gives it away.
_PAIRS_PER_COMPARISON = 400  # so one collection can have 20,000 entries
# Distinct hashes below this share no slot once the table has that many, so only the first 22,000 entries can be slow.
_PORTS = 65_536
_MAX_COUNTED_PORTS = 10_000  # so an object can have four sets of all ports


def can_collide(root: Position) -> bool:
    """Return whether a model has a set or a map whose entries are not strings."""
    return any(_entry_readers(position, bracket) for position in positions_in(root) for bracket in (b"[", b"{"))


def has_collisions(root: Position, raw: bytes) -> bool:
    """Return whether building the sets and maps of an object could take too many comparisons."""
    try:
        return any(count > _MAX_COMPARISONS for count in accumulate(_comparisons([root], Raw(raw))))
    except msgspec.MsgspecError, UnicodeDecodeError:
        return False  # the reader reports malformed JSON


def _comparisons(positions: Iterable[Position], raw: Raw) -> Iterator[int]:
    """Yield the comparisons that the entries of the sets and maps may need, at or below one value."""
    readers = {reader for position in positions for reader in readers_of(position)}
    bracket = bytes(memoryview(raw)[:1])
    if not readers or bracket not in {b"[", b"{"}:
        return
    members: dict[str | int, Raw] = dict(split_object(raw).items() if bracket == b"{" else enumerate(split_array(raw)))
    for step, member in members.items():
        if len(member) > _SMALL_BYTES:
            yield from _comparisons([inner for reader in readers for inner, _ in members_of(reader, step)], member)

    for read in (read for reader in readers for read in _entry_readers(reader, bracket)):
        # There are few large items, and a recursive class would read them again at each level.
        small_items = (bytes(member) for member in members.values() if len(member) <= _SMALL_BYTES)
        yield from _comparisons_among(read, map(msgspec.json.encode, members) if bracket == b"{" else small_items)


def _comparisons_among(read: _ReadEntry, entries: Iterable[bytes]) -> Iterator[int]:
    """Yield the comparisons for each entry of one collection: with those of its hash, and for the collection's length."""
    by_hash: dict[int, list[object]] = {}
    length = 0
    paid_for_length = 0
    are_distinct_ports = True
    for entry in entries:
        value = _read_hashable(read, entry)
        if isinstance(value, str):  # such as a string with a pattern or a validator
            yield 1
            continue
        digest = hash(value)
        others = by_hash.setdefault(digest, [])
        if len(others) > 1:
            yield len(others)
        if others or not 0 <= digest < _PORTS:
            are_distinct_ports = False
        if value not in others:
            others.append(value)

        length += 1
        counted = min(length, _MAX_COUNTED_PORTS) if are_distinct_ports else length
        due = counted**2 // _PAIRS_PER_COMPARISON
        yield due - paid_for_length
        paid_for_length = due


def _read_hashable(read: _ReadEntry, entry: bytes) -> object:
    """Return the value of an entry, or None if it is invalid."""
    try:
        value = read(entry)
        hash(value)
    except OverBudgetError:
        raise  # the object's own budget; `Reader` reports that
    except Exception:  # noqa: BLE001 - the reader reports it, but pydantic still adds the later entries
        return None
    return value


def _entry_readers(position: Position, bracket: bytes) -> Sequence[_ReadEntry]:
    """Return how a position reads the entries that it hashes in a JSON array or object, unless they are strings."""
    match position, bracket:
        case Node(), _:
            return position.set_item_readers if bracket == b"[" else position.map_key_readers
        case LeafKeyedMap(leaf=leaf), b"{":
            return [lambda key: leaf.read(key)[0]]
        case Collection(key_type=key_type), b"{" if key_type not in (None, str):
            decode = msgspec.json.Decoder(dict[key_type, int], dec_hook=leaves.decode_hook).decode  # type: ignore[valid-type]
            return [lambda key: next(iter(decode(b"{%b:0}" % key)))]
        case Collection(item=item, container=container), b"[" if container in {set, frozenset}:
            is_string = isinstance(item, Plain) and item.hint is str
            return [] if is_string else [partial(_read_item, item)]
        case _:
            return []


def _read_item(shape: Shape, raw: bytes) -> object:
    problems: list[LazyProblem] = []
    value = shape.read(raw, (), problems)
    return None if problems else value
