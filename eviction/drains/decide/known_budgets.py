"""Store the PodDisruptionBudgets (PDBs) that a drain has seen, and find those that select a pod."""

from __future__ import annotations

from typing import Any, NamedTuple

from attrs import define, field

from eviction.decide.budget import Budget, BudgetKey
from eviction.decide.pods import PodRef, read
from eviction.decide.refusal import Refusal, RefusalKind, describe_refusal


class KnownBudget(NamedTuple):
    """A PDB as a drain has last seen it.

    Attributes:
        budget: The parsed selector and status.
        stuck_reason: Why waiting will never make the PDB allow a disruption, and how to fix that. Empty if waiting may
            help.
    """

    budget: Budget
    stuck_reason: str

    @classmethod
    def read(cls, raw: dict[str, Any], api_version: str) -> KnownBudget:
        """Parse a PodDisruptionBudget that was read from the given API version."""
        budget = Budget.read(raw, api_version=api_version)
        return cls(budget, _stuck_reason(budget, raw))


@define(eq=False)
class KnownBudgets:
    """All PDBs that the drain's informer has delivered."""

    _by_namespace: dict[str, dict[str, KnownBudget]] = field(factory=dict)

    def get(self, key: BudgetKey) -> KnownBudget | None:
        """Return a PDB, or None if it is not known."""
        namespace, name = key
        return self._by_namespace.get(namespace, {}).get(name)

    def add(self, known: KnownBudget) -> None:
        """Store a PDB that is not stored yet."""
        self._by_namespace.setdefault(known.budget.namespace, {})[known.budget.name] = known

    def remove(self, key: BudgetKey) -> KnownBudget | None:
        """Remove a PDB and return it, or return None if it is not known."""
        namespace, name = key
        return self._by_namespace.get(namespace, {}).pop(name, None)

    def selecting(self, pod: PodRef) -> list[KnownBudget]:
        """Return the PDBs whose selector matches a pod."""
        return [known for known in self._by_namespace.get(pod.namespace, {}).values() if known.budget.selects(pod)]


def _stuck_reason(budget: Budget, raw: dict[str, Any]) -> str:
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
    else:
        fix = "lower its minAvailable"  # it is a percentage, which grows with the number of replicas
    return f"disruption budget {budget.name} allows no disruption even with all its pods ready: {fix}"
