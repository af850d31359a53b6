"""The manual's programs that act on a list without a controller, in the scenes of `scenes.py`."""

import asyncio

from informer import InformerFactory, Resource
from informer.checks import duration
from informer.resources import NAMESPACES, PODS
from tests.controller.managing import named
from tests.docs.scenes import Change, Example

NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")


class TestReadme(Example):
    program = "README: main"
    resources = (NODEPOOLS,)
    typos = (Change(NODEPOOLS, "clusters/a", {"spec": {"nodeDrainTimeout": "1"}}),)
    omissions = (Change(NODEPOOLS, "clusters/a", {"spec": None}),)

    def arrange(self):
        for name in "ab":
            self.server.create(NODEPOOLS, named(f"clusters/{name}") | {"spec": {"nodeDrainTimeout": "1m"}})

    async def run(self):
        await self.names["main"]()

    def check_others(self):
        assert any(line.startswith("valid:") and "'b'" in line for line in self.output)

    def check_done(self):
        assert "valid: ['a', 'b']" in self.output


class TestIndexes(Example):
    program = "informer: index_pods"
    resources = (PODS,)
    checks = ((PODS, duration("metadata.annotations.ttl")),)
    typos = (Change(PODS, "shop/a", {"metadata": {"annotations": {"ttl": "1"}}}),)
    omissions = (Change(PODS, "shop/a", {"spec": {"nodeName": None}}),)

    def arrange(self):
        for name in "ab":
            self.server.create(PODS, named(f"shop/{name}") | {"spec": {"nodeName": f"node-{name}"}})

    async def run(self):
        async with InformerFactory(self.api) as factory:
            self.pods = factory.informer(PODS)
            self.by_node = self.names["index_pods"](self.pods)
            await factory.stopped()

    def check_others(self):
        assert self.pods.health.state == "live"
        assert [pod.name for pod in self.by_node["node-b"]] == ["b"]

    def check_done(self):
        self.check_others()
        assert [pod.name for pod in self.by_node["" if self.changed in self.omissions else "node-a"]] == ["a"]


class TestFollowNamespaces(Example):
    """`team-a` is watched from the start, `team-b` must be added, and `gone` must be removed."""

    program = "informer: follow"
    resources = (NAMESPACES, PODS)
    seconds = 100
    checks = ((NAMESPACES, duration("metadata.annotations.ttl")),)
    typos = (Change(NAMESPACES, "team-a", {"metadata": {"annotations": {"ttl": "1"}}}),)

    def arrange(self):
        for name in ("team-a", "team-b"):
            self.server.create(NAMESPACES, {"metadata": {"name": name}})
            self.server.create(PODS, named(f"{name}/web"))

    async def run(self):
        async with InformerFactory(self.api) as factory:
            self.pods = factory.informer(PODS, namespace=["team-a", "gone"])
            await self.names["follow"](self.pods, factory.informer(NAMESPACES))

    def check_safe(self):
        assert "team-a" in self.pods.health.namespaces

    def check_others(self):
        assert set(self.pods.health.namespaces) - {"team-a"} == {"team-b"}

    def check_done(self):
        self.check_others()
        assert sorted(self.pods.lister) == ["team-a/web", "team-b/web"]


class TestCollector(Example):
    """Each machine is named after its NodePool. The cache never learns of `new`, and two NodePools are gone."""

    program = "examples/collector.py"
    resources = (NODEPOOLS,)
    checks = ((NODEPOOLS, duration("spec.nodeDrainTimeout")),)
    typos = (Change(NODEPOOLS, "clusters/live", {"spec": {"nodeDrainTimeout": "1"}}),)
    omissions = (Change(NODEPOOLS, "clusters/live", {"spec": None}),)

    def arrange(self):
        self.owners = {"gone-1": "uid-1", "gone-2": "uid-2"}
        self.removed = set()
        self.add_pool("live")

    def add_pool(self, name):
        pool = self.server.create(NODEPOOLS, named(f"clusters/{name}") | {"spec": {"nodeDrainTimeout": "1m"}})
        self.owners[name] = pool["metadata"]["uid"]

    async def story(self):
        await asyncio.sleep(5)
        with self.server.drop_events():
            self.add_pool("new")

    async def machines(self):
        left = sorted(self.owners.keys() - self.removed)
        return [self.names["Machine"](name, "clusters", name, self.owners[name]) for name in left]

    async def remove(self, machine):
        self.removed.add(machine.id)

    async def run(self):
        async with InformerFactory(self.api) as factory:
            pools = factory.informer(NODEPOOLS)
            await asyncio.sleep(10)
            await self.names["collect"](self.api, pools, self)

    def check_safe(self):
        assert self.removed <= {"gone-1", "gone-2"}

    def check_others(self):
        # The program shows how to stop with `require_complete`.
        assert self.removed == (set() if self.changed in self.typos else {"gone-1", "gone-2"})

    def check_done(self):
        assert self.removed == {"gone-1", "gone-2"}
