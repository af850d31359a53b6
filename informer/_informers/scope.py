"""`Scope`: one reflector and its cache. An informer has a single scope, or one scope for each of its namespaces."""

import asyncio
from collections.abc import Callable, Mapping, Sequence

from attrs import evolve, frozen

from informer._cache.duplicate_keys import DuplicateKeyWarning
from informer._cache.failure_log import describe
from informer._cache.reflector import Reflector
from informer._cache.store import Cache
from informer._core.concurrency.aio import BackgroundTasks, call_back
from informer._core.errors import AllObjectsBadError
from informer._core.invalid.problems import excerpt
from informer._core.resource import Resource
from informer._degraded.quarantine import ledger_of, quarantine_of
from informer._health import metrics
from informer._health.status import NOT_SERVED, ConnectionStatus, Health, state_of
from informer._informers.forks import LEFT_BEHIND, ForkDetector
from informer._informers.options import InformerOptions
from informer._listerwatcher import timeouts
from informer._listerwatcher.protocol import ListerWatcher
from informer._listerwatcher.source_info import SourceInfo


@frozen
class PerNamespace[T]:
    """Describes how to create the sources of an informer that watches a list of namespaces.

    Attributes:
        namespaces: The initial namespaces.
        source: Creates the source for one namespace.
        options: Returns the options for one namespace, with a `name` that includes the namespace.
    """

    namespaces: Sequence[str]
    source: Callable[[str], ListerWatcher[T]]
    options: Callable[[str], InformerOptions]


class Scope[T]:
    """Keeps one cache in sync with one source.

    Each scope syncs, fails and recovers independently of the others, and has its own health and metrics.

    Attributes:
        info: The source's optional members.
        quarantine: The quarantine that the source fills, if it has one.
        connection: The record of contacts and failures. It is None until `begin` is called.
        reflector: The reflector that fills the cache. It is None until `begin` is called.
        tasks: The tasks that `start` has created.
        wanted_by: The number of callers that have requested this scope. It is 0 once the scope or its informer is
            removed.
    """

    def __init__(
        self,
        source: ListerWatcher[T],
        options: InformerOptions,
        cache: Cache[T],
        all_caches: Mapping[str, Cache[T]],
        duplicate_keys: DuplicateKeyWarning,
    ) -> None:
        self._all_caches = all_caches  # those of the whole informer, including `cache`
        self._duplicate_keys = duplicate_keys
        self.source = source
        self.info = SourceInfo.of(source)
        self.quarantine = quarantine_of(source)
        self.options = options
        self.cache = cache
        self.name = display_name(source.resource, options)
        self.connection: ConnectionStatus | None = None
        self.reflector: Reflector[T] | None = None
        self.tasks: list[asyncio.Task[None]] = []
        self.wanted_by = 1
        self._fork: ForkDetector | None = None
        if options.max_bad is not None:
            self._limit_quarantine(options.max_bad)

    def _limit_quarantine(self, max_bad: int) -> None:
        if self.quarantine is None:
            raise ValueError(
                f"max_bad limits a quarantine, but the source of {self.name} has none; make a DegradedListerWatcher"
                " the outermost wrapper of the source, or omit max_bad"
            )
        ledger_of(self.quarantine).limit_entries(max_bad)

    def begin(self) -> None:
        """Create the reflector, health record and metrics, without starting any task. Callers may now wait for the
        scope.
        """
        options, cache = self.options, self.cache
        self._fork = ForkDetector()
        self.connection = ConnectionStatus(
            clock=asyncio.get_running_loop().time,
            deadline=timeouts.longest_watch(options.watch_timeout),
            on_failure=cache.wake,
        )
        cache.why_stalled = self._why_stalled
        cache.recorder = metrics.observe(options.registry, self, str(self.source.resource), options.name)
        self.reflector = Reflector(
            self.source,
            cache,
            connection=self.connection,
            recorder=cache.recorder,
            initial_list=options.initial_list,
            consistent_first_list=options.consistent_first_list,
            max_backoff=options.max_backoff,
            request_timeout=options.request_timeout,
            watch_timeout=options.watch_timeout,
            relist_period=options.relist_period,
            name=self.name,
            duplicate_keys=self._duplicate_keys,
            page_size=options.page_size,
        )

    def start(self, tasks: BackgroundTasks) -> None:
        """Start the reflector, and any resync and health timers, in the informer's task group."""
        assert self.reflector is not None
        assert self.connection is not None
        loops = {"reflector": self.reflector.run(lambda: tasks.ending)}
        if self.options.resync_period is not None:
            loops["resync"] = _resync(self.cache, self.options.resync_period)
        if self.options.on_unhealthy is not None:
            loops["health"] = _report_silence(self.connection, self.options, lambda: self.health)
        self.tasks = [tasks.spawn(loop, name) for name, loop in loops.items()]

    def _why_stalled(self) -> str:
        """Return why the running scope's cache does not receive changes, or an empty string if it does."""
        assert self.connection is not None
        assert self._fork is not None
        if self._fork.left_behind:
            return LEFT_BEHIND
        if self.connection.failing and self.last_error is not None:
            return describe(self.last_error, self.source.resource)
        if self.connection.stale:
            return f"the server has not confirmed it for {self.connection.silence:.0f} s"
        return ""

    def end(self, bug: BaseException | None = None, *, has_crashed: bool = False) -> None:
        """Record that the scope's tasks have ended, and wake all callers that are waiting for the scope.

        Args:
            bug: The unexpected exception that stopped this informer.
            has_crashed: Whether an exception caused the stop, even one in another informer of the same factory.
        """
        self.tasks = []
        self.cache.why_stalled = lambda: "an unexpected exception has stopped the informer" if has_crashed else ""
        if self.connection is not None and bug is not None:
            self.connection.ended_by(bug)
        if self.reflector is not None:
            self.reflector.end()
        self.cache.end()

    async def relist(self) -> None:
        """List the most recent state, and return once it is in the cache."""
        assert self.reflector is not None
        await self.reflector.relist()

    @property
    def installed(self) -> bool:
        """False while the resource is optional and not installed in the cluster."""
        return self.cache.version not in NOT_SERVED

    @property
    def size(self) -> int:
        """The number of cached objects."""
        return len(self.cache.state.items)

    @property
    def backlog(self) -> int:
        """The longest backlog of any handler."""
        return self.cache.handlers.backlog

    @property
    def last_error(self) -> BaseException | None:
        """The error of the latest failed request, or the unexpected exception that stopped the scope."""
        return None if self.connection is None else self.connection.last_error

    def sync_error_text(self) -> str:
        """Return one line that explains why the cache cannot be read yet."""
        if self.cache.synced:
            return f"{self.name} is synced, but an index is still being built"
        if self.last_error is not None:
            return f"{self.name} is not synced: {describe(self.last_error, self.source.resource)}"
        if self.cache.ended:
            return f"{self.name} is not synced: the informer has ended"
        if self.reflector is not None and self.reflector.list_has_begun:
            return f"{self.name} is not synced: the first list is incomplete"
        return f"{self.name} is not synced: no answer from the server yet"

    @property
    def health(self) -> Health:
        """The scope's current health. It is safe to read from any thread."""
        cache, state, connection = self.cache, self.cache.state, self.connection
        failure, all_bad = self._quarantine_failure(), self._all_objects_bad()
        if cache.ended:
            error = self.last_error
        elif connection is not None and connection.failing:
            error = failure or self.last_error
        else:  # `last_error` may be from an outage that ended long ago
            error = failure or all_bad or self.last_error
        all_withheld = all_bad is not None
        bad_data = failure is not None or all_withheld
        health = Health(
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
        if not cache.ended and self._fork is not None and self._fork.left_behind:
            return evolve(health, state="stopped", last_error=LEFT_BEHIND)
        return health

    def _quarantine_failure(self) -> BaseException | None:
        """Return the quarantine's failure, unless it suspects a check that the objects of another namespace pass."""
        failure = None if self.quarantine is None else ledger_of(self.quarantine).failure
        if isinstance(failure, AllObjectsBadError) and len(self._all_caches) > 1:
            return self._all_objects_bad()
        return failure

    def _all_objects_bad(self) -> AllObjectsBadError | None:
        """Return an error if the whole informer has several objects, all are quarantined, and some are in this scope."""
        if self.cache.state.items or not self.cache.state.quarantined:
            return None
        group = self.cache.group
        count = len(self.cache.state.quarantined) if group is None else group.quarantined
        if count < 2 or (group is not None and group.has_valid_objects):
            return None
        culprit = "their source cannot read them" if self.quarantine is None else ledger_of(self.quarantine).culprit
        return AllObjectsBadError(f"all {count} objects of {self.source.resource} are withheld: {culprit}")


def display_name(resource: Resource, options: InformerOptions) -> str:
    """Return the name for logs and errors: the resource, followed by `options.name` in parentheses if that is set."""
    return f"{resource} ({excerpt(options.name)})" if options.name else str(resource)


async def _resync[T](cache: Cache[T], period: float) -> None:
    while True:
        await asyncio.sleep(period)
        await cache.resync()


async def _report_silence(connection: ConnectionStatus, options: InformerOptions, health: Callable[[], Health]) -> None:
    """Call `on_unhealthy` once per period in which the server has not confirmed the cache for `unhealthy_after`
    seconds.
    """
    assert options.on_unhealthy is not None
    reported = False
    while True:
        # Compare points in time instead of durations. Rounding could leave a remaining duration too small to advance a
        # virtual clock, and this loop would then spin.
        now, due = connection.clock(), connection.last_contact + options.unhealthy_after
        if now < due:
            reported = False
            await asyncio.sleep(due - now)
        elif reported:
            await asyncio.sleep(options.unhealthy_after)
        else:
            reported = True
            await call_back(options.on_unhealthy, health(), "on_unhealthy")
