"""Exit codes and JSON of `drain` and `scan --error`, as a pipeline uses them."""

import asyncio
import json
import subprocess
import sys

import pytest

from informer.testing.eviction import BUDGETS, NODES, PODS, FakeEvictions, budget
from tests.released.shop_operator import SHOPS
from tests.released.test_command_line import CRD, CRDS
from tests.released.test_drains import cordoned, pod, pods

pytestmark = pytest.mark.real_time
NODE = {"failed": False, "timedOut": False, "dryRun": False, "blocked": {}, "unconfirmed": [], "volumes": []}


@pytest.fixture
def run(server, tmp_path):
    cluster = ["--kubeconfig", server.kubeconfig(tmp_path / "config"), "-o", "json"]

    async def run(line, *more):
        command = [sys.executable, "-m", "informer", *line.split(), *more, *cluster]
        done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, timeout=120)
        return done.returncode, json.loads(done.stdout)

    return run


@pytest.fixture
def _node(server):
    server.add_resource(NODES)
    server.create(NODES, {"metadata": {"name": "node-1"}, "spec": {}})
    server.create(PODS, pod("web"))
    server.create(PODS, pod("logs", owner="DaemonSet"))
    FakeEvictions(server)


@pytest.mark.usefixtures("_node")
async def test_drained(server, run):
    """When a node is drained, it should exit with 0 and print at least these members."""
    code, report = await run("drain node-1 --ignore-daemonsets --timeout=10m --grace-period=30")
    (node,) = report["nodes"]
    assert (code, report["drained"]) == (0, True)
    assert node.items() >= (NODE | {"name": "node-1", "drained": True, "evicted": ["default/web"]}).items()
    assert (node["left"], bool(node["problem"])) == ([], False)
    assert (cordoned(server), pods(server)) == (["node-1"], ["logs"])


@pytest.mark.usefixtures("_node")
async def test_not_drained(server, run):
    """When time is up beside a closed budget, it should exit with 1 and name the pod."""
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0))
    code, report = await run("drain node-1 --ignore-daemonsets --timeout=2s")
    (node,) = report["nodes"]
    assert (code, report["drained"], node["drained"], node["failed"], node["timedOut"]) == (1, False, False, True, True)
    assert list(node["blocked"]) == ["default/web"]


async def test_error(server, run):
    """When an error fits one object, it should exit with 1 and print at least these members."""
    server.add_resource(CRDS)
    server.create(CRDS, CRD)
    for name, refresh in (("good", "1h"), ("bad", "1")):
        server.create(SHOPS, {"metadata": {"name": name, "namespace": "web"}, "spec": {"refresh": refresh}})
    code, report = await run("scan --error", 'failed to list *v1.Shop: time: missing unit in duration "1"')
    resource = "shops.v1.released.test"
    summary = {"resource": resource, "kind": "Shop", "checked": 2, "possible": [], "skippedLines": 0}
    assert (code, report.items() >= summary.items()) == (1, True)
    assert (bool(report["notListed"]), bool(report["moreErrors"]), len(report["errors"])) == (False, False, 1)
    assert report["checks"] == [{"resource": resource, "arguments": ["--check", "duration:spec.refresh"]}]
    (bad,) = report["bad"]
    assert bad.items() >= {"resource": resource, "namespace": "web", "name": "bad"}.items()
    assert [problem["field"] for problem in bad["problems"]] == ["spec.refresh"]
    assert bad["commands"][0].startswith("kubectl patch shops.v1.released.test bad -n web ")
