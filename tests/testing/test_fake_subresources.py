"""The `scale` and `log` subresources. tests/real compares the responses with those of a real server."""

import pytest
import yaml
from kubernetes_asyncio.client import ApiException, AppsV1Api, CoreV1Api

from informer._core.resource import Resource
from informer.testing import FakeApiServer, SubresourceCall
from tests.support import PODS

from .conftest import Http, widget

DEPLOYMENTS = Resource("apps", "v1", "deployments", kind="Deployment")
MERGE = "application/merge-patch+json"


async def test_scale_and_log_are_served_and_included_in_generated_rbac_rules(server: FakeApiServer):
    """When a client scales a Deployment and reads a pod's log, the fake API server should serve both requests.
    `FakeApiServer.role`, which derives RBAC rules from recorded requests, should then list both subresources.
    """
    server.add_resource(DEPLOYMENTS)
    server.create(DEPLOYMENTS, {"metadata": {"name": "d"}, "spec": {"replicas": 1}})
    server.create(PODS, {"metadata": {"name": "p"}, "spec": {"nodeName": "n"}})

    async def lines(call: SubresourceCall) -> tuple[int, str]:
        return 200, f"{call.name} is up\n"

    async with server.api_client() as api:
        scale = await AppsV1Api(api).patch_namespaced_deployment_scale("d", "default", {"spec": {"replicas": 3}})
        assert scale.spec.replicas == server.get(DEPLOYMENTS, "d")["spec"]["replicas"] == 3
        assert await CoreV1Api(api).read_namespaced_pod_log("p", "default") == ""
        with pytest.raises(ApiException, match="404"):
            await CoreV1Api(api).read_namespaced_pod_log("gone", "default")
        server.add_subresource(PODS, "log", lines)
        assert await CoreV1Api(api).read_namespaced_pod_log("p", "default") == "p is up\n"
    verbs = {rule["resources"][0]: rule["verbs"] for rule in yaml.safe_load(server.role("x"))["rules"]}
    assert verbs == {"deployments/scale": ["patch"], "pods/log": ["get"]}


async def test_scale_subresource_of_a_custom_resource_is_opt_in(server: FakeApiServer, http: Http):
    """When a custom resource is registered with `FakeApiServer.add_resource(scale=True)`, the server should serve its
    `scale` subresource. Without that option, a request for the subresource should get 404.
    """
    pools = Resource("example.test", "v1", "pools", kind="Pool")
    server.add_resource(pools, scale=True)
    server.create(pools, widget("a"))
    path, patch = "/apis/example.test/v1/namespaces/team-a/{}/a/scale", {"spec": {"replicas": 2}}
    assert (await http("PATCH", path.format("pools"), patch, kind=MERGE))[1]["spec"] == patch["spec"]
    assert server.get(pools, "a", namespace="team-a")["metadata"]["generation"] == 2
    status, refusal = await http("PATCH", path.format("widgets"), patch, kind=MERGE)
    assert (status, refusal["message"]) == (404, "the server could not find the requested resource")
