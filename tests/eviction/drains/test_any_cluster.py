"""Drains of generated workloads, budgets, webhooks and volumes, with restarts of the program and outages of the server."""

import asyncio
import math
import os
from contextlib import suppress
from functools import partial
from typing import Any

import pytest
from attrs import frozen
from hypothesis import event, example, given, settings
from hypothesis import strategies as st

from eviction import DrainError, NodeProgress, drain
from informer.testing import End, faults, match, run

from .simulation import TOLERATES, Simulation

DRAINED = ["n0", "n1", "n2"]
KINDS: dict[str, dict[str, Any]] = {
    "plain": {},
    "slow": {"stops_after": 20},
    "tolerating": {"tolerations": TOLERATES, "comes_back": True},
    "daemon": {"owner": "DaemonSet"},
    "static": {"owner": "Node"},
    "bare": {"owner": ""},
    "stuck": {"stops_after": None},
    "taken over": {"webhook": "takes over"},
    "taken over and denied": {"webhook": "takes over and denies"},
    "swallowed": {"webhook": "swallows"},
    "machine": {"webhook": "migrates"},
    "denied machine": {"webhook": "migrates and denies"},
    "relabelled": {"stops_after": 20},
    "volume": {"detaches_after": 5},
    "daemon with volume": {"owner": "DaemonSet", "detaches_after": 5},
    "critical": {"priorityClassName": "system-node-critical", "detaches_after": 1},
}
OUTAGES = {
    "errors": (match(), faults.status_answer(500, "InternalError", "etcd is away")),
    "overload": (match(), faults.Answer(429, "later", headers={"Retry-After": "3"})),
    "silence": (match(), faults.NoAnswer()),
    "slow": (match(), faults.Delay(1.5)),
    "deaf watches": (match("watch"), faults.DropEvents()),
    "lost answers": (match("create"), faults.Cut(after_bytes=5)),
}
MOMENTS = st.sampled_from([0, 0.3, 1.1, 2, 4.2, 9, 31])


@frozen
class Scenario:
    pods: list[tuple[str, str, str]]  # node, app, kind
    budgets: dict[str, tuple[int, float]]  # what each allows, from when on
    outages: list[tuple[str, float, float]]  # which, when, how long
    restarts: list[float]
    late_pod_at: float
    unreachable: bool  # n2
    force: bool
    timeout: float


SCENARIOS = st.builds(
    Scenario,
    pods=st.lists(
        st.tuples(
            st.sampled_from([*DRAINED, "n3"]), st.sampled_from("abcx"), st.sampled_from(["plain"] * 3 + [*KINDS])
        ),
        min_size=4,
        max_size=10,
    ),
    budgets=st.dictionaries(st.sampled_from("abc"), st.tuples(st.sampled_from([1, 1, 2, 0]), MOMENTS), min_size=1),
    outages=st.lists(st.tuples(st.sampled_from([*OUTAGES]), MOMENTS, st.sampled_from([1, 8, 40])), max_size=2),
    restarts=st.lists(MOMENTS, max_size=2),
    late_pod_at=MOMENTS,
    unreachable=st.booleans(),
    force=st.booleans(),
    timeout=st.sampled_from([600, 600, 40, 3]),
)


async def play(scene: Scenario, server: Simulation, api: Any) -> None:
    server.nodes(4)
    server.report("n2", "Unknown" if scene.unreachable else "True")
    must_go, may_go, hopeless = set(), set(), set()
    kinds: dict[str, str] = {}
    homes: dict[str, str] = {}

    def relabel(name: str) -> None:
        """Take a pod out of the selection once it has been evicted."""
        if any(name == evicted for _, _, evicted in server.evicted):
            server.edit(name, labels={"app": "x"})

    for node, app, kind in scene.pods:
        name = server.pod(node, app, **KINDS[kind])
        kinds[name], homes[name] = kind, node
        if kind == "relabelled":
            server.later(scene.late_pod_at + 0.2, relabel, name)
        if node in DRAINED and app != "x" and not kind.startswith(("daemon", "static")):
            must_go.add(name)
            if scene.force or kind != "bare":
                may_go.add(name)
            closed = scene.budgets.get(app, (1, 0))[0] == 0 and not kind.startswith(("taken over", "machine", "denied"))
            if name not in may_go or kind == "stuck" or closed:
                hopeless.add(node)

    def add_late_pod() -> None:
        must_go.add(name := server.pod("n0", "late"))
        may_go.add(name)

    def begin(outage: str, seconds: float) -> None:
        server.later(seconds, server.faults.remove, server.faults.add(*OUTAGES[outage], times=None))
        server.end_watches(end=End.RESET)

    def check(progress: NodeProgress) -> None:
        if progress.done:
            assert must_go.intersection(server.on(progress.node)) <= disowned, "done with a pod left that had to go"
            volumes = {name for name in must_go - disowned if server.attached.get(name) == progress.node}
            assert not volumes, "done with a volume that is still attached"
            assert server.cordoned(progress.node)

    server.later(scene.late_pod_at + 0.01, add_late_pod)
    for app, (allowed, at) in scene.budgets.items():
        server.budget(app, 0)
        server.later(at, server.budget, app, allowed)
    for outage, at, seconds in scene.outages:
        server.later(at, begin, outage, seconds)

    call = partial(
        drain, api, DRAINED, timeout=scene.timeout, force=scene.force, pod_selector="app,app!=x", on_progress=check
    )
    disowned: set[str] = set()  # a new call cannot know the pods that a webhook has taken out of the selection
    for seconds in scene.restarts:
        began = server.elapsed
        with suppress(TimeoutError, DrainError):
            await asyncio.wait_for(call(), seconds)
        await asyncio.sleep(2)  # for requests under way
        disowned |= {name for _, name in server.asked if kinds.get(name, "").startswith(("taken over", "relabelled"))}
    began = server.elapsed
    try:
        result = await call()
    except DrainError as error:
        result = error.result
    event(f"done: {result.done}")
    if scene.restarts:  # a new call evicts the pod that came back during an earlier one
        may_go |= {name for _, name in server.asked if name not in kinds}
    # After the timeout, the check that the drained nodes are still cordoned waits for up to 2 s for a slow server.
    is_slow = any(outage in ("silence", "slow") for outage, _, _ in scene.outages)
    assert server.elapsed - began <= scene.timeout + (2 if is_slow else 0) + 0.001, "no end by the deadline"
    assert {name for _, _, name in server.evicted} <= may_go, "evicted a pod that had to stay"
    assert {name for _, name in server.asked} <= may_go, "asked a pod that had to stay"
    assert not any(one.method == "DELETE" for one in server.requests)
    for at, name in server.asked:
        if kinds.get(name) == "critical" and not (scene.restarts or scene.outages) and at < scene.timeout / 2:
            others = {one for one in may_go if homes.get(one) == homes[name] != "n2" and kinds[one] != "critical"}
            leaving = {one for since, _, one in server.evicted if since < at < server.removed.get(one, math.inf)}
            assert not others & leaving, "a critical pod went while its client was leaving"
    if result.done and not scene.outages and server.elapsed > scene.late_pod_at + 0.01:
        for node, report in result.nodes.items():
            named = {key.partition("/")[2] for key in (*report.left, *report.unconfirmed)}
            selected = {name for name in server.on(node) if name in must_go or (name not in kinds and name[0] != "x")}
            assert selected <= named | disowned, "a pod that the result does not name"
    assert len(server.requests) < 600, "a busy loop"
    if scene.timeout == 600:
        assert {name for name, node in result.nodes.items() if not node.done} == hopeless, str(result)


@pytest.mark.long
@pytest.mark.once
@settings(max_examples=int(os.environ.get("INFORMER_FAULT_EXAMPLES", "25")))
@given(SCENARIOS)
@example(Scenario([("n1", "a", "stuck")], {}, [], [], 0, unreachable=False, force=False, timeout=40))
@example(Scenario([("n2", "a", "stuck")], {}, [], [], 0, unreachable=True, force=False, timeout=600))
@example(Scenario([("n0", "a", "plain")], {}, [("silence", 0.3, 8)], [], 0, unreachable=False, force=False, timeout=3))
def test_drain_of_a_random_cluster_ends_on_time_and_misses_no_pod(scene: Scenario) -> None:
    """When `drain` runs on a randomly generated cluster with API server outages, it should end within its timeout, and
    never report a node as drained while pods remain to be evicted.
    """

    async def main() -> None:
        async with Simulation() as server, server.api_client() as api:
            await play(scene, server, api)

    run(main())
