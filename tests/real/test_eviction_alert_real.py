"""The loop of docs/throttle.md on a whole control plane, scraped by a real Prometheus that has the shipped rules.

The rules' durations are divided by `INFORMER_TEST_ALERT_SPEEDUP`. With 20, the test takes about five minutes.
"""

import asyncio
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
from prometheus_client import CollectorRegistry, start_http_server

from tests.docs.pages import DOCS, program
from tests.real.clusters import GIVE_UP_SECONDS, Cluster
from tests.real.draining import Pool

pytestmark = [
    pytest.mark.real,
    pytest.mark.one_client,
    pytest.mark.usefixtures("realapi_cluster"),
    pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs prometheus"),
]

ALERT = "EvictionBlockedTooLong"
SPEEDUP = int(os.environ.get("INFORMER_TEST_ALERT_SPEEDUP", "150"))
FIRES_AFTER_SECONDS = (3600 + 300) / SPEEDUP
LOOPBACK = "127.0.0.1"


def faster_rules() -> str:
    """Return the shipped rules with shorter ranges and `for` clauses, and a lower threshold for the alert."""

    def shorten(duration: re.Match[str]) -> str:
        return f"{int(duration[1]) * {'m': 60_000, 'h': 3_600_000}[duration[2]] // SPEEDUP}ms"

    rules = yaml.safe_load((DOCS / "observability" / "alerts.yaml").read_text())
    for rule in (rule for group in rules["groups"] for rule in group["rules"]):
        for name in rule.keys() & {"expr", "for"}:
            rule[name] = re.sub(r"\b(\d+)([mh])\b", shorten, rule[name])
        if rule.get("alert") == ALERT:
            query, threshold = rule["expr"].split(" > ")
            rule["expr"] = f"{query} > {int(threshold) / SPEEDUP}"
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
