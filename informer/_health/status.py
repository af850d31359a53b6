"""`Health`, an immutable snapshot of an informer's health, and the connection record that it is computed from."""

from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Literal

from attrs import define, evolve, field, frozen

type State = Literal["starting", "live", "stale", "failing", "stopped"]
NOT_INSTALLED = "not-installed"
"""The placeholder `resourceVersion` of the empty list that stands in for an optional resource that is not installed."""
IN_OTHER_VERSIONS = "in-other-versions"
"""Replaces `NOT_INSTALLED` if the server serves the kind in other API versions, so that objects may exist."""
NOT_SERVED = (NOT_INSTALLED, IN_OTHER_VERSIONS)
_BEST_FIRST = ("live", "starting", "stale", "failing", "stopped")


@frozen
class Health:
    """A snapshot of an informer's health.

    A pod is ready if all of its informers are `synced` and none is `all_withheld`. It is alive unless an informer
    has `state == "stopped"`. Never fail a liveness probe for `stale` or `failing`, because restarting a pod does not
    repair the API server.

    If watches can be opened but deliver nothing, the informer falls back to a list. If that list fails too, the state
    stays `failing` until a list succeeds or a watch works again.

    Attributes:
        state: `starting` before the first sync, and `live` in normal operation. It is `stale` if the server has not
            confirmed the cache for longer than a watch can last, and `stopped` after the informer has ended. It is
            `failing` if the latest request failed, if `all_withheld` is True, or if the quarantine has a `failure`.
            `failing` takes precedence over `starting` and `stale`.
        synced: True once the first complete list is in the cache. It stays True through outages.
        complete: The same as `Lister.complete`.
        quarantined: The number of quarantined objects.
        seconds_since_contact: The time since the server last confirmed the cache with a list, an event, a bookmark
            or the clean end of a watch. Opening a watch also counts, unless the preceding watches delivered nothing.
            Before the first contact, this is the time since the informer started.
        last_error: A description of the quarantine's current `failure`, or else of the latest failed request or the
            exception that stopped the informer. A failed request is still described after the informer has recovered,
            unless `all_withheld` is True, in which case that is described. None if nothing has failed.
        last_error_at: The time of the latest failed request or of that exception, in UTC, or None.
        consecutive_failures: The number of failed requests since the server was last known to be healthy.
        all_withheld: True if there are several objects and all of them are quarantined. That suggests a wrong check
            or `decode` function. With a list of namespaces, the objects of all namespaces count together, so one
            namespace that has only invalid objects is not `failing`.
        installed: False while the resource of an informer with `optional=True` is not installed. Such an informer is
            synced and empty.
        namespaces: For an informer that watches a list of namespaces, the health of each namespace; otherwise empty.
            The overall `state` and `last_error` are those of the least healthy namespace.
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


# attrs leaves a forward reference here, which `typing.get_type_hints` cannot resolve.
Health.__init__.__annotations__["namespaces"] = Mapping[str, Health]

REMOVED = Health("stopped", False, False, 0, 0.0, None, None, 0)
"""The health of an informer that was removed from its factory."""


def combine(namespaces: Mapping[str, Health], *, synced: bool, complete: bool, empty: bool, ended: bool) -> Health:
    """Merge the health of each namespace into that of their informer. The keyword arguments describe the whole
    informer.
    """
    if not namespaces:  # every namespace was removed
        return Health("stopped" if ended else "live", True, False, 0, 0.0, None, None, 0)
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
        # One namespace with only invalid objects does not suggest a wrong check, so this is True only if no namespace
        # has a valid object.
        all_withheld=quarantined > 1 and empty,
        installed=all(health.installed for health in namespaces.values()),
        namespaces=namespaces,
    )


@define
class ConnectionStatus:
    """The reflector's record of contacts and failures, from which `Health` is computed. It does not affect retries.

    Attributes:
        clock: Returns the event loop's time in seconds.
        deadline: The number of seconds without contact after which the cache is stale.
        on_failure: Called after each failed request.
        last_contact: When the cache was last confirmed, or when one of the first two watches after that was opened.
        failures: The number of consecutive failed requests.
        failing: Whether the latest request failed.
    """

    clock: Callable[[], float]
    deadline: float
    on_failure: Callable[[], None] = lambda: None
    last_contact: float = field(init=False)
    failures: int = field(default=0, init=False)
    failing: bool = field(default=False, init=False)
    last_error: BaseException | None = field(default=None, init=False)
    last_error_at: datetime | None = field(default=None, init=False)
    _opened: int = field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        self.last_contact = self.clock()

    def confirmed(self, *, by_open_watch: bool = False) -> None:
        """Record that the cache is up to date.

        `watch_opened` counts only two watches after a confirmation as contact. If the confirmation came from a watch
        that is still open (`by_open_watch`), that watch is the first of the two.
        """
        self.last_contact = self.clock()
        self._opened = int(by_open_watch)

    def watch_opened(self, *, renewed: bool = False) -> None:
        """Record that the server accepted a watch.

        Only the first two watches after a confirmation count as contact. Otherwise a server that accepts connections
        but sends nothing would be reported as live forever. Reconnections of the first watch (`renewed`) also count,
        because they can slightly delay the clean end that would confirm the cache.
        """
        self.failing = False
        self._opened += not renewed
        if self._opened <= (1 if renewed else 2):
            self.last_contact = self.clock()

    def failed(self, error: BaseException) -> None:
        """Record that a request failed."""
        self.failures += 1
        self.failing = True
        self.last_error = error
        self.last_error_at = datetime.now(UTC)
        self.on_failure()

    def recovered(self) -> None:
        """Reset the failure count, because requests succeed again."""
        self.failing = False
        self.failures = 0

    def ended_by(self, error: BaseException) -> None:
        """Record the unexpected exception that stopped the informer."""
        self.last_error = error
        self.last_error_at = datetime.now(UTC)

    @property
    def silence(self) -> float:
        """Seconds since the last contact."""
        return max(0.0, self.clock() - self.last_contact)

    @property
    def stale(self) -> bool:
        """True when there was no contact for longer than any watch may last."""
        return self.silence > self.deadline


def state_of(connection: ConnectionStatus | None, *, synced: bool, ended: bool, bad_data: bool) -> State:
    """Return the `Health.state` of a cache.

    `bad_data` means that its quarantine has a `failure` or holds every object.
    """
    if ended:
        return "stopped"
    if bad_data or (connection is not None and connection.failing):
        return "failing"
    if not synced:
        return "starting"
    return "stale" if connection is not None and connection.stale else "live"
