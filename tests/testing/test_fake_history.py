import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from informer._codec.json_patch import PatchError, json_patch
from informer.testing._apiserver.history import History, Key, Stored
from informer.testing._apiserver.patches import merge_patch

OPERATIONS = st.lists(st.tuples(st.sampled_from("abc"), st.booleans(), st.sampled_from([0, 1])), max_size=40)


def stored(key: Key, version: int) -> Stored:
    return Stored(key, version, b"%d" % version, b"%d" % version)


def play(operations: list[tuple[str, bool, int]]) -> tuple[History, list[list[dict[Key, Stored]]]]:
    """Plays puts and deletes on two tables; returns the states of both after each version."""
    history = History(version=0)
    tables = [history.table(), history.table()]
    states = [[{}, {}]]
    for name, put, which in operations:
        key, table = ("", name), tables[which]
        if put:
            history.put(table, key, lambda version, key=key: stored(key, version))
        elif key in table.objects:
            history.remove(table, key, lambda version, key=key: stored(key, version))
        else:
            continue
        states.append([dict(one.objects) for one in tables])
    return history, states


@given(OPERATIONS)
def test_every_version_can_be_reconstructed(operations: list[tuple[str, bool, int]]):
    """When the fake server's history has not been compacted, it should reproduce the objects as they were at each
    earlier resourceVersion.
    """
    history, states = play(operations)
    assert history.version == len(states) - 1
    for version, state in enumerate(states):
        assert [table.at(version) for table in history.tables] == state


@pytest.mark.long
@given(OPERATIONS)
def test_replaying_the_log_yields_the_current_state(operations: list[tuple[str, bool, int]]):
    """When the changes recorded since any resourceVersion are replayed on the objects of that version, the result
    should equal the fake server's current objects.
    """
    history, states = play(operations)
    for version, state in enumerate(states):
        for table, objects in zip(history.tables, state, strict=True):
            for change in table.since(version):
                assert change.version > version
                assert objects.get(change.key) is change.old
                if change.new is None:
                    del objects[change.key]
                else:
                    objects[change.key] = change.new
            assert objects == table.objects


@pytest.mark.long
@given(OPERATIONS, st.data())
def test_versions_after_a_compaction_can_be_restored(operations: list[tuple[str, bool, int]], data: st.DataObject):
    """When a test simulates an etcd restore after a compaction, the fake API server's storage should be able to roll
    all objects back to any resourceVersion that was not compacted away.
    """
    history, states = play(operations)
    floor = data.draw(st.integers(0, history.version))
    history.compact(floor)
    for version in range(floor, history.version + 1):
        assert [table.at(version) for table in history.tables] == states[version]
    assert all(table.forgotten <= floor for table in history.tables)
    back = data.draw(st.integers(floor, history.version))
    with pytest.raises(ValueError, match="cannot restore"):
        history.restore(history.version + 1)
    history.restore(back)
    assert history.version == back
    assert [table.objects for table in history.tables] == states[back]
    with pytest.raises(ValueError, match="cannot compact"):
        history.compact(back + 1)


JSON = st.recursive(
    st.none() | st.booleans() | st.integers(0, 2) | st.sampled_from(["", "x"]),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(["a", "b", "~/"]), inner, max_size=3),
    max_leaves=8,
)


def without_null(value):
    if isinstance(value, dict):
        return {name: without_null(one) for name, one in value.items() if one is not None}
    return value


@pytest.mark.long
@given(JSON, JSON)
def test_merge_patch_is_idempotent(target, patch):
    """When `merge_patch` applies the same JSON merge patch a second time, it should change nothing. Applying a patch to
    `None` should return the patch without its null fields.
    """
    once = merge_patch(target, patch)
    assert merge_patch(once, patch) == once
    assert merge_patch(None, patch) == without_null(patch)
    assert merge_patch(target, {}) == (target if isinstance(target, dict) else {})


@pytest.mark.parametrize(
    ("target", "patch", "expected"),
    [
        ({"a": "b"}, {"a": "c"}, {"a": "c"}),
        ({"a": "b"}, {"b": "c"}, {"a": "b", "b": "c"}),
        ({"a": "b"}, {"a": None}, {}),
        ({"a": ["b"]}, {"a": "c"}, {"a": "c"}),
        ({"a": {"b": "c"}}, {"a": {"b": "d", "c": None}}, {"a": {"b": "d"}}),
        ({"a": [{"b": "c"}]}, {"a": [1]}, {"a": [1]}),
        ({"e": None}, {"a": 1}, {"e": None, "a": 1}),
        ([1, 2], {"a": "b", "c": None}, {"a": "b"}),
        ({}, {"a": {"bb": {"ccc": None}}}, {"a": {"bb": {}}}),
    ],
)
def test_merge_patch_matches_the_rfc_examples(target, patch, expected):
    """When the fake API server's `merge_patch` function is given the examples from RFC 7396 (JSON Merge Patch), it
    should return the results that the RFC lists.
    """
    before = json.dumps(target)
    assert merge_patch(target, patch) == expected
    assert json.dumps(target) == before


@pytest.mark.parametrize(
    ("target", "steps", "expected"),
    [
        ({"foo": "bar"}, [{"op": "add", "path": "/baz", "value": "qux"}], {"foo": "bar", "baz": "qux"}),
        ({"foo": ["a"]}, [{"op": "add", "path": "/foo/0", "value": "b"}], {"foo": ["b", "a"]}),
        ({"foo": ["a"]}, [{"op": "add", "path": "/foo/1", "value": "b"}], {"foo": ["a", "b"]}),
        ({"foo": ["a"]}, [{"op": "add", "path": "/foo/-", "value": ["b"]}], {"foo": ["a", ["b"]]}),
        ({"foo": ["a", "b"]}, [{"op": "remove", "path": "/foo/0"}], {"foo": ["b"]}),
        ({"a": {"x": 1}}, [{"op": "move", "from": "/a/x", "path": "/b"}], {"a": {}, "b": 1}),
        (
            {"a": [1]},
            [{"op": "copy", "from": "/a", "path": "/b"}, {"op": "add", "path": "/b/-", "value": 2}],
            {"a": [1], "b": [1, 2]},
        ),
        (
            {"a/b": 1, "m~n": 2},
            [{"op": "test", "path": "/a~1b", "value": 1}, {"op": "remove", "path": "/m~0n"}],
            {"a/b": 1},
        ),
        ({"a": 1}, [{"op": "replace", "path": "", "value": [1]}], [1]),
        ({"a": {"b": [1.0]}}, [{"op": "test", "path": "/a", "value": {"b": [1]}}], {"a": {"b": [1.0]}}),
        # In these, the API server departs from the RFC.
        ({}, [{"op": "replace", "path": "/x", "value": 1}], {"x": 1}),
        ({}, [{"op": "test", "path": "/x", "value": None}, {"op": "add", "path": "/y"}], {"y": None}),
        ({}, [{"op": "copy", "from": "/x", "path": "/y"}], {"y": None}),
        ({"l": [1, 2]}, [{"op": "remove", "path": "/l/-1"}, {"op": "add", "path": "/l/01", "value": 3}], {"l": [1, 3]}),
    ],
)
def test_json_patch_matches_the_api_server(target, steps, expected):
    """When the fake API server's `json_patch` helper applies a JSON Patch (RFC 6902), it should return the document
    that a real server would produce, and leave the original unchanged.
    """
    before = json.dumps(target)
    assert json_patch(target, steps) == expected
    assert json.dumps(target) == before


@pytest.mark.parametrize(
    "step",
    [
        {"op": "test", "path": "/a", "value": True},
        {"op": "test", "path": "/l/0", "value": 2},
        {"op": "remove", "path": "/x"},
        {"op": "replace", "path": "/x/y", "value": 1},
        {"op": "add", "path": "/x/y", "value": 1},
        {"op": "add", "path": "/l/5", "value": 1},
        {"op": "add", "path": "/l/1.0", "value": 1},
        {"op": "remove", "path": "/l/-"},
        {"op": "remove", "path": "/l/2"},
        {"op": "add", "path": "/a/b", "value": 1},
        {"op": "add", "path": "x", "value": 1},
        {"op": "add", "path": "", "value": {}},
        {"op": "nope", "path": "/a"},
        {"path": "/a"},
        {"op": "copy", "from": "/x/y", "path": "/a"},
    ],
)
def test_failed_json_patch_leaves_the_target_unchanged(step):
    """When a JSON Patch operation cannot be applied, `json_patch` should raise without modifying its input."""
    target = {"a": 1, "l": [1]}
    with pytest.raises(PatchError):
        json_patch(target, [{"op": "add", "path": "/l/-", "value": 9}, step])
    assert target == {"a": 1, "l": [1]}
