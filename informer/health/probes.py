"""Answers to a kubelet's probes from the health of informers: a status and a text, for any HTTP server."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from informer.core.resource import Resource
from informer.health.status import Health


class Probed(Protocol):
    """A `SharedInformer`, or anything that has a resource and health; a `name` is shown if it has one."""

    @property
    def resource(self) -> Resource:
        """The resource that is listed and watched."""
        ...

    @property
    def health(self) -> Health:
        """Its present health."""
        ...


def readiness(*informers: Probed) -> tuple[int, str]:
    """Answer a readiness probe: 200 once every informer has synced, 503 until then. The text has a line for each.

    A synced cache serves its readers through any outage, so a server that fails makes no pod unready. Nor do objects
    that cannot be read, as long as there are others. If there are several and none can be read, it is 503:
    then a check or `decode` is wrong, and its rollout must not go on. Without any informer it is 503, too.
    """
    return _answer(informers, [_is_ready(health) for health in _healths(informers)] or [False])


def liveness(*informers: Probed) -> tuple[int, str]:
    """Answer a liveness probe: 200 as long as no informer has ended, 503 then. The text has a line for each.

    Never 503 for `stale` or `failing`: restarting a pod repairs no API server, and every restart lists everything
    again.
    """
    return _answer(informers, [health.state != "stopped" for health in _healths(informers)])


def _healths(informers: Sequence[Probed]) -> Sequence[Health]:
    for informer in informers:
        if not hasattr(informer, "health"):
            kind = type(informer).__name__
            raise TypeError(f"each argument is one informer, such as in readiness(*factory.informers), not {kind}")
    return [informer.health for informer in informers]


def _is_ready(health: Health) -> bool:
    return health.synced and not health.all_withheld


def _answer(informers: Sequence[Probed], fine: Sequence[bool]) -> tuple[int, str]:
    lines = [_line(informer) for informer in informers] or ["no informers"]
    return (200 if all(fine) else 503), "".join(f"{line}\n" for line in lines)


def _line(informer: Probed) -> str:
    health = informer.health
    facts = [health.state, "synced" if health.synced else "not synced"]
    facts += [] if health.installed else ["not installed"]
    facts += [f"{health.quarantined} withheld"] if health.quarantined else []
    facts += [f"last error: {health.last_error}"] if health.last_error and health.state != "live" else []
    return f"{getattr(informer, 'name', '') or informer.resource}: {', '.join(facts)}"
