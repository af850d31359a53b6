"""One real API server as the tests in this directory use it: plain requests, throw-away resources and kubectl."""

import asyncio
import fcntl
import json
import os
import re
import shlex
import subprocess
import tempfile
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Set
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
import yaml
from attrs import define, field
from kubernetes_asyncio.client import ApiClient, ApiException

from informer import Resource
from tests.clients import open_configured
from tests.processes import finished

CRDS = Resource(
    "apiextensions.k8s.io", "v1", "customresourcedefinitions", kind="CustomResourceDefinition", namespaced=False
)
NAMESPACES = Resource("", "v1", "namespaces", kind="Namespace", namespaced=False)
NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")

GIVE_UP_SECONDS = 180.0
"""How long a test waits for what takes a second or two. Servers and machines are slow at times, and only a failure waits so long."""

NONE_NAMED = "INFORMER_TEST_KUBECONFIGS names no kubeconfig; `nox -s real` starts a control plane"

_RBAC = "rbac.authorization.k8s.io"
_ACCOUNTS = Resource("", "v1", "serviceaccounts", kind="ServiceAccount")
_ROLES = Resource(_RBAC, "v1", "clusterroles", kind="ClusterRole", namespaced=False)
_BINDINGS = Resource(_RBAC, "v1", "clusterrolebindings", kind="ClusterRoleBinding", namespaced=False)
_NOT_READY = frozenset({404, 429, 500, 503, 504})
"""What a server answers while it takes up a resource, or is behind."""
MERGE = "application/merge-patch+json"
JSON_PATCH = "application/json-patch+json"


def kubeconfigs() -> list[Path]:
    """The files named in INFORMER_TEST_KUBECONFIGS, separated as in PATH."""
    named = os.environ.get("INFORMER_TEST_KUBECONFIGS", "")
    return [Path(part).resolve() for part in named.split(os.pathsep) if part]


def shared_files() -> Path:
    """Where the servers of 1.20 and 1.36 and other people's files are; skips the test when nobody says."""
    named = os.environ.get("INFORMER_TEST_SHARED", "")
    if not named:
        pytest.skip("needs a server or a file of ../shared, which INFORMER_TEST_SHARED does not name")
    return Path(named).resolve()


def token_of(kubeconfig: Path) -> str:
    """The token in a kubeconfig from `Cluster.account`."""
    return str(yaml.safe_load(kubeconfig.read_text())["users"][0]["user"]["token"])


def may_read(resource: Resource) -> dict[str, Any]:
    """The RBAC rule that an informer needs."""
    return {"apiGroups": [resource.group], "resources": [resource.plural], "verbs": ["list", "watch"]}


async def wait_until(ask: Callable[[], Awaitable[bool]]) -> None:
    """Ask until the answer is yes: servers follow in their own time."""
    async with asyncio.timeout(GIVE_UP_SECONDS):
        while not await ask():  # noqa: ASYNC110 - the other side is another process
            await asyncio.sleep(0.05)


async def _sockets_closed() -> None:
    """Wait for the last bytes of TLS. A loop that ends before them leaves sockets open, which fails whatever test comes next."""
    transports = getattr(asyncio.get_running_loop(), "_transports", {})  # there is no public way to know them
    with suppress(TimeoutError):  # some may belong to who goes on
        async with asyncio.timeout(5):
            while any(transport._sock is not None for transport in [*transports.values()]):  # noqa: ASYNC110 - as above
                await asyncio.sleep(0.01)


@define(eq=False)
class Cluster:
    """A server named in INFORMER_TEST_KUBECONFIGS: what a test asks of it itself, and the clients it hands to the library.

    What a test creates has a group or a namespace of its own, so tests do not disturb each other, nor a user's cluster.

    An API server answers some requests with what it had a moment ago, first of all the first LIST of an informer. So `create` and
    `patch` return once it would answer those with the new state, too.

    Attributes:
        package: whose clients are handed to the library. The test's own requests go through kubernetes-asyncio's always.
        client: one of them, with all rights.
    """

    kubeconfig: Path
    serves_core: bool
    package: str
    _admin: ApiClient
    client: Any
    _clients: list[Any] = field(factory=list, init=False)
    _made: list[tuple[Resource, str]] = field(factory=list, init=False)
    _files: ExitStack = field(factory=ExitStack, init=False)

    async def api_client(self, context: str | None = None, *, kubeconfig: Path | None = None) -> Any:
        """A client of its own, for another user or to be cut off; closed at the end of the test."""
        made = await open_configured(self.package, str(kubeconfig or self.kubeconfig), context)
        self._clients.append(made)
        return made

    async def close(self) -> None:
        """Remove what was made, close the clients."""
        with self._files:
            for resource, name in reversed(self._made):
                await self.delete(resource, name)
                if resource is CRDS:
                    await self._gone(name)
        for made in (*self._clients, self.client, self._admin):
            await made.close()
        await _sockets_closed()

    # ------------------------------------------------------------------ requests

    async def request(
        self, method: str, path: str, body: object = None, *, content_type: str = "application/json"
    ) -> Any:
        """The decoded answer of one request.

        Raises:
            ApiException: the server refused.
        """
        headers = {"Accept": "application/json"} | ({"Content-Type": content_type} if body is not None else {})
        return json.loads(await self._send(method, path, header_params=headers, body=body))

    async def metrics(self) -> str:
        """What the server counts of itself, as Prometheus reads it."""
        return await self._send("GET", "/metrics")

    async def require_streaming_lists(self) -> None:
        """Skips the test on a server that has them turned off."""
        if re.search(r'^kubernetes_feature_enabled\{name="WatchList".* 0$', await self.metrics(), re.MULTILINE):
            pytest.skip("streaming lists need a newer etcd than conda-forge's: put 3.5.13 or later on PATH")

    async def _send(self, method: str, path: str, **request: Any) -> str:
        response = await self._admin.call_api(
            path, method, **request, auth_settings=["BearerToken"], _preload_content=False
        )
        text: str = (await response.read()).decode()
        if response.status >= 300:
            raise ApiException(status=response.status, reason=text)
        return text

    async def create(self, resource: Resource, obj: Mapping[str, Any]) -> dict[str, Any]:
        """POST; kind and apiVersion are filled in."""
        whole = {"apiVersion": resource.api_version, "kind": resource.kind, **obj}
        namespace = obj["metadata"].get("namespace")
        made: dict[str, Any] = await self.request("POST", resource.path(namespace), whole)
        await self._cached(resource.path(namespace, made["metadata"]["name"]), made)
        return made

    async def get(self, resource: Resource, name: str, *, namespace: str | None = None) -> dict[str, Any]:
        found: dict[str, Any] = await self.request("GET", resource.path(namespace, name))
        return found

    async def patch(
        self,
        resource: Resource,
        name: str,
        patch: object,
        *,
        namespace: str | None = None,
        subresource: str = "",
    ) -> dict[str, Any]:
        """A JSON patch when it is a list, else a merge patch."""
        path = resource.path(namespace, name)
        kind = JSON_PATCH if isinstance(patch, list) else MERGE
        below = f"/{subresource}" if subresource else ""
        made: dict[str, Any] = await self.request("PATCH", path + below, patch, content_type=kind)
        await self._cached(path, made)
        return made

    async def _cached(self, path: str, obj: Mapping[str, Any]) -> None:
        """Wait until the watch cache has this version of an object: a GET that names one is answered from there."""
        try:
            await self._answers(f"{path}?resourceVersion={obj['metadata']['resourceVersion']}", _NOT_READY - {404})
        except ApiException as error:
            if error.status != 404:  # its last finalizer is gone, and it too
                raise

    async def delete(self, resource: Resource, name: str, *, namespace: str | None = None) -> None:
        """DELETE; it is fine when it is gone already."""
        try:
            await self.request("DELETE", resource.path(namespace, name))
        except ApiException as error:
            if error.status not in {404, 409}:
                raise

    async def shell(self, command: str, *, stdin: str = "") -> str:
        """Run a command as an administrator of this cluster would, and return its output. It must succeed."""
        with tempfile.TemporaryDirectory() as cache, tempfile.TemporaryFile("w+") as given:
            given.write(stdin)
            given.seek(0)
            process = await asyncio.create_subprocess_shell(
                command,
                env={**os.environ, "KUBECONFIG": str(self.kubeconfig), "KUBECACHEDIR": cache},
                stdin=given,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
            )
            output, errors = await finished(process, GIVE_UP_SECONDS)
        assert process.returncode == 0, f"{command}\n{errors.decode()}"
        return output.decode()

    async def kubectl(self, *arguments: str, stdin: str = "") -> str:
        """As `shell`, for the kubectl on PATH."""
        return await self.shell(shlex.join(["kubectl", *arguments]), stdin=stdin)

    # ------------------------------------------------------------------ throw-away things

    async def own(self, resource: Resource, obj: Mapping[str, Any]) -> dict[str, Any]:
        """Create a cluster-scoped object, and delete it at the end of the test."""
        made = await self.create(resource, obj)
        self._made.append((resource, made["metadata"]["name"]))
        return made

    async def lock(self, name: str) -> None:
        """Keep tests of other processes from using something with a fixed name, until this test ends."""
        key = uuid.uuid5(uuid.NAMESPACE_URL, f"{self.kubeconfig}/{name}")
        file = self._files.enter_context(Path(tempfile.gettempdir(), f"informer-test-{key}.lock").open("w"))  # noqa: SIM115, ASYNC230
        await asyncio.to_thread(fcntl.flock, file, fcntl.LOCK_EX)

    async def account(self, *rules: Mapping[str, Any]) -> Path:
        """The kubeconfig of a new ServiceAccount that has these RBAC rules in all namespaces, and no other rights."""
        name = await self.namespace()
        await self.create(_ACCOUNTS, {"metadata": {"name": name, "namespace": name}})
        if rules:
            await self.own(_ROLES, {"metadata": {"name": name}, "rules": list(rules)})
            role = {"apiGroup": _RBAC, "kind": "ClusterRole", "name": name}
            subject = {"kind": "ServiceAccount", "name": name, "namespace": name}
            await self.own(_BINDINGS, {"metadata": {"name": name}, "roleRef": role, "subjects": [subject]})
            await self.authorized(f"system:serviceaccount:{name}:{name}", rules[-1])
        issued = await self.request("POST", f"{_ACCOUNTS.path(name, name)}/token", {"spec": {}})
        config = yaml.safe_load(self.kubeconfig.read_text())
        for user in config["users"]:
            user["user"] = {"token": issued["status"]["token"]}
        file = Path(self._files.enter_context(tempfile.TemporaryDirectory()), "kubeconfig")
        await asyncio.to_thread(file.write_text, yaml.safe_dump(config))
        return file

    async def namespace(self) -> str:
        """A new namespace; on a server without core/v1 any name will do."""
        name = f"informer-test-{uuid.uuid4().hex[:10]}"
        if self.serves_core:
            await self.own(NAMESPACES, {"metadata": {"name": name}})
        return name

    async def widgets(self, *, schema: Mapping[str, Any] | None = None) -> Resource:
        """A new custom resource in a group of its own, served; any spec is accepted unless there is a schema of it."""
        resource = Resource(f"g{uuid.uuid4().hex[:10]}.kube-informer.test", "v1", "widgets", kind="Widget")
        crd = {
            "metadata": {"name": f"widgets.{resource.group}"},
            "spec": {
                "group": resource.group,
                "scope": "Namespaced",
                "names": {"plural": "widgets", "singular": "widget", "kind": "Widget", "listKind": "WidgetList"},
                "versions": [
                    {
                        "name": "v1",
                        "served": True,
                        "storage": True,
                        "subresources": {"status": {}},
                        "schema": {"openAPIV3Schema": _widget_schema(schema)},
                    }
                ],
            },
        }
        await self.install(crd, resource)
        return resource

    async def nodepools(self) -> Resource:
        """The NodePool resource as published by HyperShift; a cluster that has it already keeps it."""
        published = shared_files() / "data" / "nodepools.crd.yaml"
        if not published.exists():
            pytest.skip(f"{published} is not there")
        name = f"{NODEPOOLS.plural}.{NODEPOOLS.group}"
        await self.lock(name)
        try:
            if "deletionTimestamp" in (await self.get(CRDS, name))["metadata"]:
                await self._gone(name)
            await self.get(CRDS, name)
        except ApiException as error:
            if error.status != 404:
                raise
            crd = yaml.load(published.read_text(), Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader))
            await self.install(crd, NODEPOOLS)
        return NODEPOOLS

    async def install(self, crd: Mapping[str, Any], resource: Resource) -> None:
        """Install a CRD until the end of the test; returns once it is served."""
        name = crd["metadata"]["name"]
        await self.own(CRDS, crd)
        # Until then an earlier CRD of this name may answer for it.
        await wait_until(lambda: self._established(name))
        await self.served(resource)

    async def served(self, resource: Resource) -> None:
        """Wait until the server answers all requests for a custom resource, as some time after the CRD's or its own start."""
        await self._answers(resource.path() + "?limit=1")
        await self._answers(resource.path() + "?resourceVersion=0&limit=1")  # from the watch cache

    async def discovered(self, resource: Resource) -> None:
        """Wait until the server also names the custom resource to who asks what there is: discovery follows in its own time."""
        await self._answers(f"/apis/{resource.group}")
        await self._answers(f"/apis/{resource.group}/{resource.version}")

        async def named() -> bool:
            return resource.group in {one["name"] for one in (await self.request("GET", "/apis"))["groups"]}

        async def aggregated() -> bool:  # the document that kubectl reads
            accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json"
            text = await self._send("GET", "/apis", header_params={"Accept": accept})
            groups = json.loads(text).get("items")
            return groups is None or any(
                one["resource"] == resource.plural
                for group in groups
                if group["metadata"]["name"] == resource.group
                for version in group["versions"]
                for one in version.get("resources", ())
            )

        if self.serves_core:  # the other one keeps no list of groups
            await wait_until(named)
            await wait_until(aggregated)

    async def _answers(self, path: str, not_ready: Set[int] = _NOT_READY) -> None:
        async with asyncio.timeout(GIVE_UP_SECONDS):
            while True:
                try:
                    await self.request("GET", path)
                except ApiException as error:
                    if error.status not in not_ready:
                        raise
                    await asyncio.sleep(0.1)
                else:
                    return

    async def _established(self, crd: str) -> bool:
        conditions = (await self.get(CRDS, crd)).get("status", {}).get("conditions") or ()
        return any((one["type"], one["status"]) == ("Established", "True") for one in conditions)

    async def _gone(self, crd: str) -> None:
        # The server deletes the custom resources first; the next test may install a CRD of this name again.
        async with asyncio.timeout(GIVE_UP_SECONDS):
            while True:
                try:
                    await self.get(CRDS, crd)
                except ApiException as error:
                    if error.status != 404:
                        raise
                    return
                await asyncio.sleep(0.1)

    async def authorized(self, user: str, rule: Mapping[str, Any], *, allowed: bool = True) -> None:
        """Wait until the server has taken up that a user may do, or may no longer do, what a rule of a role says."""
        group, resource, verb = (rule[name][0] for name in ("apiGroups", "resources", "verbs"))
        resource, _, subresource = resource.partition("/")
        attributes = {"group": group, "resource": resource, "subresource": subresource, "verb": verb}
        review = {
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SubjectAccessReview",
            "spec": {"user": user, "resourceAttributes": attributes},
        }

        async def taken_up() -> bool:
            answer = await self.request("POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", review)
            return answer["status"]["allowed"] is allowed

        await wait_until(taken_up)


@asynccontextmanager
async def cluster_of(kubeconfig: Path, *, core: bool, package: str) -> AsyncIterator[Cluster]:
    """The server of this kubeconfig, for one test; what is made of it is removed afterwards."""
    clients = [await open_configured(one, str(kubeconfig)) for one in ("kubernetes_asyncio", package)]
    made = Cluster(kubeconfig, core, package, *clients)
    try:
        yield made
    finally:
        await made.close()


def _widget_schema(schema: Mapping[str, Any] | None) -> dict[str, Any]:
    anything = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    return {"type": "object", "properties": {"spec": schema or anything, "status": anything}}
