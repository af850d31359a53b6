"""Tell why the server refused an eviction, whatever it answered.

A 429 of a server that is busy, and one about a disruption budget:

>>> from eviction import classify_refusal
>>> class ApiException(Exception):
...     status, headers, body = 429, {"Retry-After": "1"}, b"Too many requests, please try again later."
>>> classify_refusal(ApiException())
Refusal(kind=<RefusalKind.OVERLOADED: 'overloaded'>, message='Too many requests, please try again later.', budget=None, \
retry_after=1.0, status=429)
>>> ApiException.body = '{"kind": "Status", "details": {"causes": [{"reason": "DisruptionBudget", "message": "..."}]}}'
>>> classify_refusal(ApiException()).kind
<RefusalKind.BUDGET: 'budget'>
"""

from __future__ import annotations

import enum
import re
from collections.abc import Mapping
from typing import Final

from attrs import frozen

from eviction.decide.status import Answer, read_exception


class RefusalKind(enum.StrEnum):
    """The reason why an eviction did not happen. Each kind needs its own handling."""

    BUDGET = "budget"
    """A PodDisruptionBudget has no headroom. The ordinary case."""
    BUDGET_NOT_OBSERVED = "budget-not-observed"
    """The disruption controller has not caught up with the budget's last change."""
    BUDGET_SYNC_FAILED = "budget-sync-failed"
    """The disruption controller cannot compute the budget: an administrator has to look."""
    SEVERAL_BUDGETS = "several-budgets"
    """Two budgets select the pod, which the endpoint does not support. Only a change of configuration helps."""
    OVERLOADED = "overloaded"
    """The server asks all clients to wait. Says nothing about the pod: do not report a blocked drain."""
    WEBHOOK_WAIT = "webhook-wait"
    """An admission webhook holds the pod back, often while it moves the pod elsewhere (KubeVirt)."""
    TRANSIENT = "transient"
    """No usable answer: a broken connection, a timeout, a 5xx. The pod may or may not be on its way out."""
    GONE = "gone"
    """The pod or its namespace does not exist any more."""
    REPLACED = "replaced"
    """Another pod has that name now."""
    CONFLICT = "conflict"
    """Another client changed the pod at the same moment."""
    NAMESPACE_TERMINATING = "namespace-terminating"
    """The namespace is being deleted, and the pod with it."""
    FORBIDDEN = "forbidden"
    """Not allowed: RBAC, credentials, or a budget whose status the server refuses to work with."""
    INVALID = "invalid"
    """The server does not understand the request, or there is nothing at this address."""


_OVER = frozenset({RefusalKind.GONE, RefusalKind.REPLACED})

BUDGET_KINDS: Final = frozenset(
    {
        RefusalKind.BUDGET,
        RefusalKind.BUDGET_NOT_OBSERVED,
        RefusalKind.BUDGET_SYNC_FAILED,
        RefusalKind.SEVERAL_BUDGETS,
    }
)
UNANSWERED: Final = frozenset({RefusalKind.TRANSIENT, RefusalKind.OVERLOADED})
"""The request may have reached no webhook and no budget."""


@frozen
class Refusal:
    """One refused eviction.

    Attributes:
        kind: Why it was refused.
        message: The server's text, in one line, shortened.
        budget: Name of the PodDisruptionBudget, where the server named one.
        retry_after: Seconds the server asked to wait, at most 300; None when it did not.
        status: The HTTP status; None when there was no answer.
    """

    kind: RefusalKind
    message: str
    budget: str | None = None
    retry_after: float | None = None
    status: int | None = None

    @property
    def blocks(self) -> bool:
        """False if there is nothing left to evict, because the pod is gone or replaced."""
        return self.kind not in _OVER


def classify_refusal(exc: BaseException, /) -> Refusal:
    """Return the refusal behind an exception of a Kubernetes client. Never raises itself.

    Made for kubernetes-asyncio's `ApiException`. Exceptions of other clients work if they carry a status, a body and headers
    under any of the usual names. So does what is raised instead: a `UnicodeDecodeError` (kubernetes-asyncio decodes error
    bodies as strict UTF-8), a timeout, a broken connection.

    Decides by the status and `details.causes`, and by the server's English text only where there is nothing else. See
    `pkg/registry/core/pod/storage/eviction.go` in kubernetes/kubernetes for the answers, and kubernetes#106286 for how hard
    they are to tell apart.
    """
    return classify(read_exception(exc))


# The server's own texts, where neither status nor causes help. They may change, so a text that is not found leads to a safe kind.
_NOT_OBSERVED: Final = re.compile(r"still being processed", re.IGNORECASE)
_SYNC_FAILED: Final = re.compile(r"failed sync", re.IGNORECASE)
_SEVERAL: Final = re.compile(r"more than one PodDisruptionBudget", re.IGNORECASE)
_VIOLATES: Final = re.compile(r"violate the pod's disruption budget", re.IGNORECASE)
_STORAGE: Final = re.compile(r"storage is \(re\)initializing", re.IGNORECASE)
_WEBHOOK: Final = re.compile(r"admission webhook .*denied the request", re.IGNORECASE | re.DOTALL)
_OTHER_UID: Final = re.compile(r"\buid\b.*precondition|precondition.*\buid\b", re.IGNORECASE | re.DOTALL)
_TERMINATING: Final = re.compile(r"namespace .*(is being terminated|terminating)", re.IGNORECASE | re.DOTALL)
# 2,000 evictions that the disruption controller has not confirmed yet. It drops each of them within two minutes.
_BACKLOG: Final = re.compile(r'(?:"([^"]+)" is forbidden: )?DisruptedPods map too big')
_BUDGET_NAME: Final = re.compile(r"disruption budget (\S+)")


def classify(answer: Answer) -> Refusal:
    """Return the refusal that an answer contains. Never raises."""
    budget = None
    if cause := answer.causes.get("DisruptionBudget"):
        named = _BUDGET_NAME.search(cause)
        budget = named.group(1) if named else None
    if backlog := _BACKLOG.search(answer.message):
        budget = backlog.group(1) or budget
    return Refusal(_kind(answer), answer.message, budget, answer.retry_after, answer.status)


def _kind(answer: Answer) -> RefusalKind:
    if not answer.causes and _WEBHOOK.search(answer.message):
        return RefusalKind.WEBHOOK_WAIT  # a webhook picks its own code; 400 when it picks none
    match answer.status:
        case 429:
            return _too_many_requests(answer)
        case 503:
            return RefusalKind.OVERLOADED
        case 500 if _SEVERAL.search(answer.message):  # a bare Status: no reason, no details
            return RefusalKind.SEVERAL_BUDGETS
        case 404 if answer.details_kind == "poddisruptionbudgets":  # deleted while the server was about to update it
            return RefusalKind.TRANSIENT
        case 404:  # also of a wrong path or a missing API, and a drain must never finish because of one
            return RefusalKind.GONE if answer.details_kind in ("pods", "namespaces") else RefusalKind.INVALID
        case 409:
            return RefusalKind.REPLACED if _OTHER_UID.search(answer.message) else RefusalKind.CONFLICT
        case 403 if _BACKLOG.search(answer.message):
            return RefusalKind.BUDGET
        case 401 | 403:
            terminating = "NamespaceTerminating" in answer.causes or (
                not answer.causes and _TERMINATING.search(answer.message)
            )
            return RefusalKind.NAMESPACE_TERMINATING if terminating else RefusalKind.FORBIDDEN
        case int(status) if 300 <= status < 500 and status != 408:
            return RefusalKind.INVALID
    return RefusalKind.TRANSIENT


def _too_many_requests(answer: Answer) -> RefusalKind:
    cause = answer.causes.get("DisruptionBudget")
    if cause is not None:
        text = f"{answer.message} {cause}"
        if _SYNC_FAILED.search(text):
            return RefusalKind.BUDGET_SYNC_FAILED
        # 1.20 sends "not observed" without any Retry-After: only the text tells.
        return (
            RefusalKind.BUDGET_NOT_OBSERVED
            if answer.retry_in_body or _NOT_OBSERVED.search(text)
            else RefusalKind.BUDGET
        )
    if not answer.is_status or _STORAGE.search(answer.message):
        return RefusalKind.OVERLOADED  # priority and fairness answers in plain text
    if not answer.causes and _VIOLATES.search(answer.message):
        return RefusalKind.BUDGET  # servers before causes existed
    return RefusalKind.WEBHOOK_WAIT


# The server's own text counts healthy pods and changes with each of them. A condition must not.
_REASONS: Final[Mapping[RefusalKind, str]] = {
    RefusalKind.BUDGET: "disruption budget{budget} allows no disruption",
    RefusalKind.BUDGET_NOT_OBSERVED: "disruption budget{budget} is still being processed",
    RefusalKind.BUDGET_SYNC_FAILED: "disruption budget{budget} failed to sync",
    RefusalKind.SEVERAL_BUDGETS: "more than one disruption budget selects it",
    RefusalKind.OVERLOADED: "the API server is overloaded",
    RefusalKind.TRANSIENT: "no usable answer from the API server",
    RefusalKind.CONFLICT: "changed by another client at the same moment",
    RefusalKind.NAMESPACE_TERMINATING: "its namespace is being deleted",
}


def describe_refusal(refusal: Refusal) -> str:
    """Return the reason of a refusal in words that stay the same from one attempt to the next."""
    text = _REASONS.get(refusal.kind)
    if text is None:
        return f"{refusal.kind}: {refusal.message}"
    return text.format(budget=f" {refusal.budget}" if refusal.budget else "")
