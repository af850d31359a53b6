"""What the reflector reports in health, logs and metrics."""

import logging
from typing import Any

import pytest

from informer._cache.failure_log import describe
from informer._core.errors import AnswerTooLargeError, ApiError, StreamBrokenError
from informer._core.resource import Resource
from informer._listerwatcher.protocol import Bookmark
from tests.cache.reflecting import (
    EXPIRED,
    FOREVER,
    START,
    Source,
    item,
    page,
    running,
)
from tests.support import WIDGETS

SECRETS = Resource("", "v1", "secrets", kind="Secret")
HEALTHY_WATCHES = [[20, Bookmark("11"), ...]] * 40


async def test_outage_is_logged_at_once_and_then_rarely(caplog: pytest.LogCaptureFixture) -> None:
    """When requests keep failing, the reflector should log the first failure, an occasional reminder and the recovery.
    The first failure of a later outage should again be logged at once.
    """
    no = ApiError("watch widgets: no", status=503, reason="ServiceUnavailable")
    source = Source([START, *[no] * 12, [40, no], *HEALTHY_WATCHES])
    with caplog.at_level(logging.INFO, logger="informer"):
        async with running(source) as one:
            await one.until(1000)
            assert one.connection.failures == 0
    words = [(record.levelname, record.getMessage()) for record in caplog.records]
    assert [level for level, _ in words] == ["WARNING"] * 5, "its end is as loud as the outage"
    assert words[0][1].startswith(
        "widgets.v1.example.test: 503 ServiceUnavailable: watch widgets: no (failure 1 in a row; next"
    )
    assert "failure 10 in a row" in words[1][1]
    assert words[2][1] == "widgets.v1.example.test: the server answers again after 12 failures"
    assert "failure 1 in a row" in words[3][1]
    assert words[4][1] == "widgets.v1.example.test: the server answers again after 1 failure"
    assert all(record.exc_info is None for record in caplog.records)


DOWN = ApiError("watch widgets: the connection broke", reason="ConnectionError")
DENIED = ApiError("watch widgets: no", status=403, reason="Forbidden")
AILING = ApiError("watch widgets: no", status=503, reason="ServiceUnavailable")


@pytest.mark.parametrize(
    ("errors", "said"),
    [
        ([DOWN] * 3 + [DENIED] * 5, [1, 4]),
        ([DOWN, AILING, DOWN, DOWN], [1, 2, 3]),
        ([DOWN, ApiError("another text", reason="ConnectionError"), OSError("x"), OSError("y")], [1, 3]),
        ([DENIED, ApiError("no", status=403, reason="Other")], [1, 2]),
        ([DOWN, DENIED] * 13, [1, 2, 3, 4, 10, 11, 12, 13, 20, 21, 22, 23]),
        ([DOWN, DENIED] * 4 + [AILING] * 2, [1, 2, 3, 4, 9, 10]),
    ],
    ids=["another cause", "a blip", "other texts", "other reasons", "two take turns", "a third beside two"],
)
async def test_new_cause_of_an_outage_is_logged_at_once(
    errors: list[Exception], said: list[int], caplog: pytest.LogCaptureFixture
) -> None:
    """When the error changes during an outage, for example from a connection error to 403, the reflector should log the
    new error at once, but rate-limit those lines if two errors keep alternating.
    """
    async with running(Source([START, *errors, *HEALTHY_WATCHES])) as one:
        await one.until(10_000)
    assert [record.failures for record in caplog.records] == [*said, len(errors)]
    assert "answers again" in caplog.records[-1].getMessage()


@pytest.mark.parametrize("resource", [WIDGETS, SECRETS])
async def test_custom_source_error_is_logged_with_its_traceback(
    resource: Resource, caplog: pytest.LogCaptureFixture
) -> None:
    """When a custom ListerWatcher raises an exception such as ValueError, the reflector should log it with its
    traceback. For Secrets, it should log only the exception's type.
    """
    async with running(Source([ValueError("bad value hunter2")], resource=resource)) as one:
        await one.until(1)
    (record,) = caplog.records
    assert ("hunter2" in caplog.text) is (resource is WIDGETS)
    assert (record.exc_info is not None) is (resource is WIDGETS)
    assert "ValueError" in record.getMessage()


@pytest.mark.parametrize(
    ("error", "resource", "text"),
    [
        (ApiError("no", status=403, reason="Forbidden"), WIDGETS, "403 Forbidden: no"),
        (ApiError("no", status=403, reason="Forbidden"), SECRETS, "403 Forbidden: no"),
        (ValueError("a\nb"), WIDGETS, "ValueError: a b"),
        (ValueError("a\nb"), SECRETS, "ValueError"),
        (TimeoutError(), WIDGETS, "TimeoutError"),
    ],
)
def test_error_description_is_one_line_without_secrets(error: Exception, resource: Resource, text: str) -> None:
    """When a list or watch error is formatted for the log, it should fit on one line. If the watched resource is
    Secrets, non-API errors should show only their type, because the message might quote secret data.
    """
    assert describe(error, resource) == text
    assert len(describe(ValueError("x" * 10_000), resource)) < 1100


async def test_oversized_response_switches_to_pagination() -> None:
    """When the response to a LIST with resourceVersion "0" exceeds the client's size limit, the reflector should at
    once retry without a resource version, so that the server paginates. Later relists should do the same.
    """
    too_large = AnswerTooLargeError("too large", reason="AnswerTooLarge")
    answers = [
        too_large,
        page("10", "a", token="t"),
        page("10", "b"),
        StreamBrokenError("x"),
        page("20", "a", token="u"),
        page("20"),
    ]
    async with running(Source(answers), consistent_first_list=False) as one:
        await one.until(200)
        lists = [(time, text) for time, text in one.source.calls if not text.startswith("WATCH")]
        assert [text for _, text in lists] == [
            "LIST '0' 500",
            "LIST '' 500",
            "PAGE t 500 -",
            "LIST '' 500",
            "PAGE u 500 -",
        ]
        assert lists[1][0] == 0


async def test_oversized_pages_reduce_the_page_size() -> None:
    """When a LIST page is too large for the client, the reflector should retry with a smaller `limit` until a page
    fits, and keep that `limit` for later relists.
    """
    too_large = AnswerTooLargeError("too large", reason="AnswerTooLarge")
    answers = [
        too_large,
        too_large,
        page("10", "a", token="t"),
        page("10", "b"),
        StreamBrokenError("x"),
        page("20"),
    ]
    async with running(Source(answers)) as one:
        await one.until(200)
        lists = [text for _, text in one.source.calls if not text.startswith("WATCH")]
    assert lists == ["LIST '' 500", "LIST '' 125", "LIST '' 31", "PAGE t 31 -", "LIST '' 31"]


@pytest.mark.parametrize("bug", [AttributeError("x"), TypeError("x"), NameError("x")], ids=repr)
@pytest.mark.parametrize("before", [[], [START]], ids=["list", "watch"])
async def test_programming_error_in_a_source_stops_the_reflector(bug: Exception, before: list[Any]) -> None:
    """When a ListerWatcher raises AttributeError, TypeError or NameError, the reflector should stop with that
    exception, because retries would hide the bug.
    """
    with pytest.raises(type(bug)) as caught:
        async with running(Source([*before, bug])) as one:
            await one.until(100)
    assert caught.value is bug


async def test_health_tracks_contact_and_consecutive_failures() -> None:
    """When two LISTs fail and the third succeeds, the reflector's health status should count two failures and then go
    back to zero. It should also show how long the server has been silent.
    """
    no = ApiError("no", status=503)
    async with running(Source([no, no, 5, START, [10, Bookmark("11"), 50, no, FOREVER]])) as one:
        await one.until(0.5)
        assert (one.connection.failures, one.connection.failing, one.connection.last_error) == (1, True, no)
        await one.until(2.5)
        assert one.connection.failures == 2
        await one.until(8)
        assert (one.connection.failures, one.connection.failing) == (0, False)
        await one.until(30)
        assert one.connection.silence == pytest.approx(30 - 17.4)
        await one.until(68)
        assert (one.connection.failures, one.connection.failing) == (1, True)


async def test_requests_are_counted_by_verb_and_outcome() -> None:
    """When a LIST or WATCH ends, the reflector should count it in the request metric by verb and outcome, such as
    ("list", "503") or ("watch", "ok").
    """
    answers = [
        ApiError("no", status=503),
        TimeoutError(),
        START,
        [item("b", "11")],
        ApiError("x", reason="ConnectionError"),
        ValueError("x"),
        [],
        EXPIRED,
        page("20"),
    ]
    async with running(Source(answers)) as one:
        await one.until(200)
        assert one.counter.requests == [
            ("list", "503"),
            ("list", "timeout"),
            ("list", "ok"),
            ("watch", "ok"),
            ("watch", "ConnectionError"),
            ("watch", "error"),
            ("watch", "ShortWatch"),
            ("watch", "410"),
            ("list", "ok"),
        ]
