"""A scope: one list and watch, kept in one cache. An informer has one, or one for each of its namespaces."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Generic, TypeVar

from attrs import frozen

from informer.cache.reflector import Reflector, describe
from informer.cache.store import Cache
from informer.core._aio import BackgroundTasks, call_back
from informer.core.problems import excerpt
from informer.core.resource import Resource
from informer.health import metrics
from informer.health.status import NOT_INSTALLED, ConnectionStatus, Health, state_of
from informer.informers.options import InformerOptions
from informer.listerwatcher import timeouts
from informer.listerwatcher.protocol import ListerWatcher

if TYPE_CHECKING:
    from informer.degraded.quarantine import Quarantine

T = TypeVar("T")


@frozen
class PerNamespace(Generic[T]):
    """The sources of an informer of several namespaces, as a factory describes them.

    Attributes:
        namespaces: those to begin with.
        source: makes the source of one namespace.
        options: returns the options of one namespace, whose `name` says which.
    """

    namespaces: Sequence[str]
    source: Callable[[str], ListerWatcher[T]]
    options: Callable[[str], InformerOptions]


class Scope(Generic[T]):
    """Keeps one cache equal to one source. It syncs, fails and recovers by itself, and has its own health and metrics.

    Attributes:
        connection: None before `begin`, as is `reflector`.
        tasks: those that `start` has started.
        wanted_by: how many callers want it. At 0 it is removed from its informer.
    """

    def __init__(self, source: ListerWatcher[T], options: InformerOptions, cache: Cache[T]) -> None:
        self.source = source
        self.options = options
        self.cache = cache
        self.name = display_name(source.resource, options)
        self.connection: ConnectionStatus | None = None
        self.reflector: Reflector[T] | None = None
        self.tasks: list[asyncio.Task[None]] = []
        self.wanted_by = 1

    def begin(self) -> None:
        """Begin to have health and metrics; callers may wait for it from now on."""
        options, cache = self.options, self.cache
        self.connection = ConnectionStatus(
            clock=asyncio.get_running_loop().time,
            deadline=timeouts.longest_watch(options.watch_timeout),
            on_failure=cache.wake,
        )
        cache.recorder = metrics.observe(options.registry, self, str(self.source.resource), options.name)
        self.reflector = Reflector(
            self.source,
            cache,
            connection=self.connection,
            recorder=cache.recorder,
            initial_list=options.initial_list,
            consistent_first_list=options.consistent_first_list,
            request_timeout=options.request_timeout,
            watch_timeout=options.watch_timeout,
            relist_period=options.relist_period,
            name=self.name,
        )

    def start(self, tasks: BackgroundTasks) -> None:
        """List and watch, in tasks of the informer."""
        assert self.reflector is not None
        assert self.connection is not None
        loops = {"reflector": self.reflector.run(lambda: tasks.ending)}
        if self.options.resync_period is not None:
            loops["resync"] = _resync(self.cache, self.options.resync_period)
        if self.options.on_unhealthy is not None:
            loops["health"] = _report_silence(self.connection, self.options, lambda: self.health)
        self.tasks = [tasks.spawn(loop, name) for name, loop in loops.items()]

    def end(self, bug: BaseException | None = None) -> None:
        """Note that its tasks have ended, and wake every caller that waits."""
        self.tasks = []
        if self.connection is not None and bug is not None:
            self.connection.ended_by(bug)
        if self.reflector is not None:
            self.reflector.end()
        self.cache.end()

    async def relist(self) -> None:
        """As in `SharedInformer`."""
        assert self.reflector is not None
        await self.reflector.relist()

    def selects(self, namespace: str, labels: Mapping[str, str], uid: str) -> bool | None:
        """As in `SharedInformer`."""
        selects: Callable[[str, Mapping[str, str], str], bool | None] | None = getattr(self.source, "selects", None)
        return None if selects is None else selects(namespace, labels, uid)

    @property
    def quarantine(self) -> Quarantine | None:
        """The quarantine of its source, if that has one."""
        return getattr(self.source, "quarantine", None)

    @property
    def installed(self) -> bool:
        """False while it is empty because its optional kind is not installed."""
        return self.cache.version != NOT_INSTALLED

    @property
    def size(self) -> int:
        """Objects in the store."""
        return len(self.cache.state.items)

    @property
    def backlog(self) -> int:
        """The longest backlog of any handler."""
        return self.cache.handlers.backlog

    @property
    def last_error(self) -> BaseException | None:
        """The latest failure of a request, or the bug that ended it."""
        return None if self.connection is None else self.connection.last_error

    def sync_error_text(self) -> str:
        """Say in one line why it cannot be read."""
        if self.cache.synced:
            return f"{self.name} is synced, but an index is still being built"
        if self.last_error is not None:
            return f"{self.name} is not synced: {describe(self.last_error, self.source.resource)}"
        why = "the informer has ended" if self.cache.ended else "no answer from the server yet"
        return f"{self.name} is not synced: {why}"

    @property
    def health(self) -> Health:
        """Its present health; safe to read from any thread."""
        cache, state, connection = self.cache, self.cache.state, self.connection
        failure: BaseException | None = getattr(self.quarantine, "failure", None)
        error = self.last_error if failure is None or cache.ended else failure
        all_withheld = len(state.quarantined) > 1 and not state.items
        bad_data = failure is not None or all_withheld
        return Health(
            state=state_of(connection, synced=cache.synced, ended=cache.ended, bad_data=bad_data),
            synced=cache.synced,
            complete=cache.complete,
            quarantined=len(state.quarantined),
            seconds_since_contact=0.0 if connection is None else connection.silence,
            last_error=None if error is None else describe(error, self.source.resource),
            last_error_at=None if connection is None else connection.last_error_at,
            consecutive_failures=0 if connection is None else connection.failures,
            all_withheld=all_withheld,
            installed=self.installed,
        )


def display_name(resource: Resource, options: InformerOptions) -> str:
    """The resource and, in brackets, the name of the options."""
    return f"{resource} ({excerpt(options.name)})" if options.name else str(resource)


async def _resync(cache: Cache[T], period: float) -> None:
    while True:
        await asyncio.sleep(period)
        await cache.resync()


async def _report_silence(connection: ConnectionStatus, options: InformerOptions, health: Callable[[], Health]) -> None:
    """Call `on_unhealthy` once for each time that the server has not confirmed the cache for too long."""
    assert options.on_unhealthy is not None
    reported = False
    while True:
        # Two times are compared, and no spans: what rounding leaves of a span may be too short to move a virtual clock at all.
        now, due = connection.clock(), connection.last_contact + options.unhealthy_after
        if now < due:
            reported = False
            await asyncio.sleep(due - now)
        elif reported:
            await asyncio.sleep(options.unhealthy_after)
        else:
            reported = True
            await call_back(options.on_unhealthy, health(), "on_unhealthy")
