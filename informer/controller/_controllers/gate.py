"""Delays reconciles until the caches that they may read have synced.

A "scope" is one informer's cache for one namespace, or for all namespaces. It is "missing" until it has synced, and
"late" if it keeps failing or is very slow. At startup, every controller waits for every scope. Once all the missing
scopes are late, they block less:

- If an informer watches several namespaces, a late namespace only blocks the keys in that namespace, and the
  controllers that may depend on any namespace: singletons and those of cluster-scoped resources.
- An informer that triggers only other controllers only blocks those controllers.

This is safe because reading a cache that has not synced raises NotSyncedError. State that the caller's own handler
has collected has no such protection, so an informer with such a handler blocks every controller. So does a resource
that is neither installed nor optional.

A newly elected leader lists every scope again. Until that list succeeds or is abandoned, the scope counts as
missing, although it can be read.
"""

import asyncio
import logging
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, Protocol

from attrs import define, field

from informer._client.hints import blames_resource
from informer._core.concurrency.tasks import TaskGroup
from informer._core.errors import ApiError, InformerError, SyncError
from informer._informers import waiting
from informer._informers.scope import Scope
from informer._informers.shared_informer import SharedInformer, runtime_of

_log = logging.getLogger("informer.controller")

LATE_SECONDS = 30.0
"""A scope that has not synced after this many seconds is late, and controllers that do not need it start."""
LATE_FAILURES = 3
"""A scope is also late after this many consecutive failed requests."""
_RELIST_SECONDS = 30.0
"""How long a new leader waits for a fresh list. Listing 100,000 objects takes about 3 s."""
_REMIND_SECONDS = 300.0
_POLL_SECONDS = 5.0


class Gated(Protocol):
    """A controller or a singleton."""

    @property
    def informer(self) -> SharedInformer[Any] | None:
        """The informer whose objects are reconciled, or None for a singleton."""

    @property
    def _listens_to(self) -> Sequence[SharedInformer[Any]]:
        """The informers to which the controller has added handlers, with one entry for each handler."""


@define(eq=False)
class Gate:
    """Delays the controllers of one `Manager` until their caches have synced, and logs what they are waiting for."""

    name: str
    informers: Callable[[], Sequence[SharedInformer[Any]]]
    controllers: Collection[Gated]
    # The scopes that a new leader is listing again, each with its failure count from before that list.
    _relisting: dict[Scope[Any], int] = field(factory=dict, init=False)
    _opened: bool = field(default=False, init=False)
    _logged_at: float = field(default=-math.inf, init=False)

    async def wait(self, controller: Gated | None = None) -> None:
        """Wait until all caches and handlers have synced, or the controller can start without the rest.

        A cache is only skipped once it is late, because it keeps failing or is very slow. Without an argument, it is
        enough that any one controller can start.
        """
        candidates = self.controllers if controller is None else [controller]
        while True:
            missing = [scope for _, scope in self._missing()]
            if missing and not (all(map(self._is_late, missing)) and any(map(self._can_begin, candidates))):
                self.remind()
                with suppress(SyncError):
                    await waiting.for_sync_of_all(missing, 1.0)
                    if not self._relisting:
                        continue
            elif await self._handlers_synced() and all(scope in missing for _, scope in self._missing()):
                self._opened = True
                self.remind()
                return
            await asyncio.sleep(0.1)  # Avoid a busy loop, because waiting for a stopped informer fails immediately.

    @asynccontextmanager
    async def catching_up(self) -> AsyncIterator[None]:
        """List every synced scope again, so that a new leader sees the previous leader's last writes.

        The `async with` block is entered as soon as one controller can start.
        """
        self._relisting = {scope: scope.health.consecutive_failures for scope in self.scopes() if scope.cache.synced}
        async with TaskGroup() as tasks:
            lists = tasks.create_task(waiting.for_each([*self._relisting], self._relist), name="newest state")
            # The lists usually finish here, which avoids the polling delay of `wait`.
            await asyncio.wait([lists], timeout=1.0)
            await self.wait()
            yield
            lists.cancel()

    async def _relist(self, scope: Scope[Any]) -> None:
        clock = asyncio.get_running_loop().time
        begun = clock()
        if not await waiting.for_relist(scope, _RELIST_SECONDS):
            text = (
                "manager %s: leads, but could not list %s within %.0f s; going on with its cache, which may be behind"
            )
            _log.warning(text, self.name, scope.name, clock() - begun)
        del self._relisting[scope]

    def is_incomplete(self) -> bool:
        """Return whether any scope has not synced yet or is being listed again."""
        return bool(self._missing())

    def has_namespace(self, informers: Sequence[SharedInformer[Any]], namespace: str) -> bool:
        """Return False if an informer's separate cache for this namespace has not synced or is being listed again."""
        scopes = (runtime_of(informer).scopes.get(namespace) for informer in informers)
        return not namespace or all(one is None or (one.cache.synced and one not in self._relisting) for one in scopes)

    async def _handlers_synced(self) -> bool:
        try:
            for informer in self.informers():
                for handler in runtime_of(informer).registrations if informer.lister.synced else ():
                    await handler.wait_for_sync(timeout=LATE_SECONDS)
        except InformerError as error:  # The handler is too slow, or it was removed during the wait.
            self._warn(f": {error}")
            return False
        return True

    def needed_by(self, controller: Gated) -> Sequence[SharedInformer[Any]]:
        """Return the informers that a controller may read: those that trigger it or trigger no controller."""
        return [one for one in self.informers() if one in controller._listens_to or not self._listeners(one)]

    def scopes(self) -> Sequence[Scope[Any]]:
        """Return the scopes of all informers."""
        return [scope for informer in self.informers() for scope in runtime_of(informer).scopes.values()]

    def remind(self) -> None:
        """Log a warning about the scopes that are late, at most once every five minutes."""
        late = [scope for _, scope in self._missing() if not scope.cache.synced and self._is_late(scope)]
        if late:
            where = (
                " where it needs the following" if self._opened or any(map(self._can_begin, self.controllers)) else ""
            )
            hint = "; to run without a kind that is not installed, pass optional=True to factory.informer()"
            errors = "; ".join(sorted(scope.sync_error_text() for scope in late))
            self._warn(f"{where}: {errors}{hint if any(map(_may_be_optional, self.informers())) else ''}")

    def _warn(self, text: str) -> None:
        now = asyncio.get_running_loop().time()
        if now - self._logged_at >= _REMIND_SECONDS:
            self._logged_at = now
            _log.warning("manager %s: no controller runs yet%s", self.name, text)

    def _missing(self) -> Sequence[tuple[SharedInformer[Any], Scope[Any]]]:
        return [
            (one, scope)
            for one in self.informers()
            for scope in runtime_of(one).scopes.values()
            if not scope.cache.readable or scope in self._relisting
        ]

    def _is_late(self, scope: Scope[Any]) -> bool:
        health = scope.health  # Before the first list, `seconds_since_contact` is the time since the scope started.
        if scope in self._relisting:
            return health.consecutive_failures - self._relisting[scope] >= LATE_FAILURES
        return not health.synced and (
            health.seconds_since_contact >= LATE_SECONDS or health.consecutive_failures >= LATE_FAILURES
        )

    def _listeners(self, informer: SharedInformer[Any]) -> int:
        return sum(controller._listens_to.count(informer) for controller in self.controllers)

    def _can_begin(self, controller: Gated) -> bool:
        """Return whether a controller can start on some of its keys while some caches or namespaces have not synced."""
        if any(self._holds_up_everything(informer, scope) for informer, scope in self._missing()):
            return False
        needed, own = self.needed_by(controller), controller.informer
        lacking = [(informer, scope) for informer, scope in self._missing() if informer in needed]
        if any("" in runtime_of(informer).scopes for informer, _ in lacking):
            return False  # The missing scope covers all namespaces.
        # A singleton or a cluster-scoped object may depend on any namespace.
        if own is None or not own.resource.namespaced:
            return all(_is_being_added(scope) for _, scope in lacking)
        return any(self.has_namespace(needed, namespace) for namespace in runtime_of(own).scopes or [""])

    def _holds_up_everything(self, informer: SharedInformer[Any], scope: Scope[Any]) -> bool:
        has_own_handler = scope.cache.handlers.consumers > self._listeners(informer)
        return has_own_handler or _is_not_served(informer)


@define(eq=False)
class HeldKeys:
    """The keys that a running controller has set aside until their namespace has synced.

    Attributes:
        can_run: Returns whether all the caches that the controller needs have synced for a namespace.
        missed_change: Whether a change could not be mapped to keys because a cache had not synced. If so, every key
            must be reconciled.
    """

    can_run: Callable[[str], bool] = lambda _namespace: True
    missed_change: bool = False
    _by_namespace: dict[str, set[str]] = field(factory=dict, init=False)

    def hold(self, key: str) -> bool:
        """Set a key aside if its namespace has not synced, and return whether it was set aside."""
        namespace = key.rpartition("/")[0]
        if self.can_run(namespace):
            return False
        self._by_namespace.setdefault(namespace, set()).add(key)
        return True

    async def run(self, gate: Gate, add: Callable[[str], None], add_all: Callable[[], Awaitable[None]]) -> None:
        """Requeue the keys that were set aside once their namespace has synced. This runs until it is cancelled.

        When a late scope syncs, or an optional resource is installed, all keys are requeued, because earlier
        reconciles ran without those objects.
        """
        absent = {scope for scope in gate.scopes() if scope.cache.awaited}
        while True:
            absent |= {scope for scope in gate.scopes() if not scope.installed}
            await asyncio.sleep(_POLL_SECONDS)
            gate.remind()
            for namespace in [one for one in self._by_namespace if self.can_run(one)]:
                for key in self._by_namespace.pop(namespace):
                    add(key)
            arrived = {scope for scope in absent if scope.cache.ended or (scope.cache.synced and scope.installed)}
            if arrived or self.missed_change:
                absent -= arrived
                self.missed_change = False
                await add_all()


def _is_being_added(scope: Scope[Any]) -> bool:
    """Return whether the scope is a namespace that was added to a running informer and has not synced yet."""
    return not (scope.cache.awaited or scope.cache.synced)


def _is_not_served(informer: SharedInformer[Any]) -> bool:
    """Return whether the informer's resource is not installed. If any namespace has synced, a 404 has another cause."""
    scopes = runtime_of(informer).scopes.values()
    return not any(one.cache.synced for one in scopes) and any(
        isinstance(one.last_error, ApiError) and one.last_error.status == 404 for one in scopes
    )


def _may_be_optional(informer: SharedInformer[Any]) -> bool:
    """Return whether `optional=True` is good advice. For a misspelled resource, it would only hide the mistake."""
    return _is_not_served(informer) and not any(
        blames_resource(one.last_error) for one in runtime_of(informer).scopes.values()
    )
