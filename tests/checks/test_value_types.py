"""`checks.of_type`, `allow=`, and paths that leave out a list."""

import json
import pickle

import pytest

from informer import KubeObject, checks
from informer._degraded.validator import Validator


def problems(check: checks.FieldCheck, spec: object) -> list:
    obj = KubeObject(json.dumps({"metadata": {"name": "a"}, "spec": spec}).encode(), "a")
    return list(Validator([check], None)(obj)[1])


@pytest.mark.parametrize(
    ("name", "good", "bad"),
    [
        ("string", ["", "5"], [5, True, {}, []]),
        ("integer", [0, -(2**63), 2**63 - 1], ["5", 5.5, 2**63, 10**400, True]),
        ("int32", [-(2**31), 2**31 - 1], [2**31, -(2**31) - 1, "1"]),
        ("uint16", [0, 65535], [-1, 65536]),
        ("number", [1, 0.5], ["1", False]),
        ("boolean", [True, False], ["true", 0]),
        ("array", [[], [1]], [{}, "[]"]),
        ("object", [{}, {"a": 1}], [[], "{}"]),
        (
            "base64",
            ["", "YmFy", "YQ==", "YWI=", "Ym\r\nFy\n"],
            ["bar1bar", "YQ", "Y===", "YQ==YQ==", "Ym-_", "Ym Fy", 5],
        ),
    ],
)
def test_of_type_follows_the_go_decoder(name, good, bad):
    """When `checks.of_type` requires a type such as int32, it should accept only null and the values that Go's JSON
    decoder accepts for that type.
    """
    check = checks.of_type("spec.a[*]", name)
    assert problems(check, {"a": [*good, None]}) == []
    assert [one.path[-1] for one in problems(check, {"a": bad})] == [*range(len(bad))]


@pytest.mark.parametrize(
    ("check", "types"),
    [
        (checks.duration("spec.a", allow=["Never"]), ("string",)),
        (checks.quantity("spec.a", allow=["Never"]), ("string",)),
        (checks.timestamp("spec.a", allow=["Never"]), ("string",)),
        (checks.of_type("spec.a", "int32", allow=["Never"]), ("integer", "string")),
        (checks.of_type("spec.a", "enum", allow=["Always", "Never"]), ("string",)),
    ],
)
def test_allowed_string_is_case_sensitive(check, types):
    """When a field validator such as `checks.duration` is given `allow=["Never"]`, it should accept "Never" but reject
    "never", with an error that names "Never" as a valid value.
    """
    assert problems(check, {"a": "Never"}) == []
    (problem,) = problems(pickle.loads(pickle.dumps(check)), {"a": "never"})
    assert '"Never"' in problem.expected
    assert problem.expected_types == types


@pytest.mark.parametrize(
    ("arguments", "error", "says"),
    [
        ({"name": "str"}, ValueError, "use one of string, "),
        ({"name": "enum"}, ValueError, "requires the allowed values"),
        ({"name": "enum", "allow": "Never"}, TypeError, r"allow=\['Never'\]"),
        ({"name": "enum", "allow": [1]}, TypeError, "list of strings"),
    ],
)
def test_of_type_rejects_invalid_arguments(arguments, error, says):
    """When `checks.of_type` is given an invalid argument, it should raise an error that explains the correct usage. For
    example, the error for the unknown type name "str" should list the valid type names.
    """
    with pytest.raises(error, match=says):
        checks.of_type("spec.a", **arguments)


def test_required_field_is_reported_only_if_its_parent_exists():
    """When a `FieldCheck` requires `spec.a[*].b`, it should report a list item without `b`. It should report nothing
    for a null item, or if `spec.a` itself is absent.
    """
    check = checks.FieldCheck("spec.a[*].b", lambda _: None, "a value", required=True)
    assert [one.path for one in problems(check, {"a": [{"b": 1}, {}, None]})] == [("spec", "a", 1, "b")]
    assert problems(check, {}) == []


@pytest.mark.parametrize(
    ("claims", "meant"),
    [
        ([{"disks": {"size": "1Gi"}}], "spec.claims[*].disks.size"),
        ([{"disks": [{"size": "1Gi"}]}], "spec.claims[*].disks[*].size"),
        ([], "spec.claims[*].disks.size"),
        (["1Gi"], ""),
    ],
)
def test_path_through_a_list_suggests_a_wildcard(claims, meant):
    """When a user configures validation for `spec.claims.disks.size` but `claims` is a list of objects, the validation
    error should suggest the path `spec.claims[*].disks.size`.
    """
    (problem,) = problems(checks.quantity("spec.claims.disks.size"), {"claims": claims})
    assert problem.no_command.rpartition(" ")[2] == meant
