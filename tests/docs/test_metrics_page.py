"""What docs/metrics.md says about prometheus-client's multiprocess mode."""

import os
import socket
import subprocess
import sys
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import prometheus_client
import pytest
from prometheus_client import CollectorRegistry

from eviction import EvictionMetrics, EvictionThrottle
from informer import InformerOptions
from informer.controller import Manager
from informer.resources import NODES, PODS
from informer.testing import FakeApiServer
from tests.docs.pages import blocks, defined

WORKER = """
import sys
from eviction import EvictionMetrics, EvictionThrottle
from informer import InformerOptions, blocking
from informer.resources import PODS

registry = serve_metrics(range(*map(int, sys.argv[1:])))
EvictionMetrics(registry, throttle=EvictionThrottle())
with blocking.InformerFactory(blocking.connect(), options=InformerOptions(registry=registry)) as factory:
    factory.informer(PODS)
    factory.wait_for_sync(timeout=60)
    print("ready", flush=True)
    sys.stdin.read()
"""


def two_free_ports() -> range:
    with socket.create_server(("", 0)) as one, socket.create_server(("", 0)) as other:
        low, high = sorted([one.getsockname()[1], other.getsockname()[1]])
    return range(low, high + 1, high - low)


@pytest.mark.long
def test_each_worker_exports_its_metrics(tmp_path):
    """When two workers in multiprocess mode use the documented function, each should export its gauges and not warn."""
    (recipe,) = [text for text in blocks("metrics") if defined(text) == "serve_metrics"]
    with FakeApiServer([PODS]) as server, ExitStack() as workers:
        kubeconfig = server.kubeconfig(tmp_path / "kubeconfig")
        env = os.environ | {"PROMETHEUS_MULTIPROC_DIR": str(tmp_path), "KUBECONFIG": str(kubeconfig)}
        ports = two_free_ports()
        command = [sys.executable, "-c", recipe + WORKER, *map(str, (ports.start, ports.stop, ports.step))]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        for port in ports:
            worker = workers.enter_context(subprocess.Popen(command, env=env, **pipes))
            assert worker.stdout.readline() == b"ready\n"
            with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
                connection.request("GET", "/metrics")
                metrics = connection.getresponse().read().decode()
            assert 'informer_synced{informer="",resource="pods.v1"} 1.0' in metrics
            assert "eviction_blocked_keys 0.0" in metrics


@pytest.fixture
def global_registry(monkeypatch):
    monkeypatch.setattr(prometheus_client, "REGISTRY", CollectorRegistry())
    return prometheus_client.REGISTRY


@pytest.mark.parametrize(("directory", "port", "warnings"), [("metrics", None, 1), ("metrics", 0, 0), ("", None, 0)])
async def test_informers_on_the_global_registry(global_registry, monkeypatch, caplog, directory, port, warnings):
    """When informers use the global registry in multiprocess mode, it should warn once, unless a manager serves it."""
    monkeypatch.setenv("PROMETHEUS_MULTIPROC_DIR", directory)
    options = InformerOptions(registry=global_registry)
    async with FakeApiServer([NODES, PODS]) as server, server.api_client() as api:
        manager = Manager("test", api=api, leader_election=False, port=port, handle_signals=False, options=options)
        async with manager:
            manager.factory.informer(PODS)
            manager.factory.informer(NODES)
            await manager.factory.wait_for_sync(timeout=60)
            await manager.stop()
    assert caplog.text.count("PROMETHEUS_MULTIPROC_DIR") == warnings


@pytest.mark.parametrize("directory", ["metrics", ""])
def test_evictions_on_the_global_registry(global_registry, monkeypatch, caplog, directory):
    """When eviction metrics use the global registry, it should warn only in multiprocess mode."""
    monkeypatch.setenv("PROMETHEUS_MULTIPROC_DIR", directory)
    EvictionMetrics(global_registry, throttle=EvictionThrottle())
    assert caplog.text.count("PROMETHEUS_MULTIPROC_DIR") == bool(directory)
