"""One pod in a drain: its state, the table of what moves it, and the answers to its evictions. Sends nothing and has no clock."""

from __future__ import annotations

import enum
import math
from collections.abc import Mapping
from typing import Final

from attrs import define, field

from eviction.decide.backoff import MAX_REFUSALS
from eviction.decide.budget import MIN_GAP
from eviction.decide.pods import PodRef
from eviction.decide.refusal import BUDGET_KINDS, UNANSWERED, Refusal, RefusalKind, describe_refusal, unready_hint
from eviction.drains.objects import Pod
from eviction.drains.progress import TERMINATING

PATIENCE_SECONDS: Final = 5.0
"""A pod keeps its turn, and so does a node, for so long while its requests fail or get no answer."""

_STRIKES: Final = {RefusalKind.INVALID: 1, RefusalKind.FORBIDDEN: MAX_REFUSALS, RefusalKind.SEVERAL_BUDGETS: 6}
"""Refusals in a row, a second apart, after which a person is needed. Rook swaps budgets, so that a pod has two for a moment."""


class State(enum.Enum):
    """Where a pod is on its way off the node."""

    WAITING = enum.auto()
    """It has to be asked to go."""
    NEEDS_CONSENT = enum.auto()
    """A person has to decide, since an eviction would lose something or not help."""
    QUEUED = enum.auto()
    """It has its turn, and waits for a free connection."""
    SPARED = enum.auto()
    """It had its turn, but is the last ready pod of its app."""
    ASKING = enum.auto()
    """Its eviction is under way. Only the answer moves it on, since that also settles its budget's headroom."""
    ACCEPTED = enum.auto()
    """Its eviction was accepted, and has not shown an effect yet."""
    TERMINATING = enum.auto()
    """It is being deleted."""
    STAYING = enum.auto()
    """It replaces a pod that this drain has evicted, and tolerates the cordon: it would come back for ever."""
    GONE = enum.auto()
    """It does not exist any more, or is no longer selected."""


class Event(enum.Enum):
    """Something that happened to a pod. See `MOVES`."""

    OBJECTION = enum.auto()
    NO_OBJECTION = enum.auto()
    CHOSEN = enum.auto()
    NOT_SENT = enum.auto()
    LAST_READY = enum.auto()
    SENT = enum.auto()
    REFUSED = enum.auto()
    ACCEPTED = enum.auto()
    NO_EFFECT = enum.auto()
    DELETION_SEEN = enum.auto()
    CAME_BACK = enum.auto()
    DROPPED = enum.auto()


PENDING: Final = frozenset({State.WAITING, State.NEEDS_CONSENT, State.QUEUED, State.SPARED, State.ASKING})
LEAVING: Final = frozenset({State.ACCEPTED, State.TERMINATING})
_UNSENT: Final = PENDING - {State.ASKING}

MOVES: Final[Mapping[Event, tuple[frozenset[State] | set[State], State]]] = {
    Event.OBJECTION: (_UNSENT, State.NEEDS_CONSENT),
    Event.NO_OBJECTION: ({State.NEEDS_CONSENT}, State.WAITING),
    Event.CHOSEN: ({State.WAITING, State.SPARED}, State.QUEUED),
    Event.NOT_SENT: ({State.QUEUED}, State.WAITING),
    Event.LAST_READY: ({State.QUEUED}, State.SPARED),
    Event.SENT: ({State.QUEUED}, State.ASKING),
    Event.REFUSED: ({State.ASKING}, State.WAITING),
    Event.ACCEPTED: ({State.ASKING}, State.ACCEPTED),
    Event.NO_EFFECT: (LEAVING, State.WAITING),
    Event.DELETION_SEEN: (_UNSENT | {State.ACCEPTED}, State.TERMINATING),
    Event.CAME_BACK: (_UNSENT, State.STAYING),
    Event.DROPPED: (_UNSENT | LEAVING | {State.STAYING}, State.GONE),
}
"""For each event, the states that it ends and the one that follows. In any other state it changes nothing."""


class Order(enum.Enum):
    """When a pod goes, beside the others of its node."""

    ORDINARY = enum.auto()
    CRITICAL = enum.auto()
    """After the ordinary pods that are about to go."""
    LAST = enum.auto()
    """After all ordinary pods."""


@define
class Attempts:
    """The evictions that were sent for one pod. Times are on the drain's clock.

    Attributes:
        sent_at: When the last one was sent.
        kind: How that one was refused; None if it was not.
        refusal: The refusal to report.
        answered_at: When a webhook or a budget last had its say.
        failing_since: The first of the failures in a row that say nothing about the pod.
        failed_at: The last of them.
        strikes: Refusals in a row of a kind that needs a person if it lasts.
    """

    sent_at: float = -math.inf
    kind: RefusalKind | None = None
    refusal: Refusal | None = None
    answered_at: float = -math.inf
    failing_since: float = math.inf
    failed_at: float = -math.inf
    strikes: int = 0

    @property
    def any(self) -> bool:
        """True once one was sent."""
        return self.sent_at > -math.inf

    @property
    def may_take_effect(self) -> bool:
        """True unless a budget has refused the last one. A webhook that refuses may yet delete the pod itself."""
        return self.any and self.kind not in BUDGET_KINDS

    @property
    def held_by_webhook(self) -> bool:
        """True if a webhook refused last. The pod then waits for that, and not for its turn at a budget."""
        return self.refusal is not None and self.refusal.kind is RefusalKind.WEBHOOK_WAIT

    @property
    def held_by_budget(self) -> bool:
        """True if a budget refused last."""
        return self.refusal is not None and self.refusal.kind in BUDGET_KINDS

    @property
    def needs_human(self) -> bool:
        """True if more of them do not help."""
        return self.refusal is not None and self.strikes >= _STRIKES.get(self.refusal.kind, math.inf)

    def on_refusal(self, refusal: Refusal, now: float) -> None:
        """Note the refusal of the last one."""
        self.kind, same = refusal.kind, self.refusal is not None and self.refusal.kind is refusal.kind
        self.strikes = (self.strikes + 1 if same else 1) if refusal.kind in _STRIKES else 0
        if not (same and refusal.kind is RefusalKind.TRANSIENT):  # their texts differ in ports and times
            self.refusal = refusal
        if refusal.kind not in UNANSWERED and refusal.kind is not RefusalKind.FORBIDDEN:
            self.answered_at = now
        if (self.held_by_budget and not self.strikes) or self.held_by_webhook:
            self.failing_since = math.inf
        else:
            self.failing_since, self.failed_at = min(self.failing_since, now), now

    def clear(self) -> None:
        """Drop the refusal, since its reason is gone."""
        self.refusal, self.strikes = None, 0


@define(eq=False)
class PodState:
    """One pod of a node. Times are on the drain's clock.

    Attributes:
        pod: As it was last seen.
        ref: The same, for an eviction.
        app: See `Pod`. It is kept, since a webhook may orphan the pod.
        state: Only `move` changes it.
        since: When it entered that state.
        order: When it goes, beside the others.
        retry_at: It is not asked to go before this time.
        grace_ends: When its grace period is over.
        earlier_grace_seconds: The longer grace period with which it was already terminating when the drain evicted it.
        budgets: The budgets whose headroom it needs, by name, each with the reason why waiting does not open it, if any.
        objection: What a person has to consent to.
        waits_for: Why its budget does not let it go; empty if that is not known.
        attempts: Its evictions.
    """

    pod: Pod
    ref: PodRef
    app: tuple[str, str, str]
    state: State = State.WAITING
    since: float = -math.inf
    order: Order = Order.ORDINARY
    retry_at: float = -math.inf
    grace_ends: float = math.inf
    earlier_grace_seconds: int | None = None
    budgets: Mapping[str, str] = field(factory=dict)
    objection: str = ""
    waits_for: str = ""
    attempts: Attempts = field(factory=Attempts)

    def move(self, event: Event, now: float) -> None:
        """Apply an event by the table."""
        ends, follows = MOVES[event]
        if self.state in ends and self.state is not follows:
            self.state, self.since = follows, now

    @property
    def node(self) -> str:
        """The name of its node."""
        return self.pod.spec.node_name

    @property
    def in_flight(self) -> bool:
        """True if an eviction is under way, or about to be sent."""
        return self.state in (State.QUEUED, State.ASKING)

    @property
    def needs_human(self) -> bool:
        """True if waiting does not get it evicted."""
        return self.state is State.NEEDS_CONSENT or self.attempts.needs_human

    def goes_by_itself(self, now: float) -> bool:
        """Return whether it is known that time alone gets this pending pod evicted."""
        refusal = self.attempts.refusal
        if self.needs_human or self.attempts.held_by_webhook or any(self.budgets.values()):
            return False
        if refusal is None or refusal.kind is RefusalKind.OVERLOADED:
            return True
        if self.attempts.failing_since < math.inf:
            return now < self.attempts.failing_since + PATIENCE_SECONDS
        return bool(self.budgets)  # one that may not be read may never open

    @property
    def reason(self) -> str:
        """Why it is still there."""
        refusal, finalizers = self.attempts.refusal, self.pod.metadata.finalizers
        if self.state in LEAVING:
            text = f"{TERMINATING}, with finalizers {' '.join(finalizers)}" if finalizers else TERMINATING
            if self.earlier_grace_seconds is not None:
                text += (
                    f"; its deletion had already begun with a grace period of {self.earlier_grace_seconds} s,"
                    " which the kubelet does not shorten: see kubernetes#83916"
                )
            return text
        if self.state is State.NEEDS_CONSENT:
            return self.objection
        if self.state is State.SPARED:
            return f"the last ready pod of {self.app[1]} {self.app[2]}: waits for a replacement of the others"
        if refusal is None:
            unanswered = self.attempts.any and self.attempts.kind is None
            if self.waits_for:
                return self.waits_for + unready_hint(self.ref)
            return "asked, and may be on its way out" if unanswered else "not tried yet"
        if self.waits_for and self.attempts.held_by_budget and not self.attempts.strikes:
            return self.waits_for + unready_hint(self.ref)
        has_cause = refusal.kind in (RefusalKind.TRANSIENT, RefusalKind.BUDGET_SYNC_FAILED)
        return (
            describe_refusal(refusal) + (f": {refusal.message}" if has_cause else "") + unready_hint(self.ref, refusal)
        )

    def on_budgets(self, budgets: Mapping[str, str]) -> None:
        """Note the budgets that it needs now. A refusal by other ones no longer counts."""
        if budgets.keys() != self.budgets.keys():
            self.waits_for = ""
            if self.attempts.held_by_budget:
                self.attempts.clear()
                self.retry_at = min(self.retry_at, self.attempts.answered_at + MIN_GAP)
        self.budgets = budgets
