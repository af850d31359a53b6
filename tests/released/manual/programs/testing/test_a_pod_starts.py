from kubernetes import client

from informer import blocking
from informer.resources import PODS
from informer.testing import FakeApiServer


def test_a_pod_starts(blocking_api_server: FakeApiServer) -> None:
    server = blocking_api_server
    server.add_resource(PODS)
    server.create(PODS, {"metadata": {"name": "web"}})

    with client.ApiClient(client.Configuration(host=server.url)) as api:
        pod = client.CoreV1Api(api).read_namespaced_pod("web", "default")
        assert pod.status.phase == "Pending"

        server.patch(PODS, "web", {"status": {"phase": "Running"}})
        with blocking.InformerFactory(api) as factory:
            pods = factory.informer(PODS)
            factory.wait_for_sync(timeout=30)
            assert pods.lister["default/web"]["status"]["phase"] == "Running"
