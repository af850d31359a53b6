"""Informers under revoked RBAC permissions, rotated credentials and an overloaded API server."""

import asyncio
import socket
import subprocess
import uuid
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any

import pytest
from attrs import evolve

from informer import (
    ApiListerWatcher,
    Event,
    KubeObject,
    ListerWatcher,
    ListOptions,
    Page,
    Resource,
    SyncError,
    WatchOptions,
)
from tests.processes import CHILD_SECONDS
from tests.real.clusters import GIVE_UP_SECONDS, Cluster
from tests.real.servers import OwnServer, own_server
from tests.real.watching import Counting, followed
from tests.sending import send

pytestmark = pytest.mark.real

RBAC = "rbac.authorization.k8s.io"
ROLES = Resource(RBAC, "v1", "clusterroles", kind="ClusterRole", namespaced=False)
BINDINGS = Resource(RBAC, "v1", "clusterrolebindings", kind="ClusterRoleBinding", namespaced=False)
FLOW = "flowcontrol.apiserver.k8s.io"
LEVELS = Resource(FLOW, "v1", "prioritylevelconfigurations", kind="PriorityLevelConfiguration", namespaced=False)
SCHEMAS = Resource(FLOW, "v1", "flowschemas", kind="FlowSchema", namespaced=False)
VIEWER = {"kind": "User", "name": "viewer", "apiGroup": RBAC}


@pytest.fixture(scope="module")
def server() -> Iterator[OwnServer]:
    """A server with core/v1, whose tokens and certificates the tests change."""
    # So few that the smallest share of them is one request at a time.
    flags = "--max-requests-inflight=20 --max-mutating-requests-inflight=10"
    with own_server("cluster", flags, controllers=False) as made:
        yield made


@pytest.fixture
async def cluster(server: OwnServer, package: str) -> AsyncIterator[Cluster]:
    async with server.cluster(package) as made:
        yield made


class ShortWatches:
    """Asks for watches of a few seconds: a permission is asked for when a watch is opened, and only then."""

    def __init__(self, inner: ListerWatcher[KubeObject]) -> None:
        self._inner = inner
        self.resource = inner.resource

    async def list(self, options: ListOptions, /) -> Page[KubeObject]:
        return await self._inner.list(options)

    def watch(self, options: WatchOptions, /) -> AbstractAsyncContextManager[AsyncIterator[Event[KubeObject]]]:
        return self._inner.watch(evolve(options, timeout=6.0))


async def grant(cluster: Cluster, widgets: Resource) -> str:
    """Let the viewer read the widgets; returns the name of the role and of its binding."""
    name = f"read-{widgets.group}"
    rules = [{"apiGroups": [widgets.group], "resources": [widgets.plural], "verbs": ["list", "watch"]}]
    await cluster.create(ROLES, {"metadata": {"name": name}, "rules": rules})
    role = {"apiGroup": RBAC, "kind": "ClusterRole", "name": name}
    await cluster.create(BINDINGS, {"metadata": {"name": name}, "roleRef": role, "subjects": [VIEWER]})
    return name


async def put(cluster: Cluster, widgets: Resource, namespace: str, *names: str) -> None:
    for name in names:
        await cluster.create(widgets, {"metadata": {"name": name, "namespace": namespace}, "spec": {}})


@pytest.mark.one_client
async def test_watch_resumes_after_a_revoked_permission_is_restored(cluster: Cluster) -> None:
    """When an RBAC permission is revoked and restored, the informer should report the 403, keep its cache, and resume
    without a relist.
    """
    widgets, namespace = await cluster.widgets(), await cluster.namespace()
    await put(cluster, widgets, namespace, "a", "b")
    api = Counting(await cluster.api_client("viewer-token"))
    async with followed(ShortWatches(ApiListerWatcher(api, widgets)), api, synced=False) as seen:
        await seen.failing("403 Forbidden")
        with pytest.raises(SyncError, match="403 Forbidden"):
            await seen.informer.wait_for_sync(timeout=0.5)
        assert seen.states[-1:] == ["failing"]
        role = await grant(cluster, widgets)
        await seen.in_step(cluster.client)
        lists = api.verbs["list"]
        await cluster.delete(BINDINGS, role)
        await cluster.delete(ROLES, role)
        await seen.failing("403 Forbidden: watch widgets")
        assert seen.informer.health.synced
        await cluster.delete(widgets, "a", namespace=namespace)
        await put(cluster, widgets, namespace, "c")
        assert {obj.name for obj in seen.informer.lister.list()} == {"a", "b"}, "what was known can still be read"
        await grant(cluster, widgets)
        await seen.in_step(cluster.client)
        assert seen.states[-3:] == ["live", "failing", "live"]
        assert api.verbs["list"] == lists


def rotate(directory: Path, token: str) -> None:
    """Another token for the administrator, and another key and certificate for the server, of the same authority."""
    pki = directory / "pki"
    tokens = (pki / "tokens.csv").read_text().splitlines()
    kept = [line for line in tokens if line.split(",")[1] != "admin"]
    (pki / "tokens.csv").write_text("\n".join([f'{token},admin,1,"system:masters"', *kept]) + "\n")
    (pki / "names").write_text("subjectAltName=DNS:localhost,IP:127.0.0.1\nextendedKeyUsage=serverAuth\n")
    for command in (
        "openssl ecparam -name prime256v1 -genkey -noout -out server.key",
        "openssl req -new -key server.key -subj /CN=kube-apiserver -out server.csr",
        "openssl x509 -req -in server.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 30 -extfile names -out server.crt",
    ):
        subprocess.run(
            command.split(), cwd=pki, check=True, capture_output=True, stdin=subprocess.DEVNULL, timeout=CHILD_SECONDS
        )


def admin_token(directory: Path) -> str:
    """The one that the server accepts of the administrator."""
    tokens = (directory / "pki" / "tokens.csv").read_text().splitlines()
    (line,) = [line for line in tokens if line.split(",")[1] == "admin"]
    return line.partition(",")[0]


async def test_informer_recovers_from_token_rotation_only_with_the_new_token(
    server: OwnServer, cluster: Cluster
) -> None:
    """When the API server restarts with a new certificate and new tokens, an informer that fetches the new token should
    recover. An informer that keeps the old token should report the 401 and keep its cache.
    """
    widgets, namespace = await cluster.widgets(), await cluster.namespace()
    await put(cluster, widgets, namespace, "a", "b")
    client, old = await cluster.api_client("admin-token"), await cluster.api_client("admin-token")
    for one in (client, old):
        one.configuration.refresh_api_key_hook = None  # which would read the kubeconfig
        one.configuration.api_key["BearerToken"] = f"Bearer {admin_token(server.directory)}"
    fetched: list[str] = []

    async def fetch() -> None:
        fetched.append(admin_token(server.directory))
        client.configuration.api_key["BearerToken"] = f"Bearer {fetched[-1]}"

    new = f"token-{uuid.uuid4().hex}"
    fresh, stale = Counting(client), Counting(old)
    async with (
        followed(ApiListerWatcher(fresh, widgets, on_unauthorized=fetch), fresh) as seen,
        followed(ApiListerWatcher(stale, widgets), stale) as left_behind,
    ):
        await seen.in_step(cluster.client)
        server.kill()
        await asyncio.to_thread(rotate, server.directory, new)
        await seen.failing("Connect")
        await server.start()
        await cluster.served(widgets)
        await cluster.delete(widgets, "a", namespace=namespace)
        await put(cluster, widgets, namespace, "c")
        await seen.in_step(cluster.client)
        assert fetched == [new] * fresh.statuses[401]
        assert fresh.statuses[401] == 1
        assert seen.states[-3:] == ["live", "failing", "live"]
        await left_behind.failing("401 Unauthorized")
        assert {obj.name for obj in left_behind.informer.lister.list()} == {"a", "b"}
        left_behind.asked_little()


def narrow(name: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """A priority level with the smallest share, and the flow schema that sends the viewer's LISTs there.

    The name must be new: a level that is deleted lives on until its last request has ended, and so would count those of another test.
    """
    limited = {"nominalConcurrencyShares": 1, "borrowingLimitPercent": 0, "limitResponse": {"type": "Reject"}}
    resources = {"verbs": ["list"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"], "clusterScope": True}
    rule = {"subjects": [{"kind": "User", "user": {"name": "viewer"}}], "resourceRules": [resources]}
    level = {"metadata": {"name": name}, "spec": {"type": "Limited", "limited": limited}}
    spec = {"priorityLevelConfiguration": {"name": name}, "matchingPrecedence": 2, "rules": [rule]}
    return level, {"metadata": {"name": name}, "spec": spec}


async def hold(client: Any, resource: Resource) -> Any:
    """Ask for a LIST that no socket's buffers hold, and read nothing of it: the server is busy with it meanwhile."""
    response = await send(
        client, "GET", resource.path(), query={}, headers={"Accept-Encoding": "identity"}, timeout=GIVE_UP_SECONDS
    )
    if response.status == 200:
        # Linux can grow a receive buffer to 32 MiB. The whole response would fit, and the server would be free again.
        response.connection.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
    return response


async def test_rate_limited_lists_delay_only_new_informers(cluster: Cluster) -> None:
    """When the server rejects a user's LISTs with 429, a running informer should stay live, and a new informer should
    report the error and sync later.
    """
    widgets, heavy, namespace = await cluster.widgets(), await cluster.widgets(), await cluster.namespace()
    await put(cluster, widgets, namespace, "a", "b")
    for number in range(16):
        meta = {"name": f"heavy{number}", "namespace": namespace}
        await cluster.create(heavy, {"metadata": meta, "spec": {"padding": "x" * 1_000_000}})
    await grant(cluster, widgets)
    await grant(cluster, heavy)
    api = Counting(await cluster.api_client("viewer-token"))
    async with followed(ApiListerWatcher(api, widgets), api, synced=False) as running:
        await running.in_step(cluster.client)
        name = f"narrow-{uuid.uuid4().hex[:8]}"
        level, schema = narrow(name)
        await cluster.create(LEVELS, level)
        await cluster.create(SCHEMAS, schema)
        crowd = await cluster.api_client("viewer-token")
        held: list[Any] = []
        try:
            async with asyncio.timeout(GIVE_UP_SECONDS):
                while not held or held[-1].status == 200:  # until the level exists, and is full
                    held.append(await hold(crowd, heavy))
                    await asyncio.sleep(0.2)
            assert held[-1].status == 429
            again = Counting(await cluster.api_client("viewer-token"))
            async with followed(ApiListerWatcher(again, widgets), again, synced=False) as late:
                await late.failing("429 TooManyRequests: list widgets")
                assert not late.informer.health.synced
                await put(cluster, widgets, namespace, "c")
                for response in held:
                    response.close()
                await late.in_step(cluster.client)
                assert late.states == ["starting", "failing", "live"]
        finally:
            for response in held:
                response.close()
            await cluster.delete(SCHEMAS, name)
            await cluster.delete(LEVELS, name)
        await running.in_step(cluster.client)
        assert running.states[running.states.index("live") :] == ["live"]
