"""The hook through which a lister tells the calling reconcile what it has read."""

from collections.abc import Callable, Collection, Iterable
from contextvars import ContextVar
from functools import cached_property
from typing import Any, Protocol

from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.resource import Resource
from informer._listerwatcher.protocol import Item


class QuarantineSnapshot:
    """The objects of one cache that were quarantined at one moment. All reconciles share it and its indexes."""

    def __init__(self, entries: Iterable[QuarantinedObject]) -> None:
        self.by_uid = {entry.uid: entry for entry in entries}

    @cached_property
    def by_namespace(self) -> dict[str, dict[str, QuarantinedObject]]:
        """The objects by namespace, and then by name."""
        index: dict[str, dict[str, QuarantinedObject]] = {}
        for entry in self.by_uid.values():
            index.setdefault(entry.namespace, {})[entry.name] = entry
        return index


class ReadHook(Protocol):
    """Receives the reads of listers, possibly in several threads. It may keep an argument without copying it."""

    def add_item(self, resource: Resource, item: Item[Any], server: str) -> None:
        """Record an object that was read by name. `server` is the address of its API server, if that is known."""

    def add_listing(self, resource: Resource, listing: Collection[Item[Any]], server: str) -> None:
        """Record the objects of a listing."""

    def add_withheld(self, resource: Resource, entries: Collection[QuarantinedObject]) -> None:
        """Record a listing of quarantined objects."""

    def add_omitted(self, quarantined: QuarantineSnapshot, namespace: str, label_selector: str) -> None:
        """Record the objects that were quarantined during a listing."""

    def add_refusal(self, is_complete_again: Callable[[], bool]) -> None:
        """Record that a read has raised `IncompleteError`."""


current_reads: ContextVar[ReadHook | None] = ContextVar("informer_reads", default=None)
"""The hook of the reconcile in which the calling code runs. Outside a reconcile, nothing is recorded."""
