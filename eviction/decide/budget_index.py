"""Know what PodDisruptionBudgets allow before asking the server, and resume a drain when a budget allows it again."""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final

from attrs import define, field

from eviction.decide.budget import MIN_GAP, V1, Budget, Matches, Place, Verdict, spares_unready, unprotected  # noqa: F401 - released here
from eviction.decide.pods import FINISHED, PodLike, PodRef, identity, read
from eviction.decide.refusal import UNANSWERED, Refusal, RefusalKind
from eviction.decide.seconds import at_least
from eviction.decide.throttle import EvictionThrottle

if TYPE_CHECKING:
    from eviction.metrics import EvictionMetrics

__all__ = ["BudgetIndex"]

# A timer that fires a little early must not find the status still valid that it was set to outlast.
_EARLY: Final = 1e-3

_TURN_SECONDS: Final = 5.0
"""How long a probe that is due waits for the key whose pod has its turn."""
_REMEMBER_SECONDS: Final = 3600.0


@define
class _Budget(Budget):
    """A budget in the index. Times are on the throttle's clock.

    Attributes:
        confirmed_at: When it was seen, or when the server confirmed it.
        probed_at: When the server last answered for it, or it was first seen without headroom.
        mark: The throttle's mark when it was seen.
        released: Keys that were released because of it since it was seen.
    """

    confirmed_at: float = 0.0
    probed_at: float = 0.0
    mark: int = 0
    released: int = 0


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

    The server has the last word. Every `probe_every` seconds one pod of a closed budget is tried, each in turn, and if it can
    be evicted, the others are tried as well. So if the watch of the budgets dies, no pod waits for more than an interval.

    A refused request can be a signal: KubeVirt's webhook starts a migration. So each pod of a budget that cannot open by itself
    is tried once, at once, and a pod that has finished ends the wait of its key.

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
        self._refused_at: dict[str, float] = {}  # by the pod's uid, oldest first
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
        learned = _Budget.read(budget if updated is None else updated, api_version=api_version)
        learned.confirmed_at = learned.probed_at = self._throttle.now()
        learned.mark = self._throttle.mark()
        with self._lock:
            before = self._budgets.get(learned.namespace, {}).get(learned.name)
            if before is not None and not before.headroom:
                learned.probed_at = before.probed_at
            lost_pod = before is not None and learned.needs_all and learned.healthy < before.healthy
            self._budgets.setdefault(learned.namespace, {})[learned.name] = learned
            self._quarantined.get(learned.namespace, set()).discard(learned.name)
            released = list(self._freed_by(learned))
            # The pod may have finished. Only a pass sees that, so these keys are woken but not released.
            woken = list(self._waiters.get((learned.namespace, learned.name), ())) if lost_pod else []
        self._release(released)
        for key in woken:
            self._wake(key)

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

        Of the pods under one budget, as many are left to try as it allows disruptions. Of those under a closed one: all that
        were never tried, if it cannot open by itself; else one, if a probe is due.

        Args:
            pods: The pods of one attempt.
            since: The time on the throttle's clock from which on a status is believed. By default `probe_every` seconds ago.
        """
        known: dict[PodRef, Refusal] = {}
        groups: dict[Place, tuple[_Budget, list[PodRef]]] = {}
        with self._lock:
            if since is None:
                since = self._throttle.now() - self._probe_every + _EARLY
            for pod in pods:
                match self._verdict(pod, since):
                    case "blocked", [_, _, *_] as budgets:
                        known[pod] = _several(budgets)
                    case _, [budget] if budget.headroom is not None and not budget.spares(pod):
                        groups.setdefault((budget.namespace, budget.name), (budget, []))[1].append(pod)
            for budget, group in groups.values():
                tried = set(group[: budget.headroom] or self._probes(budget, group, since))
                known |= {pod: _full(budget) for pod in group if pod not in tried}
        return known

    def release_finished(self, key: Hashable, pods: Iterable[PodRef], /) -> None:
        """Release the key if a pod that it waits for has finished since. No budget protects such a pod."""
        if not (finished := [pod for pod in pods if pod.phase in FINISHED]):
            return
        with self._lock:
            waited_for = {pod for place in self._places.get(key, ()) for pod in self._waiters[place][key].pods}
            freed = [pod for pod in finished if self._refused_at.pop(pod.uid, None) is not None or pod in waited_for]
        if freed:
            self._throttle.release(key, min_gap=MIN_GAP)

    def recheck_in(self, pods: Iterable[PodRef], /) -> float | None:
        """Return the seconds until a probe is due for a budget that blocks one of these pods; None if there is none."""
        with self._lock:
            selecting = [self._selecting(pod) for pod in pods]
            oldest = min((budgets[0].probed_at for budgets in selecting if len(budgets) == 1), default=None)
            if oldest is None:
                return None
            left = oldest + self._probe_every - self._throttle.now()
            return left if left > _EARLY else MIN_GAP  # it is another key's turn

    def learn_answer(self, pod: PodRef, refusal: Refusal | None, /, *, since: int) -> None:
        """Correct a budget's status by the server's answer to an eviction.

        Args:
            pod: The pod that was tried.
            refusal: None if it was evicted.
            since: `throttle.mark()` from before the attempt. A status that arrived later already counts the eviction.
        """
        with self._lock:
            now = self._throttle.now()
            if refusal is not None and refusal.kind not in UNANSWERED and pod.phase not in FINISHED:
                self._remember_refusal(pod, now)
            budgets = [] if unprotected(pod) else self._selecting(pod)
            if len(budgets) != 1 or budgets[0].spares(pod):
                return
            budget = budgets[0]
            if refusal is None or refusal.kind not in UNANSWERED:
                budget.probed_at = now
            if budget.mark > since:
                return
            if refusal is not None:
                if refusal.kind is RefusalKind.BUDGET:
                    budget.headroom, budget.confirmed_at = 0, now
                return
            # An eviction that the status did not allow proves it wrong: from now on it says nothing, and holds no key.
            freed = list(self._waiters.get((budget.namespace, budget.name), ())) if budget.headroom == 0 else []
            budget.headroom = budget.headroom - 1 if budget.headroom else None
            for key in freed:
                self._forget(key)
        self._release(freed)

    # ------------------------------------------------------------------ under the lock

    def _probes(self, budget: _Budget, pods: list[PodRef], since: float) -> list[PodRef]:
        """Return the pods to try although their budget is closed."""

        def refused_at(pod: PodRef) -> float:
            return self._refused_at.get(pod.uid, -math.inf)

        if budget.needs_all and (untried := [pod for pod in pods if pod.uid not in self._refused_at]):
            return untried
        if budget.probed_at >= since:
            return []
        pod = min(pods, key=refused_at)
        waiters = self._waiters.get((budget.namespace, budget.name), {}).values()
        has_turn = all(refused_at(pod) <= refused_at(other) for waiter in waiters for other in waiter.pods)
        overdue = self._throttle.now() > budget.probed_at + self._probe_every + _TURN_SECONDS
        return [pod] if has_turn or overdue else []

    def _remember_refusal(self, pod: PodRef, now: float) -> None:
        self._refused_at.pop(pod.uid, None)
        self._refused_at[pod.uid] = now
        while self._refused_at[oldest := next(iter(self._refused_at))] < now - _REMEMBER_SECONDS:
            del self._refused_at[oldest]

    def _selecting(self, pod: PodRef) -> list[_Budget]:
        """The budgets that select the pod, or may do so."""
        return [budget for budget in self._budgets.get(pod.namespace, {}).values() if budget.selects(pod) is not False]

    def _verdict(self, pod: PodRef, since: float) -> tuple[Verdict, list[_Budget]]:
        if unprotected(pod):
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
