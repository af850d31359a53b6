"""Which rule is made of which check. What the rules do is seen on a real server, in `tests/real/test_rules_real.py`."""

from __future__ import annotations

import re
from typing import Any

import pytest

from informer import Resource
from informer.checks.by_name import KINDS
from informer.cli import cel, rules
from informer.cli.checks import parse_check
from informer.cli.errors import CommandError
from informer.codec import kube_yaml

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
def test_rules_of_a_crd(spec: dict[str, Any], check: str, place: str | None, rule: str | None) -> None:
    """When a check is made a rule of the CRD, it should stand at the field, as deep in the schema as rules can stand."""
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


def test_length_inside_lists() -> None:
    """When a rule stands inside a list, its texts should get a length, for its cost; one that has a length keeps it."""
    made = make({"a": {"type": "array", "maxItems": 3, "items": TEXT}}, "duration:spec.a[*]")
    assert {"op": "add", "path": f"{PLACE}/a/items/maxLength", "value": 64} in made.patch
    made = make({"a": {"type": "array", "maxItems": 3, "items": TEXT | {"maxLength": 9}}}, "duration:spec.a[*]")
    assert not any("maxLength" in one["path"] for one in made.patch)


def test_rules_that_are_there() -> None:
    """When the field has rules already, the new one should be added to them; when it is one of them, there is nothing to do."""
    other = {"rule": "self != ''"}
    made = make({"a": TEXT | {"x-kubernetes-validations": [other]}}, "quantity:spec.a")
    assert made.patch[-1]["path"] == f"{PLACE}/a/x-kubernetes-validations/-"
    made = make({"a": TEXT | {"x-kubernetes-validations": [{"rule": "isQuantity(self)"}]}}, "quantity:spec.a")
    assert (made.patch, made.notes) == ((), ["spec.a has its rule in the CRD already"])
    assert make({"a": {"type": "number"}}, "quantity:spec.a").notes == [
        "spec.a needs no rule in the CRD: its schema allows nothing else"
    ]


def test_policy() -> None:
    """When a policy is made, it should pass what is absent, null or unchanged, and know about lists, maps and status."""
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
def test_a_policy_knows_no_escapes(spec: dict[str, Any], check: str, present: str, value: str) -> None:
    """When a name is no plain one, a policy should name it by its key: escaped, the rule would never hold anything back, and an
    object that is bad already could not be edited elsewhere, not even to take a finalizer off.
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
def test_no_rule(spec: dict[str, Any], check: str, message: str) -> None:
    """When no rule can be made, the reason should be said."""
    with pytest.raises(CommandError, match=message):
        make(spec, check)


def test_other_version() -> None:
    """When the CRD does not have the version, that should be said."""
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
def test_names(name: str, escaped: str) -> None:
    """When a field's name is no identifier of CEL, it should be escaped as Kubernetes does it."""
    assert cel.escape(name) == escaped


@pytest.mark.parametrize(("check", "version"), [("quantity:spec.a", "1.29"), ("quantity:spec.many[*]", "1.25")])
def test_needed_version(check: str, version: str) -> None:
    """When a rule in the CRD needs a newer server, it should name that version; a rule of the policy alone does not count."""
    asked = [parse_check("duration:spec.a"), parse_check(check)]
    text = rules.text(asked, RESOURCE, crd({"a": TEXT, "many": {"type": "array", "items": TEXT}}))
    assert f"They need Kubernetes {version} or newer" in text


@pytest.mark.parametrize("kind", KINDS)
def test_every_check_has_a_rule_with_a_known_minimum_version(kind: str) -> None:
    """When a kind of check is translated to CEL, it should call only functions whose Kubernetes version is recorded."""
    called = set(re.findall(r"(\w+)\(", cel.expression("object", None, ["spec", None, "size"], kind)))
    assert called
    assert called <= cel.FUNCTIONS.keys(), "add the new function to FUNCTIONS in informer/cli/cel.py"


def test_notes_stay_comments() -> None:
    """When a note names a field with a line break, it should not become a document."""
    asked = [parse_check("duration:spec.a"), parse_check('duration:spec["x\\nkind: Pod"]')]
    assert len(kube_yaml.load_all(rules.text(asked, RESOURCE, crd({"a": TEXT})))) == 2
