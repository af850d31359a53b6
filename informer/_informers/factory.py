"""`InformerFactory`: informers that share a client, options and a lifetime."""

from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from datetime import timedelta
from functools import partial
from types import TracebackType
from typing import Any, Self, overload

from attrs import evolve, fields_dict, frozen
from msgspec import Struct

from informer._client.adapters.api_client import find_api_client
from informer._client.http.transport import CallsApi, Transport
from informer._client.lister_watcher import ApiListerWatcher, explain_not_found
from informer._client.optional import OptionalListerWatcher
from informer._core.arguments import as_optional_seconds, plain_string, require_takes
from informer._core.concurrency.aio import BackgroundTasks
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.resource import Resource, require_namespace, require_resource
from informer._core.selectors import field_terms, is_immutable_term, name_selector, optional_selector
from informer._degraded.lister_watcher import DegradedListerWatcher
from informer._degraded.quarantine import Quarantine
from informer._degraded.validator import PrivateDecoder
from informer._informers import waiting
from informer._informers.model_informer import ModelInformer
from informer._informers.options import InformerOptions, options_or_default
from informer._informers.scope import PerNamespace
from informer._informers.shared_informer import SharedInformer, runtime_of
from informer._listerwatcher.protocol import ListerWatcher
from informer._listerwatcher.shard import Shard, require_shard
from informer._listerwatcher.source_info import inherit
from informer._models.read.reader import Reader
from informer.checks._field_checks import Check, as_checks, require_metadata_checks


@frozen
class _Selection:
    """The set of objects that an informer watches. A factory has one informer per selection."""

    resource: Resource
    namespace: str | tuple[str, ...]
    label_selector: str
    field_selector: str
    shard: Shard | None
    is_private: bool = False  # see `PrivateDecoder`

    def widened(self) -> _Selection:
        """Return this selection without the selectors that an object can stop matching.

        The shard and the field selectors on name and node are kept, because those properties of an object do not
        change.
        """
        fixed = filter(is_immutable_term, field_terms(self.field_selector))
        return evolve(self, label_selector="", field_selector=",".join(fixed))

    def __str__(self) -> str:
        namespace = self.namespace if isinstance(self.namespace, str) else ",".join(self.namespace)
        parts = (
            ("ns", namespace),
            ("labels", self.label_selector),
            ("fields", self.field_selector),
            ("shard", str(self.shard or "")),
        )
        return " ".join(f"{name}={text}" for name, text in parts if text)


@frozen
class _Decoding:
    """The arguments of `InformerFactory.informer` that must be equal for two callers to share an informer."""

    model: type[Any] | None
    decode: Callable[[KubeObject], object] | None
    checks: tuple[Check, ...]
    metadata_only: bool
    managed_fields: bool
    optional: bool
    filter_labels: bool | None


def _one_or_several(namespace: str | Collection[str] | None) -> str | tuple[str, ...]:
    if namespace is None or isinstance(namespace, str) or not isinstance(namespace, Collection):
        require_namespace(namespace)
        return plain_string(namespace or "")
    for name in namespace:
        require_namespace(name)
    names = tuple(sorted({*map(plain_string, namespace)}))
    if not names or not all(names):
        raise ValueError(
            "namespace must list at least one name, and no name may be empty; for all namespaces, pass namespace=None"
        )
    return names


def _require_wrapped_source(source: object) -> None:
    """Check the result of the user's `wrap` function."""
    if not isinstance(getattr(source, "resource", None), Resource):
        raise TypeError(
            f"the function passed as wrap= returned {type(source).__name__}, but it must return a source"
            " of objects (a ListerWatcher) with the same `resource` attribute as the source that it receives"
        )


class FactorySetup(Struct, frozen=True):
    """What the informers of one factory have in common. The rest of the library gets it from `setup_of`."""

    api: Transport
    options: InformerOptions
    lifetime: BackgroundTasks


class InformerFactory:
    """Creates shared informers that have a common API client, options and lifetime.

    Use it as `async with InformerFactory(api) as factory:`. In an application with its own startup and shutdown
    hooks, call `await factory.start()` and `await factory.stop()` instead, from any tasks.

    An informer starts when it is first requested, and runs until the factory stops or `remove_informer` is called.
    An unexpected exception in one informer stops all of them. Every informer runs in degraded mode: an object is
    quarantined if it is not valid JSON, or if a check, the model or `decode` rejects it.

    If your own client has a custom aiohttp session, for example to add a gateway's header, every request uses that
    session. That includes the Lease renewals of leader election, which still do not queue behind other requests.

    A load balancer that verifies client certificates itself rejects an expired one without a 401, so
    `on_unauthorized` is not called there. Renew such a certificate before it expires.

    Args:
        api_client: An `ApiClient` of `kubernetes_asyncio` or `kubernetes.aio`, or an API object such as `CoreV1Api`.
            The caller remains responsible for closing it.
        options: The options for every informer.
        on_unauthorized: A coroutine function that is awaited after each 401 response, to refresh the credentials.
        wrap: A function that wraps the source of every informer, for example in a filter. The wrapper sees the
            objects before they are validated.
        on_failure: Called with the unexpected exception that stopped a factory that was started with `start()`. It
            may be a coroutine function. By default, the exception's type is logged as an error.

    Raises:
        TypeError: `api_client` is not an async API client, or `on_failure` is not a function of one argument.
        ValueError: The client has no server address, because it was created before any configuration was loaded.
    """

    def __init__(
        self,
        api_client: CallsApi,
        /,
        *,
        options: InformerOptions | None = None,
        on_unauthorized: Callable[[], Awaitable[None]] | None = None,
        wrap: Callable[[ListerWatcher[KubeObject]], ListerWatcher[KubeObject]] | None = None,
        on_failure: Callable[[BaseException], object] | None = None,
    ) -> None:
        api = find_api_client(api_client, instead="informer.blocking.InformerFactory")
        self._setup = FactorySetup(api, options_or_default(options), BackgroundTasks())
        self._on_unauthorized = on_unauthorized
        self._wrap = wrap
        require_takes(on_failure, 1, "on_failure")
        self._on_failure = on_failure
        self._used = False
        self._informers: dict[_Selection, tuple[_Decoding, SharedInformer[Any]]] = {}

    async def __aenter__(self) -> Self:
        """Start the factory. Each informer starts when it is first requested.

        Raises:
            RuntimeError: The factory was already entered or started.
        """
        await self._new_lifetime().__aenter__()
        return self

    async def __aexit__(
        self, et: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None, /
    ) -> None:
        """Stop all informers, normally within a second. If an unexpected exception stopped an informer, raise that
        exception.
        """
        await self._setup.lifetime.__aexit__(et, e, tb)

    async def start(self) -> None:
        """Start the factory without `async with`. It runs until `stop()` is called, which may happen in another task.

        Raises:
            RuntimeError: The factory was already entered or started.
        """
        await self._new_lifetime().start("informers", self._on_failure)

    async def stop(self) -> None:
        """Stop all informers of a factory that was started with `start()`, normally within a second.

        A handler that suppresses its cancellation delays the stop. This is idempotent, and is a no-op before the start.
        It does not raise an informer's exception; `stopped()` returns that.

        Raises:
            RuntimeError: The factory is running in an `async with` block.
        """
        await self._setup.lifetime.stop()

    async def stopped(self) -> BaseException | None:
        """Wait until the factory has stopped. Return the unexpected exception that stopped it, or None after a normal
        stop.
        """
        return await self._setup.lifetime.stopped()

    def _new_lifetime(self) -> BackgroundTasks:
        if self._used:
            raise RuntimeError("this InformerFactory was already started and cannot be reused; create a new one")
        self._used = True
        return self._setup.lifetime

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

        Calls with the same resource, namespace, selectors and shard return the same informer, even if `add_namespace`
        or `remove_namespace` has since changed its namespaces. The method does not wait for the cache to sync.

        Args:
            resource: The resource to watch.
            model: The class whose instances listers, handlers and controllers receive: an attrs class, a dataclass,
                a msgspec Struct, a pydantic model, or a generated client class such as `V1Pod`. An object that does
                not fit the class is quarantined. By default, they receive a `KubeObject`.
            decode: An alternative to `model`: a function that converts a `KubeObject` into the value to cache. Only
                that value is stored. If the function raises or returns None, the object is quarantined. Because
                it may drop any field, `Context.get_or_create` first reads the object from the API server, and so does a
                patch that depends on the stored conditions or on the absence of a field. A write that is skipped as a
                no-op can return the cached object, without the dropped fields.
            namespace: One namespace, a collection of namespaces, or None for all. A collection gives one lister and
                one set of handlers, and requires RBAC permissions only in those namespaces.
                `SharedInformer.add_namespace` can extend it later.
            label_selector: A label selector, as for `kubectl -l`.
            filter_labels: Whether to apply the label selector in the client too. Pass True for an aggregated API
                that ignores the selector, and False for one that interprets it as a query. By default, this is
                detected from the server's responses.
            field_selector: A field selector, as for `kubectl --field-selector`.
            shard: Watch only this shard of the objects, for replicas that divide the work. An object and its owner
                are usually in different shards, so watch owned and referenced resources without a shard.
            checks: Functions that validate each object before it is decoded, such as
                `checks.duration("spec.nodeDrainTimeout")`.
            metadata_only: If True, request only the objects' metadata. Together with `managed_fields=False`, this
                needs about a quarter of the memory. Any other field of a `model` then always has its default, which
                logs one warning, except for a client's class such as `V1Pod`.
            managed_fields: If False, drop `metadata.managedFields`, which makes up a third of many objects.
            optional: If True, the resource need not be installed. While it is missing, the informer is synced and
                empty, and `health.installed` is False. The cache fills once the resource is installed. If the
                resource disappears while objects are cached, as it can during a control plane upgrade, the informer
                keeps them and reports `failing`. It drops them after ten minutes, or as soon as it sees that the CRD
                is gone, which needs `get` on `customresourcedefinitions` and `apiservices`. If only other API versions
                are served, a new informer is empty but incomplete, and a running one keeps its objects.

        Returns:
            The running informer.

        Raises:
            RuntimeError: The factory has not been started, or has stopped.
            ValueError: The same selection was already requested with different values for the other arguments, a
                namespace name is invalid, or `metadata_only` is combined with a check or a required model attribute
                outside `metadata`.
            TypeError: An argument has the wrong type, `checks` is a single check instead of a list, the model is not
                supported, or both `model` and `decode` are given.
        """
        if not self._used:
            raise RuntimeError(
                "the factory has not been started; use `async with InformerFactory(api) as factory:`,"
                " or await factory.start() first"
            )
        if self._setup.lifetime.ended:
            raise RuntimeError("this InformerFactory and its informers have stopped; create a new factory")
        require_resource(resource)
        label_selector = optional_selector("label_selector", label_selector)
        field_selector = optional_selector("field_selector", field_selector)
        require_shard(shard)
        selection = _Selection(resource, _one_or_several(namespace), label_selector, field_selector, shard)
        if isinstance(decode, PrivateDecoder):
            selection = evolve(selection, is_private=True)
        if model is not None and decode is not None:
            raise TypeError(
                "pass model= or decode=, not both; use model= for a class that the library decodes,"
                " or decode= for your own function"
            )
        decoding = _Decoding(model, decode, as_checks(checks), metadata_only, managed_fields, optional, filter_labels)
        if metadata_only:
            # Checked here, because a `wrap` may hide `metadata_only` from the DegradedListerWatcher.
            require_metadata_checks(decoding.checks)
        known = self._informers.get(selection)
        if known is not None:
            different = [name for name in fields_dict(_Decoding) if getattr(known[0], name) != getattr(decoding, name)]
            if different:
                raise ValueError(
                    f"this factory already has an informer of {resource} ({str(selection) or 'everything'}) with a"
                    f" different value for {' and '.join(different)}; pass the same arguments, or use another factory"
                )
            return known[1]

        reading = (
            decoding if model is None else evolve(decoding, decode=Reader(model, resource, metadata_only=metadata_only))
        )
        informer = self._make(selection, reading)
        runtime = runtime_of(informer)
        runtime.decode = decode
        runtime.keeps_managed_fields = managed_fields
        if selection.widened() != selection:
            runtime.unselected = partial(self._unselected, selection.widened(), reading)
        runtime.start_in(self._setup.lifetime)
        self._informers[selection] = (decoding, informer)
        return informer

    async def remove_informer(self, informer: SharedInformer[Any], /) -> None:
        """Stop one informer and remove it from the factory, like controller-runtime's `RemoveInformer`.

        The informer's watch, cache and metric series are released, and the other informers keep running. Its handlers
        are cancelled and receive no deletes; a handler that calls this method is cancelled too. Afterwards, reads from
        its lister raise `NotFollowedError`, and `InformerFactory.informer` creates a new informer for that selection.

        Informers are shared, so this removes the informer for every caller that has requested it. Removing it a second
        time has no effect.

        Args:
            informer: An informer that this factory has returned.

        Raises:
            RuntimeError: A controller, a singleton (see `Manager.singleton`) or a `Drainer` depends on the informer's
                events. Code that only reads the lister cannot be detected.
            ValueError: The informer does not belong to this factory.
            TypeError: The argument is not an informer.
        """
        if not isinstance(informer, SharedInformer):
            raise TypeError(
                "the argument of remove_informer() must be an informer that factory.informer() returned,"
                f" not {type(informer).__name__}"
            )
        if runtime_of(informer).removed:
            await informer.stopped()
            return
        selection = next((key for key, (_, known) in self._informers.items() if known is informer), None)
        if selection is None:
            raise ValueError(
                f"the informer of {informer.name} does not belong to this factory;"
                " call remove_informer() on the factory that created it"
            )
        if users := runtime_of(informer).controllers():
            parts = (user.partition(" ") for user in users)  # "controller NAME" or "drain"
            used_by = ", ".join(f"the {kind} named {name!r}" if name else f"a {kind}" for kind, _, name in parts)
            raise RuntimeError(
                f"the informer of {informer.name} cannot be removed: it is used by {used_by};"
                " call remove_informer() only for an informer that no controller, singleton or Drainer uses"
            )
        del self._informers[selection]
        await runtime_of(informer).leave_factory()

    def _make(self, selection: _Selection, decoding: _Decoding) -> SharedInformer[Any]:
        source: ListerWatcher[Any] | PerNamespace[Any]
        if isinstance(selection.namespace, str):
            source = self._source(selection, decoding, selection.namespace)
        else:
            source = PerNamespace(
                selection.namespace,
                lambda namespace: self._source(selection, decoding, namespace),
                lambda namespace: self._options_of(evolve(selection, namespace=namespace)),
            )
        if isinstance(decoding.decode, Reader):
            return ModelInformer(source, decoding.decode, self._options_of(selection))
        return SharedInformer(source, options=self._options_of(selection))

    def _unselected(self, wide: _Selection, decoding: _Decoding, namespace: str, name: str) -> ListerWatcher[Any]:
        """Return a source that ignores an informer's selectors, to find the objects that no longer match them.

        With a `name`, the source serves that one object in full. Without a name, it serves the metadata of all
        objects.
        """
        if name:
            wide = evolve(wide, field_selector=f"{wide.field_selector},{name_selector(name)}".lstrip(","))
        else:
            decoding = evolve(decoding, decode=None, checks=(), metadata_only=True)
        if not namespace and isinstance(wide.namespace, str):
            namespace = wide.namespace
        return self._source(wide, decoding, namespace)

    def _options_of(self, selection: _Selection) -> InformerOptions:
        return evolve(self._setup.options, name=f"{self._setup.options.name} {selection}".strip())

    def _source(self, selection: _Selection, decoding: _Decoding, namespace: str) -> ListerWatcher[Any]:
        """Build the source for one namespace or for all: an `ApiListerWatcher`, inside `wrap`, inside the degraded
        wrapper.
        """
        client = ApiListerWatcher(
            self._setup.api.as_argument(),
            selection.resource,
            namespace=namespace,
            label_selector=selection.label_selector,
            filter_labels=decoding.filter_labels,
            field_selector=selection.field_selector,
            shard=selection.shard,
            metadata_only=decoding.metadata_only,
            managed_fields=decoding.managed_fields,
            on_unauthorized=self._on_unauthorized,
        )
        if not decoding.optional:  # An optional source reads discovery itself.
            explain_not_found(client, self._setup.api)
        source: ListerWatcher[KubeObject] = (
            OptionalListerWatcher(client, self._setup.api) if decoding.optional else client
        )
        if self._wrap is not None:
            source = self._wrap(source)
            _require_wrapped_source(source)
        quarantine = Quarantine(max_entries=self._setup.options.max_bad)
        degraded: DegradedListerWatcher[Any]
        if decoding.decode is None:
            degraded = DegradedListerWatcher(source, checks=decoding.checks, quarantine=quarantine)
        else:
            degraded = DegradedListerWatcher(
                source, decode=decoding.decode, checks=decoding.checks, quarantine=quarantine
            )
        inherit(degraded, client)
        return degraded

    async def wait_for_sync(self, *, timeout: float | timedelta | None = None) -> None:  # noqa: ASYNC109 - part of the error's text
        """Wait until all of the factory's current informers have synced.

        The wait fails early if the server rejects an informer's requests three times in a row with 400, 401, 403,
        405 or 422. Without a timeout, 404 counts too.

        Each call counts only new rejections, and the backoff between them grows. If RBAC keeps forbidding an informer,
        the first call therefore fails early, but later calls can last until their timeout. In a reconcile, that would
        occupy a worker, so read the lister instead, and let `NotSyncedError` propagate.

        Args:
            timeout: The maximum number of seconds to wait for all informers together, or None to wait indefinitely.

        Raises:
            SyncError: The timeout expired, the server kept rejecting requests, or an informer stopped before it had
                synced. The message names each informer that has not synced, with its last error.
        """
        timeout = as_optional_seconds(timeout, "timeout")
        await waiting.for_sync_of_all(
            [scope for one in self.informers for scope in runtime_of(one).scopes.values()], timeout
        )

    @property
    def api_client(self) -> Any:
        """The `ApiClient` that the informers share. It is typed `Any`, so that the API classes of both client packages
        accept it.
        """
        return self._setup.api.for_program()

    @property
    def on_unauthorized(self) -> Callable[[], Awaitable[None]] | None:
        """The function that refreshes the client's credentials after a 401, or None if none was given."""
        return self._on_unauthorized

    @property
    def informers(self) -> Sequence[SharedInformer[Any]]:
        """A snapshot of the informers that have been requested and not removed."""
        known = [*self._informers.values()]  # copied atomically, because probes may read this from another thread
        return [informer for _, informer in known]

    def quarantined(self) -> Sequence[QuarantinedObject]:
        """Return the entries of the quarantined objects of all informers, sorted by resource and key."""
        quarantines = [quarantine for informer in self.informers for quarantine in runtime_of(informer).quarantines]
        entries = [entry for quarantine in quarantines for entry in quarantine.values()]
        return sorted(entries, key=lambda entry: (str(entry.resource), entry.key))


def setup_of(factory: InformerFactory) -> FactorySetup:
    """Return the internal state of a factory."""
    return factory._setup
