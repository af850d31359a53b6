"""An operator with two replicas converges under random faults, and the replicas never work at the same time."""

import asyncio
import json
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import hypothesis
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from kubernetes_asyncio.client import CoreV1Api

from informer import KubeObject, Lister
from informer.controller import Backoff, Condition, Context, Manager, NotLeaderError, Singleton
from informer.controller._reconcile.reconcile_task import SEEN_SECONDS
from informer.testing import FakeApiServer, StatusError, faults, match, run
from informer.testing._deployment import LEASES, FakeDeployment
from tests.controller.operating import CONFIG_MAPS, SECRETS, WEBSITES, website

EXAMPLES = int(os.environ.get("INFORMER_FAULT_EXAMPLES", "0"))
NAMES = ("a", "b", "c")
RENEW_DEADLINE = 10.0
HEARTBEAT = 20.0
RECOVERY = 120.0
"""Seconds after the last trouble in which all is as wanted: a lease runs out, a backoff ends, a relist finds what was lost."""


class World:
    """An operator that keeps some ConfigMaps for each website, and a record of what it does.

    Its singleton keeps a summary of all websites and of a value outside of the cluster. Its task writes a heartbeat.
    """

    def __init__(self, server: FakeApiServer) -> None:
        self.server = server
        self.deployment = FakeDeployment(server)
        self.running: dict[str, Manager] = {}
        self.singletons: dict[Manager, Singleton] = {}
        self.outside = 0
        self.pass_seconds = 0
        self.beaten_at = 0.0
        self.runs: list[str] = []
        self.violations: list[str] = []  # an assertion inside a run would only be its failure
        self.written: dict[str, tuple[str, float]] = {}  # the version that the last apply of each ConfigMap has left

    async def operate(self, manager: Manager) -> None:
        async with manager:
            config_maps = manager.factory.informer(CONFIG_MAPS)

            async def reconcile(site: KubeObject, context: Context) -> None:
                self.runs.append(context.key)
                with self.alone(context.key, manager):
                    self.check_cache(config_maps.lister, site)
                    with suppress(asyncio.CancelledError):  # it goes on to write, whatever the cancellation was for
                        await asyncio.sleep(site["spec"].get("seconds", 0))
                    wanted = {f"{site.name}-{number}" for number in range(site["spec"]["count"])}
                    for name in wanted:
                        data = {"domain": site["spec"]["domain"]}
                        child = await context.apply(CONFIG_MAPS, {"metadata": {"name": name}, "data": data})
                        self.written[child.key] = (child.resource_version, asyncio.get_running_loop().time())
                    for child in config_maps.lister.list(namespace="shop"):
                        if child.name not in wanted and child.metadata.owner_references[0].uid == site.uid:
                            await context.delete(CONFIG_MAPS, child.name)
                    await context.patch_status({"count": len(wanted)}, Condition("Ready", True, "Published"))

            async def summarize(context: Context) -> None:
                with self.alone("singleton", manager):
                    summary = self.summary([site.to_dict() for site in websites.lister.list()])
                    with suppress(asyncio.CancelledError):
                        await asyncio.sleep(self.pass_seconds)
                    await context.patch_object(
                        SECRETS, "summary", {"metadata": {"annotations": summary}}, namespace="ops"
                    )

            async def beat() -> None:
                with self.alone("task", manager):
                    try:
                        while manager.leads:
                            await CoreV1Api(manager.api).patch_namespaced_secret("heartbeat", "ops", {"type": "Opaque"})
                            self.beaten_at = asyncio.get_running_loop().time()
                            await asyncio.sleep(HEARTBEAT)
                    finally:
                        await asyncio.sleep(2.2)  # a standby would have taken a released lease by then

            websites = manager.factory.informer(WEBSITES)
            manager.controller(websites, reconcile, timeout=15.0, backoff=Backoff(maximum=20.0)).owns(config_maps)
            singleton = self.singletons[manager] = manager.singleton(
                summarize, timeout=15.0, backoff=Backoff(maximum=20.0)
            )
            singleton.watches(websites, changed=lambda site: site["spec"]["domain"])
            manager.task(beat)
            try:
                await manager.run()
            finally:
                self.violations += [f"{what} outlives run()" for what, one in self.running.items() if one is manager]
        raise NotLeaderError("the pod was replaced")  # so that the deployment starts it again

    @contextmanager
    def alone(self, what: str, manager: Manager) -> Iterator[None]:
        if what in self.running:
            self.violations.append(f"two at once: {what}")
        self.running[what] = manager
        try:
            yield
        finally:
            self.running.pop(what, None)

    def summary(self, sites: list[dict]) -> dict[str, str]:
        domains = sorted(f"{site['metadata']['name']}={site['spec']['domain']}" for site in sites)
        return {"domains": " ".join(domains), "outside": str(self.outside)}

    def check_cache(self, cached: Lister[KubeObject], site: KubeObject) -> None:
        """A run sees what the one before it has written, unless the cache did not for so long that it went on without."""
        now = asyncio.get_running_loop().time()
        for child in self.server.objects(CONFIG_MAPS):
            metadata = child["metadata"]
            key, version = f"shop/{metadata['name']}", metadata["resourceVersion"]
            written, at = self.written.get(key, ("", 0.0))
            if metadata["ownerReferences"][0]["uid"] == site.uid and written == version and now < at + SEEN_SECONDS:
                found = cached.get(key).resource_version if key in cached else None
                if found != version:
                    self.violations.append(f"the cache has {key} at version {found}, and {version} was written")

    async def collect_garbage(self) -> None:
        """What the controller manager of a real cluster does."""
        while True:
            await asyncio.sleep(3)
            uids = {site["metadata"]["uid"] for site in self.server.objects(WEBSITES)}
            for child in self.server.objects(CONFIG_MAPS):
                if child["metadata"]["ownerReferences"][0]["uid"] not in uids:
                    self.server.delete(CONFIG_MAPS, child["metadata"]["name"], namespace="shop")

    async def trouble(self, kind: str, name: str, number: int) -> None:
        server = self.server
        try:
            match kind:
                case "change":
                    server.patch(WEBSITES, name, {"spec": {"count": number, "domain": str(number)}}, namespace="shop")
                case "slow runs":
                    server.patch(WEBSITES, name, {"spec": {"seconds": number * 4}}, namespace="shop")
                case "delete":
                    server.delete(WEBSITES, name, namespace="shop")
                case "create":
                    server.create(WEBSITES, website(name, count=number))
                case "replace":
                    server.delete(WEBSITES, name, namespace="shop")
                    server.create(WEBSITES, website(name, count=number))
                case "meddle":
                    server.patch(CONFIG_MAPS, f"{name}-0", {"data": {"domain": "evil"}}, namespace="shop")
                case "delete child":
                    server.delete(CONFIG_MAPS, f"{name}-0", namespace="shop")
        except StatusError:
            pass  # there is none, or there is one already
        writes = match(when=lambda request: request.method in {"PATCH", "DELETE"})
        match kind:
            case "outside":
                self.outside += 1
                for singleton in self.singletons.values():
                    singleton.add()
            case "slow passes":
                self.pass_seconds = number * 4
            case "stop":
                for manager in [one for one in self.deployment.managers if one.leads]:
                    await manager.stop()
            case "outage":
                await self.deployment.outage(number * 10)
            case "lost lease":
                self.deployment.take_lease()
            case "no renewals":
                server.forbid(LEASES)
                await asyncio.sleep(number * 5)
                server.allow(LEASES)
            case "slow watches":
                server.faults.add(match("watch"), faults.Drip(500, chunk=100), times=number)
                server.end_watches()
            case "conflicts":
                server.faults.add(writes, faults.status_answer(409, "Conflict", "changed"), times=number)
            case "errors":
                server.faults.add(writes, faults.status_answer(500, "InternalError", "etcd"), times=number)
            case "lost answers":
                server.faults.add(writes, faults.Cut(after_bytes=1), times=number)
            case "slow answers":
                server.faults.add(writes, faults.Delay(number * 5), times=number)
            case "relist":
                server.compact()
                server.expire_watches()

    def check(self) -> None:
        wanted = {
            f"{site['metadata']['name']}-{number}": {"domain": site["spec"]["domain"]}
            for site in self.server.objects(WEBSITES)
            for number in range(site["spec"]["count"])
        }
        assert {child["metadata"]["name"]: child["data"] for child in self.server.objects(CONFIG_MAPS)} == wanted
        summary = self.server.get(SECRETS, "summary", namespace="ops")["metadata"]["annotations"]
        assert summary == self.summary(self.server.objects(WEBSITES))
        assert asyncio.get_running_loop().time() < self.beaten_at + HEARTBEAT + 1
        assert self.violations == []
        holder, renewed_at = "", 0.0
        for request in self.server.requests:
            agent = request.headers.get("user-agent", "")
            if request._asks_for(LEASES) and request.method != "GET" and request.status in {200, 201}:
                holder = agent if json.loads(request.body)["spec"].get("holderIdentity") else ""
                renewed_at = request.time
            elif request.method != "GET" and not request._asks_for(LEASES):
                assert agent == holder, f"{agent} wrote {request} while {holder} had the lease"
                assert request.time < renewed_at + RENEW_DEADLINE, f"{agent} wrote {request} after its lease was lost"


KINDS = (
    "change", "delete", "create", "replace", "meddle", "delete child", "outage", "lost lease", "conflicts", "errors",
    "lost answers", "slow answers", "relist", "slow runs", "no renewals", "slow watches", "outside", "slow passes", "stop",
)  # fmt: skip
TROUBLES = st.tuples(
    st.sampled_from(KINDS), st.sampled_from(NAMES), st.integers(0, 4), st.sampled_from([0.0, 0.1, 1, 7])
)


@pytest.mark.long
@settings(max_examples=EXAMPLES or 12, suppress_health_check=[hypothesis.HealthCheck.too_slow])
@example(
    [("change", "a", 0, 0.0), ("relist", "a", 0, 1), ("relist", "a", 0, 0.0)]
)  # caches are behind for more than 10 s
@example([("slow runs", "a", 3, 0.1), ("no renewals", "a", 4, 7)])  # a run that swallows its cancellation, and writes
@example([("slow passes", "a", 1, 0.0), ("outside", "a", 0, 1), ("change", "a", 1, 7), ("stop", "a", 0, 0.0)])
@example(
    [("slow passes", "a", 1, 10), ("outside", "a", 0, 1), ("change", "a", 1, 0.0)]
)  # a change during the last pass
@given(st.lists(TROUBLES, min_size=3, max_size=12))
def test_operator_converges_after_random_faults(troubles: list[tuple[str, str, int, float]]) -> None:
    """When an operator with two replicas suffers random faults, such as outages, conflicts and lost Leases, it should
    reach the desired state once they end. The replicas should never work at the same time, and only the leader should
    write.
    """

    async def play() -> None:
        async with FakeApiServer([SECRETS]) as server:
            for name in ("summary", "heartbeat"):
                server.create(SECRETS, {"metadata": {"name": name, "namespace": "ops"}})
            world = World(server)
            await world.deployment.start(world.operate, [WEBSITES, CONFIG_MAPS], replicas=2)
            garbage = asyncio.create_task(world.collect_garbage())
            for name in NAMES[:2]:
                server.create(WEBSITES, website(name, count=2))
            for kind, name, number, pause in troubles:
                await world.trouble(kind, name, number)
                await asyncio.sleep(pause)
            server.faults.clear()
            world.pass_seconds = 0
            server.end_watches()
            for site in server.objects(WEBSITES):
                server.patch(WEBSITES, site["metadata"]["name"], {"spec": {"seconds": 0}}, namespace="shop")
            await asyncio.sleep(RECOVERY)
            world.check()
            world.runs.clear()
            server.create(WEBSITES, website("new", count=3))
            await asyncio.sleep(10)
            assert world.runs == ["shop/new"] * 2
            world.check()
            garbage.cancel()
            await world.deployment.stop()
            assert (world.running, world.violations) == ({}, [])
            assert not server.get(LEASES, "operator")["spec"].get("holderIdentity")

    run(play())
