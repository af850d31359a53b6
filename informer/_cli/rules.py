"""`scan --print-rules`, which prints validation rules that make the API server enforce the checks on write.

The rules come in two forms: for the CRD's schema, and as a ValidatingAdmissionPolicy for users who do not own the
CRD. Both allow an update of an already invalid object if the invalid field is unchanged. Otherwise nobody could
label the object or remove its finalizer. The CRD's rules allow this only from Kubernetes 1.30. For a path with `[*]`,
the policy requires the whole list or map to be unchanged. For a required field outside of any list or map, the policy
allows the update if the field was already absent or null.
"""

import json
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import takewhile
from typing import Any

from attrs import asdict, frozen

from informer._cli import cel, render
from informer._cli.errors import CommandError, one_line
from informer._codec.json_patch import PatchError, json_patch
from informer._core.invalid.fix_commands import pointer
from informer._core.resource import Resource
from informer._core.structural_schema import INT_OR_STRING
from informer.checks._by_name import CheckOption
from informer.checks._field_checks import parsed

_RULES = "x-kubernetes-validations"
_LENGTH = 64  # The `maxLength` to add where one is needed. It exceeds any realistic duration, quantity or timestamp.
_ANY_LENGTH = {"base64", "string"}


@frozen
class Rules:
    """The validation rules for a set of checks.

    Attributes:
        crd: A fragment of the CRD that contains only the additions and their parents.
        patch: The same additions as a JSON patch for the current CRD.
        policy: The ValidatingAdmissionPolicy.
        binding: The ValidatingAdmissionPolicyBinding that enforces the policy.
        notes: For each check that gets no rule in the CRD, or no rule at all, the reason.
        needs: The oldest Kubernetes version that supports each form, under the keys `crd` and `policy`.
    """

    crd: Mapping[str, Any]
    patch: Sequence[Mapping[str, Any]]
    policy: Mapping[str, Any]
    binding: Mapping[str, Any]
    notes: Sequence[str]
    needs: Mapping[str, str]


def make(asked: Iterable[CheckOption], resource: Resource, crd: Mapping[str, Any]) -> Rules:
    """Build the rules for the checks of a resource.

    Raises:
        CommandError: The CRD has no schema for the resource's version, or none of the checks can be expressed in
            CEL.
    """
    number, schema = _schema(crd, resource)
    fragment: dict[str, Any] = {}
    additions: dict[tuple[str, ...], list[dict[str, str]]] = {}
    validations: list[dict[str, str]] = []
    notes: list[str] = []
    for one in asked:
        message = f"{one.check.path} must be {one.check.expected or one.kind}"
        try:
            validations.append({"expression": _for_policy(one, schema), "message": message})
        except cel.NoRuleError as error:
            notes.append(f"no rule for {one.check.path}: {error}")
            continue
        # Attach a rule about a field's presence to its parent, because the rules of an absent field are not evaluated.
        last = parsed(one.check).steps[-1:] if one.kind in {"required", "absent"} else ()
        way, node, rest = cel.descend(schema, parsed(one.check).steps[: len(parsed(one.check).steps) - len(last)])
        try:
            _require_limits(schema, way)
            _require_length(one, way, node)
            rule = cel.expression("self", node, [*rest, *last], one.kind, typed=True, allow=one.check.allow)
        except cel.NoRuleError as error:
            notes.append(f"no rule in the CRD for {one.check.path}: {error}")
            continue
        if rule == "true":
            notes.append(f"{one.check.path} needs no rule in the CRD: its schema allows nothing else")
        elif any(known.get("rule") == rule for known in node.get(_RULES) or ()):
            notes.append(f"{one.check.path} has its rule in the CRD already")
        else:
            additions.setdefault(tuple(way), []).append({"rule": rule, "message": message})
    if not validations:
        raise CommandError("; ".join(notes))
    for way, rules in additions.items():
        place = fragment
        for step in way:
            place = place.setdefault(step, {})
        place |= _bound(way, _at(schema, way)) | {_RULES: rules}
    return Rules(
        _in_crd(crd, resource, fragment),
        _patch(number, resource, schema, additions),
        _policy(resource, validations),
        _binding(resource),
        notes,
        {"crd": cel.needed_version(one["rule"] for rules in additions.values() for one in rules), "policy": "1.30"},
    )


def text(asked: Iterable[CheckOption], resource: Resource, crd: Mapping[str, Any], *, as_json: bool = False) -> str:
    """Format the rules as YAML for `kubectl apply` with the CRD fragment in a comment, or as one JSON object.

    Raises:
        CommandError: `make` could not build the rules.
    """
    rules = make(asked, resource, crd)
    if as_json:
        return render.as_json(asdict(rules))
    comments = [f"Note: {one_line(note)}." for note in rules.notes]
    if rules.patch:
        name = f"{resource.plural}.{resource.group}"
        command = shlex.join(["kubectl", "patch", "crd", name, "--type=json", "-p", json.dumps(rules.patch)])
        comments += [
            f"If you own the CRD, add rules to its schema. They need Kubernetes {rules.needs['crd']} or newer.",
            "Before 1.30 they reject every update of an object that is already invalid, so fix such objects first. Run:",
            f"   {command}",
            "or merge this fragment into the source of the CRD:",
            *(f"   {line}" for line in render.as_yaml({"spec": rules.crd["spec"]}).splitlines()),
            "",
        ]
    comments.append(
        f"To leave the CRD as it is, pipe this output into kubectl apply -f -. The policy needs Kubernetes {rules.needs['policy']} or newer."
    )
    return "\n".join([*(f"# {line}".rstrip() for line in comments), render.as_yaml(rules.policy, rules.binding)])


def deleted_by(patch: Sequence[Mapping[str, Any]], crd: Mapping[str, Any]) -> list[str]:
    """Return the rules that a CRD would lose through a patch that was built for another revision of that CRD."""
    try:
        patched = json_patch(crd, [dict(operation) for operation in patch])
    except PatchError:
        return []  # kubectl reports this, and changes nothing.
    return sorted(rule for _, rule in set(_rules_in(crd)) - set(_rules_in(patched)))


def _rules_in(node: object, path: tuple[object, ...] = ()) -> Iterator[tuple[object, str]]:
    """Yield the location and the expression of each validation rule in a CRD."""
    if isinstance(node, list):
        for index, item in enumerate(node):
            yield from _rules_in(item, (*path, index))
    elif isinstance(node, Mapping):
        for name, value in node.items():
            if name == _RULES and isinstance(value, list):
                yield from ((path, one["rule"]) for one in value)
            else:
                yield from _rules_in(value, (*path, name))


def _for_policy(one: CheckOption, schema: Mapping[str, Any]) -> str:
    rule = cel.expression("object", schema, parsed(one.check).steps, one.kind, allow=one.check.allow)
    # Unlike a CRD's rules, a policy has no validation ratcheting, so add a condition that allows an unchanged field.
    conditions, places = ["request.operation == 'UPDATE'"], []
    steps = [*takewhile(lambda step: step is not None, parsed(one.check).steps)]
    # For a required field outside of any list or map, allow every update of an object that already lacked the field.
    missing = one.check.required and len(steps) == len(parsed(one.check).steps)
    for place in ("oldObject",) if missing else ("object", "oldObject"):
        for step in steps:
            present, place = cel.untyped_member(place, str(step))  # noqa: PLW2901 - one step further down
            conditions.append(present)
        places.append(place)
    if not missing:
        last = " == ".join(places)
    elif _may_be_null(schema, steps):
        last = f"!({conditions.pop()} && dyn({places[0]}) != null)"
    else:
        last = f"!({conditions.pop()})"
    return f"({' && '.join([*conditions, last])}) || {rule}"


def _may_be_null(schema: Mapping[str, Any], steps: Sequence[str | None]) -> bool:
    """Return False for a declared field that is not nullable, because the API server prunes its null."""
    _, node, undeclared = cel.descend(schema, steps)
    return bool(undeclared or node.get("nullable"))


def _schema(crd: Mapping[str, Any], resource: Resource) -> tuple[int, Mapping[str, Any]]:
    versions = (crd.get("spec") or {}).get("versions") or []
    for number, version in enumerate(versions):
        if version.get("name") == resource.version:
            schema = (version.get("schema") or {}).get("openAPIV3Schema")
            if isinstance(schema, Mapping):
                return number, schema
    raise CommandError(
        f"the CRD has no schema of version {resource.version};"
        " pass the CRD in its apiextensions.k8s.io/v1 form with --crd-file"
    )


def _require_limits(schema: Mapping[str, Any], way: Sequence[str]) -> None:
    """Raise `NoRuleError` for a path through an unbounded list or map, because the API server limits a rule's cost."""
    for number, word in enumerate(way):
        limit = {"items": "maxItems", "additionalProperties": "maxProperties"}.get(word)
        named = number > 0 and way[number - 1] == "properties"  # A field named `items`, not the keyword.
        if limit and not named and limit not in _at(schema, way[:number]):
            path = ".".join(step for step in way[:number] if step != "properties")
            raise cel.NoRuleError(
                f"{path} has no maxItems or maxProperties, and the server refuses rules of unlimited cost; set a limit first,"
                " or use the policy"
            )


def _require_length(one: CheckOption, way: Sequence[str], node: Mapping[str, Any]) -> None:
    """Raise `NoRuleError` if the rule needs a `maxLength` to be added that valid values might exceed."""
    if _bound(way, node) and (one.kind in _ANY_LENGTH or any(len(word) > _LENGTH for word in one.check.allow)):
        raise cel.NoRuleError("it has no maxLength, which a rule in a list or map needs; set one, or use the policy")


def _at(schema: Mapping[str, Any], way: Iterable[str]) -> Mapping[str, Any]:
    for step in way:
        schema = schema[step]
    return schema


def _bound(way: Sequence[str], node: Mapping[str, Any]) -> dict[str, int]:
    """Return the `maxLength` to add to a string inside a list or map, to keep the rule within the CEL cost budget."""
    inside = "items" in way or "additionalProperties" in way
    text = node.get("type") == "string" or node.get(INT_OR_STRING)
    return {"maxLength": _LENGTH} if inside and text and "maxLength" not in node else {}


def _in_crd(crd: Mapping[str, Any], resource: Resource, fragment: Mapping[str, Any]) -> Mapping[str, Any]:
    version = {"name": resource.version, "schema": {"openAPIV3Schema": fragment}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": (crd.get("metadata") or {}).get("name")},
        "spec": {"versions": [version]},
    }


def _patch(
    number: int,
    resource: Resource,
    schema: Mapping[str, Any],
    additions: Mapping[tuple[str, ...], Sequence[Mapping[str, str]]],
) -> Sequence[Mapping[str, Any]]:
    if not additions:
        return ()
    root = ("spec", "versions", str(number))
    patch: list[Mapping[str, Any]] = [{"op": "test", "path": pointer((*root, "name")), "value": resource.version}]
    for way, rules in additions.items():
        place = (*root, "schema", "openAPIV3Schema", *way, _RULES)
        node = _at(schema, way)
        for word, value in _bound(way, node).items():
            patch.append({"op": "add", "path": pointer((*place[:-1], word)), "value": value})
        if node.get(_RULES):
            patch += [{"op": "add", "path": pointer((*place, "-")), "value": rule} for rule in rules]
        else:
            patch.append({"op": "add", "path": pointer(place), "value": list(rules)})
    return patch


def _policy(resource: Resource, validations: Sequence[Mapping[str, str]]) -> Mapping[str, Any]:
    status = any("object.status" in one["expression"] for one in validations)
    rule = {
        "apiGroups": [resource.group],
        "apiVersions": [resource.version],
        "operations": ["CREATE", "UPDATE"],
        "resources": [resource.plural, *[f"{resource.plural}/status"] * status],
    }
    return {
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingAdmissionPolicy",
        "metadata": {"name": _name(resource)},
        "spec": {
            "failurePolicy": "Fail",
            "matchConstraints": {"resourceRules": [rule]},
            "validations": list(validations),
        },
    }


def _binding(resource: Resource) -> Mapping[str, Any]:
    return {
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingAdmissionPolicyBinding",
        "metadata": {"name": _name(resource)},
        "spec": {"policyName": _name(resource), "validationActions": ["Deny"]},
    }


def _name(resource: Resource) -> str:
    return f"readable-{resource.plural}.{resource.group}"
