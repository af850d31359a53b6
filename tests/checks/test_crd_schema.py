"""`checks.schema`. `tests/real/test_schema_real.py` runs the same cases against a real API server."""

import copy
import json

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from informer import FieldCheck, KubeObject, ScanReport, checks, scan
from informer._listerwatcher.protocol import Page
from informer.checks import _openapi_formats as openapi_formats
from tests.checks.schema_cases import CASES, SPEC_SCHEMA, crd
from tests.degraded.support import Scripted, widget

TEXT = {"type": "string"}


def obj(spec: object, *, version: str = "v1", **more: object) -> KubeObject:
    body = {"apiVersion": f"example.test/{version}", "kind": "Widget", "metadata": {"name": "a"}, "spec": spec, **more}
    return KubeObject.parse(json.dumps(body).encode())


def fields(check: checks.Check, spec: object) -> list[str]:
    return sorted({problem.path_text for problem in check(obj(spec))})


EVERYTHING = checks.schema(crd(SPEC_SCHEMA))


@pytest.mark.quick_cases(56)
@pytest.mark.parametrize(("spec", "expected"), CASES, ids=[json.dumps(spec) for spec, _ in CASES])
def test_check_reports_the_fields_that_the_server_rejects(spec: object, expected: list[str]) -> None:
    """When `checks.schema` validates an object against its CRD, it should report exactly the fields that the API server
    would reject.
    """
    assert fields(EVERYTHING, spec) == expected


@pytest.mark.parametrize(
    ("schema", "value", "text"),
    [
        (
            {**TEXT, "nullable": True, "enum": ["a", None]},
            None,
            'spec.f is null: not one of the allowed values (expected: one of "a")',
        ),
        (TEXT, 5, "spec.f is 5: an integer, not a string (expected: string)"),
        ({"type": "integer"}, 1.5, "spec.f is 1.5: a number, not an integer (expected: integer)"),
        (TEXT | {"enum": ["a", "b"]}, "c", 'spec.f is "c": not one of the allowed values (expected: one of "a", "b")'),
        (TEXT | {"maxLength": 2}, "abc", 'spec.f is "abc": too long (expected: at most 2 characters)'),
        (TEXT | {"pattern": "^a$"}, "b", 'spec.f is "b": does not match the pattern (expected: a match of ^a$)'),
        (TEXT | {"format": "date"}, "b", 'spec.f is "b": not of the format date (expected: the format date)'),
        ({"type": "integer", "minimum": 3}, 2, "spec.f is 2: too small (expected: a number from 3)"),
        ({"type": "integer", "format": "int32"}, 1 << 31, "spec.f is 2147483648: does not fit into int32"),
        ({"type": "boolean"}, 0, "spec.f is 0: an integer, not a boolean (expected: boolean)"),
        (
            {"type": "object", "required": ["a"], "properties": {"a": TEXT}},
            {},
            "spec.f.a: required, and missing",
        ),
        (
            {"type": "array", "items": TEXT, "x-kubernetes-list-type": "set"},
            ["a", "a"],
            'spec.f[1] is "a": the same item twice',
        ),
    ],
)
def test_problem_gives_the_reason_and_the_expected_value(schema: dict[str, object], value: object, text: str) -> None:
    """When `checks.schema` rejects a value, the message should say what is wrong and what is valid, as in "spec.f is 5:
    an integer, not a string (expected: string)".
    """
    check = checks.schema(crd({"type": "object", "properties": {"f": schema}}))
    (problem,) = check(obj({"f": value}))
    assert str(problem).startswith(text)


def test_check_modifies_neither_object_nor_crd() -> None:
    """When `checks.schema` applies a CRD's defaults and pruning to validate an object, both the object and the CRD
    should stay unchanged.
    """
    judged = obj({"unknown": 1, "req": "a"})
    before, schema = judged.raw, crd(SPEC_SCHEMA)
    check = checks.schema(schema)
    assert list(check(judged)) == list(check(judged)) == []
    assert judged.raw == before
    assert schema == crd(SPEC_SCHEMA)


def test_metadata_is_not_validated() -> None:
    """When a CRD's schema constrains `metadata.name` or requires `kind`, `checks.schema` should ignore those
    constraints, because the API server has its own rules for these fields.
    """
    made = crd(SPEC_SCHEMA)
    root = made["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    root["required"] = ["metadata", "spec", "kind"]
    root["properties"]["metadata"] = {"type": "object", "properties": {"name": {"type": "string", "maxLength": 0}}}
    check = checks.schema(made)
    assert list(check(obj({"req": "a"}))) == []
    assert [problem.path_text for problem in check(KubeObject.parse(b'{"metadata":{"name":"a"}}'))] == ["spec"]


def test_object_is_validated_against_its_own_version() -> None:
    """When a CRD has several versions, `checks.schema` should use the schema for the object's apiVersion. For an object
    without an apiVersion, it should use the storage version.
    """
    made = crd({"type": "object", "properties": {"f": TEXT}})
    other = crd({"type": "object", "properties": {"f": {"type": "integer"}}}, version="v2")["spec"]["versions"][0]
    made["spec"]["versions"] = [other | {"storage": False}, *made["spec"]["versions"]]
    check = checks.schema(made)
    assert [problem.reason for problem in check(obj({"f": 1}))] == ["an integer, not a string"]
    assert list(check(obj({"f": 1}, version="v2"))) == []
    (problem,) = check(obj({"f": 1}, version="v3"))
    assert (problem.path_text, problem.expected) == ("apiVersion", "one of v1, v2")
    bare = KubeObject.parse(b'{"metadata":{"name":"a"},"spec":{"f":1}}')  # as built-in kinds come in a LIST
    assert [problem.path_text for problem in check(bare)] == ["spec.f"]


def test_skipped_constraints_are_listed() -> None:
    """When a CRD has CEL rules, or patterns or formats that `checks.schema` cannot evaluate, the check should skip them
    and list them in its `unjudged` attribute.
    """
    rule = {"rule": "self.size() > 1"}
    check = checks.schema(
        crd(
            {
                "type": "object",
                "x-kubernetes-validations": [rule, rule],
                "properties": {
                    "a": TEXT | {"pattern": r"^\pL$"},
                    "b": TEXT | {"format": "hostname"},
                    "c": {"type": "array", "items": TEXT | {"pattern": r"\p{Greek}"}},
                },
            }
        )
    )
    assert list(check(obj({"a": "", "b": "", "c": [""]}))) == []
    named = [text.partition(":")[2].strip() for text in check.unjudged]
    assert named[0] == "spec: 2 CEL rules (x-kubernetes-validations)"
    assert [text.partition(":")[0] for text in named] == ["spec", "spec.a", "spec.b", "spec.c[*]"]
    assert EVERYTHING.unjudged == ()


@pytest.mark.parametrize(
    ("document", "message"),
    [
        ({"kind": "Pod"}, "expected a CustomResourceDefinition, got Pod"),
        ([], "expected a CustomResourceDefinition, got list"),
        ({"metadata": {"name": "x"}, "spec": {"version": "v1"}}, "x has no spec.versions"),
        ({"metadata": {"name": "x"}, "spec": {"versions": [{"name": "v1"}]}}, "version v1 .* has no openAPIV3Schema"),
        (crd({"type": "object", "properties": {"a": 5}}), "the schema at spec.a must be a mapping, not int"),
    ],
    ids=["another kind", "a list", "v1beta1", "no schema", "a broken schema"],
)
def test_malformed_crd_is_rejected(document: object, message: str) -> None:
    """When `checks.schema` gets anything but a CRD with a schema, it should raise a ValueError that says what is wrong."""
    with pytest.raises(ValueError, match=message):
        checks.schema(document)


async def test_scan_combines_the_schema_with_other_checks() -> None:
    """When `scan()` validates objects with both `checks.schema` and `checks.duration`, it should report an invalid
    object once, with the errors from both checks.
    """
    page = Page([widget("good", spec={"req": "a"}), widget("bad", spec={"dur": "1", "i": "x"})], "1")
    more: list[checks.Check] = [EVERYTHING, checks.duration("spec.dur")]
    report: ScanReport = await scan(Scripted(page), checks=more)
    assert isinstance(more[1], FieldCheck)
    (entry,) = report.bad
    assert entry.name == "bad"
    assert {problem.path_text for problem in entry.problems} == {"spec.req", "spec.dur", "spec.i"}
    assert "kubectl patch" in entry.fix_commands()[0]


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from("abreq"), inner, max_size=3),
    max_leaves=8,
)


@pytest.mark.long
@given(st.dictionaries(st.sampled_from([*SPEC_SCHEMA["properties"], "unknown"]), JSON, max_size=6))
def test_any_json_is_validated_deterministically(spec: dict[str, object]) -> None:
    """When `checks.schema` validates an object with random JSON in its `spec` against a CRD's schema, it should raise
    no exception and report the same violations each time.
    """
    first = list(EVERYTHING(obj(spec)))
    assert first == list(EVERYTHING(obj(copy.deepcopy(spec))))
    assert not [problem for problem in first if problem.path[:1] != ("spec",)]


@given(
    st.text(max_size=30),
    st.sampled_from(["date", "date-time", "duration", "byte", "ipv4", "cidr", "mac", "uri", "uuid"]),
)
def test_openapi_format_validation_does_not_crash_on_any_string(text: str, name: str) -> None:
    """When an arbitrary string is validated against an OpenAPI format such as date or uuid, it should never cause an
    exception.
    """
    assert openapi_formats.problem(name, text, "string") in {None, f"not of the format {name}"}


@pytest.mark.parametrize(
    ("name", "start", "unit", "is_valid"),
    [
        ("duration", "1d ", "1", True),
        ("duration", "", "1", False),
        ("byte", "", "YWJj", True),
        ("cidr", "10.0.0.0/", "0", True),
        *((name, "", "0", False) for name in ("date", "date-time", "ipv4", "ipv6", "mac", "uri", "uuid")),
    ],
)
def test_format_of_a_long_value(name: str, start: str, unit: str, is_valid: bool) -> None:
    """When a value has a million characters, its format should be judged. Quadratic work would take hours."""
    value = start + unit * (1_000_000 // len(unit))
    assert (openapi_formats.problem(name, value, "string") is None) is is_valid


def test_pattern_check_avoids_exponential_backtracking() -> None:
    """When a value violates a CRD pattern on which Python's `re` would backtrack exponentially (Cilium has such a
    pattern), `checks.schema` should report the mismatch without hanging.
    """
    spec = {"type": "object", "properties": {"name": {"type": "string", "pattern": "^([-a-zA-Z0-9_]+[.]?)+$"}}}
    body = {"metadata": {"name": "a"}, "spec": {"name": f"{'long-' * 20}name.example.test/"}}
    (problem,) = checks.schema(crd(spec))(KubeObject.parse(json.dumps(body).encode()))
    assert problem.reason == "does not match the pattern"


def of_spec(schema: str) -> checks.Check:
    root = {"properties": {"spec": yaml.safe_load(schema)}}
    return checks.schema({"spec": {"versions": [{"name": "v1", "schema": {"openAPIV3Schema": root}}]}})


def test_crd_from_pyyaml_is_normalized() -> None:
    """When a CRD loaded by PyYAML has empty keywords (`required:`) or a default that became a Python date,
    `checks.schema` should ignore those keywords and treat the date as a string.
    """
    check = of_spec("{required: , properties: {default: {type: string, pattern: , default: 2024-01-01}}}")
    assert (fields(check, {}), fields(check, {"default": 1})) == ([], ["spec.default"])


@pytest.mark.parametrize("schema", ["required: a", "maximum: '5'", "properties: [a]", "pattern: [a-z]"])
def test_keyword_of_the_wrong_type_is_rejected(schema: str) -> None:
    """When a CRD's schema has a keyword of the wrong type, such as `maximum: '5'`, `checks.schema` should raise
    ValueError instead of reporting objects as invalid.
    """
    with pytest.raises(ValueError, match="of the schema at spec must be"):
        of_spec(schema)


@pytest.mark.parametrize(
    ("factor", "number", "is_valid"),
    [
        (0.5, 2, True),
        (0.01, 10**6, True),
        (2.5, 5, True),
        (2.5, 4, True),
        (2.5, 3, False),
        (0.4, 1, False),
        (3, 3 * 10**17 + 1, False),
    ],
)
def test_integer_may_have_been_validated_as_a_float(factor: float, number: int, is_valid: bool) -> None:
    """When an integer is stored under a fractional `multipleOf`, it should be valid if the server accepts it either as
    an integer or as a float, such as 2.0.
    """
    check = checks.schema(crd({"type": "number", "multipleOf": factor}))
    assert fields(check, number) == ([] if is_valid else ["spec"])
