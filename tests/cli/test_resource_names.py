"""From a name to a resource, as kubectl does it."""

import pytest

from informer import Resource
from informer._cli.errors import CommandError
from informer._core.errors import ApiError
from informer.testing import FakeApiServer, faults, match
from tests.cli.conftest import CRDS, NODEPOOLS, PODS
from tests.sending import resolve

KARPENTER = Resource("karpenter.sh", "v1", "nodepools", kind="NodePool", namespaced=False)
METRICS = Resource("metrics.k8s.io", "v1beta1", "pods", kind="PodMetrics")
OLD = Resource("batch", "v1beta1", "cronjobs", kind="CronJob")
NEW = Resource("batch", "v1", "jobs", kind="Job")


def document(server: FakeApiServer, *resources: dict[str, object]) -> None:
    """Answers with these kinds for the group of NodePools."""
    wanted = match(when=lambda request: request.path == "/apis/hypershift.openshift.io/v1beta1")
    server.faults.add(wanted, faults.Answer(200, {"kind": "APIResourceList", "resources": [*resources]}), times=None)


@pytest.mark.parametrize(
    "name",
    [
        "nodepools",
        "nodepool",
        "NodePool",
        "NODEPOOLS",
        "nodepools.hypershift.openshift.io",
        "nodepool.hypershift.openshift.io",
        "nodepools.v1beta1.hypershift.openshift.io",
        "NodePool.v1beta1.hypershift.openshift.io",
    ],
)
async def test_plural_singular_kind_and_qualified_names_resolve(server: FakeApiServer, name: str) -> None:
    """When `resolve` gets `nodepools`, `nodepool`, `NodePool` or a name qualified with the API group, it should return
    the same resource, with its kind and whether it is namespaced.
    """
    async with server.api_client() as api:
        found = await resolve(api, name)
    assert (found, found.kind, found.namespaced) == (NODEPOOLS, "NodePool", True)


async def test_scope_comes_from_discovery(server: FakeApiServer) -> None:
    """When the CLI resolves a resource name such as `node`, it should learn from API discovery whether the resource is
    namespaced or cluster-scoped.
    """
    async with server.api_client() as api:
        assert not (await resolve(api, "node")).namespaced
        assert await resolve(api, "pods.v1") == PODS


async def test_short_name_resolves_but_cannot_shadow_a_plural_name(server: FakeApiServer) -> None:
    """When a CRD declares the short names `np` and `pods`, the CLI should resolve `np` to that CRD's resource, but
    `pods` should still mean core Pods.
    """
    entry = {"kind": "NodePool", "namespaced": True, "verbs": ["list"], "shortNames": ["np", "pods"]}
    document(server, {"name": "nodepools", **entry})
    async with server.api_client() as api:
        assert await resolve(api, "np") == NODEPOOLS
        assert await resolve(api, "pods") == PODS


async def test_full_name_costs_one_request(server: FakeApiServer) -> None:
    """When the CLI looks up a fully qualified resource name (`plural.version.group`), it should send a single discovery
    request, for that group and version.
    """
    async with server.api_client() as api:
        await resolve(api, str(NODEPOOLS))
    assert [request.path for request in server.requests] == ["/apis/hypershift.openshift.io/v1beta1"]


@pytest.mark.parametrize("name", ["pods", "pod", "Pod"])
async def test_core_name_asks_no_other_group(server: FakeApiServer, name: str) -> None:
    """When the CLI looks up a resource of the core group, it should not read the discovery of any other group."""
    async with server.api_client() as api:
        assert await resolve(api, name) == PODS
    assert [request.path for request in server.requests] == ["/api", "/api/v1"]


async def test_core_short_name_cannot_shadow_another_groups_name(server: FakeApiServer) -> None:
    """When a core resource's short name is also the plural of a CRD, it should resolve to the CRD's resource."""
    pods = {"name": "pods", "kind": "Pod", "namespaced": True, "verbs": ["list"], "shortNames": ["nodepools"]}
    is_core = match(when=lambda request: request.path == "/api/v1")
    server.faults.add(is_core, faults.Answer(200, {"kind": "APIResourceList", "resources": [pods]}), times=None)
    async with server.api_client() as api:
        assert await resolve(api, "nodepools") == NODEPOOLS


async def test_failing_core_discovery_does_not_hide_a_custom_resource(server: FakeApiServer) -> None:
    """When the core group's resources cannot be read, it should still resolve the name of a custom resource."""
    is_core = match(when=lambda request: request.path == "/api/v1")
    server.faults.add(is_core, faults.Answer(503, {"kind": "Status", "code": 503}), times=None)
    async with server.api_client() as api:
        assert await resolve(api, "nodepools") == NODEPOOLS


async def test_ambiguous_name_lists_the_candidates(server: FakeApiServer) -> None:
    """When two API groups both have a resource called `nodepools`, `resolve` should raise an error that lists both
    fully qualified names.
    """
    server.add_resource(KARPENTER)
    async with server.api_client() as api:
        with pytest.raises(CommandError) as error:
            await resolve(api, "nodepools")
        assert str(error.value) == (
            "'nodepools' is ambiguous; use one of these full names: "
            "nodepools.v1.karpenter.sh, nodepools.v1beta1.hypershift.openshift.io"
        )
        assert await resolve(api, "nodepools.karpenter.sh") == KARPENTER


async def test_the_core_group_comes_first(server: FakeApiServer) -> None:
    """When both the core API group and the metrics API group have a resource called `pods`, `resolve` should choose the
    core resource instead of reporting an ambiguous name.
    """
    server.add_resource(METRICS)
    async with server.api_client() as api:
        assert await resolve(api, "pods") == PODS
        assert await resolve(api, "podmetrics") == METRICS


async def test_kind_is_found_in_a_non_preferred_version(server: FakeApiServer) -> None:
    """When `cronjobs` is served only in a non-preferred version of the `batch` group, `resolve` should still find it,
    both as `cronjob` and as `cronjobs.batch`.
    """
    server.add_resource(OLD)
    server.add_resource(NEW)
    async with server.api_client() as api:
        assert await resolve(api, "cronjob") == OLD
        assert await resolve(api, "cronjobs.batch") == OLD
        assert await resolve(api, "jobs.batch") == NEW


async def test_unavailable_api_group_does_not_block_the_others(server: FakeApiServer) -> None:
    """When discovery of one API group fails with 503, the CLI should still resolve resource names in the other groups.
    If a name is not found, the error should mention the unavailable group.
    """
    server.add_resource(METRICS)
    down = match(when=lambda request: request.path == "/apis/metrics.k8s.io/v1beta1")
    server.faults.add(down, faults.status_answer(503, "ServiceUnavailable", "down"), times=None)
    async with server.api_client() as api:
        assert await resolve(api, "nodepools") == NODEPOOLS
        with pytest.raises(CommandError, match=r"no kind called podmetrics \(and these groups did not answer: metrics"):
            await resolve(api, "podmetrics")


async def test_groups_come_from_crds_without_root_discovery(server: FakeApiServer) -> None:
    """When `/api` and `/apis` return 404, the CLI should still resolve a resource name such as `nodepool`, by listing
    CRDs to find the API groups.
    """
    server.create(CRDS, {"metadata": {"name": "nodepools.hypershift.openshift.io"}, "spec": {"group": NODEPOOLS.group}})
    nothing = match(when=lambda request: request.path in {"/api", "/apis"})
    server.faults.add(nothing, faults.Answer(404, "404 page not found", content_type="text/plain"), times=None)
    async with server.api_client() as api:
        assert await resolve(api, "nodepool") == NODEPOOLS
        assert (await resolve(api, "customresourcedefinitions")).plural == "customresourcedefinitions"


@pytest.mark.parametrize(
    ("name", "message"),
    [
        (
            "nodepolls",
            "the server has no kind called nodepolls; did you mean nodepools.v1beta1.hypershift.openshift.io?",
        ),
        ("zebra", "the server has no kind called zebra; kubectl api-resources lists what it has"),
        (
            "nodepools.example.com",
            "no nodepools in example.com; did you mean nodepools.v1beta1.hypershift.openshift.io?",
        ),
        ("nodepools.v9.hypershift.openshift.io", "did you mean nodepools.v1beta1.hypershift.openshift.io?"),
        ("pods/log", "is not a valid resource name"),
        ("../secrets", "is not a valid resource name"),
        ("", "is not a valid resource name"),
    ],
)
async def test_unknown_name_gets_a_suggestion(server: FakeApiServer, name: str, message: str) -> None:
    """When the CLI is given an unknown or malformed resource name, it should report an error and suggest a similar
    resource if there is one, such as `nodepools` for `nodepolls`.
    """
    async with server.api_client() as api:
        with pytest.raises(CommandError) as error:
            await resolve(api, name)
    assert message in str(error.value)


async def test_resource_without_the_list_verb_is_rejected(server: FakeApiServer) -> None:
    """When the CLI is given a resource that has no `list` verb in API discovery, it should report that the server does
    not support listing that resource.
    """
    document(server, {"name": "reviews", "kind": "Review", "verbs": ["create"]})
    async with server.api_client() as api:
        with pytest.raises(CommandError, match="the server does not support the verb 'list' for it"):
            await resolve(api, "reviews")


@pytest.mark.parametrize(
    "body",
    [
        {},
        {"groups": 5},
        {"groups": [5, {"name": None, "versions": {}}]},
        {"kind": "APIGroupDiscoveryList", "items": [5]},
    ],
    ids=str,
)
async def test_malformed_discovery_documents_match_nothing(server: FakeApiServer, body: object) -> None:
    """When `/api` and `/apis` return malformed discovery documents, the CLI should report the requested resource as
    unknown instead of crashing.
    """
    server.faults.add(
        match(when=lambda request: request.path in {"/api", "/apis"}), faults.Answer(200, body), times=None
    )
    async with server.api_client() as api:
        with pytest.raises(CommandError, match="no kind called zebra"):
            await resolve(api, "zebra")


@pytest.mark.parametrize("code", [401, 403, 500])
async def test_discovery_errors_propagate(server: FakeApiServer, code: int) -> None:
    """When the CLI looks up a resource name and API discovery returns 401, 403 or 500, the lookup should raise that
    ApiError instead of claiming that the resource does not exist.
    """
    server.faults.add(match(), faults.status_answer(code, "Reason", "no"), times=None)
    async with server.api_client() as api:
        for name in ("nodepools", "nodepools.hypershift.openshift.io", str(NODEPOOLS)):
            with pytest.raises(ApiError) as error:
                await resolve(api, name)
            assert error.value.status == code


async def test_preferred_version_is_chosen(server: FakeApiServer) -> None:
    """When the CLI resolves a resource name without a version, such as `jobs.batch`, it should choose the API group's
    preferred version, even if discovery lists another version first.
    """
    later = Resource("batch", "v2", "jobs", kind="Job")
    server.add_resource(NEW)
    server.add_resource(later)
    versions = [{"groupVersion": f"batch/{name}", "version": name} for name in ("v1", "v2")]
    group = {"name": "batch", "versions": versions, "preferredVersion": versions[1]}
    for path, body in (("/apis/batch", group), ("/apis", {"kind": "APIGroupList", "groups": [group]})):
        wanted = match(when=lambda request, path=path: request.path == path)
        server.faults.add(wanted, faults.Answer(200, body), times=None)
    async with server.api_client() as api:
        assert await resolve(api, "jobs.batch") == later
        assert await resolve(api, "jobs") == later
        assert await resolve(api, "jobs.v1.batch") == NEW
