"""The role that a program needs, from the requests it made."""

import asyncio

import pytest
import yaml

from informer._core.resource import Resource
from informer.testing import FakeApiServer, FakeDeployment
from tests.controller.managing import managing

from .conftest import WIDGETS, Http, widget

LEASES = Resource("coordination.k8s.io", "v1", "leases", kind="Lease")
EVENTS = Resource("", "v1", "events", kind="Event")
PATH = "/apis/example.test/v1/namespaces/team-a/widgets"


async def test_role_grants_exactly_the_requested_verbs(server: FakeApiServer, http: Http):
    """When a client has sent requests, `FakeApiServer.role` should return a ClusterRole that grants exactly the verbs
    that they need, for each resource and subresource.
    """
    server.add_resource(LEASES)
    server.create(WIDGETS, widget("a"))  # by the test
    await http("GET", "/apis/example.test/v1")
    async with http.watch("/api/v1/pods", timeoutSeconds="1") as answer:
        await answer.read()
    await http("GET", "/api/v1/pods")
    await http("GET", "/apis/example.test/v1/widgets")
    server.forbid(WIDGETS, "patch")
    await http("PATCH", f"{PATH}/a/status", {"status": {}}, kind="application/merge-patch+json")
    await http("PUT", "/apis/coordination.k8s.io/v1/namespaces/ops/leases/x", {"metadata": {"name": "x"}})
    role = yaml.safe_load(server.role("on"))
    assert (role["kind"], role["metadata"]) == ("ClusterRole", {"name": "on"})
    rules = {(rule["apiGroups"][0], *rule["resources"]): rule["verbs"] for rule in role["rules"]}
    assert rules == {
        ("", "pods"): ["list", "watch"],
        ("coordination.k8s.io", "leases"): ["create", "update"],
        ("example.test", "widgets"): ["list"],
        ("example.test", "widgets/status"): ["patch"],
    }


async def test_role_grants_create_only_if_an_apply_created(server: FakeApiServer, http: Http):
    """When `FakeApiServer.role` generates RBAC rules from the requests received so far, it should include `patch` for
    any server-side apply, and `create` only if an apply created an object.
    """
    server.create(WIDGETS, widget("b"))
    kind = "application/apply-patch+yaml"
    await http("PATCH", f"{PATH}/b", widget("b"), kind=kind, fieldManager="m")
    assert yaml.safe_load(server.role("x"))["rules"][0]["verbs"] == ["patch"]
    await http("PATCH", f"{PATH}/a", widget("a"), kind=kind, fieldManager="m")
    assert yaml.safe_load(server.role("x"))["rules"][0]["verbs"] == ["create", "patch"]


async def test_role_covers_lease_renewals_and_repeated_events(server: FakeApiServer, http: Http):
    """When `FakeApiServer.role` derives RBAC rules from recorded requests that only created a Lease and an Event, the
    rules should also allow updating Leases and patching Events. A longer run would need both.
    """
    server.add_resource(LEASES)
    server.add_resource(EVENTS)
    await http("POST", "/apis/coordination.k8s.io/v1/namespaces/ops/leases", {"metadata": {"name": "x"}})
    await http("POST", "/api/v1/namespaces/ops/events", {"metadata": {"name": "x"}})
    verbs = {rule["resources"][0]: rule["verbs"] for rule in yaml.safe_load(server.role("x"))["rules"]}
    assert verbs == {"leases": ["create", "update"], "events": ["create", "patch"]}


async def test_namespaced_role_rejects_cluster_wide_requests(server: FakeApiServer, http: Http):
    """When `FakeApiServer.role` generates a namespaced Role from the requests received so far and one request was
    cluster-wide, it should raise a ValueError that names that request.
    """
    assert yaml.safe_load(server.role("x", namespace="team-a"))["rules"] == []
    await http("GET", PATH)
    role = yaml.safe_load(server.role("x", namespace="team-a"))
    assert (role["kind"], role["metadata"]["namespace"]) == ("Role", "team-a")
    await http("GET", "/api/v1/pods")
    with pytest.raises(ValueError, match="GET /api/v1/pods, which is about the whole cluster"):
        server.role("x", namespace="team-a")


async def test_namespaced_role_includes_leader_election_permissions():
    """When `FakeApiServer.role` derives a namespaced Role from the requests that an operator has sent, the Role should
    include the Lease permissions for leader election.
    """

    async def operate(manager):
        async with manager:
            manager.controller(manager.factory.informer(WIDGETS, namespace="team-a"), lambda *_: asyncio.sleep(0))
            await manager.run()

    async with FakeApiServer() as server:
        deployment = FakeDeployment(server)
        try:
            manager = await deployment.start(operate, [WIDGETS])
            rules = yaml.safe_load(server.role("x", namespace="team-a"))["rules"]
            assert [rule["verbs"] for rule in rules if rule["resources"] == ["leases"]] == [["get", "create", "update"]]

            await manager.factory.informer(LEASES, namespace="default").wait_for_sync()
            with pytest.raises(ValueError, match="leases, which is about namespace default"):
                server.role("x", namespace="team-a")
        finally:
            await deployment.stop()


async def test_role_always_covers_the_events_of_a_manager(server: FakeApiServer):
    """When an operator's `Manager` has run without recording any Event, the RBAC role that `FakeApiServer.role`
    generates should still allow recording Events.
    """
    async with managing(server.api_client()) as manager:
        await manager.factory.informer(WIDGETS, namespace="team-a").wait_for_sync()
    for role in (server.role("x"), server.role("x", namespace="team-a")):
        assert {"apiGroups": [""], "resources": ["events"], "verbs": ["create", "patch"]} in yaml.safe_load(role)[
            "rules"
        ]
