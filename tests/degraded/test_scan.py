import pytest

from informer import checks
from informer._core.errors import AnswerTooLargeError, ApiError
from informer._degraded import DegradedListerWatcher, ScanReport, scan
from informer._listerwatcher.protocol import Page
from informer.testing import FakeListerWatcher
from tests.degraded.support import WIDGETS, Scripted, bad, widget

CHECKS = [checks.duration("spec.drainTimeout")]
EXPIRED = ApiError("too old", status=410, reason="Expired")


async def test_scan_validates_every_page_without_logging(caplog):
    """When `scan`, the one-off search for invalid objects, finds some on several LIST pages, it should return them all
    in its report, and log nothing.
    """
    source = Scripted(Page([widget("a"), bad("b")], "1", "t1", 1), Page([bad("c")], "1", "", 2))
    report = await scan(source, checks=iter(CHECKS))
    assert (report.checked, [entry.key for entry in report.bad], report.unidentifiable) == (
        3,
        ["team-a/b", "team-a/c"],
        3,
    )
    assert report.bad[0].fix_commands()
    assert report.bad[0].to_dict()["spec"] == {"drainTimeout": "1"}
    assert not caplog.records


async def test_scan_reports_objects_that_decode_rejects():
    """When the caller's `decode` function raises an exception for an object, `scan` should report that object as
    invalid.
    """
    report = await scan(Scripted([widget("a", spec={"n": 1}), widget("b")]), decode=lambda obj: obj["spec"]["n"])
    assert [entry.key for entry in report.bad] == ["team-a/b"]


async def test_scan_of_no_objects_gives_an_empty_report():
    """When a LIST returns no objects, `scan` should return an empty report."""
    assert await scan(Scripted([])) == ScanReport(0, (), 0)


@pytest.mark.parametrize("error", [EXPIRED, ApiError("Too large resource version: 2, current: 1", status=504)])
async def test_rejected_continue_token_restarts_the_scan(error):
    """When the server rejects a continue token, `scan` should restart the LIST, and after a second rejection list
    without pagination. The report should count only the objects of the last attempt.
    """
    source = Scripted(
        Page([bad("gone")], "1", "t1"), error, Page([bad("b")], "2", "t1"), error, [bad("b"), widget("c")]
    )
    report = await scan(source, checks=CHECKS)
    assert (report.checked, [entry.key for entry in report.bad]) == (2, ["team-a/b"])
    assert [(call.limit, call.continue_token) for call in source.calls] == [
        (500, ""),
        (500, "t1"),
        (500, ""),
        (500, "t1"),
        (None, ""),
    ]


@pytest.mark.parametrize("error", [ApiError("no", status=403), OSError("reset")])
async def test_scan_raises_the_error_of_a_failed_list(error):
    """When `scan` lists a resource to find invalid objects and gets a 403 or a connection error, it should raise that
    error.
    """
    with pytest.raises(type(error)):
        await scan(Scripted(error), checks=CHECKS)


async def test_oversized_page_is_retried_with_a_smaller_limit():
    """When one page of a paginated LIST is too large, `scan` should request that page again with a smaller limit and
    the same continue token.
    """
    too_large = AnswerTooLargeError("too large", reason="AnswerTooLarge")
    source = Scripted(Page([widget("a")], "1", "t1"), too_large, too_large, Page([bad("b")], "1", ""))
    assert (await scan(source, checks=CHECKS)).checked == 2
    assert [(options.limit, options.continue_token) for options in source.calls] == [
        (500, ""),
        (500, "t1"),
        (125, "t1"),
        (31, "t1"),
    ]


async def test_scan_gives_up_after_three_410_responses():
    """When `scan`, which lists a resource to find invalid objects, gets 410 Gone three times in a row, it should stop
    retrying and raise the ApiError.
    """
    with pytest.raises(ApiError, match="410"):
        await scan(Scripted(EXPIRED, EXPIRED, EXPIRED), checks=CHECKS)


async def test_scan_rejects_a_lister_watcher_that_already_validates_objects():
    """When `scan` is asked to validate objects from a ListerWatcher that does its own validation, it should raise
    TypeError, because every object would be checked twice.
    """
    with pytest.raises(TypeError, match="pass all checks to a single one"):
        await scan(DegradedListerWatcher(Scripted([]), checks=CHECKS), checks=CHECKS)


async def test_scan_lists_in_pages_of_500():
    """When a resource has 1,100 objects, `scan` should fetch them in three LIST requests and validate them all."""
    fake = FakeListerWatcher(WIDGETS)
    for n in range(1100):
        fake.create(f"w{n}", {"drainTimeout": "1" if n % 100 == 0 else "1m"})
    report = await scan(fake, checks=CHECKS)
    assert (report.checked, len(report.bad), fake.count("list")) == (1100, 11, 3)


async def test_repeated_pages_fall_back_to_an_unpaginated_list():
    """When the server keeps returning the same page and continue token, `scan` should fall back to an unpaginated LIST.
    If the server still repeats the page, `scan` should raise ApiError.
    """
    page = Page([widget("a")], "1", "t1")
    assert (await scan(Scripted(*[page] * 4, [widget("a"), widget("b")]))).checked == 2
    with pytest.raises(ApiError, match="repeats itself"):
        await scan(Scripted(*[page] * 6))


@pytest.mark.parametrize("seconds", [0, float("nan")])
async def test_invalid_request_timeout_is_rejected(seconds):
    """When `scan`, which lists a resource to find invalid objects, is given a `request_timeout` of 0 or NaN, it should
    raise ValueError.
    """
    with pytest.raises(ValueError, match="request_timeout"):
        await scan(Scripted([]), request_timeout=seconds)
