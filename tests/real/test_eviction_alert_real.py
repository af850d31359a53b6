"""The loop of docs/throttle.md and maintenance.py on a whole control plane, scraped by a real Prometheus that has the shipped rules.

The rules' durations are divided by `INFORMER_TEST_ALERT_SPEEDUP`. With 20, the first test takes about five minutes.
"""

import asyncio
import linecache
import os
import re
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import aiohttp
import pytest
import yaml
from kubernetes_asyncio.client import ApiException
from prometheus_client import CollectorRegistry, start_http_server

from informer import InformerOptions
from informer.controller import Manager
from tests.docs.pages import DOCS, program
from tests.examples.programs import drained_condition, example, running
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, wait_until
from tests.real.draining import NODES, Pool
from tests.real.test_denials_real import BINDINGS, POLICIES

pytestmark = [
    pytest.mark.real,
    pytest.mark.one_client,
    pytest.mark.usefixtures("realapi_cluster"),
    pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs prometheus"),
]

ALERT = "EvictionBlockedTooLong"
KEYS_FAILING = "ControllerKeysFailing"
SPEEDUP = int(os.environ.get("INFORMER_TEST_ALERT_SPEEDUP", "150"))
FIRES_AFTER_SECONDS = (3600 + 300) / SPEEDUP
LOOPBACK = "127.0.0.1"


def faster_rules() -> str:
    """Return the shipped rules with shorter ranges and `for` clauses, and lower thresholds for the alerts under test."""

    def shorten(duration: re.Match[str]) -> str:
        return f"{int(duration[1]) * {'m': 60_000, 'h': 3_600_000}[duration[2]] // SPEEDUP}ms"

    rules = yaml.safe_load((DOCS / "observability" / "alerts.yaml").read_text())
    for rule in (rule for group in rules["groups"] for rule in group["rules"]):
        for name in rule.keys() & {"expr", "for"}:
            rule[name] = re.sub(r"\b(\d+)([mh])\b", shorten, rule[name])
        if rule.get("alert") in {ALERT, KEYS_FAILING}:
            rule["expr"] = re.sub(r"(?<= > )\d+", lambda seconds: str(int(seconds[0]) / SPEEDUP), rule["expr"])
    return yaml.safe_dump(rules)


@contextmanager
def prometheus(registry: CollectorRegistry, directory: Path) -> Iterator[str]:
    """Serve the registry, and run a Prometheus that scrapes it. Yield the URL of its alerts."""
    exporter, _ = start_http_server(0, LOOPBACK, registry)
    config = {
        "global": {"scrape_interval": "500ms", "evaluation_interval": "500ms"},
        "rule_files": ["alerts.yaml"],
        "scrape_configs": [
            {"job_name": "loop", "static_configs": [{"targets": [f"{LOOPBACK}:{exporter.server_port}"]}]}
        ],
    }
    (directory / "alerts.yaml").write_text(faster_rules())
    (directory / "prometheus.yaml").write_text(yaml.safe_dump(config))
    with socket.create_server((LOOPBACK, 0)) as free:
        address = f"{LOOPBACK}:{free.getsockname()[1]}"
    flags = ["--config.file=prometheus.yaml", "--storage.tsdb.path=data", f"--web.listen-address={address}"]
    with exporter, subprocess.Popen(["prometheus", "--log.level=warn", *flags], cwd=directory) as process:
        try:
            yield f"http://{address}/api/v1/alerts"
        finally:
            process.kill()
            exporter.shutdown()


async def wait_for_firing(url: str, expected: set[str], seconds: float) -> None:
    """Wait until exactly these alerts are firing."""
    async with aiohttp.ClientSession() as session, asyncio.timeout(seconds):
        while True:
            await asyncio.sleep(0.5)
            try:
                async with session.get(url, raise_for_status=True) as response:
                    alerts = (await response.json())["data"]["alerts"]
            except aiohttp.ClientError:  # Prometheus is still starting.
                continue
            if {alert["labels"]["alertname"] for alert in alerts if alert["state"] == "firing"} == expected:
                return


async def test_alert_fires_for_the_guides_loop_and_ends_after_the_drain(core: Cluster, tmp_path: Path) -> None:
    """When a PDB blocks the guide's `drain` for too long, it should fire only that alert, until the node is drained."""
    kubernetes = pytest.importorskip("kubernetes")
    pool = Pool(core, await core.namespace())
    (node,) = await pool.nodes(1)
    await pool.app("web", 1)
    await pool.budget("web", 0)
    guide = program("throttle", "drain")
    guide["REGISTRY"] = registry = CollectorRegistry()
    patience = FIRES_AFTER_SECONDS + GIVE_UP_SECONDS
    with (
        kubernetes.config.new_client_from_config(str(core.kubeconfig)) as client,
        prometheus(registry, tmp_path) as url,
    ):
        began = time.monotonic()
        api = kubernetes.client.CoreV1Api(client)
        draining = asyncio.create_task(asyncio.to_thread(guide["drain"], api, [node], patience + 60))
        try:
            await wait_for_firing(url, {ALERT}, patience)
            fired = time.monotonic()
        finally:
            await pool.allow("web", 1)
            late = await draining
        drained = time.monotonic()
        await wait_for_firing(url, set(), 300 / SPEEDUP + GIVE_UP_SECONDS)
    print(f"fired after {fired - began:.0f} s, and ended {time.monotonic() - drained:.0f} s after the drain")
    assert fired - began >= FIRES_AFTER_SECONDS
    assert late == set()


async def reject_cordons(core: Cluster, node: str) -> None:
    """Create a policy, named after the node, that rejects its cordon. Return once the policy is in force."""
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["nodes"]}
    policy = {
        "matchConstraints": {"resourceRules": [rule | {"resourceNames": [node]}]},
        "validations": [{"expression": "!has(object.spec.unschedulable)", "message": "cordons are frozen"}],
    }
    binding = {"policyName": node, "validationActions": ["Deny"]}
    await core.own(POLICIES, {"metadata": {"name": node}, "spec": policy})
    await core.own(BINDINGS, {"metadata": {"name": node}, "spec": binding})

    async def is_in_force() -> bool:
        try:
            await core.patch(NODES, node, {"spec": {"unschedulable": True}})
            await core.patch(NODES, node, {"spec": {"unschedulable": None}})
        except ApiException:
            return True
        return False

    await wait_until(is_in_force)


async def test_alert_fires_for_a_rejected_cordon_and_ends_without_the_policy(
    core: Cluster, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """When a policy rejects one node's cordon in maintenance.py, it should drain the other nodes and fire only
    `ControllerKeysFailing` until the policy is removed. The runbook's `grep` should find the node and the line.
    """
    pool, resource = Pool(core, await core.namespace()), await core.widgets()
    labels = {f"{pool.namespace}.test/pool": "blue"}
    frozen, *others = await pool.nodes(3, **labels)
    await pool.app("web", 6)
    await reject_cordons(core, frozen)
    registry = CollectorRegistry()
    options = InformerOptions(registry=registry)
    manager = Manager("test", leader_election=False, api=core.client, port=None, handle_signals=False, options=options)

    async def are_drained(*nodes: str) -> bool:
        return all([drained_condition(await core.get(NODES, node)).get("status") == "True" for node in nodes])

    program = example("maintenance")
    program.SINCE += "-of-the-alert"  # Otherwise it and the operators of other tests would release each other's nodes.
    with prometheus(registry, tmp_path) as url:
        async with running(program.run(manager, resource)):
            began = time.monotonic()
            spec = {"nodeSelector": labels, "drainTimeout": "1h"}
            await core.create(resource, {"metadata": {"name": "blue", "namespace": pool.namespace}, "spec": spec})
            await wait_until(lambda: are_drained(*others))
            await wait_for_firing(url, {KEYS_FAILING}, 960 / SPEEDUP + GIVE_UP_SECONDS)
            fired = time.monotonic()
            assert not await pool.cordoned(frozen)

            await core.request("DELETE", BINDINGS.path(name=frozen))
            await wait_until(lambda: are_drained(frozen))
            await wait_for_firing(url, set(), 60 + 120 / SPEEDUP + GIVE_UP_SECONDS)  # The quiet time is not shortened.
    assert fired - began >= 960 / SPEEDUP
    line = next(message for message in caplog.messages if "failed:" in message)
    found = re.search(rf"{frozen} failed: .*cordons are frozen.* \((.*maintenance.py):(\d+)\)", line)
    assert found, line
    assert "context.edit(" in linecache.getline(found[1], int(found[2]))
