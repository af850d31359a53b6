"""`informer._cache.reflector_state`: the table of list, watch and relist, row by row."""

import logging
from collections.abc import Callable

import pytest

from informer._cache.list_schedule import UNCONFIRMED_SECONDS
from informer._cache.reflector_state import (
    FAILED_WATCHES,
    Phase,
    ReflectorState,
    WatchRecord,
)
from informer._cache.streaming_lists import StreamingLists
from informer._core.errors import ApiError, ItemTooLargeError, StreamBrokenError
from informer._core.versions import is_decimal, is_older
from informer._listerwatcher.protocol import ListOptions

EXPIRED = ApiError("too old", status=410, reason="Expired")
EXPIRED_IN_STREAM = ApiError("too old", reason="Gone")
TOO_LARGE = ApiError("x", status=504, reason="Timeout", causes=[{"reason": "ResourceVersionTooLarge"}])
GONE_KIND = ApiError("the server could not find the requested resource", status=404, reason="NotFound")
UNAVAILABLE = ApiError("x", status=503)
BROKEN = ApiError("reset", reason="ConnectionError")
LOST = StreamBrokenError("x", reason="UnreadableEvent")
NOT_OLDER = ListOptions(resource_version="40", limit=None)
LATEST = ListOptions(resource_version="", limit=500)


def new(name: str = "x", *, streaming: bool = False) -> ReflectorState:
    return ReflectorState(name, StreamingLists(enabled=streaming))


def synced(version: str = "40", *, streaming: bool = False) -> ReflectorState:
    state = new("widgets.v1.example.test", streaming=streaming)
    state.on_list(version, 0.0)
    return state


def watched(
    state: ReflectorState,
    lived: float,
    *,
    heard: bool = False,
    late: bool = False,
    version: str = "",
    error: Exception | None = None,
    at: float = 0.0,
) -> Phase:
    """Let a watch be open for so long, and return what follows. `late`: it brought something after its first second."""
    watch = WatchRecord(
        state.version, at, heard=heard or late, confirmed_at=at + lived if late else None, clean=error is None
    )
    state.advance(version)
    state.on_watch_end(watch, at + lived)
    if error is not None:
        state.on_error(Phase.WATCH, error, at + lived)
    return state.next_phase(at + lived)


# ---------------------------------------------------------------------- what a LIST asks for


def _paged(state: ReflectorState) -> None:
    state.on_page(more=True)
    state.on_list("40", 0)


def _lists_fail(state: ReflectorState, times: int) -> None:
    for _ in range(times):
        state.on_error(Phase.LIST, UNAVAILABLE, 0)


def _pages_fail(state: ReflectorState, times: int) -> None:
    for _ in range(times):
        state.on_page(more=True)
        state.on_error(Phase.LIST, UNAVAILABLE, 0)


@pytest.mark.parametrize(
    ("lead_up", "expected"),
    [
        (lambda s: None, ListOptions(resource_version="0", limit=500)),
        (lambda s: s.on_list("40", 0), NOT_OLDER),
        (lambda s: (s.on_list("40", 0), s.advance("abc-7")), ListOptions(resource_version="abc-7", limit=None)),
        (_paged, LATEST),
        (lambda s: (s.on_list("40", 0), s.on_error(Phase.WATCH, EXPIRED, 0)), LATEST),
        (lambda s: (s.on_list("40", 0), s.on_error(Phase.LIST, TOO_LARGE, 0)), LATEST),
        (lambda s: (s.on_list("40", 0), s.on_error(Phase.WATCH, GONE_KIND, 0)), LATEST),
        # Before the first sync `0` may be expired as well.
        (lambda s: s.on_error(Phase.LIST, EXPIRED, 0), LATEST),
        (lambda s: s.on_error(Phase.LIST, GONE_KIND, 0), LATEST),
        (lambda s: (s.on_error(Phase.LIST, EXPIRED, 0), s.on_list("40", 0)), NOT_OLDER),
        (lambda s: (s.on_list("40", 0), s.request_list(1)), LATEST),
        # No form of a LIST is tried for ever.
        (lambda s: _lists_fail(s, 2), ListOptions(resource_version="0", limit=500)),
        (lambda s: _lists_fail(s, 3), LATEST),
        (lambda s: _lists_fail(s, 4), ListOptions(resource_version="0", limit=500)),
        (lambda s: _pages_fail(s, 1), LATEST),
        (lambda s: _pages_fail(s, 2), ListOptions(resource_version="", limit=None)),
        (lambda s: (_pages_fail(s, 2), _lists_fail(s, 2)), LATEST),
    ],
)
@pytest.mark.parametrize("consistent", [True, False])
def test_relist_never_requests_data_older_than_the_cache(
    lead_up: Callable[[ReflectorState], object], expected: ListOptions, *, consistent: bool
) -> None:
    """When the reflector relists, it should ask for its last seen resourceVersion or for the latest state, so that the
    cache never goes back in time. Only the initial LIST may use `resourceVersion="0"`.
    """
    state = ReflectorState("x", StreamingLists(enabled=False), consistent_first_list=consistent)
    lead_up(state)
    if consistent and expected.resource_version == "0":
        expected = ListOptions(resource_version="", limit=expected.limit)
    assert state.list_options() == expected


def test_empty_version_keeps_the_previous_one() -> None:
    """When an event, a bookmark or a list has an empty resource version, the reflector should keep the last resource
    version that it saw. It should accept any non-empty value, even a lower number or "abc-7".
    """
    state = synced("40")
    for version, after in [("", "40"), ("39", "39"), ("abc-7", "abc-7"), ("", "abc-7"), ("0", "0")]:
        state.advance(version)
        assert state.version == after
    state.on_list("", 0)
    assert state.version == "0"
    state.on_bookmark("")
    assert state.version == "0"


# ---------------------------------------------------------------------- refusals

REFUSALS = [
    # (what was refused, how, what comes next, is there a delay, does the version stay)
    *[
        (Phase.WATCH, ApiError("x", status=status), Phase.WATCH, True, True)
        for status in (0, 401, 403, 405, 429, 500, 502, 503, 504)
    ],
    (Phase.WATCH, ApiError("x", status=504, reason="Timeout"), Phase.WATCH, True, True),
    (Phase.WATCH, OSError("refused"), Phase.WATCH, True, True),
    (Phase.WATCH, TimeoutError(), Phase.WATCH, True, True),
    (Phase.WATCH, ValueError("a strict decoder"), Phase.WATCH, True, True),
    (Phase.WATCH, ApiError("x", status=500, reason="StorageReadError"), Phase.LIST, True, True),
    (Phase.WATCH, EXPIRED, Phase.LIST, False, False),
    (Phase.WATCH, EXPIRED_IN_STREAM, Phase.LIST, False, False),
    (Phase.WATCH, TOO_LARGE, Phase.LIST, False, False),
    (Phase.WATCH, GONE_KIND, Phase.LIST, True, False),
    (Phase.WATCH, StreamBrokenError("x"), Phase.LIST, True, True),
    # The event cannot be skipped unseen.
    (Phase.WATCH, ItemTooLargeError("x"), Phase.LIST, True, True),
    # A version that is not even understood.
    (Phase.WATCH, ApiError("x", status=400), Phase.LIST, True, False),
    (Phase.WATCH, ApiError("x", status=422), Phase.LIST, True, False),
    # The version is still good, so that a watch may help where a LIST does not.
    *[
        (Phase.LIST, ApiError("x", status=status), Phase.WATCH, True, True)
        for status in (0, 400, 401, 403, 422, 429, 500, 503, 504)
    ],
    (Phase.LIST, ItemTooLargeError("x"), Phase.WATCH, True, True),
    (Phase.LIST, OSError("refused"), Phase.WATCH, True, True),
    (Phase.LIST, EXPIRED, Phase.LIST, False, False),
    (Phase.LIST, TOO_LARGE, Phase.LIST, False, False),
    (Phase.LIST, GONE_KIND, Phase.LIST, True, False),
    (Phase.CHECK_VERSION, UNAVAILABLE, Phase.WATCH, True, True),
    (Phase.CHECK_VERSION, ApiError("x", status=403), Phase.WATCH, True, True),
    (Phase.CHECK_VERSION, GONE_KIND, Phase.LIST, True, False),
]


@pytest.mark.parametrize(("phase", "error", "after", "delayed", "kept"), REFUSALS)
def test_kind_of_error_decides_between_watching_again_and_relisting(
    phase: Phase, error: Exception, after: Phase, delayed: bool, kept: bool
) -> None:
    """When a request fails, the reflector should relist only if watching from its last resource version cannot work.
    For example, a watch that gets 503 is retried after a backoff, whereas a 410 discards the resource version and
    causes an immediate relist.
    """
    state = synced("40")
    assert state.on_error(phase, error, 0) is not delayed
    assert state.next_phase(0) is after
    assert state.version == ("40" if kept else "")
    assert state.synced
    assert state.require_latest is not kept


@pytest.mark.parametrize("error", [UNAVAILABLE, OSError("refused")])
def test_failed_first_list_is_always_retried(error: Exception) -> None:
    """When the first LIST fails 100 times, `ReflectorState` should retry it with backoff each time, because there is no
    resource version to watch from.
    """
    state = new("x")
    for _ in range(100):
        assert not state.on_error(Phase.LIST, error, 0)
        assert state.next_phase(0) is Phase.LIST


@pytest.mark.parametrize(
    ("error", "after", "delayed"),
    [
        *[(ApiError("x", status=status), Phase.LIST, False) for status in (400, 405, 422)],
        *[(ApiError("x", status=status), Phase.STREAM, True) for status in (0, 401, 429, 503, 504)],
        # Who may list but not watch must not be shut out, nor a server that trips over it or does not know it.
        *[(ApiError("x", status=status), Phase.LIST, True) for status in (403, 404, 500, 501)],
        (OSError("refused"), Phase.STREAM, True),
        (EXPIRED, Phase.STREAM, False),
        (TOO_LARGE, Phase.STREAM, False),
        (StreamBrokenError("x"), Phase.STREAM, True),
    ],
)
def test_rejected_streaming_list_falls_back_to_a_list(error: Exception, after: Phase, delayed: bool) -> None:
    """When a streaming list gets a status such as 400 or 403, `ReflectorState` should fall back to an ordinary LIST.
    After a transient error such as 429 or 503, it should first try the streaming list up to three times.
    """
    state = new("x", streaming=True)
    assert state.next_phase(0) is Phase.STREAM
    assert state.on_error(Phase.STREAM, error, 0) is not delayed
    assert state.next_phase(0) is after
    state.on_error(Phase.STREAM, error, 0)
    state.on_error(Phase.STREAM, error, 0)
    assert state.next_phase(0) is Phase.LIST
    # When a LIST works, it is remembered; when not, the server was away.
    state.on_error(Phase.LIST, error, 0)
    assert state.next_phase(0) is Phase.STREAM
    for _ in range(3):
        state.on_error(Phase.STREAM, error, 0)
    state.on_list("40", 0)
    is_outage = isinstance(error, OSError) or (isinstance(error, ApiError) and error.status in {429, 503})
    assert state.streams.enabled is is_outage


@pytest.mark.parametrize(
    ("error", "after"),
    [
        (BROKEN, Phase.STREAM),
        (ConnectionRefusedError(), Phase.STREAM),
        (ApiError("x", status=502), Phase.STREAM),
        (ApiError("x", reason="Timeout"), Phase.LIST),
        (TimeoutError(), Phase.LIST),
        (ValueError(), Phase.LIST),
    ],
)
def test_streaming_is_tried_again_after_an_outage_forced_a_plain_list(error: Exception, after: Phase) -> None:
    """When 502s or refused connections have made the reflector fall back from streaming lists (WatchList) to a plain
    LIST, it should try streaming again at the next relist.
    """
    state = new(streaming=True)
    for _ in range(3):
        assert state.next_phase(0) is Phase.STREAM
        state.on_error(Phase.STREAM, error, 0)
    assert state.next_phase(0) is Phase.LIST
    state.on_list("40", 0)
    state.request_list(1)
    assert state.next_phase(0) is after


def test_reflector_tries_a_watch_again_after_a_failed_relist() -> None:
    """When watches keep failing and a relist fails too, the reflector should try another watch before it lists again,
    instead of retrying only the LIST.
    """
    state = synced()
    for phase in (Phase.WATCH, Phase.WATCH, Phase.LIST):
        state.on_error(phase, UNAVAILABLE, 0)
    assert state.next_phase(UNCONFIRMED_SECONDS) is Phase.WATCH
    state.on_error(Phase.WATCH, UNAVAILABLE, UNCONFIRMED_SECONDS)
    assert state.next_phase(UNCONFIRMED_SECONDS) is Phase.LIST


@pytest.mark.parametrize(("between", "at_once"), [(BROKEN, True), (UNAVAILABLE, True), (LOST, False)])
def test_second_410_needs_no_backoff_if_an_outage_came_in_between(between: Exception, at_once: bool) -> None:
    """When two watches get 410 Gone with a server outage in between, the reflector should relist without backoff after
    the second. The outage explains why the resourceVersion expired again.
    """
    state = synced()
    state.on_error(Phase.WATCH, EXPIRED, 0)
    state.on_list("50", 0)
    state.on_error(Phase.WATCH, between, 0)
    assert state.on_error(Phase.WATCH, EXPIRED, 0) is at_once


def test_repeated_410_backs_off_before_the_relist() -> None:
    """When a second 410 arrives before any watch has run healthily, `ReflectorState` should back off before it relists,
    instead of relisting at once as after the first 410.
    """
    state = synced()
    assert state.on_error(Phase.WATCH, EXPIRED, 0)
    state.on_list("50", 0)
    assert not state.on_error(Phase.WATCH, EXPIRED, 0)
    assert not state.on_error(Phase.LIST, TOO_LARGE, 0)
    state.on_list("60", 0)
    state.on_healthy()
    assert state.on_error(Phase.WATCH, EXPIRED_IN_STREAM, 0)


@pytest.mark.parametrize("status", [400, 422])
def test_watches_rejected_as_malformed_cause_one_relist_in_ten_minutes(status: int) -> None:
    """When every watch is rejected with 400 or 422, the reflector should relist once, in case its resource version was
    the cause. For the next ten minutes, it should retry only the watch.
    """
    state = synced()
    refusal = ApiError("x", status=status)
    state.on_error(Phase.WATCH, refusal, 0)
    assert state.next_phase(0) is Phase.LIST
    state.on_list("50", 0)
    for _ in range(10):
        state.on_error(Phase.WATCH, refusal, 0)
        assert state.next_phase(0) is Phase.WATCH
    assert state.next_phase(UNCONFIRMED_SECONDS) is Phase.LIST
    state.on_list("60", UNCONFIRMED_SECONDS)
    state.on_healthy()
    state.on_error(Phase.WATCH, refusal, UNCONFIRMED_SECONDS)
    assert state.version == ""


# ---------------------------------------------------------------------- watches that fail


@pytest.mark.parametrize(
    "error", [BROKEN, ApiError("a code of tomorrow", status=799), ValueError("junk"), UNAVAILABLE], ids=repr
)
@pytest.mark.parametrize("lived", [0.0, 60.0])
def test_third_failed_watch_causes_a_list(error: Exception, lived: float) -> None:
    """When three watches in a row fail without making progress, the reflector should relist. If two such relists do not
    help, it should wait ten minutes before relisting again.
    """
    state = synced()
    for latest in (False, True):
        phases = [watched(state, lived, error=error) for _ in range(FAILED_WATCHES)]
        assert phases == [Phase.WATCH, Phase.WATCH, Phase.LIST]
        assert state.list_options() == (LATEST if latest else NOT_OLDER)
        state.on_list("40", 0)
    assert [watched(state, lived, error=error) for _ in range(20)] == [Phase.WATCH] * 20
    assert state.next_phase(UNCONFIRMED_SECONDS) is Phase.LIST


def test_watch_is_retried_if_the_list_fails_too() -> None:
    """When three failed watches trigger a relist and that LIST fails too, `ReflectorState` should go back to trying a
    watch.
    """
    state = synced()
    for _ in range(FAILED_WATCHES):
        watched(state, 0.0, error=BROKEN)
    state.on_error(Phase.LIST, UNAVAILABLE, 0)
    assert state.next_phase(0) is Phase.WATCH


@pytest.mark.parametrize("progress", ["moved", "late", "clean"])
def test_working_watch_resets_the_count_of_failed_watches(progress: str) -> None:
    """When two watches break and the next one works, the reflector should reset its count of broken watches. It should
    then take three more in a row, not one, to cause a relist.
    """
    state = synced()
    for _ in range(2):
        watched(state, 60.0, error=BROKEN)
    match progress:
        case "moved":
            watched(state, 0.0, heard=True, version="41", error=BROKEN)
        case "late":
            watched(state, 60.0, late=True, error=BROKEN)
        case "clean":
            watched(state, 1.0)
    assert [watched(state, 60.0, error=BROKEN) for _ in range(3)] == [Phase.WATCH, Phase.WATCH, Phase.LIST]


@pytest.mark.parametrize(
    ("errors", "after"),
    [
        ([UNAVAILABLE], Phase.WATCH),
        ([UNAVAILABLE] * 2, Phase.LIST),
        ([ApiError("x", status=403), ApiError("x", status=405)], Phase.LIST),
        # A LIST has the same credentials.
        ([ApiError("x", status=401)] * 50, Phase.WATCH),
    ],
    ids=["one", "two", "no permission", "no credentials"],
)
def test_failing_watches_cause_a_list_every_ten_minutes(errors: list[Exception], after: Phase) -> None:
    """When two or more watches have failed and no request succeeds, the reflector should try a LIST every ten minutes.
    Watches that fail with 401 should cause no LIST, because it would use the same credentials.
    """
    state = synced()
    for error in errors:
        state.on_error(Phase.WATCH, error, 0)
    assert state.next_phase(UNCONFIRMED_SECONDS - 1) is Phase.WATCH
    assert state.next_phase(UNCONFIRMED_SECONDS) is after
    if after is Phase.LIST:
        assert state.list_options() == NOT_OLDER
        state.on_error(Phase.LIST, UNAVAILABLE, UNCONFIRMED_SECONDS)
        assert state.next_phase(2 * UNCONFIRMED_SECONDS - 1) is Phase.WATCH
        state.on_error(Phase.WATCH, UNAVAILABLE, 2 * UNCONFIRMED_SECONDS - 1)
        assert state.next_phase(2 * UNCONFIRMED_SECONDS - 1) is Phase.WATCH
        assert state.next_phase(2 * UNCONFIRMED_SECONDS) is Phase.LIST
        state.on_list("41", 2 * UNCONFIRMED_SECONDS)
        assert state.next_phase(9 * UNCONFIRMED_SECONDS) is Phase.WATCH


def test_watches_that_keep_ending_within_a_second_cause_a_relist() -> None:
    """When watches keep ending within a second, the reflector should relist after ten minutes, even if they delivered
    events. Such short watches may only be replaying old events, so the cache could be stale.
    """
    for versions in ("", "41", ""), ("41", "42", "43"):
        state = synced()
        for version in versions:
            assert watched(state, 0.5, heard=True, version=version) is Phase.WATCH
        assert state.next_phase(UNCONFIRMED_SECONDS) is Phase.LIST


def test_unreadable_event_causes_a_list() -> None:
    """When a watch fails on an event that cannot be parsed, the reflector should relist, because resuming the watch
    would only deliver the same event again.
    """
    state = synced()
    assert watched(state, 0.0, heard=True, error=LOST) is Phase.LIST
    assert state.list_options() == NOT_OLDER
    state.on_list("40", 0)
    assert watched(state, 0.0, heard=True, error=LOST) is Phase.LIST
    assert state.list_options() == LATEST
    state.on_list("41", 0)
    assert watched(state, 0.0, heard=True, error=LOST) is Phase.LIST
    assert state.list_options() == ListOptions(resource_version="41", limit=None)
    # After three LISTs that fail, a watch is worth another attempt.
    for after in (Phase.LIST, Phase.LIST, Phase.WATCH):
        state.on_error(Phase.LIST, UNAVAILABLE, 0)
        assert state.next_phase(0) is after


def test_watch_resumes_after_a_relist_succeeds_or_runs_out_of_attempts() -> None:
    """When a synced reflector is asked to relist with at most two attempts, it should go back to watching afterwards,
    even if both attempts fail. Its old resourceVersion is still usable.
    """
    state = synced()
    state.request_list(2)
    assert (state.next_phase(0), state.list_options()) == (Phase.LIST, LATEST)
    state.on_error(Phase.LIST, UNAVAILABLE, 0)
    assert state.next_phase(0) is Phase.LIST
    state.on_error(Phase.LIST, UNAVAILABLE, 0)
    assert state.next_phase(0) is Phase.WATCH
    state.request_list(2)
    state.on_list("41", 0)
    assert state.next_phase(0) is Phase.WATCH


# ---------------------------------------------------------------------- silence


@pytest.mark.parametrize(
    ("bookmarks_before", "watches", "after"),
    [
        pytest.param(True, [(300, False)], Phase.CHECK_VERSION, id="a whole life"),
        pytest.param(True, [(300, True)], Phase.WATCH, id="something came"),
        pytest.param(True, [(60, False)], Phase.WATCH, id="cut early"),
        pytest.param(True, [(60, False)] * 5, Phase.CHECK_VERSION, id="cut early again and again"),
        pytest.param(True, [(60, False)] * 4 + [(10, True), (60, False)], Phase.WATCH, id="something came in between"),
        pytest.param(False, [(300, False)], Phase.WATCH, id="1.20 sends no bookmark while nothing changes"),
    ],
)
@pytest.mark.parametrize("error", [None, BROKEN])
def test_silent_watches_cause_a_version_check(
    bookmarks_before: bool, watches: list[tuple[float, bool]], after: Phase, error: Exception | None
) -> None:
    """When a server that used to send bookmarks is silent for five minutes, the reflector should check the server's
    resourceVersion. An etcd restore can move that version backwards, which leaves watches silent.

    This holds whether the watches end normally or a proxy breaks them.
    """
    state = synced()
    if bookmarks_before:
        state.on_bookmark("41")
    for lived, late in watches:
        last = watched(state, lived, late=late, error=error)
        if last is Phase.LIST:  # three broken watches cause a LIST, which would make the version check unnecessary
            state.on_error(Phase.LIST, UNAVAILABLE, 0)
    assert last is after
    state.on_version("41", 0)
    assert state.next_phase(0) is Phase.WATCH


@pytest.mark.parametrize(
    ("ours", "theirs", "restored"),
    [
        ("1000", "999", True),
        ("999", "1000", False),
        ("1000", "1000", False),
        ("1000", "abc", False),
        ("abc", "999", False),
        ("1000", "", False),
        ("1000", "0999", False),
        ("1000", "-5", False),
    ],
)
def test_lower_server_version_causes_a_relist(ours: str, theirs: str, restored: bool) -> None:
    """When the server's resourceVersion is lower than the cache's, the reflector should assume that etcd was restored
    from a backup, and relist.
    """
    state = synced(ours)
    state.on_version(theirs, 0)
    assert state.next_phase(0) is (Phase.LIST if restored else Phase.WATCH)
    if restored:
        assert state.list_options() == LATEST
    else:
        assert state.version == ours


# ---------------------------------------------------------------------- streaming lists


def test_two_unfinished_streams_disable_streaming(caplog: pytest.LogCaptureFixture) -> None:
    """When two streaming lists break before their initial-events-end bookmark and an ordinary LIST then works,
    `ReflectorState` should stop using streaming lists, and log one warning.
    """
    state = new("widgets", streaming=True)
    for after in (Phase.STREAM, Phase.LIST):
        state.streams.on_opened()
        state.on_error(Phase.STREAM, BROKEN, 0)
        assert state.next_phase(0) is after
    state.on_list("5", 0)
    state.on_list("6", 0)
    assert not state.streams.enabled
    assert [record.levelno for record in caplog.records] == [logging.WARNING]
    assert "widgets: two streams ended before their list was complete" in caplog.text


def test_complete_stream_resets_the_count_of_unfinished_ones() -> None:
    """When one streaming list breaks, the next completes, and a third breaks, `ReflectorState` should keep using
    streaming lists, because the two failures were not consecutive.
    """
    state = new("widgets", streaming=True)
    state.streams.on_opened()
    state.on_error(Phase.STREAM, BROKEN, 0)
    state.streams.on_opened()
    state.on_list("5", 0)
    state.on_error(Phase.WATCH, EXPIRED, 0)
    state.streams.on_opened()
    state.on_error(Phase.STREAM, BROKEN, 0)
    assert state.next_phase(0) is Phase.STREAM


# ---------------------------------------------------------------------- names and versions


@pytest.mark.parametrize(
    ("phase", "verb"),
    [(Phase.LIST, "list"), (Phase.CHECK_VERSION, "list"), (Phase.WATCH, "watch"), (Phase.STREAM, "watch")],
)
def test_reflector_requests_are_labelled_with_their_api_verb(phase: Phase, verb: str) -> None:
    """When a reflector's request is labelled for metrics, the label should be its Kubernetes API verb. For example, a
    streaming list (WatchList) counts as "watch", not "list".
    """
    assert phase.verb == verb


@pytest.mark.parametrize(
    ("version", "decimal"),
    [
        ("1", True),
        ("999999", True),
        ("1" * 1000, True),
        ("", False),
        ("0", False),
        ("007", False),
        ("-1", False),
        ("+1", False),
        ("1.0", False),
        (" 1", False),
        ("1\n", False),
        ("abc-7", False),
        ("١٢", False),
        ("²", False),
        ("1_0", False),
        ("1" * 1001, False),
    ],
)
def test_only_plain_decimals_are_comparable_versions(version: str, decimal: bool) -> None:
    """When `is_decimal` decides whether a resource version can be compared numerically, it should accept "999999", but
    reject values such as "", "0", "007" and "abc-7".
    """
    assert is_decimal(version) is decimal


@pytest.mark.parametrize(
    ("one", "other", "older"),
    [
        ("9", "10", True),
        ("999999", "1000000", True),
        ("10", "9", False),
        ("9", "9", False),
        ("abc", "9", False),
        ("", "9", False),
    ],
)
def test_versions_are_compared_numerically(one: str, other: str, older: bool) -> None:
    """When `is_older` compares two resource versions, it should compare them as numbers, so that "9" is older than
    "10". If either is not a decimal number, it should return False.
    """
    assert is_older(one, other) is older
