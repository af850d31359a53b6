"""An apply keeps what other reconciles of the operator have written, although they may share its field manager.

`tests/real/test_other_reconciles_real.py` runs the same tests on a real server.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext
from functools import partial
from typing import Any
from unittest import mock

import pytest
import pytest_asyncio
from prometheus_client import CollectorRegistry

from informer import InformerOptions, KubeObject, Resource
from informer._client.http import single_request
from informer.controller import Context, Manager, RetryError
from informer.resources import NAMESPACES
from tests.controller.managing import managing
from tests.controller.operating import CONFIG_MAPS, WEBSITES, owners, reference
from tests.controller.writes.racing import ACCOUNTS, Scene, account, pull_secrets, with_data
from tests.sending import request

MARKER = "kube-informer/applied-by"
NAME_ONLY = {"metadata": {"name": "c"}}

every_cache = pytest.mark.parametrize(
    "cache", [{}, {"managed_fields": False}, {"metadata_only": True}], ids=["whole", "no managed fields", "metadata"]
)


@pytest_asyncio.fixture
async def scene(server) -> AsyncIterator[Scene]:
    for resource in (ACCOUNTS, NAMESPACES):
        server.add_resource(resource)
    async with server.api_client() as api:
        yield await Scene(api, WEBSITES, "shop").create_parents()


class Stepped:
    """A controller that runs one call in each reconcile that a test asks for. Its other reconciles do nothing."""

    def __init__(self, manager: Manager, scene: Scene, resource: Resource, name: str, **options: Any) -> None:
        self._prefix = f"{scene.namespace}/" if resource.namespaced else ""
        self._waiting: dict[str, tuple[Any, asyncio.Future[Any]]] = {}
        scope = {"namespace": scene.namespace} if resource.namespaced else {}
        informer = manager.factory.informer(resource, **scope, **options)
        self._controller = manager.controller(informer, self._reconcile, name=name)

    async def _reconcile(self, obj: KubeObject, context: Context) -> None:
        if obj.name in self._waiting:
            call, result = self._waiting.pop(obj.name)
            try:
                result.set_result(await call(context))
            except Exception as error:
                result.set_exception(error)

    async def run(self, name: str, call: Callable[[Context], Awaitable[Any]]) -> Any:
        """Return or raise what a call does in a reconcile of the object with this name."""
        await asyncio.sleep(0.2)  # for the caches
        result = asyncio.get_running_loop().create_future()
        self._waiting[name] = call, result
        self._controller.add(self._prefix + name)
        return await asyncio.wait_for(result, 60)

    async def apply(self, name: str, resource: Resource, body: Any, **options: Any) -> KubeObject:
        return await self.run(name, lambda context: context.apply(resource, body, **options))


@asynccontextmanager
async def controllers(scene: Scene, resource: Resource, **options: Any) -> AsyncIterator[tuple[Stepped, Stepped]]:
    """Start an operator, and yield its controller of the parents and its controller of another resource."""
    async with managing(nullcontext(scene.api)) as manager:
        yield Stepped(manager, scene, scene.parents, "parents"), Stepped(manager, scene, resource, "second", **options)


def labelled(name: str = "c", /, **labels: str) -> dict[str, Any]:
    return {"metadata": {"name": name, "labels": labels}}


async def hand_over(scene: Scene, error: BaseException) -> None:
    """Set the annotation that the command in an error sets."""
    name, _, value = str(error).rpartition(" ")[2].partition("=")
    await scene.patch(CONFIG_MAPS, metadata={"annotations": {name: value}})


# ---------------------------------------------------------------------- an object that the operator also reconciles


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("options", [{}, {"adopt": True}], ids=str)
@pytest.mark.parametrize("second", [labelled(checked="yes"), NAME_ONLY], ids=["label", "only the name"])
async def test_unowned_object_keeps_its_content(scene: Scene, cache: Any, options: Any, second: Any) -> None:
    """When a controller applies to an unowned object that another reconcile has applied, it should raise, even after a
    restart, and each remedy should keep the content.
    """
    async with controllers(scene, CONFIG_MAPS, **cache) as (parents, _):
        await parents.apply("a", CONFIG_MAPS, with_data(a="1") | labelled(app="a"), owned=False, **options)
    async with controllers(scene, CONFIG_MAPS, **cache) as (_, maps):
        with pytest.raises(ValueError, match=r"would remove its data\.a\. Pass shared=True, or use patch"):
            await maps.apply("c", CONFIG_MAPS, second)
        await maps.apply("c", CONFIG_MAPS, labelled(checked="yes"), shared=True)
        await maps.run("c", lambda context: context.patch({"metadata": {"labels": {"patched": "yes"}}}))
    stored = await scene.get(CONFIG_MAPS)
    assert (stored["data"], stored["metadata"]["labels"].keys()) == ({"a": "1"}, {"app", "checked", "patched"})


@pytest.mark.quick_cases(1)
@every_cache
async def test_child_keeps_its_content_beside_a_copied_owner(scene: Scene, cache: Any) -> None:
    """When a child's own reconcile repeats its owner reference but not its content, it should raise."""
    async with controllers(scene, CONFIG_MAPS, **cache) as (parents, maps):
        child = await parents.apply("a", CONFIG_MAPS, with_data(a="1"))
        body = {"metadata": {"name": "c", "ownerReferences": child["metadata"]["ownerReferences"]}}
        with pytest.raises(ValueError, match=r"would remove its data\.a"):
            await maps.apply("c", CONFIG_MAPS, body)
    assert MARKER not in child.metadata.annotations
    assert (await scene.get(CONFIG_MAPS))["data"] == {"a": "1"}


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("options", [{}, {"owned": False}], ids=str)
async def test_shared_apply_keeps_the_items_of_the_parent(scene: Scene, cache: Any, options: Any) -> None:
    """When an object's own reconcile would replace an atomic list that another reconcile has applied, it should raise."""
    async with controllers(scene, ACCOUNTS, **cache) as (parents, accounts):
        await parents.apply("a", ACCOUNTS, account("parent"), **options)
        with pytest.raises(ValueError, match=r"would replace imagePullSecrets.*context\.edit\(\)"):
            await accounts.apply("c", ACCOUNTS, account("own"), shared=True)
        await accounts.apply("c", ACCOUNTS, account("parent", checked="yes"), shared=True)
    assert (await scene.get(ACCOUNTS))["imagePullSecrets"] == pull_secrets("parent")


@pytest.mark.quick_cases(1)
@every_cache
async def test_own_list_can_become_shared(scene: Scene, cache: Any) -> None:
    """When a controller has applied a list to a user's object, its shared apply should be able to replace that list."""
    await scene.create(ACCOUNTS, automountServiceAccountToken=False)
    async with controllers(scene, ACCOUNTS, **cache) as (_, accounts):
        await accounts.apply("c", ACCOUNTS, account("old"))
        await accounts.apply("c", ACCOUNTS, account("new"), shared=True)
    assert (await scene.get(ACCOUNTS))["imagePullSecrets"] == pull_secrets("new")


@pytest.mark.quick_cases(1)
@every_cache
async def test_controller_can_withdraw_a_default(scene: Scene, cache: Any) -> None:
    """When a controller withdraws its default from a user's empty object, it should succeed and add no annotation."""
    await scene.create(ACCOUNTS)
    async with controllers(scene, ACCOUNTS, **cache) as (_, accounts):
        defaulted = await accounts.apply("c", ACCOUNTS, NAME_ONLY | {"automountServiceAccountToken": False})
        withdrawn = await accounts.apply("c", ACCOUNTS, NAME_ONLY)
    assert (defaulted["automountServiceAccountToken"], defaulted.metadata.annotations) == (False, {})
    assert (withdrawn.get("automountServiceAccountToken"), withdrawn.metadata.annotations) == (None, {})


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("options", [{}, {"adopt": True}], ids=str)
async def test_two_reconciles_can_apply_the_same_body(scene: Scene, cache: Any, options: Any) -> None:
    """When an object's own reconcile and another one apply the same body, only the first apply should change it."""
    async with controllers(scene, CONFIG_MAPS, **cache) as (parents, maps):
        first = await parents.apply("a", CONFIG_MAPS, with_data(a="1"), owned=False, **options)
        await scene.touch(CONFIG_MAPS)
        second = await maps.apply("c", CONFIG_MAPS, with_data(a="1"), **options)
        third = await parents.apply("a", CONFIG_MAPS, with_data(a="1"), owned=False, **options)
    assert MARKER in first.metadata.annotations.keys() & second.metadata.annotations.keys()
    assert third.resource_version == second.resource_version


async def test_earlier_object_is_marked_once(scene: Scene) -> None:
    """When an unowned object of a reconciled kind lacks the marker, one write should add it and change nothing else."""
    body = with_data(a="1") | labelled(app="a")
    await scene.apply("a", CONFIG_MAPS, body, owned=False)
    assert "annotations" not in (await scene.get(CONFIG_MAPS))["metadata"]
    versions = set()
    for _ in range(2):
        async with controllers(scene, CONFIG_MAPS) as (parents, _):
            result = await parents.apply("a", CONFIG_MAPS, body, owned=False)
            versions.add(result.resource_version)
    assert (list(result.metadata.annotations), result["data"], len(versions)) == ([MARKER], {"a": "1"}, 1)


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("has_left_selector", [False, True])
@pytest.mark.parametrize("tag", [{"labels": {"checked": "yes"}}, {"finalizers": ["a.test/hold"]}], ids=str)
async def test_label_does_not_make_a_users_object_ours(scene: Scene, cache: Any, has_left_selector: bool, tag: Any):
    """When a controller has labelled a user's object, another reconcile should neither overwrite nor delete it."""
    await scene.create(CONFIG_MAPS, **labelled(watched="yes"), data={"a": "theirs"})
    async with controllers(scene, CONFIG_MAPS, label_selector="watched", **cache) as (parents, maps):
        await maps.apply("c", CONFIG_MAPS, {"metadata": {"name": "c", **tag}})
        if has_left_selector:
            await scene.patch(CONFIG_MAPS, metadata={"labels": {"watched": None}})
        before = await scene.get(CONFIG_MAPS)
        for options in ({}, {"owned": False}, {"shared": True}):
            with pytest.raises(ValueError, match="has not made it"):
                await parents.apply("a", CONFIG_MAPS, with_data(a="ours"), **options)
        with pytest.raises(ValueError, match="someone else"):
            await parents.run("a", lambda context: context.delete(CONFIG_MAPS, "c"))
    assert await scene.get(CONFIG_MAPS) == before
    await scene.patch(CONFIG_MAPS, metadata={"finalizers": None})


@pytest.mark.quick_cases(1)
@every_cache
async def test_filled_placeholder_stays_ours(scene: Scene, cache: Any) -> None:
    """When another program fills an object that the operator has applied with only a label, it should stay ours."""
    async with controllers(scene, CONFIG_MAPS, **cache) as (parents, _):
        await parents.apply("a", CONFIG_MAPS, labelled(inject="1"), owned=False)
    await scene.patch(CONFIG_MAPS, data={"bundle": "theirs"})
    async with controllers(scene, CONFIG_MAPS, **cache) as (parents, _):
        result = await parents.apply("a", CONFIG_MAPS, labelled(inject="2"), owned=False)
    assert (result.metadata.labels, result["data"]) == ({"inject": "2"}, {"bundle": "theirs"})


async def test_orphaned_placeholder_stays_ours(scene: Scene) -> None:
    """When a child with only a label was filled by another program and then orphaned, it should get its owner again."""
    async with controllers(scene, CONFIG_MAPS) as (parents, _):
        await parents.apply("a", CONFIG_MAPS, labelled(inject="1"))
    await scene.patch(CONFIG_MAPS, metadata={"ownerReferences": None}, data={"bundle": "theirs"})
    async with controllers(scene, CONFIG_MAPS) as (parents, _):
        await parents.apply("a", CONFIG_MAPS, labelled(inject="1"))
    stored = await scene.get(CONFIG_MAPS)
    assert (owners(stored), stored["data"]) == (["a"], {"bundle": "theirs"})


@pytest.mark.quick_cases(1)
@every_cache
async def test_child_keeps_the_marker_of_another_operator(scene: Scene, cache: Any) -> None:
    """When a child with only a label has another operator's marker, it should keep it, or the two would fight."""
    await scene.create(CONFIG_MAPS, metadata={"name": "c", "annotations": {MARKER: "other"}}, data={"a": "theirs"})
    async with controllers(scene, CONFIG_MAPS, **cache) as (parents, _):
        await parents.apply("a", CONFIG_MAPS, labelled(inject="1"), adopt=True)
    stored = await scene.get(CONFIG_MAPS)
    assert (owners(stored), stored["metadata"]["annotations"]) == (["a"], {MARKER: "other"})


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("first_adopts", [True, False])
async def test_two_operators_agree_on_the_marker(scene: Scene, cache: Any, first_adopts: bool) -> None:
    """When two operators apply to one object of a kind that they reconcile, it should change only in their first applies."""
    async with AsyncExitStack() as stack:
        applies = []
        for name, body, adopt in (("one", with_data(a="1"), first_adopts), ("two", labelled(two="1"), True)):
            settings = InformerOptions(registry=CollectorRegistry())
            manager = Manager(
                name, api=scene.api, leader_election=False, port=None, handle_signals=False, options=settings
            )
            await manager.start()
            stack.push_async_callback(manager.stop)
            parents = Stepped(manager, scene, scene.parents, "parents")
            Stepped(manager, scene, CONFIG_MAPS, "maps", **cache)
            applies.append(partial(parents.apply, "a", CONFIG_MAPS, body, owned=False, adopt=adopt))
        versions = [(await apply()).resource_version for apply in applies * 3]
        assert len(set(versions)) == 2
        await parents.run("a", lambda context: context.delete(CONFIG_MAPS, "c"))  # the common marker is evidence too


async def test_earlier_placeholder_is_handed_over(scene: Scene) -> None:
    """When a filled placeholder lacks the marker, the apply should raise until a person has handed the object over."""
    await scene.apply("a", CONFIG_MAPS, labelled(inject="1"), owned=False)
    await scene.patch(CONFIG_MAPS, data={"bundle": "theirs"})
    async with controllers(scene, CONFIG_MAPS) as (parents, _):
        with pytest.raises(ValueError, match="has not made it") as refusal:
            await parents.apply("a", CONFIG_MAPS, labelled(inject="2"), owned=False)
        await hand_over(scene, refusal.value)
        result = await parents.apply("a", CONFIG_MAPS, labelled(inject="2"), owned=False)
    assert (result.metadata.labels, result["data"]) == ({"inject": "2"}, {"bundle": "theirs"})


@pytest.mark.quick_cases(1)
@every_cache
async def test_child_of_another_kind_is_not_reused(scene: Scene, cache: Any) -> None:
    """When `get_or_create` finds the child of another kind's parent, it should raise, unless the caller wants no owner."""
    await scene.create(ACCOUNTS, "parent")
    async with managing(nullcontext(scene.api)) as manager:
        await manager.factory.informer(CONFIG_MAPS, namespace=scene.namespace, **cache).wait_for_sync()
        parents, accounts = (Stepped(manager, scene, one, one.plural) for one in (scene.parents, ACCOUNTS))
        await accounts.run("parent", lambda context: context.get_or_create(CONFIG_MAPS, with_data(a="1")))
        with pytest.raises(ValueError, match="belongs to another controller: ServiceAccount parent"):
            await parents.run("a", lambda context: context.get_or_create(CONFIG_MAPS, with_data(a="2")))
        found = await parents.run("a", lambda context: context.get_or_create(CONFIG_MAPS, NAME_ONLY, owned=False))
    assert found["data"] == {"a": "1"}


@pytest.mark.parametrize(("owner", "reads"), [("own", 0), ("unreconciled", 0), ("reconciled", 1)])
async def test_usable_child_is_returned_without_managed_fields(scene: Scene, owner: str, reads: int) -> None:
    """When a cache lacks `managedFields`, `get_or_create` should return its own child, or one of another program."""
    parent = await (scene.get(scene.parents, "a") if owner == "own" else scene.create(ACCOUNTS, "parent"))
    metadata = {"name": "c", "ownerReferences": [reference(parent, controller=True)]}
    await scene.create(CONFIG_MAPS, metadata=metadata, data={"a": "1"})
    async with managing(nullcontext(scene.api)) as manager:
        await manager.factory.informer(CONFIG_MAPS, namespace=scene.namespace, managed_fields=False).wait_for_sync()
        parents = Stepped(manager, scene, scene.parents, "parents")
        if owner == "reconciled":
            Stepped(manager, scene, ACCOUNTS, "accounts")
        with mock.patch.object(single_request, "request", wraps=request) as sent:
            found = await parents.run("a", lambda context: context.get_or_create(CONFIG_MAPS, with_data(a="2")))
    assert (found["data"], sum("configmaps" in call.args[2] for call in sent.call_args_list)) == ({"a": "1"}, reads)


# ---------------------------------------------------------------------- Namespaces


@pytest_asyncio.fixture
async def tenant(scene: Scene) -> AsyncIterator[str]:
    """The name of a Namespace that does not exist yet."""
    name = f"{scene.namespace}-tenant"
    yield name
    await scene.delete(NAMESPACES, name)


async def create_namespace(scene: Scene, name: str, **metadata: Any) -> None:
    """Create a Namespace as a user, with the label that a real server adds."""
    await scene.create(NAMESPACES, metadata={"name": name, "labels": {"kubernetes.io/metadata.name": name}, **metadata})


async def test_labelled_namespace_is_ours_only_if_adopted(scene: Scene, tenant: str) -> None:
    """When a controller has labelled a user's Namespace, it should be someone else's until an apply adopts it."""
    await create_namespace(scene, tenant)
    async with controllers(scene, NAMESPACES) as (parents, namespaces):
        await namespaces.apply(tenant, NAMESPACES, labelled(tenant, tier="1"))
        with pytest.raises(ValueError, match="someone else"):
            await parents.run("a", lambda context: context.delete(NAMESPACES, tenant))
        await parents.apply("a", NAMESPACES, labelled(tenant, tier="2"), owned=False, adopt=True)
    async with controllers(scene, NAMESPACES) as (parents, _):
        result = await parents.apply("a", NAMESPACES, labelled(tenant, tier="3"), owned=False)
    assert result.metadata.labels["tier"] == "3"


async def test_annotated_namespace_stays_ours(scene: Scene, tenant: str) -> None:
    """When a person has annotated a Namespace that the operator has made without the marker, it should stay ours."""
    await scene.apply("a", NAMESPACES, labelled(tenant, tier="1"), owned=False)
    await scene.patch(NAMESPACES, tenant, metadata={"annotations": {"contact": "me"}})
    async with controllers(scene, NAMESPACES) as (parents, _):
        result = await parents.apply("a", NAMESPACES, labelled(tenant, tier="2"), owned=False)
    assert (result.metadata.labels["tier"], result.metadata.annotations.keys()) == ("2", {"contact", MARKER})


async def test_namespace_of_a_predecessor_is_taken_over(scene: Scene, tenant: str) -> None:
    """When a Namespace's controller is an earlier parent of the same name, only that name's adoption should take it."""
    earlier = reference(await scene.get(scene.parents, "a"), uid="earlier", controller=True)
    await create_namespace(scene, tenant, ownerReferences=[earlier])
    body = labelled(tenant, tier="1")
    options = {"owned": False, "take_fields_of": ["user"]}
    with pytest.raises(ValueError, match=r"belongs to another \w+ named a\. If that was deleted, pass adopt=True"):
        await scene.apply("a", NAMESPACES, body, **options)
    with pytest.raises(ValueError, match=r"belongs to another controller: \w+ a"):
        await scene.apply("b", NAMESPACES, body, adopt=True, **options)
    await scene.apply("a", NAMESPACES, body, adopt=True, **options)
    stored = await scene.get(NAMESPACES, tenant)
    assert (stored["metadata"]["labels"]["tier"], owners(stored)) == ("1", [])


async def test_namespaced_child_of_a_predecessor_is_awaited(scene: Scene) -> None:
    """When a namespaced object's controller is an earlier parent of the same name, an adoption should wait."""
    earlier = reference(await scene.get(scene.parents, "a"), uid="earlier", controller=True)
    metadata = {"name": "c", "ownerReferences": [earlier], "finalizers": ["a.test/hold"]}
    await scene.create(CONFIG_MAPS, metadata=metadata, data={"a": "earlier"})
    with pytest.raises(RetryError, match="still belongs to an earlier"):
        await scene.apply("a", CONFIG_MAPS, with_data(a="1"), adopt=True, take_fields_of=["user"])
    assert (await scene.patch(CONFIG_MAPS, metadata={"finalizers": None}))["data"] == {"a": "earlier"}


async def test_shared_apply_awaits_the_child_of_a_predecessor(scene: Scene) -> None:
    """When a shared apply would change a field of a child of an earlier parent of the same name, it should wait."""
    await scene.apply("a", CONFIG_MAPS, with_data(a="1") | {"metadata": {"name": "c", "finalizers": ["a.test/hold"]}})
    await scene.delete(scene.parents, "a")
    await scene.create(scene.parents, "a", spec={})
    with pytest.raises(RetryError, match="still belongs to an earlier"):
        await scene.apply("a", CONFIG_MAPS, with_data(a="2"), shared=True)
    assert (await scene.patch(CONFIG_MAPS, metadata={"finalizers": None}))["data"] == {"a": "1"}


async def test_namesake_in_another_namespace_is_no_predecessor(scene: Scene, tenant: str) -> None:
    """When a shared key is in the child of a namesake in another namespace, the apply should revert a person's edit."""
    await create_namespace(scene, tenant)
    other = await Scene(scene.api, scene.parents, tenant).create_parents()
    await other.apply("a", CONFIG_MAPS, with_data(theirs="1"))
    body = {"metadata": {"name": "c", "namespace": tenant}, "data": {"key": "a"}}
    async with scene.reconciling("a") as context:
        await context.apply(CONFIG_MAPS, body, shared=True)
        await other.patch(CONFIG_MAPS, data={"key": "edited"})
        await context.apply(CONFIG_MAPS, body, shared=True)
    assert (await other.get(CONFIG_MAPS))["data"] == {"theirs": "1", "key": "a"}


# ---------------------------------------------------------------------- shared applies


@pytest.mark.parametrize("cached", [[CONFIG_MAPS], []], ids=["cached", "no cache"])
async def test_new_value_replaces_an_edit_of_a_held_key(scene: Scene, cached: list[Resource]) -> None:
    """When a person has edited the key that a shared apply has set in a user's object, a new value should be stored."""
    await scene.create(CONFIG_MAPS, data={"theirs": "1"})
    async with scene.reconciling("a", *cached) as context:
        await context.apply(CONFIG_MAPS, with_data(mine="1"), shared=True)
        await scene.patch(CONFIG_MAPS, data={"mine": "edited"})
        with mock.patch.object(single_request, "request", wraps=request) as sent:
            await context.apply(CONFIG_MAPS, with_data(mine="2", more="1"), shared=True)
    assert (await scene.get(CONFIG_MAPS))["data"] == {"theirs": "1", "mine": "2", "more": "1"}
    assert sent.call_count <= 4


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("options", [{}, {"adopt": False}], ids=str)
async def test_shared_apply_keeps_the_fields_of_another_parents_child(scene: Scene, options: Any) -> None:
    """When a shared apply would change a field of another parent's child, it should raise, unless it adopts the field."""
    await scene.apply("b", CONFIG_MAPS, with_data(b="1"))
    with pytest.raises(ValueError, match=r"child of another object.* has set data\.b\. Leave .* adopt=True"):
        await scene.apply("a", CONFIG_MAPS, with_data(a="1", b="2"), shared=True, **options)
    assert (await scene.get(CONFIG_MAPS))["data"] == {"b": "1"}
    await scene.apply("a", CONFIG_MAPS, with_data(a="1"), shared=True, **options)
    assert (await scene.get(CONFIG_MAPS))["data"] == {"a": "1", "b": "1"}
    await scene.apply("a", CONFIG_MAPS, with_data(a="1", b="2"), shared=True, adopt=True)
    stored = await scene.get(CONFIG_MAPS)
    assert (stored["data"], owners(stored)) == ({"a": "1", "b": "2"}, ["b"])


async def test_object_with_an_unreconciled_controller_is_no_child(scene: Scene) -> None:
    """When the operator's own object has a controller that it does not reconcile, a shared apply should revert an edit."""
    anchor = reference(await scene.create(ACCOUNTS, "operator"), controller=True)
    index = with_data(header="1") | {"metadata": {"name": "c", "ownerReferences": [anchor]}}
    await scene.apply("a", CONFIG_MAPS, index)
    await scene.apply("a", CONFIG_MAPS, with_data(key="a"), shared=True)
    await scene.patch(CONFIG_MAPS, data={"key": "edited"})
    await scene.apply("a", CONFIG_MAPS, with_data(key="a"), shared=True)
    assert (await scene.get(CONFIG_MAPS))["data"] == {"header": "1", "key": "a"}


async def test_held_key_of_a_child_is_restored_until_its_parent_applies_it(scene: Scene) -> None:
    """When a shared key in another parent's child is changed, it should revert a person's edit, but not the parent's."""
    await scene.apply("b", CONFIG_MAPS, with_data(b="1"))
    async with scene.reconciling("a") as context:
        await context.apply(CONFIG_MAPS, with_data(key="a"), shared=True)
        await scene.patch(CONFIG_MAPS, data={"key": "edited"})
        assert (await context.apply(CONFIG_MAPS, with_data(key="a"), shared=True))["data"]["key"] == "a"
        await scene.apply("b", CONFIG_MAPS, with_data(b="1", key="b"))
        with pytest.raises(ValueError, match="child of another object"):
            await context.apply(CONFIG_MAPS, with_data(key="a"), shared=True)
    assert (await scene.get(CONFIG_MAPS))["data"] == {"b": "1", "key": "b"}


async def test_shared_apply_keeps_a_child_that_is_adopted_meanwhile(scene: Scene) -> None:
    """When another parent adopts the operator's object unseen by the cache, a shared apply should keep its fields."""
    await scene.apply("a", CONFIG_MAPS, with_data(key="1"), owned=False)
    async with scene.reconciling("a", CONFIG_MAPS) as context:
        with (
            scene.before_writes(lambda: scene.apply("b", CONFIG_MAPS, with_data(key="b"))),
            pytest.raises(ValueError, match="child of another object"),
        ):
            await context.apply(CONFIG_MAPS, with_data(key="a"), shared=True)
    assert (await scene.get(CONFIG_MAPS))["data"] == {"key": "b"}


@pytest.mark.parametrize("has_applied_it_too", [False, True])
async def test_shared_apply_keeps_a_value_that_was_patched(scene: Scene, has_applied_it_too: bool) -> None:
    """When the operator has patched a value into a user's object for another parent, a shared apply should keep it."""
    await scene.create(CONFIG_MAPS, data={"theirs": "1"})
    async with scene.reconciling_all("ab") as (first, second):
        await second.patch_object(CONFIG_MAPS, "c", {"data": {"key": "b"}})
        if has_applied_it_too:
            await first.apply(CONFIG_MAPS, with_data(key="b"), shared=True)
        with pytest.raises(ValueError, match=r"may only add fields, but the field manager 'test' has set data\.key"):
            await first.apply(CONFIG_MAPS, with_data(key="a"), shared=True)
    assert (await scene.get(CONFIG_MAPS))["data"]["key"] == "b"


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("is_child", [False, True], ids=["a user's object", "a parent's child"])
async def test_all_parents_can_change_a_common_value(scene: Scene, is_child: bool) -> None:
    """When all parents apply one key to an object that is not theirs, each of them should be able to change it first."""
    await (scene.apply("b", CONFIG_MAPS, with_data(x="1")) if is_child else scene.create(CONFIG_MAPS, data={"x": "1"}))
    for version, parents in (("1", "ab"), ("2", "ab"), ("3", "ba")):
        for parent in parents:
            await scene.apply(parent, CONFIG_MAPS, with_data(version=version), shared=True)
    assert (await scene.get(CONFIG_MAPS))["data"] == {"x": "1", "version": "3"}


async def test_parent_that_loses_the_race_for_a_common_value_needs_no_force(scene: Scene) -> None:
    """When another parent is the first to change a common value, it should not wait for the object to stop changing."""
    await scene.create(CONFIG_MAPS, data={"theirs": "1"})
    for parent in "ab":
        await scene.apply(parent, CONFIG_MAPS, with_data(version="1"), shared=True)
    win = partial(scene.apply, "b", CONFIG_MAPS, with_data(version="2"), shared=True)
    touch = partial(scene.touch, CONFIG_MAPS)
    async with scene.reconciling("a", CONFIG_MAPS) as context:
        with scene.before_writes(touch, win, touch):
            with mock.patch.object(single_request, "request", wraps=single_request.request) as sent:
                result = await context.apply(CONFIG_MAPS, with_data(version="2"), shared=True)
    queries = [call.kwargs["query"] for call in sent.call_args_list if call.args[1] == "PATCH"]
    writes = [query for query in queries if "dryRun" not in query and query["fieldManager"].endswith("/a")]
    assert [query["force"] for query in writes] == ["false", "true", "false"]
    assert result["data"] == {"theirs": "1", "version": "2"}


async def test_shared_apply_keeps_a_value_without_a_manager(scene: Scene) -> None:
    """When a user's object has no `managedFields`, a shared apply should raise until a person hands the object over."""
    await scene.create(CONFIG_MAPS, data={"key": "theirs"})
    await scene.patch(CONFIG_MAPS, metadata={"managedFields": [{}]})
    with pytest.raises(ValueError, match="'before-first-apply' has set") as refusal:
        await scene.apply("a", CONFIG_MAPS, with_data(key="a"), shared=True)
    assert (await scene.get(CONFIG_MAPS))["data"] == {"key": "theirs"}
    await hand_over(scene, refusal.value)
    await scene.apply("a", CONFIG_MAPS, with_data(key="a"), shared=True)
    assert (await scene.get(CONFIG_MAPS))["data"] == {"key": "a"}


# ---------------------------------------------------------------------- two controllers


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    "fields", [lambda name: labelled("a", **{name: "1"}), lambda name: labelled("a") | {"spec": {name: 1}}]
)
async def test_two_controllers_keep_their_fields_of_the_reconciled_object(scene: Scene, fields: Any) -> None:
    """When two controllers apply different fields to the object that they reconcile, the second should raise."""
    async with controllers(scene, scene.parents) as (first, second):
        await first.apply("a", scene.parents, fields("first"))
        before = await scene.get(scene.parents, "a")
        for _ in range(2):
            with pytest.raises(ValueError, match=r"remove \S+\.first .* the controller parents .* Pass shared=True"):
                await second.apply("a", scene.parents, fields("second"))
            await first.run("a", lambda _: asyncio.sleep(0))  # it returns early, because it has nothing to do
        assert await scene.get(scene.parents, "a") == before
        await second.apply("a", scene.parents, fields("second"), shared=True)
        await first.apply("a", scene.parents, fields("first"))
    stored = await scene.get(scene.parents, "a")
    assert {"first", "second"} <= {*stored["metadata"].get("labels", ()), *stored["spec"]}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("options", [{}, {"owned": False}, {"owned": False, "adopt": True}], ids=str)
async def test_two_controllers_keep_their_labels(scene: Scene, options: Any) -> None:
    """When two controllers apply different labels to an object at the same time, one should raise until it is shared."""
    async with controllers(scene, scene.parents) as (first, second):
        results = await asyncio.gather(
            first.apply("a", CONFIG_MAPS, labelled(first="1"), **options),
            second.apply("a", CONFIG_MAPS, labelled(second="1"), **options),
            return_exceptions=True,
        )
        result, error = sorted(results, key=lambda one: isinstance(one, ValueError))
        assert str(error).endswith("Pass shared=True")
        assert (await scene.get(CONFIG_MAPS))["metadata"]["labels"] == result.metadata.labels
        refused, name = (first, "first") if error is results[0] else (second, "second")
        both = await refused.apply("a", CONFIG_MAPS, labelled(**{name: "1"}), shared=True, **options)
    assert both.metadata.labels == {"first": "1", "second": "1"}


async def test_two_controllers_keep_their_finalizers(scene: Scene) -> None:
    """When two controllers apply different finalizers to the object that they reconcile, the second should raise."""
    bodies = [{"metadata": {"name": "a", "finalizers": [f"a.test/{name}"]}} for name in ("first", "second")]
    async with controllers(scene, scene.parents) as (first, second):
        await first.apply("a", scene.parents, bodies[0])
        with pytest.raises(ValueError, match=r"remove metadata\.finalizers.* the controller parents .* shared=True"):
            await second.apply("a", scene.parents, bodies[1])
        both = await second.apply("a", scene.parents, bodies[1], shared=True)
    await scene.patch(scene.parents, "a", metadata={"finalizers": None})
    assert sorted(both.metadata.finalizers) == ["a.test/first", "a.test/second"]


async def test_child_can_begin_with_a_shared_apply_for_its_parent(scene: Scene) -> None:
    """When another controller's shared apply has created an object, only the same parent should become its owner."""
    async with controllers(scene, scene.parents) as (first, second):
        await second.apply("a", CONFIG_MAPS, labelled(second="1"), shared=True)
        with pytest.raises(ValueError, match="would be deleted with its owner"):
            await first.apply("b", CONFIG_MAPS, with_data(first="1"))
        await first.apply("a", CONFIG_MAPS, with_data(first="1"))
    stored = await scene.get(CONFIG_MAPS)
    assert (owners(stored), stored["metadata"]["labels"], stored["data"]) == (["a"], {"second": "1"}, {"first": "1"})


async def test_namesake_of_another_kind_keeps_its_shared_fields(scene: Scene) -> None:
    """When an object has shared fields for another kind's object of the parent's name, a first owner should be refused."""
    await scene.create(ACCOUNTS, "a")
    async with controllers(scene, ACCOUNTS) as (parents, accounts):
        await accounts.apply("a", CONFIG_MAPS, with_data(account="1"), shared=True)
        with pytest.raises(ValueError, match="would be deleted with its owner"):
            await parents.apply("a", CONFIG_MAPS, with_data(parent="1"))


async def test_two_controllers_can_write_a_whole_table(scene: Scene) -> None:
    """When two controllers each apply a whole table, the last one should be stored."""
    async with controllers(scene, scene.parents) as (first, second):
        for controller, table in ((first, {"x": "1"}), (second, {"y": "1"}), (first, {"z": "1"})):
            assert (await controller.apply("a", CONFIG_MAPS, with_data(**table), owned=False))["data"] == table


async def test_one_controller_can_change_its_labels(scene: Scene) -> None:
    """When reconciles of one controller apply different labels to an object, the last one should be stored."""
    async with controllers(scene, CONFIG_MAPS) as (parents, _):
        for parent in "aba":
            result = await parents.apply(parent, CONFIG_MAPS, labelled(**{parent: "1"}), owned=False)
            assert result.metadata.labels == {parent: "1"}


async def test_object_can_pass_to_another_selector(scene: Scene) -> None:
    """When an object passes from one controller's selector to another's, the second should replace the first's fields."""
    async with managing(nullcontext(scene.api)) as manager:
        by_tier = {tier: Stepped(manager, scene, CONFIG_MAPS, tier, label_selector=f"tier={tier}") for tier in "xy"}
        await scene.create(CONFIG_MAPS)
        for tier in "xyx":
            await scene.patch(CONFIG_MAPS, **labelled(tier=tier))
            assert (await by_tier[tier].apply("c", CONFIG_MAPS, with_data(**{tier: "1"})))["data"] == {tier: "1"}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("how", ["in a new release", "after a write", "after a deletion", "after a refusal"])
async def test_apply_can_move_to_another_controller(scene: Scene, how: str) -> None:
    """When a controller has stopped applying its labels, another controller should be able to replace them."""
    await scene.create(CONFIG_MAPS, **labelled(user="1"))
    options = {"owned": False, "adopt": True}
    async with AsyncExitStack() as stack:
        parents, maps = await stack.enter_async_context(controllers(scene, CONFIG_MAPS))
        if how == "after a refusal":
            with pytest.raises(ValueError, match="has not made it"):
                await parents.apply("a", CONFIG_MAPS, labelled(old="1"))
        else:
            await parents.apply("a", CONFIG_MAPS, labelled(old="1"), **options)
        if how == "in a new release":
            await stack.aclose()
            _, maps = await stack.enter_async_context(controllers(scene, CONFIG_MAPS))
        elif how == "after a write":
            await parents.run("a", lambda context: context.patch({"spec": {"phase": "Done"}}))
        elif how == "after a deletion":
            await scene.delete(scene.parents, "a")
        result = await maps.apply("c", CONFIG_MAPS, labelled(new="1"))
    assert result.metadata.labels == {"user": "1", "new": "1"}


async def test_former_operator_cannot_delete_what_another_has_taken_over(scene: Scene) -> None:
    """When a second operator has adopted an unowned object and replaced its content, the first should not delete it."""
    async with AsyncExitStack() as stack:
        operators = []
        for name in ("one", "two"):
            settings = InformerOptions(registry=CollectorRegistry())
            manager = Manager(
                name, api=scene.api, leader_election=False, port=None, handle_signals=False, options=settings
            )
            await manager.start()
            stack.push_async_callback(manager.stop)
            operators.append(Stepped(manager, scene, scene.parents, "parents"))
        one, two = operators
        await one.apply("a", CONFIG_MAPS, with_data(key="one"), owned=False)
        await two.apply("a", CONFIG_MAPS, with_data(key="two"), owned=False, adopt=True)
        await two.apply("a", CONFIG_MAPS, with_data(key="two"), owned=False)
        with pytest.raises(ValueError, match="belongs to someone else"):
            await one.run("a", lambda context: context.delete(CONFIG_MAPS, "c"))
