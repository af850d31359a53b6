"""The programs of docs/scripts.md that write, in the shared scenes."""

import asyncio

import pytest

import eviction
from informer import InformerOptions, blocking
from informer.resources import CONFIG_MAPS, NODES
from tests.clients import needs_official
from tests.docs.scenes import Change, Example
from tests.eviction.drains.simulation import Simulation


class TestDrainOrUndo(Example):
    """An unmanaged pod fails the drain. An administrator has cordoned n2."""

    program = "scripts: drain_or_undo"
    server_class = Simulation
    blocking = True
    omissions = (Change(NODES, "n0", {"spec": None}),)

    def arrange(self):
        self.server.nodes(3)
        self.server.pod("n0", owner="")
        self.server.patch(NODES, "n2", {"spec": {"unschedulable": True}})
        self.uncordon_failed = set()

    async def run(self):
        # The blocking functions would wait for each retry in real time, so run their asyncio versions on this loop.
        loop = asyncio.get_running_loop()

        def on_this_loop(function):
            async def call(*arguments, **options):
                loop.wait_for_threads = False
                try:
                    return await function(*arguments, **options)
                finally:
                    loop.wait_for_threads = True

            return lambda *args, **options: asyncio.run_coroutine_threadsafe(call(*args, **options), loop).result()

        self.names.update(drain=on_this_loop(eviction.drain), uncordon=on_this_loop(self.uncordon))
        await asyncio.to_thread(self.names["drain_or_undo"], self.api, ["n0", "n1", "n2"])

    async def uncordon(self, api, node):
        self.uncordon_failed.add(node)
        await eviction.uncordon(api, node)
        self.uncordon_failed.remove(node)

    def check_safe(self):
        assert (self.server.cordoned("n2"), self.server.evicted) == (True, [])

    def check_others(self):
        assert not self.server.cordoned("n1")

    def check_done(self):
        assert "DrainError" in "".join(self.output)
        for node in filter(self.server.cordoned, ["n0", "n1"]):
            assert node in self.uncordon_failed, f"the program has not tried to uncordon {node}"
            assert f"patch node {node}" in "".join(self.output)


@needs_official
class TestElection(Example):
    program = "scripts: end_election"
    resources = (CONFIG_MAPS,)
    blocking = True
    omissions = (Change(CONFIG_MAPS, "shop/election", {"data": None}),)
    edits = (Change(CONFIG_MAPS, "shop/election", {"data": {"term": "2"}}),)

    def arrange(self):
        for name in ("election", "other"):
            self.server.create(CONFIG_MAPS, {"metadata": {"name": name, "namespace": "shop"}, "data": {"leader": "a"}})

    async def run(self):
        await asyncio.to_thread(self.elect, pytest.importorskip("kubernetes"))

    def elect(self, official):
        client = official.config.new_client_from_config(str(self.directory / "kubeconfig"))
        with client, blocking.InformerFactory(client, options=InformerOptions(max_backoff=1)) as factory:
            api, config_maps = official.client.CoreV1Api(client), factory.informer(CONFIG_MAPS)
            factory.wait_for_sync(timeout=30)
            self.names["set_leader"](api, config_maps, "b")
            assert any("'leader': 'b'" in line for line in self.output)
            self.names["end_election"](api, config_maps)
            assert "shop/election" not in config_maps.lister

    def check_others(self):
        assert self.objects(CONFIG_MAPS)["other"]["data"] == {"leader": "a"}

    def check_done(self):
        assert [*self.objects(CONFIG_MAPS)] == ["other"]
