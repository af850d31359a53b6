"""An apply keeps what other reconciles of the operator have written, although they may share its field manager.

`tests/real/test_other_reconciles_real.py` runs the same tests on a real server.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, nullcontext
from typing import Any

import pytest
import pytest_asyncio

from informer import KubeObject, Resource
from informer.controller import Context, Manager, RetryError
from informer.resources import NAMESPACES
from tests.controller.managing import managing
from tests.controller.operating import CONFIG_MAPS, WEBSITES, owners, reference
from tests.controller.writes.test_races import ACCOUNTS, Scene, with_data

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


async def test_child_keeps_its_content_beside_a_copied_owner(scene: Scene) -> None:
    """When a child's own reconcile repeats its owner reference but not its content, it should raise."""
    async with controllers(scene, CONFIG_MAPS) as (parents, maps):
        child = await parents.apply("a", CONFIG_MAPS, with_data(a="1"))
        body = {"metadata": {"name": "c", "ownerReferences": child["metadata"]["ownerReferences"]}}
        with pytest.raises(ValueError, match=r"would remove its data\.a"):
            await maps.apply("c", CONFIG_MAPS, body)
    assert MARKER not in child.metadata.annotations
    assert (await scene.get(CONFIG_MAPS))["data"] == {"a": "1"}


@every_cache
async def test_controller_can_withdraw_a_default(scene: Scene, cache: Any) -> None:
    """When a controller withdraws its default from a user's empty object, it should succeed and add no annotation."""
    await scene.create(ACCOUNTS)
    async with controllers(scene, ACCOUNTS, **cache) as (_, accounts):
        defaulted = await accounts.apply("c", ACCOUNTS, NAME_ONLY | {"automountServiceAccountToken": False})
        withdrawn = await accounts.apply("c", ACCOUNTS, NAME_ONLY)
    assert (defaulted["automountServiceAccountToken"], defaulted.metadata.annotations) == (False, {})
    assert (withdrawn.get("automountServiceAccountToken"), withdrawn.metadata.annotations) == (None, {})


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


@every_cache
async def test_filled_placeholder_stays_ours(scene: Scene, cache: Any) -> None:
    """When another program fills an object that the operator has applied with only a label, it should stay ours."""
    async with controllers(scene, CONFIG_MAPS, **cache) as (parents, _):
        await parents.apply("a", CONFIG_MAPS, labelled(inject="1"), owned=False)
    await scene.patch(CONFIG_MAPS, data={"bundle": "theirs"})
    async with controllers(scene, CONFIG_MAPS, **cache) as (parents, _):
        result = await parents.apply("a", CONFIG_MAPS, labelled(inject="2"), owned=False)
    assert (result.metadata.labels, result["data"]) == ({"inject": "2"}, {"bundle": "theirs"})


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
