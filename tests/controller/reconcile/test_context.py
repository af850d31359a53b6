"""Writes through a `Context` skip no-ops, and spare recreated objects and the objects of other controllers."""

import asyncio
from typing import Any
from unittest.mock import AsyncMock

import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from informer import ApiError, KubeObject, Resource, checks
from informer.controller import Condition, Context, Manager
from informer.controller._writes.noop.merge_patch import is_noop
from informer.testing import FakeApiServer, faults, match
from tests.controller.operating import CONFIG_MAPS, NODES, WEBSITES, Act, config_map, once, operating, website, writes
from tests.controller.writes.test_no_write_is_lost import holding_events


async def test_a_recreated_object_is_left_alone(server: FakeApiServer) -> None:
    """When an object is deleted and recreated during its reconcile, `Context.patch_status` should raise 409 and leave
    the new object unchanged.
    """
    server.create(WEBSITES, website())

    async def late(_obj: KubeObject, context: Context) -> None:
        server.delete(WEBSITES, "a", namespace="shop")
        server.create(WEBSITES, website())
        await context.patch_status({"ready": True})

    with pytest.raises(ApiError, match="409"):
        await once(server, late)
    assert "status" not in server.get(WEBSITES, "a", namespace="shop")


@pytest.mark.parametrize("exact", [False, True])
async def test_only_an_exact_patch_conflicts_with_a_concurrent_change(server: FakeApiServer, exact: bool) -> None:
    """When another client edits the object during a reconcile, `Context.patch` should succeed by default, and raise 409
    with `exact=True` (optimistic concurrency).
    """
    server.create(WEBSITES, website())

    async def patch(_obj: KubeObject, context: Context) -> None:
        server.patch(WEBSITES, "a", {"spec": {"heartbeat": 1}}, namespace="shop")
        await context.patch({"spec": {"domain": "new"}}, exact=exact)

    if exact:
        with pytest.raises(ApiError, match="409"):
            await once(server, patch)
    else:
        await once(server, patch)
    assert server.get(WEBSITES, "a", namespace="shop")["spec"]["domain"] == ("a.test" if exact else "new")


async def test_concurrently_changed_condition_is_kept(server: FakeApiServer) -> None:
    """When another controller updates its own status condition during a reconcile, `Context.patch_status` should set
    the Ready condition without undoing that update.
    """
    foreign = {"type": "Paid", "status": "False", "reason": "Card"}
    server.create(WEBSITES, website() | {"status": {"conditions": [foreign]}})

    async def judge(_obj: KubeObject, context: Context) -> None:
        server.patch(WEBSITES, "a", {"status": {"conditions": [foreign | {"status": "True"}]}}, namespace="shop")
        await context.patch_status({}, Condition("Ready", None, "Checking"))

    await once(server, judge)
    conditions = server.get(WEBSITES, "a", namespace="shop")["status"]["conditions"]
    assert [(one["type"], one["status"]) for one in conditions] == [("Paid", "True"), ("Ready", "Unknown")]


@pytest.mark.parametrize("known", [[], ["Ready"]])
async def test_concurrently_added_condition_is_kept(server: FakeApiServer, known: list[str]) -> None:
    """When another controller adds a status condition during a reconcile, `Context.patch_status` should keep that
    condition, even if RBAC forbids `get` on the object.
    """
    before = [{"type": one, "status": "False", "reason": "New"} for one in known]
    server.create(WEBSITES, website() | {"status": {"conditions": before}})
    forbidden = faults.status_answer(403, "Forbidden", "may not get websites, only list and watch them")
    server.faults.add(match("get", WEBSITES), forbidden, times=None)

    async def judge(_obj: KubeObject, context: Context) -> None:
        foreign = {"type": "Paid", "status": "True", "reason": "Card"}
        server.patch(WEBSITES, "a", {"status": {"conditions": [*before, foreign]}}, namespace="shop")
        await context.patch_status({}, Condition("Ready", True, "Published"))

    await once(server, judge)
    conditions = server.get(WEBSITES, "a", namespace="shop")["status"]["conditions"]
    assert {one["type"]: one["status"] for one in conditions} == {"Paid": "True", "Ready": "True"}


async def test_patches_keep_other_fields_if_only_metadata_is_cached(server: FakeApiServer) -> None:
    """When a controller caches only metadata, its status and spec patches should change just the requested fields. For
    example, setting the Ready condition should not erase another client's condition.
    """
    foreign = {"type": "Paid", "status": "True", "reason": "Card"}
    server.create(WEBSITES, website(paused=True) | {"status": {"conditions": [foreign]}})

    async def publish(obj: KubeObject, context: Context) -> None:
        assert "spec" not in obj
        await context.patch_status({}, Condition("Ready", True, "Published"))
        await context.patch({"spec": {"paused": None}})
        await context.patch({"metadata": {"name": "a"}})

    async with server.api_client() as api:
        async with Manager("websites", api=api, leader_election=False, port=None, handle_signals=False) as manager:
            manager.controller(manager.factory.informer(WEBSITES, metadata_only=True), publish)
            running = asyncio.create_task(manager.run())
            await asyncio.sleep(5)
            await manager.stop()
            await running
    found = server.get(WEBSITES, "a", namespace="shop")
    assert [one["type"] for one in found["status"]["conditions"]] == ["Paid", "Ready"]
    assert found["spec"] == {"domain": "a.test"}
    assert not any(b'"name"' in one.body for one in server.requests if one.method == "PATCH")


async def test_finalizer_can_patch_the_status_of_an_invalid_confidential_object(server: FakeApiServer) -> None:
    """When a finalizer patches the status of an object that fails the informer's validation, the object's deletion
    should still complete, even if the library keeps its contents confidential, as it does for Secrets.
    """
    secret = evolve(WEBSITES, sensitive=True)
    metadata = {"name": "a", "namespace": "shop", "finalizers": ["example.test/dns"]}
    server.create(WEBSITES, {"metadata": metadata, "spec": {"refresh": "1"}})

    async def finalize(_obj: object, context: Context) -> None:
        await context.patch_status({"phase": "ending"}, Condition("Ready", False, "Deleted"))

    async with server.api_client() as api:
        async with Manager("websites", api=api, leader_election=False, port=None, handle_signals=False) as manager:
            websites = manager.factory.informer(secret, checks=[checks.duration("spec.refresh")])
            manager.controller(websites, AsyncMock()).finalizer("example.test/dns", finalize)
            running = asyncio.create_task(manager.run())
            await asyncio.sleep(5)
            server.delete(WEBSITES, "a", namespace="shop")
            await asyncio.sleep(5)
            await manager.stop()
            await running
    assert server.objects(WEBSITES) == []


async def test_observed_generation_is_the_one_that_was_reconciled(server: FakeApiServer) -> None:
    """When a user edits the spec during a reconcile, `Context.patch_status` should set a condition's observedGeneration
    to the generation that the reconcile started with, not to the new one.
    """
    server.create(WEBSITES, website())

    async def publish(_obj: KubeObject, context: Context) -> None:
        server.patch(WEBSITES, "a", {"spec": {"domain": "new"}}, namespace="shop")
        await context.patch({"metadata": {"labels": {"a": "b"}}})
        await context.patch_status({}, Condition("Ready", True, "Published"))

    await once(server, publish)
    found = server.get(WEBSITES, "a", namespace="shop")
    assert found["metadata"]["generation"] == 2
    assert found["status"]["conditions"][0]["observedGeneration"] == 1


@pytest.mark.parametrize("gone", [False, True])
async def test_missing_status_subresource_is_named_in_the_error(server: FakeApiServer, gone: bool) -> None:
    """When `Context.patch_status` gets a 404 for an object that exists, the error should say that the CRD has no status
    subresource. For a deleted object, the error should say "not found".
    """
    server.create(WEBSITES, website())
    server.faults.add(match(subresource="status"), faults.status_answer(404, "NotFound", 'websites "a" not found'))

    async def report(_obj: KubeObject, context: Context) -> None:
        if gone:
            server.delete(WEBSITES, "a", namespace="shop")
        await context.patch_status({"ready": True})

    with pytest.raises(
        ApiError, match="not found" if gone else r"the CRD of websites\.v1\.example\.test has no `subresources"
    ):
        await once(server, report)


async def test_apply_preserves_emoji_and_control_characters(server: FakeApiServer) -> None:
    """When a ConfigMap's data has an emoji and a control character, `Context.apply` should store both unchanged,
    although the server parses the request as YAML and not as JSON.
    """
    server.create(WEBSITES, website())
    await once(
        server, lambda _obj, context: context.apply(CONFIG_MAPS, config_map() | {"data": {"a": "\N{ROCKET} \x7f"}})
    )
    assert server.get(CONFIG_MAPS, "c", namespace="shop")["data"] == {"a": "\N{ROCKET} \x7f"}


async def test_apply_is_skipped_until_the_object_changes(server: FakeApiServer) -> None:
    """When `Context.apply` is repeated with the same body, it should send no request until another client changes the
    object.
    """
    server.create(WEBSITES, website())

    async def apply(_obj: KubeObject, context: Context) -> None:
        for _ in range(2):
            await context.apply(CONFIG_MAPS, config_map())

    def setup(manager: Any, _controller: Any) -> None:
        manager.factory.informer(CONFIG_MAPS)

    async with operating(server, apply, setup) as (_, controller):
        for _ in range(3):
            controller.add("shop/a")
            await asyncio.sleep(5)
        assert writes(server) == ["PATCH shop/configmaps/c"]
        server.patch(CONFIG_MAPS, "c", {"data": {"a": "x"}}, namespace="shop")
        await asyncio.sleep(1)
        controller.add("shop/a")
        await asyncio.sleep(5)
        assert writes(server) == ["PATCH shop/configmaps/c"] * 2
    assert server.get(CONFIG_MAPS, "c", namespace="shop")["data"] == {"a": "b"}


async def test_apply_after_a_delete_is_sent_despite_a_stale_cache(server: FakeApiServer) -> None:
    """When a reconcile applies a ConfigMap, deletes it and applies it again while the cache lags, all three requests
    should be sent. Only an apply that directly follows an identical apply should be skipped as a no-op.
    """
    server.create(WEBSITES, website())

    async def replace(_obj: KubeObject, context: Context) -> None:
        with server.drop_events():
            for _ in range(2):
                await context.apply(CONFIG_MAPS, config_map())
            await context.delete(CONFIG_MAPS, "c")
            for _ in range(2):
                await context.apply(CONFIG_MAPS, config_map())

    await once(server, replace, lambda manager, _controller: manager.factory.informer(CONFIG_MAPS))
    patch, delete = "PATCH shop/configmaps/c", "DELETE shop/configmaps/c"
    assert writes(server) == [patch, delete, patch]


@pytest.mark.long
async def test_write_honors_retry_after_until_its_timeout(server: FakeApiServer) -> None:
    """When `Context.patch_status` keeps getting a 429 with Retry-After, it should keep retrying at the requested
    interval, and fail the reconcile only once the write times out.
    """
    for name in "abcdefgh":
        server.create(WEBSITES, website(name))
    busy = faults.Answer(429, "Too many requests", content_type="text/plain", headers={"Retry-After": "2"})
    server.faults.add(match("patch", WEBSITES), busy, times=None)
    failures: list[int] = []

    async def stamp(_obj: KubeObject, context: Context) -> None:
        failures.append(context.failures)
        await context.patch_status({"ready": True})

    async with operating(server, stamp, workers=2):
        await asyncio.sleep(20)
        assert len(writes(server)) <= 2 * 11
        assert failures == [0, 0]
        await asyncio.sleep(20)
        assert len(failures) > 2
        server.faults.clear()
        await asyncio.sleep(60)
    assert all(site["status"] == {"ready": True} for site in server.objects(WEBSITES))


async def test_apply_does_not_take_over_another_controllers_object(server: FakeApiServer) -> None:
    """When a ConfigMap already has a different controller in its ownerReferences, `Context.apply` should raise
    ValueError, unless the applied body repeats that owner reference and the call has `adopt=True`.
    """
    server.create(WEBSITES, website())
    owner = {"apiVersion": "v1", "kind": "Shop", "name": "x", "uid": "u", "controller": True}
    server.create(CONFIG_MAPS, config_map(namespace="shop", ownerReferences=[owner]) | {"data": {"old": "x"}})

    def setup(manager: Any, _controller: Any) -> None:
        manager.factory.informer(CONFIG_MAPS)

    async def apply(_obj: KubeObject, context: Context) -> None:
        await context.apply(CONFIG_MAPS, config_map())

    with pytest.raises(ValueError, match="configmaps.v1 shop/c belongs to another controller: Shop x"):
        await once(server, apply, setup)
    assert server.get(CONFIG_MAPS, "c", namespace="shop")["data"] == {"old": "x"}

    async def apply_as_it_is(_obj: KubeObject, context: Context) -> None:
        await context.apply(CONFIG_MAPS, config_map(ownerReferences=[owner]), adopt=True)

    await once(server, apply_as_it_is, setup)
    assert server.get(CONFIG_MAPS, "c", namespace="shop")["data"] == {"old": "x", "a": "b"}


async def test_recreated_owner_waits_for_garbage_collection(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When a custom resource that owns a ConfigMap is deleted and recreated, the controller should create a new
    ConfigMap once the old one is garbage collected, and log no error meanwhile.
    """
    server.create(WEBSITES, website())

    async def apply(_obj: KubeObject, context: Context) -> None:
        await context.apply(CONFIG_MAPS, config_map())

    async with operating(server, apply, lambda manager, one: one.owns(manager.factory.informer(CONFIG_MAPS))):
        await asyncio.sleep(5)
        server.delete(WEBSITES, "a", namespace="shop")
        recreated = server.create(WEBSITES, website())
        await asyncio.sleep(20)
        server.delete(CONFIG_MAPS, "c", namespace="shop")
        await asyncio.sleep(60)
    owners = server.get(CONFIG_MAPS, "c", namespace="shop")["metadata"]["ownerReferences"]
    assert [owner["uid"] for owner in owners] == [recreated["metadata"]["uid"]]
    assert caplog.text == ""


@pytest.mark.parametrize(
    ("resource", "body", "message"),
    [
        (CONFIG_MAPS, config_map(namespace="other"), "other/c cannot be owned by shop/a"),
        (NODES, config_map(), "nodes.v1 c cannot be owned by shop/a"),
        (CONFIG_MAPS, {"data": {}}, "needs metadata.name"),
    ],
    ids=["another namespace", "cluster-scoped", "no name"],
)
async def test_invalid_ownership_is_rejected_without_a_request(
    server: FakeApiServer, resource: Resource, body: Any, message: str
) -> None:
    """When the reconcile of a namespaced custom resource applies a Node or an object in another namespace,
    `Context.apply` should raise ValueError and write nothing. The owner reference that it adds by default would be
    invalid there.
    """
    server.create(WEBSITES, website())
    with pytest.raises(ValueError, match=message):
        await once(server, lambda _obj, context: context.apply(resource, body))
    assert writes(server) == []


async def test_delete_targets_the_cached_uid_and_ignores_a_missing_object(server: FakeApiServer) -> None:
    """When an object does not exist, or has been recreated since it was cached, `Context.delete` should delete nothing
    and not raise.
    """
    server.create(WEBSITES, website())
    server.create(CONFIG_MAPS, config_map(namespace="shop"))

    def setup(manager: Any, _controller: Any) -> None:
        manager.factory.informer(CONFIG_MAPS)

    async def delete(_obj: KubeObject, context: Context) -> None:
        await context.delete(CONFIG_MAPS, "gone")
        server.delete(CONFIG_MAPS, "c", namespace="shop")
        server.create(CONFIG_MAPS, config_map(namespace="shop"))
        await context.delete(CONFIG_MAPS, "c", foreign=True)

    await once(server, delete, setup)
    assert len(server.objects(CONFIG_MAPS)) == 1, "the new one stays"
    await once(server, lambda _obj, context: context.delete(CONFIG_MAPS, "c", foreign=True), setup)
    assert server.objects(CONFIG_MAPS) == []


async def test_delete_rejects_an_empty_name(server: FakeApiServer) -> None:
    """When `Context.delete` is given an empty object name, it should raise ValueError instead of deleting the whole
    collection.
    """
    server.create(WEBSITES, website())
    server.create(CONFIG_MAPS, config_map(namespace="shop"))
    with pytest.raises(ValueError, match="'' is not a valid object name"):
        await once(server, lambda _obj, context: context.delete(CONFIG_MAPS, ""))
    assert writes(server) == []


async def test_delete_raises_if_the_resource_is_not_served(server: FakeApiServer) -> None:
    """When `Context.delete` gets a 404 because the API server does not serve the resource type, it should raise
    ApiError instead of treating the object as already deleted.
    """
    server.create(WEBSITES, website())
    with pytest.raises(ApiError, match="could not find the requested resource"):
        await once(server, lambda _obj, context: context.delete(Resource.parse("cronjobs.v1beta1.batch"), "c"))


async def test_delete_accepts_another_namespace(server: FakeApiServer) -> None:
    """When `Context.delete` is called with `namespace="other"`, it should delete the object in that namespace, although
    the object being reconciled is in a different one.
    """
    server.create(WEBSITES, website())
    server.create(CONFIG_MAPS, config_map(namespace="other"))
    await once(server, lambda _obj, context: context.delete(CONFIG_MAPS, "c", namespace="other", foreign=True))
    assert server.objects(CONFIG_MAPS) == []


@pytest.mark.parametrize(
    "act",
    [
        lambda _obj, context: context.delete(CONFIG_MAPS, "c"),
        lambda _obj, context: context.apply(CONFIG_MAPS, config_map()),
    ],
    ids=["delete", "apply"],
)
async def test_cluster_scoped_reconcile_must_name_the_namespace(act: Act) -> None:
    """When a reconcile of a cluster-scoped object omits the namespace of a write, it should raise ValueError and send
    nothing.
    """
    zones = Resource("example.test", "v1", "zones", kind="Zone", namespaced=False)
    errors = []

    async def reconcile(obj: KubeObject, context: Context) -> None:
        with pytest.raises(ValueError, match="configmaps.v1 'c' needs a namespace") as caught:
            await act(obj, context)
        errors.append(caught.value)

    def setup(manager: Manager, _controller: Any) -> None:
        manager.controller(manager.factory.informer(zones), reconcile)

    async with FakeApiServer([WEBSITES, zones, CONFIG_MAPS]) as server:
        server.create(zones, {"metadata": {"name": "north"}})
        async with operating(server, reconcile, setup):
            await asyncio.sleep(5)
        assert len(errors) == 1
        assert writes(server) == []


async def test_missing_kind_is_discovered_once(server: FakeApiServer) -> None:
    """When a `Resource` is declared without its kind, two calls of `Context.apply` should share one discovery request
    to look up the kind.
    """
    server.create(WEBSITES, website())
    nameless = Resource("", "v1", "configmaps")

    async def apply(_obj: KubeObject, context: Context) -> None:
        await context.apply(nameless, config_map("c"))
        await context.apply(nameless, config_map("d"))

    await once(server, apply)
    assert [one.path for one in server.requests].count("/api/v1") == 1
    assert len(server.objects(CONFIG_MAPS)) == 2


async def test_next_reconcile_sees_a_write_made_with_another_client(server: FakeApiServer) -> None:
    """When a reconcile patches an object with a separate API client and tells the controller so by calling
    `Context.wrote`, the next reconcile should receive the patched object.
    """
    server.create(WEBSITES, website())
    seen: list[Any] = []

    async def write(obj: KubeObject, context: Context) -> None:
        seen.append(obj["spec"].get("n", 0))
        if len(seen) == 1:
            context.wrote(WEBSITES, server.patch(WEBSITES, "a", {"spec": {"n": 1}}, namespace="shop"))

    flowing = holding_events(server)
    async with operating(server, write) as (_, controller):
        await asyncio.sleep(1)
        controller.add("shop/a")
        await asyncio.sleep(1)
        assert seen == [0]
        flowing.set()
        await asyncio.sleep(5)
    assert seen == [0, 1]


JSON = st.recursive(
    st.none() | st.booleans() | st.integers(-3, 3) | st.sampled_from([0.0, 1.0, "", "a"]),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from("abc"), inner, max_size=3),
    max_leaves=8,
)


def merged(target: Any, patch: Any) -> Any:
    """RFC 7386, as the RFC writes it."""
    if not isinstance(patch, dict):
        return patch
    result = dict(target) if isinstance(target, dict) else {}
    for name, value in patch.items():
        if value is None:
            result.pop(name, None)
        else:
            result[name] = merged(result.get(name), value)
    return result


def exactly(value: Any) -> Any:
    """With types, since 1 == True == 1.0."""
    if isinstance(value, dict):
        return {name: exactly(one) for name, one in value.items()}
    return [exactly(one) for one in value] if isinstance(value, list) else (type(value), value)


@pytest.mark.long
@given(JSON, st.dictionaries(st.sampled_from("abc"), JSON, max_size=3))
def test_is_noop_agrees_with_the_result_of_the_merge(found: Any, patch: Any) -> None:
    """When `is_noop` is given an object and a JSON merge patch, it should return True if and only if the patch would
    leave the object unchanged.
    """
    found = found if isinstance(found, dict) else {"a": found}
    assert is_noop(found, patch) == (exactly(merged(found, patch)) == exactly(found))


async def test_apply_is_forced_under_the_operators_field_manager(server: FakeApiServer) -> None:
    """When another client has set a field to a different value, `apply(adopt=True)` should overwrite it with a forced
    server-side apply, using the operator's name as the field manager.
    """
    server.create(WEBSITES, website())
    server.create(CONFIG_MAPS, config_map(namespace="shop") | {"data": {"a": "of kubectl"}})
    await once(server, lambda _obj, context: context.apply(CONFIG_MAPS, config_map(), owned=False, adopt=True))
    found = server.get(CONFIG_MAPS, "c", namespace="shop")
    assert found["data"] == {"a": "b"}
    assert "ownerReferences" not in found["metadata"]
    assert {(one.query["fieldManager"], one.query["force"]) for one in server.requests if one.method == "PATCH"} == {
        ("websites", "true")
    }
