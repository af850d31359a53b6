"""Know what PodDisruptionBudgets allow before asking the server, and resume a drain when a budget allows it again."""

from __future__ import annotations

import threading
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final, Literal, Self, TypeAlias

from attrs import define, field

from eviction._seconds import at_least
from eviction.pods import FINISHED, PodLike, PodRef, identity, read
from eviction.refusal import Refusal, RefusalKind
from eviction.throttle import EvictionThrottle

if TYPE_CHECKING:
    from eviction.metrics import EvictionMetrics

__all__ = ["BudgetIndex"]

MIN_GAP: Final = 1.0
"""Seconds between a refusal and the attempt that a change of its budget allows."""

# A timer that fires a little early must not find the status still valid that it was set to outlast.
_EARLY: Final = 1e-3

Verdict: TypeAlias = Literal["allowed", "blocked", "unknown"]

Place: TypeAlias = tuple[str, str]
"""Namespace and name of a budget. An empty name stands for "some budget of this namespace"."""


@define
class _Waiter:
    """A key that waits for a budget.

    Attributes:
        order: Its place in the queue.
        armed: The throttle made the key wait. Once it no longer does, there is nothing to release.
        pods: The pods that were refused.
    """

    order: int
    armed: bool
    pods: dict[PodRef, None] = field(factory=dict)


class BudgetIndex:
    """Predicts refusals, and resumes a drain about a second after its budget allows it, instead of an interval later.

        index = BudgetIndex(throttle, wake=queue.put_nowait)
        index.follow(informer)  # of PodDisruptionBudgets

    The server has the last word. A budget's status is believed for `probe_every` seconds after it arrived, or after the server
    confirmed it. Then one pod of the budget is tried, and if it can be evicted, the others are tried as well. So if the watch
    of the budgets dies, no pod waits for more than an interval.

    Can be fed from another thread. `wake` is called without a lock, in the thread that brought the change.

    Args:
        throttle: The throttle whose keys are released. Its clock is used.
        wake: Called with each released key. Put it into the work queue.
        probe_every: Seconds for which a budget's status is believed. By default the interval of the throttle.
        metrics: Where to count releases, for the resume latency.

    Raises:
        ValueError: `probe_every` is negative or not finite.
    """

    def __init__(
        self,
        throttle: EvictionThrottle,
        /,
        *,
        wake: Callable[[Hashable], object],
        probe_every: float | None = None,
        metrics: EvictionMetrics | None = None,
    ) -> None:
        self._throttle = throttle
        self._wake = wake
        self._probe_every = throttle.interval if probe_every is None else at_least(0.0, probe_every, "probe_every")
        self._metrics = metrics
        self._lock = threading.Lock()
        self._budgets: dict[str, dict[str, _Budget]] = {}
        self._quarantined: dict[str, set[str]] = {}
        self._waiters: dict[Place, dict[Hashable, _Waiter]] = {}
        self._places: dict[Hashable, dict[Place, None]] = {}
        self._order = 0

    # ------------------------------------------------------------------ fed by an informer

    def follow(self, informer: Any, /) -> Any:
        """Learn of budgets from an informer of `poddisruptionbudgets`, policy/v1 or policy/v1beta1.

        Returns:
            What the informer's `add_handler` returns.

        Raises:
            ValueError: It is an informer of another resource.
        """
        resource = informer.resource
        if resource.plural != "poddisruptionbudgets":
            raise ValueError(f"BudgetIndex follows an informer of poddisruptionbudgets, not of {resource}")
        api_version = f"{resource.group}/{resource.version}"

        def learn(budget: Any, updated: Any = None) -> None:
            self.set(budget, updated, api_version=api_version)

        return informer.add_handler(on_add=learn, on_update=learn, on_delete=self.drop, on_quarantined=self.quarantined)

    def set(self, budget: Any, updated: Any = None, /, *, api_version: str | None = None) -> None:
        """Learn of a new or changed budget. Fits `on_add(new)` and `on_update(old, new)` of an informer.

        Releases as many waiting keys as the budget allows disruptions, oldest first.

        Args:
            budget: A dict, a client's model or an informer's object.
            updated: The new state, if `budget` is the old one.
            api_version: The version it was read in. The items of a LIST do not say it, and an empty selector selects every
                pod in policy/v1, but none in policy/v1beta1. If it is not known, the server is asked about such pods.

        Raises:
            ValueError: It has no name or no namespace.
        """
        learned = _Budget.read(
            budget if updated is None else updated,
            api_version=api_version,
            now=self._throttle.now(),
            mark=self._throttle.mark(),
        )
        with self._lock:
            self._budgets.setdefault(learned.namespace, {})[learned.name] = learned
            self._quarantined.get(learned.namespace, set()).discard(learned.name)
            released = list(self._freed_by(learned))
        self._release(released)

    def drop(self, budget: Any, /) -> None:
        """Learn that a budget was deleted, and release the keys that only it blocked. Fits `on_delete(last)`."""
        namespace, name = _place(budget)
        with self._lock:
            self._budgets.get(namespace, {}).pop(name, None)
            self._quarantined.get(namespace, set()).discard(name)
            now = self._throttle.now()
            free = [
                key
                for key, waiter in self._waiters.get((namespace, name), {}).items()
                if any(self._verdict(pod, now - self._probe_every)[0] == "allowed" for pod in waiter.pods)
            ]
            for key in free:
                self._forget(key)
        self._release(free)

    def quarantined(self, old: Any, entry: Any, /) -> None:  # noqa: ARG002 - the signature of an informer's handler
        """Learn of a budget that cannot be read: its namespace is unknown from now on. Fits `on_quarantined(old, entry)`.

        Until it can be read again or is dropped. An informer does not report the deletion of an object that was never
        readable: call `drop(entry)` then. Until that the server is asked as if there were no index.
        """
        namespace, name = _place(entry)
        with self._lock:
            self._budgets.get(namespace, {}).pop(name, None)
            self._quarantined.setdefault(namespace, set()).add(name)

    # ------------------------------------------------------------------ asked by a drain

    def verdict(self, pod: PodLike, /) -> Verdict:
        """Return what the server would say about evicting the pod.

        "unknown" if a budget's status is older than its spec or than `probe_every`, if a budget or selector cannot be read,
        or if the pod's labels are not known.

        Raises:
            ValueError: The pod has no name, namespace or uid.
        """
        ref = PodRef.of(pod)
        with self._lock:
            return self._verdict(ref, self._throttle.now() - self._probe_every)[0]

    def budget_of(self, pod: PodRef, /) -> tuple[str, str] | None:
        """Return namespace and name of the one budget whose headroom the pod needs; None if there is none, or it is not known."""
        with self._lock:
            match self._verdict(pod, 0.0):
                case _, [budget] if not budget.spares(pod):
                    return budget.namespace, budget.name
        return None

    def headroom(self, budget: tuple[str, str], /) -> int | None:
        """Return the evictions that the budget of this namespace and name allows; None if that is not known."""
        with self._lock:
            known = self._budgets.get(budget[0], {}).get(budget[1])
            return None if known is None else known.headroom

    def waiting(self, key: Hashable, pod: PodLike, /, *, since: int | None = None) -> None:
        """Wake and release the key once the budgets of this pod allow it.

        Args:
            key: A key of the throttle.
            pod: The pod that was refused.
            since: `throttle.mark()` from before the attempt. Without it, a budget that changed during the attempt is missed,
                and the key waits for its interval.
        """
        ref = PodRef.of(pod)
        with self._lock:
            selecting = self._selecting(ref)
            armed = self._throttle.peek(key) is not None
            for place in [(ref.namespace, budget.name) for budget in selecting] or [(ref.namespace, "")]:
                self._drop_stale(place)
                self._order += 1
                waiters = self._waiters.setdefault(place, {})
                waiters.setdefault(key, _Waiter(self._order, armed)).pods[ref] = None
                self._places.setdefault(key, {})[place] = None
            changed = since is not None and any(self._freed_since(budget, ref, since) for budget in selecting)
            if changed:
                self._forget(key)
        if changed:
            self._release([key])

    def forget(self, key: Hashable, /) -> None:
        """Forget that the key waits, because its node left or its drain is over."""
        with self._lock:
            self._forget(key)

    def predict_refusals(self, pods: Iterable[PodRef], /, *, since: float | None = None) -> dict[PodRef, Refusal]:
        """Return the pods that need not be tried now, with the refusal the server would answer.

        Of the pods under one budget, as many are left to try as it allows disruptions, or one if its status is too old to be
        believed.

        Args:
            pods: The pods of one attempt.
            since: The time on the throttle's clock from which on a status is believed. By default `probe_every` seconds ago.
        """
        known: dict[PodRef, Refusal] = {}
        room: dict[Place, int] = {}
        with self._lock:
            if since is None:
                since = self._throttle.now() - self._probe_every + _EARLY
            for pod in pods:
                match self._verdict(pod, since):
                    case "blocked", [_, _, *_] as budgets:
                        known[pod] = _several(budgets)
                    case _, [budget] if budget.headroom is not None and not budget.spares(pod):
                        place = (budget.namespace, budget.name)
                        # Too old to be believed: one pod is tried, and its answer counts for the others.
                        left = room.setdefault(place, budget.headroom or (0 if budget.confirmed_at >= since else 1))
                        if left:
                            room[place] -= 1
                        else:
                            known[pod] = _full(budget)
        return known

    def recheck_in(self, pods: Iterable[PodRef], /) -> float | None:
        """Return the seconds until the status that blocks one of these pods is no longer believed; None if there is none."""
        with self._lock:
            selecting = [self._selecting(pod) for pod in pods]
            oldest = min((budgets[0].confirmed_at for budgets in selecting if len(budgets) == 1), default=None)
            return None if oldest is None else max(0.0, oldest + self._probe_every - self._throttle.now())

    def learn_answer(self, pod: PodRef, refusal: Refusal | None, /, *, since: int) -> None:
        """Correct a budget's status by the server's answer to an eviction.

        Args:
            pod: The pod that was tried.
            refusal: None if it was evicted.
            since: `throttle.mark()` from before the attempt. A status that arrived later already counts the eviction.
        """
        with self._lock:
            budgets = [] if _unprotected(pod) else self._selecting(pod)
            if len(budgets) != 1 or budgets[0].mark > since or budgets[0].spares(pod):
                return
            budget = budgets[0]
            if refusal is None:
                # An eviction that the status did not allow proves it wrong: from now on it says nothing.
                budget.headroom = budget.headroom - 1 if budget.headroom else None
            elif refusal.kind is RefusalKind.BUDGET:
                budget.headroom, budget.confirmed_at = 0, self._throttle.now()

    # ------------------------------------------------------------------ under the lock

    def _selecting(self, pod: PodRef) -> list[_Budget]:
        """The budgets that select the pod, or may do so."""
        return [budget for budget in self._budgets.get(pod.namespace, {}).values() if budget.selects(pod) is not False]

    def _verdict(self, pod: PodRef, since: float) -> tuple[Verdict, list[_Budget]]:
        if _unprotected(pod):
            return "allowed", []
        budgets = self._selecting(pod)
        if self._quarantined.get(pod.namespace) or any(budget.selects(pod) is None for budget in budgets):
            return "unknown", []
        verdict: Verdict = "allowed" if not budgets else "blocked"  # two budgets on one pod: always refused
        if len(budgets) == 1:
            verdict = budgets[0].verdict(pod)
        if verdict == "blocked" and any(budget.confirmed_at < since for budget in budgets):
            return "unknown", budgets
        return verdict, budgets

    def _freed_by(self, budget: _Budget) -> Iterator[Hashable]:
        """Take the waiting keys that this change frees, oldest first, as many as the budget allows disruptions."""
        own = self._waiters.get((budget.namespace, budget.name), {})
        unsure = self._waiters.get((budget.namespace, ""), {})
        waiting = [(waiter, key, True) for key, waiter in own.items()]
        waiting += [(waiter, key, False) for key, waiter in unsure.items()]
        for waiter, key, registered in sorted(waiting, key=lambda entry: entry[0].order):
            if waiter.armed and self._throttle.peek(key) is None:
                self._forget(key)  # its wait ended in another way
            elif any(self._frees(budget, pod, registered=registered) for pod in waiter.pods):
                self._forget(key)
                yield key

    def _frees(self, budget: _Budget, pod: PodRef, *, registered: bool) -> bool:
        selects = budget.selects(pod)
        since = self._throttle.now() - self._probe_every
        if selects is False:  # the budget selected the pod when the key began to wait, and no longer does
            return registered and self._verdict(pod, since)[0] == "allowed"
        if budget.released >= (budget.headroom or 0) or (selects and self._verdict(pod, since)[0] != "allowed"):
            return False
        budget.released += 1
        return True

    def _freed_since(self, budget: _Budget, pod: PodRef, since: int) -> bool:
        return budget.mark > since and self._frees(budget, pod, registered=True)

    def _drop_stale(self, place: Place) -> None:
        # One check per registration keeps nodes that left from piling up where a budget never changes.
        waiters = self._waiters.get(place, {})
        oldest = next(iter(waiters.items()), None)
        if oldest is not None and oldest[1].armed and self._throttle.peek(oldest[0]) is None:
            self._forget(oldest[0])

    def _forget(self, key: Hashable) -> None:
        for place in self._places.pop(key, ()):
            del self._waiters[place][key]
            if not self._waiters[place]:
                del self._waiters[place]

    # ------------------------------------------------------------------ without the lock

    def _release(self, keys: Iterable[Hashable]) -> None:
        for key in keys:
            self._throttle.release(key, min_gap=MIN_GAP)
            if self._metrics is not None:
                self._metrics.released(key)
            self._wake(key)


@define
class _Budget:
    """A PodDisruptionBudget as it was last seen, corrected by the server's answers since.

    Attributes:
        matches: The test of a pod's labels; None if the selector cannot be understood.
        headroom: Evictions it allows; None if its status is older than its spec, makes no sense, or was proven wrong.
        spares_unready: It allows evictions of unready pods whatever the headroom.
        confirmed_at: The time on the throttle's clock when it was seen, or when the server confirmed it.
        mark: The throttle's mark when it was seen.
        released: Keys that were released because of it since it was seen.
    """

    namespace: str
    name: str
    matches: Matches | None
    headroom: int | None
    spares_unready: bool
    confirmed_at: float
    mark: int
    released: int = 0

    @classmethod
    def read(cls, budget: Any, *, api_version: str | None, now: float, mark: int) -> Self:
        """Read a dict, a client's model or an informer's object.

        Raises:
            ValueError: It has no name or no namespace.
        """
        namespace, name, _ = identity(budget)
        if not namespace or not name:
            raise ValueError(f"a PodDisruptionBudget needs a namespace and a name, not {namespace!r} and {name!r}")
        spec, status = read(budget, "spec"), read(budget, "status")
        return cls(
            namespace=namespace,
            name=name,
            matches=_matches(read(spec, "selector"), _api_version(budget, api_version)),
            headroom=_headroom(budget, status),
            spares_unready=spares_unready(budget),
            confirmed_at=now,
            mark=mark,
        )

    def selects(self, pod: PodRef) -> bool | None:
        """Return whether it selects the pod; None if that cannot be told."""
        return None if self.matches is None or pod.labels is None else self.matches(pod.labels)

    def verdict(self, pod: PodRef) -> Verdict:
        """Return the answer for a pod that no other budget selects."""
        if self.headroom is None:
            return "unknown"
        return "allowed" if self.headroom or self.spares(pod) else "blocked"

    def spares(self, pod: PodRef) -> bool:
        """Return whether the pod can be evicted without using up headroom."""
        return pod.ready is False and self.spares_unready


def spares_unready(budget: Any) -> bool:
    """Return whether a budget lets pods that are not ready go, whatever its headroom."""
    status = read(budget, "status")
    healthy, desired = _integer(read(status, "currentHealthy")), _integer(read(status, "desiredHealthy"))
    enough = healthy is not None and desired is not None and healthy >= desired > 0
    return enough or read(budget, "spec", "unhealthyPodEvictionPolicy") == "AlwaysAllow"


def _unprotected(pod: PodRef) -> bool:
    """The server asks no budget about this pod."""
    return pod.terminating or pod.phase == "Pending" or pod.phase in FINISHED


def _api_version(budget: Any, read_in: str | None) -> str | None:
    stated = read(budget, "apiVersion")
    if isinstance(stated, str) and stated:
        return stated
    # A dict without a version was written by hand, in the version of today. An informer's object may be an item of a LIST.
    return read_in or (V1 if isinstance(budget, dict) else None)


def _headroom(budget: Any, status: Any) -> int | None:
    # A status that is older than the spec says nothing. A generation of zero is left out of the JSON.
    observed = _integer(read(status, "observedGeneration")) or 0
    if observed < (_integer(read(budget, "metadata", "generation")) or 0):
        return None
    allowed = _integer(read(status, "disruptionsAllowed"))
    return allowed if allowed is not None and allowed >= 0 else None


def _integer(value: Any) -> int | None:
    return value if isinstance(value, int) and not isinstance(value, bool) else None


def _place(budget: Any) -> Place:
    namespace, name, _ = identity(budget)
    if not name:  # a quarantine entry has only a key
        key = read(budget, "key")
        namespace, _, name = key.rpartition("/") if isinstance(key, str) else ("", "", "")
    return namespace, name


def _full(budget: _Budget) -> Refusal:
    text = f"disruption budget {budget.name} has no headroom; known from its status, not asked"
    return Refusal(RefusalKind.BUDGET, text, budget.name)


def _several(budgets: list[_Budget]) -> Refusal:
    names = ", ".join(sorted(budget.name for budget in budgets))
    return Refusal(RefusalKind.SEVERAL_BUDGETS, f"more than one disruption budget selects it: {names}; not asked")


# ---------------------------------------------------------------- label selectors

V1: Final = "policy/v1"

Matches: TypeAlias = Callable[[Mapping[str, str]], bool]


def _matches(selector: Any, api_version: str | None) -> Matches | None:
    """Compile a budget's `spec.selector`; None if it cannot be understood."""
    if selector is None:
        return lambda _labels: False
    try:
        tests = [_equals(key, value) for key, value in _member(selector, "matchLabels", Mapping, {}).items()]
        tests += [_expression(expression) for expression in _member(selector, "matchExpressions", list, [])]
    except ValueError:  # the server lets such a budget select nothing, but a later version may understand it
        return None
    if not tests and api_version != V1:
        return None if api_version is None else lambda _labels: False
    # A drain matches each pod against every budget of its namespace, and most fail at the first test. The generator was a
    # third of that work.
    first, *rest = tests or [lambda _labels: True]
    return lambda labels: first(labels) and all(test(labels) for test in rest)


def _member(selector: Any, name: str, kind: Any, default: Any) -> Any:
    value = read(selector, name)
    if value is None:
        return default
    if not isinstance(value, kind):
        raise ValueError(f"{name} of a selector is {type(value).__name__}")  # noqa: TRY004 - bad data, not a bad call
    return value


def _equals(key: Any, value: Any) -> Matches:
    if not isinstance(key, str) or not isinstance(value, str):
        raise ValueError(f"matchLabels maps texts, not {key!r} to {value!r}")  # noqa: TRY004 - as above
    return lambda labels: labels.get(key) == value


def _expression(expression: Any) -> Matches:
    key, operator, values = (read(expression, name) for name in ("key", "operator", "values"))
    if not isinstance(key, str):
        raise ValueError(f"an expression of a selector has no key: {expression!r}")  # noqa: TRY004 - as above
    match operator, values:
        case "In" | "NotIn", [_, *_] if all(isinstance(value, str) for value in values):
            listed = operator == "In"
            return lambda labels: (labels.get(key) in values) is listed  # an absent label is not in the list
        case "Exists" | "DoesNotExist", None | []:
            present = operator == "Exists"
            return lambda labels: (key in labels) is present
    raise ValueError(f"an expression of a selector cannot be understood: {expression!r}")
