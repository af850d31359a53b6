"""Shorten the huge lists of invalid durations or quantities in an object, because pydantic cannot stop after 101 errors.

pydantic takes 3 µs to build and list the error for one such item, which adds up to a second for 1.5 MB. Only a sample
of the items is parsed here, so a valid list pays almost nothing. A list that evades the sample costs that second.
"""

from itertools import islice

import msgspec
from msgspec import Raw

from informer._core.problems import MAX_PROBLEMS
from informer._models.fast_path import RAW_NULL
from informer._models.pydantic.nodes import Node
from informer._models.shapes import split_array, split_object

MIN_OBJECT_BYTES = 300_000
"""A smaller object has too few items for this to matter."""
_MIN_LIST_BYTES = 20_000
_SAMPLE_STEP = 100


def shortened(node: Node, raw: Raw) -> Raw:
    """Return a value in which each such list ends once it has more invalid items than are reported."""
    if len(raw) < _MIN_LIST_BYTES or node.may_use_unknown:  # a union or the user's code must get the whole value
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
        return _shortened_list(node.item, raw)
    return raw


def _shortened_list(item: Node, raw: Raw) -> Raw:
    assert item.leaf
    items = split_array(raw)
    sample = (n for n in range(0, len(items), _SAMPLE_STEP) if not (item.nullable and items[n] == RAW_NULL))
    invalid = (n for n in sample if item.leaf.read(bytes(items[n]))[1])
    last = next(islice(invalid, MAX_PROBLEMS, None), None)
    return raw if last is None else Raw(msgspec.json.encode(items[: last + 1]))
