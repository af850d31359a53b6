"""An operator takes over objects that an earlier one, a person or a restore has left, among real controllers and webhooks."""

import asyncio
import base64
import json
import logging
import os
import re
import shlex
import ssl
import sys
import uuid
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import pytest
from aiohttp import web

from informer import ApiError, Resource
from informer.testing import FakeApiServer
from tests.controller.operating import CONFIG_MAPS, SECRETS, owners
from tests.docs.pages import ROOT, page, program
from tests.logs import Log
from tests.processes import within
from tests.real.clusters import GIVE_UP_SECONDS, MERGE, Cluster, wait_until
from tests.real.draining import REPLICA_SETS, Pool
from tests.real.shop import DEPLOYMENTS, SERVICES, container, deployment, service, shop
from tests.real.writing import CLAIMS, OWNERS, Place, during_a_run, operator
from tests.support import PODS

pytestmark = [pytest.mark.real, pytest.mark.one_client]

ROLES = Resource("rbac.authorization.k8s.io", "v1", "clusterroles", kind="ClusterRole", namespaced=False)
HOOKS = Resource(
    "admissionregistration.k8s.io",
    "v1",
    "mutatingwebhookconfigurations",
    kind="MutatingWebhookConfiguration",
    namespaced=False,
)


@pytest.fixture
async def place(core: Cluster) -> Place:
    made = Place(core, await core.namespace())
    await made.create(OWNERS, "a", spec={})
    return made


def of_the_guide(start: str) -> list[str]:
    """Return the pieces of code in the steps of the guide that begin so."""
    steps = page("migrate").partition("### Leaving kopf")[2].partition("\n#")[0]
    return [code for code in re.findall("`([^`]+)`", steps) if code.startswith(start)]


@asynccontextmanager
async def kopf_running(cluster: Cluster, widgets: Resource, namespace: str):
    pytest.importorskip("kopf", reason="kopf is not installed; pyproject's group `peers` has it")
    command = ["-m", "kopf", "run", "--standalone", "--quiet", "-n", namespace, "-m", "tests.real.kopf_operator"]
    environment = {**os.environ, "KUBECONFIG": str(cluster.kubeconfig), "WIDGETS_GROUP": widgets.group}
    process = await asyncio.create_subprocess_exec(sys.executable, *command, cwd=ROOT, env=environment)
    async with within(process, GIVE_UP_SECONDS):
        yield
        process.terminate()
        await process.wait()


@pytest.mark.usefixtures("realapi_cluster")
@pytest.mark.parametrize("renamed", [False, True], ids=["the finalizer stays", "it is renamed"])
async def test_migration_from_kopf_restarts_no_pod(core: Cluster, place: Place, caplog, renamed):
    """When an operator is ported from kopf to this library by following the migration guide, it should take over its
    existing Deployments and Services without restarting any pod.
    """
    widgets, pool = await core.widgets(), Pool(core, place.name)
    await core.discovered(widgets)
    await pool.nodes(1)
    pod = {name: value for name, value in pool.template("")["spec"].items() if name != "containers"}
    for name, replicas in (("shop", 2), ("deleted", 0)):
        await place.create(widgets, name, spec=shop(pod=pod, replicas=replicas)["spec"])
    async with kopf_running(core, widgets, place.name):
        await place.until(widgets, lambda found: all("last-handled" in str(one) for one in found.values()))
        await place.until(DEPLOYMENTS, lambda found: found["shop"]["status"].get("readyReplicas") == 2)
    await place.delete(widgets, "deleted")
    await place.patch(DEPLOYMENTS, "shop", {"metadata": {"annotations": {"note": "by a person"}}})

    async def state() -> list[Any]:
        specs = [(await place.objects(resource))["shop"]["spec"] for resource in (DEPLOYMENTS, SERVICES)]
        sets = [name for name in await place.objects(REPLICA_SETS) if name.startswith("shop")]
        return [*specs, sets, {one["metadata"]["uid"] for one in (await place.objects(PODS)).values()}]

    before = await state()
    (command,), (apply,) = of_the_guide("kubectl get"), of_the_guide("await context.apply")
    managers = (await core.shell(command.replace("default", place.name))).split()
    assert managers.count(re.findall(r'"(.*)"', apply)[0]) == 2
    cleaned, done = [], set()

    async def reconcile(widget, context):
        for resource, body in ((DEPLOYMENTS, deployment(widget)), (SERVICES, service(widget))):
            await eval(apply.removeprefix("await "), {"context": context, "resource": resource, "body": body})
        done.add(widget.metadata.generation)

    async def clean_up(widget, _context):
        cleaned.append(widget.name)

    async def rolled_out(generation: int) -> bool:
        found = (await place.objects(DEPLOYMENTS))["shop"]
        return generation in done and found["status"]["observedGeneration"] == found["metadata"]["generation"]

    async with operator(core.client, widgets, place.name, reconcile, DEPLOYMENTS, SERVICES) as (_, controller):
        eval(of_the_guide("controller.finalizer")[renamed], {"controller": controller, "clean_up": clean_up})
        await place.until(widgets, lambda found: "deleted" not in found)
        await wait_until(partial(rolled_out, 1))
        assert await state() == before
        (finalizer,) = (await place.objects(widgets))["shop"]["metadata"]["finalizers"]
        assert ("kopf" not in finalizer) == renamed

        await place.patch(widgets, "shop", {"spec": {"port": 8080, "env": {"DEBUG": None}}})
        await wait_until(partial(rolled_out, 2))
        found = (await place.objects(DEPLOYMENTS))["shop"]
        assert container(found)["env"] == [{"name": "THEME", "value": "dark"}]
        assert [one["containerPort"] for one in container(found)["ports"]] == [8080]
        assert found["metadata"]["annotations"] == {"note": "by a person", "deployment.kubernetes.io/revision": "2"}
        spec = (await place.objects(SERVICES))["shop"]["spec"]
        assert [(one["port"], one["targetPort"]) for one in spec["ports"]] == [(8080, 8080)]
        assert spec["clusterIP"] == before[1]["clusterIP"]

        await place.delete(widgets, "shop")
        await place.until(widgets, lambda found: not found)
    assert cleaned == ["deleted", "shop"]
    assert not Log(caplog).at(logging.WARNING, "") + Log(caplog).errors()


async def ports_after_an_edit(api: Any, namespace: str, resource: Resource, make: Any) -> list[Any]:
    """Return what an operator gets after a person has changed its named port: without the advice, and with it."""
    async with during_a_run(api, OWNERS, namespace) as (context, _):
        await context.apply(resource, make(shop(replicas=0)), adopt=False)
        path, headers = resource.path(namespace, "shop"), {"Content-Type": MERGE}
        edit = {"body": make(shop(replicas=0, port=81)), "query_params": [("fieldManager", "kubectl-edit")]}
        await (await api.call_api(path, "PATCH", header_params=headers, _preload_content=False, **edit)).read()
        body = make(shop(replicas=0, port=82))
        with pytest.raises(ApiError, match=r"Duplicate value.*take_fields_of=\['kubectl-edit'\]") as refusal:
            await context.apply(resource, body, adopt=False)
        found = await context.apply(resource, body, adopt=False, take_fields_of=["kubectl-edit"])
    ports = found["spec"].get("ports") or container(found)["ports"]
    managers = [one["manager"] for one in found["metadata"]["managedFields"] if "subresource" not in one]
    return [refusal.value.causes, [one.get("port") or one["containerPort"] for one in ports], managers]


@pytest.mark.parametrize(
    ("resource", "make"), [(SERVICES, service), (DEPLOYMENTS, deployment)], ids=["Service", "Deployment"]
)
async def test_error_for_a_manually_edited_port_suggests_a_working_argument(
    core: Cluster, place: Place, resource, make
):
    """When someone changes a port number with `kubectl edit` and the operator's next `context.apply` fails, the error
    should suggest a fix that works: taking ownership of the edited fields with `take_fields_of=['kubectl-edit']`.
    """
    real = await ports_after_an_edit(core.client, place.name, resource, make)
    assert real[1:] == [[82], ["shop"]]
    async with FakeApiServer([OWNERS, resource]) as server, server.api_client() as api:
        server.create(OWNERS, {"metadata": {"name": "a"}, "spec": {}})
        assert await ports_after_an_edit(api, "default", resource, make) == real


FROM_SECRET = {"env": [{"name": "DEBUG", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}}]}
REFUSALS = {
    "value and valueFrom": ({}, FROM_SECRET, True),
    "two kinds of probe": ({}, {"livenessProbe": {"tcpSocket": {"port": 80}}}, True),
    "a default of the old strategy": ({"strategy": {"type": "Recreate"}}, {}, True),
    "our own negative replicas": ({"replicas": -1}, {}, False),
    "our own unknown policy": ({}, {"imagePullPolicy": "Sometimes"}, False),
}


@pytest.mark.parametrize(("spec", "in_container", "theirs"), REFUSALS.values(), ids=REFUSALS)
async def test_take_fields_of_is_suggested_only_if_it_helps(core: Cluster, place: Place, spec, in_container, theirs):
    """When `context.apply` gets a 422 for an object that the field manager `old` created, the error should suggest
    `take_fields_of=['old']` only if taking over that manager's fields makes the apply succeed.
    """
    old, new = deployment(shop(replicas=0)), deployment(shop(replicas=0))
    container(old)["livenessProbe"] = {"httpGet": {"port": 80}}
    container(new).update(in_container)
    new["spec"] |= spec
    await core.request("POST", f"{DEPLOYMENTS.path(place.name)}?fieldManager=old", old)
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        with pytest.raises(ApiError, match="422") as refusal:
            await context.apply(DEPLOYMENTS, new, adopt=True)
        assert ("take_fields_of=['old']" in str(refusal.value)) == theirs
        if theirs:
            await context.apply(DEPLOYMENTS, new, adopt=True, take_fields_of=["old"])


async def test_taking_fields_keeps_finalizers_and_status(cluster: Cluster):
    """When `context.apply` takes over the fields of the field manager `old` with `take_fields_of`, it should remove
    those that the applied object omits, but keep the finalizers and status that `old` wrote.
    """
    widgets, children, place = (
        await cluster.widgets(),
        await cluster.widgets(),
        Place(cluster, await cluster.namespace()),
    )
    await place.create(widgets, "a", spec={})
    metadata = {"name": "c", "finalizers": ["old.test/dns"], "labels": {"old": "1"}}
    old = {"apiVersion": children.api_version, "kind": "Widget", "metadata": metadata, "spec": {"a": 1, "b": {"c": 1}}}
    await cluster.request("POST", f"{children.path(place.name)}?fieldManager=old", old)
    status = f"{children.path(place.name, 'c')}/status?fieldManager=old"
    await cluster.request("PATCH", status, {"status": {"ready": True}}, content_type=MERGE)
    await place.patch(children, "c", {"spec": {"theirs": 1}})
    async with during_a_run(cluster.client, widgets, place.name) as (context, _):
        body = {"metadata": {"name": "c"}, "spec": {"a": 1}}
        found = await context.apply(children, body, adopt=True, take_fields_of=["old"])
    await place.patch(children, "c", {"metadata": {"finalizers": None}})
    assert (found["spec"], found["status"]) == ({"a": 1, "theirs": 1}, {"ready": True})
    assert (list(found.metadata.finalizers), dict(found.metadata.labels)) == (["old.test/dns"], {})


@asynccontextmanager
async def stamping(cluster: Cluster, namespace: str):
    """A webhook gives each request for a Deployment a new annotation. Yields the list of those that were no dry run."""
    stamped = []

    async def stamp(request: web.Request) -> web.Response:
        review = await request.json()
        asked = review.pop("request")
        stamped.extend([] if asked["dryRun"] else [asked["operation"]])
        annotations = asked["object"]["metadata"].get("annotations", {}) | {"stamp": uuid.uuid4().hex}
        patch = json.dumps([{"op": "add", "path": "/metadata/annotations", "value": annotations}]).encode()
        answer = {
            "uid": asked["uid"],
            "allowed": True,
            "patchType": "JSONPatch",
            "patch": base64.b64encode(patch).decode(),
        }
        return web.json_response(review | {"response": answer})

    async def is_called() -> bool:
        made = await cluster.request("POST", f"{DEPLOYMENTS.path(namespace)}?dryRun=All", deployment(shop()))
        return "annotations" in made["metadata"]

    pki, tls, app = cluster.kubeconfig.with_name("pki"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), web.Application()
    tls.load_cert_chain(pki / "server.crt", pki / "server.key")
    app.router.add_post("/", stamp)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
        authority = base64.b64encode((pki / "ca.crt").read_bytes()).decode()
        rule = {
            "apiGroups": ["apps"],
            "apiVersions": ["v1"],
            "resources": ["deployments"],
            "operations": ["CREATE", "UPDATE"],
        }
        hook = {
            "name": "stamp.kube-informer.test",
            "clientConfig": {"url": f"https://127.0.0.1:{runner.addresses[0][1]}/", "caBundle": authority},
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
            "rules": [rule],
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }
        await cluster.own(HOOKS, {"metadata": {"name": namespace}, "webhooks": [hook]})
        await wait_until(is_called)
        yield stamped
    finally:
        await runner.cleanup()


@pytest.mark.usefixtures("realapi_cluster")
@pytest.mark.parametrize(
    "kept",
    [{}, {"managed_fields": False}, {"metadata_only": True}, {"metadata_only": True, "managed_fields": False}],
    ids=str,
)
async def test_mutating_webhook_causes_no_apply_loop(core: Cluster, place: Place, kept):
    """When a webhook changes a Deployment on every write, the operator should apply it once instead of looping. A later
    manual change of `replicas` should still be reverted.
    """
    seen = set()

    async def reconcile(_, context):
        seen.add((await context.apply(DEPLOYMENTS, deployment(shop(replicas=0)), adopt=False)).resource_version)

    def rests(found) -> bool:
        one = found.get("shop")
        answered = one and one["status"].get("observedGeneration") == one["metadata"]["generation"]
        return answered and one["metadata"]["resourceVersion"] in seen and one["spec"]["replicas"] == 0

    async with (
        stamping(core, place.name) as stamped,
        operator(core.client, OWNERS, place.name, reconcile) as (manager, one),
    ):
        one.owns(manager.factory.informer(DEPLOYMENTS, namespace=place.name, **kept))
        await place.until(DEPLOYMENTS, rests)
        assert "UPDATE" not in stamped
        await place.patch(DEPLOYMENTS, "shop", {"spec": {"replicas": 1}})
        await place.until(DEPLOYMENTS, rests)
        assert 2 <= stamped.count("UPDATE") <= 12  # the server calls the webhook again when another write was faster


@pytest.mark.usefixtures("realapi_cluster")
async def test_pruned_field_and_mutating_webhook_cause_no_patch_loop(core: Cluster, place: Place):
    """When the server prunes a patched field and a webhook mutates every write, the operator should eventually stop
    sending the patch.
    """
    rested = asyncio.Event()

    async def reconcile(_, context):
        await context.patch({"spec": {"minReadySeconds": 1, "noSuchField": 1}})
        if not context._reconcile.writes:
            rested.set()

    async with stamping(core, place.name), operator(core.client, DEPLOYMENTS, place.name, reconcile):
        await place.create(DEPLOYMENTS, "shop", spec=deployment(shop(replicas=0))["spec"])
        await asyncio.wait_for(rested.wait(), GIVE_UP_SECONDS)
    assert (await place.objects(DEPLOYMENTS))["shop"]["spec"]["minReadySeconds"] == 1


async def test_manually_widened_role_is_corrected(core: Cluster, place: Place):
    """When someone adds verbs to a ClusterRole that an operator manages with `context.apply`, the operator should
    restore the original rules, even if the edit was made while the operator was stopped.
    """
    rules = [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]
    widened = {"rules": [rules[0] | {"verbs": ["*"]}]}

    async def reconcile(_, context):
        await context.apply(ROLES, {"metadata": {"name": place.name}, "rules": rules}, owned=False, adopt=False)

    async def corrected() -> bool:
        found = await core.request("GET", f"{ROLES.path()}?fieldSelector=metadata.name={place.name}")
        return [one["rules"] for one in found["items"]] == [rules]

    try:
        for _ in range(2):
            async with operator(core.client, OWNERS, place.name, reconcile) as (manager, controller):
                roles = manager.factory.informer(ROLES, field_selector=f"metadata.name={place.name}")
                controller.watches(roles, lambda _: [f"{place.name}/a"])
                await wait_until(corrected)
                await core.patch(ROLES, place.name, widened)
                await wait_until(corrected)
            await core.patch(ROLES, place.name, widened)
    finally:
        await core.delete(ROLES, place.name)


@pytest.mark.parametrize("with_fields", [True, False])
async def test_restored_pvc_is_owned_again(core: Cluster, place: Place, with_fields):
    """When an operator's PVC is restored from a backup without its owner reference, `context.apply` should add the
    reference again. If managedFields were lost too, the user must first run a kubectl command given in the error
    message.
    """
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"metadata": {"name": "data"}, "spec": spec}
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        await context.apply(CLAIMS, {"metadata": {"name": "data", "labels": {"a": "b"}}, "spec": spec}, adopt=False)
        await context.get_or_create(SECRETS, {"metadata": {"name": "key"}, "data": {"a": "b2xk"}})
    flag = f"--show-managed-fields={with_fields}"
    backup = json.loads(await core.kubectl("get", "pdb/a", "pvc/data", "secret/key", "-n", place.name, "-ojson", flag))
    new = Place(core, await core.namespace())
    for item in backup["items"]:
        item["metadata"]["namespace"] = new.name
        for name in ("uid", "resourceVersion", "ownerReferences"):
            item["metadata"].pop(name, None)
    for verb in ("create", "replace") if with_fields else ("create",):
        await core.kubectl(verb, "-f-", stdin=json.dumps(backup))
    restored = (await new.objects(CLAIMS))["data"]["metadata"]["uid"]
    async with during_a_run(core.client, OWNERS, new.name) as (context, _):
        if not with_fields:
            with pytest.raises(ValueError, match="has not made it") as refusal:
                await context.apply(CLAIMS, claim, adopt=False)
            assert "delete" not in str(refusal.value).lower()
            await core.shell(str(refusal.value).partition("run: ")[2])
        found = await context.apply(CLAIMS, claim, adopt=False)
        key = await context.get_or_create(SECRETS, {"metadata": {"name": "key"}, "data": {"a": "bmV3"}})
    annotations = {} if with_fields else {"kube-informer/handed-over-to": f"shop/{restored}"}
    assert (found.uid, owners(found), dict(found.metadata.annotations)) == (restored, ["a"], annotations)
    assert ("a" in found.metadata.labels) != with_fields, "only with its managedFields does a removal take effect"
    assert (key["data"], owners(key)) == ({"a": "b2xk"}, [])


@pytest.mark.parametrize("options", [{}, {"owned": False}, {"shared": True}], ids=str)
async def test_hand_over_command_is_idempotent(core: Cluster, place: Place, options):
    """When the command that hands an object over is run again after the operator's apply, it should change nothing."""
    await place.create(CONFIG_MAPS, "c", data={"theirs": "1"})
    body = {"metadata": {"name": "c"}, "data": {"ours": "2"}}
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        with pytest.raises(ValueError, match="has not made it") as refusal:
            await context.apply(CONFIG_MAPS, body, adopt=False, **options)
    command = str(refusal.value).partition("run: ")[2]
    await core.shell(command)
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        await context.apply(CONFIG_MAPS, body, adopt=False, **options)
    applied = await core.get(CONFIG_MAPS, "c", namespace=place.name)
    assert applied["data"] == {"theirs": "1", "ours": "2"}
    await core.shell(command)
    assert await core.get(CONFIG_MAPS, "c", namespace=place.name) == applied


async def test_handing_replicas_to_an_autoscaler_never_scales_down(core: Cluster, place: Place):
    """When an operator hands `spec.replicas` over to an autoscaler as docs/writes.md describes, the Deployment
    should never scale down during the handover.
    """
    deploy = program("writes", "deploy")["deploy"]
    body = deployment(shop(pod={"nodeSelector": {"no": "node"}}))

    async def replicas_after(*steps: int | None) -> list[int]:
        async with during_a_run(core.client, OWNERS, place.name, DEPLOYMENTS) as (context, manager):
            for replicas in steps:
                await deploy(context, manager.factory.informer(DEPLOYMENTS, namespace=place.name), body, replicas)
        written = [write.object["spec"]["replicas"] for write in context._reconcile.writes]
        return sorted({*written, (await place.objects(DEPLOYMENTS))["shop"]["spec"]["replicas"]})

    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        await context.apply(DEPLOYMENTS, body | {"spec": body["spec"] | {"replicas": 5}})
    assert await replicas_after(5, None) == [5]
    await core.patch(DEPLOYMENTS, "shop", {"spec": {"replicas": 7}}, namespace=place.name, subresource="scale")
    assert await replicas_after(None) == [7]
    assert await replicas_after(3) == [3]
    await place.delete(DEPLOYMENTS, "shop")
    assert [await replicas_after(2), await replicas_after(2)] == [[1], [2]]


async def test_autoscaler_recipe_leaves_someone_elses_deployment(core: Cluster, place: Place):
    """When another client has applied a Deployment of the same name without `replicas`, `deploy` from docs/writes.md
    should raise and leave that Deployment unscaled.
    """
    deploy = program("writes", "deploy")["deploy"]
    body = deployment(shop(pod={"nodeSelector": {"no": "node"}}))
    manifest = json.dumps({"apiVersion": "apps/v1", "kind": "Deployment", **body})
    await core.shell(f"echo {shlex.quote(manifest)} | kubectl apply --server-side -n {place.name} -f -")
    async with during_a_run(core.client, OWNERS, place.name, DEPLOYMENTS) as (context, manager):
        deployments = manager.factory.informer(DEPLOYMENTS, namespace=place.name)
        assert f"{place.name}/shop" in deployments.lister
        with pytest.raises(ValueError, match="stays unchanged"):
            await deploy(context, deployments, body, 0)
    assert (await place.objects(DEPLOYMENTS))["shop"]["spec"]["replicas"] == 1
