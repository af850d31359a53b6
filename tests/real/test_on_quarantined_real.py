"""What the owner of an invalid object sees with kubectl, if the operator is the one in docs/degraded-mode.md."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from kubernetes_asyncio.client import ApiException
from prometheus_client import CollectorRegistry

from informer import InformerOptions, Resource, checks
from informer.controller import LeaderElector, Manager
from tests.docs.pages import program
from tests.real.clusters import CRDS, Cluster, wait_until
from tests.real.test_informer_real import node_pool

pytestmark = pytest.mark.real

FINALIZER = "example.test/machines"
MISSING_UNIT = "spec.nodeDrainTimeout is invalid: not a duration: missing unit (expected: a duration such as 10m)"


@pytest.fixture(autouse=True)
def _look_often(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("informer.controller._writes.events._LOOK_EVERY", 0.5)


class Replica:
    """The page's two functions in a `Manager` with leader election and a finalizer."""

    def __init__(self) -> None:
        self.registry = CollectorRegistry()
        self.reported: list[str] = []
        self.finalized: list[str] = []

    @asynccontextmanager
    async def running(self, cluster: Cluster, resource: Resource, namespace: str) -> AsyncIterator[Replica]:
        names = program("degraded-mode", "show_problems")

        async def report(entry: Any, context: Any) -> None:
            await names["report"](entry, context)
            self.reported.append(entry.name)

        async def finalize(pool: Any, _context: Any) -> None:
            self.finalized.append(pool.name)

        self.manager = Manager(
            "pools",
            api=cluster.client,
            leader_election=LeaderElector(cluster.client, "pools", namespace=namespace),
            port=None,
            handle_signals=False,
            options=InformerOptions(registry=self.registry),
        )
        await self.manager.start()
        try:
            check = checks.duration("spec.nodeDrainTimeout")
            pools = self.manager.factory.informer(resource, namespace=namespace, checks=[check])
            self.manager.controller(pools, names["reconcile"]).on_quarantined(report).finalizer(FINALIZER, finalize)
            yield self
        finally:
            await self.manager.stop()

    def total(self, metric: str, **labels: str) -> float:
        samples = [sample for family in self.registry.collect() for sample in family.samples if sample.name == metric]
        return sum(sample.value for sample in samples if labels.items() <= sample.labels.items())


async def until(condition: Any) -> None:
    async def ask() -> bool:
        return bool(condition())

    await wait_until(ask)


async def test_owner_sees_the_problem_and_the_recovery_across_a_failover(core: Cluster) -> None:
    """When a NodePool is broken, edited wrongly after a failover and then repaired, kubectl should show each state in
    its table and its Events. A NodePool that is deleted while it is invalid should be finalized, and get no `Readable`.
    """
    resource, namespace = await core.nodepools(), await core.namespace()
    await core.discovered(resource)
    kind = f"{resource.plural}.{resource.group}"

    async def set_timeout(name: str, value: str) -> None:
        await core.patch(resource, name, {"spec": {"nodeDrainTimeout": value}}, namespace=namespace)

    async def ready(name: str, generation: int) -> dict[str, Any]:
        """Wait until the condition has observed a generation, and return it."""
        conditions = []

        async def is_observed() -> bool:
            pool = await core.get(resource, name, namespace=namespace)
            conditions[:] = pool.get("status", {}).get("conditions", [])
            return [one["observedGeneration"] for one in conditions] == [generation]

        await wait_until(is_observed)
        return conditions[0]

    async def row(name: str) -> str:
        table = await core.kubectl("get", kind, "-n", namespace)
        print(table)
        return next(line for line in table.splitlines() if line.startswith(f"{name} "))

    async def described_with(name: str, text: str) -> list[str]:
        """Wait until `kubectl describe` shows an Event with a text, and return the type and reason of all Events."""
        events = []

        async def has_text() -> bool:
            events[:] = (
                (await core.kubectl("describe", kind, name, "-n", namespace)).partition("Events:")[2].split("\n")
            )
            return any(text in line for line in events)

        await wait_until(has_text)
        print(*events, sep="\n")
        return [" ".join(line.split()[:2]) for line in events[3:] if line]

    for name in ("pool-a", "pool-b"):
        await core.create(resource, node_pool(name, namespace, nodeDrainTimeout="10m"))
    async with Replica().running(core, resource, namespace) as first:
        assert [(await ready(name, 1))["status"] for name in ("pool-a", "pool-b")] == ["True", "True"]
        async with Replica().running(core, resource, namespace) as second:
            await set_timeout("pool-a", "1")
            broken = await ready("pool-a", 2)
            assert broken["status"] == "False"
            assert (await row("pool-a")).endswith(MISSING_UNIT)
            assert await described_with("pool-a", MISSING_UNIT) == ["Warning Unreadable"]
            assert second.reported == []

            await first.manager.stop()
            await until(lambda: second.reported == ["pool-a"])
            assert second.total("informer_writes_total", outcome="skipped") > 0
            assert second.total("informer_writes_total", outcome="sent") == 0

            await core.patch(resource, "pool-a", {"spec": {"replicas": 3}}, namespace=namespace)
            assert await ready("pool-a", 3) == broken | {"observedGeneration": 3}
            await set_timeout("pool-a", "1d")
            await set_timeout("pool-b", "1")
            assert (await ready("pool-a", 4))["lastTransitionTime"] == broken["lastTransitionTime"]
            await ready("pool-b", 2)
            assert "unknown unit; units are ns, us, ms, s, m, h" in await row("pool-a")
            await described_with("pool-a", "unknown unit")
            await described_with("pool-b", MISSING_UNIT)

            await core.kubectl("delete", kind, "pool-b", "-n", namespace)
            await asyncio.sleep(1)  # kubectl sorts Events by a timestamp in whole seconds
            await set_timeout("pool-a", "24h")
            assert (await ready("pool-a", 5))["status"] == "True"
            assert "invalid" not in await row("pool-a")
            assert await described_with("pool-a", "Readable") == [*["Warning Unreadable"] * 2, "Normal Readable"]
            assert (second.finalized, second.reported.count("pool-b")) == (["pool-b"], 1)
            selector = "--field-selector=involvedObject.name=pool-b"
            assert "Readable" not in await core.kubectl("get", "events", selector, "-n", namespace)
            await core.kubectl("delete", kind, "pool-a", "-n", namespace)


FIELD = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/nodeDrainTimeout"
RULES = "x-kubernetes-validations"


@pytest.mark.parametrize(
    ("path", "value", "blocks_status"),
    [
        (f"{FIELD}/pattern", "^[0-9]+[smh]$", False),
        (f"{FIELD}/{RULES}", [{"rule": "self.endsWith('m')"}], False),
        (f"{FIELD}/{RULES}", [{"rule": "duration(self) >= duration('0s')"}], True),
        (f"/spec/versions/0/schema/openAPIV3Schema/{RULES}", [{"rule": "self.spec.nodeDrainTimeout != '1'"}], True),
    ],
    ids=["pattern", "false rule", "rule that cannot evaluate", "rule at the root"],
)
async def test_stricter_crd_lets_the_status_through_or_causes_an_ordinary_failure(
    core: Cluster, path: str, value: object, blocks_status: bool, caplog: pytest.LogCaptureFixture
) -> None:
    """When the CRD has come to reject a stored value, the status should be written if the server ratchets that rule.
    Otherwise the key should fail with 422, and succeed once the rule has been removed.
    """
    field = {"type": "string", "maxLength": 20}
    resource = await core.widgets(schema={"type": "object", "properties": {"nodeDrainTimeout": field}})
    namespace, crd = await core.namespace(), f"{resource.plural}.{resource.group}"
    invalid = {"metadata": {"name": "a", "namespace": namespace}, "spec": {"nodeDrainTimeout": "1"}}
    await core.create(resource, invalid)

    async def patch_crd(**operation: object) -> None:
        await core.kubectl("patch", CRDS.plural, crd, "--type=json", "-p", json.dumps([{"path": path, **operation}]))

    async def is_enforced() -> bool:
        probe = invalid | {"apiVersion": resource.api_version, "kind": "Widget", "metadata": {"name": "probe"}}
        try:
            await core.request("POST", f"{resource.path(namespace)}?dryRun=All", probe)
        except ApiException as error:
            return bool(error.status == 422)
        return False

    await patch_crd(op="add", value=value)
    await wait_until(is_enforced)
    async with Replica().running(core, resource, namespace) as replica:
        if blocks_status:
            await until(lambda: replica.total("informer_failing_keys") == 1)
            assert "422" in caplog.text
            assert "status" not in await core.get(resource, "a", namespace=namespace)
            await patch_crd(op="remove")
        await until(lambda: replica.reported == ["a"])
        await until(lambda: replica.total("informer_failing_keys") == 0)
    (ready,) = (await core.get(resource, "a", namespace=namespace))["status"]["conditions"]
    assert ready["message"] == MISSING_UNIT
