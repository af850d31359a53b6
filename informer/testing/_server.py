"""`FakeApiServer`: an in-process Kubernetes API server that serves any resource over HTTP and can inject faults."""

import json
import time
from collections.abc import Awaitable, Callable, Iterable
from datetime import datetime
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from attrs import frozen

from informer._core.concurrency.loop_thread import LoopThread
from informer._core.resource import Resource
from informer.controller._manager.manager import LAST_ENTERED
from informer.resources import CUSTOM_RESOURCE_DEFINITIONS
from informer.testing import _crds as crds
from informer.testing._apiserver import api_errors, rbac
from informer.testing._apiserver.encoding import encode
from informer.testing._apiserver.exchange import End, Exchange
from informer.testing._apiserver.history import Key
from informer.testing._apiserver.listener import Site
from informer.testing._apiserver.objects import Served, Subresource
from informer.testing._apiserver.requests import RecordedRequest
from informer.testing._apiserver.watches import OpenWatch, WatchRules, WatchServer
from informer.testing._cluster import FakeCluster
from informer.testing._router import Router
from informer.testing._threads import in_serving_thread, on_serving_loop
from informer.testing._virtual import now as loop_now
from informer.testing.faults import Faults
lazy from informer._client import generated_package

# Python evaluates an alias only on demand, so the pytest plugin can import this name without loading the client.
type ApiClient = generated_package.client.ApiClient


class FakeApiServer(FakeCluster):
    """An in-process Kubernetes API server for tests. It has no etcd, no controllers and no admission plugins.

    Use it as `async with FakeApiServer([PODS]) as server:`, or call `start()` and `stop()`. Stored objects survive a
    restart. The server runs on the current event loop and uses that loop's clock, so on a `VirtualTimeLoop` its
    timeouts take no real time.

    To test blocking code, write `with FakeApiServer([PODS]) as server:` instead. The server then runs in a thread of
    its own, in real time, and its methods may be called from any thread. Its coroutines may be awaited on any event
    loop, as in `asyncio.run(server.stop())`. Functions that you give to the server, such as faults, run in its thread.

    The program under test talks to the server over HTTP. The test itself can read and change objects directly, with
    the synchronous methods inherited from `FakeCluster`. Unlike a request, those accept unknown fields, metadata of the
    wrong type and incomplete owner references.

    Unlike a real API server, it does not require namespaces to exist, and fills in no defaults except a pod's
    `dnsPolicy` and a Secret's `type`. It treats a strategic merge patch, and a server-side apply to the `scale`
    subresource, as a JSON merge patch. There is no kubelet, so a pod never starts, and a deleted pod has no grace
    period.

    A request's unknown fields are pruned or rejected as by a real server, but values are not validated against a
    schema. The fields of a custom resource are known only if its CustomResourceDefinition is stored in the server.
    Those of built-in kinds come from the installed kubernetes-asyncio. With a release after 34, fields that Kubernetes
    1.34 lacks are accepted too, and with a release before 34, built-in kinds accept every field. A stored unknown field
    is pruned or rejected only if a request changes its value, or if an apply contains it.

    It also differs from Kubernetes 1.34 in these details:

    - If a write removes the last finalizer of a terminating object, the DELETED event no longer shows that finalizer.
    - A change of a Deployment's annotations does not increment its generation. Less common built-in kinds, such as
      webhook configurations, have no generation.
    - If a custom resource has no status subresource, a change of `status` does not increment the generation, and an
      apply does not remove the status fields that it now omits.
    - Deleting a Job without a propagation policy returns a `Status`. Kubernetes uses `Orphan`, and returns the Job.
    - A DELETE of a collection ignores `limit`, where Kubernetes deletes one page.
    - An eviction with a stale `resourceVersion` precondition gets no 409, and one without `metadata.name` gets no 400.
      An eviction from a terminating namespace gets 403 only if that namespace is in `FakeEvictions.terminating`.
    - A null in a custom resource's field that is not `nullable` is stored. Kubernetes prunes it, and rejects an apply
      with 422.
    - Stored objects keep a field that is removed from their CRD, and a version keeps its subresources when the CRD is
      updated.
    - An unknown field in a write to the `scale` subresource causes no warning and no rejection.
    - If an apply has an unknown field in a list that is merged by key, the error identifies the item by its index, and
      not by its key. A repeated key in a list, such as a name in `env`, is rejected only in `metadata`.
    - An apply merges only lists in `metadata` and common built-in lists, such as `containers`. Other lists are atomic
      whatever their schema says, including a custom resource's `conditions`.
    - If an apply omits a map in a custom resource, and another manager has added a field to that map, the map remains
      with that field. Kubernetes removes the map.
    - If an apply changes `podSelector` or `emptyDir` to `{}`, the field is absent until the next apply.
    - An empty list in a built-in object, such as `args: []`, is stored and counts as a change of the spec. Kubernetes
      drops it.
    - Adding `data: {}` to an immutable Secret that has no data gets no 422.
    - A POST of a Node ignores its `status`. A PUT of a Service that does not exist gets 404, where Kubernetes creates
      it.
    - A request for only the metadata of one object returns the whole object.
    - A field selector can name a field that the CRD does not declare as selectable, where Kubernetes responds with 400.
      A selector for `regarding.name` of Events in `events.k8s.io` gets 400, although Kubernetes supports it.

    Args:
        resources: The resources to serve. Add more later with `add_resource`.
        host: The address to listen on.
        port: The port to listen on, or 0 to pick a free port. The server keeps its port when it is restarted.
        bookmark_period: Seconds between the bookmarks of a watch that allows bookmarks, or None to send no periodic
            bookmarks.
        now: Returns the time for timestamps and the Date header. The default follows the clock of a virtual loop.
        seed: The seed for UIDs and generated names, which are therefore the same in every test run.
        git_version: The Kubernetes version that `/version` reports. It does not change how the server behaves.
        initial_status: Whether a new pod, Job or other common built-in object that has no `status` gets the one that a
            real server gives it, such as the phase Pending. The default is False, but becomes True on entering `with`.
        install_crds: Whether writing a CustomResourceDefinition makes the server serve its resource, and deleting it
            removes that resource. `CUSTOM_RESOURCE_DEFINITIONS` must be served. The default is False, but becomes True
            on entering `with`. Each version has separate objects.

    Attributes:
        install_crds: The argument of that name. Assign True to enable it for later writes.
        requests: Every HTTP request received so far, oldest first.
        faults: The rules that inject faults into requests. The module `informer.testing.faults` has the faults.
        watch_rules: Settings for watches: `bookmark_period`, `final_bookmark`, `streaming_lists`,
            `expired_in_stream` and `timeout`.
    """

    def __init__(
        self,
        resources: Iterable[Resource] = (),
        *,
        host: str = "127.0.0.1",
        port: int = 0,
        bookmark_period: float | None = 60.0,
        now: Callable[[], datetime] = loop_now,
        seed: int = 0,
        git_version: str = "v1.34.0",
        initial_status: bool | None = None,
        install_crds: bool | None = None,
    ) -> None:
        super().__init__(resources, now=now, seed=seed)
        self._initial_status = initial_status
        self._objects.adds_status = bool(initial_status)
        self.install_crds = install_crds
        self._objects.after_write = self._after_write
        self._made_at = time.monotonic()
        self._deployment_lease = ""  # the name of the Lease of a `FakeDeployment`
        self.faults = Faults()
        self.watch_rules = WatchRules(bookmark_period=bookmark_period)
        self._site = Site(self._answer, now, host, port)
        self.requests: list[RecordedRequest] = self._site.requests
        self._watches = WatchServer(self._history, self.watch_rules, self._random, self._site.notify)
        self._router = Router(self._served, self._removed, self._objects, self._watches, self.faults, git_version)

    # ------------------------------------------------------------------ start and stop

    @on_serving_loop
    async def start(self) -> None:
        """Start listening. After a `stop()`, the server listens on the same port as before.

        Raises:
            RuntimeError: The server is already running.
        """
        await self._site.start()

    @on_serving_loop
    async def stop(self) -> None:
        """Stop listening and abort all connections, as a crashed server would. Stored objects are kept.

        On Windows' default event loop, asyncio may log an exception if a client connects at this very moment.
        """
        await self._site.stop()

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self, et: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None, /
    ) -> None:
        await self.stop()

    def __enter__(self) -> Self:
        if self._serving_thread is not None:
            raise RuntimeError("the server is already running")
        thread = LoopThread(self, "the fake API server")
        thread.start()
        self._serving_thread = thread
        self._objects.adds_status = self._initial_status is not False
        self.install_crds = self.install_crds is not False
        return self

    def __exit__(self, et: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None, /) -> None:
        assert self._serving_thread is not None
        try:
            self._serving_thread.close()
        finally:
            self._serving_thread = None

    @property
    def url(self) -> str:
        """The server's base URL, such as `http://127.0.0.1:40123`.

        Raises:
            RuntimeError: The server has no port yet because it has not been started.
        """
        if not self._site.port:
            raise RuntimeError(
                "the server has no address yet: start it first, with `async with` or `await start()`, "
                "or with `with` in blocking code"
            )
        return f"http://{self._site.host}:{self._site.port}"

    def api_client(self, *, token: str | None = None) -> ApiClient:
        """Create a kubernetes-asyncio `ApiClient` for this server. Use it in `async with` so that it is closed.

        Args:
            token: A bearer token to send with each request. It is only checked if `tokens` is set.

        Raises:
            RuntimeError: The server has no port yet because it has not been started.
        """
        configuration = generated_package.client.Configuration(host=self.url)
        # By default, each new connection pool loads all system CA certificates, which blocks the loop for 30 ms. During
        # an outage, leader election creates a pool every two seconds. A single dummy CA avoids that cost.
        configuration.ssl_ca_cert = str(Path(__file__).with_name("authority.pem"))
        if token is not None:
            configuration.api_key = {"BearerToken": f"Bearer {token}"}
        client = generated_package.client.ApiClient(configuration)
        # A proxy from the environment could not reach this server, and aiohttp looks for one in a thread, which makes
        # the order of requests random. Older releases of kubernetes-asyncio have no setting for this.
        configuration.trust_env = client.rest_client.pool_manager._trust_env = False
        return client

    def kubeconfig(self, path: str | Path, *, token: str | None = None) -> Path:
        """Write a kubeconfig file that points kubectl or another program at this server.

        Args:
            path: The file to write. Its content is JSON, which is valid YAML.
            token: A bearer token to put into the file.

        Returns:
            The path of the file.

        Raises:
            RuntimeError: The server has no port yet because it has not been started.
        """
        user = {} if token is None else {"token": token}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "fake", "cluster": {"server": self.url}}],
            "users": [{"name": "fake", "user": user}],
            "contexts": [{"name": "fake", "context": {"cluster": "fake", "user": "fake"}}],
            "current-context": "fake",
        }
        path = Path(path)
        path.write_text(json.dumps(config, indent=2))
        return path

    # ------------------------------------------------------------------ clients

    @in_serving_thread
    def _list_requests(self, resource: Resource | None = None) -> list[RecordedRequest]:
        """Return the LIST requests received so far, for one resource or for all. Each page is a request."""
        return self._asked("list", resource)

    @in_serving_thread
    def _open_watches(self, resource: Resource | None = None) -> list[RecordedRequest]:
        """Return the WATCH requests received so far, for one resource or for all."""
        return self._asked("watch", resource)

    @property
    def open_connections(self) -> int:
        """The number of open client connections, including idle connections."""
        return self._site.open_connections

    @in_serving_thread
    def open_watches(self, resource: Resource | None = None) -> int:
        """Return the number of watches that are currently open, for one resource or for all."""
        return len(self._open(resource))

    @on_serving_loop
    async def wait_until(self, condition: Callable[[], bool], *, timeout: float = 60.0) -> None:  # noqa: ASYNC109  # the error reports it
        """Wait until a condition on the server's state is true.

        The condition is evaluated again whenever a request arrives or completes, a watch starts, or a connection
        opens or closes. Other changes, such as those inside your operator, do not trigger an evaluation. A `with`
        server also evaluates it every 10 ms, so there the condition may look at what your program's threads have done.

        Args:
            condition: A function without arguments, such as `lambda: len(server.objects(PODS)) == 2`.
            timeout: The longest wait, in seconds of the event loop's clock.

        Raises:
            TimeoutError: No evaluation before the timeout was true. The message lists the last requests.
        """
        # Polling would keep a virtual clock busy, but a server in a thread always runs in real time.
        await self._site.wait_until(condition, timeout, interval=None if self._serving_thread is None else 0.01)

    @in_serving_thread
    def send_to_watches(self, data: bytes, resource: Resource | None = None) -> None:
        """Write raw bytes, such as a malformed event, into every open watch.

        Args:
            data: The bytes to send. End them with a newline to make them a complete line.
            resource: If given, only the watches of this resource are affected.
        """
        for watch in self._open(resource):
            watch.order(self._history.version, data)

    @in_serving_thread
    def end_watches(self, resource: Resource | None = None, *, end: End = End.CLOSE) -> None:
        """End every open watch after it has sent the events that are already pending.

        Args:
            resource: If given, only the watches of this resource are affected.
            end: How each watch ends: cleanly, with a dropped or reset connection, or by going silent.
        """
        for watch in self._open(resource):
            watch.order(self._history.version, end)

    @in_serving_thread
    def expire_watches(self, resource: Resource | None = None) -> None:
        """End every open watch with an ERROR event of status 410 Expired, which makes a client list again.

        Args:
            resource: If given, only the watches of this resource are affected.
        """
        for watch in self._open(resource):
            body = api_errors.watch_expired(watch.position, self._history.version).body
            watch.order(self._history.version, b'{"type":"ERROR","object":' + encode(body) + b"}\n")
            watch.order(self._history.version, End.CLOSE)

    # ------------------------------------------------------------------ authentication and RBAC

    @property
    def tokens(self) -> set[str] | None:
        """The bearer tokens that the server accepts, or None (the default) to accept every request.

        Assign a set to reject all other requests with 401. Watches that are already open are not affected.
        """
        return self._router.tokens

    @tokens.setter
    def tokens(self, tokens: set[str] | None) -> None:
        self._router.tokens = tokens

    @in_serving_thread
    def forbid(self, resource: Resource, *verbs: str, namespace: str | None = None) -> None:
        """Reject requests for a resource with 403 Forbidden, as RBAC would, until `allow` is called.

        Args:
            resource: The resource to deny access to. Its subresources are denied as well.
            *verbs: The RBAC verbs to deny, such as `"list"` and `"watch"`. If none is given, all verbs are denied.
            namespace: If given, only requests for this namespace are denied, and not those across all namespaces.
        """
        self._router.forbid(resource, verbs, namespace)

    @in_serving_thread
    def allow(self, resource: Resource) -> None:
        """Undo every `forbid` call for a resource."""
        self._router.allow(resource)

    @in_serving_thread
    def role(self, name: str, *, namespace: str | None = None) -> str:
        """Generate the least-privilege RBAC role for all HTTP requests that the server has received.

        Call this at the end of a test that exercises everything your program does. Direct calls such as
        `server.create()` are not HTTP requests and add no permissions. An informer starts its watch only after it has
        synced, so let it see a change before you call this.

        The role also includes the permissions that OpenShift requires for setting owner references, except `delete`
        on an object whose owners are changed by a PUT, or are all removed at once. If a `Manager` in this process has
        used the server, the role includes the permissions for that manager's Events.

        Args:
            name: The name of the role.
            namespace: If given, generate a Role in this namespace instead of a ClusterRole. The Role also covers the
                Lease of a `FakeDeployment`, because a deployed operator keeps its Lease in its own namespace.

        Returns:
            The role as a YAML manifest.

        Raises:
            ValueError: `namespace` was given, but a request was for another namespace or for the whole cluster.
        """
        plurals = {(one.resource.group, one.kind): one.resource.plural for one in self._served.values()}
        for_manager = bool(self.requests) and LAST_ENTERED.get(self.url, 0.0) >= self._made_at
        # An optional informer reads the CRD and the APIService of a removed resource, but works without that
        # permission.
        needed = [one for one in self.requests if not self._router.asks_for_removed_definition(one)]
        if namespace is not None and self._deployment_lease:
            needed = [rbac.move_lease(one, self._deployment_lease, namespace) for one in needed]
        return rbac.role(name, needed, namespace, plurals, for_manager=for_manager)

    @in_serving_thread
    def add_subresource(self, resource: Resource, name: str, handler: SubresourceHandler) -> None:
        """Serve a subresource, such as `eviction` of pods, with a handler of your own.

        The handler receives POST requests. A handler for the subresource `log` also receives GET requests and
        returns plain text. Without such a handler, the log of every pod is empty.

        Args:
            resource: The parent resource.
            name: The name of the subresource.
            handler: Called with a `SubresourceCall` for each request.

        Raises:
            LookupError: The parent resource is not served.
        """

        async def answer(request: RecordedRequest, body: Any) -> tuple[int, Any]:
            return await handler(SubresourceCall(self, resource, request.namespace, request.name, body, request))

        # A subresource can have another kind than its parent, such as Eviction in policy/v1. The handler's optional
        # `discovery` attribute declares that kind.
        discovery = getattr(handler, "discovery", {})
        self._find(resource).subresources[name] = Subresource(answer, discovery)

    @in_serving_thread
    def remove_resource(self, resource: Resource) -> None:
        """Stop serving a resource, as if its CRD had been deleted.

        Its objects are deleted, its open watches end, and later requests for it get 404.

        Raises:
            LookupError: The resource is not served.
        """
        super().remove_resource(resource)
        self.end_watches(resource)

    @in_serving_thread
    def restore(self, version: str) -> None:
        """Roll back to an earlier resource version, as restoring an etcd backup does, and drop all open watches.

        The resource version counter is rolled back too. A client that resumes its watch from a later version
        therefore receives no events until the counter has caught up (kubernetes#107457).

        Args:
            version: An earlier value of `resource_version`.

        Raises:
            ValueError: The version has been compacted, or is newer than the current version.
        """
        super().restore(version)
        self.end_watches(end=End.DROP)

    async def _answer(self, exchange: Exchange) -> None:
        await self._router.answer(exchange)

    def _after_write(self, served: Served, key: Key) -> None:
        if self.install_crds and served.resource == CUSTOM_RESOURCE_DEFINITIONS:
            stored = served.table.objects.get(key)
            crds.install(self, key[1], stored.tree if stored else None, [one.resource for one in self._served.values()])

    def _asked(self, verb: str, resource: Resource | None) -> list[RecordedRequest]:
        return [one for one in self.requests if one.verb == verb and (resource is None or one._asks_for(resource))]

    def _open(self, resource: Resource | None) -> list[OpenWatch]:
        return [one for one in self._watches.open if resource is None or one.request._asks_for(resource)]


# This follows the server, because attrs resolves the names in the annotations of `__init__` when it builds the class.
@frozen
class SubresourceCall:
    """The argument of a `SubresourceHandler`: one request to a subresource such as `pods/eviction`.

    Attributes:
        server: The server that received the request. Use it to read and change objects.
        resource: The resource of the parent object.
        namespace: The parent object's namespace, or an empty string if it is cluster-scoped.
        name: The parent object's name.
        body: The decoded JSON body, or None if the request has no body.
        request: The whole request, including its query parameters and headers.
    """

    server: FakeApiServer
    resource: Resource
    namespace: str
    name: str
    body: Any
    request: RecordedRequest


type SubresourceHandler = Callable[[SubresourceCall], Awaitable[tuple[int, Any]]]
"""An async function that handles a `SubresourceCall`.

It returns the HTTP status code and the response body, or raises `StatusError` to reject the request.
"""
