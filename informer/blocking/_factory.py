"""The blocking `InformerFactory`, which forwards to its asyncio twin."""

import asyncio
from collections.abc import Callable, Collection, Iterable, Sequence
from datetime import timedelta
from types import TracebackType
from typing import Any, Self, overload

from attrs import evolve

from informer._core.arguments import as_optional_seconds
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._informers.options import InformerOptions, options_or_default
from informer._listerwatcher.shard import Shard
from informer.blocking._callbacks import for_thread
from informer.blocking._connection import Client
from informer.blocking._lifetime import STOP_SECONDS, Lifetime
from informer.blocking._shared_informer import SharedInformer
from informer.checks._field_checks import Check


class InformerFactory:
    """Creates shared informers that run in a background thread, and have a common client, options and lifetime.

    Use it as `with InformerFactory(client) as factory:`, or call `start()` and `stop()`. It has no thread before it is
    started, so it may be created before a fork, but it must be started in the process that uses it. Its threads are
    daemon threads, and do not keep the process alive.

    An informer starts when it is first requested, and runs until the factory stops or `remove_informer` is called.
    Every informer runs in degraded mode: an object is quarantined if it is not valid JSON, or if a check, the model or
    `decode` rejects it.

    The library imitates a client of the package `kubernetes` over its own connections, and uses its settings as
    follows:

    - The token, `default_headers` and `cookie` are read before each request, so the client's refresh hook and exec
      plugin run as usual. Set a header value that is not ASCII as UTF-8 bytes.
    - `ssl_ca_cert`, `cert_file` and `key_file` are read again when the files change.
    - The other TLS and proxy settings are those from the client's creation. As in the client, a password in the proxy's
      URL is ignored, so put it in `proxy_headers`.
    - If `host` changes, requests fail, because a cache must not mix two clusters.
    - `retries`, `connection_pool_maxsize`, `socket_options` and `keep_alive` are ignored.

    It cannot imitate a SOCKS proxy, `proxy_ssl_context`, a host name in `assert_hostname`, a custom pool manager or SSL
    context, or a client whose `call_api` is overridden or wrapped. Pass a plain `ApiClient(client.configuration)`
    instead of the last. Patches of the package's own classes, such as tracing, do not see the library's requests. For a
    `DynamicClient`, pass its `client` attribute.

    Args:
        client: An `ApiClient` of the package `kubernetes`, an API object such as `CoreV1Api`, or the result of
            `connect`. The caller remains responsible for closing it.
        options: The options for every informer. `on_unhealthy` must be a plain function. It runs in a thread of its
            own, so it may block.

    Raises:
        TypeError: `client` is none of the above, or `on_unhealthy` is a coroutine function.
        ValueError: The client has no server address, because it was created before any configuration was loaded.
        ConfigError: The client has a setting that this library cannot honour.
    """

    def __init__(self, client: Client, /, *, options: InformerOptions | None = None) -> None:
        options = options_or_default(options)
        if options.on_unhealthy is not None:
            on_unhealthy = for_thread(options.on_unhealthy, "on_unhealthy")
            options = evolve(options, on_unhealthy=lambda health: asyncio.to_thread(on_unhealthy, health))
        self._lifetime = Lifetime(client, options)
        self._informers: dict[object, SharedInformer[Any]] = {}  # by asyncio twin

    def __enter__(self) -> Self:
        """Start the factory. Each informer starts when it is first requested.

        Raises:
            RuntimeError: The factory was already entered or started.
        """
        self.start()
        return self

    def __exit__(self, et: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None, /) -> None:
        """Stop the factory as `stop()` does. If an unexpected exception stopped an informer, and the block itself has
        not raised, raise that exception.
        """
        self.stop()
        if e is None and self._lifetime.failure is not None:
            raise self._lifetime.failure

    def start(self) -> None:
        """Start the factory without `with`. It runs until `stop()` is called, which may happen in another thread.

        Raises:
            RuntimeError: The factory was already entered or started.
            InformerError: The client is a `Connection` that was closed, or was opened before a fork.
        """
        self._lifetime.start()

    def stop(self, *, timeout: float | timedelta | None = STOP_SECONDS) -> None:
        """Drop the handlers' pending changes, wait for their running calls, and stop all informers.

        It may be called from any thread, from a handler and from a signal handler. It is idempotent, and is a no-op
        before the start and in a forked child.

        It does not wait for your other threads. A loop over `changes()` ends after its current iteration, and a wait
        that is in progress raises `InformerError`. A handler that is itself waiting, for example in `wait_until`, can
        use up the whole timeout, or block `stop(timeout=None)` forever.

        A non-daemon thread of your own keeps the informers working after the main thread has returned.

        Args:
            timeout: The maximum number of seconds to wait for the handlers, or None to wait indefinitely. A handler
                that is still running afterwards is named in a warning, and its thread ends when its call returns.
        """
        self._lifetime.stop(as_optional_seconds(timeout, "timeout"))

    def stopped(self) -> BaseException | None:
        """Wait until the factory has stopped. A program that only has handlers can keep its main thread waiting here.

        Returns:
            The unexpected exception that stopped the informers, or None after a normal stop.

        Raises:
            RuntimeError: The factory has not been started.
            InformerError: The factory was started before a fork.
        """
        self._lifetime.wait_for_stop(lambda: self._lifetime.factory.stopped())  # noqa: PLW0108 - no factory before the start
        return self._lifetime.failure

    @overload
    def informer(
        self,
        resource: Resource,
        /,
        *,
        namespace: str | Collection[str] | None = None,
        label_selector: str | None = "",
        filter_labels: bool | None = None,
        field_selector: str | None = "",
        shard: Shard | None = None,
        checks: Iterable[Check] = (),
        metadata_only: bool = False,
        managed_fields: bool = True,
        optional: bool = False,
    ) -> SharedInformer[KubeObject]: ...
    @overload
    def informer[T](
        self,
        resource: Resource,
        /,
        *,
        model: type[T],
        namespace: str | Collection[str] | None = None,
        label_selector: str | None = "",
        filter_labels: bool | None = None,
        field_selector: str | None = "",
        shard: Shard | None = None,
        checks: Iterable[Check] = (),
        metadata_only: bool = False,
        managed_fields: bool = True,
        optional: bool = False,
    ) -> SharedInformer[T]: ...
    @overload
    def informer[T](
        self,
        resource: Resource,
        /,
        *,
        decode: Callable[[KubeObject], T],
        namespace: str | Collection[str] | None = None,
        label_selector: str | None = "",
        filter_labels: bool | None = None,
        field_selector: str | None = "",
        shard: Shard | None = None,
        checks: Iterable[Check] = (),
        metadata_only: bool = False,
        managed_fields: bool = True,
        optional: bool = False,
    ) -> SharedInformer[T]: ...
    def informer(
        self,
        resource: Resource,
        /,
        *,
        model: type[Any] | None = None,
        decode: Callable[[KubeObject], Any] | None = None,
        namespace: str | Collection[str] | None = None,
        label_selector: str | None = "",
        filter_labels: bool | None = None,
        field_selector: str | None = "",
        shard: Shard | None = None,
        checks: Iterable[Check] = (),
        metadata_only: bool = False,
        managed_fields: bool = True,
        optional: bool = False,
    ) -> SharedInformer[Any]:
        """Return the informer for a resource and a selection of its objects, starting it if it does not exist yet.

        Calls with the same resource, namespace, selectors and shard return the same informer. The method does not
        wait for the cache to sync. `decode` and `checks` run in the informer's thread, so they must not block.

        Args:
            resource: The resource to watch.
            model: The class whose instances the lister and the handlers receive: an attrs class, a dataclass,
                a msgspec Struct, a pydantic model, or a generated client class such as `V1Pod`. An object that does
                not fit the class is quarantined. By default, they receive a `KubeObject`.
            decode: An alternative to `model`: a function that converts a `KubeObject` into the value to cache. Only
                that value is stored. If the function raises or returns None, the object is quarantined.
            namespace: One namespace, a collection of namespaces, or None for all. A collection gives one lister and
                one set of handlers, and requires RBAC permissions only in those namespaces.
                `SharedInformer.add_namespace` can extend it later.
            label_selector: A label selector, as for `kubectl -l`.
            filter_labels: Whether to apply the label selector in the client too. Pass True for an aggregated API
                that ignores the selector, and False for one that interprets it as a query. By default, this is
                detected from the server's responses.
            field_selector: A field selector, as for `kubectl --field-selector`.
            shard: Watch only this shard of the objects, for replicas that divide the work.
            checks: Functions that validate each object before it is decoded, such as
                `checks.duration("spec.nodeDrainTimeout")`.
            metadata_only: If True, request only the objects' metadata. Together with `managed_fields=False`, this needs
                about a quarter of the memory. Any other field of a `model` then always has its default, which logs one
                warning, except for a client's class such as `V1Pod`.
            managed_fields: If False, drop `metadata.managedFields`, which makes up a third of many objects.
            optional: If True, the resource need not be installed. While it is missing, the informer is synced and
                empty, and `health.installed` is False. The cache fills once the resource is installed. If the resource
                disappears while objects are cached, as it can during a control plane upgrade, the informer keeps them
                and reports `failing`. It drops them after ten minutes, or as soon as it sees that the CRD is gone,
                which needs `get` on `customresourcedefinitions` and `apiservices`. If only other API versions are
                served, a new informer is empty but incomplete, and a running one keeps its objects.

        Returns:
            The running informer.

        Raises:
            RuntimeError: The factory has not been started.
            InformerError: The factory has stopped, or was started before a fork.
            ValueError: The same selection was already requested with different values for the other arguments, a
                namespace name is invalid, or `metadata_only` is combined with a check or a required model attribute
                outside `metadata`.
            TypeError: An argument has the wrong type, `checks` is a single check instead of a list, the model is not
                supported, or both `model` and `decode` are given.
        """
        arguments: dict[str, Any] = {
            "model": model,
            "decode": decode,
            "namespace": namespace,
            "label_selector": label_selector,
            "filter_labels": filter_labels,
            "field_selector": field_selector,
            "shard": shard,
            "checks": checks,
            "metadata_only": metadata_only,
            "managed_fields": managed_fields,
            "optional": optional,
        }

        def find_or_start() -> SharedInformer[Any]:
            twin = self._lifetime.factory.informer(resource, **arguments)
            if twin not in self._informers:
                self._informers[twin] = SharedInformer(self._lifetime, twin)
            return self._informers[twin]

        return self._lifetime.call(find_or_start)

    def remove_informer(self, informer: SharedInformer[Any], /) -> None:
        """Stop one informer and remove it from the factory, like controller-runtime's `RemoveInformer`.

        The informer's handlers are removed first, and receive no deletes. The method waits up to 10 s for their running
        calls, unless that would deadlock, as inside such a call. Ctrl-C ends that wait, but not the removal. The
        informer's watch, cache and metric series are then released, and its `changes()` iterators end. Afterwards,
        reads from its lister raise `NotFollowedError`, and `informer` creates a new informer for that selection.

        Informers are shared, so this removes the informer for every caller that has requested it. The method is
        idempotent, and is a no-op after the factory has stopped and in a forked child.

        Args:
            informer: An informer that this factory has returned.

        Raises:
            ValueError: The informer does not belong to this factory.
            TypeError: The argument is not a blocking informer.
        """
        if not isinstance(informer, SharedInformer):
            raise TypeError(
                "the argument of remove_informer() must be an informer that factory.informer() returned,"
                f" not {type(informer).__name__}"
            )
        if informer._lifetime is not self._lifetime:
            raise ValueError(
                f"the informer of {informer.name} does not belong to this factory;"
                " call remove_informer() on the factory that created it"
            )
        if self._lifetime.why_frozen():
            return
        twin = informer._twin

        async def remove() -> None:
            self._informers.pop(twin, None)
            await self._lifetime.factory.remove_informer(twin)

        try:
            informer._remove_handlers()
        finally:
            self._lifetime.try_to_run(remove)

    def wait_for_sync(self, *, timeout: float | timedelta | None = None) -> None:
        """Wait until all of the factory's current informers have synced.

        The wait fails early if the server rejects an informer's requests three times in a row with 400, 401, 403,
        405 or 422. Without a timeout, 404 counts too.

        Args:
            timeout: The maximum number of seconds to wait for all informers together, or None to wait indefinitely.

        Raises:
            SyncError: The timeout expired, the server kept rejecting requests, or the factory stopped during the wait.
                The message names each informer that has not synced, with its last error.
            RuntimeError: The factory has not been started.
            InformerError: The factory has stopped, or was started before a fork.
        """
        self._lifetime.wait(lambda _: self._lifetime.factory.wait_for_sync(timeout=timeout))

    @property
    def informers(self) -> Sequence[SharedInformer[Any]]:
        """A snapshot of the informers that have been requested and not removed, as in `readiness(*factory.informers)`."""
        return [*self._informers.values()]

    def quarantined(self) -> Sequence[QuarantinedObject]:
        """Return the entries of the quarantined objects of all informers, sorted by resource and key.

        Like a read of a lister, this runs in the calling thread and sends no request.

        Raises:
            RuntimeError: The factory has not been started.
            InformerError: The factory has stopped, or was started before a fork.
        """
        self._lifetime.require_running()
        return self._lifetime.factory.quarantined()
