"""The health of an informer, as a frozen snapshot, and the facts about its connection that it is made from."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Literal, TypeAlias

from attrs import define, evolve, field, frozen

State: TypeAlias = Literal["starting", "live", "stale", "failing", "stopped"]
NOT_INSTALLED = "not-installed"
"""The resource version of the empty list of an optional kind that the server does not have."""
_BEST_FIRST = ("live", "starting", "stale", "failing", "stopped")


@frozen
class Health:
    """The health of an informer at one moment.

    A pod is ready when its informers are `synced` and not `all_withheld`, and alive unless one has
    `state == "stopped"`. Never tie liveness to `stale` or `failing`: restarting a pod repairs no API server.

    Attributes:
        state: `starting` before the first sync, `live`, `stale` (nothing has confirmed the cache for longer than a
            watch may last), `failing` (the latest request failed, or the quarantine has a `failure`), `stopped`.
        synced: the first complete list is in the store; stays true.
        complete: synced, nothing withheld, no item without a usable key.
        quarantined: number of withheld objects.
        seconds_since_contact: since the server last confirmed the cache, by a list, an event, a bookmark or the clean
            end of a watch; or accepted a new watch, unless those before it brought nothing. Since the start when there
            was none.
        last_error: the latest failure, None when there was none.
        last_error_at: when that was, UTC.
        consecutive_failures: failed requests since the last answer that proved the server healthy.
        all_withheld: there are several objects, and all are withheld. Then a check or `decode` is wrong rather than
            each object.
        installed: False while the kind of an informer with `optional=True` is not installed; it is synced and empty then.
        namespaces: the health of each namespace, for an informer of several; otherwise empty. The whole has the state and
            the error of the worst.
    """

    state: State
    synced: bool
    complete: bool
    quarantined: int
    seconds_since_contact: float
    last_error: str | None
    last_error_at: datetime | None
    consecutive_failures: int
    all_withheld: bool = False
    installed: bool = field(default=True, kw_only=True)
    namespaces: Mapping[str, Health] = field(factory=dict, kw_only=True, eq=False, repr=False)


REMOVED = Health("stopped", False, False, 0, 0.0, None, None, 0)
"""The health of an informer that was removed from its factory."""


def combine(namespaces: Mapping[str, Health], *, synced: bool, complete: bool, empty: bool, ended: bool) -> Health:
    """Return the health of an informer of several namespaces; the keywords describe the whole."""
    if not namespaces:  # the last one was removed: there is nothing to follow, and nothing is missing
        return Health("stopped" if ended else "live", True, True, 0, 0.0, None, None, 0)
    name, worst = max(
        namespaces.items(), key=lambda one: (_BEST_FIRST.index(one[1].state), one[1].seconds_since_contact)
    )
    quarantined = sum(health.quarantined for health in namespaces.values())
    return evolve(
        worst,
        synced=synced,
        complete=complete,
        quarantined=quarantined,
        seconds_since_contact=max(health.seconds_since_contact for health in namespaces.values()),
        last_error=worst.last_error and f"in {name}: {worst.last_error}",
        all_withheld=quarantined > 1 and empty,  # a few bad objects of one tenant say nothing about the check
        installed=all(health.installed for health in namespaces.values()),
        namespaces=namespaces,
    )


@define
class ConnectionStatus:
    """The reflector's records for `Health`; no decision depends on it.

    Attributes:
        clock: the loop's clock, in seconds.
        deadline: seconds after which a cache that nothing confirmed is stale.
        on_failure: called after each failure.
        now: the wall clock, as an aware datetime, for `last_error_at` only.
        last_contact: when the cache was last confirmed, or one of the first two watches since was opened.
        failures: failed requests in a row.
        failing: the latest request failed.
    """

    clock: Callable[[], float]
    deadline: float
    on_failure: Callable[[], None] = lambda: None
    now: Callable[[], datetime] = lambda: datetime.now(UTC)
    last_contact: float = field(init=False)
    failures: int = field(default=0, init=False)
    failing: bool = field(default=False, init=False)
    last_error: BaseException | None = field(default=None, init=False)
    last_error_at: datetime | None = field(default=None, init=False)
    _opened: int = field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        self.last_contact = self.clock()

    def confirmed(self, *, by_open_watch: bool = False) -> None:
        """Note that the cache is up to date. If an open watch shows it, that counts as the first watch since."""
        self.last_contact = self.clock()
        self._opened = int(by_open_watch)

    def watch_opened(self, *, renewed: bool = False) -> None:
        """Note that the server accepted a watch. It counts as contact twice after the cache was confirmed: a server
        that accepts connections and sends nothing would otherwise pass for live for ever. The renewals of the first watch
        count too, since they may delay its end a little.
        """
        self.failing = False
        self._opened += not renewed
        if self._opened <= (1 if renewed else 2):
            self.last_contact = self.clock()

    def failed(self, error: BaseException) -> None:
        """Note that a request failed."""
        self.failures += 1
        self.failing = True
        self.last_error = error
        self.last_error_at = self.now()
        self.on_failure()

    def recovered(self) -> None:
        """Note that what failed works again."""
        self.failing = False
        self.failures = 0

    def ended_by(self, error: BaseException) -> None:
        """Note the bug that ended the informer."""
        self.last_error = error
        self.last_error_at = self.now()

    @property
    def silence(self) -> float:
        """Seconds since the last contact."""
        return max(0.0, self.clock() - self.last_contact)

    @property
    def stale(self) -> bool:
        """True when there was no contact for longer than any watch may last."""
        return self.silence > self.deadline


def state_of(connection: ConnectionStatus | None, *, synced: bool, ended: bool, bad_data: bool) -> State:
    """The state in one word. `bad_data`: the quarantine has a `failure`, or all objects are withheld."""
    if ended:
        return "stopped"
    if bad_data or (connection is not None and connection.failing):
        return "failing"
    if not synced:
        return "starting"
    return "stale" if connection is not None and connection.stale else "live"
