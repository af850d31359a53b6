"""The entry point of stage 2, and the only place where a write is skipped on the evidence of a cache."""

from __future__ import annotations

from collections.abc import Callable

from informer.controller.writes.verb import Verb
from informer.core.objects import KubeObject


def skip_if(verb: Verb, label: str, is_noop: Callable[[KubeObject], bool]) -> KubeObject | None:
    """Return the current object if the write would leave it unchanged, and count the write as skipped.

    The verb only judges a state. This function decides which state may be judged: one that includes every write of this
    process, and for which a change by anyone else will produce a watch event. Without such a state, it returns None.

    Args:
        verb: The write.
        label: The `verb` label for `informer_writes_total`.
        is_noop: Returns whether the write would leave a given state unchanged.
    """
    current = verb.reconcile.observed.current(verb.resource, verb.key)
    if current is None or not is_noop(current):
        return None
    verb.reconcile.writer.count(verb.resource, label, "skipped")
    return current
