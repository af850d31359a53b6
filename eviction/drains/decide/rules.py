"""The arguments of a drain that say which pods go, and how, once they are checked."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from datetime import timedelta
from typing import Final

from attrs import frozen

from eviction.decide.pods import FINISHED, is_daemon, losses, stays
from eviction.decide.seconds import at_least
from eviction.drains.decide.pod_state import Order
from eviction.drains.objects import Pod, require_node_name
from informer.core.objects import KubeObject
from informer.core.selectors import compile_label_selector, require_selector

_DAEMON: Final = "of a DaemonSet: ignore_daemonsets=True leaves it there"
_DEFAULT_GRACE_SECONDS: Final = 30


@frozen(kw_only=True)
class Rules:
    """See `Drainer` for the arguments. `skip_after` is `skip_wait_for_delete_timeout` in seconds."""

    selects: Callable[[Mapping[str, str]], bool]
    is_last: Callable[[Mapping[str, str]], bool]
    grace_period: int | None
    skip_after: float
    force: bool
    delete_emptydir_data: bool
    ignore_daemonsets: bool
    critical_last: bool
    keep_one_ready: bool
    disable_eviction: bool
    strict: bool

    @classmethod
    def of(
        cls,
        *,
        pod_selector: str,
        last: str,
        grace_period: int | None,
        skip_wait_for_delete_timeout: float | timedelta | None,
        **flags: bool,
    ) -> Rules:
        """Check the arguments."""
        require_flags(**flags)
        if grace_period is not None:
            if type(grace_period) is not int or grace_period < 0:
                raise ValueError(f"grace_period is whole seconds, or None for each pod's own, not {grace_period!r}")
            grace_period = max(1, grace_period)  # with 0 the server deletes by force, without asking the kubelet
        return cls(
            selects=compile_label_selector(require_selector("pod_selector", pod_selector)),
            is_last=compile_label_selector(last) if require_selector("last", last).strip() else lambda _labels: False,
            grace_period=grace_period,
            skip_after=limit_seconds(skip_wait_for_delete_timeout, "skip_wait_for_delete_timeout") or math.inf,
            **flags,
        )

    def concerns(self, pod: Pod) -> bool:
        """Return whether the node is not drained while this pod is there."""
        return self.selects(pod.metadata.labels or {}) and (not stays(pod) or self._refuses_daemon(pod))

    def objection(self, pod: Pod) -> str:
        """Return why the pod must not be evicted without another argument; empty if it may."""
        if self._refuses_daemon(pod):
            return _DAEMON
        lost = losses(pod, force=self.force, delete_emptydir_data=self.delete_emptydir_data)
        return "; ".join(f"{what}: {flag}=True evicts it" for what, flag in lost)

    def order(self, pod: Pod) -> Order:
        """Return when the pod goes."""
        if pod.status.phase in FINISHED:
            return Order.ORDINARY
        if self.is_last(pod.metadata.labels or {}):
            return Order.LAST
        return Order.CRITICAL if self.critical_last and pod.critical else Order.ORDINARY

    def grace(self, pod: Pod) -> int:
        """Return the seconds that a pod may take to end once it is evicted."""
        own = pod.spec.termination_grace_period_seconds
        return self.grace_period or (_DEFAULT_GRACE_SECONDS if own is None else own)

    def shortens(self, pod: Pod) -> bool:
        """Return whether a terminating pod has a longer grace period than the drain allows."""
        return self.grace_period is not None and (pod.metadata.deletion_grace_period_seconds or 0) > self.grace_period

    def _refuses_daemon(self, pod: Pod) -> bool:
        return not self.ignore_daemonsets and is_daemon(pod)


def require_flags(**flags: object) -> None:
    """Refuse anything but True and False: the "false" of an environment variable would count as true."""
    for name, flag in flags.items():
        if flag not in (True, False):
            raise TypeError(f"{name} is True or False, not {flag!r}")


def limit_seconds(limit: float | timedelta | None, name: str) -> float | None:
    """Check a time limit, and return it in seconds; None for none, which 0 also means in kubectl."""
    return None if limit is None else at_least(0.0, limit, name) or None


def node_names(nodes: str | Iterable[str]) -> list[str]:
    """Return one name or several as a list, checked and without duplicates."""
    several = isinstance(nodes, Iterable) and not isinstance(nodes, str | bytes | Mapping | KubeObject)
    return list(dict.fromkeys(map(require_node_name, nodes if several else [nodes])))
