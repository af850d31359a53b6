"""A patch undoes no change to a list, and a correct program is not refused."""

import asyncio
from contextlib import nullcontext

import pytest

from informer import ApiError
from informer.resources import DEPLOYMENTS
from informer.testing import match
from tests.controller.operating import WEBSITES, once, operating, website
from tests.controller.writes.list_programs import container, deployment, with_containers
from tests.controller.writes.list_scenes import CORRECT_PROGRAMS, LOSSES, Scene
from tests.controller.writes.stepping import BROKEN


async def play(server, act):
    server.add_resource(DEPLOYMENTS)
    async with server.api_client() as api:
        await Scene(api, "shop").play(act)


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("act", LOSSES)
async def test_lost_update_is_refused(server, act):
    """When a patch would undo another client's change to a list, it should fail with 409 and store nothing."""
    await play(server, act)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("act", CORRECT_PROGRAMS)
async def test_correct_program_is_not_refused(server, act):
    """When a patch undoes nothing but the reconcile's own changes, it should be stored in the first reconcile."""
    await play(server, act)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("theirs", "reads_again", "sent", "is_stored"),
    [
        ("a", False, "AB", False),
        ("abc", True, "abcd", True),
        ("abc", True, "ABC", False),
        ("ba", False, "abd", False),
        ("a", False, "", True),
        ("a", False, "ad", False),
        ("a", True, "Ad", True),
        ("a", True, "abd", False),
    ],
)
async def test_rule_of_the_manual(server, theirs, reads_again, sent, is_stored):
    """When another client has changed the list `a, b`, a patch should be stored only in the cases that writes.md permits."""
    server.create(WEBSITES, website(items=[*"ab"]))

    async def act(_, context):
        server.patch(WEBSITES, "a", {"spec": {"items": [*theirs]}}, namespace="shop")
        if reads_again:
            await context.get(WEBSITES, "a")
        with nullcontext() if is_stored else pytest.raises(ApiError, match="409"):
            await context.patch({"spec": {"items": [*sent]}})

    await once(server, act)
    assert server.get(WEBSITES, "a", namespace="shop")["spec"]["items"] == [*(sent if is_stored else theirs)]


async def test_lost_response_counts_as_another_clients_write(server):
    """When a write is stored but its response is lost, a patch should not roll it back, but an edit should."""
    server.create(WEBSITES, website(items=["old"]))

    async def stored_but_failed(exchange, proceed):
        server.patch(WEBSITES, "a", {"spec": {"items": ["bad"]}}, namespace="shop")
        await BROKEN(exchange, proceed)

    async def act(_, context):
        server.faults.add(match("patch"), stored_but_failed)
        with pytest.raises(ApiError, match="500"):
            await context.patch({"spec": {"items": ["bad"]}})
        with pytest.raises(ApiError, match="409"):
            await context.patch({"spec": {"items": ["old"]}})
        return await context.edit(WEBSITES, "a", lambda site: site | {"spec": {"items": ["old"]}})

    assert (await once(server, act))["spec"]["items"] == ["old"]


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(
    ("theirs", "target", "guard", "expected"),
    [
        ("xab", "items/0", [], None),
        ("xab", "old", [], None),
        ("ab", "items/0", [], "ba"),
        ("abx", "old", [], "ax"),
        ("xba", "items/0", [{"op": "test", "path": "/spec/items/1", "value": "b"}], "bxa"),
    ],
)
async def test_index_of_a_move_is_checked(server, theirs, target, guard, expected):
    """When another client has shifted the item that a JSON Patch moves without a `test`, it should fail with 409."""
    server.create(WEBSITES, website(items=[*"ab"]))
    move = {"op": "move", "from": "/spec/items/1", "path": f"/spec/{target}"}

    async def act(_, context):
        server.patch(WEBSITES, "a", {"spec": {"items": [*theirs]}}, namespace="shop")
        with nullcontext() if expected else pytest.raises(ApiError, match="409"):
            await context.json_patch(WEBSITES, "a", [*guard, move])

    await once(server, act)
    assert server.get(WEBSITES, "a", namespace="shop")["spec"]["items"] == [*(expected or theirs)]


async def test_retry_converges_after_a_read_during_the_first_patch(server):
    """When the first read of an object comes while a patch of its list is in flight, the retry should replace the list."""
    server.create(WEBSITES, website())
    server.add_resource(DEPLOYMENTS)
    server.create(DEPLOYMENTS, deployment("a", [container("web")]) | {"metadata": {"name": "a", "namespace": "shop"}})
    listers, outcomes = [], []

    async def slow(_exchange, proceed):
        await asyncio.sleep(0.1)
        return await proceed()

    async def reconcile(_, context):
        def patch(name):
            return context.patch_object(DEPLOYMENTS, "a", with_containers([container(name)]))

        outcomes.append("refused")
        first = asyncio.create_task(patch(f"attempt-{len(outcomes)}"))
        await asyncio.sleep(0.05)
        listers[0].list()
        await first
        await patch("last")
        outcomes[-1] = "stored"

    server.faults.add(match("patch"), slow, times=None)
    async with operating(
        server, reconcile, lambda manager, _: listers.append(manager.factory.informer(DEPLOYMENTS).lister)
    ):
        await asyncio.sleep(5)
    assert outcomes == ["refused", "stored"]
