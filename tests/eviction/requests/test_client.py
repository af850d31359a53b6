"""evict and evict_node through both clients a user may bring."""

import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from eviction import EvictionThrottle, Outcome, PodRef, RefusalKind, evict, evict_node
from informer.testing import End, FakeApiServer, faults, match
from informer.testing.eviction import BUDGETS, PODS, FakeEvictions, budget
from tests.clients import CLIENTS, open_blocking_client, open_client, open_configured

pytestmark = pytest.mark.parametrize("client", CLIENTS)
POST = match("create", PODS, subresource="eviction")


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([PODS, BUDGETS], bookmark_period=None) as server:
        FakeEvictions(server)
        yield server


@pytest.fixture
async def api(client: str, server: FakeApiServer) -> AsyncIterator[Any]:
    server.tokens = {"t-1"}
    async with open_client(client, server.url, token="t-1") as api:
        yield api


def create(server: FakeApiServer, name: str, app: str = "web") -> PodRef:
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    return PodRef.of(server.create(PODS, {"metadata": {"name": name, "labels": {"app": app}}, "status": status}))


def posts(server: FakeApiServer) -> list[Any]:
    return [json.loads(one.body) for one in server.requests if one.subresource == "eviction"]


async def test_only_the_unprotected_pod_is_evicted(server: FakeApiServer, api: Any) -> None:
    """When a PDB blocks one of a node's two pods, `evict_node` should evict the other pod, and report the PDB's name
    for the blocked one.
    """
    server.create(BUDGETS, budget("db", {"app": "db"}, allowed=0))
    pods = [create(server, "db-0", "db"), create(server, "web-0")]
    result = await evict_node(api, "n1", pods, throttle=EvictionThrottle(30))
    assert [one.outcome for one in result.results] == [Outcome.REFUSED, Outcome.EVICTED]
    (refusal,) = result.blocked.values()
    assert (refusal.kind, refusal.budget, refusal.status) == (RefusalKind.BUDGET, "db", 429)
    assert {body["deleteOptions"]["preconditions"]["uid"] for body in posts(server)} == {pod.uid for pod in pods}


async def test_dry_run_keeps_the_pod(server: FakeApiServer, api: Any) -> None:
    """When `evict` is called with `dry_run=True`, it should send `dryRun=All`, and the pod should still exist
    afterwards.
    """
    pod = create(server, "web-0")
    assert (await evict(api, pod, dry_run=True)).outcome is Outcome.EVICTED
    assert server.get(PODS, "web-0")
    assert server.requests[-1].query == {"dryRun": "All"}


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize(
    ("fault", "kind"),
    [
        (faults.Answer(503, "busy \xff", content_type="text/plain"), RefusalKind.OVERLOADED),
        (faults.Answer(429, b"Too many requests \xff", content_type="text/plain"), RefusalKind.OVERLOADED),
        (faults.status_answer(403, "Forbidden", "no"), RefusalKind.FORBIDDEN),
        (faults.NoAnswer(), RefusalKind.TRANSIENT),
    ],
    ids=["503", "429", "403", "silence"],
)
async def test_client_retries_never_repeat_an_eviction(
    server: FakeApiServer, client: str, fault: Any, kind: RefusalKind
) -> None:
    """When an eviction fails, `evict` should send only one POST, even if the Kubernetes client has `retries=3`."""
    pod = create(server, "web-0")
    server.faults.add(POST, fault, times=None)
    async with open_client(client, server.url, retries=3, client_go_retries=True) as api:
        refusal = (await evict(api, pod, timeout=30)).refusal
    assert refusal is not None
    assert refusal.kind is kind
    assert len(posts(server)) == 1


async def test_connection_failure_is_transient(client: str) -> None:
    """When the connection is refused, `evict` should return a TRANSIENT rejection instead of raising."""
    async with open_client(client, "http://127.0.0.1:9", retries=None) as api:
        refusal = (await evict(api, PodRef(name="web-0", namespace="default", uid="u"), timeout=30)).refusal
    assert refusal is not None
    assert (refusal.kind, refusal.status) == (RefusalKind.TRANSIENT, None)


async def test_blocking_client_is_rejected(client: str) -> None:
    """When `evict` is given a synchronous Kubernetes client, it should raise a TypeError that recommends
    `kubernetes.aio`.
    """
    api = open_blocking_client(client)
    with pytest.raises(TypeError, match=r"blocks the event loop; use kubernetes\.aio"):
        await evict(api, PodRef(name="web-0", namespace="default", uid="u"))


async def test_expired_token_is_refreshed(
    server: FakeApiServer, client: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When the client's token has expired and the kubeconfig has a new one, `evict` should load the new token and
    succeed.
    """
    kubeconfig = server.kubeconfig(tmp_path / "kubeconfig", token="old")
    monkeypatch.setenv("KUBECONFIG", str(kubeconfig))
    async with await open_configured(client, str(kubeconfig)) as api:
        await evict(api, create(server, "web-0"))
        server.tokens = {"new"}
        server.kubeconfig(kubeconfig, token="new")
        assert (await evict(api, create(server, "web-1"))).outcome is Outcome.EVICTED
    assert server.objects(PODS) == []


async def test_truncated_error_response_is_transient(server: FakeApiServer, api: Any) -> None:
    """When an eviction gets a 404 whose body is cut off by a connection reset, `evict` should report a transient
    failure.
    """
    server.faults.add(POST, faults.Script(b'{"kind":', faults.Wait(1), End.RESET, status=404))
    refusal = (await evict(api, create(server, "web-0"))).refusal
    assert refusal is not None
    assert refusal.kind is RefusalKind.TRANSIENT


async def test_disrupted_pods_backlog_counts_as_a_pdb_rejection(server: FakeApiServer, api: Any) -> None:
    """When an eviction gets a 403 because the PDB's `status.disruptedPods` has too many entries, `evict_node` should
    treat it as a blocking PDB and requeue after the normal 30 s.
    """
    full = budget("web", {"app": "web"}, allowed=1)
    full["status"]["disruptedPods"] = {f"old-{number}": "2026-01-01T00:00:00Z" for number in range(2001)}
    server.create(BUDGETS, full)
    result = await evict_node(api, "n1", [create(server, "web-0")], throttle=EvictionThrottle(30, clock=lambda: 0))
    (refusal,) = result.blocked.values()
    assert (refusal.kind, refusal.budget, refusal.status, result.requeue.delay) == (RefusalKind.BUDGET, "web", 403, 30)
