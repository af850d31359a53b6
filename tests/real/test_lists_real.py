"""On a real API server, which adds defaults to list items, a patch undoes no change to a list."""

import asyncio
import uuid
from contextlib import nullcontext

import pytest

from informer import ApiError, KubeObject
from informer.resources import DEPLOYMENTS, NODES, SERVICES
from tests.controller.managing import managing
from tests.controller.writes.list_programs import (
    CACHES,
    POINTER,
    History,
    container,
    containers_of,
    deployment,
    with_containers,
)
from tests.controller.writes.list_scenes import CORRECT_PROGRAMS, LOSSES, Scene, copied
from tests.real.clusters import Cluster
from tests.sending import request

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@pytest.mark.parametrize("act", LOSSES)
async def test_lost_update_is_refused(core: Cluster, act):
    """When a patch would undo another client's change to a list, it should fail with 409 and store nothing."""
    await Scene(core.client, await core.namespace()).play(act)


@pytest.mark.parametrize("act", CORRECT_PROGRAMS)
async def test_correct_program_is_not_refused(core: Cluster, act):
    """When a patch undoes nothing but the reconcile's own changes, it should be stored in the first reconcile."""
    await Scene(core.client, await core.namespace()).play(act)


@pytest.mark.parametrize("seed", range(len(CACHES)))
async def test_generated_programs_lose_no_update(core: Cluster, seed):
    """When programs patch, edit and apply a list beside another writer and lost responses, they should undo none of that
    writer's changes, and each should succeed once it is alone.
    """
    history = History(core.client, await core.namespace(), seed, lag_seconds=0.1, adds_defaults=True)
    await history.play(6)
    assert history.outcomes["succeeded"]


async def reconcile_node(core: Cluster, act, **options) -> KubeObject:
    """Return what a function returns in the first reconcile of a new Node with the taint `maintenance`."""
    name = f"informer-test-{uuid.uuid4().hex[:10]}"
    taints = [{"key": "example.test/maintenance", "effect": "NoSchedule"}]
    await core.own(NODES, {"metadata": {"name": name}, "spec": {"taints": taints}})
    done = asyncio.get_running_loop().create_future()

    async def reconcile(node, context):
        if not done.done():
            done.set_result(await asyncio.gather(act(node, context), return_exceptions=True))

    async with managing(nullcontext(core.client)) as manager:
        manager.controller(
            manager.factory.informer(NODES, field_selector=f"metadata.name={name}", **options), reconcile
        )
        (result,) = await done
    if isinstance(result, BaseException):
        raise result
    return result


def taint_keys(node: KubeObject) -> list[str]:
    return [taint["key"] for taint in node["spec"].get("taints", [])]


async def test_taint_is_removed_after_a_cordon(core: Cluster):
    """When the node controller's taint comes and goes during a cordon, a patch of a new read should remove our taint."""

    async def act(node, context):
        for is_cordoned in (True, False):
            await context.patch({"spec": {"unschedulable": is_cordoned}})
            async with asyncio.timeout(60):
                while ("node.kubernetes.io/unschedulable" in taint_keys(node)) != is_cordoned:
                    await asyncio.sleep(0.1)
                    node = await context.get(NODES, node.name)
        others = [taint for taint in node["spec"]["taints"] if taint["key"] != "example.test/maintenance"]
        return await context.patch({"spec": {"taints": others}})

    assert "example.test/maintenance" not in taint_keys(await reconcile_node(core, act))


async def test_status_list_is_written_three_times_with_decode(core: Cluster):
    """When an informer has `decode`, a reconcile should be able to replace a status list three times."""

    async def act(node, context):
        for name in ("first", "second", "third"):
            await context.patch_status({"addresses": [{"type": "Hostname", "address": name}]})
        return await context.get(NODES, node.name)

    node = await reconcile_node(core, act, decode=copied)
    assert node["status"]["addresses"] == [{"type": "Hostname", "address": "third"}]


async def add_port_to_result(service, context):
    result = await context.patch({"spec": {"type": "NodePort"}})
    if len(service["spec"]["ports"]) == 1:
        await context.patch({"spec": {"ports": [*result["spec"]["ports"], {"name": "b", "port": 81}]}})


async def change_appended_container(obj, context):
    if len(containers_of(obj)) == 1:
        await context.json_patch(DEPLOYMENTS, "a", [{"op": "add", "path": f"{POINTER}/-", "value": container("new")}])
    web, new = containers_of(await context.get(DEPLOYMENTS, "a"))
    await context.patch(with_containers([web, new | {"image": "example.test/app:changed"}]))


@pytest.mark.parametrize(
    ("resource", "body", "act"),
    [
        (SERVICES, {"metadata": {"name": "a"}, "spec": {"ports": [{"name": "a", "port": 80}]}}, add_port_to_result),
        (DEPLOYMENTS, deployment("a", [container("web")]), change_appended_container),
    ],
)
async def test_retry_converges_after_the_server_has_filled_in_an_item(core: Cluster, resource, body, act):
    """When the server fills in an item during our write, and a patch of that list is refused, the retry should succeed."""
    namespace = await core.namespace()
    await request(core.client, "POST", resource.path(namespace), body=body, timeout=60)
    done = asyncio.Event()
    errors = []

    async def reconcile(obj, context):
        try:
            await act(obj, context)
        except ApiError as error:
            errors.append(error.status)
            raise
        done.set()

    async with managing(nullcontext(core.client)) as manager, asyncio.timeout(30):
        manager.controller(manager.factory.informer(resource, namespace=namespace), reconcile)
        await done.wait()
    assert errors == [409]
