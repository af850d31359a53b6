"""Maps the changes that informers report to the keys that a controller must reconcile."""

import logging
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from inspect import isabstract
from typing import Any, Protocol, get_type_hints

from attrs import define, field

from informer._cache.handlers import Registration
from informer._cache.instances import instance_of
from informer._core.arguments import require_instance
from informer._core.changes import Added, Change, Quarantined, Removed, Updated
from informer._core.errors import (
    ErrorLog,
    NotFollowedError,
    NotSyncedError,
)
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._informers.shared_informer import SharedInformer, runtime_of
from informer.controller._controllers.gate import HeldKeys
from informer.controller._reconcile.cache_wait import is_terminating
from informer.controller._reconcile.reconcile_task import ReconcileTask

_log = logging.getLogger("informer.controller")


BACKGROUND = -100
"""The low priority of keys from the initial list or a resync, and of quarantined objects, so that changes go first."""


@define(eq=False)
class Triggers:
    """The event handlers of one controller.

    Attributes:
        name: The controller's name.
        add: Adds a key to the controller's work queue.
        runs: The reconciles in progress, by key. Each collects the changes to its key, which decide at its end
            whether another reconcile is needed.
        is_started: Returns whether the controller is running.
        listens_to: The informers that have one of these handlers, with one entry for each handler.
    """

    name: str
    add: Callable[..., None]
    runs: Mapping[str, ReconcileTask]
    held: HeldKeys
    is_started: Callable[[], bool]
    listens_to: list[SharedInformer[Any]] = field(factory=list, init=False)
    handlers: list[Registration] = field(factory=list, init=False)

    def listen[T](
        self,
        informer: SharedInformer[T],
        keys: Callable[[Any], Iterable[str]],
        changed: Callable[[T], object] | None,
        *,
        reads_withheld: bool = False,
        on_change: Callable[[Change[Any]], None] | None = None,
        bypasses_changed: Callable[[Any, Any], bool] = lambda _old, _new: False,
        goes_to_on_quarantined: Callable[[object], bool] = lambda _obj: False,
    ) -> None:
        """Add a handler to an informer that enqueues `keys(obj)` for each object that changes.

        `keys` receives the object as the cache stores it. For a quarantined object, it receives the
        last valid state, if any, and also the `QuarantinedObject` if `reads_withheld` is true. `changed`
        receives the model's instance if there is a model. `on_change` is called first, for every
        change. `changed` cannot suppress an update for whose old and new object `bypasses_changed` is true, unless the
        running reconcile made that update itself. If `goes_to_on_quarantined` is true of an object's new state, the change
        gets a low priority, and an edit counts even if it leaves the object's problems as they were.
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
            except Exception as error:  # noqa: BLE001 - the caller's function
                log(error, "the function `changed` failed for %s, which counts as a change", new)
                return False

        def handle(change: Change[Any]) -> None:
            if on_change is not None:
                on_change(change)
            if isinstance(change, Updated) and not change.resync and is_unchanged(change.old, change.new):
                if bypasses_changed(change.old, change.new):
                    self._add_unless_own_write(change.new)
                return
            states = _states(change, withheld=reads_withheld)
            is_invalid = bool(states) and goes_to_on_quarantined(states[-1])
            if is_invalid:
                self._add_behind_reconcile(states[-1].key)
            can_wait = is_invalid or _is_routine(change)
            for obj in states:
                try:
                    for key in _no_string(keys(obj)):
                        self._changed(key, change, states[-1], BACKGROUND if can_wait else 0)
                except NotFollowedError:
                    continue  # `keys` has read a namespace that is not watched, so it has no objects to reconcile
                except Exception as error:  # noqa: BLE001 - the caller's function; the others go on
                    # `keys` may read another cache that has not synced yet. That is harmless before the controller
                    # starts, because it then enqueues every key. After the start, every key has to be enqueued again.
                    if isinstance(error, NotSyncedError):
                        self.held.missed_change |= self.is_started()
                    else:
                        log(error, "the function that names the keys for %s failed, so nothing runs for it", obj)

        def handle_quarantined_edit(entry: QuarantinedObject) -> None:
            if goes_to_on_quarantined(entry):
                self._add_unless_own_write(entry, BACKGROUND)

        self.listens_to.append(informer)
        handler = runtime_of(informer).add_stored_handler(handle, f"controller {self.name}")
        if reads_withheld:
            handler.on_unreported_delete = lambda entry: handle(Removed(entry, True))
            handler.on_unreported_edit = handle_quarantined_edit
        self.handlers.append(handler)

    def _add_behind_reconcile(self, key: str) -> None:
        """Enqueue an object that has become invalid while its reconcile function is running.

        `_changed` is not enough, because a reconcile that fails is not followed by a call for its own writes.
        """
        run = self.runs.get(key)
        if run is not None and not isinstance(run.writes.object, QuarantinedObject):
            self.add(key, priority=BACKGROUND)

    def _add_unless_own_write(self, obj: KubeObject | QuarantinedObject, priority: int = 0) -> None:
        """Enqueue an updated object. If it is being reconciled, let that reconcile tell whose update it was."""
        run = self.runs.get(obj.key)
        if run is None:
            self.add(obj.key, priority=priority)
        else:
            run.changes_unless_own.add((obj.uid, obj.resource_version))

    def _changed(self, key: str, change: Change[Any], obj: Any, priority: int) -> None:
        """Enqueue a key. If it is being reconciled, record the change instead, since it may be that reconcile's own
        write.
        """
        run = self.runs.get(key)
        if run is None:
            self.add(key, priority=priority)
        else:
            version = "" if isinstance(change, Removed) else getattr(obj, "resource_version", "")
            run.changes.add((getattr(obj, "uid", ""), version))


def require_informer(informer: object) -> None:
    """Reject a `Resource` that was passed in place of its informer."""
    if isinstance(informer, Resource):
        raise TypeError(f"expected an informer, not the Resource {informer}; pass manager.factory.informer(resource)")
    require_instance(
        "the informer", informer, SharedInformer, "a SharedInformer from manager.factory.informer(resource)"
    )


def require_all_objects(informer: SharedInformer[Any]) -> None:
    """Reject a sharded informer as a trigger, because a change may affect an object in another shard."""
    require_informer(informer)
    if informer.shard is not None:
        raise ValueError(
            f"the informer of {informer.name} is sharded and cannot trigger a controller, because most objects related"
            " to the controller's own are in other shards; get it from the factory without shard="
        )


def require_whole_objects(informer: SharedInformer[Any]) -> None:
    """Reject an informer whose `decode` is annotated to return something other than a `KubeObject`.

    Without a conclusive annotation, the mistake is only detected when the first object arrives.
    """
    if _caches_only_instances(informer):
        raise needs_model(informer)
    result: object = runtime_of(informer).decode
    if not isinstance(result, type):
        with suppress(Exception):  # There is no `decode`, or its type hints cannot be resolved.
            result = get_type_hints(result).get("return")
    if isinstance(result, type) and result is not Any and KubeObject not in result.__mro__:
        is_general = result is object or isabstract(result) or Protocol in result.__bases__
        if not is_general:
            raise needs_model(informer)


def needs_model(informer: SharedInformer[Any]) -> TypeError:
    """Return the error for a controller whose informer stores the results of `decode` instead of whole objects."""
    cause = "DegradedListerWatcher(model=…)" if _caches_only_instances(informer) else "decode="
    return TypeError(
        f"the informer of {informer.name} uses {cause}, but a controller needs whole objects."
        " To get instances of a class, write factory.informer(…, model=YourClass) instead"
    )


def _caches_only_instances(informer: SharedInformer[Any]) -> bool:
    """Return whether the informer was assembled by hand around a `DegradedListerWatcher` with a model."""
    scope = runtime_of(informer).scopes.get("")
    return scope is not None and scope.info.yields_instances


def _no_string(keys: Iterable[str]) -> Iterable[str]:
    """Reject a single string in place of a list of keys, because each letter would be treated as a key.

    A string of one letter is accepted, because iterating over it yields the intended key.
    """
    if isinstance(keys, str) and len(keys) > 1:
        raise TypeError(
            "the function that maps an object to keys must return a list of keys, such as [key], not a string"
        )
    return keys


def _is_routine(change: Change[Any]) -> bool:
    """Return whether a change comes from the initial list or a resync."""
    return (isinstance(change, Added) and change.initial) or (isinstance(change, Updated) and change.resync)


def _states(change: Change[Any], *, withheld: bool) -> list[Any]:
    """Return the object's old and new states in a change.

    A quarantined state is only included if `withheld` is true.
    """
    match change:
        case Updated(old, new, _):
            return [old, new]
        case Quarantined(old, entry):
            valid = [] if old is None else [old]
            return [*valid, entry] if withheld else valid
        case Added(obj, _) | Removed(obj, _):
            return [obj]
