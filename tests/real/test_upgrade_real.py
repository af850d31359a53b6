"""An operator that runs on an earlier release, which git supplies, is replaced by the same one on today's library."""

import asyncio
import itertools
import json
import os
import sys
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from informer.resources import DEPLOYMENTS, PODS, REPLICA_SETS, STATEFUL_SETS
from tests.controller.operating import owners
from tests.docs.pages import ROOT
from tests.processes import within
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, wait_until
from tests.real.draining import Pool
from tests.real.handover import journal, replica
from tests.real.handover_replica import LEASE_DURATION
from tests.real.writing import Place
from tests.released.shop_operator import CONFIG_MAPS, LEASES, SHOPS

pytestmark = [pytest.mark.real, pytest.mark.one_client]

RELEASES = {
    "shop": "c0b7acd",  # stored format 1
    "market": "823b52f",  # stored format 2
    "mall": "3534bf6",  # stored format 3
    "plaza": "bcac8368",  # 0.10.15, with default arguments
}
RELEASE_0_13_2 = "8c23c64a"
SHARED = {"routes", "directory", "plan"}


@pytest.fixture
async def place(core: Cluster) -> Place:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": SHOPS.group,
        "scope": "Namespaced",
        "names": {"plural": SHOPS.plural, "kind": SHOPS.kind},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema, "subresources": {"status": {}}}],
    }
    name = f"{SHOPS.plural}.{SHOPS.group}"
    await core.lock(name)
    await core.install({"metadata": {"name": name}, "spec": spec}, SHOPS)
    made = Place(core, await core.namespace())
    yield made
    for shop in await made.objects(SHOPS):
        await core.patch(SHOPS, shop, {"metadata": {"finalizers": None}}, namespace=made.name)
    await core.delete(LEASES, "shops", namespace="default")


@asynccontextmanager
async def running(core: Cluster, operator: str, library: Path):
    """Run an operator on the library in a directory, and check that it logs no error."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", f"tests.released.{operator}_operator"),
        cwd=library,  # which comes first in sys.path
        env={**os.environ, "KUBECONFIG": str(core.kubeconfig), "PYTHONPATH": str(ROOT)},
        stderr=asyncio.subprocess.PIPE,
    )
    async with within(process, GIVE_UP_SECONDS):
        yield
        process.terminate()
        _, log = await process.communicate()
    assert "Error" not in log.decode()


async def open_shop(place: Place, name: str) -> None:
    metadata = {"name": name, "namespace": place.name, "labels": {"market": "open"}}
    await place.cluster.create(SHOPS, {"metadata": metadata, "spec": {"domain": f"{name}.example"}})
    await place.until(SHOPS, lambda found: "status" in found[name])


async def contents(place: Place) -> dict[tuple[str, str], Any]:
    """Return the identity, owners and content of what the operators write, and of the ReplicaSets, except for the Shop `late`."""
    return {
        (resource.plural, name): (
            one["metadata"]["uid"],
            owners(one),
            one.get("data"),
            one.get("spec"),
        )
        for resource in (CONFIG_MAPS, DEPLOYMENTS, REPLICA_SETS)
        for name, one in (await place.objects(resource)).items()
        if not name.startswith(("kube-root-ca", "late"))
    }


@pytest.mark.parametrize("operator", RELEASES)
async def test_operator_keeps_its_objects_after_an_upgrade(core: Cluster, place: Place, tmp_path: Path, operator):
    """When today's library replaces an earlier release, the operator should change no content and start no rollout,
    accept a new parent, restore what a person edits while it is down, and clean up.
    """
    await core.shell(f"git -C '{ROOT}' archive {RELEASES[operator]} informer eviction | tar -x -C '{tmp_path}'")
    async with running(core, operator, tmp_path):
        for name in ("books", "toys"):
            await open_shop(place, name)
    deployments = await place.objects(DEPLOYMENTS)
    await place.until(REPLICA_SETS, lambda found: len(found) == len(deployments))
    before = await contents(place)

    async with running(core, operator, ROOT):
        await open_shop(place, "late")
        await core.delete(SHOPS, "late", namespace=place.name)
        await place.until(SHOPS, lambda found: "late" not in found)

    assert await contents(place) == before

    async def is_as_before() -> bool:
        return await contents(place) == before

    for (plural, name), (_, _, data, _) in before.items():
        if plural == "configmaps" and not name.endswith("-identity"):
            await core.patch(CONFIG_MAPS, name, {"data": dict.fromkeys(data, "edited")}, namespace=place.name)
    async with running(core, operator, ROOT):
        await wait_until(is_as_before)
        for name in ("books", "toys"):
            await core.delete(SHOPS, name, namespace=place.name)
        await place.until(SHOPS, lambda found: not found)

    left = await place.objects(CONFIG_MAPS)
    assert {name for _, name in before if name.endswith("-record")} <= left.keys()
    assert not any(left[name].get("data") for name in SHARED & left.keys())
    assert not any(name.endswith("-archive") for name in await place.objects(DEPLOYMENTS))


async def fields_and_pods(place: Place, season: str) -> dict[tuple[str, str], str]:
    """Return all that a hand-over must keep, with a placeholder for the one value that the test changes."""
    found = {}
    for resource in (CONFIG_MAPS, DEPLOYMENTS, STATEFUL_SETS, PODS):
        for name, one in (await place.objects(resource)).items():
            metadata = one["metadata"]
            annotations = metadata.get("annotations", {})
            annotations.pop("kube-informer/applied-by", None)  # an upgrade may add it, and a rollback may remove it
            kept = [metadata.get(field) for field in ("uid", "deletionTimestamp", "labels", "ownerReferences")]
            text = json.dumps([*kept, annotations, one.get("data"), one.get("spec")], sort_keys=True)
            found[resource.plural, name] = text.replace(season, "SEASON")
    return found


@pytest.mark.usefixtures("realapi_cluster")
@pytest.mark.parametrize("last", ["rollback", "upgrade"])
@pytest.mark.parametrize(
    "release",
    [
        pytest.param("bcac8368", id="0.10.15", marks=pytest.mark.exhaustive),
        pytest.param("875d6445", id="0.11.1", marks=pytest.mark.exhaustive),
        pytest.param("ebb4334f", id="0.12.0", marks=pytest.mark.exhaustive),
        pytest.param(RELEASE_0_13_2, id="0.13.2"),
    ],
)
async def test_upgrade_and_rollback_lose_no_field_and_restart_no_pod(
    core: Cluster, place: Place, tmp_path: Path, release, last
):
    """When an earlier release and today's library take turns, each should update the objects of the other, keep every
    field and every pod, and be able to clean up.
    """
    await core.shell(f"git -C '{ROOT}' archive {release} informer eviction | tar -x -C '{tmp_path}'")
    libraries = [ROOT, tmp_path] if last == "rollback" else [ROOT, tmp_path, ROOT]
    pool, shops = Pool(core, place.name), ("books", "toys")
    await pool.nodes(1)
    await place.create(CONFIG_MAPS, "notices", data={"user": "kept"})

    async def until_written(season: str) -> None:
        def is_rolled_out(one: Any) -> bool:
            status = one["status"]
            return (status.get("observedGeneration"), status.get("readyReplicas")) == (one["metadata"]["generation"], 2)

        def is_inspected(one: Any) -> bool:
            return one["metadata"]["labels"].get("inspected") == season

        await place.until(SHOPS, lambda found: all(one.get("status") == {"season": season} for one in found.values()))
        await place.until(DEPLOYMENTS, lambda found: all(map(is_inspected, found.values())))
        for resource in (DEPLOYMENTS, STATEFUL_SETS):
            await place.until(resource, lambda found: all(map(is_rolled_out, found.values())))

    async with running(core, "bazaar", tmp_path):
        for name in shops:
            await place.create(SHOPS, name, spec={"season": "season-0", "pod": pool.template("")["spec"]})
        await until_written("season-0")
    await place.patch(DEPLOYMENTS, "books-archive", {"metadata": {"annotations": {"note": "by a person"}}})
    before = await fields_and_pods(place, "season-0")
    assert sum(plural == "pods" for plural, _ in before) == 12

    for turn, library in enumerate(libraries, start=1):
        season = f"season-{turn}"
        async with running(core, "bazaar", library):
            for name in shops:
                await place.patch(SHOPS, name, {"spec": {"season": season}})
            await until_written(season)
        assert await fields_and_pods(place, season) == before

    async with running(core, "bazaar", libraries[-1]):
        for name in shops:
            await place.delete(SHOPS, name)
        await place.until(SHOPS, lambda found: not found)
    left = await place.objects(CONFIG_MAPS)
    assert (left["notices"]["data"], left["stalls"].get("data")) == ({"user": "kept"}, None)
    assert not any(name.endswith(("-record", "-archive")) for name in [*left, *await place.objects(DEPLOYMENTS)])


async def test_mixed_replicas_hand_over_the_lease_while_blocked(core: Cluster, tmp_path: Path):
    """When replicas on 0.13.2 and on today's library share a Lease and block their event loops, it should hand the
    Lease to today's library and back, and no replica should act after its successor has.
    """
    await core.shell(f"git -C '{ROOT}' archive {RELEASE_0_13_2} informer eviction | tar -x -C '{tmp_path}'")
    place = Place(core, await core.namespace())
    await place.create(CONFIG_MAPS, "work")

    async with replica(place, tmp_path, "old", tmp_path) as old:
        await old.until_leading()
        async with replica(place, tmp_path, "new", ROOT) as new:
            await new.until_standing_by(old)
            await old.block()  # 0.13.2 cannot renew the Lease now, so it ends its process.
            await new.until_leading()
            assert old.process.returncode == 1
            assert "this process ends" in old.log()

            async with replica(place, tmp_path, "rollback", tmp_path) as rollback:
                await rollback.until_standing_by(new)
                await new.block()
                await new.stay_blocked(LEASE_DURATION + 1)
                new.process.terminate()
                lease = await core.get(LEASES, "handover", namespace=place.name)
                await place.until(LEASES, lambda found: found["handover"]["spec"] != lease["spec"])
                lease = await core.get(LEASES, "handover", namespace=place.name)
                assert lease["spec"]["holderIdentity"] == "new"  # It was renewed after the signal.

                new.unblock()
                assert await new.process.wait() == 0, new.log()
                await rollback.until_leading()

    leaders = [name for name, _ in itertools.groupby(name for name, _, _ in journal(tmp_path))]
    assert leaders == ["old", "new", "rollback"]
    # An empty holder shows that the Lease was released, and did not merely expire.
    watch = f"{LEASES.path(place.name)}?watch=1&timeoutSeconds=1&resourceVersion={lease['metadata']['resourceVersion']}"
    events = map(json.loads, (await core.kubectl("get", "--raw", watch)).splitlines())
    assert "" in [event["object"]["spec"]["holderIdentity"] for event in events]
