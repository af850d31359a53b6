"""The hook through which a lister tells the calling reconcile what it has read."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from contextvars import ContextVar
from typing import Any, Protocol

from informer._core.quarantined import QuarantinedObject
from informer._core.resource import Resource
from informer._listerwatcher.protocol import Item


class ReadHook(Protocol):
    """Receives the reads of listers, possibly in several threads. It may keep an argument without copying it."""

    def add(self, resource: Resource, key: str, obj: object) -> None:
        """Record an object that was read by name."""

    def add_listing(self, resource: Resource, listing: Collection[Item[Any]]) -> None:
        """Record the objects of a listing."""

    def add_withheld(self, resource: Resource, entries: Iterable[QuarantinedObject]) -> None:
        """Record a listing of quarantined objects."""

    def add_omitted(self, quarantined: Mapping[str, QuarantinedObject], namespace: str, label_selector: str) -> None:
        """Record the objects that were quarantined during a listing, by uid."""

    def add_refusal(self, is_complete_again: Callable[[], bool]) -> None:
        """Record that a read has raised `IncompleteError`."""


current_reads: ContextVar[ReadHook | None] = ContextVar("informer_reads", default=None)
"""The hook of the reconcile in which the calling code runs. Outside a reconcile, nothing is recorded."""
