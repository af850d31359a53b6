"""Randomized schedules of operators, a user, the garbage collector and a client that reverts writes."""

import asyncio
import os
import random
from collections import defaultdict
from contextlib import AsyncExitStack, suppress
from itertools import pairwise
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from eviction import Requeue
from informer import InformerOptions
from informer.controller import Backoff, Manager
from informer.testing import FakeApiServer, StatusError, faults, match
from tests.controller.operating import (
    CACHES,
    CONFIG_MAPS,
    WEBSITES,
    owners,
)
from tests.controller.writes.collector import Collector

NAMES = ("a", "b")


class World:
    """The user's actions, and a record of what must survive them.

    Each operator keeps for each Website a ConfigMap of the Website's name (both want the same one), a password, a status, and an
    entry in the user's ConfigMap `index`.
    """

    def __init__(self, server: FakeApiServer, seed: int) -> None:
        self.server = server
        self.random = random.Random(seed)
        self.collector = Collector(server, WEBSITES, CONFIG_MAPS)
        self.operators = ["blue", "green"][: 1 + seed % 2]
        self.finalizers = seed % 4 < 2  # without them, a Website can vanish during its run
        self.runs = defaultdict(list)
        self.theirs = {}  # by name: the ConfigMaps that the user has made
        self.labelled = set()  # uids
        self.passwords = {}  # by uid
        self.kept = set()  # (uid of a ConfigMap, uid of the owner that has orphaned it)
        self.fights = False
        server.create(CONFIG_MAPS, {"metadata": {"name": "index"}, "data": {"user": "mine"}})
        server.faults.add(match("patch"), self._slow_request, times=None)
        server.faults.add(match("watch"), self._slow_watch, times=None)

    async def pause(self) -> None:
        await asyncio.sleep(self.random.choice([0, 0, 0.02, 0.3]))

    async def _slow_request(self, exchange, proceed) -> None:
        if self.random.random() < 0.03:
            await faults.status_answer(429, "TooManyRequests", "busy", retry_after=1)(exchange, proceed)
            return
        await self.pause()
        await proceed()
        if self.fights:
            self.change_back()

    async def _slow_watch(self, exchange, proceed) -> None:
        await faults.Drip(self.random.choice([None, 5000]), chunk=1 << 20)(exchange, proceed)

    async def operate(self, name: str, stack: AsyncExitStack) -> None:
        async def reconcile(site, context):
            self.runs[name, site.key].append(asyncio.get_running_loop().time())
            size = site["spec"]["size"]
            await self.pause()
            await context.apply(
                CONFIG_MAPS, {"metadata": {"name": "index"}, "data": {f"{name}-{site.name}": size}}, shared=True
            )
            await context.get_or_create(
                CONFIG_MAPS,
                {"metadata": {"name": f"{site.name}-password"}, "data": {"password": str(self.random.random())}},
            )
            await context.patch_status({name: {size: site.uid}}, replace=True)
            await self.pause()
            await context.apply(CONFIG_MAPS, {"metadata": {"name": site.name}, "data": {name: size}}, adopt=False)
            return Requeue.after(60)

        async def finalize(site, context):
            await context.apply(CONFIG_MAPS, {"metadata": {"name": "index"}}, shared=True)

        api = await stack.enter_async_context(self.server.api_client())
        options = InformerOptions(registry=CollectorRegistry())
        manager = Manager(
            name, api=api, leader_election=False, port=None, handle_signals=False, options=options, on_fatal=print
        )
        await manager.start()
        stack.push_async_callback(manager.stop)
        controller = manager.controller(
            manager.factory.informer(WEBSITES), reconcile, backoff=Backoff(maximum=60, rng=self.random.random)
        )
        self.random.choice([*CACHES.values()])(manager, controller)
        if self.finalizers:
            controller.finalizer(f"example.test/{name}", finalize)

    def act(self) -> None:
        server, choice = self.server, self.random.choice
        name, size = choice(NAMES), choice("123")
        child = choice([name, f"{name}-password"])
        match choice(["create", "create", "edit", "edit", "delete", "own", "label", "remove", "fight"]):
            case "create":
                server.create(WEBSITES, {"metadata": {"name": name}, "spec": {"size": size}})
            case "edit":
                server.patch(WEBSITES, name, {"spec": {"size": size}})
            case "delete" if "deletionTimestamp" not in (site := server.get(WEBSITES, name)["metadata"]):
                cascade = choice(["Background", "Foreground", "Orphan", "Orphan"])
                server.delete(WEBSITES, name, propagation=cascade)
                if cascade == "Orphan":
                    self.kept |= {
                        pair for one in server.objects(CONFIG_MAPS) for pair in _ties(one) if pair[1] == site["uid"]
                    }
            case "own":
                with suppress(StatusError):
                    server.delete(CONFIG_MAPS, child)
                self.theirs[child] = server.create(CONFIG_MAPS, {"metadata": {"name": child}, "data": {"blue": "mine"}})
            case "label" if child not in self.theirs:
                self.labelled.add(
                    server.patch(CONFIG_MAPS, child, {"metadata": {"labels": {"user": "mine"}}})["metadata"]["uid"]
                )
            case "remove":
                self.theirs.pop(child, None)
                server.delete(CONFIG_MAPS, child)
            case "fight":
                self.fights = not self.fights

    def change_back(self) -> None:
        for one in self.server.objects(CONFIG_MAPS):
            if one["metadata"]["name"] in NAMES and owners(one):
                self.server.patch(CONFIG_MAPS, one["metadata"]["name"], {"data": {"blue": "0"}})

    def config_maps(self) -> dict[str, Any]:
        return {one["metadata"]["name"]: one for one in self.server.objects(CONFIG_MAPS)}

    def check_nothing_is_lost(self) -> None:
        found = self.config_maps()
        assert {name: found.get(name) for name in self.theirs} == self.theirs
        assert (found["index"]["data"]["user"], owners(found["index"])) == ("mine", [])
        for one in found.values():
            uid, password = one["metadata"]["uid"], one["data"].get("password")
            assert self.passwords.setdefault(uid, password) == password
            assert uid not in self.labelled or one["metadata"]["labels"] == {"user": "mine"}
        assert not any(_ties(one) & self.kept for one in self.collector.deleted)
        for site in self.server.objects(WEBSITES):
            assert {uid for one in site.get("status", {}).values() for uid in one.values()} <= {site["metadata"]["uid"]}

    def check_converged(self) -> None:
        found, index = self.config_maps(), {"user": "mine"}
        for site in self.server.objects(WEBSITES):
            name, uid, size = site["metadata"]["name"], site["metadata"]["uid"], site["spec"]["size"]
            assert "deletionTimestamp" not in site["metadata"]
            assert site["status"] == {one: {size: uid} for one in self.operators}
            assert f"{name}-password" in found
            index |= {f"{one}-{name}": size for one in self.operators}
            # An orphan in which the other program has taken every field is no longer the operators'.
            if name not in self.theirs and (owners(found[name]) or found[name]["data"] != {"blue": "0"}):
                assert found[name]["data"] == dict.fromkeys(self.operators, size)
                assert {owner for _, owner in _ties(found[name])} == {uid}
        entries = found["index"]["data"]
        assert entries == index if self.finalizers else entries.items() >= index.items()


def _ties(obj: Any) -> set[tuple[str, str]]:
    return {(obj["metadata"]["uid"], one["uid"]) for one in obj["metadata"].get("ownerReferences", ())}


@pytest.mark.long
@pytest.mark.once
@pytest.mark.parametrize("seed", range(int(os.environ.get("INFORMER_TEST_WORLDS", "4"))))
async def test_operators_converge_without_losing_other_clients_data(server, seed):
    """When one or two operators run while a user randomly creates, edits and deletes objects, the operators should
    converge without losing the user's data. No operator should reconcile an object more than 20 times per second.
    """
    world = World(server, seed)
    async with AsyncExitStack() as stack:
        for name in world.operators:
            await world.operate(name, stack)
        for _ in range(100):
            with suppress(StatusError):
                world.act()
            for _ in range(world.random.choice([0, 1, 5])):
                world.collector.step()
            await asyncio.sleep(world.random.choice([0, 0.05, 0.3, 1]))
            world.check_nothing_is_lost()
        world.fights = False
        for _ in range(14):
            world.collector.settle()
            await asyncio.sleep(10)
        world.check_nothing_is_lost()
        world.check_converged()
        version = server.resource_version
        await asyncio.sleep(65)
        assert server.resource_version == version
    assert world.runs
    for times in world.runs.values():
        assert all(late - early >= 1 / 20 for early, late in pairwise(times))
