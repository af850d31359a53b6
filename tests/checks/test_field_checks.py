import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from informer import checks
from informer._codec.fields import Projection
from informer._core.objects import KubeObject
from informer._degraded.lister_watcher import DegradedListerWatcher
from informer._listerwatcher.protocol import ListOptions
from informer.checks._field_checks import MisspeltPaths
from tests.degraded.support import Scripted, widget

META = b'{"metadata":{"name":"a","namespace":"team-a"},"spec":%b}'


def obj(spec: object) -> KubeObject:
    raw = spec if isinstance(spec, bytes) else json.dumps(spec).encode()
    return KubeObject.parse(META % raw)


def found(check: checks.FieldCheck, spec: object) -> list[tuple[str, str]]:
    return [(problem.path_text, problem.value) for problem in check(obj(spec))]


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "steps"),
    [
        ("spec.a.b", ("spec", "a", "b")),
        ("spec.groups[*].tenant", ("spec", "groups", None, "tenant")),
        ("spec.limits[*]", ("spec", "limits", None)),
        ("spec[*][*]", ("spec", None, None)),
        ('spec.limits["example.test/gpu"]', ("spec", "limits", "example.test/gpu")),
        (r'spec["a\"b"].c', ("spec", 'a"b', "c")),
        ('["spec"].a', ("spec", "a")),
    ],
)
def test_field_path_is_parsed_into_steps(text, steps):
    """When a field validator such as `checks.duration` is given the path `spec.groups[*].tenant`, it should split the
    path into `("spec", "groups", None, "tenant")`, where None is the wildcard.
    """
    assert checks.duration(text)._parsed.steps == steps


@pytest.mark.parametrize(
    "text",
    [
        "",
        ".",
        "spec.",
        ".spec",
        "spec..a",
        "spec[0]",
        "spec[",
        "[*]",
        "spec.a[*",
        "spec a]",
        'spec[""]',
        "{.spec.refresh}",
        "{spec.refresh}",
        "$.spec",
        "/spec/refresh",
        "spec refresh",
        "spec.'a'",
    ],
)
def test_malformed_field_path_is_rejected(text):
    """When the field validator `checks.duration` is given a malformed path such as `spec..a`, it should raise
    ValueError.
    """
    with pytest.raises(ValueError, match="not a valid field path"):
        checks.duration(text)


@pytest.mark.parametrize(
    ("path", "spec", "problems"),
    [
        ("spec.drainTimeout", {"drainTimeout": "10m"}, []),
        ("spec.drainTimeout", {"drainTimeout": "1"}, [("spec.drainTimeout", '"1"')]),
        ("spec.drainTimeout", {"drainTimeout": None}, []),
        ("spec.drainTimeout", {}, []),
        ("spec.drainTimeout", None, []),
        ("spec.drainTimeout", {"drainTimeout": 0}, [("spec.drainTimeout", "0")]),
        ("spec.drainTimeout", {"drainTimeout": False}, [("spec.drainTimeout", "false")]),
        ("spec.drainTimeout", {"drainTimeout": ""}, [("spec.drainTimeout", '""')]),
        ("spec.drainTimeout", {"drainTimeout": []}, [("spec.drainTimeout", "[]")]),
        ("spec.drainTimeout", {"drainTimeout": {}}, [("spec.drainTimeout", "{}")]),
        ("spec.drainTimeout", [], [("spec", "[]")]),
        ("spec.drainTimeout", "x", [("spec", '"x"')]),
        ("spec.a.b.c", {"a": {"b": 1}}, [("spec.a.b", "1")]),
        ("spec.groups[*].wait", {"groups": [{"wait": "1m"}, {"wait": 0}, {}, None]}, [("spec.groups[1].wait", "0")]),
        ("spec.groups[*].wait", {"groups": {"x.y/z": {"wait": "1"}}}, [('spec.groups["x.y/z"].wait', '"1"')]),
        ("spec.groups[*].wait", {"groups": 7}, [("spec.groups", "7")]),
        ("spec.groups[*].wait", {"groups": [7]}, [("spec.groups[0]", "7")]),
        ("spec.groups[*].wait", {"groups": None}, []),
        ("spec.waits[*]", {"waits": ["1s", "1", None]}, [("spec.waits[1]", '"1"')]),
    ],
)
def test_invalid_duration_is_reported_with_its_path(path, spec, problems):
    """When a field holds an invalid duration, such as "1" without a unit, the validator `checks.duration` should report
    the field's path and value.
    """
    assert found(checks.duration(path), spec) == problems


def test_null_is_rejected_unless_nullable():
    """When `checks.duration` has `nullable=False`, it should reject a null field but accept an absent one."""
    check = checks.duration("spec.drainTimeout", nullable=False)
    assert found(check, {"drainTimeout": None}) == [("spec.drainTimeout", "null")]
    assert found(check, {}) == []


SIZES = [checks.quantity("spec.size"), checks.quantity("spec.limits[*]"), checks.duration("spec.drainTimeout")]


@pytest.mark.parametrize(
    ("spec", "problems"),
    [
        ({"size": ""}, [("spec.size", '""')]),
        ({"size": ".07893E985.90504"}, [("spec.size", "*** (16 characters)")]),
        ({"limits": {"cpu": "500m", "example.test/gpu": "two"}}, [('spec.limits["example.test/gpu"]', '"two"')]),
        ({"size": "1.5Gi", "limits": {"cpu": 2, "memory": "1e3"}}, []),
        ({"size": "1GB"}, [("spec.size", '"1GB"')]),
        ({"size": 0.5}, []),
        ({"size": True}, [("spec.size", "true")]),
        ({"limits": {"cpu": ""}, "drainTimeout": "x"}, [("spec.limits.cpu", '""'), ("spec.drainTimeout", '"x"')]),
    ],
)
def test_invalid_quantity_is_reported_with_its_path_and_value(spec, problems):
    """When a field holds an invalid quantity such as "1GB", the validator `checks.quantity` should report the field's
    path and value.
    """
    assert [one for check in SIZES for one in found(check, spec)] == problems
    assert Projection((c._parsed.steps, c._parsed.judge) for c in SIZES).passes(obj(spec).raw) is not bool(problems)


@pytest.mark.parametrize("text", [b"9007199254740993", b"2147483648", b"-0.0", b"1e400", b"1.000000009e+09"])
def test_value_is_shown_exactly_as_it_was_sent(text):
    """When `checks.duration` finds a JSON number such as `1e400` instead of a duration, its validation error should
    quote the number exactly as it was written, without rounding or reformatting.
    """
    assert found(checks.duration("spec.d"), b'{"d":%b}' % text) == [("spec.d", text.decode())]


def test_values_stay_short_and_printable():
    """When `checks.duration` rejects a huge or unprintable value, its validation error should describe it in fewer
    than 200 printable ASCII characters.
    """
    huge = obj({"d": "x" * (2 << 20)})
    number = obj(b'{"d":%b}' % (b"1" * 5000))
    odd = obj({"d": "\u202e\x00\U0001f600"})
    values = [problem.value for o in (huge, number, odd) for problem in checks.duration("spec.d")(o)]
    assert [len(value) < 200 and value.isascii() and value.isprintable() for value in values] == [True] * 3
    assert json.loads(values[2]) == "\u202e\x00\U0001f600"
    assert values[:2] == ["*** (2097152 characters)", "*** (5000 characters)"]


def test_validators_with_the_same_field_and_format_are_equal():
    """When two field validators are compared with `==`, they should be equal only if they have the same field path and
    expect the same format, such as a duration.
    """
    assert checks.duration("spec.a") == checks.duration("spec.a")
    assert checks.duration("spec.a") != checks.duration("spec.b")
    assert checks.duration("spec.a") != checks.timestamp("spec.a")


def test_custom_rule_reports_its_reason():
    """When a user's own field validator, built with `checks.FieldCheck`, rejects a value, the error message should show
    the field, the value, and the user's texts for the reason and the expected value.
    """
    check = checks.FieldCheck("spec.mode", lambda raw: None if raw == b'"Auto"' else "no mode", "Auto")
    assert [str(problem) for problem in check(obj({"mode": "x"}))] == ['spec.mode is "x": no mode (expected: Auto)']


PATHS = [
    "spec.a",
    "spec.b.c",
    "spec.b",
    "spec.l[*]",
    "spec.l[*].d",
    "spec.l",
    "spec.l.x",
    "spec.b[*][*]",
    "spec[*]",
    "metadata.x",
    "status.t",
]
RULES = [checks.duration, checks.quantity, checks.int_or_string, checks.timestamp]
some_checks = st.lists(
    st.builds(
        lambda rule, path, n: rule(path, nullable=n), st.sampled_from(RULES), st.sampled_from(PATHS), st.booleans()
    ),
    max_size=5,
)
leaves = st.sampled_from([None, "1m", "1", 0, 1, True, "", "2026-01-01T00:00:00Z", 1.5, [], {}])
values = st.recursive(
    leaves,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from("abcdlxt"), inner, max_size=4),
    max_leaves=8,
)


@pytest.mark.long
@given(some_checks, values, values)
def test_combined_validator_never_accepts_an_invalid_object(all_checks, spec, status):
    """When several field validators are combined into one for speed, the combined validator should reject every object
    that any of them would reject alone.
    """
    raw = json.dumps({"metadata": {"name": "a", "x": "1"}, "spec": spec, "status": status}).encode()
    one = KubeObject.parse(raw)
    bad = any(list(check(one)) for check in all_checks)
    projection = Projection((check._parsed.steps, check._parsed.judge) for check in all_checks)
    assert not (bad and projection.passes(raw))


def test_combined_validator_accepts_valid_objects():
    """When validators for several duration and quantity fields are combined into one for speed, the combined validator
    should accept an object in which those fields are valid or absent.
    """
    some = [
        checks.duration("spec.a"),
        checks.duration("spec.b.c"),
        checks.quantity("spec.l[*]"),
        checks.quantity("spec.g[*].q"),
    ]
    projection = Projection((check._parsed.steps, check._parsed.judge) for check in some)
    for spec in (
        {},
        {"a": "1m"},
        {"a": None, "b": {"c": "1s"}},
        {"l": ["1", 2]},
        {"l": {"x": "1"}},
        {"g": [{"q": "1"}, {}]},
        {"b": {}},
    ):
        assert projection.passes(obj(spec).raw), spec
    assert projection.passes(b'{"metadata":{"name":"a"}}')


def test_cache_of_accepted_values_is_bounded():
    """When the fast field validator (`Projection`) accepts 1,000 different values, its cache of valid values should
    hold at most 256. Long values should not be cached.
    """
    projection = Projection([(("spec", "a"), lambda raw: None)])
    for i in range(1000):
        assert projection.passes(b'{"spec":{"a":%d}}' % i)
    (tree,) = projection._trees
    assert len(tree.root.below["spec"].below["a"].accepted) <= 256
    assert len(tree._accepted) <= 256
    assert projection.passes(b'{"spec":{"a":"%s"}}' % (b"a" * 1000))
    assert max(map(len, tree._accepted)) < 1000


@pytest.mark.parametrize(
    "spec",
    [
        {"a": 2, "b": 1},
        {"a": 1, "b": 1},
        {"a": 2, "b": 2},
        {"a": 2},
        {"b": 1},
        {"a": 12},
        {"b": 12},
        {"a": "1", "b": 2},
        {"a": "1\0", "b": 2},
        {"a": [1, 2]},
        {"a": 1, "b": 2, "c": {"d": 2}},
    ],
)
def test_cached_values_are_not_accepted_at_other_paths(spec: dict[str, Any]):
    """When the fast field validator (`Projection`) has cached a value as valid for field `a`, it should still reject
    that value in field `b`, where the value is invalid.
    """
    rules = {("a",): b"1", ("b",): b"2", ("c", "d"): b"1"}
    projection = Projection(
        (steps, lambda raw, good=good: None if raw == good else "bad") for steps, good in rules.items()
    )
    for known in ({"a": 1, "b": 2, "c": {"d": 1}}, {"a": 1}, {"b": 2}, {}, {"a": 1, "b": 2}, {"c": {}}):
        for _ in range(2):
            assert projection.passes(json.dumps(known, separators=(",", ":")).encode())
    assert not projection.passes(json.dumps(spec, separators=(",", ":")).encode())


@pytest.mark.parametrize("key", ['a"b', "a\\b", "a\nb", "é", "a.b", "*", "'"], ids=ascii)
async def test_path_can_contain_any_key(key):
    """When a user configures validation for a field path with special characters in a map key, such as
    `spec.limits["a.b"]`, an invalid value under that key should still be detected.
    """
    path = f"spec.limits[{json.dumps(key, ensure_ascii=False)}]".replace("\\n", "\n")
    judges = [checks.duration(path), checks.duration("spec.limits.plain")]
    assert judges[0]._parsed.steps[-1] == key
    items = [widget("bad", spec={"limits": {key: "1"}}), widget("good", spec={"limits": {key: "1m", "plain": "1m"}})]
    source = DegradedListerWatcher(Scripted(items), checks=judges)
    await source.list(ListOptions())
    assert [*source.quarantine] == ["team-a/bad"]


def test_go_type_selects_the_timestamp_format():
    """When `checks.timestamp` has `go_type="MicroTime"`, it should reject a timestamp without microseconds. A `go_type`
    other than Time or MicroTime should raise ValueError.
    """
    stored = {"t": "2030-01-31T12:00:00Z"}
    assert found(checks.timestamp("spec.t"), stored) == []
    (problem,) = checks.timestamp("spec.t", go_type="MicroTime")(obj(stored))
    assert "MicroTime" in problem.reason
    with pytest.raises(ValueError, match="'Time' or 'MicroTime'"):
        checks.timestamp("spec.t", go_type="time")


FEW = 3


@pytest.mark.long
@given(
    st.lists(st.sampled_from([b"{}", b'{"other":1}', b'{"refesh":1}', b'{"refresh":null}', b"no JSON"]), max_size=20)
)
def test_near_match_for_a_validated_field_is_reported_as_a_typo(specs: list[bytes]):
    """When a validator is configured for `spec.refresh`, but the objects have only the similarly named `spec.refesh`,
    the mismatch should be reported as a likely typo.
    """
    misspelt = MisspeltPaths([checks.duration("spec.refresh"), checks.duration("spec.nothing.like.it")])
    for spec in specs:
        misspelt.look_into(META % spec)
    expected = b'{"refesh":1}' in specs[:FEW] and b'{"refresh":null}' not in specs
    assert misspelt.names() == ({"spec.refresh": "refesh"} if expected else {})


def test_search_for_a_misspelled_field_stops_after_a_few_objects(monkeypatch: pytest.MonkeyPatch):
    """When a user configures validation for a field that no object has, the path may be a typo. The library should look
    for similar field names in only a few objects, to keep large lists fast.
    """
    searched: set[bytes] = set()

    def first(_search: object, _limit: int, raw: bytes) -> dict:
        searched.add(raw)
        return {}

    monkeypatch.setattr("informer._codec.field_search.Search.first", first)
    misspelt = MisspeltPaths([checks.duration("spec.refresh")])
    for number in range(1000):
        misspelt.look_into(b"%d" % number)
    assert len(searched) == FEW
