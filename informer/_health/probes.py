"""Turns the health of informers into an HTTP status and body for the kubelet's probes, for use with any HTTP server."""

from collections.abc import Sequence
from typing import Protocol

from informer._core.resource import Resource
from informer._health.status import Health


class Probed(Protocol):
    """A `SharedInformer`, or any object with a resource and health. If it has a `name`, the probe's body shows that
    name.
    """

    @property
    def resource(self) -> Resource:
        """The resource that is listed and watched."""
        ...

    @property
    def health(self) -> Health:
        """The current health."""
        ...


def readiness(*informers: Probed) -> tuple[int, str]:
    """Return the response to a readiness probe: 200 once every informer has synced, and 503 until then.

    An API server outage does not make the pod unready, because a synced cache can still be read. Quarantined objects
    do not either, unless an informer has several objects and all of them are quarantined. That suggests a wrong
    check or `decode` function, so the status is 503 to halt the rollout. The status is also 503 if no informer is
    given.

    Args:
        *informers: The informers to report on, such as `*factory.informers`.

    Returns:
        The HTTP status, and a body with one line per informer.

    Raises:
        TypeError: An argument is not an informer.
    """
    return _answer(informers, [_is_ready(health) for health in _healths(informers)] or [False])


def liveness(*informers: Probed) -> tuple[int, str]:
    """Return the response to a liveness probe: 503 if any informer has stopped, and 200 otherwise.

    The states `stale` and `failing` never fail the probe. Restarting a pod does not repair the API server, and every
    restart lists all objects again.

    Args:
        *informers: The informers to report on, such as `*factory.informers`.

    Returns:
        The HTTP status, and a body with one line per informer.

    Raises:
        TypeError: An argument is not an informer.
    """
    return _answer(informers, [health.state != "stopped" for health in _healths(informers)])


def _healths(informers: Sequence[Probed]) -> Sequence[Health]:
    for informer in informers:
        if not hasattr(informer, "health"):
            kind = type(informer).__name__
            raise TypeError(
                f"each argument must be one informer, not {kind}; unpack a collection, as in"
                " readiness(*factory.informers)"
            )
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
