"""`InformerOptions`: the settings of an informer."""

from collections.abc import Callable
from typing import Literal

from attrs import field, frozen
from attrs.converters import optional
lazy from prometheus_client import CollectorRegistry

from informer._cache.backoff import MAX_BACKOFF_SECONDS
from informer._core.arguments import (
    as_seconds,
    require_instance,
    require_number,
    require_page_size,
    require_takes,
    total_seconds,
)
from informer._health.status import Health
from informer._listerwatcher import timeouts


@frozen(kw_only=True)
class InformerOptions:
    """The settings of an informer. The defaults are suitable for a controller.

    Attributes:
        initial_list: How the first list and every relist are fetched. `list` uses paginated list requests. `stream`
            uses a streaming list, which spares the server and the client a large response. It needs the server's
            `WatchList` feature gate, which is on by default from Kubernetes 1.32, except in 1.33. Without it, the
            informer falls back to `list` within 60 s. `auto` is like `stream`, but falls back after 10 s. The informer
            falls back if the server rejects a streaming list, or if an unfinished streaming list goes silent. It then
            logs a warning, and uses paginated lists from then on.
        consistent_first_list: If False, the server may serve the first list from its watch cache
            (`resourceVersion=0`). That reduces the load on etcd in large clusters before Kubernetes 1.31, but the
            informer may then sync with objects that are missing or outdated.
        resync_period: The number of seconds between resyncs, in which every handler receives every cached object
            again without any request. None disables resyncs.
        max_backlog: If more changes than this are queued for a handler, they are merged by key, so the handler skips
            intermediate states. The changes of a single list may exceed this number.
        registry: The Prometheus registry to publish metrics on, or None for no metrics.
        relist_period: The number of seconds between periodic lists, with 10 % of jitter, or None for no periodic
            lists. Handlers receive only the differences. This is the only automatic way to recover from an event that
            was silently lost. If a relist fails, the informer keeps watching and repeats the relist later. No watch is
            open during a list or its backoff, so lists that hang delay events.
        request_timeout: The number of seconds that the server may take for one page of a list, or for opening a
            watch. Raising it also raises the 60 s and 10 s of `initial_list` in proportion.
        watch_timeout: The server is asked to end each watch after a random time between this number of seconds and
            twice as long. Independently of that, a watch of an API server is normally reconnected after about 75 s of
            silence.
        max_bad: A list with more invalid objects than this fails, and the cache stays as it was. None means no
            limit. The source must be a `DegradedListerWatcher`, as it is in a factory. If its quarantine has
            `max_entries` too, the lower limit applies. The objects of a failed list get the Event `Unreadable`, but no
            call of `on_quarantined`. An open watch still quarantines each invalid object that it delivers.
        on_unhealthy: Called on the event loop with the `Health` when the server has not confirmed the cache for
            `unhealthy_after` seconds. It is called once per such outage, and may be a coroutine function. An informer
            with a list of namespaces calls it once for each affected namespace.
        unhealthy_after: The number of seconds without confirmation after which `on_unhealthy` is called.
        name: Distinguishes informers of the same resource in metrics, log lines, errors and probes. A factory
            appends the selection, such as `ns=shop labels=app=web`.
        max_backoff: The number of seconds, at least 1, at which the exponential backoff after a failed list or watch
            stops growing. Jitter adds up to 100 % to each delay, and a longer `Retry-After` is still honored. A value
            below 6 also replaces the 6 s period of the informer's rate limit. A low value shortens the recovery from an
            outage, but adds load to a failing API server: with 1, the informer retries 30 times as often. If no object
            changes after the outage, `health` may still report a failure until the next bookmark.
        page_size: The maximum number of objects in a page of a list, or None for 500. If it is set, every relist
            paginates through the most recent state, whereas a small collection is otherwise relisted without a limit.
            Lower it if a page takes longer than the API server or a proxy allows. With or without this setting, the
            informer shrinks slow pages, and tries one list without a limit if pagination keeps failing (see
            docs/limits.md#slow-lists). Streaming lists have no pages, and with `consistent_first_list=False`, the server
            may ignore the first list's limit.

    Raises:
        ValueError: A value is out of range; for example, a period is shorter than one second.
        TypeError: `on_unhealthy` is not a function of one argument, or `page_size` is not an integer or None.
    """

    initial_list: Literal["list", "stream", "auto"] = field(default="list")
    consistent_first_list: bool = True
    resync_period: float | None = field(default=None, converter=optional(total_seconds))
    max_backlog: int = 10_000
    registry: "CollectorRegistry | None" = None  # noqa: UP037 - without the quotes, attrs would import it at once
    relist_period: float | None = field(default=None, converter=optional(total_seconds))
    request_timeout: float = field(default=timeouts.REQUEST, converter=total_seconds)
    watch_timeout: float = field(default=timeouts.WATCH, converter=total_seconds)
    max_bad: int | None = None
    on_unhealthy: Callable[[Health], object] | None = None
    unhealthy_after: float = field(default=600.0, converter=total_seconds)
    name: str = ""
    max_backoff: float = field(default=MAX_BACKOFF_SECONDS, converter=total_seconds)
    page_size: int | None = None

    def __attrs_post_init__(self) -> None:
        require_number("max_bad", self.max_bad, optional=True)
        require_number("max_backlog", self.max_backlog)
        require_page_size(self.page_size)
        if self.initial_list not in {"list", "stream", "auto"}:
            raise ValueError(f"initial_list must be 'list', 'stream' or 'auto', not {self.initial_list!r}")
        for name in ("resync_period", "relist_period"):
            period = getattr(self, name)
            if period is not None and as_seconds(period, name) < 1:
                raise ValueError(f"{name} must be at least 1 second, or None for never, not {period!r}")
        for name in ("request_timeout", "watch_timeout", "unhealthy_after", "max_backoff"):
            seconds = getattr(self, name)
            if as_seconds(seconds, name) < 1:
                raise ValueError(f"{name} must be at least 1 second, not {seconds!r}")
        if self.max_bad is not None and self.max_bad < 0:
            raise ValueError(f"max_bad must be 0 or more, or None for no limit, not {self.max_bad}")
        if self.max_backlog < 1:
            raise ValueError(f"max_backlog must be at least 1, not {self.max_backlog}")
        require_takes(self.on_unhealthy, 1, "on_unhealthy")


def options_or_default(options: InformerOptions | None) -> InformerOptions:
    """Return the argument `options`, or the defaults for None."""
    if options is None:
        return InformerOptions()
    require_instance("options", options, InformerOptions, "an InformerOptions")
    return options
