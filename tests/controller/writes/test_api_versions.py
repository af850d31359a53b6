"""Migrating, restoring and repairing `managedFields` across API versions. tests/real covers real conversion."""

import json

import pytest
from attrs import evolve

from informer import ApiError, Resource
from informer.testing import faults, match
from tests.controller.operating import WEBSITES, website
from tests.controller.writes.stepping import (
    BROKEN,
    CONFLICT,
    FORBIDDEN,
    is_write,
    stepping,
    warnings,
)

POOLS = Resource("example.test", "v1", "pools", kind="Pool")
BODY = {"metadata": {"name": "p"}, "spec": {"size": 1}}
INVALID = faults.status_answer(422, "Invalid", "invalid")


@pytest.fixture(autouse=True)
def site(server):
    server.add_resource(POOLS)
    return server.create(WEBSITES, website())


def entry(manager, version, *fields, operation="Update"):
    head = {"manager": manager, "operation": operation, "apiVersion": f"example.test/{version}"}
    return head | {"fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {f"f:{name}": {} for name in fields}}}


def create(server, spec, *entries, resource=POOLS):
    server.create(resource, {"metadata": {"name": "p", "namespace": "shop"}, "spec": spec})
    if entries:
        server.patch(resource, "p", {"metadata": {"managedFields": entries}}, namespace="shop")


def summary(entries):
    """Return "manager version: fields" for each entry."""
    return sorted(
        f"{one['manager']} {one['apiVersion'].partition('/')[2]}: "
        + " ".join(sorted(step[2:] for step in one["fieldsV1"].get("f:spec", {}) if step != "."))
        for one in entries
    )


def managers(server):
    return summary(server.objects(POOLS)[0]["metadata"]["managedFields"])


def rewrites(server):
    """Return the managedFields of each patch that has set them."""
    bodies = (json.loads(one.body) for one in server.requests if is_write(one) and b"managedFields" in one.body)
    return [summary(body["metadata"]["managedFields"]) for body in bodies]


def applying(*take, body=BODY):
    return lambda context: context.apply(POOLS, body, owned=False, adopt=True, take_fields_of=take)


def is_apply(request):
    return "force" in request.query


# ---------------------------------------------------------------------- take_fields_of across versions


async def test_same_named_fields_of_an_older_version_migrate_at_once(server):
    """When `Context.apply` takes over fields that another field manager wrote in an older API version, and the field
    names have not changed since, it should transfer their ownership with a single patch to managedFields.
    """
    create(server, {"size": 2, "old": 1}, entry("old", "v1beta1", "size", "old"))
    async with stepping(server) as step:
        assert (await step(applying("old")))["spec"] == {"size": 1}
    assert rewrites(server) == [["websites v1: old size"]]


async def test_renamed_fields_migrate_one_api_version_at_a_time(server, caplog):
    """When `Context.apply` is asked to take over a previous operator's fields, and they have different names in
    v1alpha1 and v1beta1, it should transfer their ownership with one managedFields patch per version.
    """
    create(server, {"size": 2}, entry("old", "v1alpha1", "count"), entry("old", "v1beta1", "number"))
    for version in ("v1alpha1", "v1beta1"):
        server.add_resource(evolve(POOLS, version=version))
        create(server, {}, resource=evolve(POOLS, version=version))
    async with stepping(server) as step:
        await step(applying("old"))
    assert rewrites(server) == [["old v1beta1: number", "websites v1alpha1: count"], ["websites v1beta1: number"]]
    assert (managers(server), warnings(caplog)) == (["websites v1: size"], [])


async def test_field_that_cannot_be_removed_stays_with_its_previous_manager(server, caplog):
    """When `Context.apply` is asked to clean up fields that a previous field manager wrote in an older API version, a
    field that survives because of a server-side default should stay with that manager. One warning should be logged.
    """
    create(server, {"size": 2}, entry("old", "v1beta1", "defaulted", "removed"), entry("person", "v1", "note"))
    server.add_resource(evolve(POOLS, version="v1beta1"))
    create(server, {"defaulted": 1}, resource=evolve(POOLS, version="v1beta1"))
    async with stepping(server, lambda manager, _: manager.factory.informer(POOLS)) as step:
        await step(applying("old"))
        assert await step.sends(applying("old")) == ""
    assert [one for one in managers(server) if "person" not in one] == ["old v1beta1: defaulted", "websites v1: size"]
    (text,) = warnings(caplog)
    assert "keeps fields that 'old' has set in example.test/v1beta1" in text


async def test_field_takeover_starts_with_the_last_applied_api_version(server):
    """When an operator takes over another field manager's v1beta1 and v1 fields, it should start with the version that
    its own managedFields entry already uses, because those fields can be merged directly into that entry.
    """
    ours = entry("websites", "v1beta1", "count", operation="Apply")
    create(server, {"size": 2, "x": 1}, ours, entry("old", "v1beta1", "number"), entry("old", "v1", "x"))
    async with stepping(server) as step:
        await step(applying("old"))
    assert rewrites(server)[0] == ["old v1: x", "websites v1beta1: count number"]


async def test_field_takeover_skips_subresource_fields_and_fields_already_owned(server):
    """When `Context.apply` is asked to take over fields (`take_fields_of=`) but none are eligible, it should not patch
    managedFields. Fields written through a subresource such as /scale are not eligible, nor are those that the operator
    itself has applied.
    """
    ours = entry("websites", "v1", "size", operation="Apply")
    create(server, {"size": 2, "replicas": 1}, ours, entry("old", "v1", "replicas") | {"subresource": "scale"})
    async with stepping(server) as step:
        await step(applying("old", "websites"))
    assert rewrites(server) == []


# ---------------------------------------------------------------------- giving fields back


@pytest.mark.parametrize(
    ("answer", "is_given_back"),
    [
        (CONFLICT, True),
        (faults.status_answer(429, "TooManyRequests", "later", retry_after=2), True),
        (FORBIDDEN, False),
    ],
)
async def test_failed_ownership_rollback_is_retried_or_logged(server, caplog, answer, is_given_back):
    """When `Context.apply` edits managedFields to prepare for an apply that is then rejected, it should roll that edit
    back. The rollback should be retried after a transient error, and abandoned with a warning after a 403.
    """
    create(server, {"size": 2, "old": 1}, entry("old", "v1", "size", "old"))
    rewrite = match(when=lambda one: b"managedFields" in one.body)
    server.faults.add(rewrite, faults.Pass())
    server.faults.add(rewrite, answer)
    server.faults.add(match(when=lambda one: is_apply(one) and b'"uid"' in one.body), INVALID)
    async with stepping(server) as step:
        with pytest.raises(ApiError, match="422"):
            await step(applying("old"))
    assert (managers(server) == ["old v1: old size"], not warnings(caplog)) == (is_given_back, is_given_back)
    if "Retry-After" in answer.headers:
        times = [one.time for one in server.requests if b"managedFields" in one.body]
        assert times[2] - times[1] >= 2


async def test_ownership_transfer_is_kept_if_only_the_apply_response_is_lost(server):
    """When an apply succeeds on the server but its response is lost, the operator should keep the fields that it took
    from another field manager, instead of returning them as it does after a rejected apply.
    """
    create(server, {"old": 1}, entry("old", "v1", "old"))
    server.faults.add(match(when=lambda one: is_apply(one) and b'"uid"' in one.body), faults.Cut(after_bytes=1))
    async with stepping(server) as step:
        with pytest.raises(ApiError):
            await step(applying("old"))
    assert (managers(server), len(rewrites(server))) == (["websites v1: size"], 1)


async def test_failed_managed_fields_patch_is_not_followed_by_another(server):
    """When `Context.apply` patches managedFields to take over another field manager's fields, and that patch gets a 500
    without taking effect, the call should raise the error and send no rollback patch.
    """
    create(server, {"size": 1, "old": 1}, entry("old", "v1", "old"), entry("websites", "v1", "size", operation="Apply"))
    server.faults.add(match(when=lambda one: b"managedFields" in one.body), BROKEN)
    async with stepping(server) as step:
        with pytest.raises(ApiError, match="500"):
            await step(applying("old"))
    assert len(rewrites(server)) == 1


async def test_ownership_rollback_keeps_a_concurrent_edit(server):
    """When `Context.apply` first takes ownership of another field manager's fields and then has its manifest rejected,
    it should restore the previous ownership. A field that a user has edited in between should stay with that user.
    """
    ours = entry("websites", "v1", "size", "ours", operation="Apply")
    create(server, {"size": 1, "ours": 1, "a": 1, "b": 1}, entry("old", "v1", "a", "b"), ours)

    async def edit_and_reject(exchange, proceed):
        server.patch(POOLS, "p", {"spec": {"a": 2, "ours": 2}}, namespace="shop")
        await INVALID(exchange, proceed)

    server.faults.add(match(when=lambda one: is_apply(one) and b'"uid"' in one.body), edit_and_reject)
    async with stepping(server) as step:
        with pytest.raises(ApiError, match="422"):
            await step(applying("old"))
    assert managers(server) == ["old v1: b", "test v1: a ours", "websites v1: size"]


# ---------------------------------------------------------------------- versions that the CRD has lost


def fails_to_convert(server, version="v1alpha1", status=500):
    text = f"request to convert CR to an invalid group/version: example.test/{version}"
    server.faults.add(match(when=is_apply), faults.status_answer(status, "InternalError", text))


async def test_entries_of_removed_versions_are_repaired_together(server, caplog):
    """When an apply fails because managedFields entries name versions that were removed from the CRD, `Context.apply`
    should change all those entries to the version being applied. Entries of versions that are still served should stay
    unchanged.
    """
    server.add_resource(evolve(POOLS, version="v1beta1"))
    server.add_resource(Resource("example.test", "v1alpha2", "others", kind="Other"))
    old = [entry("old", "v1alpha1", "a"), entry("old", "v1alpha2", "b"), entry("old", "v1beta1", "c")]
    create(server, {"a": 1, "b": 1, "c": 1}, *old)
    fails_to_convert(server)
    async with stepping(server) as step:
        await step(applying())
    assert managers(server) == ["old v1: a b", "old v1beta1: c", "websites v1: size"]
    (text,) = warnings(caplog)
    assert "name example.test/v1alpha1, which the server no longer has" in text


async def test_removed_version_is_repaired_despite_stale_discovery(server):
    """When a v1 apply fails because a managedFields entry still refers to the removed version v1alpha1, `Context.apply`
    should rewrite that entry to v1, even if stale discovery data still lists v1alpha1.
    """
    server.add_resource(evolve(POOLS, version="v1alpha1"))
    create(server, {"a": 1}, entry("old", "v1alpha1", "a"))
    fails_to_convert(server)
    async with stepping(server) as step:
        await step(applying())
    assert rewrites(server) == [["old v1: a"]]


@pytest.mark.parametrize("situation", ["another version", "the applied version", "no object", "no 500"])
async def test_conversion_error_unrelated_to_managed_fields_is_raised(server, situation):
    """When an apply fails with an API version conversion error, `Context.apply` should raise the error instead of
    editing managedFields, unless an outdated managedFields entry is the cause.
    """
    if situation != "no object":
        create(server, {"a": 1, "b": 1}, entry("old", "v1alpha1", "a"), entry("old", "v1", "b"))
    version = {"another version": "v2", "the applied version": "v1"}.get(situation, "v1alpha1")
    fails_to_convert(server, version, 400 if situation == "no 500" else 500)
    async with stepping(server) as step:
        with pytest.raises(ApiError, match=f"example.test/{version}$"):
            await step(applying())
    assert rewrites(server) == []


@pytest.mark.parametrize(("answer", "message"), [(FORBIDDEN, "allow `get` on pools"), (BROKEN, "broken$")])
async def test_apply_reports_why_it_could_not_repair_managed_fields(server, answer, message):
    """When `Context.apply` tries to repair managedFields that refer to a removed API version, but cannot read the
    object, its error should say why, for example that the `get` permission is missing.
    """
    create(server, {"a": 1}, entry("old", "v1alpha1", "a"))
    fails_to_convert(server)
    server.faults.add(match("get", POOLS), answer)
    async with stepping(server) as step:
        with pytest.raises(ApiError, match=message):
            await step(applying())


@pytest.mark.parametrize("answer", [CONFLICT, FORBIDDEN])
async def test_apply_is_retried_if_the_repair_gets_a_409_but_not_a_403(server, answer):
    """When an apply fails because managedFields refers to a removed API version, `Context.apply` should send a patch to
    fix managedFields. It should retry the apply if that patch gets a 409, but raise if it gets a 403.
    """
    create(server, {"a": 1}, entry("old", "v1alpha1", "a"))
    fails_to_convert(server)
    server.faults.add(match(when=lambda one: b"managedFields" in one.body), answer)
    async with stepping(server) as step:
        if answer is CONFLICT:
            assert await step.sends(applying()) == "apply 500, get, patch! 409, get, apply"
        else:
            with pytest.raises(ApiError, match="403"):
                await step(applying())
