"""`scan`: lists a resource once and reports the objects that an informer would quarantine, for a
preflight or a CI job.
"""

from collections.abc import Callable, Iterable
from datetime import timedelta
from typing import Any

from attrs import evolve, frozen

from informer._core.arguments import as_seconds, require_iterable, require_page_size
from informer._core.errors import AnswerTooLargeError, ApiError
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._degraded.lister_watcher import DegradedListerWatcher
from informer._degraded.quarantine import ledger_of
from informer._listerwatcher import timeouts
from informer._listerwatcher.paging import pages
from informer._listerwatcher.protocol import Item, ListerWatcher, ListOptions, Withheld
from informer.checks._field_checks import Check


@frozen
class ScanReport:
    """The result of `scan`.

    Attributes:
        checked: The number of objects that were validated, including the invalid ones.
        bad: The invalid objects, with their problems and fix commands.
        unidentifiable: The number of items that had no usable key.
    """

    checked: int
    bad: tuple[QuarantinedObject, ...]
    unidentifiable: int


async def scan(
    source: ListerWatcher[KubeObject],
    *,
    checks: Iterable[Check] = (),
    model: type[Any] | None = None,
    decode: Callable[[KubeObject], object] | None = None,
    request_timeout: float | timedelta = timeouts.REQUEST,
    page_size: int | None = None,
) -> ScanReport:
    """List a resource once, validate every object, and report the invalid ones.

    The scan changes nothing in the cluster and does not log its findings. All pages come from one snapshot: if a
    continue token expires, the list starts again.

    Args:
        source: The source to list, such as an `ApiListerWatcher`.
        checks: Functions that return an object's problems, such as those in `informer.checks`.
        model: A class that every object must be readable as, as for `InformerFactory.informer`.
        decode: An alternative to `model`: a function that raises for an invalid object.
        request_timeout: The number of seconds that the server may take for each page.
        page_size: The maximum number of objects in a page, or None for 500. Lower it if a page takes longer than the
            server or a proxy allows, because a page that times out or breaks off fails the scan. If the list has to
            start again twice, for example because continue tokens expire, the third attempt has no limit.

    Returns:
        The number of objects that were checked, and the invalid objects.

    Raises:
        TypeError: The source is a `DegradedListerWatcher`, a check or `decode` is a coroutine function, the model is
            not supported, both `model` and `decode` are given, or `page_size` is not an integer or None.
        ValueError: `request_timeout` is less than a second, `page_size` is less than 1, or the source is metadata-only
            and the model or a check needs other fields.
        ApiError, OSError, TimeoutError, aiohttp.ClientError: The source failed.
    """
    request_timeout = as_seconds(request_timeout, "request_timeout")
    require_iterable("checks", checks)
    require_page_size(page_size)
    if request_timeout < 1:
        raise ValueError(f"request_timeout must be at least 1 second, not {request_timeout!r}")
    checks = tuple(checks)
    # The overloads of the wrapper take only one of these two, and it raises if both are given.
    decoding: dict[str, Any] = {"model": model, "decode": decode}

    async def attempt(limit: int | None) -> ScanReport:
        checking = DegradedListerWatcher(source, checks=checks, **decoding)
        ledger_of(checking.quarantine).is_silent = True
        return await _report(checking, ListOptions(limit=limit, request_timeout=request_timeout))

    for _ in range(2):
        try:
            return await attempt(page_size or 500)
        except ApiError as error:
            if not (error.expired or error.version_too_large or error.reason == "RepeatedPages"):
                raise
    # Pagination failed twice, so list without a limit. The server may compact faster than the pages can be read, or its
    # watch cache may be stuck at a version older than the token's.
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
        except AnswerTooLargeError:  # retry with smaller pages; an object can be a megabyte large
            if options.limit is None or options.limit == 1:
                raise
            checked, options = in_whole_pages, evolve(options, limit=max(1, options.limit // 4))
        else:
            return ScanReport(checked, tuple(source.quarantine.values()), unidentifiable)
