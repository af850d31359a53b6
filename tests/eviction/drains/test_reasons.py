"""`NodeProgress.reasons` says, as data, why each pod blocks its node."""

import asyncio
from typing import Any

import attrs
import pytest

from eviction import BlockReason, NodeProgress, RefusalKind, drain
from informer.testing.eviction import BUDGETS, budget

from .observing import damage, drainer_of, in_seconds
from .simulation import EVICTION, PODS, Simulation
from .test_commands import FORBIDDEN, INTERNAL_ERROR, failing_drain

SCRATCH = [{"name": "scratch", "emptyDir": {}}]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize(
    ("pod", "reason"),
    [
        ({"owner": ""}, BlockReason.UNMANAGED),
        ({"owner": "", "volumes": SCRATCH}, BlockReason.UNMANAGED),
        ({"volumes": SCRATCH}, BlockReason.EMPTY_DIR),
        ({"owner": "DaemonSet"}, BlockReason.DAEMON_SET),
        ({}, BlockReason.WEBHOOK_WAIT),
        ({}, BlockReason.BUDGET),
        ({}, BlockReason.SEVERAL_BUDGETS),
        ({}, BlockReason.FORBIDDEN),
        ({}, BlockReason.TRANSIENT),
        ({}, BlockReason.OVERLOADED),
        ({}, BlockReason.UNREADABLE),
        ({"stops_after": None}, BlockReason.TERMINATING),
    ],
)
async def test_each_blocked_pod_has_a_reason(
    server: Simulation, api: Any, pod: Any, reason: BlockReason, dry_run: bool
) -> None:
    """When a pod blocks a drain or a dry run, it should have the same key in `reasons` as in `blocked`."""
    name = server.pod(*server.nodes(1), **pod)
    match reason:
        case BlockReason.BUDGET | BlockReason.SEVERAL_BUDGETS:
            for pdb in "a" if reason is BlockReason.BUDGET else "ab":
                server.create(BUDGETS, budget(pdb, {"app": "web"}, allowed=0))
        case BlockReason.FORBIDDEN | BlockReason.TRANSIENT:
            server.faults.add(EVICTION, FORBIDDEN if reason is BlockReason.FORBIDDEN else INTERNAL_ERROR, times=None)
        case BlockReason.WEBHOOK_WAIT:
            server.evictions.deny("migrating")
        case BlockReason.OVERLOADED:
            server.evictions.overload(times=None)
        case BlockReason.UNREADABLE:
            damage(server, name)
        case BlockReason.TERMINATING:
            server.delete(PODS, name)
    if dry_run:
        result = await drain(api, "n0", dry_run=True, ignore_daemonsets=False)
    else:
        result = (await failing_drain(api, "n0", timeout=4, ignore_daemonsets=False)).result
    node = result.nodes["n0"]
    assert (node.reasons, node.blocked.keys()) == ({f"default/{name}": reason}, node.reasons.keys())


async def test_pod_that_goes_last_is_held_back(server: Simulation, api: Any) -> None:
    """When a pod waits for another pod of its node, it should be `HELD_BACK`."""
    server.pod(*server.nodes(1), stops_after=None)
    server.pod("n0", "storage")
    node = (await failing_drain(api, "n0", last="app=storage")).result.nodes["n0"]
    assert node.reasons == {"default/web-0": BlockReason.TERMINATING, "default/storage-1": BlockReason.HELD_BACK}


async def test_expired_drain_names_a_blocking_pdb_after_a_restart(server: Simulation, api: Any) -> None:
    """When a drain's first step comes after its deadline, it should name a PDB that blocks, and send no eviction."""
    server.pod(*server.nodes(1))
    server.pod("n0", "db")
    for app, allowed in ("web", 0), ("db", 1):
        server.create(BUDGETS, budget(app, {"app": app}, allowed=allowed))
    async with drainer_of(api) as drainer:
        progress = await drainer.step("n0", deadline=in_seconds(0))
        assert progress.reasons == {"default/web-0": BlockReason.BUDGET, "default/db-1": BlockReason.NOT_TRIED}
        assert "disruption budget web allows no disruption" in progress.blocked["default/web-0"]

        server.delete(BUDGETS, "web")
        await asyncio.sleep(1)
        assert {*(await drainer.step("n0", deadline=in_seconds(0))).reasons.values()} == {BlockReason.NOT_TRIED}
    assert not any(map(EVICTION, server.requests))


def test_reasons_come_last_and_are_not_compared() -> None:
    """When two reports differ only in `reasons`, it should find them equal, and keep the positions of other arguments."""
    assert NodeProgress("n0", reasons={"default/web": BlockReason.BUDGET}) == NodeProgress("n0")
    assert attrs.fields(NodeProgress)[-1].name == "reasons"


def test_reason_equals_the_refusal_kind_of_its_name() -> None:
    """When a `BlockReason` has the name of a `RefusalKind`, it should be equal to it."""
    shared = BlockReason.__members__.keys() & RefusalKind.__members__.keys()
    assert "BUDGET" in shared
    assert all(BlockReason[name] == RefusalKind[name] for name in shared)
