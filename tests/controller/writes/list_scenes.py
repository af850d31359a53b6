"""Reconciles that patch a list beside another client. Each scene runs on the fake server and on a real one.

`LOSSES` must fail with 409 and leave the other client's change. `CORRECT_PROGRAMS` must succeed in their first attempt.
"""

import asyncio
import contextvars
import json
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from typing import Any

import pytest

from informer import ApiError, KubeObject
from informer.controller import Context
from informer.resources import DEPLOYMENTS
from tests.controller.managing import managing
from tests.controller.writes.list_programs import POINTER, container, containers_of, deployment, with_containers
from tests.sending import request

MERGE = "application/merge-patch+json"
FINALIZERS = ["example.test/mine", "example.test/theirs"]


def copied(obj: KubeObject) -> KubeObject:
    return KubeObject.parse(obj.raw)


class Scene:
    """One reconcile of a Deployment with the containers `web`, `sidecar` and `proxy`."""

    context: Context
    obj: KubeObject

    def __init__(self, api: Any, namespace: str) -> None:
        self.api, self.namespace = api, namespace
        self.path = DEPLOYMENTS.path(namespace, "a")

    async def play(self, act: Callable[[Scene], Awaitable[None]]) -> None:
        body = deployment("a", [*map(container, ["web", "sidecar", "proxy"])])
        body["metadata"]["finalizers"] = FINALIZERS
        await request(self.api, "POST", DEPLOYMENTS.path(self.namespace), body=body, timeout=60)
        begun = asyncio.get_running_loop().create_future()

        async def reconcile(obj: KubeObject, context: Context) -> None:
            if not begun.done():
                self.obj, self.context = obj, context
                begun.set_result(await asyncio.gather(act(self), return_exceptions=True))

        try:
            async with managing(nullcontext(self.api)) as manager:
                decode = copied if act.__name__.endswith("with_decode") else None
                self.informer = manager.factory.informer(DEPLOYMENTS, namespace=self.namespace, decode=decode)
                manager.controller(self.informer, reconcile)
                (error,) = await begun
        finally:
            await self.other_patch({"metadata": {"finalizers": None}})
        if error:
            raise error

    # ------------------------------------------------------------------ the other client

    async def stored(self) -> Any:
        return json.loads(await request(self.api, "GET", self.path, timeout=60))

    async def names(self) -> list[str]:
        return [one["name"] for one in containers_of(await self.stored())]

    async def other_patch(self, patch: Any) -> None:
        options = {"content_type": MERGE, "query": {"fieldManager": "other"}}
        await request(self.api, "PATCH", self.path, body=patch, timeout=60, **options)

    async def other_sets(self, *names: str) -> None:
        """Add, remove and reorder containers."""
        stored = {one["name"]: one for one in containers_of(await self.stored())}
        await self.other_patch(with_containers([stored.get(name) or container(name) for name in names]))

    # ------------------------------------------------------------------ the reconcile function

    @property
    def given(self) -> list[dict[str, Any]]:
        return containers_of(self.obj)

    async def get(self) -> Any:
        return await self.context.get(DEPLOYMENTS, "a")

    async def patch(self, containers: list[dict[str, Any]]) -> None:
        await self.context.patch(with_containers(containers))

    async def label(self) -> KubeObject:
        version = (await self.stored())["metadata"]["resourceVersion"]
        return await self.context.patch({"metadata": {"labels": {"after": version}}})

    async def json_patch(self, op: str, path: str, *value: Any) -> KubeObject:
        operation = {"op": op, "path": path} | ({"value": value[0]} if value else {})
        return await self.context.json_patch(DEPLOYMENTS, "a", [operation])

    async def edit_images(self) -> KubeObject:
        return await self.context.edit(DEPLOYMENTS, "a", set_images)

    async def expect_conflict(self, write: Awaitable[object]) -> None:
        before = containers_of(await self.stored())
        with pytest.raises(ApiError, match=r"409.*changed spec\.template\.spec\.containers"):
            await write
        assert containers_of(await self.stored()) == before


def upgraded(containers: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [one | {"image": "example.test/app:new"} for one in containers]


def set_images(obj: dict[str, Any]) -> dict[str, Any]:
    containers_of(obj)[:] = upgraded(containers_of(obj))
    return obj


# ---------------------------------------------------------------------- losses


async def removed_sidecar(scene: Scene) -> None:
    await scene.other_sets("web", "proxy")
    await scene.expect_conflict(scene.patch(upgraded(scene.given)))


async def reordered_list(scene: Scene) -> None:
    await scene.other_sets("proxy", "web", "sidecar")
    await scene.expect_conflict(scene.patch([*scene.given, container("mine")]))
    await scene.expect_conflict(scene.patch(upgraded(scene.given)))


async def item_moved_in_two_writes(scene: Scene) -> None:
    await scene.other_sets("sidecar", "proxy")
    await scene.label()
    await scene.other_sets("sidecar", "proxy", "web")
    await scene.expect_conflict(scene.patch([*scene.given, container("mine")]))


async def label_and_list_with_decode(scene: Scene) -> None:
    await scene.other_sets("web", "sidecar", "proxy", "theirs")
    await scene.label()
    await scene.expect_conflict(scene.patch([*scene.given, container("mine")]))


async def two_removals_by_index(scene: Scene) -> None:
    await scene.other_sets("web", "theirs", "sidecar", "proxy")
    await scene.json_patch("remove", f"{POINTER}/0")
    await scene.expect_conflict(scene.json_patch("remove", f"{POINTER}/0"))


async def removal_of_an_appended_item_by_index(scene: Scene) -> None:
    await scene.json_patch("remove", f"{POINTER}/0")
    await scene.other_sets("sidecar", "proxy", "theirs")
    await scene.json_patch("add", f"{POINTER}/-", container("mine"))
    await scene.expect_conflict(scene.json_patch("remove", f"{POINTER}/2"))


async def edit_and_patch(scene: Scene) -> None:
    await scene.other_sets("web", "sidecar", "proxy", "theirs")
    await scene.edit_images()
    await scene.expect_conflict(scene.patch(upgraded(scene.given)))
    await scene.get()
    await scene.expect_conflict(scene.patch(upgraded(scene.given)))


async def removal_of_the_item_that_we_have_appended(scene: Scene) -> None:
    await scene.other_sets("web", "sidecar", "proxy", "theirs")
    result = await scene.json_patch("add", f"{POINTER}/-", container("mine"))
    await scene.other_sets("web", "sidecar", "proxy", "theirs")
    *others, mine = containers_of(result)
    await scene.expect_conflict(scene.patch([*others, *upgraded([mine])]))


async def latest_read_before_many_writes(scene: Scene) -> None:
    await scene.other_sets("web", "sidecar", "proxy", "theirs")
    latest = await scene.get()
    for _ in range(17):
        await scene.label()
    await scene.other_sets("web", "sidecar", "proxy")
    await scene.expect_conflict(scene.patch(upgraded(containers_of(latest))))


async def existence_check_after_a_removal(scene: Scene) -> None:
    await scene.other_sets("web", "proxy")
    is_cached = scene.informer.wait_until(scene.obj.key, lambda obj: len(containers_of(obj)) == 2)
    await asyncio.create_task(is_cached, context=contextvars.Context())  # so that it is not a read of the reconcile
    assert scene.obj.key in scene.informer.lister
    await scene.expect_conflict(scene.patch(upgraded(scene.given)))


LOSSES = [
    removed_sidecar,
    reordered_list,
    item_moved_in_two_writes,
    label_and_list_with_decode,
    two_removals_by_index,
    removal_of_an_appended_item_by_index,
    edit_and_patch,
    removal_of_the_item_that_we_have_appended,
    latest_read_before_many_writes,
    existence_check_after_a_removal,
]


# ---------------------------------------------------------------------- correct programs


async def item_that_has_come_and_gone(scene: Scene) -> None:
    await scene.other_sets("web", "sidecar", "proxy", "passing")
    await scene.label()
    await scene.other_sets("web", "sidecar", "proxy")
    await scene.informer.wait_until(
        scene.obj.key, lambda obj: "after" in obj.metadata.labels and containers_of(obj) == scene.given
    )
    await scene.patch([*scene.given, container("mine")])
    assert await scene.names() == ["web", "sidecar", "proxy", "mine"]


async def read_before_each_patch_of_a_busy_list(scene: Scene) -> None:
    for number in range(3):
        await scene.other_sets("web", *[f"mine-{n}" for n in range(number)], f"theirs-{number}")
        await scene.patch([*containers_of(await scene.get()), container(f"mine-{number}")])
    assert await scene.names() == ["web", "mine-0", "mine-1", "theirs-2", "mine-2"]


async def retry_that_reads_again(scene: Scene) -> None:
    await scene.other_sets("proxy", "web")
    await scene.expect_conflict(scene.patch([*scene.given, container("mine")]))
    await scene.patch([*containers_of(await scene.get()), container("mine")])
    assert await scene.names() == ["proxy", "web", "mine"]


async def listing_before_a_get(scene: Scene) -> None:
    scene.informer.lister.list()
    await scene.other_sets("web", "proxy")
    await scene.patch(upgraded(containers_of(await scene.get())))
    assert await scene.names() == ["web", "proxy"]


async def removal_beside_another_clients_removal(scene: Scene) -> None:
    await scene.other_sets("web", "sidecar")
    await scene.patch(scene.given[:1])
    assert await scene.names() == ["web"]


async def roll_back(scene: Scene) -> None:
    assert containers_of(await scene.stored()) != scene.given
    await scene.patch(scene.given)
    assert containers_of(await scene.stored()) == scene.given


async def rollback_of_a_shared_apply(scene: Scene) -> None:
    body = {"metadata": {"name": "a"}} | with_containers(upgraded([container("web")]))
    await scene.context.apply(DEPLOYMENTS, body, shared=True, adopt=True)
    await roll_back(scene)


async def rollback_of_a_json_patch(scene: Scene) -> None:
    await scene.json_patch("replace", f"{POINTER}/0/image", "example.test/app:bad")
    await roll_back(scene)


async def rollback_of_an_edit(scene: Scene) -> None:
    await scene.other_sets("web", "sidecar", "proxy", "theirs")
    old = containers_of(await scene.get())
    await scene.edit_images()
    await scene.patch(old)
    assert containers_of(await scene.stored()) == old


async def patch_of_an_edits_result(scene: Scene) -> None:
    await scene.other_sets("web", "sidecar", "proxy", "theirs")
    await scene.patch([*containers_of(await scene.edit_images()), container("mine")])
    assert await scene.names() == ["web", "sidecar", "proxy", "theirs", "mine"]


async def patch_after_an_item_got_defaults(scene: Scene) -> None:
    result = await scene.json_patch("add", f"{POINTER}/-", container("first"))
    await scene.patch([*containers_of(result), container("second")])
    assert await scene.names() == ["web", "sidecar", "proxy", "first", "second"]


async def removal_of_a_finalizer_by_index(scene: Scene) -> None:
    await scene.other_patch({"metadata": {"finalizers": [FINALIZERS[0], "example.test/new"]}})
    await scene.label()
    await scene.json_patch("remove", "/metadata/finalizers/0")
    assert (await scene.stored())["metadata"]["finalizers"] == ["example.test/new"]


CORRECT_PROGRAMS = [
    item_that_has_come_and_gone,
    read_before_each_patch_of_a_busy_list,
    retry_that_reads_again,
    listing_before_a_get,
    removal_beside_another_clients_removal,
    rollback_of_a_shared_apply,
    rollback_of_a_json_patch,
    rollback_of_an_edit,
    patch_of_an_edits_result,
    patch_after_an_item_got_defaults,
    removal_of_a_finalizer_by_index,
]
