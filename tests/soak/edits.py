"""Run `context.edit` against a second writer on a real control plane, whose API server is killed every two minutes.

Each Widget has a list of three counters. The second writer increments the first counter with a JSON Patch. The operator
copies that value to the other two with concurrent edits, one with a dict and one with a model, and then to the status.
An edit replaces the whole list, so one that started from an outdated state would set another counter back. The `Ledger`
notices that, even if a later write repairs it.

Run it with `nox -s soak -- edits`. The exit code is 1 if a write was lost, a cache differs from the server, memory or
tasks keep growing, or the writers never met.
"""

import argparse
import asyncio
import gc
import json
import logging
import os
import random
import statistics
import sys
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

import aiohttp
from attrs import Factory, define
from kubernetes_asyncio.client import ApiException

from informer import Metadata
from informer.controller import Manager
from tests import controlplane
from tests.real.clusters import JSON_PATCH, cluster_of, wait_until

NAMES = [f"widget-{number}" for number in range(50)]
WRITERS = ("other", "dict", "model")
ROUND_SECONDS = 120
WARM_UP_ROUNDS = 2
ALLOWED_GROWTH = 1.05


@define
class Count:
    name: str
    value: int


@define
class Spec:
    counts: list[Count]


@define
class Widget:
    metadata: Metadata
    spec: Spec


@define
class Ledger:
    """Checks every stored version that the watch delivers, and every version that a writer reads."""

    acknowledged: Counter = Factory(Counter)
    totals: Counter = Factory(Counter)
    failures: list[str] = Factory(list)

    def wrote(self, name, writer, value):
        self.acknowledged[name, writer] = value
        self.totals["patches" if writer == "other" else "edits"] += 1

    def read(self, name, writer, value):
        if value < (written := self.acknowledged[name, writer]):
            self.failures.append(f"{name}: {writer} wrote {written}, and later read {value}")

    def watched(self, old, new):
        for before, after in zip(old["spec"]["counts"], new["spec"]["counts"], strict=True):
            if after["value"] < before["value"] or "undeclared" not in after:
                self.failures.append(f"{new.name}: {before} became {after}")


class Soak:
    def __init__(self, cluster, resource, manager):
        self.cluster = cluster
        self.resource = resource
        self.ledger = Ledger()
        self.rng = random.Random(0)
        self.plain = manager.factory.informer(resource)
        self.typed = manager.factory.informer(resource, namespace="default", model=Widget)
        self.plain.add_handler(on_update=self.ledger.watched)
        manager.controller(self.plain, self.reconcile, workers=4)

    async def reconcile(self, widget, context):
        if is_reconciled(widget):
            return
        target = widget["spec"]["counts"][0]["value"]

        def in_dict(obj):
            self.ledger.read(widget.name, "dict", obj["spec"]["counts"][1]["value"])
            obj["spec"]["counts"][1]["value"] = target
            return obj

        def in_model(obj):
            self.ledger.read(widget.name, "model", obj.spec.counts[2].value)
            obj.spec.counts[2].value = target
            return obj

        def in_status(obj):
            self.ledger.read(widget.name, "status", obj.get("status", {}).get("value", 0))
            return obj | {"status": {"value": target}}

        async def edit(writer, change, **options):
            calls = 0

            def counted(obj):
                nonlocal calls
                calls += 1
                return change(obj)

            await context.edit(self.resource, widget.name, counted, **options)
            self.ledger.wrote(widget.name, writer, target)
            self.ledger.totals["conflicts"] += calls - 1

        async with asyncio.TaskGroup() as group:
            group.create_task(edit("dict", in_dict))
            group.create_task(edit("model", in_model, model=Widget))
        await edit("status", in_status, subresource="status")

    async def increment(self, name):
        path = self.resource.path("default", name)
        value = (await self.cluster.request("GET", path))["spec"]["counts"][0]["value"]
        self.ledger.read(name, "other", value)
        patch = [{"op": "replace", "path": "/spec/counts/0/value", "value": value + 1}]
        await self.cluster.request("PATCH", path, patch, content_type=JSON_PATCH)
        self.ledger.wrote(name, "other", value + 1)

    async def write_for(self, seconds):
        """Write in bursts, so that the later writes of a burst race with the edits that its first write causes."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            name = self.rng.choice(NAMES)
            with suppress(ApiException, aiohttp.ClientError, OSError):  # the server is restarting
                for _ in range(3):
                    await self.increment(name)
                    await asyncio.sleep(self.rng.uniform(0, 0.03))
            await asyncio.sleep(self.rng.uniform(0, 1.5))

    async def has_settled(self):
        """Return whether every Widget is reconciled, and both caches equal the server."""
        await asyncio.sleep(1)
        items = (await self.cluster.request("GET", self.resource.path("default")))["items"]
        stored = {item["metadata"]["name"]: item for item in items}
        counts = {
            name: [Count(count["name"], count["value"]) for count in item["spec"]["counts"]]
            for name, item in stored.items()
        }
        return (
            all(map(is_reconciled, items))
            and stored == {obj.name: json.loads(obj.raw) for obj in self.plain.lister.list()}
            and counts == {obj.metadata.name: obj.spec.counts for obj in self.typed.lister.list()}
        )

    async def run_round(self, restart):
        writing = asyncio.create_task(self.write_for(ROUND_SECONDS))
        await asyncio.sleep(self.rng.uniform(10, 40))
        # Kill the server while the edits that follow this write are in flight.
        await self.increment("last-before-the-kill")
        await asyncio.sleep(self.rng.uniform(0, 0.03))
        await asyncio.to_thread(restart)
        await writing
        await self.cluster.served(self.resource)
        try:
            await wait_until(self.has_settled)
        except TimeoutError:
            self.ledger.failures.append("a Widget was not reconciled, or a cache differs from the server")


def is_reconciled(widget):
    return {count["value"] for count in widget["spec"]["counts"]} == {widget.get("status", {}).get("value")}


def measure():
    gc.collect()
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return {
        "RSS kB": pages * os.sysconf("SC_PAGE_SIZE") // 1024,
        "blocks": sys.getallocatedblocks(),
        "tasks": len(asyncio.all_tasks()),
    }


def growth(samples):
    """Compare the last third of the samples with the first third."""
    third = max(1, len(samples) // 3)
    for name in samples[0]:
        first = statistics.median(sample[name] for sample in samples[:third])
        last = statistics.median(sample[name] for sample in samples[-third:])
        if last > first * ALLOWED_GROWTH:
            yield f"{name} grew from {first} to {last}"


async def run(kubeconfig, restart, rounds):
    async with cluster_of(kubeconfig, core=True, package="kubernetes_asyncio") as cluster:
        resource = await cluster.widgets()
        spec = {"counts": [{"name": writer, "value": 0, "undeclared": True} for writer in WRITERS]}
        for name in (*NAMES, "last-before-the-kill"):
            await cluster.create(resource, {"metadata": {"name": name, "namespace": "default"}, "spec": spec})
        samples = []
        manager = Manager("soak", api=cluster.client, leader_election=False, port=None, handle_signals=False)
        async with manager, asyncio.TaskGroup() as group:
            soak = Soak(cluster, resource, manager)
            group.create_task(manager.run())
            for number in range(1, rounds + 1):
                await soak.run_round(restart)
                samples.append(measure())
                print(f"restart {number}: {samples[-1] | soak.ledger.totals}", flush=True)
            await manager.stop()
    failures = [*soak.ledger.failures, *growth(samples[WARM_UP_ROUNDS:])]
    if not soak.ledger.totals["conflicts"]:
        failures.append("no edit met a conflict, so the run shows nothing")
    return failures


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--minutes", type=int, default=30)
    rounds = parser.parse_args().minutes * 60 // ROUND_SECONDS
    if rounds < WARM_UP_ROUNDS + 2:
        parser.error(f"--minutes must be at least {(WARM_UP_ROUNDS + 2) * ROUND_SECONDS // 60}")
    logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s")
    with controlplane.scratch_directory() as directory, controlplane.reserved_ports() as port:

        def restart():
            controlplane.stop(directory, ["apiserver"])
            controlplane.start(directory, port=port)

        failures = asyncio.run(run(controlplane.start(directory, port=port), restart, rounds))
    print("\n".join(failures) or "No write was lost, the caches equal the server, and memory is flat.")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
