"""What the fake server adds to new objects, compared with a real server: status, defaults and the resource of a CRD."""

import json
import random
import re
import uuid

import pytest

from informer import Resource, resources
from informer._client.adapters.api_client import find_api_client
from informer._client.discovery import Discovery
from informer.testing import FakeApiServer
from tests.crds import crd
from tests.real.clusters import CRDS

pytestmark = [pytest.mark.real, pytest.mark.one_client]

POD = {"containers": [{"name": "c", "image": "i"}]}
TEMPLATE = {"metadata": {"labels": {"a": "b"}}, "spec": POD}
WORKLOAD = {"selector": {"matchLabels": {"a": "b"}}, "template": TEMPLATE}
JOB = {"template": {"spec": POD | {"restartPolicy": "Never"}}}
VOLUME = {"accessModes": ["ReadWriteOnce"]}
SPECS = [
    (resources.PODS, POD | {"schedulingGates": [{"name": "gate"}]}),
    (resources.JOBS, JOB),
    (resources.CRON_JOBS, {"schedule": "* * * * *", "jobTemplate": {"spec": JOB}}),
    (resources.DEPLOYMENTS, WORKLOAD),
    (resources.STATEFUL_SETS, WORKLOAD),
    (resources.DAEMON_SETS, WORKLOAD),
    (resources.REPLICA_SETS, WORKLOAD),
    (resources.REPLICATION_CONTROLLERS, {"template": TEMPLATE}),
    (resources.NAMESPACES, {}),
    (resources.NODES, {}),
    (resources.SERVICES, {"ports": [{"port": 1}]}),
    (resources.INGRESSES, {"defaultBackend": {"service": {"name": "a", "port": {"number": 1}}}}),
    (resources.RESOURCE_QUOTAS, {}),
    (resources.POD_DISRUPTION_BUDGETS, {}),
    (resources.PERSISTENT_VOLUME_CLAIMS, VOLUME | {"resources": {"requests": {"storage": "1"}}}),
    (resources.PERSISTENT_VOLUMES, VOLUME | {"capacity": {"storage": "1"}, "hostPath": {"path": "/x"}}),
]


def generated_pod(choose):
    def container(name):
        requests, limits = {}, {}
        for resource in ("cpu", "memory", "ephemeral-storage"):
            request, limit = choose(amounts)
            requests |= {resource: request} if request else {}
            limits |= {resource: limit} if limit else {}
        return {"name": name, "image": "i", "resources": {"requests": requests, "limits": limits}}

    equal, none = [("", "1"), ("1000m", "1"), ("2", "2")], [("", ""), ("0", ""), ("0", "0")]
    amounts = choose([equal, none, equal * 3 + none + [("1", "2"), ("1", ""), ("0", "1")]])
    return {"containers": [container("a")], "initContainers": [container(name) for name in choose(["", "b", "bc"])]}


def without_times(value):
    return json.loads(re.sub(r"\d{4}-\d\d-\d\dT[\d:]{8}Z", "time", json.dumps(value)))


async def test_initial_status_matches_the_real_server(core):
    """When an object is created on the fake API server, it should get the initial status that a real server gives it."""
    namespace, choose = await core.namespace(), random.Random(0).choice
    await core.shell(f"until kubectl get -n {namespace} serviceaccount default; do sleep 0.2; done")
    server, classes = FakeApiServer({resource for resource, _ in SPECS}, initial_status=True), set()
    for index, (resource, spec) in enumerate(SPECS + [(resources.PODS, generated_pod(choose)) for _ in range(60)]):
        body = {"metadata": {"name": f"{namespace}-{index}"}, "spec": spec}
        real = await core.request(
            "POST", resource.path(namespace if resource.namespaced else None) + "?dryRun=All", body
        )
        assert without_times(server.create(resource, body)["status"]) == without_times(real["status"]), spec
        classes.add(real["status"].get("qosClass"))
    assert classes == {None, "BestEffort", "Burstable", "Guaranteed"}


def dns_policy_and_owners(pod):
    entries = pod["metadata"]["managedFields"]
    owners = [entry["manager"] for entry in entries if "f:dnsPolicy" in entry["fieldsV1"].get("f:spec", {})]
    return pod["spec"]["dnsPolicy"], owners


@pytest.mark.parametrize("method", ["POST", "PATCH"])
async def test_dns_policy_matches_the_real_server(core, method):
    """When a pod is created or applied, the fake should store the same `dnsPolicy` and owner of it as a real server."""
    namespace = await core.namespace()
    await core.shell(f"until kubectl get -n {namespace} serviceaccount default; do sleep 0.2; done")
    name, content_type = ("", "application/json") if method == "POST" else ("/a", "application/apply-patch+yaml")
    path = f"{resources.PODS.path(namespace)}{name}?dryRun=All&fieldManager=test"
    async with FakeApiServer([resources.PODS]) as server, server.api_client() as api:
        for spec in ({}, {"hostNetwork": True}, *({"dnsPolicy": policy} for policy in ("", None, "Default"))):
            body = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": POD | spec}
            real = await core.request(method, path, body, content_type=content_type)
            response = await api.call_api(
                path, method, header_params={"Content-Type": content_type}, body=body, _preload_content=False
            )
            assert dns_policy_and_owners(await response.json()) == dns_policy_and_owners(real), spec


@pytest.mark.parametrize("options", [{}, {"scope": "Cluster", "subresources": ()}])
async def test_crd_conditions_and_discovery_match_the_real_server(core, options):
    """When a CRD is created, the fake API server should give it the same conditions and discovery entry as a real
    server.
    """
    group = f"g{uuid.uuid4().hex[:10]}.kube-informer.test"
    definition = crd(group=group, versions={"v1": True, "v2": False}, **options)
    resource = Resource(group, "v1", "gadgets", kind="Gadget", namespaced=not options)
    await core.install(definition, resource)
    await core.discovered(resource)
    async with FakeApiServer([CRDS], install_crds=True) as server, server.api_client() as api:
        server.create(CRDS, definition)
        for version in ("v1", "v2"):
            assert await Discovery(find_api_client(api)).kinds(group, version) == await Discovery(
                find_api_client(core.client)
            ).kinds(group, version)
    name = definition["metadata"]["name"]
    real, fake = await core.get(CRDS, name), server.get(CRDS, name)
    assert without_times(fake["status"]["conditions"]) == without_times(real["status"]["conditions"])
