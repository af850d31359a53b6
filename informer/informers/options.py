"""`InformerOptions`: the settings of an informer."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import TYPE_CHECKING, Literal

from attrs import field, frozen

from informer.core.functions import require_takes
from informer.health.status import Health
from informer.listerwatcher import timeouts

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry


@frozen(kw_only=True)
class InformerOptions:
    """Options of an informer; the defaults suit a controller.

    Attributes:
        initial_list: how all objects are fetched, at first and later: `list` pages through them; `stream` asks for a
            streaming list (Kubernetes 1.32 and later serve them; others are recognised, within 60 s at the worst) and
            spares server and client a large answer; `auto` does the same but gives up after 10 s.
        consistent_first_list: False lets the server answer the first LIST from its cache, however far that lags
            (`resourceVersion=0`). That spares etcd in large clusters before Kubernetes 1.31, but the informer may then
            be synced without an object that exists, or with an old state of it.
        resync_period: seconds after which every handler gets every object again, from the cache; None for never.
        max_backlog: when more changes than this wait for a handler, they are merged by key.
        registry: where metrics go; None for no metrics.
        relist_period: seconds after which the server is listed again, give or take a tenth; None for never. Handlers
            get only what differs. Nothing else finds an event that was lost on the way.
        request_timeout: seconds that the server may take for a page of a list, or to open a watch. The 60 s and 10 s
            of `initial_list` grow in proportion.
        watch_timeout: seconds after which the server is asked to end a watch, at random up to twice as long. Whatever
            its length, a watch that is silent for about 75 s gets a new connection.
        max_bad: a LIST with more bad objects than this is refused; None for no limit. For the informers of a factory; a
            `Quarantine` of your own has `max_entries`.
        on_unhealthy: called with the `Health`, on the event loop, once the server has not confirmed the cache for
            `unhealthy_after` seconds, and again each time that happens anew.
        unhealthy_after: see `on_unhealthy`.
        name: tells apart several informers of one resource, in metrics, log lines, errors and probes. A factory adds
            the scope: `ns=shop labels=app=web`.
    """

    initial_list: Literal["list", "stream", "auto"] = field(default="list")
    consistent_first_list: bool = True
    resync_period: float | None = None
    max_backlog: int = 10_000
    registry: CollectorRegistry | None = None
    relist_period: float | None = None
    request_timeout: float = timeouts.REQUEST
    watch_timeout: float = timeouts.WATCH
    max_bad: int | None = None
    on_unhealthy: Callable[[Health], object] | None = None
    unhealthy_after: float = 600.0
    name: str = ""

    def __attrs_post_init__(self) -> None:
        if self.initial_list not in {"list", "stream", "auto"}:
            raise ValueError(f"initial_list is {self.initial_list!r}; it must be 'list', 'stream' or 'auto'")
        for name in ("resync_period", "relist_period"):
            period = getattr(self, name)
            if period is not None and not 1.0 <= period < math.inf:
                raise ValueError(f"{name} is {period!r}; it must be at least 1 s, or None for never")
        for name in ("request_timeout", "watch_timeout", "unhealthy_after"):
            seconds = getattr(self, name)
            if not 1.0 <= seconds < math.inf:
                raise ValueError(f"{name} is {seconds!r}; it must be at least 1 s")
        if self.max_bad is not None and self.max_bad < 0:
            raise ValueError(f"max_bad is {self.max_bad}; it must not be negative, or None for no limit")
        if self.max_backlog < 1:
            raise ValueError(f"max_backlog is {self.max_backlog}; it must be at least 1")
        require_takes(self.on_unhealthy, 1, "on_unhealthy")
