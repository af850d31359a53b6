"""The reflector's state machine: decides, without any I/O, whether to list or to watch next.

The reflector sends a request, reports its outcome here (`on_list`, `on_version`, `on_watch_end`, `on_renewal` or
`on_error`), and asks `next_phase` for the next request. The rules ensure that no failing request is repeated unchanged
forever. The cache is called *confirmed* when a list, an event, a bookmark or the normal end of a watch shows that it is
up to date.

- As long as watches from our `resourceVersion` work, the reflector keeps watching. If they keep failing, it tries a
  list. If that list fails, it watches again.
- If the server no longer knows our version, only a list can help. The list's options are varied until it succeeds.
- If a list is due and fails, watching continues, but the list remains overdue until one succeeds.
- A watch that is renewed over a new connection (see `Renewals`) counts as a single watch for these rules.
"""

import enum
import logging
import math

from attrs import define, field

from informer._cache.list_schedule import LIST_ATTEMPTS, ListSchedule
from informer._cache.pagination import Pagination
from informer._cache.renewals import Renewals
from informer._cache.restore_check import RestoreCheck
from informer._cache.streaming_lists import StreamingLists
from informer._core.errors import (
    AnswerTooLargeError,
    ApiError,
    ItemTooLargeError,
    StreamBrokenError,
    TooManyBadObjectsError,
)
from informer._core.versions import is_older
from informer._listerwatcher.protocol import ListOptions
from informer._listerwatcher.storage_errors import is_storage_error
from informer._listerwatcher.timeouts import WATCH_OVERDUE

_log = logging.getLogger("informer.reflector")

SHORT_WATCH_SECONDS = 1.0
"""Events within this time of opening a watch may be replays of old changes, and a watch that ends within it may really
have been rejected (kubernetes#104171). Neither confirms that the cache is up to date.
"""
FAILED_WATCHES = 3
"""The reflector lists after this many consecutive watches have opened and then failed without making progress.

After twice as many, it lists again and asks for the most recent state.
"""
SHORTEST_RENEWAL_SECONDS = 5.0
"""The minimum timeout of a watch that is reconnected after silence (see `Renewals`).

The watch must last long enough for its normal end to show that the cache is up to date.
"""


class Phase(enum.Enum):
    """The kind of request that the reflector sends."""

    LIST = "list"
    STREAM = "stream"
    """A streaming list, which continues as a watch after its initial events."""
    WATCH = "watch"
    CHECK_VERSION = "check version"
    """A list with `limit=1`, sent only to learn the server's current `resourceVersion`."""

    @property
    def verb(self) -> str:
        """The Kubernetes API verb of the request."""
        return "watch" if self in {Phase.WATCH, Phase.STREAM} else "list"


@define
class WatchRecord:
    """What is known about one watch, across all of its connections.

    Attributes:
        version: The `resourceVersion` that the watch started from.
        opened: When the server accepted the watch.
        ends_at: When the server is expected to end the watch.
        heard: Whether any event has arrived, including a bookmark.
        confirmed_at: When the watch last showed the cache to be up to date, or None. Events right after the opening
            may be old, so they do not count.
        clean: Whether the server ended the watch normally.
    """

    version: str
    opened: float
    ends_at: float = math.inf
    heard: bool = False
    confirmed_at: float | None = None
    clean: bool = False

    def seconds_left(self, now: float) -> float:
        """Return the timeout to request when this watch is renewed.

        The original end time is kept, because a buffering proxy releases its events only when the watch ends.
        """
        return max(SHORTEST_RENEWAL_SECONDS, self.ends_at - now)


@define
class ReflectorState:
    """The reflector's state between two requests, and the rules that choose the next request.

    Attributes:
        name: The informer's name, for log lines.
        streams: Decides whether to use streaming lists.
        schedule: Decides when to list even though `version` is known.
        consistent_first_list: Whether the first list asks for the most recent state, instead of the server's cached
            state.
        version: The `resourceVersion` that the next watch starts from. If it is empty, a list must come first.
        synced: Whether a complete list has been published to the store.
        require_latest: Whether the next list must ask for the most recent state, instead of one not older than
            `version`.
        watches_in_doubt: Whether recent watches opened but delivered nothing, and the list that replaced them failed
            too. A new watch then proves nothing until it delivers an event.
        pagination: Decides whether lists are paginated.
        restore_check: Decides when to check whether the server was restored from a backup.
        renewals: Decides whether silent watches are renewed.
        renewing: The watch that the next request continues over a new connection, if any.
    """

    name: str
    streams: StreamingLists
    schedule: ListSchedule = field(factory=ListSchedule)
    consistent_first_list: bool = True
    version: str = field(default="", init=False)
    synced: bool = field(default=False, init=False)
    require_latest: bool = field(default=False, init=False)
    watches_in_doubt: bool = field(default=False, init=False)
    pagination: Pagination = field(factory=Pagination, kw_only=True)
    restore_check: RestoreCheck = field(factory=RestoreCheck, init=False)
    renewals: Renewals = field(factory=Renewals, init=False)
    renewing: WatchRecord | None = field(default=None, init=False)

    # These fields track whether watches work.
    _failed_watches: int = field(default=0, init=False)
    _failed_version: str = field(default="", init=False)
    _expired: int = field(default=0, init=False)
    _not_understood: bool = field(default=False, init=False)

    # ------------------------------------------------------------------ what comes next

    def next_phase(self, now: float) -> Phase:
        """Return the kind of request to send next."""
        if self.must_list:
            return Phase.STREAM if self.streams.usable else Phase.LIST
        if self.renewing is not None:
            return Phase.WATCH
        if self.schedule.replaces_watch(now):
            return Phase.LIST  # not a streaming list, because that is a watch too and would fail alike
        return Phase.CHECK_VERSION if self.restore_check.due else Phase.WATCH

    @property
    def must_list(self) -> bool:
        """Whether a complete list is required before the next watch."""
        return not self.version or self.schedule.required

    @property
    def list_postponed(self) -> bool:
        """Whether a required list has failed, and watching resumes until it is retried."""
        return self.schedule.overdue and not self.must_list

    def list_options(self) -> ListOptions:
        """Return the options for the first page of a list. The first rule that applies decides.

        - If pagination is needed or `require_latest` is set, and after every third failed list, paginate through the
          most recent state (an empty version).
        - After the first sync, ask for any state that is not older than the last seen version. This request has no
          limit, because a limit would make the server return exactly that version, which the store already has. If
          the user has set a page size, paginate through the most recent state instead.
        - Before the first sync, paginate through the most recent state, or use version `0` (any cached state) if
          `consistent_first_list` is False. Later lists never use `0`, because a stale watch cache can resurrect
          deleted objects (elastic/cloud-on-k8s#4956).
        """
        limit = self.pagination.limit
        failed_lists = self.schedule.failed_lists
        if self.require_latest or self.pagination.needed or (failed_lists > 0 and failed_lists % 3 == 0):
            return ListOptions(resource_version="", limit=limit)
        if self.synced and self.pagination.configured_size is not None:
            return ListOptions(resource_version="", limit=limit)
        if self.synced:
            return ListOptions(resource_version=self.version, limit=None)
        return ListOptions(resource_version="" if self.consistent_first_list else "0", limit=limit)

    @property
    def trusts_open_watch(self) -> bool:
        """Whether a watch counts as a sign of health as soon as it is open, before it has delivered an event."""
        return not (self.schedule.overdue or self.watches_in_doubt)

    # ------------------------------------------------------------------ reports of the reflector

    def request_list(self, attempts: int) -> None:
        """Require a list of the most recent state before the next watch. After `attempts` failed lists, watching
        resumes.
        """
        self.require_latest = True
        self.schedule.require(attempts)
        self.renewing = None

    def advance(self, version: str) -> None:
        """Record the version that the store has reached. An empty version is ignored (kubernetes-client/python#819)."""
        if version:
            self.version = version

    def on_bookmark(self, version: str) -> None:
        """Record a bookmark from the server."""
        self.restore_check.on_bookmark()
        self.advance(version)

    def on_page(self, *, more: bool) -> None:
        """Record that a page of a list has arrived. `more` says whether another page follows."""
        self.pagination.on_page(more=more, first_list=not self.synced)

    def on_list(self, version: str, now: float) -> None:
        """Record that a complete list has been published to the store."""
        if self.streams.enabled and self.streams.problem:
            _log.warning("%s: %s; using LIST from now on", self.name, self.streams.problem)
            self.streams.enabled = False
        self.streams.on_list()
        self.advance(version)
        self.synced = True
        self.require_latest = False
        self.schedule.on_list()
        self.pagination.on_list()
        self.restore_check.reset()
        self._confirmed(now)

    def on_version(self, theirs: str, now: float) -> bool:
        """Compare the server's current version with ours, and return whether the cache is confirmed.

        If the server's version is lower, the server was restored from a backup, so a new list is required. Otherwise
        the cache is confirmed only if the preceding silent watch ended cleanly; the version alone says nothing about
        missed events.
        """
        self.restore_check.reset()
        if is_older(theirs, self.version):
            _log.warning("%s: the server's version went back from %s to %s", self.name, self.version, theirs)
            self._forget_version()
            return False
        if self.restore_check.ended_cleanly:
            self._confirmed(now)
        return self.restore_check.ended_cleanly

    def on_watch_opened(self, seconds: float, now: float) -> WatchRecord:
        """Record that the server accepted a watch with a timeout of `seconds`.

        Return a new record, or the existing record if this connection renews a watch.
        """
        watch, self.renewing = self.renewing, None
        return watch or WatchRecord(self.version, now, ends_at=now + seconds)

    def on_renewal(self, watch: WatchRecord) -> None:
        """Record that a silent connection was abandoned, so that the next request reconnects the same watch."""
        self.renewing = watch
        self.renewals.on_renewal(self.version)

    def on_watch_end(self, watch: WatchRecord, now: float) -> bool:
        """Record the end of a watch that was open, and return whether that end confirms the cache.

        If the watch ended with an error, the reflector calls `on_error` afterwards.
        """
        lasted = now - watch.opened
        long = watch.clean and lasted >= SHORT_WATCH_SECONDS
        self.restore_check.on_watch_end(lasted, heard=watch.heard, cleanly=long)
        confirms = long and not self.restore_check.due
        if confirms:
            watch.confirmed_at = now  # a clean end means that the server had no more events to send
        if watch.confirmed_at is not None:
            self._failed_watches = 0
            self._confirmed(watch.confirmed_at)
        elif long or self.version != watch.version or (watch.clean and watch.heard):
            # The watch made progress, but possibly only by replaying old events. It counts as a failure, so that a list
            # eventually follows. A watch that ended with an error is counted by `on_error` instead.
            self._failed_watches = 0
            if watch.clean:
                self.schedule.on_failure()
        else:
            self._failed_watches += 1
            self.schedule.watches_fail = self._failed_watches in {FAILED_WATCHES, 2 * FAILED_WATCHES}
            self.require_latest |= self._failed_watches == 2 * FAILED_WATCHES
        if watch.clean:
            self.renewals.on_clean_end(watch.ends_at, now)
        else:
            without_end = watch is not self.renewing and now > watch.ends_at + WATCH_OVERDUE
            self.renewals.on_broken_end(first_without_end=without_end and self._failed_watches == 1)
        return confirms

    def on_healthy(self) -> None:
        """Record that a watch has lasted long enough to prove the server healthy."""
        self._expired = 0
        self._not_understood = False

    def on_error(self, phase: Phase, error: Exception, now: float) -> bool:
        """Record that a request failed. Return True if the next request may be sent without backoff."""
        if phase is Phase.WATCH:
            self._on_watch_error(error, now)
        status = error.status if isinstance(error, ApiError) else 0
        # Failures eventually trigger a list. A 401 is not counted, because a list would use the same credentials.
        if status != 401:
            self.schedule.on_failure()
        if phase is not Phase.WATCH and (self.must_list or is_storage_error(error)):
            self.schedule.overdue = True
            self.require_latest |= is_storage_error(error)  # the server's watch cache would return an old state
        match phase:
            case Phase.LIST if isinstance(error, AnswerTooLargeError):
                # With any other version, the server may have ignored the limit.
                limit = self.pagination.sent_limit if self.list_options().resource_version == "" else None
                self._on_failed_list(now)
                return self.pagination.on_too_large(limit)
            case Phase.LIST:
                if isinstance(error, TooManyBadObjectsError):  # every page has arrived, so pagination works
                    self.pagination.on_list()
                self._on_failed_list(now)
            case Phase.STREAM:
                if not self.streams.repeats_fallback(error):  # otherwise the fallback belongs to the same attempt
                    self.schedule.use_attempt()
                if self.streams.on_error(error):
                    return True
            case Phase.CHECK_VERSION:  # keep watching; RBAC may allow watch but not list
                self.restore_check.reset()
        if isinstance(error, ApiError) and (error.expired or error.version_too_large):
            # Skip the backoff only for the first such error since the last healthy watch or outage. Otherwise a list
            # and a 410 could alternate in a hot loop.
            self._forget_version()
            self._expired += 1
            return self._expired == 1
        if status == 404:
            self._forget_version()  # the resource was uninstalled; after a reinstall, our version may mean nothing
        elif phase is Phase.WATCH and status in {400, 422} and not self._not_understood:
            # The server may be unable to parse our version, so list for a new one. Do not repeat that until a watch has
            # been healthy, because a server that rejects all watches would reject the new version too.
            self._not_understood = True
            self._forget_version()
        if not self.must_list:
            # Our version may expire during this outage. The backoff that follows already keeps the lists apart.
            self._expired = 0
        return False

    # ------------------------------------------------------------------ in detail

    def _confirmed(self, now: float) -> None:
        self.schedule.on_confirmed(now)
        self.watches_in_doubt = False

    def _forget_version(self) -> None:
        """Require a new list, because the server does not know our version. The store keeps its content until then."""
        self.version = ""
        self.require_latest = True

    def _on_watch_error(self, error: Exception, now: float) -> None:
        if self.renewing is not None:  # the renewal failed to connect, which ends the watch
            self.on_watch_end(self.renewing, now)
            self.renewing = None
        self.renewals.on_error(self.version, now, expired=isinstance(error, ApiError) and error.expired)
        if _lost_event(error):
            self._on_lost_event()

    def _on_lost_event(self) -> None:
        """Require a list, because an event was lost and another watch from the same version would lose it again.

        If an event was lost at this same version before, the previous list came from a lagging watch cache, so the
        next list asks for the most recent state.
        """
        self.schedule.require(LIST_ATTEMPTS)
        self.require_latest |= self.version == self._failed_version
        self._failed_version = self.version

    def _on_failed_list(self, now: float) -> None:
        self.watches_in_doubt = self._failed_watches >= 2
        self.schedule.on_failed_list(now)
        self.pagination.on_failed_list()
        self.streams.reset()  # ordinary lists fail too, so streaming was not the cause


def _lost_event(error: Exception) -> bool:
    """Return whether another watch from the same version would fail at the same event."""
    return isinstance(error, StreamBrokenError | ItemTooLargeError) or (
        isinstance(error, ApiError) and error.reason == "StorageReadError"
    )
