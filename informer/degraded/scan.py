"""The startup look by itself: which objects would be withheld, for a preflight or a CI job."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from attrs import frozen

from informer import timeouts
from informer.checks.field_checks import Check
from informer.degraded.lister_watcher import DegradedListerWatcher
from informer.degraded.quarantine import Quarantine
from informer.errors import AnswerTooLargeError, ApiError
from informer.listerwatcher import ListerWatcher, ListOptions, list_each
from informer.objects import KubeObject
from informer.quarantined import QuarantinedObject

# In pages; once more when a continue token is refused; then without pages, since compaction may be faster than the pages
# are, or the server's cache may stand still behind the token.
_LIMITS = (500, 500, None)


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
    decode: Callable[[KubeObject], object] | None = None,
    request_timeout: float = timeouts.REQUEST,
) -> ScanReport:
    """List once, check everything, change nothing, log nothing. The pages are of one moment: a LIST whose token expires
    in the middle is begun anew. The server may take `request_timeout` seconds for each.

    Raises:
        TypeError: the source is degraded already, or a coroutine function.
        ApiError, OSError, TimeoutError, aiohttp.ClientError: from the source.
    """
    checks = tuple(checks)
    for limit in _LIMITS:
        quarantine = _Silent()
        checking = _degraded(source, checks, decode, quarantine)
        try:
            checked, unidentifiable = await _count(checking, limit, request_timeout)
        except ApiError as error:
            if not (error.expired or error.version_too_large) or limit is None:
                raise
        else:
            return ScanReport(checked, tuple(quarantine.values()), unidentifiable)
    raise AssertionError("the last limit either returns or raises")


def _degraded(
    source: ListerWatcher[KubeObject],
    checks: Iterable[Check],
    decode: Callable[[KubeObject], object] | None,
    quarantine: Quarantine,
) -> ListerWatcher[object]:
    if decode is None:
        return DegradedListerWatcher(source, checks=checks, quarantine=quarantine)
    return DegradedListerWatcher(source, decode=decode, checks=checks, quarantine=quarantine)


async def _count(source: ListerWatcher[object], limit: int | None, request_timeout: float) -> tuple[int, int]:
    checked, unidentifiable, token = 0, 0, ""
    keys: list[str] = []
    while True:
        options = ListOptions(limit=limit, continue_token=token, request_timeout=request_timeout)
        keys.clear()
        try:
            page = await list_each(source, options, lambda item: keys.append(item.key))
        except AnswerTooLargeError:  # some kinds have a megabyte per object
            if limit is None or limit == 1:
                raise
            limit = max(1, limit // 4)
            continue
        checked += len(keys)
        unidentifiable += page.unidentifiable
        token = page.continue_token
        if not token:
            return checked, unidentifiable
