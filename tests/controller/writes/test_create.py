"""`context.create`: owned by default, visible to the next reconcile, and never duplicated by a retry."""

import asyncio
import json
import re
from itertools import count

import pytest

from eviction import Requeue
from informer import ApiError
from informer.testing import End, faults, match
from tests.controller.operating import (
    CACHES,
    CONFIG_MAPS,
    WEBSITES,
    config_map,
    operating,
    owners,
    owning,
    reference,
    website,
)
from tests.controller.writes.collector import Collector
from tests.controller.writes.stepping import BROKEN, FORBIDDEN, after_writes, stepping, warnings

GENERATED = {"metadata": {"generateName": "c-"}, "data": {"a": "b"}}
CREATE = match("create", CONFIG_MAPS)


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


def creating(body=GENERATED, **options):
    return lambda context: context.create(CONFIG_MAPS, body, **options)


def names(server):
    return [one["metadata"]["name"] for one in server.objects(CONFIG_MAPS)]


def stored_despite(server, answer, *, seen=True):
    """Return a fault that stores the object and then gives the client another response."""

    async def fault(exchange, proceed):
        if seen:
            server.create(CONFIG_MAPS, json.loads(exchange.request.body))
        else:
            with server.drop_events():
                server.create(CONFIG_MAPS, json.loads(exchange.request.body))
        await answer(exchange, proceed)

    return fault


async def test_generate_name_creates_an_owned_object_per_call(server, site):
    """When `Context.create` is called twice with the same `generateName` manifest, it should create two objects with
    the reconciled object as their controller.
    """
    async with stepping(server) as step:
        made = await step(lambda context: asyncio.gather(creating()(context), creating()(context)))
        assert step.requests == "create, create"
    assert sorted(one.name for one in made) == names(server)
    assert all(re.fullmatch("c-[a-z0-9]{5}", name) for name in names(server))
    metadata = server.objects(CONFIG_MAPS)[0]["metadata"]
    assert metadata["ownerReferences"] == [reference(site, controller=True, blockOwnerDeletion=True)]
    assert (metadata["generateName"], GENERATED["metadata"]) == ("c-", {"generateName": "c-"})
    assert "create" in server.role("operator")


async def test_generated_name_is_truncated_to_63_characters(server):
    """When a manifest's `generateName` is too long, `Context.create` should generate a name of only 63 characters, as
    the API server does.
    """
    async with stepping(server) as step:
        assert len((await step(creating({"metadata": {"generateName": "c" * 100}}))).name) == 63


async def test_taken_name_raises_already_exists(server):
    """When `Context.create` fails with a 500 and another client then creates a ConfigMap of the same name, a retry
    should raise AlreadyExists instead of mistaking that ConfigMap for its own.
    """
    server.faults.add(CREATE, BROKEN)
    async with stepping(server) as step:
        with pytest.raises(ApiError, match="500"):
            await step(creating(config_map()))
        server.create(CONFIG_MAPS, config_map(namespace="shop"))
        with pytest.raises(ApiError, match="409 AlreadyExists"):
            await step(creating(config_map()))
    assert [owners(one) for one in server.objects(CONFIG_MAPS)] == [[]]


async def test_apply_recognizes_an_object_the_operator_created_without_an_owner(server):
    """When `Context.create` has made a ConfigMap without an owner reference, `Context.apply` should still recognize the
    ConfigMap as the operator's own, and update it even if told to leave other clients' objects alone.
    """
    async with stepping(server) as step:
        assert owners(await step(creating(config_map(), owned=False))) == []
        labelled = {"metadata": {"name": "c", "labels": {"a": "b"}}}
        assert (await step(lambda context: context.apply(CONFIG_MAPS, labelled, owned=False, adopt=False)))["data"]


@pytest.mark.parametrize(
    ("metadata", "error", "message"),
    [
        ({}, ValueError, "needs metadata.name or generateName"),
        ({"generateName": 1}, TypeError, "must be a string"),
        ({"generateName": "c-", "namespace": "other"}, ValueError, "pass owned=False"),
    ],
)
async def test_invalid_body_raises_before_any_request(server, metadata, error, message):
    """When `Context.create` gets an invalid body, such as one with neither name nor generateName, it should raise an
    error that explains the mistake, and send no request.
    """
    async with stepping(server) as step:
        with pytest.raises(error, match=message):
            await step(creating({"metadata": metadata}))
    assert step.requests == ""


@pytest.mark.parametrize("method", ["apply", "get_or_create"])
async def test_apply_with_generate_name_suggests_create(server, method):
    """When `Context.apply` or `Context.get_or_create` is given a manifest with `generateName` but no name, it should
    raise a ValueError that suggests using `context.create` instead.
    """
    async with stepping(server) as step:
        with pytest.raises(ValueError, match=r"needs metadata.name.*context\.create.*context\.wrote"):
            await step(lambda context: getattr(context, method)(CONFIG_MAPS, GENERATED))


# ---------------------------------------------------------------------- the safeguards of the pipeline


async def test_object_with_a_deleted_owner_is_not_created(server, site):
    """When a manifest's only owner reference points to an object that no longer exists, `Context.create` should raise
    409 and create nothing.
    """
    gone = reference(site) | {"name": "gone", "uid": "1"}
    async with stepping(server) as step:
        with pytest.raises(ApiError, match="409.*its owner Website gone"):
            await step(creating(config_map(ownerReferences=[gone])))
    assert names(server) == []


async def test_forbidden_block_owner_deletion_is_omitted(server, caplog):
    """When `Context.create` gets a 403 for setting `blockOwnerDeletion` in an owner reference, it should retry without
    that flag and log one warning.
    """
    server.faults.add(CREATE, faults.status_answer(403, "Forbidden", "cannot set blockOwnerDeletion"))
    async with stepping(server) as step:
        made = await step(creating())
    assert (owners(made), "blockOwnerDeletion" in str(made["metadata"]["ownerReferences"])) == (["a"], False)
    assert len(warnings(caplog)) == 1


async def test_objects_created_by_a_finalizer_last_until_it_finishes(server):
    """When an object is deleted with foreground propagation and its finalizer callback creates temporary ConfigMaps,
    those ConfigMaps should survive until the callback returns, and then be garbage collected.
    """
    collector, during = Collector(server, WEBSITES, CONFIG_MAPS), []

    async def finalize(_, context):
        await asyncio.gather(creating()(context), creating()(context))
        collector.settle()
        during.extend(names(server))

    async with stepping(server, lambda _, controller: controller.finalizer("a.test/f", finalize)):
        await asyncio.sleep(1)
        server.delete(WEBSITES, "a", namespace="shop", propagation="Foreground")
        await asyncio.sleep(5)
    collector.settle()
    assert (len(during) >= 2, names(server)) == (True, [])


async def test_next_reconcile_sees_the_created_object(server):
    """When a reconcile creates a ConfigMap and the watch event is delayed, the next reconcile should still find the
    ConfigMap in the lister, and so create no duplicate.
    """
    listers = []

    async def lag(exchange, proceed):
        async def later(data, send):
            await asyncio.sleep(2 if b'"c-' in data else 0)
            await send(data)

        exchange._filters.append(later)
        await proceed()

    async def reconcile(_, context):
        if not listers[0].list():
            await creating()(context)
        return Requeue.after(0.2)

    server.faults.add(match("watch", CONFIG_MAPS), lag, times=None)
    async with operating(
        server, reconcile, lambda manager, _: listers.append(manager.factory.informer(CONFIG_MAPS).lister)
    ):
        await asyncio.sleep(10)
    assert len(names(server)) == 1


async def test_creating_the_same_body_in_every_reconcile_backs_off(server, caplog):
    """When every reconcile creates another ConfigMap from the same body with generateName, the controller should back
    off, and log one warning that explains why.
    """
    async with operating(server, lambda _, context: _discard(creating()(context)), owning()):
        await asyncio.sleep(60)
    assert len(names(server)) <= 11
    (text,) = warnings(caplog)
    assert "each reconcile creates another configmaps.v1 shop/c-* from the same body" in text


async def test_deletion_after_every_create_logs_one_warning(server, caplog):
    """When another client deletes a ConfigMap every time a reconcile creates it, the controller should log one warning
    about the repeated deletions.
    """
    after_writes(server, lambda: server.delete(CONFIG_MAPS, "c", namespace="shop"), verb="create")
    async with stepping(server) as step:
        for _ in range(6):
            await step(creating(config_map()))
    (text,) = warnings(caplog)
    assert "shop/c is deleted each time" in text


async def test_endless_loop_of_creating_objects_logs_one_warning(server, caplog):
    """When every reconcile creates a ConfigMap with different data, and that ConfigMap triggers the next reconcile, the
    controller should log one warning about the loop.
    """
    numbers = count()

    async def reconcile(_, context):
        await creating(GENERATED | {"data": {"n": str(next(numbers))}})(context)

    async with operating(server, reconcile, owning()):
        await asyncio.sleep(2)
    (text,) = warnings(caplog)
    assert "each reconcile creates configmaps.v1 shop/c-*, and that causes the next reconcile" in text


async def _discard(call):
    await call


# ---------------------------------------------------------------------- unknown outcomes

LOST = {"500": BROKEN, "reset": faults.Script(End.RESET), "timeout": faults.Script(End.STALL)}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("answer", LOST.values(), ids=LOST)
@pytest.mark.parametrize(("cache", "read"), [("cached", "list"), ("no cache", "get")])
async def test_retry_returns_the_object_that_a_failed_create_stored(server, answer, cache, read):
    """When `Context.create` with generateName raises although the server stored the object, and no cache has seen that
    object, repeating the call should return it instead of creating a duplicate.
    """
    server.faults.add(CREATE, stored_despite(server, answer, seen=False))
    async with stepping(server, CACHES[cache]) as step:
        with pytest.raises(ApiError):
            await step(creating())
        made = await step(creating())
        assert (step.requests, [made.name], bool(made.uid)) == (f"create 409, {read}", names(server), True)
        server.patch(CONFIG_MAPS, made.name, {"data": {"seen": "yes"}}, namespace="shop")
        await step(creating())
    assert len(names(server)) == 2


async def test_retry_of_a_failed_create_reuses_the_name(server):
    """When `Context.create` with `generateName` gets a 500, calling it again should send the same object name. The
    library generates that name on the client, so that a retry cannot create a duplicate.
    """
    server.faults.add(CREATE, BROKEN)
    async with stepping(server) as step:
        with pytest.raises(ApiError):
            await step(creating())
        await step(creating())
    sent = {json.loads(one.body)["metadata"]["name"] for one in server.requests if CREATE(one)}
    assert [*sent] == names(server)


async def test_retry_after_does_not_duplicate_a_stored_object(server):
    """When the server stores an object but responds with a 504 and Retry-After, `Context.create` should return that
    object instead of creating a duplicate.
    """
    server.faults.add(CREATE, stored_despite(server, faults.status_answer(504, "Timeout", "later", retry_after=1)))
    async with stepping(server) as step:
        assert [(await step(creating())).name] == names(server)


async def test_create_with_generate_name_makes_no_duplicate_after_a_rejected_retry(server):
    """When `Context.create` with `generateName` gets a 500 although the object was created, the caller's retries should
    create no duplicate, even if the first retry gets a 403.
    """
    server.faults.add(CREATE, stored_despite(server, BROKEN))
    server.faults.add(CREATE, FORBIDDEN)
    async with stepping(server) as step:
        for _ in range(2):
            with pytest.raises(ApiError):
                await step(creating())
        await step(creating())
    assert len(names(server)) == 1


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize("retry_after", [None, 1])
@pytest.mark.parametrize("collisions", [1, 7, 8])
async def test_name_collision_tries_up_to_eight_names(server, collisions, retry_after):
    """When the name that `Context.create` derives from generateName is taken, it should try a new name instead of
    returning the existing object. After eight collisions, it should raise AlreadyExists.
    """
    taken = faults.status_answer(409, "AlreadyExists", "exists", retry_after=retry_after)
    server.faults.add(CREATE, stored_despite(server, taken), times=collisions)
    async with stepping(server) as step:
        (made,) = await asyncio.gather(step(creating()), return_exceptions=True)
    sent = [json.loads(one.body)["metadata"]["name"] for one in server.requests if CREATE(one)]
    assert len(sent) == len(set(sent)) == min(collisions + 1, 8)
    assert made.reason == "AlreadyExists" if collisions == 8 else made.name == sent[-1]


async def test_lost_response_after_a_collision_creates_no_duplicate(server):
    """When `Context.create` with `generateName` hits a name collision, then creates the object under another name but
    gets a 500, calling it again should return that object instead of creating a duplicate.
    """
    server.faults.add(CREATE, faults.status_answer(409, "AlreadyExists", "exists"))
    server.faults.add(CREATE, stored_despite(server, BROKEN))
    async with stepping(server) as step:
        with pytest.raises(ApiError, match="500"):
            await step(creating())
        assert [(await step(creating())).name] == names(server)


@pytest.mark.parametrize(
    ("status", "reason"), [(409, "AlreadyExists"), (403, "Forbidden"), (404, ""), (422, "Invalid")]
)
async def test_retry_after_on_a_final_rejection_is_ignored(server, status, reason):
    """When `Context.create` gets a non-retryable error (403, 404, AlreadyExists or 422) with a Retry-After header,
    neither the call nor the next reconcile should wait for that delay.
    """
    server.faults.add(CREATE, faults.status_answer(status, reason, "no", retry_after=20), times=None)
    start = asyncio.get_running_loop().time()
    async with stepping(server) as step:
        for _ in range(2):
            with pytest.raises(ApiError, match=str(status)):
                await step(creating(config_map(generateName="c-")))
            assert step.requests == f"create {status}"
    assert asyncio.get_running_loop().time() - start < 20


@pytest.mark.parametrize("case", ["the cache shows it", "another body"])
async def test_new_create_after_a_500_is_not_mistaken_for_a_retry(server, case):
    """When `Context.create` with `generateName` creates an object but gets a 500, the next call should create a second
    object if it is clearly not a retry: the manifest differs, or the first object is already cached.
    """
    server.faults.add(CREATE, stored_despite(server, BROKEN, seen=case == "the cache shows it"))
    async with stepping(server, owning()) as step:
        with pytest.raises(ApiError):
            await step(creating())
        await step(creating(GENERATED | {"data": {"a": "other"}} if case == "another body" else GENERATED))
    assert len(names(server)) == 2


async def test_retry_returns_the_name_if_the_read_is_forbidden(server):
    """When a retry of `Context.create` gets AlreadyExists because the first attempt did create the object, the call
    should succeed and give the caller the generated name, even if RBAC forbids reading the object.
    """
    server.faults.add(CREATE, stored_despite(server, BROKEN))
    gone = faults.status_answer(404, "NotFound", "not found")
    for answer in (BROKEN, gone, FORBIDDEN):
        server.faults.add(match("get", CONFIG_MAPS), answer)
    async with stepping(server) as step:
        for message in ("500", "500", "AlreadyExists"):
            with pytest.raises(ApiError, match=message):
                await step(creating())
        assert [(await step(creating())).name] == names(server)


async def test_name_takes_precedence_over_generate_name(server):
    """When a manifest has both `name` and `generateName`, `Context.create` should use `name`, as the API server does."""
    async with stepping(server) as step:
        assert (await step(creating(config_map(generateName="other-")))).name == "c"


async def test_taken_name_with_generate_name_is_not_retried(server):
    """When a manifest has both `generateName` and a `name` that is already taken, `Context.create` should raise 409
    AlreadyExists without retrying, although the response has a Retry-After header.
    """
    server.create(CONFIG_MAPS, config_map(namespace="shop"))
    async with stepping(server) as step:
        with pytest.raises(ApiError, match="409 AlreadyExists") as caught:
            await step(creating(config_map(generateName="c-")))
    assert (step.requests, caught.value.retry_after) == ("create 409", 1)
