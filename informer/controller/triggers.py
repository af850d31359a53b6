"""Turns the changes of informers into the keys that a controller must run for."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from inspect import isabstract
from typing import Any, Protocol, TypeVar, get_type_hints

from attrs import define, field

from informer.cache.handlers import Registration
from informer.controller.gate import HeldKeys
from informer.controller.run import Run, is_terminating
from informer.core.changes import Added, Change, Quarantined, Removed, Updated
from informer.core.errors import (
    ErrorLog,
    NotSyncedError,
)
from informer.core.objects import KubeObject
from informer.informers.model_informer import instance_of
from informer.informers.shared_informer import SharedInformer

_log = logging.getLogger("informer.controller")


T = TypeVar("T")

BACKGROUND = -100
"""The priority of keys that have not just changed: the initial list, and resyncs."""


@define(eq=False)
class Triggers:
    """The handlers of one controller.

    Attributes:
        name: The controller's name.
        add: Puts a key into the queue.
        runs: The runs under way. A run collects the changes of its key, and decides at its end if another one is due.
        is_started: Tells if the controller is running.
        listens_to: An informer for each handler.
    """

    name: str
    add: Callable[..., None]
    runs: Mapping[str, Run]
    held: HeldKeys
    is_started: Callable[[], bool]
    listens_to: list[SharedInformer[Any]] = field(factory=list, init=False)
    handlers: list[Registration] = field(factory=list, init=False)

    def listen(
        self,
        informer: SharedInformer[T],
        keys: Callable[[Any], Iterable[str]],
        changed: Callable[[T], object] | None,
        *,
        reads_withheld: bool = False,
        on_removed: Callable[[Removed[Any]], None] | None = None,
    ) -> None:
        """Add a handler that causes a run for the `keys` of each object that changes.

        `keys` gets the object as the cache has it, and `changed` what users get.
        """
        errors = ErrorLog(_log, informer.resource.sensitive)

        def log(error: Exception, what: str, obj: object) -> None:
            shown = f"{informer.resource} {getattr(obj, 'key', type(obj).__name__)}"
            errors.error(error, f"controller %s: {what}", self.name, shown, extra={"controller": self.name})

        def is_unchanged(old: T, new: T) -> bool:
            if changed is None or is_terminating(old) != is_terminating(new):
                return False
            try:
                return bool(changed(instance_of(old)) == changed(instance_of(new)))
            except Exception as error:  # noqa: BLE001 - the author's function
                log(error, "the function `changed` failed for %s, which counts as a change", new)
                return False

        def handle(change: Change[T]) -> None:
            if isinstance(change, Updated) and not change.resync and is_unchanged(change.old, change.new):
                return
            states = _states(change, withheld=reads_withheld)
            if on_removed is not None and isinstance(change, Removed):
                on_removed(change)
            for obj in states:
                try:
                    for key in _no_string(keys(obj)):
                        self._changed(key, change, states[-1])
                except Exception as error:  # noqa: BLE001 - the author's function; the others go on
                    # Caches sync in any order, and the function may read another one. `run` begins with every object.
                    if isinstance(error, NotSyncedError):
                        self.held.missed_change |= self.is_started()
                    else:
                        log(error, "the function that names the keys for %s failed, so nothing runs for it", obj)

        self.listens_to.append(informer)
        self.handlers.append(informer.add_stored_handler(handle, f"controller {self.name}"))

    def _changed(self, key: str, change: Change[Any], obj: Any) -> None:
        """Something that matters for a key has changed."""
        run = self.runs.get(key)
        if run is None:
            initial = isinstance(change, Added) and change.initial
            resync = isinstance(change, Updated) and change.resync
            self.add(key, priority=BACKGROUND if initial or resync else 0)
        else:
            version = "" if isinstance(change, Removed) else getattr(obj, "resource_version", "")
            run.changes.add((getattr(obj, "uid", ""), version))


def require_all_objects(informer: SharedInformer[Any]) -> None:
    """Refuse a shard where it would lose changes: another replica would hear of them, which does not have the object they matter for."""
    if informer.shard is not None:
        raise ValueError(
            f"{informer.name} has only its shard of the objects, and most of what belongs to this controller's objects is in others;"
            " ask the factory for it without `shard`"
        )


def require_whole_objects(informer: SharedInformer[Any]) -> None:
    """Refuse a `decode` that declares another result than a `KubeObject`. Of any other, only the first object can tell."""
    result: object = informer.decode
    if not isinstance(result, type):
        with suppress(Exception):  # none, or hints that cannot be resolved
            result = get_type_hints(result).get("return")
    if isinstance(result, type) and result is not Any and KubeObject not in result.__mro__:
        is_general = result is object or isabstract(result) or Protocol in result.__bases__
        if not is_general:
            raise needs_model(informer)


def needs_model(informer: SharedInformer[Any]) -> TypeError:
    """Return the error for an informer that has kept something else than its objects."""
    return TypeError(
        f"the informer of {informer.name} has a `decode`, which keeps too little of an object for a controller."
        " To get instances of a class, write factory.informer(…, model=YourClass)"
    )


def _no_string(keys: Iterable[str]) -> Iterable[str]:
    """Refuse a key in place of a list: each of its letters would be taken for a name. A name of one letter is right so."""
    if isinstance(keys, str) and len(keys) > 1:
        raise TypeError("it returned a string; return a list of keys, such as [key]")
    return keys


def _states(change: Change[Any], *, withheld: bool) -> list[Any]:
    """The states before and after a change, as far as it has them."""
    match change:
        case Updated(old, new, _):
            return [old, new]
        case Quarantined(old, entry):
            return [entry] if withheld else [old] if old is not None else []
        case Added(obj, _) | Removed(obj, _):
            return [obj]
