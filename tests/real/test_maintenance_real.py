"""The example that looks at the whole cluster in one pass, on a whole control plane."""

from __future__ import annotations

import asyncio
import itertools
import logging
from datetime import UTC, datetime
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from informer import InformerOptions
from informer.controller import Manager
from tests.examples.test_examples import example
from tests.real.clusters import Cluster, may_read, wait_until
from tests.real.draining import NODES, PODS, Pool

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]


async def test_blocked_nodes_are_throttled_without_slowing_the_reconciles(
    core: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    """When a PDB blocks a node's drain, the operator in docs/examples/maintenance.py should retry the eviction at most
    every 30 seconds, while it keeps reconciling at its usual rate.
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
    running = asyncio.ensure_future(program.run(manager, resource))
    try:
        await wait_until(has_begun)
        await asyncio.sleep(100)
    finally:
        await manager.stop()
        await running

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
    assert [one.getMessage() for one in caplog.records if one.name == "maintenance"] == []
