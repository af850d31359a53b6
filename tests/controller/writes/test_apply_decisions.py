"""The tables of what an apply decides, without a server."""

import json
from typing import Any

import pytest

from informer import ApiError, KubeObject
from informer.controller._writes.ownership.provenance import APPLIED_BY_ANNOTATION, Standing
from informer.controller._writes.record.history import WriteRecord
from informer.controller._writes.verbs.apply_decisions import (
    Failure,
    Force,
    Situation,
    choose_force,
    classify_failure,
    is_permitted,
    needs_live_base,
    needs_precondition,
)
from informer.controller._writes.verbs.apply_spec import ApplySpec, OwnershipMode
from tests.controller.operating import CONFIG_MAPS

NAME_ONLY = {"metadata": {"name": "c"}}


def spec(mode: OwnershipMode, **changes: Any) -> ApplySpec:
    values = {
        "body": NAME_ONLY | {"data": {"a": "b"}},
        "is_reconciled": False,
        "adopt": False,
        "shared": False,
        "take_from": frozenset(),
        "preconditions": {},
    }
    return ApplySpec(resource=CONFIG_MAPS, key="shop/c", mode=mode, manager="ours", digest=0, **values | changes)


APPLIES = {
    "owned": spec(OwnershipMode.CONTROLLER),
    "adopting": spec(OwnershipMode.CONTROLLER, adopt=True),
    "taking": spec(OwnershipMode.CONTROLLER, take_from=frozenset({"helm"})),
    "pinned": spec(OwnershipMode.CONTROLLER, preconditions={"resourceVersion": "1"}),
    "unowned": spec(OwnershipMode.UNOWNED),
    "unowned adopting": spec(OwnershipMode.FIELDS_ONLY, adopt=True),
    "name only": spec(OwnershipMode.NAME_ONLY, body=NAME_ONLY),
    "to itself": spec(OwnershipMode.FIELDS_ONLY, is_reconciled=True),
    "owners to itself": spec(OwnershipMode.GIVEN_OWNERS, is_reconciled=True),
    "taking to itself": spec(OwnershipMode.FIELDS_ONLY, is_reconciled=True, take_from=frozenset({"helm"})),
    "shared": spec(OwnershipMode.CONTRIBUTION, shared=True),
    "shared list": spec(OwnershipMode.CONTRIBUTION, shared=True, body=NAME_ONLY | {"items": ["a"]}),
    "shared, only ours": spec(OwnershipMode.UNOWNED, shared=True),
    "shared owners": spec(OwnershipMode.GIVEN_OWNERS, shared=True),
    "shared pinned": spec(OwnershipMode.CONTRIBUTION, shared=True, preconditions={"resourceVersion": "1"}),
    "release": spec(OwnershipMode.RELEASE, shared=True, body=NAME_ONLY),
}

ABSENT, CHILD, OTHERS_CHILD = Standing.ABSENT, Standing.RECONCILED_OR_CHILD, Standing.OTHER_PARENTS_CHILD
OWN, UNPROVEN = Standing.OWN, Standing.UNPROVEN
BUSY = {"retries": 5}
CONFLICTED = {"has_met_field_conflict": True, "retries": 1}
ALONE = {"is_only_contributor": True}
HELD = {"has_only_held_fields": True}


@pytest.mark.parametrize(
    ("apply", "standing", "facts", "force", "has_precondition"),
    [
        ("owned", ABSENT, {}, Force.NO, True),
        ("owned", ABSENT, BUSY, Force.NO, True),
        ("owned", CHILD, {"retries": 4}, Force.YES, True),
        ("owned", CHILD, BUSY, Force.YES, False),
        ("owned", CHILD, BUSY | {"finalizing": True}, Force.YES, True),
        ("owned", OWN, BUSY, Force.YES, True),
        ("adopting", ABSENT, {}, Force.YES, True),
        ("adopting", UNPROVEN, BUSY, Force.YES, True),
        ("unowned", OWN, BUSY, Force.YES, True),
        ("unowned adopting", ABSENT, {}, Force.YES, False),
        ("unowned adopting", UNPROVEN, {}, Force.YES, False),
        ("name only", ABSENT, {}, Force.NO, True),
        ("to itself", CHILD, {}, Force.YES, False),
        ("owners to itself", CHILD, BUSY, Force.YES, False),
        ("taking to itself", CHILD, {}, Force.YES, True),
        ("taking to itself", CHILD, BUSY, Force.YES, False),
        ("release", UNPROVEN, {}, Force.YES, False),
        ("shared", ABSENT, {}, Force.NO, False),
        ("shared", CHILD, {}, Force.YES, False),
        ("shared", OWN, {}, Force.NO, False),
        ("shared", OWN, ALONE, Force.IF_UNCHANGED, True),
        ("shared", OWN, CONFLICTED, Force.IF_UNCHANGED, True),
        ("shared", OWN, CONFLICTED | BUSY, Force.YES, False),
        ("shared", UNPROVEN, HELD | ALONE, Force.NO, False),
        ("shared", UNPROVEN, CONFLICTED | BUSY, Force.AFTER_DRY_RUN, True),
        ("shared", UNPROVEN, CONFLICTED | HELD, Force.IF_UNCHANGED, True),
        ("shared", UNPROVEN, CONFLICTED | HELD | BUSY, Force.YES, False),
        ("shared", OTHERS_CHILD, CONFLICTED | HELD | BUSY, Force.AFTER_DRY_RUN, True),
        ("shared list", CHILD, {}, Force.NO, False),
        ("shared list", CHILD, CONFLICTED | BUSY, Force.AFTER_DRY_RUN, True),
        ("shared list", UNPROVEN, CONFLICTED | HELD | BUSY, Force.AFTER_DRY_RUN, True),
        ("shared, only ours", ABSENT, {}, Force.NO, True),
        ("shared, only ours", OWN, {}, Force.NO, False),
        ("shared, only ours", OWN, {"is_remembered": True}, Force.NO, True),
        ("shared owners", OWN, {}, Force.NO, True),
        ("shared owners", OWN, BUSY, Force.NO, False),
    ],
    ids=str,
)
def test_force_and_precondition(apply, standing, facts, force, has_precondition):
    """When an attempt is planned, it should have force and a precondition as the table says."""
    arguments = APPLIES[apply], Situation(standing, **facts)
    assert (choose_force(*arguments), needs_precondition(*arguments, force)) == (force, has_precondition)


def stored(**metadata: Any) -> KubeObject:
    return KubeObject.parse(json.dumps({"metadata": {"name": "c", "uid": "c", **metadata}}).encode())


def owner(uid: str, *, controller: bool) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "Website", "name": uid, "uid": uid, "controller": controller}


OWNER_FIELDS = {"f:metadata": {"f:ownerReferences": {'k:{"uid":"b"}': {}}}}
OBJECTS = {
    "none": None,
    "whole": stored(managedFields=[{"manager": "ours/b", "fieldsV1": {"f:data": {}}}]),
    "with a shared owner": stored(managedFields=[{"manager": "ours/b", "fieldsV1": OWNER_FIELDS}]),
    "stripped": stored(),
    "stripped child": stored(ownerReferences=[owner("a", controller=True)]),
    "stripped, two owners": stored(ownerReferences=[owner("a", controller=True), owner("b", controller=False)]),
    "stripped, marked": stored(annotations={APPLIED_BY_ANNOTATION: "ours"}),
}


@pytest.mark.parametrize(
    ("apply", "cached", "may_be_stale", "is_read"),
    [
        ("owned", "none", False, False),
        ("owned", "whole", False, False),
        ("owned", "whole", True, True),
        ("owned", "stripped", False, True),
        ("owned", "stripped child", False, False),
        ("owned", "stripped, two owners", False, True),
        ("taking", "stripped child", False, True),
        ("pinned", "none", False, True),
        ("pinned", "whole", False, True),
        ("to itself", "none", False, True),
        ("to itself", "stripped", False, False),
        ("to itself", "stripped, marked", False, True),
        ("release", "none", False, True),
        ("release", "stripped", False, False),
        ("release", "stripped, marked", False, True),
        ("shared", "stripped, marked", True, False),
        ("shared pinned", "none", False, False),
    ],
)
def test_live_base(apply, cached, may_be_stale, is_read):
    """When a cached state could mislead an apply without causing a conflict, it should be read again."""
    assert needs_live_base(APPLIES[apply], OBJECTS[cached], may_be_stale=may_be_stale) is is_read


@pytest.mark.parametrize(
    ("apply", "obj", "last", "contributors", "expected"),
    [
        ("owned", "whole", None, {"ours/b"}, False),
        ("owned", "whole", {"uid": "c"}, set(), True),
        ("owned", "whole", {"uid": "earlier"}, set(), False),
        ("owned", "whole", {"uid": "c", "name_only": True}, set(), False),
        ("shared, only ours", "whole", None, set(), False),
        ("shared, only ours", "whole", None, {"ours/b"}, True),
        ("shared, only ours", "whole", {"uid": "c"}, set(), True),
        ("shared owners", "whole", {"uid": "c"}, {"ours/b"}, False),
        ("shared owners", "with a shared owner", None, {"ours/b"}, True),
    ],
    ids=str,
)
def test_permission_without_evidence(apply, obj, last, contributors, expected):
    """When nothing in an object shows that it is ours, only our last apply or our contributions should permit a write."""
    record = last and WriteRecord(digest=0, time=0, **last)
    assert is_permitted(APPLIES[apply], OBJECTS[obj], record, contributors) is expected


ERRORS = {
    "invalid": ApiError("", status=422, causes=[{"field": "data"}]),
    "invalid, no field": ApiError("", status=422),
    "forbidden": ApiError("", status=403),
    "stale": ApiError("", status=409),
    "later": ApiError("", status=409, retry_after=1),
    "field": ApiError("", status=409, causes=[{"reason": "FieldManagerConflict"}]),
}


@pytest.mark.parametrize(
    ("apply", "error", "was_create_only", "retries", "expected"),
    [
        ("owned", "invalid", False, 0, Failure.INVALID_FIELD),
        ("owned", "invalid", True, 0, Failure.FINAL),
        ("owned", "invalid, no field", False, 0, Failure.FINAL),
        ("owned", "forbidden", False, 0, Failure.FINAL),
        ("owned", "later", False, 0, Failure.FINAL),
        ("owned", "stale", False, 18, Failure.CONFLICT),
        ("owned", "stale", False, 19, Failure.FINAL),
        ("pinned", "stale", False, 0, Failure.FINAL),
        ("shared", "field", False, 0, Failure.FIELD_CONFLICT),
        ("shared pinned", "field", False, 0, Failure.FIELD_CONFLICT),
        ("shared, only ours", "field", True, 0, Failure.CONFLICT),
    ],
)
def test_failure(apply, error, was_create_only, retries, expected):
    """When a request fails, it should be retried only after a conflict that a live read can resolve."""
    failure = classify_failure(APPLIES[apply], ERRORS[error], was_create_only=was_create_only, retries=retries)
    assert failure is expected
