"""Call the function with which a program sends its own evictions, on behalf of `EvictionThrottle.attempt`."""

from __future__ import annotations

import inspect
from collections.abc import AsyncIterable, Callable, Generator, Hashable, Iterable, Iterator
from typing import Final, Protocol, TypeVar

from eviction._decide.pods import PodRef
from eviction._decide.refusal import BUDGET_KINDS, Refusal

_K = TypeVar("_K")

_NOT_ASYNC: Final = "evict must be a blocking function; with an asynchronous client, use evict_node() or acquire()"


class Budgets(Protocol):
    """The methods of `BudgetIndex` that `attempt` calls. That class depends on the throttle, so the throttle cannot name it."""

    def waiting(self, key: Hashable, pod: PodRef, /, *, since: int | None = None) -> None:
        """Register a key to be released as soon as the pod's PDBs allow its eviction."""

    def forget(self, key: Hashable, /) -> None:
        """Unregister a waiting key."""


def require_blocking(evict: object) -> None:
    """Raise `TypeError` unless `evict` is a function that `attempt` can call without an event loop."""
    if not callable(evict):
        raise TypeError(f"evict must be a function, not {type(evict).__name__}; pass evict, not evict(node)")
    if inspect.iscoroutinefunction(evict) or inspect.isasyncgenfunction(evict):
        raise TypeError(_NOT_ASYNC)


def refusals_of(evict: Callable[[_K], Iterable[Refusal]], key: _K) -> Iterator[Refusal]:
    """Call `evict(key)` and yield its refusals. Raise `TypeError` for anything else, which might hide a rejection."""
    result: object = evict(key)
    if inspect.iscoroutine(result):  # from a wrapper such as a lambda
        result.close()
    if inspect.isawaitable(result) or isinstance(result, AsyncIterable):
        raise TypeError(_NOT_ASYNC)
    if not isinstance(result, Iterable):
        raise TypeError(
            f"evict must yield its refusals or return them as a list, which may be empty, not {type(result).__name__}"
        )
    for refusal in _without_return_value(result):
        if not isinstance(refusal, Refusal):
            raise TypeError(
                f"evict must yield Refusal objects, not {type(refusal).__name__};"
                " for an exception, yield classify_refusal(error, pod)"
            )
        yield refusal


def _without_return_value(items: Iterable[object]) -> Iterator[object]:
    if not isinstance(items, Generator):
        yield from items
    elif (yield from items):
        raise TypeError("evict is a generator, so the value that it returns would be lost; yield each refusal instead")


def pods_blocked_by_budgets(refusals: Iterable[Refusal]) -> Iterator[PodRef]:
    """Yield the pods that a PodDisruptionBudget has blocked. Raise `ValueError` if such a refusal lacks its pod."""
    for refusal in refusals:
        if refusal.kind not in BUDGET_KINDS:
            continue
        if refusal.pod is None:
            raise ValueError("with budgets=, each refusal must know its pod; yield classify_refusal(error, pod)")
        yield refusal.pod
