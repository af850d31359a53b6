"""The startup look by itself: which objects would be withheld, for a preflight or a CI job."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Any, cast

from attrs import evolve, frozen

from informer.checks.field_checks import Check
from informer.core.errors import AnswerTooLargeError, ApiError
from informer.core.objects import KubeObject
from informer.core.quarantined import QuarantinedObject
from informer.degraded.lister_watcher import DegradedListerWatcher
from informer.degraded.quarantine import Quarantine
from informer.listerwatcher import timeouts
from informer.listerwatcher.paging import pages
from informer.listerwatcher.protocol import Item, ListerWatcher, ListOptions, Withheld
from informer.models.reader import Reader


@frozen
class ScanReport:
    """The result of a scan.

    Attributes:
        checked: how many objects were looked at, bad ones included.
        bad: the bad ones, with what is wrong and the commands that help.
        unidentifiable: how many items had no usable key.
    """

    checked: int
    bad: tuple[QuarantinedObject, ...]
    unidentifiable: int


class _Silent(Quarantine):
    """A quarantine that logs nothing: the report is the result."""

    def log_pending(self, *, reminders: bool = False) -> None:
        """Log nothing."""


async def scan(
    source: ListerWatcher[KubeObject],
    *,
    checks: Iterable[Check] = (),
    model: type[Any] | None = None,
    decode: Callable[[KubeObject], object] | None = None,
    request_timeout: float = timeouts.REQUEST,
) -> ScanReport:
    """List once, check everything, change nothing, log nothing. The pages are of one moment: a LIST whose token expires
    in the middle is begun anew. The server may take `request_timeout` seconds for each. `checks`, `model` and `decode`
    are those of `InformerFactory.informer`.

    Raises:
        TypeError: the source is degraded already, a coroutine function, or a model that cannot work or comes with `decode`.
        ValueError: `request_timeout` is less than a second, or the source has only metadata and the model needs more.
        ApiError, OSError, TimeoutError, aiohttp.ClientError: from the source.
    """
    if not 1.0 <= request_timeout < math.inf:
        raise ValueError(f"request_timeout is {request_timeout!r}; it must be at least 1 s")
    checks = tuple(checks)
    if model is not None:
        if decode is not None:
            raise TypeError("pass model= or decode=, not both")
        decode = Reader(model, source.resource, metadata_only=getattr(source, "metadata_only", False))

    async def attempt(limit: int | None) -> ScanReport:
        checking = DegradedListerWatcher(source, decode=cast("Any", decode), checks=checks, quarantine=_Silent())
        return await _report(checking, ListOptions(limit=limit, request_timeout=request_timeout))

    for _ in range(2):
        try:
            return await attempt(500)
        except ApiError as error:
            if not (error.expired or error.version_too_large or error.reason == "RepeatedPages"):
                raise
    # Compaction may be faster than the pages are, or the server's cache may stand still behind the token.
    return await attempt(None)


async def _report(source: DegradedListerWatcher[object], options: ListOptions) -> ScanReport:
    checked = in_whole_pages = unidentifiable = 0

    def count(_item: Item[object] | Withheld) -> None:
        nonlocal checked
        checked += 1

    while True:
        try:
            async for page in pages(source, options, count):
                in_whole_pages, options = checked, evolve(options, continue_token=page.continue_token)
                unidentifiable += page.unidentifiable
        except AnswerTooLargeError:  # some kinds have a megabyte per object
            if options.limit is None or options.limit == 1:
                raise
            checked, options = in_whole_pages, evolve(options, limit=max(1, options.limit // 4))
        else:
            return ScanReport(checked, tuple(source.quarantine.values()), unidentifiable)
