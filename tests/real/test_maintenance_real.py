"""The example that looks at the whole cluster in one pass, on a whole control plane."""

import asyncio
import bisect
import itertools
import logging
from datetime import UTC, datetime
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from informer import InformerOptions, Resource
from informer.controller import Context, Manager, Requeue
from tests.examples.programs import drained_condition, example, running
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, may_read, wait_until
from tests.real.draining import NODES, Pool
from tests.real.test_drain_real import account

MAY_SET_CONDITIONS = {"apiGroups": [""], "resources": ["nodes/status"], "verbs": ["patch"]}

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]


def may_accept(resource: Resource) -> dict[str, Any]:
    return {"apiGroups": [resource.group], "resources": [f"{resource.plural}/status"], "verbs": ["patch"]}


async def test_blocked_nodes_are_throttled_without_slowing_the_reconciles(
    core: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a PDB blocks a node's drain, the operator in docs/examples/maintenance.py should retry the eviction at most
    every 30 seconds and name the cause in a condition, while it keeps reconciling at its usual rate.
    """
    program, pool, resource = example("maintenance"), Pool(core, await core.namespace()), await core.widgets()
    nodes: dict[str, str] = {}
    for name, timeout in {"free": "1h", "blocked": "1h", "hurried": "10s", "unreadable": "1"}.items():
        labels = {f"{pool.namespace}.test/pool": name}
        (nodes[name],) = await pool.nodes(1, **labels)
        await pool.app(name, 2 if name == "free" else 1, nodeSelector=labels)
        spec = {"nodeSelector": labels, "drainTimeout": timeout}
        await core.create(resource, {"metadata": {"name": name, "namespace": pool.namespace}, "spec": spec})
    for name in ("blocked", "hurried"):
        await pool.budget(name, 0)
    may_report = {"apiGroups": [""], "resources": ["events"], "verbs": ["create", "patch"]}
    api = await account(core, may_read(resource), may_read(NODES), MAY_SET_CONDITIONS, may_accept(resource), may_report)
    passes: list[datetime] = []  # when each pass began
    sent: list[tuple[datetime, str, Any]] = []  # when each write began, its path and its body
    call_api = api.call_api

    def record(path: str, method: str, *arguments: Any, **options: Any) -> Any:
        if method != "GET":
            sent.append((datetime.now(UTC), path, options.get("body")))
        return call_api(path, method, *arguments, **options)

    def asked(app: str) -> list[datetime]:
        return [at for at, path, _ in sent if f"/pods/{app}-" in path]

    def timed(one_pass: Any) -> Any:
        async def timed_pass(context: Context) -> Requeue:
            passes.append(datetime.now(UTC))
            return await one_pass(context)

        return timed_pass

    async def annotations(name: str) -> dict[str, str]:
        found: dict[str, str] = (await core.get(NODES, nodes[name]))["metadata"]["annotations"]
        return found

    async def has_begun() -> bool:
        return bool(asked("blocked"))

    api.call_api = record
    options = InformerOptions(registry=CollectorRegistry())
    manager = Manager("maintenance", leader_election=False, api=api, port=None, handle_signals=False, options=options)
    singleton = manager.singleton
    monkeypatch.setattr(manager, "singleton", lambda one_pass: singleton(timed(one_pass)))
    task = asyncio.ensure_future(program.run(manager, resource))
    try:
        await wait_until(has_begun)
        await asyncio.sleep(100)
    finally:
        await manager.stop()
        await task

    seconds = (datetime.now(UTC) - sent[0][0]).total_seconds()
    conditions = {name: drained_condition(await core.get(NODES, node)) for name, node in nodes.items()}
    states = {name: condition.get("reason") for name, condition in conditions.items()}
    since = datetime.fromisoformat((await annotations("hurried"))[program.SINCE])
    timed_out = [at for at, path, _ in sent if path.endswith(f"{nodes['hurried']}/status")][-1]
    gaps = [(later - earlier).total_seconds() for earlier, later in itertools.pairwise(asked("blocked"))]
    drained = [at for at, path, _ in sent if path.endswith(f"{nodes['free']}/status")][-1]
    figures = (len(passes), seconds, gaps, (timed_out - since).total_seconds(), (drained - sent[0][0]).total_seconds())
    logging.getLogger(__name__).info("passes, seconds, gaps, timed out after, drained after: %s", figures)

    assert states == {"free": "Drained", "blocked": "DrainBlocked", "hurried": "TimedOut", "unreadable": None}
    # A busy machine only makes things later: the bounds on that side are wide, and those on the other exact.
    assert len(passes) >= 30, figures
    # Once only the blocked node is left, each retry of its eviction causes two early passes: the one that the node's
    # timer wakes, and the next. The woken pass follows the retry if a regular pass had just begun and has sent it.
    settled = bisect.bisect(passes, max(timed_out, drained))
    early = {n for n in range(settled + 1, len(passes)) if (passes[n] - passes[n - 1]).total_seconds() < 1.99}
    retries = {bisect.bisect(passes, at) - 1 for at in asked("blocked")}
    woken = {n if n in early else n + 1 for n in retries}
    assert early - woken - {n + 1 for n in woken} == set(), passes
    assert len(gaps) in {2, 3}, figures
    assert min(gaps) >= 29.5, figures
    assert 10 <= (timed_out - since).total_seconds() < 25, figures
    assert (len(asked("hurried")), len(asked("unreadable"))) == (1, 0)
    assert drained < asked("blocked")[1]
    assert await pool.pods(nodes["free"]) == {}
    assert not await pool.cordoned(nodes["unreadable"])
    for app in ("blocked", "hurried"):
        (pod,) = await pool.pods(nodes[app])
        assert f"1 pod not evicted: {pod} (disruption budget {app} allows no disruption" in conditions[app]["message"]


async def test_maintenance_survives_several_faults(core: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    """When the operator in docs/examples/maintenance.py may not evict, restarts, and meets a typo,
    it should say why it waits, call only empty nodes drained, and in the end lift only its own cordon.
    """
    program, pool, resource = example("maintenance"), Pool(core, await core.namespace()), await core.widgets()
    labels = {f"{pool.namespace}.test/pool": "blue"}
    blocked, cordoned = await pool.nodes(2, **labels)
    await pool.app("db", 1, nodeSelector={"kubernetes.io/hostname": blocked})
    await pool.app("web", 1, nodeSelector={"kubernetes.io/hostname": cordoned})
    await pool.budget("db", 0)
    await core.patch(NODES, cordoned, {"spec": {"unschedulable": True}})
    spec = {"nodeSelector": labels, "drainTimeout": "1h"}
    await core.create(resource, {"metadata": {"name": "blue", "namespace": pool.namespace}, "spec": spec})
    protected_pods = set(await pool.pods(blocked))

    async def operate(without: str = "") -> None:
        rules = may_read(resource), may_read(NODES), MAY_SET_CONDITIONS, may_accept(resource)
        api = await account(core, *rules, without=without)
        options = InformerOptions(registry=CollectorRegistry())
        manager = Manager("test", leader_election=False, api=api, port=None, handle_signals=False, options=options)
        await program.run(manager, resource)

    async def states_become(*expected: str | None) -> None:
        async def reached() -> bool:
            nodes = [await core.get(NODES, name) for name in (blocked, cordoned)]
            return tuple(drained_condition(node).get("reason") for node in nodes) == expected

        await wait_until(reached)

    async def accepted_becomes(status: str) -> None:
        wait = [f"--for=condition=Accepted={status}", f"--timeout={GIVE_UP_SECONDS}s"]
        await core.kubectl("wait", f"--namespace={pool.namespace}", f"{resource.plural}.{resource.group}/blue", *wait)

    async def is_released() -> bool:
        nodes = [await core.get(NODES, name) for name in (blocked, cordoned)]
        return not any(program.SINCE in node["metadata"]["annotations"] for node in nodes)

    async def logs(text: str) -> None:
        async def is_logged() -> bool:
            return text in caplog.text

        await wait_until(is_logged)

    async with running(operate(without="pods/eviction")):
        await logs('cannot create resource "pods/eviction"')
        await states_become("DrainBlocked", "DrainBlocked")
    async with running(operate()):
        await states_become("DrainBlocked", "Drained")

    await core.patch(resource, "blue", {"spec": {"drainTimeout": "1"}}, namespace=pool.namespace)
    await pool.allow("db", 1)
    async with running(operate()):
        await logs("spec.drainTimeout")
        await accepted_becomes("False")
        await asyncio.sleep(3)  # for a pass
        assert (await pool.cordoned(blocked), set(await pool.pods(blocked))) == (True, protected_pods)
        await core.patch(resource, "blue", {"spec": spec}, namespace=pool.namespace)
        wait = ["--for=condition=Drained", f"--timeout={GIVE_UP_SECONDS}s"]
        await core.kubectl("wait", "node", f"--selector={pool.namespace}.test/pool=blue", *wait)
        assert await pool.pods(blocked, cordoned) == {}
        await accepted_becomes("True")
        await core.request("DELETE", resource.path(pool.namespace, "blue"))
        await states_become("NotRequested", "NotRequested")
        await wait_until(is_released)
    assert (await pool.cordoned(blocked), await pool.cordoned(cordoned)) == (False, True)
