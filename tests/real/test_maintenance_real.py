"""The example that looks at the whole cluster in one pass, on a whole control plane."""

from __future__ import annotations

import asyncio
import itertools
import logging
from datetime import UTC, datetime
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from informer import InformerFactory, InformerOptions, Resource, checks
from informer.controller import Manager
from tests.examples.test_examples import example, running
from tests.real.clusters import Cluster, may_read, wait_until
from tests.real.draining import NODES, PODS, Pool

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]


async def test_blocked_nodes_are_throttled_without_slowing_the_reconciles(
    core: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    """When a PDB blocks a node's drain, the operator in docs/examples/maintenance.py should retry the eviction at most
    every 30 seconds and log the cause once, while it keeps reconciling at its usual rate.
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
    rules = [
        *map(may_read, (resource, NODES, PODS)),
        {"apiGroups": [""], "resources": ["nodes"], "verbs": ["patch"], "resourceNames": [*nodes.values()]},
        {"apiGroups": [""], "resources": ["pods/eviction", "events"], "verbs": ["create", "patch"]},
    ]
    api = await core.api_client(kubeconfig=await core.account(*rules))
    registry = CollectorRegistry()
    sent: list[tuple[datetime, str, Any]] = []  # when each write began, its path and its body
    call_api = api.call_api

    def record(path: str, method: str, *arguments: Any, **options: Any) -> Any:
        if method != "GET":
            sent.append((datetime.now(UTC), path, options.get("body")))
        return call_api(path, method, *arguments, **options)

    def asked(app: str) -> list[datetime]:
        return [at for at, path, _ in sent if f"/pods/{app}-" in path]

    def passes() -> float:
        return (
            registry.get_sample_value("informer_reconcile_total", {"controller": "one_pass", "result": "requeue"}) or 0
        )

    async def annotations(name: str) -> dict[str, str]:
        found: dict[str, str] = (await core.get(NODES, nodes[name]))["metadata"]["annotations"]
        return found

    async def has_begun() -> bool:
        return bool(asked("blocked"))

    api.call_api = record
    options = InformerOptions(registry=registry)
    manager = Manager("maintenance", leader_election=False, api=api, port=None, handle_signals=False, options=options)
    task = asyncio.ensure_future(program.run(manager, resource))
    try:
        await wait_until(has_begun)
        await asyncio.sleep(100)
    finally:
        await manager.stop()
        await task

    seconds = (datetime.now(UTC) - sent[0][0]).total_seconds()
    states = {name: (await annotations(name)).get(program.STATE) for name in nodes}
    since = datetime.fromisoformat((await annotations("hurried"))[program.SINCE])
    timed_out = [at for at, path, _ in sent if path.endswith(nodes["hurried"])][-1]
    gaps = [(later - earlier).total_seconds() for earlier, later in itertools.pairwise(asked("blocked"))]
    drained = [at for at, path, _ in sent if path.endswith(nodes["free"])][-1]
    figures = (passes(), seconds, gaps, (timed_out - since).total_seconds(), (drained - sent[0][0]).total_seconds())
    logging.getLogger(__name__).info("passes, seconds, gaps, timed out after, drained after: %s", figures)

    assert states == {"free": "drained", "blocked": "draining", "hurried": "timed out", "unreadable": None}
    # A busy machine only makes things later: the bounds on that side are wide, and those on the other exact.
    assert 30 <= passes() <= seconds / 1.8 + 2, figures
    assert len(gaps) in {2, 3}, figures
    assert min(gaps) >= 29.5, figures
    assert 10 <= (timed_out - since).total_seconds() < 25, figures
    assert (len(asked("hurried")), len(asked("unreadable"))) == (1, 0)
    assert drained < asked("blocked")[1]
    assert await pool.pods(nodes["free"]) == {}
    assert not await pool.cordoned(nodes["unreadable"])
    expected = []
    for app in ("blocked", "hurried"):
        (pod,) = await pool.pods(nodes[app])
        cause = f"{pod} (disruption budget {app} allows no disruption)"
        expected.append(f"{nodes[app]}: 1 pod not evicted: {cause}")
    logged = [one.getMessage() for one in caplog.records if one.name in ("maintenance", "eviction.drain")]
    assert sorted(logged) == sorted(expected)


async def test_maintenance_survives_several_faults(
    core: Cluster, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When the operator in docs/examples/maintenance.py may not evict, restarts, and meets a quarantined pod and a typo,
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
    invalid_pods, create_informer = set(await pool.pods(blocked)), InformerFactory.informer

    def with_check(factory: InformerFactory, watched: Resource, **arguments: Any) -> Any:
        return create_informer(factory, watched, checks=[checks.known_bad(invalid_pods)], **arguments)

    async def operate(*more: dict[str, Any]) -> None:
        may_patch = {"apiGroups": [""], "resources": ["nodes"], "verbs": ["patch"]}
        account = await core.account(*map(may_read, (resource, NODES, PODS)), may_patch, *more)
        api, options = await core.api_client(kubeconfig=account), InformerOptions(registry=CollectorRegistry())
        manager = Manager("test", leader_election=False, api=api, port=None, handle_signals=False, options=options)
        await program.run(manager, resource)

    async def states_become(*expected: str | None) -> None:
        async def reached() -> bool:
            nodes = [await core.get(NODES, name) for name in (blocked, cordoned)]
            return tuple(node["metadata"]["annotations"].get(program.STATE) for node in nodes) == expected

        await wait_until(reached)

    async def logs(text: str) -> None:
        async def is_logged() -> bool:
            return text in caplog.text

        await wait_until(is_logged)

    monkeypatch.setattr(InformerFactory, "informer", with_check)
    may_evict = {"apiGroups": [""], "resources": ["pods/eviction"], "verbs": ["create"]}
    async with running(operate()):
        await logs('cannot create resource "pods/eviction"')
        await states_become("draining", "draining")
    async with running(operate(may_evict)):
        await states_become("draining", "drained")

    await core.patch(resource, "blue", {"spec": {"drainTimeout": "1"}}, namespace=pool.namespace)
    await pool.allow("db", 1)
    async with running(operate(may_evict)):
        await logs("spec.drainTimeout")
        await asyncio.sleep(3)  # for a pass
        assert (await pool.cordoned(blocked), set(await pool.pods(blocked))) == (True, invalid_pods)
        await core.patch(resource, "blue", {"spec": spec}, namespace=pool.namespace)
        await states_become("drained", "drained")
        assert await pool.pods(blocked, cordoned) == {}
        await core.request("DELETE", resource.path(pool.namespace, "blue"))
        await states_become(None, None)
    assert (await pool.cordoned(blocked), await pool.cordoned(cordoned)) == (False, True)
