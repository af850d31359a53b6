"""Shorten the huge lists of invalid durations or quantities in an object, because pydantic cannot stop after 101 errors.

pydantic takes 3 µs to build and list the error for one such item, which adds up to 1 to 3 s for 1.5 MB. Only a sample
of the items is parsed here, so a valid list pays almost nothing. A list stays whole if the sample misses its invalid
items, or if it lies inside another list or a map.
"""

from itertools import islice

import msgspec
from msgspec import Raw

from informer._core.invalid.problems import MAX_PROBLEMS
from informer._models.pydantic.nodes import Node
from informer._models.shapes.base import split_array, split_object
from informer._models.shapes.fast_path import RAW_NULL
from informer._models.values.leaves import LeafType

MIN_OBJECT_BYTES = 300_000
"""A smaller object has too few items for this to matter."""
_MIN_LIST_BYTES = 20_000
_SAMPLE_STEP = 100


def shortened(node: Node, raw: Raw) -> Raw:
    """Return a value in which each list of durations or quantities ends after its sample's 101st invalid item."""
    if len(raw) < _MIN_LIST_BYTES:
        return raw
    if node.may_use_unknown:  # a union or the user's code gets this value, and must get all of it
        return raw
    if any(part.tolerates_errors for part in node.with_item()):
        return raw
    first_byte = bytes(memoryview(raw)[:1])
    if first_byte == b"{" and node.fields:
        try:
            fields = split_object(raw)
        except ValueError:  # a key is not UTF-8, which the caller reports
            return raw
        new_fields = {key: shortened(node.fields[key], fields[key]) for key in fields if key in node.fields}
        return raw if new_fields.items() <= fields.items() else Raw(msgspec.json.encode(fields | new_fields))
    if first_byte == b"[" and node.item and node.item.leaf:
        return _shortened_list(raw, node.item.leaf, allows_null=node.item.nullable)
    return raw


def _shortened_list(raw: Raw, leaf: LeafType, *, allows_null: bool) -> Raw:
    items = split_array(raw)
    sample = (n for n in range(0, len(items), _SAMPLE_STEP) if not (allows_null and items[n] == RAW_NULL))
    invalid = (n for n in sample if leaf.read(bytes(items[n]))[1])
    last = next(islice(invalid, MAX_PROBLEMS, None), None)
    return raw if last is None else Raw(msgspec.json.encode(items[: last + 1]))
