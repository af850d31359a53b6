"""Models on a real cluster: the clients' classes, quantities, fix commands, and what a typed operator writes."""

import asyncio
import importlib
import json
import random
from collections import Counter
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Literal

import attrs
import pytest
from kubernetes_asyncio.client import ApiException
from prometheus_client import CollectorRegistry

from informer import ApiListerWatcher, Duration, InformerFactory, InformerOptions, Metadata, Quantity, Resource, scan
from informer.controller import Context, Manager
from tests.models.reading import REQUIRED, each_library, make
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, wait_until
from tests.real.draining import Pool

pytestmark = pytest.mark.real

QUANTITIES = json.loads((Path(__file__).parents[1] / "data/server_formats.json").read_text())["quantity"]
DEPLOYMENTS = Resource.parse("deployments.v1.apps")


async def built_in_kinds(cluster: Cluster) -> dict[Resource, bool]:
    """Each kind of Kubernetes' own that can be listed, and whether it can be watched."""
    own = "labelSelector=kube-aggregator.kubernetes.io/automanaged=onstart"  # the groups of CRDs have `true`
    kinds = {Resource("apiregistration.k8s.io", "v1", "apiservices", kind="APIService", namespaced=False): True}
    for service in (await cluster.request("GET", f"/apis/apiregistration.k8s.io/v1/apiservices?{own}"))["items"]:
        name = "{group}/{version}".format_map({"group": ""} | service["spec"]).lstrip("/")
        group, _, version = name.rpartition("/")
        for one in (await cluster.request("GET", f"/apis/{name}" if group else "/api/v1"))["resources"]:
            if "list" in one["verbs"] and "/" not in one["name"]:
                resource = Resource(group, version, one["name"], kind=one["kind"], namespaced=one["namespaced"])
                kinds[resource] = "watch" in one["verbs"]
    return kinds


def class_of(client: Any, resource: Resource) -> type:
    name = f"{resource.version.title()}{resource.kind}"
    return getattr(client, f"{(resource.group or 'core').partition('.')[0].title()}{name}", None) or getattr(
        client, name
    )


async def workloads(pool: Pool) -> None:
    """Running pods of each kind of owner, and objects of many other kinds."""
    await pool.nodes(2)
    await pool.app("web", 2)
    await pool.budget("web", 1)
    await pool.cluster.widgets(schema={"type": "object", "properties": {"size": {"type": "integer", "maximum": 5}}})

    def running(app: str, **spec: Any) -> dict[str, Any]:
        template = pool.template(app)
        template["spec"]["containers"][0] |= {
            "ports": [{"containerPort": 80}],
            "resources": {"limits": {"cpu": "10m", "memory": "1Mi"}},
            "readinessProbe": {"httpGet": {"port": "http"}},
            "livenessProbe": {"tcpSocket": {"port": 80}},
        }
        return {"selector": {"matchLabels": {"app": app}}, "template": template, **spec}

    job = {"template": pool.template("job", restartPolicy="Never")}
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "it"}
    backend = {"service": {"name": "it", "port": {"number": 80}}}
    for name, spec in {
        "deployments.v1.apps": running("shop"),
        "statefulsets.v1.apps": running("db", serviceName="it"),
        "daemonsets.v1.apps": running("agent"),
        "jobs.v1.batch": job,
        "cronjobs.v1.batch": {"schedule": "0 0 1 1 *", "jobTemplate": {"spec": job}},
        "services.v1": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": "http"}]},
        "horizontalpodautoscalers.v2.autoscaling": {"scaleTargetRef": target, "maxReplicas": 2},
        "ingresses.v1.networking.k8s.io": {"defaultBackend": backend},
        "networkpolicies.v1.networking.k8s.io": {"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]},
        "persistentvolumeclaims.v1": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        "resourcequotas.v1": {"hard": {"services": 5}},
        "limitranges.v1": {"limits": [{"type": "PersistentVolumeClaim", "max": {"storage": "2Gi"}}]},
    }.items():
        metadata = {"name": "it", "namespace": pool.namespace}
        await pool.cluster.create(Resource.parse(name), {"metadata": metadata, "spec": spec})
    secret = {"metadata": {"name": "it", "namespace": pool.namespace}, "stringData": {"a": "b"}}
    await pool.cluster.create(Resource.parse("secrets.v1"), secret)
    await pool.status(DEPLOYMENTS, "it", readyReplicas=1)


@pytest.mark.usefixtures("realapi_cluster")
async def test_built_in_kinds_decode_as_in_the_client(core: Cluster) -> None:
    """When an informer decodes each built-in kind into the Kubernetes client's model class, such as `V1Pod`, it should
    treat no object as invalid, and return objects equal to those that the client deserializes.
    """
    pool = Pool(core, await core.namespace())
    await workloads(pool)
    client, kinds = importlib.import_module(f"{core.package}.client"), await built_in_kinds(core)
    equal, only_ours = Counter[str](), Counter[str]()

    def by_client(model: Any, raw: bytes) -> Any:
        if core.package == "kubernetes.aio":
            return model.from_json(raw)
        return core.client.deserialize(SimpleNamespace(data=raw), model.__name__)

    for resource, watchable in kinds.items():
        model = class_of(client, resource)
        if not watchable:
            assert (await scan(ApiListerWatcher(core.client, resource), model=model)).bad == ()
            continue
        async with InformerFactory(core.client) as factory:
            informer = factory.informer(resource, model=model)
            await factory.wait_for_sync(timeout=GIVE_UP_SECONDS)
            assert [entry.summary for entry in informer.lister.withheld()] == [], resource
            # Other tests may fill the cluster, and the client takes a millisecond for an object.
            for key in sorted(informer.lister, key=lambda key: not key.startswith(pool.namespace))[:200]:
                try:
                    own = by_client(model, informer._runtime.stored[key].raw)
                except ValueError:  # a field that its class calls required
                    only_ours[model.__name__] += 1
                else:
                    assert informer.lister[key] == own, (resource, key)
                    equal[model.__name__] += 1
    print(f"{len(kinds)} kinds; equal: {equal.total()} of {len(equal)} kinds; only here: {dict(only_ours)}")
    assert len(kinds) > 55
    assert len(equal) > 35
    assert only_ours["EventsV1Event"]


@pytest.mark.one_client
async def test_quantity_parsing_and_formatting_match_the_server(core: Cluster) -> None:
    """When the server normalizes or rejects a quantity, `Quantity` should do the same."""
    path = f"{Resource.parse('podtemplates.v1').path(await core.namespace())}?dryRun=All"

    async def stored(texts: list[str]) -> list[str]:
        volumes = [{"name": f"v{n}", "emptyDir": {"sizeLimit": text}} for n, text in enumerate(texts)]
        template = {"spec": {"containers": [{"name": "c", "image": "none"}], "volumes": volumes}}
        answer = await core.request("POST", path, {"metadata": {"name": "it"}, "template": template})
        return [volume["emptyDir"]["sizeLimit"] for volume in answer["template"]["spec"]["volumes"]]

    rng = random.Random(0)
    suffixes = ["", *"numkMGTPE", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei", "e3", "E-2", "e-11", "e7"]
    numbers = [
        f"{rng.choice([1, 1000, 1024]) * rng.randrange(2000)}{rng.choice(['', '.5', '.125', '.0001'])}"
        for _ in range(600)
    ]
    texts = [f"0{number}{rng.choice(suffixes)}" for number in numbers] + QUANTITIES["accepted"]
    # A size cannot be negative. From 1000E on, Go writes a wrong text: it has no suffix, and leaves it out.
    texts = [text for text in texts if 0 <= Quantity(text) < 10**21]
    answers = dict(zip(texts, await stored(texts), strict=True))
    rewritten = {
        text: answer for text, answer in answers.items() if answer != text.strip()
    }  # it keeps some as they came
    assert {text: str(Quantity(text)) for text in rewritten} == rewritten
    assert all(Quantity(answer) == Quantity(text) for text, answer in answers.items())
    assert len(rewritten) > 500
    for text in rng.sample(QUANTITIES["refused"], 30):
        with pytest.raises(ValueError, match="not a quantity"):
            Quantity(text)
        with pytest.raises(ApiException, match="400"):
            await stored([text])


@each_library
@pytest.mark.one_client
async def test_fix_commands_work_with_every_model_library(core: Cluster, library: str) -> None:
    """When an object does not decode into the user's class, the informer should suggest a kubectl command that fixes
    the object, and deliver the object after that command has run. This should hold for each supported class library,
    such as attrs or pydantic.
    """
    group = make(library, max_surge=(int | str, 0), mode=(Literal["A", "B"], REQUIRED))
    spec = make(
        library,
        drain_timeout=(Duration, REQUIRED),
        groups=(list[group], REQUIRED),
        limits=(dict[str, Quantity], REQUIRED),
        replicas=(int, REQUIRED),
        zone=(str, REQUIRED),
    )
    widgets, namespace = await core.widgets(), await core.namespace()
    bad = {"drainTimeout": "1", "groups": [{"maxSurge": True, "mode": "a"}], "limits": {"a.test/b": "1GB"}, "zone": 5}
    await core.create(widgets, {"metadata": {"name": "it", "namespace": namespace}, "spec": bad})
    await core.discovered(widgets)
    right = {"drainTimeout": "10m", "maxSurge": "2", "mode": "A", "a.test/b": "1Gi", "replicas": "3", "zone": "5"}
    async with InformerFactory(core.client) as factory:
        informer = factory.informer(widgets, model=make(library, spec=(spec, REQUIRED)))
        await factory.wait_for_sync(timeout=GIVE_UP_SECONDS)
        (entry,) = informer.lister.withheld()
        values = [f"VALUE{n}={right[problem.path[-1]]}" for n, problem in enumerate(entry.problems, 1)]
        await core.shell("; ".join([*values, *entry.fix_commands()]))
        found = (await informer.wait_until(entry.key, bool, timeout=GIVE_UP_SECONDS)).spec
    assert (found.drain_timeout, found.limits) == (timedelta(minutes=10), {"a.test/b": 2**30})
    assert (found.groups[0].max_surge, found.groups[0].mode, found.replicas, found.zone) == (2, "A", 3, "5")


@attrs.frozen
class Spec:
    memory: Quantity
    drain_timeout: timedelta


@attrs.frozen
class Widget:
    metadata: Metadata
    spec: Spec


async def test_typed_operator_writes_computed_quantities_and_durations(core: Cluster) -> None:
    """When a reconciler does arithmetic on quantities and durations and writes the results, they should be stored in
    Kubernetes notation: half of `1Gi` as `512Mi`, and nine times `10m` as `1h30m0s`.
    """
    client, widgets, namespace = (
        importlib.import_module(f"{core.package}.client"),
        await core.widgets(),
        await core.namespace(),
    )
    quotas, key = Resource.parse("resourcequotas.v1"), f"{namespace}/it"

    async def reconcile(widget: Widget, context: Context) -> None:
        quota = client.V1ResourceQuota(metadata=client.V1ObjectMeta(name=widget.metadata.name))
        quota.spec = client.V1ResourceQuotaSpec(hard={"memory": str(widget.spec.memory * 1.5)})
        await context.apply(quotas, quota, adopt=False)
        await context.patch_status({"deadline": widget.spec.drain_timeout * 9, "half": widget.spec.memory / 2})

    async def written() -> bool:
        return "status" in await core.get(widgets, "it", namespace=namespace)

    spec = {"memory": "1Gi", "drainTimeout": "10m"}
    await core.create(widgets, {"metadata": {"name": "it", "namespace": namespace}, "spec": spec})
    options = InformerOptions(registry=CollectorRegistry())
    async with Manager("typed", api=core.client, leader_election=False, port=None, options=options) as manager:
        owned = manager.factory.informer(quotas, namespace=namespace, model=client.V1ResourceQuota)
        manager.controller(manager.factory.informer(widgets, model=Widget), reconcile).owns(owned)
        running = asyncio.create_task(manager.run())
        await wait_until(written)
        first = await owned.wait_until(key, bool, timeout=GIVE_UP_SECONDS)
        await core.delete(quotas, "it", namespace=namespace)
        again = await owned.wait_until(
            key, lambda one: one and one.metadata.uid != first.metadata.uid, timeout=GIVE_UP_SECONDS
        )
        await manager.stop()
        await running
    assert again.spec.hard == {"memory": "1536Mi"}
    assert (await core.get(widgets, "it", namespace=namespace))["status"] == {"deadline": "1h30m0s", "half": "512Mi"}


@each_library
@pytest.mark.one_client
async def test_spec_copied_to_a_child_keeps_its_values(core: Cluster, library: str) -> None:
    """When a reconcile copies a typed spec with `Duration` and `Quantity` fields into a child object, the child should
    be stored with the original strings ("10m0s", "1Gi") and an owner reference.
    """
    spec = make(library, drain_timeout=(Duration, REQUIRED), max_size=(Quantity, REQUIRED), zone=(str | None, None))
    model = make(library, metadata=(Metadata, REQUIRED), spec=(spec, REQUIRED))
    texts = {name: {"type": "string"} for name in ("drainTimeout", "maxSize", "zone")}
    widgets, namespace = await core.widgets(schema={"type": "object", "properties": texts}), await core.namespace()

    async def reconcile(widget: Any, context: Context) -> None:
        if widget.metadata.name == "it":
            await context.apply(widgets, model(metadata=Metadata(name="child"), spec=widget.spec))

    given = {"drainTimeout": "10m0s", "maxSize": "1Gi"}
    await core.create(widgets, {"metadata": {"name": "it", "namespace": namespace}, "spec": given})
    options = InformerOptions(registry=CollectorRegistry())
    async with Manager("typed", api=core.client, leader_election=False, port=None, options=options) as manager:
        informer = manager.factory.informer(widgets, model=model)
        manager.controller(informer, reconcile)
        running = asyncio.create_task(manager.run())
        child = await informer.wait_until(f"{namespace}/child", bool, timeout=GIVE_UP_SECONDS)
        await manager.stop()
        await running
    assert [owner.name for owner in child.metadata.owner_references] == ["it"]
    assert (await core.get(widgets, "child", namespace=namespace))["spec"] == given


async def rewritten(core: Cluster, resource: Resource, model: type, namespace: str, act: Any) -> dict[str, Any]:
    """The object `it` after a function has run for it once."""
    done = asyncio.get_running_loop().create_future()

    async def reconcile(instance: Any, context: Context) -> None:
        if context.object.name == "it" and not done.done():
            try:
                done.set_result(await act(instance, context))
            except Exception as error:
                done.set_exception(error)

    options = InformerOptions(registry=CollectorRegistry())
    async with Manager("typed", api=core.client, leader_election=False, port=None, options=options) as manager:
        manager.controller(manager.factory.informer(resource, namespace=namespace, model=model), reconcile)
        running = asyncio.create_task(manager.run())
        try:
            await asyncio.wait_for(done, GIVE_UP_SECONDS)
        finally:
            await manager.stop()
            await running
    return await core.get(resource, "it", namespace=namespace)


@attrs.define
class LeaseSpec:
    acquire_time: datetime
    renew_time: datetime | None = None


@attrs.define
class Lease:
    metadata: Metadata
    spec: LeaseSpec


@pytest.mark.parametrize("call", ["edit", "apply"])
@pytest.mark.parametrize("own_class", [False, True])
async def test_writing_a_model_back_changes_only_the_modified_field(core: Cluster, call: str, own_class: bool) -> None:
    """When a reconcile sets `renew_time` on a typed Lease and writes the whole instance back, only that field should
    change. The timestamp should have the six fractional digits that the server requires.
    """
    leases, namespace = Resource.parse("leases.v1.coordination.k8s.io"), await core.namespace()
    parent = await core.create(Resource.parse("configmaps.v1"), {"metadata": {"name": "it", "namespace": namespace}})
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "it", "uid": parent["metadata"]["uid"]}
    metadata = {"name": "it", "namespace": namespace, "ownerReferences": [owner | {"blockOwnerDeletion": True}]}
    spec = {"acquireTime": "2030-01-02T03:04:05.000000Z", "holderIdentity": "me"}
    await core.create(leases, {"metadata": metadata, "spec": spec})

    def renewed(lease: Any) -> Any:
        lease.spec.renew_time = datetime(2031, 1, 1, tzinfo=UTC)
        return lease

    async def act(lease: Any, context: Context) -> None:
        if call == "edit":
            await context.edit(leases, "it", renewed, model=model)
        else:
            await context.apply(leases, renewed(lease))

    model = Lease if own_class else importlib.import_module(f"{core.package}.client").V1Lease
    found = await rewritten(core, leases, model, namespace, act)
    assert found["spec"] == spec | {"renewTime": "2031-01-01T00:00:00.000000Z"}
    assert found["metadata"]["ownerReferences"] == metadata["ownerReferences"]


@attrs.define
class Secret:
    metadata: Metadata
    data: dict[str, bytes] = attrs.Factory(dict)


@pytest.mark.one_client
async def test_secret_bytes_are_decoded_and_encoded_once(core: Cluster) -> None:
    """When a model class declares a Secret's `data` values as bytes, they should be base64-decoded once on reading and
    base64-encoded once on writing.
    """
    secrets, namespace = Resource.parse("secrets.v1"), await core.namespace()
    await core.create(secrets, {"metadata": {"name": "it", "namespace": namespace}, "stringData": {"a": "abc"}})

    async def act(secret: Secret, context: Context) -> None:
        data = {"b": secret.data["a"].upper()}
        await context.edit(secrets, "it", lambda it: attrs.evolve(it, data=it.data | data), model=Secret)

    assert (await rewritten(core, secrets, Secret, namespace, act))["data"] == {"a": "YWJj", "b": "QUJD"}
