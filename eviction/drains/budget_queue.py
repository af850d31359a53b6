"""Nodes that share a budget take turns: the first gets all the headroom it needs, the second what is left, and so on.

So the first machine is free early, and no two nodes ask the server for the same headroom.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterator
from typing import Final

from attrs import define, field

from eviction.budgets import Place

_LATE_SECONDS: Final = 2.0
"""A node is passed over while its step or an answer is overdue by so long: its drain was given up, or a webhook hangs."""


@define
class Claim:
    """The headroom that one node needs of one budget.

    Attributes:
        pods: How many of its pods wait for nothing but the budget.
        waiting: The node is to be woken when its turn comes.
        answers_due: While its requests are under way, the time by which they should be answered.
    """

    pods: int = 0
    waiting: bool = False
    answers_due: float | None = None


@define
class BudgetQueue:
    """The claims on each budget, oldest first.

    Args:
        headroom: Returns the evictions that a budget allows; None if that is not known.
        step_due: Returns the time on the loop's clock at which a node's next step is due.
        wake: Called with a node and the budget at which it has its turn.
    """

    _headroom: Callable[[Place], int | None]
    _step_due: Callable[[str], float]
    _wake: Callable[[str, Place], None]
    _claims: dict[Place, dict[str, Claim]] = field(factory=dict, init=False)
    _timers: dict[Place, asyncio.TimerHandle] = field(factory=dict, init=False)

    def join(self, budget: Place, node: str) -> Claim:
        """Return the claim of a node; a new one is the last in the queue."""
        return self._claims.setdefault(budget, {}).setdefault(node, Claim())

    def leave(self, budget: Place, node: str) -> None:
        """Take a node out of the queue."""
        if self._claims.get(budget, {}).pop(node, None) is not None and not self._claims[budget]:
            del self._claims[budget]
        self.offer(budget)

    def nodes(self, budget: Place) -> list[str]:
        """Return the nodes in the queue."""
        return list(self._claims.get(budget, ()))

    def share(self, budget: Place, node: str) -> float:
        """Return how many pods a node may pass to `evict_node` now."""
        for name, claim in reversed(self._claims[budget].items()):
            if name == node:
                break
            if claim.answers_due is not None and not self._late(name, claim):
                return 0  # a later node has passed this one, and is using the headroom
        return next((share for name, _, share in self._shares(budget) if name == node), 0)

    def changed(self, budget: Place) -> None:
        """Hand out the headroom of a budget's new status."""
        if self._headroom(budget):
            for claim in self._claims.get(budget, {}).values():
                claim.waiting = claim.waiting or claim.pods > 0
            self.offer(budget)

    def offer(self, budget: Place) -> None:
        """Wake the waiting nodes that have their turn."""
        if timer := self._timers.pop(budget, None):
            timer.cancel()
        shares = list(self._shares(budget))
        if shares and self._headroom(budget) != 0:  # in case they are late
            self._timers[budget] = asyncio.get_running_loop().call_later(_LATE_SECONDS / 2, self.offer, budget)
        for node, claim, _ in shares:
            if claim.waiting and claim.answers_due is None:
                claim.waiting = False
                self._wake(node, budget)

    def _late(self, node: str, claim: Claim) -> bool:
        return (claim.answers_due or self._step_due(node)) + _LATE_SECONDS < asyncio.get_running_loop().time()

    def _shares(self, budget: Place) -> Iterator[tuple[str, Claim, float]]:
        headroom, ahead = self._headroom(budget), 0
        for node, claim in self._claims.get(budget, {}).items():
            if self._late(node, claim):
                continue
            if not ahead:
                # The first node also has its turn at a closed budget: `evict_node` probes it once per interval, for all.
                yield node, claim, 1 if headroom is None else headroom or math.inf
            elif headroom is not None and headroom > ahead:
                yield node, claim, headroom - ahead
            else:
                return
            ahead += claim.pods
