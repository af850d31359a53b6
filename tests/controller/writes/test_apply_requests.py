"""Which requests an apply sends, in each situation that it treats specially."""

import asyncio
from contextlib import nullcontext

import pytest
from attrs import evolve

from eviction import Requeue
from informer import ApiError
from informer.testing import faults, match
from tests.controller.operating import (
    CACHES,
    CONFIG_MAPS,
    NODES,
    SECRETS,
    WEBSITES,
    config_map,
    once,
    owners,
    owning,
    reference,
    website,
)
from tests.controller.writes.stepping import (
    BROKEN,
    CONFLICT,
    FORBIDDEN,
    after_writes,
    before_writes,
    describe,
    is_write,
    stepping,
    touch,
    warnings,
)
from tests.support import PODS

CHANGED = config_map() | {"data": {"a": "changed"}}
THEIRS = config_map(namespace="shop")
MARKER = "kube-informer/applied-by"


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


def applying(body=None, **options):
    return lambda context: context.apply(CONFIG_MAPS, body or config_map(), **options)


def get_or_create(context):
    return context.get_or_create(CONFIG_MAPS, config_map())


def stored(server):
    return server.get(CONFIG_MAPS, "c", namespace="shop")


def recreate(server, **metadata):
    server.delete(CONFIG_MAPS, "c", namespace="shop")
    server.create(CONFIG_MAPS, config_map(namespace="shop", **metadata))


# ---------------------------------------------------------------------- what each kind of cache costs


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("cache", "again", "changed", "restarted"),
    [
        ("cached", "", "apply!", ""),
        ("no cache", "apply!", "apply!", "apply! 409, peek"),
        ("not selected", "apply!", "apply!", "apply! 409, peek"),
        ("no managed fields", "", "apply!", "apply!"),
        ("metadata only", "", "apply!", "apply!"),
    ],
)
async def test_repeated_apply_is_skipped_only_if_the_cache_shows_it_is_a_noop(server, cache, again, changed, restarted):
    """When `Context.apply` is called again with the same ConfigMap manifest, it should contact the API server only if
    no informer's cache can prove that the apply would change nothing.
    """
    async with stepping(server, CACHES[cache]) as step:
        sent = [await step.sends(applying(body)) for body in (config_map(), config_map(), CHANGED)]
    async with stepping(server, CACHES[cache]) as step:
        sent.append(await step.sends(applying(CHANGED)))
    assert sent == ["apply!", again, changed, restarted]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("cache", "in_the_same_reconcile", "later", "restarted"),
    [
        ("cached", "apply!", "", ""),
        ("no cache", "apply!, peek", "peek", "apply! 409, peek"),
        ("not selected", "apply!, peek", "peek", "apply! 409, peek"),
        ("metadata only", "apply!", "peek", "peek"),
    ],
)
async def test_repeated_get_or_create_needs_at_most_one_read(server, cache, in_the_same_reconcile, later, restarted):
    """When `Context.get_or_create` is called twice for the same ConfigMap, the second call should return the complete
    ConfigMap after at most one read from the API server.
    """

    async def twice(context):
        await get_or_create(context)
        assert (await get_or_create(context))["data"] == {"a": "b"}

    async with stepping(server, CACHES[cache]) as step:
        assert await step.sends(twice) == in_the_same_reconcile
        assert ((await step(get_or_create))["data"], step.requests) == ({"a": "b"}, later)
    async with stepping(server, CACHES[cache]) as step:
        assert ((await step(get_or_create))["data"], step.requests) == ({"a": "b"}, restarted)


async def test_get_or_create_after_a_patch_only_reads(server):
    """When a reconcile has just patched an uncached ConfigMap, and so knows that it exists, `get_or_create` should read
    the ConfigMap without trying to create it.
    """
    server.create(CONFIG_MAPS, THEIRS)

    async def act(context):
        await context.patch_object(CONFIG_MAPS, "c", {"data": {"x": "y"}})
        await get_or_create(context)

    async with stepping(server) as step:
        assert await step.sends(act) == "patch, peek"


async def test_unowned_apply_needs_no_read_or_precondition(server):
    """When `apply(owned=False, adopt=True)`, which sets no owner reference, updates an existing object, it should send one request,
    without a prior read or a resourceVersion precondition.
    """
    server.create(CONFIG_MAPS, THEIRS)
    async with stepping(server, CACHES["no managed fields"]) as step:
        assert await step.sends(applying(CHANGED, owned=False, adopt=True)) == "apply"


@pytest.mark.parametrize(
    ("further_owner", "options", "expected"),
    [(False, {}, "apply!"), (True, {}, "peek, apply!"), (False, {"take_fields_of": ["nobody"]}, "peek, apply!")],
)
async def test_stripped_managed_fields_are_fetched_only_if_needed(server, site, further_owner, options, expected):
    """When an informer strips managedFields from its cache, `Context.apply` should fetch them from the server only if
    it needs them, for example to take over another field manager's fields.
    """
    other = server.create(WEBSITES, website("b"))
    references = [reference(site, controller=True), *([reference(other)] if further_owner else [])]
    server.create(CONFIG_MAPS, config_map(namespace="shop", ownerReferences=references))
    async with stepping(server, CACHES["no managed fields"]) as step:
        assert await step.sends(applying(CHANGED, **options)) == expected


async def test_apply_reads_the_live_object_first_if_the_manifest_sets_a_uid(server):
    """When a manifest sets `metadata.uid`, `Context.apply` should read the live object before writing. The caller's uid
    replaces the cached uid that would normally be sent as a precondition.
    """
    async with stepping(server, owning()) as step:
        uid = (await step(applying())).uid
        assert await step.sends(applying(CHANGED | {"metadata": {"name": "c", "uid": uid}})) == "peek, apply!"


async def test_releasing_shared_fields_does_not_create_the_object(server):
    """When a reconcile applies a name-only manifest to withdraw its fields from a shared ConfigMap, but that ConfigMap
    does not exist, `Context.apply` should not create it.
    """
    async with stepping(server) as step:
        assert await step.sends(applying({"metadata": {"name": "c"}}, shared=True)) == "peek 404"
    assert server.objects(CONFIG_MAPS) == []


async def test_releasing_shared_fields_of_a_cached_object_needs_no_read(server):
    """When a reconcile applies a name-only manifest to withdraw its fields from a shared ConfigMap, and that ConfigMap
    is cached, `Context.apply` should not read it from the server first.
    """
    async with stepping(server, owning()) as step:
        await step(applying(shared=True))
        assert await step.sends(applying({"metadata": {"name": "c"}}, shared=True)) == "apply"


async def test_adopt_false_creates_an_object_deleted_since_it_was_read(server):
    """When a reconcile has read another client's ConfigMap that is then deleted, `apply(adopt=False)` should create the
    ConfigMap instead of rejecting it as someone else's.
    """
    server.create(CONFIG_MAPS, THEIRS)

    async def act(context):
        await get_or_create(context)
        server.delete(CONFIG_MAPS, "c", namespace="shop")
        await applying(adopt=False)(context)

    async with stepping(server) as step:
        await step(act)
    assert owners(stored(server)) == ["a"]


async def test_two_applies_to_an_uncached_object_need_only_two_requests(server):
    """When one reconcile creates an uncached ConfigMap with `Context.apply` and then applies different data to it, each
    call should send a single request, with no extra read and no conflict.
    """

    async def act(context):
        await applying()(context)
        await applying(CHANGED)(context)

    async with stepping(server) as step:
        assert await step.sends(act) == "apply!, apply!"


async def test_apply_prefers_a_full_informer_to_a_metadata_informer(server):
    """When a ConfigMap is cached by both a metadata-only informer and a full informer, `Context.apply` should use the
    full copy to recognize a no-op, and send no request.
    """
    body = config_map() | {"data": {"a": "b" * 100}}
    async with stepping(server, owning()) as step:
        await step(applying(body))
    for order in ([True, False], [False, True]):

        def setup(manager, _, order=order):
            for metadata_only in order:
                manager.factory.informer(CONFIG_MAPS, metadata_only=metadata_only, label_selector=f"!{metadata_only}")

        async with stepping(server, setup) as step:
            assert await step.sends(applying(body)) == ""


@pytest.mark.parametrize("stale", [0, 1])
async def test_apply_is_compared_with_the_newer_of_two_caches(server, stale):
    """When two informers cache a ConfigMap and only one has seen another client's edit, `Context.apply` should trust
    the newer copy, and send the apply instead of skipping it as a no-op.
    """
    selectors = ["", "!absent"]

    def setup(manager, _):
        for selector in selectors:
            manager.factory.informer(CONFIG_MAPS, label_selector=selector)

    lagging = match("watch", CONFIG_MAPS, when=lambda one: one.query.get("labelSelector", "") == selectors[stale])
    server.faults.add(lagging, faults.DropEvents(lambda line: b'"MODIFIED"' in line), times=None)
    async with stepping(server, setup) as step:
        await step(applying())
        server.patch(CONFIG_MAPS, "c", {"data": {"a": ""}}, namespace="shop")
        assert await step.sends(applying()) == "apply!"


# ---------------------------------------------------------------------- proving a no-op


async def test_apply_of_a_normalized_value_stays_a_noop(server):
    """When the server stores an applied body in another form, for example by dropping a null value, `Context.apply`
    should still skip repeats of that body, even after unrelated changes to the object.
    """
    body = config_map() | {"data": {"a": "b", "dropped": None}}
    async with stepping(server, owning()) as step:
        await step(applying(body))
        for _ in range(2):
            touch(server)
            assert await step.sends(applying(body)) == ""


async def test_earlier_body_is_sent_again_after_a_skipped_apply(server):
    """When an operator applies manifest A, later skips manifest B because another replica has already applied it, and
    then returns to A, `Context.apply` should send A again instead of treating it as a no-op.
    """
    async with stepping(server, owning()) as step:
        await step(applying(owned=False))
        async with stepping(server) as other_shard:
            await other_shard(applying(CHANGED, owned=False))
        assert await step.sends(applying(CHANGED, owned=False)) == ""
        assert await step.sends(applying(owned=False)) == "apply!"


async def test_proven_noop_needs_no_second_read(server):
    """When `Context.apply` has fetched a ConfigMap and found that it already matches the manifest, applying that
    manifest again should send no request, not even a read, while the ConfigMap is unchanged.
    """
    async with stepping(server, CACHES["metadata only"]) as step:
        await step(applying())
        touch(server)
        assert [await step.sends(applying()) for _ in range(2)] == ["list", ""]
        touch(server)
        assert await step.sends(applying(CHANGED)) == "apply!"


async def test_a_skipped_apply_has_a_kind(server):
    """When `Context.apply` skips a no-op and returns the cached object, the result should have `kind` and `apiVersion`,
    although the items of a LIST response lack them.
    """
    async with stepping(server, owning()) as step:
        await step(applying())
    server.watch_rules.streaming_lists = False
    async with stepping(server, owning()) as step:
        result = await step(applying())
    assert (step.requests, result["kind"], result["apiVersion"]) == ("", "ConfigMap", "v1")


@pytest.mark.parametrize(("answer", "expected"), [(FORBIDDEN, "list 403, apply!"), (BROKEN, "list 500")])
async def test_failed_noop_check_falls_back_to_apply_only_on_403(server, answer, expected):
    """When `Context.apply` reads an object to find out whether applying would change anything, and the read gets a 403,
    it should apply anyway. If the read gets a 500, it should raise instead.
    """
    async with stepping(server, CACHES["metadata only"]) as step:
        await step(applying())
        touch(server)
        server.faults.add(match("list", CONFIG_MAPS), answer)
        with pytest.raises(ApiError) if answer is BROKEN else nullcontext():
            await step(applying())
    assert step.requests == expected


async def test_repeated_apply_checks_the_live_object_if_the_cache_is_transformed(server):
    """When `Context.apply` repeats a manifest but cannot compare it with the cache, because the informer stores only
    transformed values, it should compare with the live object and skip the write.
    """

    def setup(manager, _):
        manager.factory.informer(CONFIG_MAPS, decode=len, field_selector="metadata.name=c")

    async with stepping(server, setup) as step:
        assert [await step.sends(applying()) for _ in range(2)] == ["apply!", "list"]


async def test_apply_is_resent_if_responses_lack_managed_fields(server):
    """When the API server's responses lack managedFields, `Context.apply` should simply resend a repeated manifest.
    Fetching the object to check for a no-op would be pointless, because that check needs managedFields.
    """
    created = server.create(CONFIG_MAPS, THEIRS)
    created["metadata"].pop("managedFields", None)
    server.faults.add(match("patch", CONFIG_MAPS), faults.Answer(200, created), times=None)
    async with stepping(server, CACHES["metadata only"]) as step:
        await step(applying(owned=False, adopt=True))
        touch(server)
        assert await step.sends(applying(owned=False, adopt=True)) == "apply"


# ---------------------------------------------------------------------- conflicts and rejections


async def test_apply_drops_its_precondition_after_five_conflicts(server):
    """When `Context.apply` uses optimistic concurrency on a constantly changing ConfigMap and gets five conflicts in a
    row, it should retry without a resourceVersion precondition, so that the write finally succeeds.
    """
    async with stepping(server, owning()) as step:
        await step(applying())
        before_writes(server, lambda: touch(server), times=None, name="c")
        assert await step.sends(applying(CHANGED)) == "apply! 409, peek, " * 5 + "list, apply"


async def test_object_deleted_between_retries_is_recreated_with_a_precondition(server):
    """When a ConfigMap is deleted while `Context.apply` is retrying after many 409 Conflicts, the next attempt should
    recreate the ConfigMap with a precondition that nobody else has recreated it first.
    """
    actions = [lambda: touch(server)] * 5 + [lambda: server.delete(CONFIG_MAPS, "c", namespace="shop")]
    async with stepping(server, owning()) as step:
        await step(applying())
        for action in actions:
            before_writes(server, action, name="c")
        assert (await step.sends(applying(CHANGED))).endswith("apply 409, peek 404, apply!")


async def test_apply_retried_in_a_finalizer_keeps_the_owner_reference(server):
    """When an object's finalizer applies a dependent ConfigMap and has to retry after many 409 Conflicts, the ConfigMap
    should keep its owner reference, even though the owner is terminating.
    """

    async def finalize(_, context):
        before_writes(server, lambda: touch(server), times=7, name="c")
        seen.append(owners(await applying(CHANGED)(context)))

    seen = []
    async with stepping(server, lambda _, controller: controller.finalizer("a.test/f", finalize)) as step:
        await step(applying())
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(1)
    assert seen == [["a"]]


@pytest.mark.parametrize("exists", [True, False])
async def test_unrelated_conflict_is_raised_after_one_read(server, exists):
    """When `Context.apply` gets a 409, rereads the object and finds that nothing has changed, it should raise the error
    instead of retrying. Such a conflict has another cause, such as a ResourceQuota update.
    """
    async with stepping(server, owning()) as step:
        if exists:
            await step(applying())
        server.faults.add(match(name="c", when=is_write), CONFLICT, times=None)
        with pytest.raises(ApiError, match="409"):
            await step(applying(CHANGED))
    assert step.requests == ("apply! 409, peek" if exists else "apply! 409, peek 404")


async def test_conflict_with_retry_after_is_retried_without_a_read(server):
    """When `Context.apply` gets a 409 with a Retry-After header, it should simply resend the request, without reading
    the object first.
    """
    server.faults.add(match(name="c"), faults.status_answer(409, "Conflict", "later", retry_after=1))
    async with stepping(server) as step:
        assert await step.sends(applying()) == "apply! 409, apply!"


async def test_object_recreated_during_a_retry_after_is_a_conflict(server):
    """When an object is deleted and another replica recreates it while `Context.apply` waits out a Retry-After, the
    apply should raise 409 because the UID has changed. This holds even if the new object already has the desired
    content.
    """

    async def replace_by_an_identical_one(exchange, proceed):
        server.delete(CONFIG_MAPS, "c", namespace="shop")
        async with stepping(server) as other_shard:
            await other_shard(applying(CHANGED))
        await faults.status_answer(429, "TooManyRequests", "later", retry_after=1)(exchange, proceed)

    async with stepping(server, owning()) as step:
        await step(applying())
        server.faults.add(match(name="c"), replace_by_an_identical_one)
        with pytest.raises(ApiError, match="409.*created again"):
            await step(applying(CHANGED))


async def test_apply_for_a_deleted_owner_raises_without_a_write(server):
    """When an object is deleted during its reconcile, `Context.apply` of a dependent ConfigMap should confirm the
    owner's deletion with one read, and raise `ApiError` without sending a write.
    """
    async with stepping(server) as step:

        async def act(context):
            server.delete(WEBSITES, "a", namespace="shop")
            await asyncio.sleep(1)
            await applying()(context)

        with pytest.raises(ApiError, match="its owner Website a is gone"):
            await step(act)
    assert step.requests == "list"


def invalid(field, message="Invalid value"):
    return faults.status_answer(422, "Invalid", "invalid", causes=[{"field": field, "message": message}])


@pytest.mark.parametrize(
    ("exists", "options", "answer", "expected"),
    [
        (False, {}, invalid("data.x"), "apply! 422"),
        (False, {"owned": False, "adopt": True}, invalid("data.x"), "apply 422, peek 404"),
        (True, {}, invalid("data.x"), "apply! 422, peek"),
        (True, {}, faults.status_answer(422, "Invalid", "invalid"), "apply! 422"),
        (True, {}, faults.status_answer(403, "Forbidden", "invalid", causes=[{"field": "data.x"}]), "apply! 403"),
    ],
)
async def test_rejected_apply_fetches_the_object_only_to_explain_a_field_error(
    server, exists, options, answer, expected
):
    """When the server rejects an apply with a 422 that names a field, `Context.apply` should fetch the existing object
    to help explain the error. Other errors should cause no extra read.
    """
    async with stepping(server, owning()) as step:
        if exists:
            await step(applying())
        server.faults.add(match(name="c"), answer)
        with pytest.raises(ApiError, match="invalid$"):
            await step(applying(CHANGED, **options))
    assert step.requests == expected


@pytest.mark.parametrize(
    ("field", "message", "is_theirs"),
    [
        ("spec.env[0].valueFrom", "may not be specified when `value` is not empty", True),
        ("spec.env[0]", "may not have more than one source", True),
        ("spec.env[0].valueFrom", "Invalid value", False),
        ("spec.extra.size", "Invalid value", True),
        ("spec.other.deep.field", "may not be empty", False),
        ("spec.applied", "Invalid value", False),
        ("status.phase", "Invalid value", False),
    ],
)
async def test_validation_error_names_the_field_manager_whose_field_caused_it(server, field, message, is_theirs):
    """When an apply fails validation because of another field manager's field, the error should suggest taking over
    that manager's fields. An example is applying `valueFrom` to an env variable that already has a `value`.
    """
    theirs = {"spec": {"env": [{"name": "A", "value": "1"}], "extra": {"size": 1}}}
    server.create(WEBSITES, {"metadata": {"name": "b", "namespace": "shop"}})
    entry = {"manager": "person", "operation": "Update", "apiVersion": WEBSITES.api_version, "fieldsType": "FieldsV1"}
    fields = {"f:spec": {".": {}, "f:env": {'k:{"name":"A"}': {"f:name": {}, "f:value": {}}}, "f:extra": {}}}
    entries = [
        entry | {"manager": "websites", "operation": "Apply", "fieldsV1": {"f:spec": {"f:applied": {}}}},
        entry | {"manager": "kubelet", "subresource": "status", "fieldsV1": {"f:status": {}}},
        entry | {"fieldsV1": fields},
    ]
    live = theirs | {"metadata": {"name": "b", "namespace": "shop", "managedFields": entries}}
    server.faults.add(match(name="b", when=is_write), invalid(field, message))
    server.faults.add(match(name="b"), faults.Answer(200, live))
    body = {"metadata": {"name": "b"}, "spec": {"env": [{"name": "A", "valueFrom": {}}]}}
    async with stepping(server) as step:
        with pytest.raises(ApiError) as caught:
            await step(lambda context: context.apply(WEBSITES, body, owned=False, adopt=True))
    assert caught.value.message.endswith("take_fields_of=['person'] to apply()" if is_theirs else "invalid")


# ---------------------------------------------------------------------- adoption


@pytest.mark.parametrize("options", [{}, {"take_fields_of": ["nobody"]}], ids=str)
async def test_object_deleted_just_before_an_apply_is_recreated_without_a_warning(server, caplog, options):
    """When another client's ConfigMap is deleted just before `apply(adopt=True)` adopts it, the apply should create a
    new ConfigMap, and log no warning.
    """
    server.create(CONFIG_MAPS, THEIRS)
    before_writes(server, lambda: server.delete(CONFIG_MAPS, "c", namespace="shop"), name="c")
    async with stepping(server, owning()) as step:
        await step(applying(adopt=True, **options))
    assert (owners(stored(server)), warnings(caplog)) == (["a"], [])


async def test_adopt_false_rejects_an_object_that_a_user_recreated(server):
    """When a user deletes and recreates a ConfigMap that the operator created, `apply(adopt=False)` should raise
    ValueError, because the new ConfigMap is not the operator's.
    """
    async with stepping(server, owning()) as step:
        await step(applying(adopt=False))
        recreate(server)
        with pytest.raises(ValueError, match="has not made it"):
            await step(applying(adopt=False))


async def test_handover_command_has_a_namespace_only_if_namespaced(server):
    """When `Context.apply` refuses to change an object that the operator did not create, its error should suggest a
    kubectl command for transferring ownership, with a namespace for a ConfigMap but none for a Node.
    """
    server.add_resource(NODES)
    server.create(NODES, {"metadata": {"name": "n"}})
    server.create(CONFIG_MAPS, THEIRS)
    async with stepping(server) as step:
        with pytest.raises(ValueError, match="kubectl annotate configmaps/c -n shop --overwrite "):
            await step(applying(adopt=False))
        node = {"metadata": {"name": "n"}, "spec": {}}
        with pytest.raises(ValueError, match="kubectl annotate nodes/n --overwrite "):
            await step(lambda context: context.apply(NODES, node, owned=False, adopt=False))


@pytest.mark.parametrize(
    ("exists", "adopt", "force"),
    [(False, False, "false"), (False, None, "false"), (False, True, "true"), (True, False, "true")],
)
async def test_apply_that_must_spare_existing_objects_creates_without_force(server, exists, adopt, force):
    """When `Context.apply` must leave other clients' objects alone, it should create a new object
    with `force=false`, in case another client has just created one with that name.
    """
    async with stepping(server, owning()) as step:
        if exists:
            await step(applying())
        await step(applying(CHANGED, adopt=adopt))
    assert [one.query["force"] for one in server.requests if "force" in one.query][-1] == force


@pytest.mark.parametrize("controller", ["reconciled", "other", "none"])
async def test_new_object_is_annotated_unless_its_owner_reference_marks_it_as_ours(server, site, controller):
    """When `Context.apply` creates a ConfigMap with `adopt=False` (change only the operator's own objects), the
    ConfigMap should be recognizable as the operator's: by its controller reference, or otherwise by an `applied-by`
    annotation.
    """
    other = server.create(WEBSITES, website("b"))
    owner = reference(other if controller == "other" else site, controller=controller != "none")
    async with stepping(server) as step:
        result = await step(applying(config_map(ownerReferences=[owner]), adopt=False))
    assert (MARKER in result.metadata.annotations) == (controller != "reconciled")


async def test_copying_another_controllers_owner_reference_does_not_allow_an_apply(server):
    """When an operator restricts `Context.apply` to objects that it created, applying to another controller's ConfigMap
    should raise ValueError, even if the manifest copies that ConfigMap's ownerReferences.
    """
    owner = reference(server.create(WEBSITES, website("b")), controller=True)
    server.create(CONFIG_MAPS, config_map(namespace="shop", ownerReferences=[owner]))
    body = CHANGED | {"metadata": {"name": "c", "ownerReferences": [owner]}}
    async with stepping(server, owning()) as step:
        with pytest.raises(ValueError, match="belongs to another controller"):
            await step(applying(body, adopt=False))
        await step(applying(body, adopt=True))
    async with stepping(server, owning()) as step:
        await step(applying(body | {"data": {"a": "again"}}, adopt=False))
    assert stored(server)["data"] == {"a": "again"}


# ---------------------------------------------------------------------- fights


@pytest.mark.parametrize("options", [{"owned": False}, {"shared": True}], ids=str)
async def test_reverted_apply_warning_suggests_the_shared_option_unless_it_is_set(server, caplog, options):
    """When a field that a controller applies keeps being removed, the controller should warn once. The warning should
    suggest `shared=True`, the option for objects that several reconciles write to, unless it is already set.
    """
    server.create(CONFIG_MAPS, THEIRS | {"data": {"other": "x"}})
    after_writes(server, lambda: server.patch(CONFIG_MAPS, "c", {"data": {"a": None}}, namespace="shop"), name="c")
    async with stepping(server, owning()) as step:
        for _ in range(6):
            await step(applying(adopt=True, **options))
    (text,) = warnings(caplog)
    assert "'data.a' of configmaps" in text
    assert ("pass shared=True" in text) == ("shared" not in options)


async def test_repeated_apply_without_read_access_logs_no_revert_warning(server, caplog):
    """When an operator cannot read a ConfigMap's content and therefore resends the same apply in every reconcile, it
    should not mistake the repetition for a fight with another client, and should log no warning.
    """

    def setup(manager, _):
        manager.factory.informer(CONFIG_MAPS, decode=len)

    async with stepping(server, setup) as step:
        await step(applying(owned=False, adopt=True))
        server.faults.add(match("list", CONFIG_MAPS), FORBIDDEN, times=None)
        assert [await step.sends(applying(owned=False, adopt=True)) for _ in range(6)] == ["list 403, apply"] * 6
    assert warnings(caplog) == []


async def test_finalizer_backs_off_if_another_client_keeps_undoing_its_apply(server):
    """When another client keeps deleting a ConfigMap that a finalizer's cleanup function applies, the controller should
    back off between calls of that function, as it does between reconciles.
    """

    async def finalize(_, context):
        await applying(owned=False, adopt=True)(context)
        return Requeue.after(0.2)

    async with stepping(server, lambda _, controller: controller.finalizer("a.test/f", finalize)):
        await asyncio.sleep(1)
        after_writes(server, lambda: server.delete(CONFIG_MAPS, "c", namespace="shop"), name="c")
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(10)
    assert 4 <= describe(server.requests).count("apply") <= 8


async def test_spec_edit_ends_the_backoff_caused_by_reverted_writes(server):
    """When a controller is backing off because another client keeps deleting an applied ConfigMap, an edit of the
    reconciled object's spec should still be reconciled at once.
    """
    after_writes(server, lambda: server.delete(CONFIG_MAPS, "c", namespace="shop"), name="c")
    async with stepping(server) as step:
        for _ in range(8):
            await step(applying())
        began = asyncio.get_running_loop().time()
        server.patch(WEBSITES, "a", {"spec": {"size": 2}}, namespace="shop")
        await step(applying())
    assert asyncio.get_running_loop().time() - began < 5


async def test_an_empty_apply_creates_its_object(server):
    """When `Context.apply` gets a body with nothing but `metadata.name`, it should by default create the object."""
    async with stepping(server) as step:
        await step(applying({"metadata": {"name": "c"}}, owned=False))
    assert len(server.objects(CONFIG_MAPS)) == 1


async def test_field_manager_name_includes_the_name_of_the_reconcile_loop(server):
    """When a reconcile loop named "all" in the operator "websites" asks to apply a ConfigMap under a field manager of
    its own, that field manager should be named "websites/all".
    """

    async def contribute(context):
        await context.apply(CONFIG_MAPS, THEIRS, shared=True)

    async with stepping(server, lambda manager, _: manager.singleton(contribute, name="all")):
        await asyncio.sleep(1)
    assert [one["manager"] for one in stored(server)["metadata"]["managedFields"]] == [
        "websites/all",
        "websites/created",
    ]


async def test_owner_reference_uses_the_kind_from_the_server(server, site):
    """When a controller's `Resource` declares the wrong kind for the reconciled objects, `Context.apply` should give a
    dependent an owner reference with the kind that the API server reported.
    """

    async def reconcile(_, context):
        await applying()(context)

    def setup(manager, _):
        manager.controller(
            manager.factory.informer(evolve(WEBSITES, kind="Site"), namespace="shop"), reconcile, name="c"
        )

    async with stepping(server, setup):
        await asyncio.sleep(1)
    assert stored(server)["metadata"]["ownerReferences"][0]["kind"] == site["kind"]


async def test_unchanged_keyed_list_is_not_applied_after_a_restart(server):
    """When a restarted operator applies a Pod again, `Context.apply` should send no request if the `containers` list is
    the same, and one request if containers were added, removed or reordered.
    """
    server.add_resource(PODS)

    def pod(*names):
        body = {"metadata": {"name": "p"}, "spec": {"containers": [{"name": name, "image": "i"} for name in names]}}
        return lambda context: context.apply(PODS, body)

    sent = []
    for names in ("ab", "ab", "ba", "b", "bc"):
        async with stepping(server, owning(PODS)) as step:
            sent.append(await step.sends(pod(*names)))
    assert sent == ["apply!", "", "apply!", "apply!", "apply!"]


@pytest.mark.parametrize("other", [{"label_selector": "a=b"}, {"namespace": "other"}], ids=str)
async def test_repeated_apply_is_skipped_if_a_second_informer_has_the_object(server, other):
    """When the same ConfigMap is applied twice, `Context.apply` should see from the cache that the repeat is a no-op
    and skip it, even if only one of two ConfigMap informers has the object.
    """

    def setup(manager, _):
        manager.factory.informer(CONFIG_MAPS, **other)
        manager.factory.informer(CONFIG_MAPS)

    async with stepping(server, setup) as step:
        assert [await step.sends(applying()) for _ in range(2)] == ["apply!", ""]


async def test_apply_reads_the_reconciled_object_after_an_unknown_outcome(server):
    """When a reconcile patches its object and gets a 500, which leaves the object's state unknown, a following
    `Context.apply` should read that object from the server before writing.
    """
    server.faults.add(match("patch", WEBSITES), BROKEN)

    async def act(context):
        await asyncio.gather(context.patch({"spec": {"size": 1}}), return_exceptions=True)
        await context.apply(WEBSITES, {"metadata": {"name": "a", "labels": {"a": "b"}}})

    async with stepping(server) as step:
        assert await step.sends(act) == "patch 500, peek, apply"


async def test_existing_block_owner_deletion_survives_a_rejection_elsewhere(server):
    """When the operator gets a 403 for setting blockOwnerDeletion on an owner reference, `Context.apply` should carry
    on without that flag, but not remove it from another object that already has it.
    """
    server.create(CONFIG_MAPS, config_map("theirs", namespace="shop"))
    rejection = faults.status_answer(403, "Forbidden", "cannot set blockOwnerDeletion")

    def blocks(obj):
        return obj["metadata"]["ownerReferences"][0].get("blockOwnerDeletion", False)

    async with stepping(server, owning()) as step:
        await step(applying())
        server.faults.add(match(name="theirs", when=is_write), rejection)
        assert not blocks(await step(applying(config_map("theirs"), adopt=True)))
        assert not blocks(await step(applying(config_map("theirs") | {"data": {"a": "2"}})))
        assert blocks(await step(applying(CHANGED)))


async def test_empty_apply_to_another_clients_object_is_allowed(server):
    """When an operator withdraws its fields from another client's ConfigMap by applying a name-only manifest with
    `shared=True`, the apply should succeed even with `adopt=False`, which normally forbids writing to other clients'
    objects.
    """
    server.create(CONFIG_MAPS, THEIRS)
    async with stepping(server) as step:
        assert await step.sends(applying({"metadata": {"name": "c"}}, shared=True, adopt=False)) == "peek, apply"


async def test_apply_to_a_recreated_reconciled_object_raises(server):
    """When an object is deleted and recreated during its own reconcile, `Context.apply` to that object should raise an
    `ApiError` that says so, even if the cache already has the replacement.
    """

    async def act(context):
        server.delete(WEBSITES, "a", namespace="shop")
        server.create(WEBSITES, website())
        await asyncio.sleep(1)
        await context.apply(WEBSITES, {"metadata": {"name": "a", "labels": {"a": "b"}}})

    async with stepping(server) as step:
        with pytest.raises(ApiError, match="created again"):
            await step(act)


async def test_object_restored_from_a_backup_is_applied_again(server):
    """When an applied ConfigMap is restored from a backup with the same managedFields but a new UID, `Context.apply`
    should send the same manifest again instead of skipping it as a no-op.
    """

    def act(context):
        # The server ignores `generation`, so only the record of an earlier apply can prove this one a no-op.
        return context.apply(CONFIG_MAPS, config_map(generation=7), owned=False, adopt=True)

    async with stepping(server, owning()) as step:
        assert [await step.sends(act) for _ in range(2)] == ["apply", ""]
        (backup,) = server.objects(CONFIG_MAPS)
        server.delete(CONFIG_MAPS, "c", namespace="shop")
        managed_fields = backup["metadata"]["managedFields"]
        restored = server.create(CONFIG_MAPS, config_map(namespace="shop", managedFields=managed_fields))
        assert restored["metadata"]["managedFields"] == managed_fields
        assert await step.sends(act) == "apply"


async def test_shared_apply_of_only_kind_and_name_creates_nothing(server):
    """When a reconcile withdraws its fields from a shared ConfigMap by applying only apiVersion, kind and name, but
    that ConfigMap does not exist, `Context.apply` should not create it.
    """
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}}
    await once(server, lambda _, context: context.apply(CONFIG_MAPS, body, shared=True))
    assert server.objects(CONFIG_MAPS) == []


async def test_owner_from_a_metadata_cache_has_its_real_kind(server):
    """When a controller reconciles Secrets from a metadata-only informer and applies a ConfigMap, the ConfigMap's owner
    reference should have the kind Secret, and not PartialObjectMetadata.
    """
    server.add_resource(SECRETS)
    server.create(SECRETS, {"metadata": {"name": "s", "namespace": "shop"}})

    async def reconcile(_, context):
        await context.apply(CONFIG_MAPS, config_map())

    def setup(manager, _):
        manager.controller(manager.factory.informer(SECRETS, metadata_only=True), reconcile, name="secrets")

    async with stepping(server, setup):
        await asyncio.sleep(1)
    assert [one["kind"] for one in server.objects(CONFIG_MAPS)[0]["metadata"]["ownerReferences"]] == ["Secret"]
