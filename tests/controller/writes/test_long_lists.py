"""The work of an apply grows linearly with the length of a list. It is counted in function calls, and not timed."""

import json
import sys

import pytest

from informer import KubeObject
from informer.controller._writes.managed_fields import ListIndex, managers_of
from informer.controller._writes.migration import transfers
from informer.controller._writes.noop import server_side_apply

WORK = {
    "fingerprint": lambda obj, _: server_side_apply.fingerprint(obj, "ours"),
    "compare": lambda obj, body: server_side_apply.matches_body(obj, "ours", "v1", body),
    "take": lambda obj, _: transfers.take_same_names(obj, "new", ["ours"], "v2"),
    "blame": lambda obj, body: managers_of(obj, ("items", len(body["items"]) - 1)),
}
FORGED = {
    "a key that no item has": lambda names: {f'k:{{"other":"{name}"}}': {} for name in names},
    "other keys in each step": lambda names: {f'k:{{"{name}":1}}': {} for name in names},
    "one step for all items": lambda names: {'k:{"same":1}': {f"f:{name}": {} for name in names}},
}
"""Steps that the server never writes, but accepts from any client that may change the object."""


def calls(work, kind: str, length: int) -> int:
    names = [f"N{number}" for number in range(length)]
    if kind == "map":
        items = [{"name": name, "value": "1"} for name in names]
        fields = {f'k:{{"name":"{name}"}}': {".": {}, "f:name": {}, "f:value": {}} for name in names}
    elif kind == "set":
        items, fields = names, {f'v:"{name}"': {} for name in names}
    else:
        items, fields = [{"name": name, "same": 1} for name in names], FORGED[kind](names)
    entry = {"manager": "ours", "operation": "Apply", "apiVersion": "v1", "fieldsV1": {"f:items": fields}}
    obj = KubeObject.parse(json.dumps({"metadata": {"name": "a", "managedFields": [entry]}, "items": items}).encode())
    events = []
    sys.setprofile(lambda *_: events.append(None))
    try:
        result = work(obj, {"metadata": {"name": "a"}, "items": items})
    finally:
        sys.setprofile(None)
    assert result or kind in FORGED
    return len(events)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("kind", ["map", "set", *FORGED])
@pytest.mark.parametrize("work", WORK.values(), ids=WORK)
def test_cost_grows_linearly_with_the_list_length(work, kind):
    """When a list in an applied object has 600 items instead of 60, processing its managedFields should take at most
    eleven times as many Python function calls.
    """
    assert calls(work, kind, 600) <= 11 * calls(work, kind, 60)


def test_list_index_finds_items_in_list_order():
    """When `ListIndex` looks up list items by their managedFields keys, such as `k:{"port":1,"protocol":"TCP"}`, it
    should return the matches in the order of the list, not the order of the keys.
    """
    items = [{"port": 2, "protocol": "UDP"}, "text", {"port": 1}, {"port": 1, "protocol": "TCP"}, {"a": [1]}]
    index, tcp, udp = ListIndex(items), 'k:{"port":1,"protocol":"TCP"}', 'k:{"port":2,"protocol":"UDP"}'
    assert ListIndex(items[:4]).items_in([tcp, ".", udp]) == [(udp, items[0]), (tcp, items[2]), (tcp, items[3])]
    assert [index.first(step) for step in (tcp, 'v:{"a":[1]}', 'v:{"a":[2]}', "f:a")] == [
        items[2],
        items[4],
        None,
        None,
    ]
