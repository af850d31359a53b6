"""Translating checks to CEL rules. `tests/real/test_rules_real.py` tests the rules on a real server."""

import re
from typing import Any

import pytest

from informer import Resource
from informer._cli import cel, rules
from informer._cli.checks import parse_check
from informer._cli.errors import CommandError
from informer._codec import kube_yaml
from informer.checks._by_name import KINDS

RESOURCE = Resource("example.test", "v1", "widgets", kind="Widget")
TEXT: dict[str, Any] = {"type": "string"}
EITHER: dict[str, Any] = {"x-kubernetes-int-or-string": True}


def crd(spec: dict[str, Any], **root: Any) -> dict[str, Any]:
    schema = {"type": "object", "properties": {"spec": {"type": "object", "properties": spec}, **root}}
    old = {"name": "v0", "schema": {"openAPIV3Schema": {}}}
    version = {"name": "v1", "schema": {"openAPIV3Schema": schema}}
    return {"metadata": {"name": "widgets.example.test"}, "spec": {"versions": [old, version]}}


def make(spec: dict[str, Any], *checks: str, **root: Any) -> rules.Rules:
    return rules.make([parse_check(text) for text in checks], RESOURCE, crd(spec, **root))


PLACE = "/spec/versions/1/schema/openAPIV3Schema/properties/spec/properties"


@pytest.mark.parametrize(
    ("spec", "check", "place", "rule"),
    [
        ({"a": TEXT}, "quantity:spec.a", "/a", "isQuantity(self)"),
        ({"a": {"type": "integer"}}, "int-or-string:spec.a", "/a", "self >= -2147483648 && self <= 2147483647"),
        ({"a": EITHER}, "quantity:spec.a", "/a", "(type(self) == string ? (isQuantity(self)) : (true))"),
        (
            {"a": EITHER},
            "int-or-string:spec.a",
            "/a",
            "(type(self) == string ? (true) : (self >= -2147483648 && self <= 2147483647))",
        ),
        ({"a": EITHER}, "duration:spec.a", "/a", None),
        (
            {"a": {"type": "array", "maxItems": 3, "items": TEXT}},
            "quantity:spec.a[*]",
            "/a/items",
            "isQuantity(self)",
        ),
        (
            {"a": {"type": "object", "maxProperties": 3, "additionalProperties": TEXT}},
            "quantity:spec.a[*]",
            "/a/additionalProperties",
            "isQuantity(self)",
        ),
        (
            {"a": {"type": "object", "additionalProperties": TEXT}},
            'quantity:spec.a["x/y"]',
            "/a",
            "(!('x/y' in self) || isQuantity(self['x/y']))",
        ),
        ({"ä": TEXT}, 'quantity:spec["ä"]', None, None),
    ],
    ids=str,
)
def test_cel_rule_is_added_at_the_deepest_schema_node(
    spec: dict[str, Any], check: str, place: str | None, rule: str | None
) -> None:
    """When the CLI turns a requirement such as "`spec.a` must be a quantity" into a CRD patch, the patch should add a
    CEL rule as close to that field as the schema allows.
    """
    if place is None:
        with pytest.raises(CommandError, match="CEL cannot name"):
            make(spec, check)
        return
    made = make(spec, check)
    assert made.patch[0] == {"op": "test", "path": "/spec/versions/1/name", "value": "v1"}
    last = made.patch[-1]
    assert (last["op"], last["path"]) == ("add", f"{PLACE}{place}/x-kubernetes-validations")
    if rule is not None:
        assert last["value"][0]["rule"] == rule


def test_strings_in_lists_get_a_max_length() -> None:
    """When `scan --print-rules` generates a CEL rule for the strings in a list, the CRD patch should also set their
    `maxLength` to bound the rule's cost, unless the schema already sets it.
    """
    made = make({"a": {"type": "array", "maxItems": 3, "items": TEXT}}, "duration:spec.a[*]")
    assert {"op": "add", "path": f"{PLACE}/a/items/maxLength", "value": 64} in made.patch
    made = make({"a": {"type": "array", "maxItems": 3, "items": TEXT | {"maxLength": 9}}}, "duration:spec.a[*]")
    assert not any("maxLength" in one["path"] for one in made.patch)


def test_rule_is_appended_unless_it_is_redundant() -> None:
    """When the CLI generates a patch that adds a CEL validation rule to a CRD field, the patch should keep the field's
    existing rules, and add nothing that the CRD already enforces.
    """
    other = {"rule": "self != ''"}
    made = make({"a": TEXT | {"x-kubernetes-validations": [other]}}, "quantity:spec.a")
    assert made.patch[-1]["path"] == f"{PLACE}/a/x-kubernetes-validations/-"
    made = make({"a": TEXT | {"x-kubernetes-validations": [{"rule": "isQuantity(self)"}]}}, "quantity:spec.a")
    assert (made.patch, made.notes) == ((), ["spec.a has its rule in the CRD already"])
    assert make({"a": {"type": "number"}}, "quantity:spec.a").notes == [
        "spec.a needs no rule in the CRD: its schema allows nothing else"
    ]


def test_policy_admits_absent_null_and_unchanged_values() -> None:
    """When the CLI generates a ValidatingAdmissionPolicy that requires a field to be a valid quantity, the policy
    should still admit an object in which that field is absent, null or unchanged.
    """
    made = make(
        {"a": {"type": "array", "items": {"type": "object", "properties": {"b": TEXT | {"nullable": True}}}}},
        "quantity:spec.a[*].b",
        "quantity:status.x",
        status={"type": "object", "x-kubernetes-preserve-unknown-fields": True},
    )
    listed, free = (one["expression"] for one in made.policy["spec"]["validations"])
    assert listed == (
        "(request.operation == 'UPDATE' && has(object.spec) && has(object.spec.a) && has(oldObject.spec) && "
        "has(oldObject.spec.a) && object.spec.a == oldObject.spec.a) || "
        "(!has(object.spec) || (!has(object.spec.a) || "
        "object.spec.a.all(i0, (!has(i0.b) || (dyn(i0.b) == null || isQuantity(i0.b))))))"
    )
    assert "type(object.status.x) == string" in free
    assert made.policy["spec"]["matchConstraints"]["resourceRules"][0]["resources"] == ["widgets", "widgets/status"]


@pytest.mark.parametrize(
    ("spec", "check", "present", "value"),
    [
        ({"drain-timeout": TEXT}, "spec.drain-timeout", "'drain-timeout' in {}.spec", "{}.spec['drain-timeout']"),
        ({"a__b": TEXT}, "spec.a__b", "has({}.spec.a__b)", "{}.spec.a__b"),
        ({"namespace": TEXT}, "spec.namespace", "'namespace' in {}.spec", "{}.spec['namespace']"),
        (
            {"m": {"type": "object", "additionalProperties": TEXT}},
            'spec.m["example.test/gpu"]',
            "'example.test/gpu' in {}.spec.m",
            "{}.spec.m['example.test/gpu']",
        ),
    ],
    ids=["dash", "underscores", "keyword", "map"],
)
def test_policy_does_not_escape_field_names(spec: dict[str, Any], check: str, present: str, value: str) -> None:
    """When the CLI generates a ValidatingAdmissionPolicy for a field named `drain-timeout`, the CEL expression should
    use `spec['drain-timeout']`. The escaped form used in CRD rules, `drain__dash__timeout`, would never match in a
    policy.
    """
    (rule,) = (one["expression"] for one in make(spec, f"quantity:{check}").policy["spec"]["validations"])
    unchanged, _, judged = rule.partition(") || ")
    assert unchanged.endswith(f"{value.format('object')} == {value.format('oldObject')}")
    assert present.format("object") in unchanged
    assert present.format("oldObject") in unchanged
    assert f"isQuantity({value.format('object')})" in judged
    assert "__d" not in rule


@pytest.mark.parametrize(
    ("spec", "check", "message"),
    [
        ({}, "duration:spec.a", "the schema has no field a: the server drops it"),
        ({"a": {"type": "integer"}}, "duration:spec.a", "the schema says integer, which no duration is"),
        ({"a": {"type": "object"}}, "quantity:spec.a", "the schema says object, which no quantity is"),
        ({"a": TEXT}, "duration:spec.a[*]", "does not say whether"),
    ],
)
def test_cel_rule_is_not_generated_for_a_missing_or_mistyped_field(
    spec: dict[str, Any], check: str, message: str
) -> None:
    """When the CLI is asked to generate a CEL rule that validates a field as a duration, it should fail with an
    explanation if the CRD lacks that field or declares it an integer.
    """
    with pytest.raises(CommandError, match=message):
        make(spec, check)


def test_version_missing_from_the_crd_is_rejected() -> None:
    """When the CLI is asked to generate CEL rules for version v2 of a resource whose CRD has no v2, it should raise an
    error that names that version.
    """
    with pytest.raises(CommandError, match="no schema of version v2"):
        rules.make([parse_check("duration:spec.a")], Resource("example.test", "v2", "widgets"), crd({}))


@pytest.mark.parametrize(
    ("name", "escaped"),
    [
        ("plain", "plain"),
        ("with-dash", "with__dash__dash"),
        ("with.dot", "with__dot__dot"),
        ("a/b", "a__slash__b"),
        ("a__b", "a__underscores__b"),
        ("namespace", "__namespace__"),
    ],
)
def test_field_names_are_escaped_for_cel(name: str, escaped: str) -> None:
    """When a field name is not a valid CEL identifier, `cel.escape` should escape it as Kubernetes does, for example
    `a/b` as `a__slash__b`.
    """
    assert cel.escape(name) == escaped


@pytest.mark.parametrize(("check", "version"), [("quantity:spec.a", "1.29"), ("quantity:spec.many[*]", "1.25")])
def test_output_names_the_minimum_kubernetes_version(check: str, version: str) -> None:
    """When the CLI prints CEL validation rules to add to a CRD, it should state the minimum Kubernetes version that
    they need, such as 1.29 for `isQuantity`.
    """
    asked = [parse_check("duration:spec.a"), parse_check(check)]
    text = rules.text(asked, RESOURCE, crd({"a": TEXT, "many": {"type": "array", "items": TEXT}}))
    assert f"They need Kubernetes {version} or newer" in text


@pytest.mark.parametrize("kind", KINDS)
def test_generated_cel_uses_only_functions_with_a_known_minimum_version(kind: str) -> None:
    """When the CLI generates a CEL validation rule, every function in the rule should appear in our table of the
    Kubernetes version that each CEL function requires.
    """
    called = set(re.findall(r"(\w+)\(", cel.expression("object", None, ["spec", None, "size"], kind)))
    assert called
    assert called <= cel.FUNCTIONS.keys(), "add the new function to FUNCTIONS in informer/_cli/cel.py"


def test_line_break_in_a_field_name_cannot_escape_a_yaml_comment() -> None:
    """When the CLI prints generated validation rules as YAML and a comment quotes a field name with a line break, the
    rest of that name should not become an extra YAML document.
    """
    asked = [parse_check("duration:spec.a"), parse_check('duration:spec["x\\nkind: Pod"]')]
    assert len(kube_yaml.load_all(rules.text(asked, RESOURCE, crd({"a": TEXT})))) == 2


@pytest.mark.parametrize("nullable", [True, False])
def test_policy_tolerates_a_stored_null(nullable: bool) -> None:
    """When a required field is nullable, it should count as already missing if the old object has a null there."""
    (validation,) = make({"a": TEXT | {"nullable": nullable}}, "required:spec.a").policy["spec"]["validations"]
    assert ("!(has(oldObject.spec.a) && dyn(oldObject.spec.a) != null)" in validation["expression"]) is nullable
