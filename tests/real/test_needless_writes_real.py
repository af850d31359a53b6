"""No-op write detection and rewritten `managedFields`, verified on a real API server."""

import asyncio
import copy
import json
import os
import random
from collections import Counter
from typing import Any

import pytest
from attrs import evolve

from informer import ApiError, KubeObject, Resource
from informer.controller._writes.noop.server_side_apply import matches_body
from tests.controller.operating import CONFIG_MAPS
from tests.controller.writes.judge import APPLY, Judge
from tests.real.clusters import CRDS, GIVE_UP_SECONDS, MERGE, Cluster, wait_until
from tests.real.shop import DEPLOYMENTS, SERVICES
from tests.real.writing import OWNERS, during_a_run
from tests.sending import request

pytestmark = [pytest.mark.real, pytest.mark.one_client]

EXAMPLES = int(os.environ.get("INFORMER_FAULT_EXAMPLES", "0"))
AUTOSCALERS = Resource("autoscaling", "v2", "horizontalpodautoscalers", kind="HorizontalPodAutoscaler")


@pytest.mark.parametrize("seed", range(2, 2 + (EXAMPLES or 5)))
async def test_skipping_no_op_writes_does_not_change_the_result(core: Cluster, seed):
    """When an operator's writes are interleaved with other writers and restarts, skipping the writes that it predicts
    to be no-ops should give the same objects as sending every write.
    """
    widgets = await core.widgets()
    judge = Judge(core.client, widgets, [await core.namespace(), await core.namespace()], seed)
    await judge.play(50)
    assert judge.counts["sent"] > judge.counts["refused"]


CONTAINER = {
    "name": "web",
    "image": "web:1",
    "args": ["a", "b"],
    "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "$(A)"}],
    "ports": [{"containerPort": 53, "protocol": "TCP"}, {"containerPort": 53, "protocol": "UDP"}],
    "resources": {"limits": {"cpu": "500m"}},
}
POD = {"containers": [CONTAINER, {"name": "log", "image": "log:1"}], "nodeSelector": {"a": "b", "c": "d"}}
# A body, and what another manager applies beside it.
BODIES = {
    DEPLOYMENTS: (
        {
            "metadata": {"labels": {"a": "b"}},
            "spec": {
                "replicas": 0,
                "paused": True,
                "selector": {"matchLabels": {"a": "b"}},
                "template": {"metadata": {"labels": {"a": "b", "c": "d"}}, "spec": POD},
            },
        },
        {"spec": {"template": {"spec": {"containers": [{"name": "web", "env": [{"name": "C", "value": "3"}]}]}}}},
    ),
    SERVICES: (
        {
            "metadata": {"annotations": {"a": "b"}},
            "spec": {
                "selector": {"a": "b"},
                "ports": [{"port": port, "name": f"p{port}", "protocol": "TCP"} for port in (80, 81)],
            },
        },
        {"metadata": {"annotations": {"a": "b", "c": "d"}}},
    ),
    CONFIG_MAPS: ({"metadata": {"labels": {}}, "data": {"a": "1", "b": ""}}, {"metadata": {"labels": {"a": "b"}}}),
    None: (
        {"metadata": {}, "spec": {"on": True, "size": 1, "list": [1, {"a": 2}], "map": {"a": {"b": "c"}}, "empty": {}}},
        {"spec": {"size": 1, "other": 2}},
    ),
}


def places(value: Any, above: tuple[Any, ...] = ()):
    members = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for step, inner in members:
        yield (*above, step)
        yield from places(inner, (*above, step))


def at(value: Any, place) -> Any:
    for step in place:
        value = value[step]
    return value


def mutations(body: Any, stored: Any):
    """Yield the body with each value removed, emptied and changed, and with each further value that the object has."""
    for *above, last in (place for place in places(body) if place != ("metadata",)):
        value = at(body, (*above, last))
        changed = {list: lambda: value[::-1], dict: lambda: value | {"x": "y"}, bool: lambda: int(value)}  # noqa: B023
        for new in (..., None, type(value)(), changed.get(type(value), lambda: value + type(value)(1))()):  # noqa: B023
            mutated = copy.deepcopy(body)
            at(mutated, above)[last] = new
            if new is ...:
                del at(mutated, above)[last]
            yield mutated
    known = set(places(body))
    for *above, last in places({name: stored.get(name) for name in body}):
        is_new = (*above, last) not in known and tuple(above) in known and above != ["metadata"]
        if is_new and isinstance(last, str) and isinstance(at(body, above), dict):
            mutated = copy.deepcopy(body)
            at(mutated, above)[last] = at(stored, (*above, last))
            yield mutated


@pytest.mark.parametrize("resource", BODIES, ids=lambda one: one.kind if one else "Widget")
async def test_predicted_no_op_apply_changes_nothing_on_the_server(cluster: Cluster, resource):
    """When the library predicts that a server-side apply is a no-op, a real API server should agree: sent with
    `dryRun=All`, the apply changes neither the object nor its field ownership.
    """
    body, theirs = BODIES[resource]
    if resource is None or not cluster.serves_core:
        body, theirs = BODIES[None] if resource is None else ({"metadata": {}, "spec": body}, {"spec": theirs})
        resource = await cluster.widgets()
    path, verdicts = resource.path(await cluster.namespace(), "x"), Counter()

    def named(body):
        head = {"apiVersion": resource.api_version, "kind": resource.kind}
        return head | body | {"metadata": body.get("metadata", {}) | {"name": "x"}}

    async def apply(body, manager="ours", **query):
        query |= {"fieldManager": manager, "force": "true"}
        text = json.dumps(named(body)).encode()
        answer = await request(cluster.client, "PATCH", path, body=text, content_type=APPLY, query=query, timeout=60)
        return json.loads(answer)

    def content(obj):
        """Without what the controller of Deployments writes meanwhile."""
        metadata = obj["metadata"]
        applied = {one["manager"]: one["fieldsV1"] for one in metadata["managedFields"] if one["operation"] == "Apply"}
        annotations = {k: v for k, v in metadata.get("annotations", {}).items() if not k.startswith("deployment.")}
        return obj.get("spec"), obj.get("data"), metadata.get("labels"), annotations, applied

    def holds(stored, body):
        return matches_body(KubeObject.parse(json.dumps(stored).encode()), "ours", resource.api_version, named(body))

    async def judge(stored):
        for mutated in (body, *mutations(body, stored)):
            verdicts[holds(stored, mutated)] += 1
            if holds(stored, mutated):
                assert content(await apply(mutated, dryRun="All")) == content(stored), mutated

    alone = await apply(body)
    assert holds(alone, body) or resource == CONFIG_MAPS  # an empty map is not stored, which leaves a doubt
    await judge(alone)
    await judge(await apply(theirs, "theirs"))
    others = [*mutations(body, alone)]
    for earlier in random.Random(1).sample(others, min(len(others), EXAMPLES or 6)):
        try:
            await judge(await apply(earlier))
        except ApiError as error:
            assert error.status in {400, 422, 500}
    assert verdicts[False] > verdicts[True]


@pytest.fixture
async def namespace(core: Cluster) -> str:
    name = await core.namespace()
    await core.create(OWNERS, {"metadata": {"name": "a", "namespace": name}, "spec": {}})
    return name


async def test_rejected_apply_takes_no_fields(core: Cluster, namespace):
    """When the server rejects an apply that would take over another field manager's fields (`take_fields_of`), that
    manager should keep them. A later ordinary apply should therefore not delete those fields.
    """
    made = {"metadata": {"name": "c"}, "data": {"mine": "1"}}
    await core.request("POST", f"{CONFIG_MAPS.path(namespace)}?fieldManager=person", made)
    async with during_a_run(core.client, OWNERS, namespace) as (context, _):
        with pytest.raises(ApiError, match="422"):
            await context.apply(CONFIG_MAPS, made | {"data": {"no key": "1"}}, adopt=True, take_fields_of=["person"])
        found = await context.apply(CONFIG_MAPS, made | {"data": {"a": "1"}}, adopt=True)
    assert found["data"] == {"mine": "1", "a": "1"}


async def test_apply_removes_an_old_managers_fields_across_api_versions(core: Cluster, namespace, caplog):
    """When the field manager "old" set an HPA's `behavior` through autoscaling/v2, `context.apply(...,
    take_fields_of=["old"])` should remove that field, even though the applied manifest uses autoscaling/v1.
    """
    spec = {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "x"}, "maxReplicas": 3}
    old_version = evolve(AUTOSCALERS, version="v1")

    async def take(context, name, theirs, ours, **more):
        body = {"metadata": {"name": name}, "spec": spec}
        await context.apply(ours, body)
        patch = {"metadata": {"labels": {"a": "b"}}, "spec": more}
        await core.request("PATCH", f"{theirs.path(namespace, name)}?fieldManager=old", patch, content_type=MERGE)
        for _ in range(2):
            version = (await core.get(ours, name, namespace=namespace))["metadata"]["resourceVersion"]
            await manager.factory.informer(ours, namespace=namespace).wait_for_version(version, timeout=GIVE_UP_SECONDS)
            sent = len(context._reconcile.writes)
            await context.apply(ours, body, take_fields_of=["old"])
        assert len(context._reconcile.writes) == sent
        found = await core.get(theirs, name, namespace=namespace)
        assert ("labels" in found["metadata"], len(found["metadata"]["ownerReferences"])) == (False, 1)
        entries = [one for one in found["metadata"]["managedFields"] if one["manager"] == "old"]
        return found["spec"], [(one["apiVersion"], one["fieldsV1"]) for one in entries]

    async with during_a_run(core.client, OWNERS, namespace, AUTOSCALERS, old_version) as (context, manager):
        found, left = await take(
            context, "goes", AUTOSCALERS, old_version, behavior={"scaleUp": {"selectPolicy": "Min"}}
        )
        assert (found.get("behavior"), left, caplog.text) == (None, [], "")
        # In `metrics`, it has a default. The server never removes such a field across versions.
        found, left = await take(context, "stays", old_version, AUTOSCALERS, targetCPUUtilizationPercentage=33)
        assert left == [("autoscaling/v1", {"f:spec": {"f:targetCPUUtilizationPercentage": {}}})]
        assert "in spite of take_fields_of" in caplog.text


async def test_apply_succeeds_if_managed_fields_name_a_removed_version(cluster: Cluster, caplog):
    """When an object has a managedFields entry for an API version that was removed from the CRD, `context.apply` should
    succeed and keep that entry's fields. A plain server-side apply gets a 500.
    """
    widgets, namespace = await cluster.widgets(), await cluster.namespace()
    name, old = f"widgets.{widgets.group}", Resource(widgets.group, "v1alpha1", "widgets", kind="Widget")
    older = evolve(old, version="v1alpha0")
    (current,) = (await cluster.get(CRDS, name))["spec"]["versions"]
    versions = [current | {"name": one.version, "storage": False} for one in (old, older)]
    await cluster.patch(CRDS, name, {"spec": {"versions": [current, *versions]}})
    await cluster.served(old)
    await cluster.create(widgets, {"metadata": {"name": "w", "namespace": namespace}, "spec": {"a": 1}})
    await cluster.served(older)
    await cluster.patch(older, "w", {"spec": {"c": 3}}, namespace=namespace)
    await cluster.patch(old, "w", {"metadata": {"labels": {"a": "b"}}}, namespace=namespace)
    await cluster.patch(CRDS, name, {"spec": {"versions": [current]}})
    body = {"apiVersion": widgets.api_version, "kind": "Widget", "metadata": {"name": "w"}, "spec": {"b": 2}}

    async def is_broken() -> bool:
        options = {"content_type": APPLY, "query": {"fieldManager": "x", "dryRun": "All"}, "timeout": GIVE_UP_SECONDS}
        try:
            await request(
                cluster.client, "PATCH", widgets.path(namespace, "w"), body=json.dumps(body).encode(), **options
            )
        except ApiError as error:
            return error.status == 500
        return False

    async def is_forgotten() -> bool:
        return len((await cluster.request("GET", f"/apis/{widgets.group}"))["versions"]) == 1

    async with asyncio.timeout(GIVE_UP_SECONDS):
        await wait_until(is_broken)
        await wait_until(is_forgotten)
    async with during_a_run(cluster.client, widgets, namespace) as (context, _):
        found = await context.apply(widgets, body)
    assert (found["spec"], found.metadata.labels) == ({"a": 1, "b": 2, "c": 3}, {"a": "b"})
    assert "f:labels" in json.dumps(found["metadata"]["managedFields"])
    assert "which the server no longer has" in caplog.text


async def test_scale_and_status_of_another_object_can_be_patched(core: Cluster, namespace):
    """When a reconcile function calls `context.patch_object` on a Deployment's scale and status subresources, both
    patches should succeed, whether or not the operator has an informer for Deployments.
    """
    body = BODIES[DEPLOYMENTS][0]
    await core.create(DEPLOYMENTS, body | {"metadata": {"name": "d", "namespace": namespace}})
    for number, cached in enumerate([(), (DEPLOYMENTS,)], start=1):
        async with during_a_run(core.client, OWNERS, namespace, *cached) as (context, _):
            await context.patch_object(DEPLOYMENTS, "d", {"spec": {"replicas": number}}, subresource="scale")
            status = {"status": {"collisionCount": number}}
            found = await context.patch_object(DEPLOYMENTS, "d", status, subresource="status")
            assert (found["spec"]["replicas"], found["status"]["collisionCount"]) == (number, number)
