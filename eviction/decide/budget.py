"""One PodDisruptionBudget: the pods that it selects, and the evictions that it allows."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final, Literal, Self, TypeAlias

from attrs import define

from eviction.decide.pods import FINISHED, PodRef, identity, read

MIN_GAP: Final = 1.0
"""Seconds between a refusal and the attempt that a change of its budget allows."""

Verdict: TypeAlias = Literal["allowed", "blocked", "unknown"]

Place: TypeAlias = tuple[str, str]
"""Namespace and name of a budget. An empty name stands for "some budget of this namespace"."""


@define
class Budget:
    """A PodDisruptionBudget as it was last seen, corrected by the server's answers since.

    Attributes:
        matches: The test of a pod's labels; None if the selector cannot be understood.
        headroom: Evictions it allows; None if its status is older than its spec, makes no sense, or was proven wrong.
        spares_unready: It allows evictions of unready pods whatever the headroom.
        needs_all: It wants as many healthy pods as there are, so it cannot open by itself.
        healthy: Its healthy pods.
    """

    namespace: str
    name: str
    matches: Matches | None
    headroom: int | None
    spares_unready: bool
    needs_all: bool
    healthy: int

    @classmethod
    def read(cls, budget: Any, *, api_version: str | None) -> Self:
        """Read a dict, a client's model or an informer's object.

        Raises:
            ValueError: It has no name or no namespace.
        """
        namespace, name, _ = identity(budget)
        if not namespace or not name:
            raise ValueError(f"a PodDisruptionBudget needs a namespace and a name, not {namespace!r} and {name!r}")
        spec, status = read(budget, "spec"), read(budget, "status")
        headroom = _headroom(budget, status)
        desired, expected, healthy = (
            _integer(read(status, count)) or 0 for count in ("desiredHealthy", "expectedPods", "currentHealthy")
        )
        return cls(
            namespace=namespace,
            name=name,
            matches=_matches(read(spec, "selector"), _api_version(budget, api_version)),
            headroom=headroom,
            spares_unready=spares_unready(budget),
            needs_all=headroom == 0 and desired >= expected > 0,
            healthy=healthy,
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


def unprotected(pod: PodRef) -> bool:
    """Return whether the server evicts the pod without asking a budget."""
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
