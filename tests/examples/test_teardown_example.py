"""docs/examples/teardown.py uses the four main parts together, and is safe under ordinary faults."""

import asyncio
import re
import runpy
import signal
import sys
from unittest.mock import AsyncMock, Mock

import pytest

from eviction import Requeue
from informer import ConfigError, connect
from informer.testing import FakeApiServer, now
from informer.testing.eviction import BUDGETS, NODES, PODS, FakeEvictions, budget
from tests.docs.scenes import Change, Example
from tests.examples.programs import EXAMPLES, NODEPOOLS, example, running
from tests.processes import CHILD_SECONDS


def add_pool(server: FakeApiServer, name: str, timeout: str = "1h", *, terminating: bool = True) -> None:
    """Create a NodePool, a node and a pod that all have this name."""
    metadata = {"name": name, "namespace": "default"}
    held = {**metadata, "finalizers": ["example.test/hold"]}
    server.create(NODEPOOLS, {"metadata": held, "spec": {"nodeDrainTimeout": timeout}})
    if terminating:
        server.delete(NODEPOOLS, name, namespace="default")
    labels = {"hypershift.openshift.io/nodePool": name}
    server.create(NODES, {"metadata": {"name": name, "labels": labels}, "spec": {"providerID": name}})
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": name, "uid": name, "controller": True}
    owned = {**metadata, "labels": {"app": name}, "ownerReferences": [owner]}
    server.create(PODS, {"metadata": owned, "spec": {"nodeName": name}, "status": {"phase": "Running"}})


def record_start(server: FakeApiServer, node: str, pool_uid: str) -> None:
    """Cordon a node, and annotate it as if its drain had begun long ago."""
    annotations = {example("teardown").SINCE: f"{pool_uid} 1999-01-01T00:00:00+00:00"}
    server.patch(NODES, node, {"metadata": {"annotations": annotations}, "spec": {"unschedulable": True}})


@pytest.mark.parametrize("before", ["schedulable", "cordoned by a person", "drained for an earlier NodePool"])
async def test_timeout_counts_from_the_start_of_the_drain(before: str) -> None:
    """When a NodePool is deleted while it is quarantined, and corrected after its timeout, it should still be drained."""
    async with FakeApiServer([NODEPOOLS, NODES, PODS]) as server, server.api_client() as api:
        evictions = FakeEvictions(server)
        add_pool(server, "blue", "1")
        if before == "cordoned by a person":
            server.patch(NODES, "blue", {"spec": {"unschedulable": True}})
        elif before == "drained for an earlier NodePool":
            record_start(server, "blue", "another-uid")
        async with running(example("teardown").run(api, "default", set(), now)):
            await asyncio.sleep(300)
            server.patch(NODEPOOLS, "blue", {"spec": {"nodeDrainTimeout": "1m"}}, namespace="default")
            await asyncio.sleep(15)
    assert evictions.evicted == ["default/blue"]


async def test_start_of_the_drain_survives_a_restart_and_a_second_cordon(caplog: pytest.LogCaptureFixture) -> None:
    """When the example is restarted and finds the node uncordoned, it should cordon it again and keep the deadline."""
    async with FakeApiServer([NODEPOOLS, NODES, PODS]) as server, server.api_client() as api:
        FakeEvictions(server)
        add_pool(server, "blue", "100s")
        server.create(BUDGETS, budget("blue", {"app": "blue"}, allowed=0))
        for has_timed_out in (False, True):
            server.patch(NODES, "blue", {"spec": {"unschedulable": None}})
            async with running(example("teardown").run(api, "default", set(), now)):
                await asyncio.sleep(55)
            assert server.get(NODES, "blue")["spec"]["unschedulable"]
            assert bool(re.search("blue: .*time is up", caplog.text)) == has_timed_out


async def test_blocked_and_timed_out_nodes_are_reported(caplog: pytest.LogCaptureFixture) -> None:
    """When a PDB blocks one node and another node's drain has timed out, the example should try the first every 30
    seconds, evict nothing from the second, and log both.
    """
    async with FakeApiServer([NODEPOOLS, NODES, PODS]) as server, server.api_client() as api:
        evictions = FakeEvictions(server)
        add_pool(server, "blocked")
        add_pool(server, "late", "1m")
        record_start(server, "late", server.get(NODEPOOLS, "late")["metadata"]["uid"])
        server.create(BUDGETS, budget("strict", {"app": "blocked"}, allowed=0))
        async with running(example("teardown").run(api, "default", set())):
            await asyncio.sleep(70)
        attempts = [request.name for request in server.requests if request.subresource == "eviction"]
    assert (attempts, evictions.evicted) == (["blocked"] * 3, [])
    assert sum("strict" in message for message in caplog.messages) == 1
    assert "late: time is up" in caplog.messages


async def test_timeout_is_logged_once_for_each_node(caplog: pytest.LogCaptureFixture) -> None:
    """When two drains time out, it should log each node once, and again only if an extended timeout expires too."""

    def logged() -> list[int]:
        late = [message.partition(":")[0] for message in caplog.messages if message.endswith("time is up")]
        return [late.count(name) for name in ("blue", "green")]

    async with FakeApiServer([NODEPOOLS, NODES, PODS]) as server, server.api_client() as api:
        FakeEvictions(server)
        for name in ("blue", "green"):
            add_pool(server, name, "5s")
            server.create(BUDGETS, budget(name, {"app": name}, allowed=0))
        async with running(example("teardown").run(api, "default", set(), now)):
            await asyncio.sleep(60)
            assert logged() == [1, 1]
            server.patch(NODEPOOLS, "blue", {"spec": {"nodeDrainTimeout": "90s"}}, namespace="default")
            await asyncio.sleep(60)
            assert logged() == [2, 1]


async def test_drained_node_does_not_time_out(caplog: pytest.LogCaptureFixture) -> None:
    """When a node was drained before its deadline, it should log no timeout, and return to idle passes afterwards."""
    program = example("teardown")
    program.one_pass = AsyncMock(wraps=program.one_pass)
    async with FakeApiServer([NODEPOOLS, NODES, PODS]) as server, server.api_client() as api:
        evictions = FakeEvictions(server)
        add_pool(server, "blue", "20s")
        async with running(program.run(api, "default", set(), now)):
            await asyncio.sleep(25)
            program.one_pass.reset_mock()
            await asyncio.sleep(100)
    assert (evictions.evicted, program.one_pass.call_count) == (["default/blue"], 10)
    assert "time is up" not in caplog.text


async def test_negative_timeout_affects_only_its_own_node(caplog: pytest.LogCaptureFixture) -> None:
    """When a NodePool has a negative timeout, it should log the error for that pool's node, and drain the other node."""
    async with FakeApiServer([NODEPOOLS, NODES, PODS]) as server, server.api_client() as api:
        evictions = FakeEvictions(server)
        add_pool(server, "negative", "-5m")
        add_pool(server, "valid")
        async with running(example("teardown").run(api, "default", set(), now)):
            await asyncio.sleep(5)
    assert evictions.evicted == ["default/valid"]
    assert "negative: ValueError: the timeout of Deadline.since" in caplog.text


async def test_all_nodes_are_cordoned_first_whatever_a_pool_is_called() -> None:
    """When several NodePools are terminating, and one has a name that is too long for a label, the example should cordon
    the nodes of all the others, and only then evict their pods.
    """
    async with FakeApiServer([NODEPOOLS, NODES, PODS]) as server, server.api_client() as api:
        FakeEvictions(server)
        server.create(NODEPOOLS, {"metadata": {"name": "a" * 64, "finalizers": ["example.test/hold"]}, "spec": {}})
        server.delete(NODEPOOLS, "a" * 64)
        add_pool(server, "blue", "0s")
        add_pool(server, "green", "0s")
        async with running(example("teardown").run(api, "default", set())):
            await asyncio.sleep(5)
        assert [request.plural for request in server.requests if request.name] == ["nodes"] * 4 + ["pods"] * 2


async def test_pass_without_a_requeue_causes_no_hot_loop() -> None:
    """When a pass requests no requeue, the example should wait ten seconds for the next one."""
    program, results = example("teardown"), [Requeue.DONE] * 3

    async def one_pass(*_):
        return results.pop()

    program.one_pass = one_pass
    async with FakeApiServer([NODEPOOLS, NODES, PODS]) as server, server.api_client() as api:
        async with running(program.run(api, "default", set())):
            await asyncio.sleep(25)
    assert not results


@pytest.mark.parametrize("is_hosted", [True, False])
async def test_only_the_chosen_cluster_is_drained(tmp_path, monkeypatch, caplog, is_hosted) -> None:
    """When both clusters have a node of the pool, it should drain only the hosted cluster if it gets that kubeconfig, and
    otherwise the NodePools' cluster, with one login for each cluster that it uses.
    """
    monkeypatch.setattr("informer.connect", logins := Mock(wraps=connect))
    resources = [NODEPOOLS, NODES, PODS]
    async with FakeApiServer(resources) as management, FakeApiServer(resources) as hosted:
        for server in (management, hosted):
            FakeEvictions(server)
            add_pool(server, "blue", "0s", terminating=server is management)
        monkeypatch.setenv("KUBECONFIG", str(management.kubeconfig(tmp_path / "management")))
        more = [str(hosted.kubeconfig(tmp_path / "hosted"))] if is_hosted else []
        async with running(example("teardown").main("default", set(), *more)):
            await asyncio.sleep(5)
    drained, other = (hosted, management) if is_hosted else (management, hosted)
    assert (drained.objects(PODS), logins.call_count) == ([], 1 + is_hosted)
    assert not {request.plural for request in other.requests} & {"nodes", "pods"}
    assert "no node has the label" not in caplog.text


async def test_cluster_without_labelled_nodes_is_reported(caplog) -> None:
    """When no node has the pool label, as in a management cluster, it should warn once, and name the flag."""
    async with FakeApiServer([NODEPOOLS, NODES, PODS]) as server, server.api_client() as api:
        server.create(NODES, {"metadata": {"name": "control-plane"}})
        async with running(example("teardown").run(api, "default", set())):
            await asyncio.sleep(60)
    assert caplog.messages == ["no node has the label hypershift.openshift.io/nodePool; check --hosted-kubeconfig"]


@pytest.mark.real_time
@pytest.mark.parametrize("path", ["", "missing"])
def test_unusable_hosted_kubeconfig_has_no_fallback(tmp_path, monkeypatch, path) -> None:
    """When `--hosted-kubeconfig` is empty or names no file, it should fail without a request to the management cluster."""
    monkeypatch.setattr("logging.basicConfig", Mock())
    monkeypatch.setattr(sys, "argv", ["teardown.py", "default", "--hosted-kubeconfig", path, "default/excluded"])
    with FakeApiServer([NODEPOOLS, NODES, PODS]) as management:
        monkeypatch.setenv("KUBECONFIG", str(management.kubeconfig(tmp_path / "management")))
        with pytest.raises(ConfigError, match="there is no kubeconfig at"):
            runpy.run_path(str(EXAMPLES / "teardown.py"), run_name="__main__")
        assert not management.requests


@pytest.mark.long
@pytest.mark.real_time
async def test_script_drains_until_ctrl_c(tmp_path, monkeypatch) -> None:
    """When the example runs as a script, it should skip a known-bad pool, log an eviction, and exit quietly on Ctrl-C."""
    async with FakeApiServer([NODEPOOLS, NODES, PODS]) as server, asyncio.timeout(CHILD_SECONDS):
        evictions = FakeEvictions(server)
        for name in ("excluded", "free"):
            add_pool(server, name, "0s")
        monkeypatch.setenv("KUBECONFIG", str(server.kubeconfig(tmp_path / "config")))
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, EXAMPLES / "teardown.py", "default", "default/excluded"),
            stderr=asyncio.subprocess.PIPE,
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # a background job ignores the signal
        )
        try:
            await process.stderr.readuntil(b"INFO free: evicted default/free\n")
        finally:
            process.send_signal(signal.SIGINT)
            _, rest = await process.communicate()
    assert (process.returncode, rest, len(evictions.evicted)) == (0, b"", 1)


@pytest.mark.parametrize(
    "arguments", [[], [""], ["clusters", "pool-b"], ["clusters", "other/pool-b"], ["a", "a/b,a/c"]]
)
def test_script_rejects_unsafe_arguments(tmp_path, monkeypatch, arguments) -> None:
    """When the namespace is missing, or a known-bad key cannot match, the script should exit with a usage error."""
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "missing"))
    monkeypatch.setattr(sys, "argv", ["teardown.py", *arguments])
    with pytest.raises(SystemExit, match="2"):
        runpy.run_path(str(EXAMPLES / "teardown.py"), run_name="__main__")


class TestTeardown(Example):
    program = "examples/teardown.py"
    resources = (NODEPOOLS, NODES, PODS, BUDGETS)
    seconds = 170  # twice this exceeds the five minutes for which a forbidden eviction waits
    typos = (
        Change(NODEPOOLS, "default/blocked", {"spec": {"nodeDrainTimeout": "1"}}),
        Change(NODEPOOLS, "default/live", {"spec": {"nodeDrainTimeout": "1"}}),
    )
    omissions = (
        Change(NODEPOOLS, "default/blocked", {"spec": {"nodeDrainTimeout": None}}),
        Change(NODES, "blocked", {"spec": None}),
        Change(PODS, "default/blocked", {"metadata": {"ownerReferences": None}}),
        Change(PODS, "default/live", {"spec": {"nodeName": None}}),
    )
    edits = (Change(NODES, "free", {"spec": {"podCIDR": "10.0.0.0/24"}}), Change(PODS, "default/free", None))

    def arrange(self) -> None:
        self.evictions = FakeEvictions(self.server)
        for name in ("blocked", "free", "excluded", "live"):
            add_pool(self.server, name, terminating=name != "live")
        self.server.create(BUDGETS, budget("strict", {"app": "blocked"}, allowed=0))

    async def run(self) -> None:
        await self.names["run"](self.api, "default", {"default/excluded"}, now)

    async def story(self) -> None:
        await asyncio.sleep(20)
        self.server.delete(BUDGETS, "strict", namespace="default")

    def check_safe(self) -> None:
        cordoned = {name for name, node in self.objects(NODES).items() if node.get("spec", {}).get("unschedulable")}
        assert {key.removeprefix("default/") for key in self.evictions.evicted} <= cordoned <= {"blocked", "free"}

    def check_others(self) -> None:
        assert "free" not in self.objects(PODS)

    def check_done(self) -> None:
        assert set(self.objects(PODS)) == {"excluded", "live"}
        assert ("podCIDR" in self.objects(NODES)["free"]["spec"]) == (self.changed == self.edits[0])
