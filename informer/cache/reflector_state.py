"""Decides which request comes next: the rules of list, watch and relist, without any input or output.

The reflector sends a request, reports here how it ended (`on_list`, `on_version`, `on_watch_end`, `on_renewal`,
`on_error`), and asks `next_phase` for the next one. No request is repeated for ever, whatever the cause of its failure:

- As long as watches from our version work, they go on. When they fail, a LIST is tried; when that fails, a watch again.
- When the server does not know our version any more, only a LIST can help. It asks in other ways until one succeeds.
- When a list is due and fails, watches go on, but the list is overdue until one succeeds.
- A watch that is renewed over another connection, see `Renewals`, is still one watch for these rules.
"""

from __future__ import annotations

import enum
import logging
import math

from attrs import define, field

from informer.cache.renewals import Renewals
from informer.core.errors import AnswerTooLargeError, ApiError, ItemTooLargeError, StreamBrokenError
from informer.core.versions import is_older
from informer.listerwatcher.protocol import ListOptions
from informer.listerwatcher.storage_errors import is_storage_error
from informer.listerwatcher.timeouts import WATCH_OVERDUE

_log = logging.getLogger("informer.reflector")

PAGE_SIZE = 500
SHORT_WATCH_SECONDS = 1.0
"""Seconds. Events that come sooner may be old ones, and an end may be a refusal (kubernetes#104171)."""
FAILED_WATCHES = 3
"""So many watches in a row without a newer version lead to a LIST, and as many more to one of the newest state."""
UNCONFIRMED_SECONDS = 600.0
"""Seconds after which a cache that requests have failed to confirm is listed. More often would hurt a server in trouble
(kubernetes#97991)."""
SILENT_SECONDS = 299.0
"""Seconds of watches in a row that brought nothing, not even a bookmark, after which the server's version is compared:
the length of the shortest watch, or of several that ended early."""
LIST_ATTEMPTS = 3
"""LISTs that are tried before another watch, when watches probably cannot help."""
SHORTEST_RENEWAL_SECONDS = 5.0
"""Seconds that a renewed watch lasts at least, so that its end says something."""


class Phase(enum.Enum):
    """A kind of request."""

    LIST = "list"
    STREAM = "stream"
    """A streaming list, which goes on as a watch."""
    WATCH = "watch"
    CHECK_VERSION = "check version"
    """A LIST of one object, only for the server's version."""

    @property
    def verb(self) -> str:
        """The verb of the request."""
        return "watch" if self in {Phase.WATCH, Phase.STREAM} else "list"


@define
class WatchRecord:
    """The record of one watch, over all of its connections.

    Attributes:
        version: where it began.
        opened: when the server accepted it.
        ends_at: when the server is to end it.
        heard: anything came, bookmarks included.
        confirmed_at: when the cache was last known to be up to date, if ever. Events right after the opening may be old
            ones, and do not count.
        clean: the server ended it as it should.
    """

    version: str
    opened: float
    ends_at: float = math.inf
    heard: bool = False
    confirmed_at: float | None = None
    clean: bool = False

    def seconds_left(self, now: float) -> float:
        """Return the length to ask for in a renewal. The end stays: only then does a proxy hand out what it holds back."""
        return max(SHORTEST_RENEWAL_SECONDS, self.ends_at - now)


@define
class StreamingLists:
    """Decides whether complete lists are streamed. Two streams that end early, or three that fail in any way, lead to a
    LIST. If that works, it is LIST from then on; if not, the server was away, and streams are tried again.

    Attributes:
        enabled: streams are wanted, and no LIST has worked where they failed.
        problem: why the next complete list is a LIST instead; empty if it is not.
    """

    enabled: bool
    problem: str = ""
    _failed: int = 0
    _unfinished: int = 0

    @property
    def usable(self) -> bool:
        """True when the next complete list is to be a stream."""
        return self.enabled and not self.problem

    def on_opened(self) -> None:
        """Note that the server accepted a stream. `reset` follows once its list is complete."""
        self._unfinished += 1

    def on_error(self, error: Exception) -> bool:
        """Note that a stream failed. Returns True if the server cannot stream lists, so that a LIST may follow at once."""
        self._failed += 1
        status, reason = (error.status, error.reason) if isinstance(error, ApiError) else (0, "")
        if status in {400, 405, 422}:
            self.problem = f"the server refuses streaming lists: {error}"
        elif reason == "UnmarkedList":
            self.problem = str(error)
        elif self._unfinished >= 2:
            self.problem = "two streams ended before their list was complete"
        elif self._failed >= 3 or status in {403, 404, 500, 501}:
            # An account may be allowed to list but not to watch, a gateway may not know watches, and a server may have
            # a bug in streaming lists alone.
            self.problem = f"streaming lists fail: {error}"
        return status in {400, 405, 422} or reason == "UnmarkedList"

    def reset(self) -> None:
        """Forget the failures."""
        self.problem = ""
        self._failed = self._unfinished = 0


@define
class ReflectorState:
    """The state between two requests, and the rules that lead to the next one.

    Attributes:
        name: the resource, for log lines.
        streams: decides whether complete lists are streamed.
        unconfirmed_seconds: seconds that a cache may stay unconfirmed while requests fail.
        consistent_first_list: the first LIST asks for the newest state, not for whatever the server's cache has.
        version: where the next watch begins; empty when only a LIST can tell.
        synced: a complete list has been published.
        require_latest: the next complete list must be the newest state, not "not older than `version`".
        paged: there are too many objects for one answer, so later lists are pages of the newest state.
        page_size: how many objects a page may have.
        lists_due: complete lists to try before the next watch, although there is a version.
        overdue: a list was due and has failed, and none has succeeded since. An open watch proves nothing then: a server
            that cannot read one object accepts watches on a cache that stands still.
        watches_in_doubt: watches were open and brought nothing, and the LIST in their place has failed. To open another
            one proves nothing then, until it brings something.
        failed_lists: LISTs that have failed in a row.
        renewals: decides whether silent watches are renewed.
        renewing: the watch that the next request continues.
    """

    name: str
    streams: StreamingLists
    unconfirmed_seconds: float = UNCONFIRMED_SECONDS
    consistent_first_list: bool = True
    version: str = field(default="", init=False)
    synced: bool = field(default=False, init=False)
    require_latest: bool = field(default=False, init=False)
    paged: bool = field(default=False, init=False)
    page_size: int = field(factory=lambda: PAGE_SIZE, init=False)
    lists_due: int = field(default=0, init=False)
    overdue: bool = field(default=False, init=False)
    watches_in_doubt: bool = field(default=False, init=False)
    failed_lists: int = field(default=0, init=False)
    renewals: Renewals = field(factory=Renewals, init=False)
    renewing: WatchRecord | None = field(default=None, init=False)

    # Whether watches work: failures since the cache was confirmed, and when that was or a LIST was last tried.
    _failures: int = field(default=0, init=False)
    _checked_at: float = field(default=0.0, init=False)
    _failed_watches: int = field(default=0, init=False)
    _watches_fail: bool = field(default=False, init=False)
    _failed_version: str = field(default="", init=False)
    _expired: int = field(default=0, init=False)
    _not_understood: bool = field(default=False, init=False)
    # Whether the pages of a LIST work.
    _pages: int = field(default=0, init=False)
    _failed_pages: int = field(default=0, init=False)
    # Whether the server was restored.
    _sends_bookmarks: bool = field(default=False, init=False)
    _silent_seconds: float = field(default=0.0, init=False)
    _ended_cleanly: bool = field(default=False, init=False)

    # ------------------------------------------------------------------ what comes next

    def next_phase(self, now: float) -> Phase:
        """The next request."""
        if self.must_list:
            return Phase.STREAM if self.streams.usable else Phase.LIST
        if self.renewing is not None:
            return Phase.WATCH
        if self._watches_fail or (self._failures >= 2 and now - self._checked_at >= self.unconfirmed_seconds):
            return Phase.LIST  # never by a stream, which is a watch as well
        return Phase.CHECK_VERSION if self.silent else Phase.WATCH

    @property
    def must_list(self) -> bool:
        """True when a complete list comes before any further watch."""
        return not self.version or self.lists_due > 0

    def list_options(self) -> ListOptions:
        """The first request of a complete LIST.

        No version, with a limit, for the newest state. After the first sync the last version seen will do, but only
        without a limit: a limit beside a version means "exactly that version", which the store has already. Version `0`
        (whatever is at hand) only on request, and only before the first sync: a stale watch cache can bring deleted
        objects back (elastic/cloud-on-k8s#4956).

        A form that fails is not repeated for ever: every third failure leads to a LIST of the newest state, and the
        second that fails between its pages to one without pages.
        """
        limit = None if self._failed_pages >= 2 else self.page_size
        if self.require_latest or self.paged or (self.failed_lists > 0 and self.failed_lists % 3 == 0):
            return ListOptions(resource_version="", limit=limit)
        if self.synced:
            return ListOptions(resource_version=self.version, limit=None)
        return ListOptions(resource_version="" if self.consistent_first_list else "0", limit=limit)

    @property
    def silent(self) -> bool:
        """True when watches bring nothing, and the server has to be asked if it still knows our version.

        A server restored from a backup accepts our version, which lies in its future, and stays silent for hours
        (kubernetes#107457). One that never sends bookmarks is silent anyhow.
        """
        return self._sends_bookmarks and self._silent_seconds >= SILENT_SECONDS

    @property
    def trusts_open_watch(self) -> bool:
        """True when a watch that is merely open counts as a sign of health."""
        return not (self.overdue or self.watches_in_doubt)

    # ------------------------------------------------------------------ reports of the reflector

    def request_list(self, attempts: int) -> None:
        """Have the newest state listed before the next watch, if one of so many attempts succeeds."""
        self.require_latest = True
        self.lists_due = max(self.lists_due, attempts)
        self.renewing = None

    def advance(self, version: str) -> None:
        """Note the version up to which the store is complete; an empty one is ignored (kubernetes-client/python#819)."""
        if version:
            self.version = version

    def on_bookmark(self, version: str) -> None:
        """Note a bookmark that the server sent."""
        self._sends_bookmarks = True
        self.advance(version)

    def on_page(self, *, more: bool) -> None:
        """Note a page of a LIST; `more`: another one follows."""
        self._pages += 1
        if more and not self.synced:
            self.paged = True

    def on_list(self, version: str, now: float) -> None:
        """Note that a complete list is in the store."""
        if self.streams.enabled and self.streams.problem:
            _log.warning("%s: %s; using LIST from now on", self.name, self.streams.problem)
            self.streams.enabled = False
        self.streams.reset()
        self.advance(version)
        self.synced = True
        self.require_latest = self.overdue = self._watches_fail = False
        self.lists_due = self.failed_lists = self._pages = self._failed_pages = 0
        self._silent_seconds = 0.0
        self._confirmed(now)

    def on_version(self, theirs: str, now: float) -> bool:
        """Compare the server's newest version. If it is lower than ours, the server was restored from a backup.

        Returns True if the cache is confirmed. The version alone cannot do that: it only lets the clean end of a silent
        watch count.
        """
        self._silent_seconds = 0.0
        if is_older(theirs, self.version):
            _log.warning("%s: the server's version went back from %s to %s", self.name, self.version, theirs)
            self._forget_version()
            return False
        if self._ended_cleanly:
            self._confirmed(now)
        return self._ended_cleanly

    def on_watch_opened(self, seconds: float, now: float) -> WatchRecord:
        """Note that the server accepted a watch of that length. Returns a new record, or that of the watch it continues."""
        watch, self.renewing = self.renewing, None
        return watch or WatchRecord(self.version, now, ends_at=now + seconds)

    def on_renewal(self, watch: WatchRecord) -> None:
        """Note that the connection of a watch was given up for its silence."""
        self.renewing = watch
        self.renewals.on_renewal(self.version)

    def on_watch_end(self, watch: WatchRecord, now: float) -> bool:
        """Note the end of a watch that was open. Returns True if that confirms the cache. After an error, `on_error` follows."""
        lasted = now - watch.opened
        self._silent_seconds = 0.0 if watch.heard else self._silent_seconds + lasted
        long = self._ended_cleanly = watch.clean and lasted >= SHORT_WATCH_SECONDS
        confirms = long and not self.silent
        if confirms:
            watch.confirmed_at = now  # the server had nothing more to say
        if watch.confirmed_at is not None:
            self._failed_watches = 0
            self._confirmed(watch.confirmed_at)
        elif long or self.version != watch.version or (watch.clean and watch.heard):
            # Progress, but perhaps only by old events, so that a LIST is due in the long run. `on_error` counts errors.
            self._failed_watches = 0
            self._failures += watch.clean
        else:
            self._failed_watches += 1
            self._watches_fail = self._failed_watches in {FAILED_WATCHES, 2 * FAILED_WATCHES}
            self.require_latest |= self._failed_watches == 2 * FAILED_WATCHES
        if watch.clean:
            self.renewals.on_clean_end(watch.ends_at, now)
        else:
            without_end = watch is not self.renewing and now > watch.ends_at + WATCH_OVERDUE
            self.renewals.on_broken_end(first_without_end=without_end and self._failed_watches == 1)
        return confirms

    def on_healthy(self) -> None:
        """Note that a watch has lasted long enough to prove the server healthy."""
        self._expired = 0
        self._not_understood = False

    def on_error(self, phase: Phase, error: Exception, now: float) -> bool:
        """Note that a request failed. Returns True if the next one may follow without a delay."""
        if phase is Phase.WATCH:
            self._on_watch_error(error, now)
        status = error.status if isinstance(error, ApiError) else 0
        self._failures += status != 401  # a LIST would get 401 as well, with the same credentials
        if phase is not Phase.WATCH and (self.must_list or is_storage_error(error)):
            self.overdue = True
            self.require_latest |= is_storage_error(error)  # the server's cache would answer with the past
        match phase:
            case Phase.LIST if isinstance(error, AnswerTooLargeError):
                return self._on_too_large(now)
            case Phase.LIST:
                self._on_failed_list(now)
            case Phase.STREAM:
                self.lists_due = max(0, self.lists_due - 1)
                if self.streams.on_error(error):
                    return True
            case Phase.CHECK_VERSION:  # watch on: the account may be allowed to watch but not to list
                self._silent_seconds = 0.0
        if isinstance(error, ApiError) and (error.expired or error.version_too_large):
            # Without a delay only the first time: a LIST and a 410 can follow each other for ever.
            self._forget_version()
            self._expired += 1
            return self._expired == 1
        if status == 404:
            self._forget_version()  # the kind was removed, and its versions will start anew
        elif phase is Phase.WATCH and status in {400, 422} and not self._not_understood:
            # The server cannot read our version, or no watch at all: then it refuses that of a new LIST as well.
            self._not_understood = True
            self._forget_version()
        return False

    # ------------------------------------------------------------------ in detail

    def _confirmed(self, now: float) -> None:
        self._failures = 0
        self._checked_at = now
        self.watches_in_doubt = False

    def _forget_version(self) -> None:
        """Ask for a new list, since the server does not know our version; until then the store stays as it is."""
        self.version = ""
        self.require_latest = True

    def _on_watch_error(self, error: Exception, now: float) -> None:
        if self.renewing is not None:  # it could not be opened again
            self.on_watch_end(self.renewing, now)
            self.renewing = None
        self.renewals.on_error(self.version, now, expired=isinstance(error, ApiError) and error.expired)
        if _lost_event(error):
            self._on_lost_event()

    def _on_lost_event(self) -> None:
        """Ask for a list, since an event was lost, and another watch from the same version would lose it again. If a
        list has led back to this version, it came from a watch cache that lags, and the newest state is asked for.
        """
        self.lists_due = LIST_ATTEMPTS
        self.require_latest |= self.version == self._failed_version
        self._failed_version = self.version

    def _on_too_large(self, now: float) -> bool:
        """Ask for less in one answer. Returns True the first time, when the next LIST may follow at once."""
        if self.list_options() == ListOptions(resource_version="", limit=self.page_size):
            self.page_size = max(1, self.page_size // 4)  # some kinds have a megabyte per object
        self._on_failed_list(now)
        self._failed_pages = 0
        first, self.paged = not self.paged, True
        return first

    def _on_failed_list(self, now: float) -> None:
        self._checked_at = now
        self._watches_fail = False
        self.watches_in_doubt = self._failed_watches >= 2
        self.lists_due = max(0, self.lists_due - 1)
        self.failed_lists += 1
        self._failed_pages = self._failed_pages + 1 if self._pages else 0
        self._pages = 0
        self.streams.reset()  # the server is away, which says nothing about them


def _lost_event(error: Exception) -> bool:
    """True when another watch from this version would fail at the same event."""
    return isinstance(error, StreamBrokenError | ItemTooLargeError) or (
        isinstance(error, ApiError) and error.reason == "StorageReadError"
    )
