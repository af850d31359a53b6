"""The manual's programs that evict pods or drain nodes, in the shared scenes."""

import asyncio
import json
import threading
from functools import partial
from types import SimpleNamespace

import pytest

from eviction import Deadline, EvictionThrottle
from informer import InformerOptions, Resource, blocking
from informer.resources import NODES, PODS
from informer.testing import match, now
from tests.clients import needs_official
from tests.docs.pages import load
from tests.docs.scenes import FORBIDDEN, Change, Example, Scene, Stage
from tests.eviction.drains.simulation import Simulation
from tests.examples.programs import drained_condition, use_virtual_clocks

MAINTENANCES = Resource("example.test", "v1", "maintenances", kind="Maintenance")
NODEPOOLS = Resource("example.test", "v1", "nodepools", kind="NodePool", namespaced=False)

NO_NODE_SPEC = Change(NODES, "n0", {"spec": None})
NO_POD_LABELS = Change(PODS, "default/db-0", {"metadata": {"labels": None}})


class Draining(Example):
    """The program has to empty n0 and n1, and to leave n2 alone. Typos and omissions concern n0."""

    server_class = Simulation
    nodes = ("n0", "n1")
    omissions = (NO_NODE_SPEC, NO_POD_LABELS)
    edits = (Change(NODES, "n0", {"metadata": {"annotations": {"rack": "7"}}}),)

    def arrange(self):
        self.server.nodes(3)
        self.server.pod("n0", "db")
        self.server.pod("n1", "web")
        self.server.pod("n2", "bystander")

    def annotations(self, node):
        return self.server.get(NODES, node)["metadata"].get("annotations", {})

    def reports(self):
        return [json.dumps(self.annotations(node)) for node in self.objects(NODES)]

    def is_called_drained(self, _node):
        """Return whether the program has told its user that a node is drained."""
        raise NotImplementedError

    def check_safe(self):
        assert (self.server.on("n2"), self.server.cordoned("n2")) == (["bystander-2"], False)
        for node in filter(self.is_called_drained, self.nodes):
            assert not self.server.on(node), f"{node} is called drained, but has a pod"
            assert self.server.cordoned(node), f"{node} is called drained, but is schedulable"

    def check_others(self):
        assert self.is_called_drained("n1")

    def check_done(self):
        assert all(map(self.is_called_drained, self.nodes))
        if self.changed in self.edits:
            assert self.annotations("n0")["rack"] == "7"


# ---------------------------------------------------------------------- throttle.md, its examples and the README


class Evicting(Draining):
    """A program that only sends evictions. `has_returned` is set once it claims that all of them were accepted."""

    omissions = (NO_POD_LABELS,)
    edits = (Change(PODS, "default/db-0", None),)
    has_returned = False

    def evicted_nodes(self):
        return {node for _, node, _ in self.server.evicted}

    def check_safe(self):
        assert "n2" not in self.evicted_nodes()
        if self.has_returned:
            self.check_done()

    def check_others(self):
        assert "n1" in self.evicted_nodes()

    def check_done(self):
        assert self.evicted_nodes() == {*self.nodes}


class TestEvictOnce(Evicting):
    program = "throttle: evict_once"

    async def run(self):
        self.names["throttle"] = EvictionThrottle(clock=asyncio.get_running_loop().time)
        await asyncio.gather(*map(self.evict, self.nodes))
        self.has_returned = True

    async def evict(self, node):
        pods = [self.server.get(PODS, name) for name in self.server.on(node)]
        delay = 0
        while delay is not None:
            await asyncio.sleep(delay)
            delay = (await self.names["evict_once"](self.api, node, pods)).delay


class OnePass(Evicting):
    """A `one_pass` with the guide's `evict`. An exception ends the program, as it would end a user's loop."""

    blocking = True

    async def run(self):
        official = pytest.importorskip("kubernetes")
        use_virtual_clocks(self.names)
        self.names["throttle"] = EvictionThrottle(clock=asyncio.get_running_loop().time)
        self.started_at = now()
        with official.config.new_client_from_config(str(self.directory / "kubeconfig")) as client:
            evict = partial(load("throttle: drain")["evict"], official.client.CoreV1Api(client))
            while nodes := [node for node in self.nodes if self.server.on(node)]:
                if (delay := (await self.one_pass(nodes, evict)).delay) is None:
                    break
                await asyncio.sleep(delay)
        self.has_returned = True

    def arrange(self):
        super().arrange()
        for pod in self.server.objects(PODS):
            pod["spec"]["containers"] = [{"name": "main"}]  # the official client requires them
            self.server.store(pod)


class TestReadmePass(OnePass):
    program = "README: one_pass"

    async def one_pass(self, nodes, evict):
        return await asyncio.to_thread(self.names["one_pass"], nodes, evict)


class BlockingLoop(OnePass):
    """A whole blocking loop, which runs in a thread and sleeps on virtual time."""

    async def run(self):
        official = pytest.importorskip("kubernetes")
        self.loop = asyncio.get_running_loop()
        use_virtual_clocks(self.names)
        self.names["EvictionThrottle"] = partial(EvictionThrottle, clock=self.loop.time)
        self.started_at = now()
        with official.config.new_client_from_config(str(self.directory / "kubeconfig")) as client:
            await asyncio.to_thread(self.run_in_thread, official.client.CoreV1Api(client))
        self.has_returned = True

    def sleep(self, seconds):
        async def sleep():
            self.loop.wait_for_threads = False
            try:
                await asyncio.sleep(seconds)
            finally:
                self.loop.wait_for_threads = True

        asyncio.run_coroutine_threadsafe(sleep(), self.loop).result()


@needs_official
class TestGuideDrain(BlockingLoop):
    program = "throttle: drain"

    def run_in_thread(self, core):
        # Virtual time cannot be read in the thread.
        self.names["datetime"] = SimpleNamespace(now=lambda _zone: self.started_at)
        self.names["Deadline"] = Deadline
        self.names["time"] = SimpleNamespace(sleep=self.sleep)
        assert self.names["drain"](core, [*self.nodes]) == set()


class TestEvictPromptly(BlockingLoop):
    program = "examples/evict_promptly.py"

    def run_in_thread(self, core):
        woken = threading.Event()
        woken.wait = self.sleep  # No PDB wakes the program in these scenes.
        factory = partial(blocking.InformerFactory, options=InformerOptions(max_backoff=1))
        self.names["threading"] = SimpleNamespace(Event=lambda: woken)
        self.names["blocking"] = SimpleNamespace(InformerFactory=factory)
        self.names["evict_promptly"](core, [*self.nodes], partial(load("throttle: drain")["evict"], core))


class TestManagePools(Draining):
    """Each node has a NodePool of the same name, which is deleted."""

    program = "throttle: manage_pools"
    resources = (NODEPOOLS,)
    timeout = "1h"
    typos = (Change(NODEPOOLS, "n0", {"spec": {"nodeDrainTimeout": "1"}}),)

    def arrange(self):
        super().arrange()
        for node in self.nodes:
            self.server.patch(NODES, node, {"metadata": {"labels": {"example.test/pool": node}}})
            metadata = {"name": node, "finalizers": ["example.test/drain"]}
            self.server.create(NODEPOOLS, {"metadata": metadata, "spec": {"nodeDrainTimeout": self.timeout}})

    async def story(self):
        await asyncio.sleep(5)
        for node in self.nodes:
            self.server.delete(NODEPOOLS, node)

    async def run(self):
        use_virtual_clocks(self.names)
        async with self.manager() as manager:
            self.names["manage_pools"](manager)
            await manager.run()

    def is_called_drained(self, node):
        return node not in self.objects(NODEPOOLS)

    def ready(self, pool):
        (condition,) = self.server.get(NODEPOOLS, pool)["status"]["conditions"]
        return condition

    def reports(self):
        return [json.dumps(pool.get("status")) for pool in self.server.objects(NODEPOOLS)]


class TestManagePoolsTimesOut(TestManagePools):
    """A PDB blocks the drain of n0, whose time is up after 40 seconds."""

    nodes = ("n0",)
    timeout = "40s"
    typos = omissions = edits = ()

    def arrange(self):
        super().arrange()
        self.server.budget("db", 0)

    def check_safe(self):
        assert self.server.on("n0") == ["db-0"]
        assert round(self.server.elapsed, 3) >= 45 or not self.is_called_drained("n0"), (
            "the NodePool was released early"
        )


class BlockedPool(TestManagePoolsTimesOut):
    timeout = "0s"

    def check_done(self):
        assert (self.ready("n0")["status"], self.ready("n0")["reason"]) == ("False", "Draining")
        assert "default/db-0 (disruption budget db allows no disruption" in self.ready("n0")["message"]


class PoolWithoutStatus(TestManagePoolsTimesOut):
    def arrange(self):
        super().arrange()
        self.server.faults.add(match("patch", NODEPOOLS, subresource="status"), FORBIDDEN, times=None)

    def check_done(self):
        assert self.is_called_drained("n0")
        assert "forbidden" in "".join(self.output)


@pytest.mark.long
@pytest.mark.parametrize("example", [BlockedPool, PoolWithoutStatus])
async def test_blocked_pool(tmp_path, example):
    """When a PDB blocks a pool's drain, it should say so in a condition, and time out even if that write fails."""
    await Stage(example(), Scene("no other fault"), tmp_path / "scene").play()


class InvalidPool(TestManagePools):
    timeout = "20s"

    def check_others(self):
        super().check_others()
        assert (self.ready("n0")["reason"], self.server.cordoned("n0")) == ("Invalid", False)
        assert self.ready("n0")["message"].startswith("spec.nodeDrainTimeout is invalid")


@pytest.mark.long
@pytest.mark.parametrize("text", ["1", "-1s"])
async def test_invalid_pool_gets_its_whole_timeout_after_the_fix(tmp_path, text):
    """When a deleted pool is invalid for longer than its timeout, it should tell the owner, and drain after the fix."""
    typo = Change(NODEPOOLS, "n0", {"spec": {"nodeDrainTimeout": text}})
    scene = Scene("a typo", change=typo, lasting=True, explanation="n0 cannot be read")
    await Stage(InvalidPool(), scene, tmp_path / "scene").play()


# ---------------------------------------------------------------------- eviction.md


class TestRetire(Draining):
    program = "eviction: retire"
    has_returned = False

    async def run(self):
        await self.names["retire"]([*self.nodes])
        self.has_returned = True

    def is_called_drained(self, _node):
        return self.has_returned


class TestDrainWherePossible(Draining):
    program = "eviction: drain_where_possible"
    omissions = (*Draining.omissions, Change(PODS, "default/db-0", {"metadata": {"ownerReferences": None}}))

    async def run(self):
        await self.names["drain_where_possible"]([*self.nodes])

    def is_called_drained(self, node):
        return not self.server.on(node)


class TestOperate(Draining):
    program = "eviction: operate"

    def arrange(self):
        super().arrange()
        for node in self.nodes:
            self.server.patch(NODES, node, {"metadata": {"labels": {"example.test/drain": ""}}})

    async def run(self):
        await self.names["operate"](self.manager())

    def is_called_drained(self, node):
        return self.annotations(node).get("example.test/drain") == f"{node}: drained"


# ---------------------------------------------------------------------- examples/


class TestMaintenance(Draining):
    program = "examples/maintenance.py"
    resources = (MAINTENANCES,)
    typos = (Change(MAINTENANCES, "default/n0", {"spec": {"drainTimeout": "1"}}),)
    was_cordoned = False

    def arrange(self):
        super().arrange()
        for node in self.nodes:
            self.server.patch(NODES, node, {"metadata": {"labels": {"pool": node}}})
            spec = {"nodeSelector": {"pool": node}, "drainTimeout": "1h"}
            self.server.create(MAINTENANCES, {"metadata": {"name": node}, "spec": spec})

    async def run(self):
        use_virtual_clocks(self.names)
        await self.names["run"](self.manager())

    def is_called_drained(self, node):
        return drained_condition(self.server.get(NODES, node)).get("status") == "True"

    def reports(self):
        return [drained_condition(node).get("message", "") for node in self.server.objects(NODES)]

    def check_safe(self):
        super().check_safe()
        assert self.server.cordoned("n0") or not self.was_cordoned, "n0 was released during its Maintenance"
        self.was_cordoned = self.server.cordoned("n0")


class UncordonedByHand(TestMaintenance):
    """An administrator uncordons the drained node during its Maintenance, and a pod arrives."""

    nodes = ("n0",)

    async def story(self):
        await asyncio.sleep(20)
        self.server.patch(NODES, "n0", {"spec": {"unschedulable": None}})
        self.server.pod("n0", "late")

    def check_safe(self):
        assert self.server.on("n1") == ["web-1"]  # n0's condition is wrong until the operator has seen the change

    def check_done(self):
        super().check_safe()
        super().check_done()


@pytest.mark.long
async def test_maintenance_notices_an_uncordon(tmp_path):
    """When a node that is called drained is uncordoned and gets a pod, it should be drained again."""
    await Stage(UncordonedByHand(), Scene("no other fault"), tmp_path / "scene").play()


class BlockedMaintenance(TestMaintenance):
    """A PDB blocks the drain of n0."""

    nodes = ("n0",)

    def arrange(self):
        super().arrange()
        self.server.budget("db", 0)

    def check_others(self):
        assert self.server.on("n0") == ["db-0"]

    def check_done(self):
        assert drained_condition(self.server.get(NODES, "n0"))["reason"] == "DrainBlocked"


@pytest.mark.long
async def test_negative_timeout_is_quarantined(tmp_path):
    """When a Maintenance has a negative timeout, it should be quarantined, and its node should not time out."""
    typo = Change(MAINTENANCES, "default/n0", {"spec": {"drainTimeout": "-1s"}})
    scene = Scene("a negative timeout", change=typo, lasting=True, explanation="default/n0 cannot be read")
    await Stage(BlockedMaintenance(), scene, tmp_path / "scene").play()


class CalledOff:
    """A PDB blocks the drain of n0, which is called off. An administrator may cordon n0 at any point."""

    nodes = ("n0",)
    typos = omissions = ()
    edits = (Change(NODES, "n0", {"spec": {"unschedulable": True}}),)

    def arrange(self):
        super().arrange()
        self.server.budget("db", 0)
        self.was_cordoned_before_the_edit = False

    def check_safe(self):
        assert self.server.on("n0") == ["db-0"]
        if not self.changed:
            self.was_cordoned_before_the_edit = self.server.cordoned("n0")

    def check_done(self):
        # Cordoning a cordoned node leaves no trace, so no program can respect that.
        assert self.server.cordoned("n0") == bool(self.changed and not self.was_cordoned_before_the_edit)
        assert not [name for name in self.annotations("n0") if name.endswith("since")]


class TestMaintenanceCalledOff(CalledOff, TestMaintenance):
    async def story(self):
        await asyncio.sleep(5)
        self.server.delete(MAINTENANCES, "n0")
