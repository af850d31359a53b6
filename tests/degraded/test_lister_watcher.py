import asyncio
import functools
import json
import re
import shlex
from contextlib import AbstractContextManager

import pytest
from attrs import evolve, frozen

from informer import checks
from informer._core.errors import ApiError, TooManyBadObjectsError
from informer._core.invalid.problems import Problem
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._degraded.lister_watcher import DegradedListerWatcher
from informer._degraded.quarantine import Quarantine
from informer._degraded.transitions import Transition
from informer._listerwatcher.protocol import Bookmark, Deleted, Item, ListOptions, Page, WatchOptions, Withheld
from informer.testing import FakeListerWatcher
from tests import patches
from tests.degraded.support import WIDGETS, Scripted, bad, receive, widget

DURATION = checks.duration("spec.drainTimeout")
FIRST = ListOptions()


def degraded(*pages: object, events: object = (), quarantine: Quarantine | None = None, **options: object):
    source = Scripted(*pages, events=events)
    if "decode" not in options:
        options.setdefault("checks", [DURATION])
    return DegradedListerWatcher(source, quarantine=quarantine, **options)


def shape(items: object) -> list[str]:
    return [("-" if isinstance(item, Withheld) else "+") + item.key.rpartition("/")[2] for item in items]


def record_transitions(quarantine: Quarantine) -> list[tuple[str, str]]:
    changes = Changes()
    changes.context = quarantine.subscribe(
        lambda c: changes.append((str(c.transition), c.entry.key.rpartition("/")[2]))
    )
    changes.context.__enter__()
    return changes


class Changes(list[tuple[str, str]]):
    """Keeps its subscription as long as itself."""

    context: AbstractContextManager[None]


async def test_list_quarantines_only_the_invalid_object():
    """When one object of a LIST page is invalid, `DegradedListerWatcher` should quarantine it (record it and return a
    placeholder instead), and return the other objects unchanged.
    """
    good = [widget("a", spec={"drainTimeout": "10m"}), widget("c", spec={"drainTimeout": None})]
    source = degraded([good[0], bad("b", "92"), good[1]])
    page = await source.list(FIRST)
    assert shape(page.items) == ["+a", "-b", "+c"]
    assert page.items[0] is good[0]
    assert page.items[2] is good[1]
    (entry,) = source.quarantine.values()
    assert page.items[1] == Withheld("team-a/b", "u-b", "92", entry)
    assert page.items[1].entry is entry
    assert [(p.path, p.value) for p in entry.problems] == [(("spec", "drainTimeout"), '"1"')]
    assert entry.to_dict()["spec"] == {"drainTimeout": "1"}
    assert (entry.first_seen.tzinfo is not None, entry.times_seen, entry.terminating) == (True, 1, False)


@pytest.mark.parametrize("spec", ['{"drainTimeout":"1m","other":NaN}', '{"drainTimeout":"1m"', ""])
async def test_object_with_malformed_json_is_quarantined(spec):
    """When one object in a LIST or watch has malformed JSON, the validating ListerWatcher should mark only that object
    as invalid and deliver the others normally.
    """
    raw = b'{"metadata":{"name":"b","namespace":"team-a"},"spec":%b}' % spec.encode()
    broken = Item("team-a/b", "u", "1", {}, KubeObject(raw, "b", "team-a", "u", "1"))
    source = degraded([widget("a"), broken, widget("c")], events=[broken])
    assert shape((await source.list(FIRST)).items) == ["+a", "-b", "+c"]
    assert shape(await receive(source)) == ["-b"]


async def test_page_keeps_its_version_and_continue_token():
    """When the library validates the objects in one page of a LIST, the page should keep its metadata, including its
    resourceVersion and continue token.
    """
    page = await degraded(Page([widget("a")], "77", "more", 3)).list(FIRST)
    assert (page.resource_version, page.continue_token, page.unidentifiable) == ("77", "more", 3)


async def test_list_returns_decoded_objects_and_marks_decode_failures_invalid():
    """When a user's decode function raises for one object in a LIST response, the library should mark only that object
    as invalid, and return the function's result for the rest.
    """
    source = degraded(
        [widget("a", labels={"x": "y"}), widget("b", spec=[])], decode=lambda obj: obj["spec"].get("n", 7)
    )
    page = await source.list(FIRST)
    item = page.items[0]
    assert (item.key, item.uid, item.resource_version, item.labels, item.object) == (
        "team-a/a",
        "u-a",
        "1",
        {"x": "y"},
        7,
    )
    assert shape(page.items) == ["+a", "-b"]
    assert "AttributeError" in source.quarantine["team-a/b"].summary


async def test_every_invalid_field_of_an_object_is_reported():
    """When three validation functions each reject a different field of one object, the library should report all three
    fields, not just the first.
    """

    def decode(obj: KubeObject) -> None:
        raise ValueError("drainTimeout or so")

    all_checks = [DURATION, checks.quantity("spec.size"), lambda obj: [Problem(("spec", "own"), "0", "mine")]]
    source = degraded([widget("a", spec={"drainTimeout": "x", "size": ""})], checks=all_checks, decode=decode)
    await source.list(FIRST)
    assert [p.path_text for p in source.quarantine["team-a/a"].problems] == [
        "spec.drainTimeout",
        "spec.size",
        "spec.own",
    ]


@pytest.mark.parametrize(
    "error",
    [
        ValueError("x"),
        KeyError("x"),
        RecursionError(),
        StopIteration(),
        AssertionError(),
        ExceptionGroup("x", [ValueError()]),
    ],
)
@pytest.mark.parametrize("role", ["decode", "checks"])
async def test_exception_quarantines_only_that_object(role, error):
    """When a user's validation or decoding function raises an exception for one object in a LIST, only that object
    should be quarantined as invalid. The other objects should be returned as usual.
    """

    def judge(obj: KubeObject) -> list[Problem]:
        if obj.name == "b":
            raise error
        return []

    source = degraded([widget("a"), widget("b"), widget("c")], **{role: judge if role == "decode" else [judge]})
    assert shape((await source.list(FIRST)).items) == ["+a", "-b", "+c"]
    assert source.quarantine["team-a/b"].fix_commands() == ()


@pytest.mark.parametrize(
    "error",
    [MemoryError(), KeyboardInterrupt(), SystemExit(), asyncio.CancelledError()],
    ids=lambda e: type(e).__name__,
)
@pytest.mark.parametrize("role", ["decode", "checks"])
async def test_error_unrelated_to_the_object_propagates(role, error):
    """When a user's validation or decoding function raises an error such as MemoryError or KeyboardInterrupt, the
    library should re-raise the error instead of marking the object as invalid.
    """

    def judge(obj: KubeObject) -> list[Problem]:
        raise error

    source = degraded([widget("a")], **{role: judge if role == "decode" else [judge]})
    task = asyncio.ensure_future(_returned(source.list(FIRST)))
    assert await task is error
    assert len(source.quarantine) == 0


async def _returned(call: object) -> BaseException | None:
    try:
        await call
    except BaseException as error:
        return error
    return None


async def test_recursion_error_quarantines_the_object():
    """When a user's `decode` function raises RecursionError for one listed object, only that object should be
    quarantined as invalid, with the reason "nested too deeply".
    """

    def deep(obj: KubeObject) -> object:
        return deep(obj)

    source = degraded([widget("a"), widget("b")], decode=lambda obj: deep(obj) if obj.name == "a" else 1)
    assert shape((await source.list(FIRST)).items) == ["-a", "+b"]
    assert "nested too deeply" in source.quarantine["team-a/a"].summary


class _Callable:
    async def __call__(self, obj: KubeObject) -> int:
        return 1


async def _coroutine_function(obj: KubeObject) -> int:
    return 1


async def _generator(obj: KubeObject):
    yield Problem((), "", "")


@pytest.mark.parametrize(
    "function", [_coroutine_function, functools.partial(_coroutine_function), _Callable(), _generator, 7]
)
def test_coroutine_functions_are_rejected(function):
    """When a user supplies an async function or a non-callable for validating or decoding objects, the library should
    raise TypeError immediately.
    """
    with pytest.raises(TypeError, match=r"must be a (synchronous )?function"):
        DegradedListerWatcher(Scripted(), decode=function)
    with pytest.raises(TypeError, match=r"must be a (synchronous )?function"):
        DegradedListerWatcher(Scripted(), checks=[function])


async def test_decode_that_returns_a_coroutine_raises_type_error():
    """When a user's `decode` function is not declared `async` but returns a coroutine, listing objects should raise
    TypeError, because decoding must be synchronous.
    """

    def decode(obj: KubeObject) -> object:
        return _coroutine_function(obj)

    with pytest.raises(TypeError, match="team-a/a: it must be a plain function"):
        await degraded([widget("a")], decode=decode).list(FIRST)


def test_nested_wrappers_are_rejected():
    """When one validating ListerWatcher (`DegradedListerWatcher`) is wrapped in another, the constructor should raise a
    TypeError that advises passing all validation checks to a single one.
    """
    with pytest.raises(TypeError, match="pass all checks to a single one"):
        DegradedListerWatcher(degraded(), checks=[])


def test_two_lister_watchers_cannot_share_a_store_of_invalid_objects():
    """When two ListerWatchers are given the same store for their invalid objects (a `Quarantine`), constructing the
    second ListerWatcher should raise ValueError.
    """
    quarantine = Quarantine()
    assert degraded(quarantine=quarantine).quarantine is quarantine
    with pytest.raises(ValueError, match="is already used by"):
        degraded(quarantine=quarantine)


async def test_every_list_validates_a_quarantined_object():
    """When a relist returns an object that is already quarantined as invalid, `DegradedListerWatcher` should validate
    it again, even if it has not changed.
    """
    looks: list[str] = []

    def decode(obj: KubeObject) -> None:
        looks.append(obj.resource_version)
        raise ValueError

    again = bad("b", "5")
    with_kind = Item(
        again.key,
        again.uid,
        "5",
        {},
        KubeObject(
            b'{"kind":"Widget","apiVersion":"example.test/v1",' + again.object.raw[1:], "b", "team-a", again.uid, "5"
        ),
    )
    repaired = Item(
        again.key,
        again.uid,
        "5",
        {},
        KubeObject(again.object.raw.replace(b'"1"', b'"2"'), "b", "team-a", again.uid, "5"),
    )
    source = degraded(
        [again], [again], [with_kind], [repaired], [bad("b", "6")], [bad("b", "")], [bad("b", "")], decode=decode
    )
    seen = []
    for _ in range(7):
        await source.list(FIRST)
        seen.append((len(looks), source.quarantine["team-a/b"].times_seen))
    assert seen == [(number, number) for number in range(1, 8)]


async def test_invalid_object_can_recover_without_a_new_resource_version():
    """When a relist returns a previously invalid object with valid content but the same resourceVersion, the object
    should be delivered and reported as recovered. This happens after a conversion webhook is fixed.
    """
    changed = widget("b", "5", {"drainTimeout": "1m"})
    source = degraded([bad("b", "5")], [changed])
    changes = record_transitions(source.quarantine)
    await source.list(FIRST)
    assert shape((await source.list(FIRST)).items) == ["+b"]
    assert changes == [("added", "b"), ("recovered", "b")]


async def test_watch_yields_a_placeholder_for_each_invalid_version_of_an_object():
    """When a watched object fails validation and is later repaired, the watch should yield a placeholder instead of
    each invalid version, and all other events unchanged.
    """
    events = [
        widget("x", "2"),
        bad("x", "3"),
        Bookmark("4"),
        bad("x", "5", 7),
        widget("x", "6"),
        Deleted("team-a/x", "u-x", "7", widget("x", "7").object),
    ]
    source = degraded(events=events)
    changes = record_transitions(source.quarantine)
    found = await receive(source)
    assert [type(event) for event in found] == [Item, Withheld, Bookmark, Withheld, Item, Deleted]
    assert found[0] is events[0]
    assert found[2] is events[2]
    assert found[5] == events[5]
    assert changes == [("added", "x"), ("changed", "x"), ("recovered", "x")]
    assert found[3].entry.first_seen == found[1].entry.first_seen


async def test_edits_of_an_invalid_object_cause_no_request():
    """When a watch delivers sixty updates of an object that keeps failing validation, the library should handle them
    all without relisting or restarting the watch.
    """
    source = degraded(events=[bad("x", str(i), annotations={"n": str(i)}) for i in range(60)])
    changes = record_transitions(source.quarantine)
    found = await receive(source)
    assert [event.resource_version for event in found] == [str(i) for i in range(60)]
    assert source._source.calls == [WatchOptions(resource_version="1")]
    assert changes == [("added", "x")]
    assert source.quarantine["team-a/x"].times_seen == 60


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({}, {"deletionTimestamp": "2026-01-01T00:00:00Z"}),
        ({"deletionTimestamp": "2026-01-01T00:00:00Z"}, {"deletionTimestamp": "2026-01-02T00:00:00Z"}),
        ({}, {"finalizers": ["f"]}),
    ],
)
async def test_finalizers_and_deletion_timestamp_count_as_changes(before, after):
    """When an invalid object's finalizers or deletionTimestamp change, callbacks that subscribe to invalid objects
    should be notified. A change of labels alone should not notify them.
    """
    source = degraded(
        events=[bad("x", "1", **before), bad("x", "2", **after), bad("x", "3", labels={"a": "b"}, **after)]
    )
    changes = record_transitions(source.quarantine)
    await receive(source)
    assert changes == [("added", "x"), ("changed", "x")]
    assert source.quarantine["team-a/x"].metadata.labels == {"a": "b"}


async def test_deleted_event_is_passed_on_and_the_invalid_object_is_forgotten():
    """When an object fails validation and is later deleted, the library should deliver the DELETED watch event
    unchanged and stop reporting the object as invalid.
    """
    gone = bad("x", "3").object
    source = degraded(events=[bad("x", "2"), Deleted("team-a/x", "u-x", "3", gone)])
    changes = record_transitions(source.quarantine)
    found = await receive(source)
    assert found[1] == Deleted("team-a/x", "u-x", "3", gone)
    assert changes == [("added", "x"), ("deleted", "x")]
    assert len(source.quarantine) == 0


async def test_deletion_is_delivered_even_if_the_object_cannot_be_decoded():
    """When the object in a DELETED event cannot be decoded into the user's type, the watch should still deliver the
    deletion, with None in place of the object.
    """

    def decode(obj: KubeObject) -> str:
        return str(obj["spec"]["tier"])

    events = [
        Deleted("team-a/x", "u-x", "3", widget("x", "3").object),
        Deleted("team-a/y", "u", "4", widget("y", "3", {"tier": 1}).object),
        Deleted("team-a/z", "u", "5", None),
    ]
    found = await receive(degraded(events=events, decode=decode))
    assert [event.last for event in found] == [None, "1", None]


async def test_memory_error_while_decoding_a_deleted_object_fails_the_watch():
    """When a user's `decode` function raises MemoryError for the object in a DELETED event, the watch should raise that
    error to its caller.
    """

    def decode(obj: KubeObject) -> None:
        raise MemoryError

    with pytest.raises(MemoryError):
        await receive(degraded(events=[Deleted("team-a/x", "u-x", "3", widget("x").object)], decode=decode))


async def test_invalid_object_stays_tracked_if_another_uid_is_deleted():
    """When an object has failed validation and a DELETED event arrives with the same name but a different UID, the
    object should still be tracked as invalid.
    """
    source = degraded(events=[bad("x", "2", uid="B"), Deleted("team-a/x", "A", "1", None)])
    await receive(source)
    assert source.quarantine["team-a/x"].uid == "B"


@pytest.mark.parametrize(
    ("second", "end"), [(bad("x", "2", uid="B"), [("added", "x")]), (widget("x", "2", uid="B"), [])]
)
async def test_new_uid_counts_as_a_deletion_of_the_old_object(second, end):
    """When an object has failed validation and a watch delivers another with the same name but a new UID, the old
    object should be reported as deleted, not as recovered.
    """
    source = degraded(events=[bad("x", "1", uid="A"), second])
    changes = record_transitions(source.quarantine)
    await receive(source)
    assert changes == [("added", "x"), ("deleted", "x"), *end]


async def test_object_rejected_by_a_wrapped_lister_watcher_is_reported_as_invalid():
    """When one ListerWatcher wraps another and the inner one marks an object as invalid, the outer one should also
    report that object as invalid until a valid version arrives.
    """
    below = DegradedListerWatcher(Scripted([bad("x")]), checks=[DURATION])
    (withheld,) = (await below.list(FIRST)).items
    later = evolve(withheld, entry=evolve(withheld.entry, problems=(Problem((), "", "invalid UTF-8"),)))
    source = DegradedListerWatcher(Scripted([withheld], events=[later, later, widget("x", "9")]), checks=[DURATION])
    changes = record_transitions(source.quarantine)
    page = await source.list(FIRST)
    assert page.items[0].entry is source.quarantine["team-a/x"]
    found = await receive(source)
    assert [event.entry.times_seen for event in found[:2]] == [2, 3]
    assert changes == [("added", "x"), ("changed", "x"), ("recovered", "x")]


async def test_invalid_object_missing_from_a_relist_is_reported_as_deleted():
    """When an object that failed validation is missing from the next LIST, the validating ListerWatcher should report
    it as deleted.
    """
    source = degraded([bad("k"), bad("m")], [bad("m"), widget("n")])
    changes = record_transitions(source.quarantine)
    await source.list(FIRST)
    await source.list(FIRST)
    assert changes == [("added", "k"), ("added", "m"), ("deleted", "k")]


def pages(*parts: object) -> list[Page]:
    """The pages of one LIST, chained by tokens."""
    return [Page(part, "100", f"t{i}" if i < len(parts) else "") for i, part in enumerate(parts, 1)]


async def test_invalid_object_counts_as_deleted_only_after_the_last_page():
    """When an object failed validation earlier and is missing from a paginated relist, the library should conclude that
    the object was deleted only after the last page arrives.
    """
    source = degraded([bad("k"), bad("m"), bad("z")], *pages([bad("k")], [widget("a")], [bad("m")]))
    await source.list(FIRST)
    for token, left in (("", {"k", "m", "z"}), ("t1", {"k", "m", "z"}), ("t2", {"k", "m"})):
        await source.list(ListOptions(continue_token=token))
        assert {key[-1] for key in source.quarantine} == left


async def test_first_page_alone_does_not_mark_invalid_objects_as_deleted():
    """When two objects failed validation earlier and a later LIST stops after its first page, the library should keep
    reporting both as invalid, even if that page does not contain them.
    """
    source = degraded([bad("k"), bad("m")], Page([widget("a")], "100", "more"), Page([bad("m")], "100", "more"))
    await source.list(FIRST)
    await source.list(ListOptions(limit=1))
    await source.list(ListOptions(limit=1))
    assert len(source.quarantine) == 2


async def test_failed_relist_does_not_mark_invalid_objects_as_deleted():
    """When some objects have failed validation and a paginated relist breaks off before reaching them, the library
    should not treat them as deleted. Only a complete LIST can show that they are gone.
    """
    source = degraded(
        [bad("k"), bad("m"), bad("z")],
        *pages([bad("k")], ApiError("x", status=410))[:1],
        ApiError("gone", status=410),
        *pages([bad("z")], [bad("m")]),
    )
    await source.list(FIRST)
    await source.list(FIRST)
    with pytest.raises(ApiError):
        await source.list(ListOptions(continue_token="t1"))
    assert len(source.quarantine) == 3
    await source.list(FIRST)
    await source.list(ListOptions(continue_token="t1"))
    assert {key[-1] for key in source.quarantine} == {"z", "m"}


async def test_relist_with_a_retried_page_still_detects_a_deleted_invalid_object():
    """When one page of a relist has to be retried, the library should still notice that an object which earlier failed
    validation has since been deleted.
    """
    first, second = pages([bad("k")], [bad("m")])
    source = degraded([bad("k"), bad("m"), bad("z")], first, OSError("reset"), second)
    await source.list(FIRST)
    await source.list(FIRST)
    with pytest.raises(OSError, match="reset"):
        await source.list(ListOptions(continue_token="t1"))
    await source.list(ListOptions(continue_token="t1"))
    assert {key[-1] for key in source.quarantine} == {"k", "m"}


async def test_unknown_continue_token_does_not_mark_invalid_objects_as_deleted():
    """When a caller resumes a LIST with a continue token obtained elsewhere, the library should not assume that an
    invalid object missing from the response was deleted. The object may be on an earlier page.
    """
    source = degraded([bad("k")], [widget("a")])
    await source.list(FIRST)
    await source.list(ListOptions(continue_token="who knows"))
    assert len(source.quarantine) == 1


async def test_overlapping_lists_detect_deleted_invalid_objects_independently():
    """When some objects have failed validation and two paginated relists then overlap, each relist should use only its
    own pages to decide which of those objects were deleted.
    """
    answers = [Page([bad("k")], "1", "A1"), Page([bad("m")], "1", "B1"), Page([bad("m")], "1", ""), Page([], "2", "")]
    source = degraded([bad("k"), bad("m"), bad("z")], *answers, [])
    await source.list(FIRST)
    await source.list(FIRST)
    await source.list(FIRST)
    await source.list(ListOptions(continue_token="A1"))
    assert {key[-1] for key in source.quarantine} == {"k", "m"}
    await source.list(ListOptions(continue_token="B1"))
    assert {key[-1] for key in source.quarantine} == {"m"}, "seen by this list, while k was seen before it began"
    await source.list(FIRST)
    assert not source.quarantine


async def test_invalid_object_created_during_a_list_is_not_treated_as_deleted():
    """When a watch and a paginated LIST run concurrently, and the watch delivers a new object that fails validation,
    the library should not treat that object as deleted just because the LIST lacks it.
    """
    source = degraded(*pages([], []), events=[bad("new", "101")])
    await source.list(FIRST)
    await receive(source)
    await source.list(ListOptions(continue_token="t1"))
    assert set(source.quarantine) == {"team-a/new"}


async def test_abandoned_paginated_lists_do_not_leak_memory():
    """When 100 paginated LISTs are abandoned after their first page, the library should keep pagination state for only
    16 of them, so that it does not leak memory.
    """
    source = degraded(*(Page([bad("k")], "1", f"t{i}") for i in range(100)))
    for _ in range(100):
        await source.list(FIRST)
    assert len(source._unfinished) == 16


async def test_invalid_object_missing_from_a_streaming_list_counts_as_deleted():
    """When a streaming list (WatchList) reaches its initial-events-end bookmark, known invalid objects that were
    missing from the list should be reported as deleted.
    """
    events = [
        bad("m", "5"),
        Bookmark("6"),
        widget("a"),
        Bookmark("7", initial_events_end=True),
        bad("z", "8"),
        Bookmark("9"),
    ]
    source = degraded([bad("k"), bad("m")], events=events)
    await source.list(FIRST)
    changes = record_transitions(source.quarantine)
    await receive(source, streaming=True)
    assert changes == [("deleted", "k"), ("added", "z")]


async def test_interrupted_streaming_list_does_not_mark_invalid_objects_as_deleted():
    """When an object has failed validation and a later streaming list (WatchList) breaks off before sending it, the
    library should not treat that object as deleted.
    """
    source = degraded([bad("k")], events=[widget("a"), Bookmark("6"), OSError("reset")])
    await source.list(FIRST)
    with pytest.raises(OSError, match="reset"):
        await receive(source, streaming=True)
    assert len(source.quarantine) == 1


async def test_stray_initial_events_end_bookmark_does_not_count_as_an_empty_list():
    """When a watch without `sendInitialEvents` receives an initial-events-end bookmark, the library should not mistake
    that for an empty streaming list. Otherwise it would conclude that the invalid objects it tracks have all been
    deleted.
    """
    source = degraded([bad("k")], events=[Bookmark("7", initial_events_end=True)])
    await source.list(FIRST)
    await receive(source)
    assert len(source.quarantine) == 1


@pytest.mark.parametrize(
    "error",
    [
        ApiError("down", status=500),
        OSError("reset"),
        TimeoutError(),
        ApiError("old", status=410),
        ApiError("decode failed", status=500),
    ],
)
async def test_failed_request_raises_and_marks_no_object_as_invalid(error):
    """When a LIST or WATCH request fails with an API or network error, the error should reach the caller, and no object
    should be marked as invalid.
    """
    source = degraded(error, events=[error])
    with pytest.raises(type(error)):
        await source.list(FIRST)
    with pytest.raises(type(error)):
        await receive(source)
    assert len(source.quarantine) == 0
    assert len(source._source.calls) == 2


async def test_too_many_invalid_objects_fail_a_list_but_not_a_watch():
    """When more objects fail validation than the user has configured as tolerable, a LIST should raise
    TooManyBadObjectsError, but a watch should keep running.
    """
    quarantine = Quarantine(max_entries=1)
    source = degraded(
        *pages([bad("a"), bad("b")], []),
        [bad("a")],
        [bad("a")],
        events=[bad("b", "2"), bad("c", "3")],
        quarantine=quarantine,
    )
    await source.list(FIRST)
    with pytest.raises(TooManyBadObjectsError, match="2 objects are bad, and max_bad allows 1") as caught:
        await source.list(ListOptions(continue_token="t1"))
    assert (caught.value.count, caught.value.limit) == (2, 1)
    await source.list(FIRST)
    assert not isinstance(quarantine._ledger.failure, TooManyBadObjectsError)
    await receive(source)
    assert isinstance(quarantine._ledger.failure, TooManyBadObjectsError)
    await source.list(FIRST)
    assert not isinstance(quarantine._ledger.failure, TooManyBadObjectsError)


async def test_too_many_invalid_objects_fail_a_streaming_list():
    """When a streaming list (WatchList) contains more invalid objects than the configured limit, the validating
    ListerWatcher should raise TooManyBadObjectsError.
    """
    source = degraded(
        events=[bad("a"), bad("b"), Bookmark("7", initial_events_end=True)], quarantine=Quarantine(max_entries=1)
    )
    with pytest.raises(TooManyBadObjectsError):
        await receive(source, streaming=True)


async def test_slow_page_yields_to_the_event_loop(monkeypatch):
    """When the objects in a LIST response are slow to decode, the library should regularly yield to the event loop so
    that other tasks can run.
    """
    turns = 0

    async def other() -> None:
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    def slow(obj: KubeObject) -> int:
        clock.append(clock[-1] + 0.001)
        return 1

    clock = [0.0]
    monkeypatch.setattr(
        "informer._listerwatcher.paging.TimeSlice",
        functools.partial(
            __import__("informer._core.concurrency.aio", fromlist=["TimeSlice"]).TimeSlice, clock=lambda: clock[-1]
        ),
    )
    task = asyncio.create_task(other())
    await asyncio.sleep(0)
    before = turns
    await degraded([widget(f"w{i}") for i in range(100)], decode=slow).list(FIRST)
    task.cancel()
    assert turns - before >= 20


async def test_closing_a_watch_ends_its_iterator_and_its_background_task():
    """When a caller opens a watch with `async with` and then exits the block, the event iterator should end and no
    background task should remain.
    """

    async def endless():
        n = 0
        while True:
            n += 1
            yield bad("x", str(n))

    source = degraded(events=endless())
    before = asyncio.all_tasks()
    async with source.watch(WatchOptions(resource_version="1")) as events:
        await anext(events)
        assert len(asyncio.all_tasks()) == len(before) + 1
    assert asyncio.all_tasks() == before
    with pytest.raises(StopAsyncIteration):
        await anext(events)


async def test_cancelled_watch_leaves_no_task():
    """When an asyncio task is cancelled while waiting for a watch event, the cancellation should propagate and the
    watch should leave no background task running.
    """

    async def silent():
        await asyncio.Event().wait()
        yield

    before = asyncio.all_tasks()
    task = asyncio.create_task(receive(degraded(events=silent())))
    await asyncio.sleep(1)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert asyncio.all_tasks() == before


async def test_error_in_the_watch_block_propagates():
    """When a caller opens a watch with `async with` and raises an exception inside the block, the exception should
    propagate unchanged.
    """
    with pytest.raises(ApiError, match="410"):
        async with degraded(events=[]).watch(WatchOptions(resource_version="1")):
            raise ApiError("gone", status=410)


async def test_fix_command_readmits_the_object_without_a_relist():
    """When the library suggests a `kubectl patch` for an invalid object and a user applies it with valid values, an
    open watch should deliver the object as valid, without a relist.
    """
    fake = FakeListerWatcher(WIDGETS)
    fake.create(
        "a", {"limits": {"example.test/gpu": "two"}, "groups": [{"wait": "1m"}, {"wait": 0}], "drainTimeout": "1"}
    )
    all_checks = [DURATION, checks.quantity("spec.limits[*]"), checks.duration("spec.groups[*].wait")]
    source = DegradedListerWatcher(fake, checks=all_checks)
    page = await source.list(FIRST)
    (command,) = source.quarantine["default/a"].fix_commands()
    words = shlex.split(command)
    filled = [{"duration": "10m", "quantity": "2"}[what] for what in re.findall(r"VALUE[0-9]:[?]a (\w+)", command)]
    async with source.watch(WatchOptions(resource_version=page.resource_version)) as events:
        fake.cluster.patch(WIDGETS, words[3], json.loads(patches.fill(words[-1], *filled)), namespace=words[5])
        healed = await anext(events)
    assert isinstance(healed, Item)
    assert healed.object.to_dict()["spec"] == {
        "limits": {"example.test/gpu": "2"},
        "groups": [{"wait": "1m"}, {"wait": "10m"}],
        "drainTimeout": "10m",
    }
    assert len(source.quarantine) == 0
    assert (fake.count("list"), fake.count("watch")) == (1, 1)


async def test_nothing_of_a_secret_leaks(caplog):
    """When a Secret fails validation, its values should appear in no log record, repr, exception or suggested kubectl
    command.
    """
    planted = "cGxhbnRlZA=="
    secrets = Resource.parse("secrets.v1")

    def decode(obj: KubeObject) -> None:
        raise ValueError(f"bad value {obj['data']}")

    def own(obj: KubeObject) -> list[Problem]:
        return [Problem(("data", "password"), json.dumps(obj["data"]["password"]), f"is {planted}", f"not {planted}")]

    raw = json.dumps(
        {
            "metadata": {
                "name": "s",
                "namespace": "n",
                "uid": "u",
                "resourceVersion": "1",
                "annotations": {"applied": planted},
            },
            "data": {"password": planted},
        }
    ).encode()
    obj = KubeObject.parse(raw)
    item = Item(obj.key, obj.uid, obj.resource_version, {}, obj)
    source = DegradedListerWatcher(
        Scripted([item], [item], events=[item], resource=secrets),
        decode=decode,
        checks=[own, checks.duration("data.password")],
        quarantine=Quarantine(max_entries=0),
    )
    seen: list[object] = []
    with source.quarantine.subscribe(seen.append), caplog.at_level(0):
        with pytest.raises(TooManyBadObjectsError) as caught:
            await source.list(FIRST)
        seen += await receive(source)
    entry = source.quarantine["n/s"]
    with pytest.raises(Exception, match="sensitive") as refused:
        entry.to_dict()
    texts = [
        repr(seen),
        str(seen),
        repr(source.quarantine),
        str(caught.value),
        str(refused.value),
        entry.summary,
        *entry.fix_commands(),
    ]
    texts += [str(record.__dict__) + record.getMessage() for record in caplog.records]
    assert len(caplog.records) == 1
    assert not [text for text in texts if planted in text]
    assert entry.problems[0].path_text == "data.password"


@frozen
class _Other:
    resource_version: str


async def test_watch_event_of_an_unknown_class_is_forwarded_unchanged():
    """When a custom ListerWatcher yields a watch event of an unknown class, the library's validation layer should
    forward that event unchanged.
    """
    event = _Other("5")
    assert await receive(degraded(events=[event])) == [event]


def test_transitions_convert_to_lowercase_strings():
    """When `str` is called on a member of the `Transition` enum, it should return the member's name in lowercase, such
    as "recovered".
    """
    assert [str(t) for t in Transition] == ["added", "changed", "recovered", "deleted"]
