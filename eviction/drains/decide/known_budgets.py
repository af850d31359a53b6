"""Store the PodDisruptionBudgets (PDBs) that a drain has seen, and find those that select a pod.

Testing every selector against every pod would make each eviction slower as a namespace gets more PDBs. So each PDB is
indexed under one requirement of its selector, such as `app=web` (`add`). A lookup takes the PDBs that are indexed under
the pod's own labels, and tests the full selector only of those (`selecting`).
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import Any, NamedTuple, TypeAlias

from attrs import define, evolve, field

from eviction.decide.budget import Budget, BudgetKey
from eviction.decide.fields import read
from eviction.decide.pods import PodRef
from eviction.decide.refusal import Refusal, RefusalKind, describe_refusal

_Label: TypeAlias = tuple[str, str | None]
"""A label's key and value. The value None stands for any value."""

_ANY_POD: _Label = ("", None)
"""The index entry for a selector that requires no particular label, such as one that is empty or has only `NotIn`."""


class KnownBudget(NamedTuple):
    """A PDB as a drain has last seen it.

    Attributes:
        budget: The parsed selector and status.
        stuck_reason: Why waiting will never make the PDB allow a disruption, and how to fix that. Empty if waiting may
            help.
        requirements: For each requirement of the selector that needs a label to be present, the labels that satisfy it.
        most_pods: The highest `status.expectedPods` that the drain has seen with the current spec.
    """

    budget: Budget
    stuck_reason: str
    requirements: Sequence[Sequence[_Label]]
    most_pods: int

    @classmethod
    def read(cls, raw: dict[str, Any], api_version: str, *, most_pods: int = 0) -> KnownBudget:
        """Parse a PodDisruptionBudget that was read from the given API version, and has had up to `most_pods` pods."""
        budget = Budget.read(raw, api_version=api_version)
        # A selector that could not be parsed matches no pod, and its fields may have any type.
        requirements = [] if budget.matches is None else _requirements(read(raw, "spec", "selector"))
        pods = read(raw, "status", "expectedPods")
        if budget.headroom is None or not isinstance(pods, int):  # the status is outdated or malformed
            pods = most_pods
        reason = _stuck_reason(budget, raw, has_lost_pod=pods < most_pods)
        return cls(budget, reason, requirements, max(most_pods, pods))

    def as_temporary(self) -> KnownBudget:
        """Return a copy that counts as blocking only until another pod is ready."""
        return self._replace(budget=evolve(self.budget, needs_all=False), stuck_reason="")


@define(eq=False)
class KnownBudgets:
    """All PDBs that the drain's informer has delivered."""

    _budgets: dict[BudgetKey, KnownBudget] = field(factory=dict)
    _index: dict[tuple[str, _Label], dict[str, KnownBudget]] = field(factory=dict)  # by namespace and label, then name

    def get(self, key: BudgetKey) -> KnownBudget | None:
        """Return a PDB, or None if it is not known."""
        return self._budgets.get(key)

    def add(self, known: KnownBudget) -> None:
        """Store a PDB that is not stored yet."""
        namespace = known.budget.namespace
        self._budgets[namespace, known.budget.name] = known

        def rivals(labels: Sequence[_Label]) -> int:
            return sum(len(self._index.get((namespace, label), ())) for label in labels)

        # Use the requirement that the fewest other PDBs are indexed under. Many selectors may share a label such as
        # `app.kubernetes.io/instance`, and indexing them all under it would gain nothing.
        for label in min(known.requirements, key=rivals, default=[_ANY_POD]):
            self._index.setdefault((namespace, label), {})[known.budget.name] = known

    def remove(self, key: BudgetKey) -> KnownBudget | None:
        """Remove a PDB and return it, or return None if it is not known."""
        known = self._budgets.pop(key, None)
        if known is None:
            return None
        namespace, name = key
        for label in itertools.chain([_ANY_POD], *known.requirements):
            indexed = self._index.get((namespace, label), {})
            if indexed.pop(name, None) is not None and not indexed:
                del self._index[namespace, label]
        return known

    def selecting(self, pod: PodRef) -> list[KnownBudget]:
        """Return the PDBs whose selector matches a pod."""
        labels: list[_Label] = [_ANY_POD]
        for key, value in (pod.labels or {}).items():
            labels += (key, value), (key, None)
        candidates: dict[str, KnownBudget] = {}
        for label in labels:
            candidates.update(self._index.get((pod.namespace, label), ()))
        return [known for known in candidates.values() if known.budget.selects(pod)]


def _requirements(selector: Any) -> list[list[_Label]]:
    """Return `KnownBudget.requirements` for a valid selector."""
    requirements: list[list[_Label]] = [[label] for label in (read(selector, "matchLabels") or {}).items()]
    for expression in read(selector, "matchExpressions") or ():
        if expression["operator"] == "In":
            requirements.append([(expression["key"], value) for value in expression["values"]])
        elif expression["operator"] == "Exists":
            requirements.append([(expression["key"], None)])
    return requirements


def _stuck_reason(budget: Budget, raw: dict[str, Any], *, has_lost_pod: bool) -> str:
    for condition in read(raw, "status", "conditions") or ():
        # The disruption controller cannot compute this PDB. The rejection of an eviction may not reveal that: it can
        # look like an ordinary lack of healthy pods, or say that the PDB is "still being processed".
        if read(condition, "reason") == "SyncFailed":
            summary = describe_refusal(Refusal(RefusalKind.BUDGET_SYNC_FAILED, "", budget.name))
            return f"{summary}: {read(condition, 'message')!s:.300}"
    if not budget.needs_all:
        return ""

    minimum = read(raw, "spec", "minAvailable")
    if minimum is None:
        fix = "raise its maxUnavailable"
    elif isinstance(minimum, int):
        fix = "add a replica or lower its minAvailable"
        # Only with an integer does `expectedPods` count the pods that exist, rather than the desired replicas.
        if has_lost_pod:
            fix += "; but it has lost a pod, so first check whether that pod has failed to be recreated"
    else:
        fix = "lower its minAvailable"  # it is a percentage, which grows with the number of replicas
    return f"disruption budget {budget.name} allows no disruption even with all its pods ready: {fix}"
