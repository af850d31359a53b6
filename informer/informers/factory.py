"""`InformerFactory`: informers that share a client, options and a lifetime."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from functools import partial
from types import TracebackType
from typing import Any, Self, TypeVar, overload

from attrs import evolve, fields_dict, frozen

from informer.checks.field_checks import Check, as_checks, require_metadata_checks
from informer.client.hints import NotServedHint
from informer.client.http.api_client import find_api_client
from informer.client.lister_watcher import ApiListerWatcher, CallsApi
from informer.client.optional import OptionalListerWatcher
from informer.client.shard import Shard, require_shard
from informer.core._aio import BackgroundTasks
from informer.core.functions import require_takes
from informer.core.objects import KubeObject
from informer.core.quarantined import QuarantinedObject
from informer.core.resource import Resource, require_namespace, require_resource
from informer.core.selectors import field_terms, name_selector, require_selector
from informer.degraded.lister_watcher import DegradedListerWatcher
from informer.degraded.quarantine import Quarantine
from informer.informers import waiting
from informer.informers.model_informer import ModelInformer
from informer.informers.options import InformerOptions
from informer.informers.scope import PerNamespace
from informer.informers.shared_informer import SharedInformer
from informer.listerwatcher.origin import origin_of
from informer.listerwatcher.protocol import ListerWatcher
from informer.models.reader import Reader

T = TypeVar("T")


@frozen
class _Selection:
    """The objects that an informer follows."""

    resource: Resource
    namespace: str | tuple[str, ...]
    label_selector: str
    field_selector: str
    shard: Shard | None

    def widened(self) -> _Selection:
        """The same without the selectors that an object can leave. It keeps its name and its node, as it does its shard."""
        terms = field_terms(self.field_selector)
        fixed = [term for term in terms if re.match(r"\s*(metadata\.name|spec\.nodeName==?[^=])", term)]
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
    """The way in which an informer reads the objects in its selection."""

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
        return namespace or ""
    for name in namespace:
        require_namespace(name)
    names = tuple(sorted({*namespace}))
    if not names or not all(names):
        raise ValueError("name at least one namespace, and no empty one; for all of them write namespace=None")
    return names


class InformerFactory:
    """Informers that share a client, options and a lifetime; a bug in one ends them all.

    Use it as `async with InformerFactory(api) as factory:`. A host that has methods to start and stop calls
    `await factory.start()` and `await factory.stop()` instead, from any tasks.

    An informer starts when it is asked for, and ends with the factory. Each is in degraded mode: an object is
    quarantined when a check, its model or `decode` refuses it, or when it is no JSON.

    Args:
        api_client: an `ApiClient` of `kubernetes_asyncio` or of `kubernetes.aio`, or an API object such as `CoreV1Api`;
            it stays the caller's to close.
        options: for every informer.
        on_unauthorized: awaited after each 401, to fetch a fresh token; see `ApiListerWatcher`.
        wrap: wraps the source of every informer, below the degraded mode, such as with a filter of your own.
        on_failure: called with the bug that ended a factory that was started with `start()`; may be a coroutine
            function.

    Raises:
        TypeError: no client, or the blocking one of the official package; or `on_failure` cannot be called.
        ValueError: the client has no server, since no configuration was loaded before it was made.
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
        self._api = find_api_client(api_client)
        self._options = InformerOptions() if options is None else options
        self._on_unauthorized = on_unauthorized
        self._wrap = wrap
        require_takes(on_failure, 1, "on_failure")
        self._on_failure = on_failure
        self._lifetime = BackgroundTasks()
        self._used = False
        self._informers: dict[_Selection, tuple[_Decoding, SharedInformer[Any]]] = {}

    async def __aenter__(self) -> Self:
        """Start the factory; informers start when they are asked for.

        Raises:
            RuntimeError: it was entered or started before.
        """
        await self._new_lifetime().__aenter__()
        return self

    async def __aexit__(
        self, et: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None, /
    ) -> None:
        """End all informers, within a second; raises what ended one of them when that was a bug."""
        await self._lifetime.__aexit__(et, e, tb)

    async def start(self) -> None:
        """Start the factory without an `async with`, until `stop()`, which may be called from another task.

        Raises:
            RuntimeError: it was entered or started before.
        """
        await self._new_lifetime().start("lifetime of informers", self._on_failure)

    async def stop(self) -> None:
        """End all informers of a factory that was started with `start()`, within a second. Safe to repeat, and before a
        start; raises no bug.
        """
        await self._lifetime.stop()

    async def stopped(self) -> BaseException | None:
        """Wait for the end; returns the bug that caused it, None when it was asked to end."""
        return await self._lifetime.stopped()

    def _new_lifetime(self) -> BackgroundTasks:
        if self._used:
            raise RuntimeError("this InformerFactory was used before; make a new one")
        self._used = True
        return self._lifetime

    @overload
    def informer(
        self,
        resource: Resource,
        /,
        *,
        namespace: str | Collection[str] | None = None,
        label_selector: str = "",
        filter_labels: bool | None = None,
        field_selector: str = "",
        shard: Shard | None = None,
        checks: Iterable[Check] = (),
        metadata_only: bool = False,
        managed_fields: bool = True,
        optional: bool = False,
    ) -> SharedInformer[KubeObject]: ...
    @overload
    def informer(
        self,
        resource: Resource,
        /,
        *,
        model: type[T],
        namespace: str | Collection[str] | None = None,
        label_selector: str = "",
        filter_labels: bool | None = None,
        field_selector: str = "",
        shard: Shard | None = None,
        checks: Iterable[Check] = (),
        metadata_only: bool = False,
        managed_fields: bool = True,
        optional: bool = False,
    ) -> SharedInformer[T]: ...
    @overload
    def informer(
        self,
        resource: Resource,
        /,
        *,
        decode: Callable[[KubeObject], T],
        namespace: str | Collection[str] | None = None,
        label_selector: str = "",
        filter_labels: bool | None = None,
        field_selector: str = "",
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
        label_selector: str = "",
        filter_labels: bool | None = None,
        field_selector: str = "",
        shard: Shard | None = None,
        checks: Iterable[Check] = (),
        metadata_only: bool = False,
        managed_fields: bool = True,
        optional: bool = False,
    ) -> SharedInformer[Any]:
        """Return the running informer of a resource and a selection; the same one when called again.

        Args:
            resource: what to follow.
            model: the class of which readers, handlers and controllers get instances: an attrs class, a dataclass, a
                msgspec Struct, a pydantic model, or a class of a client such as `V1Pod`. An object that does not fit is
                quarantined. Without it, they get a `KubeObject`.
            decode: in place of a model, makes the only value that is stored; what it raises quarantines that object.
            namespace: only this one; None for all. Several, such as `["a", "b"]`, are one cache with one set of
                handlers, for which an account needs no more than its permissions in each; see
                `SharedInformer.add_namespace`.
            label_selector: as in `kubectl -l`.
            filter_labels: False for an aggregated API that takes the label selector as a query, True for one that ignores it;
                by default its answers decide.
            field_selector: as in `kubectl --field-selector`.
            shard: only this part of the objects, for replicas that share the work. An object's shard is not that of its
                owner, so what the objects own, or refer to, is to be followed without one.
            checks: applied to each object before it is read, such as `checks.duration("spec.nodeDrainTimeout")`.
            metadata_only: ask for objects that have nothing but metadata: together with `managed_fields=False`, a quarter of the
                memory.
            managed_fields: False leaves `metadata.managedFields` out of the objects, which are a third of many.
            optional: the kind may not be installed. The informer is then synced and empty, with `health.installed` False, and
                fills once it is.

        Raises:
            RuntimeError: the factory was not entered, or has ended.
            ValueError: the same selection was asked for with another `model`, `decode` or `checks`; a namespace that
                cannot be; a check or a required attribute outside `metadata` together with `metadata_only`.
            TypeError: no Resource, a namespace or selector that is no text, no Shard, a single check instead of several;
                a model that cannot work, or one together with `decode`.
        """
        if not self._used:
            raise RuntimeError(
                "enter the factory first: async with InformerFactory(api) as factory; or await factory.start()"
            )
        if self._lifetime.ended:
            raise RuntimeError("this InformerFactory has ended, and its informers with it; make a new one")
        require_resource(resource)
        require_selector("label_selector", label_selector)
        require_selector("field_selector", field_selector)
        require_shard(shard)
        selection = _Selection(resource, _one_or_several(namespace), label_selector, field_selector, shard)
        if model is not None and decode is not None:
            raise TypeError("pass model= or decode=, not both: a model is read by the library, decode is your own way")
        decoding = _Decoding(model, decode, as_checks(checks), metadata_only, managed_fields, optional, filter_labels)
        if metadata_only:
            require_metadata_checks(decoding.checks)  # here, since behind a `wrap` the source cannot be recognised
        known = self._informers.get(selection)
        if known is not None:
            different = [name for name in fields_dict(_Decoding) if getattr(known[0], name) != getattr(decoding, name)]
            if different:
                raise ValueError(
                    f"there is an informer of {resource} ({str(selection) or 'everything'}) with other {' and '.join(different)}; "
                    "use the same, or another factory"
                )
            return known[1]

        reading = (
            decoding if model is None else evolve(decoding, decode=Reader(model, resource, metadata_only=metadata_only))
        )
        informer = self._make(selection, reading)
        informer.decode = decode
        if selection.widened() != selection:
            informer.unselected = partial(self._unselected, selection.widened(), reading)
        informer.start_in(self._lifetime)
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
            RuntimeError: A controller, singleton or `Drainer` depends on the informer's events. Code that only reads
                the lister cannot be detected.
            ValueError: The informer does not belong to this factory.
            TypeError: The argument is not an informer.
        """
        if not isinstance(informer, SharedInformer):
            raise TypeError(f"remove_informer takes what factory.informer() returned, not a {type(informer).__name__}")
        if informer._removed:  # noqa: SLF001 - not for users
            await informer.stopped()
            return
        selection = next((key for key, (_, known) in self._informers.items() if known is informer), None)
        if selection is None:
            raise ValueError(f"the informer of {informer.name} does not belong to this factory")
        if users := informer._controllers():  # noqa: SLF001
            raise RuntimeError(f"the informer of {informer.name} cannot be removed: it is used by {', '.join(users)}")
        del self._informers[selection]
        await informer._leave_factory()  # noqa: SLF001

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
        """A source that ignores an informer's selectors: of one whole object, or without a name, of the metadata of all."""
        if name:
            wide = evolve(wide, field_selector=f"{wide.field_selector},{name_selector(name)}".lstrip(","))
        else:
            decoding = evolve(decoding, decode=None, checks=(), metadata_only=True)
        if not namespace and isinstance(wide.namespace, str):
            namespace = wide.namespace
        return self._source(wide, decoding, namespace)

    def _options_of(self, selection: _Selection) -> InformerOptions:
        return evolve(self._options, name=f"{self._options.name} {selection}".strip())

    def _source(self, selection: _Selection, decoding: _Decoding, namespace: str) -> ListerWatcher[Any]:
        """The source of one namespace, or of all: a client, then `wrap`, then the degraded mode."""
        client = ApiListerWatcher(
            self._api,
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
            client._explain_not_found = NotServedHint(self._api, selection.resource).add_to  # noqa: SLF001 - not for users
        source: ListerWatcher[KubeObject] = OptionalListerWatcher(client, self._api) if decoding.optional else client
        if self._wrap is not None:
            source = self._wrap(source)
            if not isinstance(getattr(source, "resource", None), Resource):
                raise TypeError(
                    f"wrap must return a ListerWatcher, with the `resource` of the one it wraps; it returned {type(source).__name__}"
                )
        quarantine = Quarantine(max_entries=self._options.max_bad)
        degraded: DegradedListerWatcher[Any]
        if decoding.decode is None:
            degraded = DegradedListerWatcher(source, checks=decoding.checks, quarantine=quarantine)
        else:
            degraded = DegradedListerWatcher(
                source, decode=decoding.decode, checks=decoding.checks, quarantine=quarantine
            )
        degraded._origin = origin_of(client)  # noqa: SLF001 - not for users, and a `wrap` hides it
        return degraded

    async def wait_for_sync(self, *, timeout: float | None = None) -> None:  # noqa: ASYNC109 - part of the error's text
        """Return once every informer asked for so far is synced.

        Args:
            timeout: seconds, for all together; None for any time, but as in `SharedInformer.wait_for_sync`, refusals
                end it.

        Raises:
            SyncError: names every informer that is not synced, and its last error.
        """
        await waiting.for_sync_of_all([scope for one in self.informers for scope in one.scopes.values()], timeout)

    @property
    def api_client(self) -> Any:
        """The `ApiClient` that the informers share. Its type is `Any`, so that it fits the API classes of either package."""
        return self._api

    @property
    def on_unauthorized(self) -> Callable[[], Awaitable[None]] | None:
        """The function that renews the client's credentials, if one was given."""
        return self._on_unauthorized

    @property
    def informers(self) -> Sequence[SharedInformer[Any]]:
        """Every informer asked for so far."""
        known = [*self._informers.values()]  # in one step, since probes ask in threads of their own
        return [informer for _, informer in known]

    def quarantined(self) -> Sequence[QuarantinedObject]:
        """Every object that cannot be read, over all informers, ordered by resource and key."""
        entries = [entry for quarantine in self.quarantines() for entry in quarantine.values()]
        return sorted(entries, key=lambda entry: (str(entry.resource), entry.key))

    def quarantines(self) -> Sequence[Quarantine]:
        """The quarantine of every informer asked for so far, such as to subscribe to it."""
        return [quarantine for informer in self.informers for quarantine in informer.quarantines]
