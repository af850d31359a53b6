"""The degraded mode at the edges of its limits, and the details of its messages."""

import asyncio
import logging
import math
from collections import Counter

import pytest
from attrs import frozen

from informer import DegradedListerWatcher, ListOptions, Metadata, Problem, Quarantine, WatchOptions, checks, scan
from informer._core.errors import AnswerTooLargeError
from informer._core.invalid.quarantined import content_of
from informer._degraded.quarantine_log import QuarantineLog
from informer._degraded.validator import Validator
from informer._listerwatcher import activity
from informer._models.read.reader import Reader
from tests.degraded.support import WIDGETS, Scripted, bad, widget

CHECKS = [checks.duration("spec.drainTimeout")]


@frozen
class Sized:
    metadata: Metadata
    size: int


async def listed(*items, **arguments):
    wrapper = DegradedListerWatcher(Scripted(list(items)), **{"checks": CHECKS} | arguments)
    await wrapper.list(ListOptions())
    return wrapper


async def test_quarantine_with_zero_max_bytes_keeps_entries_without_json():
    """When a `Quarantine`, which records invalid objects, has `max_bytes=0`, it should still have an entry for each
    invalid object, but keep none of their JSON.
    """
    quarantine = Quarantine(max_bytes=0)
    await listed(bad("a"), quarantine=quarantine)
    assert content_of(quarantine["team-a/a"]).raw is None
    assert repr(quarantine) == f"<Quarantine of {WIDGETS}: 1 objects>"


async def test_error_says_that_all_objects_of_a_resource_are_invalid():
    """When a resource has only two objects and both fail validation, the library should report an error for the whole
    resource that says "all 2 objects".
    """
    quarantine = Quarantine()
    quarantine._ledger.claim(WIDGETS, Counter())
    for name in "ab":
        quarantine._ledger.record(bad(name), [Problem((), "", "invalid")])
    quarantine._ledger.note_good(any_good=False)
    assert "all 2 objects" in str(quarantine._ledger.failure)


async def test_quarantine_recognizes_only_the_same_version_of_an_object():
    """When an object has been quarantined as invalid, looking it up with `Quarantine._known_bad` should return the
    recorded failure if the object is unchanged, and None if it has a new resourceVersion.
    """
    quarantine = (await listed(bad("a"))).quarantine
    assert quarantine._ledger.known_bad(bad("a")) is quarantine["team-a/a"]
    assert quarantine._ledger.known_bad(bad("a", "2")) is None


async def test_list_with_a_callback_streams_all_items_and_returns_an_empty_page():
    """When a ListerWatcher is wrapped to validate its objects, `list(on_item=callback)` should call the callback for
    every item, even one that fails validation, and return an empty page.
    """
    received = []
    wrapper = DegradedListerWatcher(Scripted([widget("a"), bad("b")]), checks=CHECKS)
    page = await wrapper.list(ListOptions(), on_item=received.append)
    assert ([item.key for item in received], page.items) == (["team-a/a", "team-a/b"], [])


def test_wrapper_forwards_the_optional_selects_method():
    """When `DegradedListerWatcher` wraps another ListerWatcher, it should forward calls of the optional `selects()`
    method, and return None if the inner ListerWatcher lacks that method.
    """
    source = Scripted()
    assert DegradedListerWatcher(source, checks=CHECKS).selects("shop", {}) is None
    source.selects = lambda *_: False
    assert DegradedListerWatcher(source, checks=CHECKS).selects("shop", {}) is False


@pytest.mark.parametrize(("keys", "ending"), [(100, "namespace/name)"), (101, "; and 1 more")])
async def test_warning_counts_malformed_keys_beyond_the_first_hundred(keys, ending, caplog):
    """When a user's list of objects to treat as invalid has 101 entries that lack a namespace, the library should warn
    about 100 of them and end the warning with "and 1 more".
    """
    await listed(checks=[checks.known_bad({f"pool-{number}" for number in range(keys)})])
    assert caplog.messages[0].endswith(ending)


async def test_log_rate_limit_expires_after_exactly_one_interval(caplog):
    """When logging of invalid objects is limited to once per 300 s, an object that fails validation, is repaired, and
    fails again exactly 300 s later should be logged both times.
    """
    quarantine = (await listed(bad("a"))).quarantine
    log = QuarantineLog(quarantine, logging.getLogger("informer.degraded"), 300, lines=1)
    caplog.clear()
    for now in (0, 300):
        log.add(quarantine["team-a/a"])
        log.log_due(now, None)
        log.end(quarantine["team-a/a"], now, recovered=True)
    assert [record.quarantine_event for record in caplog.records] == ["first", "recovered"] * 2


async def test_fix_command_is_logged_only_if_the_whole_line_fits(caplog, monkeypatch):
    """When the library logs an invalid object, it should append a `kubectl patch` command for repairing the object only
    if the result fits within its maximum log line length.
    """
    await listed(bad("a"))
    exact = len(caplog.messages[0]) - len(". ")
    for limit in (exact, exact - 1):
        monkeypatch.setattr("informer._degraded.quarantine_log._LINE", limit)
        await listed(bad("a"))
    assert ["kubectl patch" in message for message in caplog.messages] == [True, True, False]


async def test_scan_accepts_a_finite_timeout_of_at_least_one_second():
    """When `scan`, the one-off search for invalid objects, is given `request_timeout=1`, it should run. An infinite
    timeout should raise ValueError.
    """
    assert (await scan(Scripted([widget("a")]), request_timeout=1)).checked == 1
    with pytest.raises(ValueError, match="request_timeout"):
        await scan(Scripted([]), request_timeout=math.inf)


async def test_scan_accepts_a_class_or_a_decode_function_but_not_both():
    """When `scan`, which lists a resource to find invalid objects, is given a typed class, it should report objects
    that cannot be decoded into that class. Also passing a decode function should raise TypeError.
    """
    assert len((await scan(Scripted([widget("a")]), model=Sized)).bad) == 1
    with pytest.raises(TypeError, match="not both"):
        await scan(Scripted([]), model=Sized, decode=repr)


async def test_scan_gives_up_if_a_page_of_one_object_is_too_large():
    """When LIST responses exceed the client's size limit even with `limit=1`, `scan` should raise AnswerTooLargeError
    instead of retrying forever.
    """
    source = Scripted(*[AnswerTooLargeError("too large", reason="AnswerTooLarge")] * 10)
    with pytest.raises(AnswerTooLargeError):
        await scan(source)
    assert [options.limit for options in source.calls] == [500, 125, 31, 7, 1]


@pytest.mark.parametrize(
    "rejecting",
    [
        {"checks": CHECKS},
        {"decode": Reader(Sized, WIDGETS)},
        {"decode": lambda obj: 1 / 0},
        {"decode": lambda obj: None},
    ],
    ids=["check", "model", "decode raises", "decode returns None"],
)
def test_validator_counts_each_rejection(rejecting):
    """When two objects fail validation for the same reason, `Validator.refusals`, which counts failures by reason,
    should have one entry with a count of 2.
    """
    validator = Validator(rejecting.get("checks", ()), rejecting.get("decode"))
    for name in "ab":
        validator(bad(name).object)
    assert list(validator.refusals.values()) == [2]


@pytest.mark.parametrize("path", ["spec.drainTimeout", "spec[*]"])
def test_valid_object_is_checked_in_a_single_pass(path, monkeypatch):
    """When an object is valid, `Validator` should accept it on its fast path, which checks all fields together, without
    calling each field's check separately.
    """
    calls = []
    monkeypatch.setattr(checks.FieldCheck, "__call__", lambda *arguments: calls.append(arguments) or [])
    Validator([checks.duration(path)], None)(widget("a", spec={"drainTimeout": "10m"}).object)
    assert not calls


async def test_field_whose_name_needs_escaping_is_checked():
    """When a validation rule applies to a field whose name contains a double quote, an object with a bad value in that
    field should still fail validation.
    """
    wrapper = await listed(widget("a", spec={'a"b': "1"}), checks=[checks.duration(r'spec["a\"b"]')])
    assert list(wrapper.quarantine) == ["team-a/a"]


def test_exactly_one_hundred_problems_are_kept_without_a_remainder():
    """When an object has exactly 100 validation problems, the most that `Validator` keeps, it should return those 100
    without appending "and 0 more problems".
    """
    obj = widget("a", spec=["1"] * 100).object
    _, problems = Validator([checks.duration("spec[*]")], None)(obj)
    assert len(problems) == 100


@pytest.mark.parametrize(
    ("arguments", "example"), [({"checks": [3]}, "checks.duration"), ({"decode": 3}, "KubeObject.to_dict")]
)
def test_non_callable_check_or_decoder_raises_type_error_with_an_example(arguments, example):
    """When a user passes a number in place of a validation or decoding function, as in `decode=3`, the library should
    raise a TypeError that shows an example of a suitable function.
    """
    with pytest.raises(TypeError, match=example):
        DegradedListerWatcher(Scripted(), **arguments)


async def test_misspelled_check_path_is_logged_although_all_objects_are_valid(caplog):
    """When a user's validation rule names the misspelled field `spec.drainTimout`, and so rejects nothing, the library
    should log a warning that points to the existing field `drainTimeout`.
    """
    await listed(widget("a", spec={"drainTimeout": "1"}), checks=[checks.duration("spec.drainTimout")])
    (message,) = caplog.messages
    assert message.endswith("there is 'drainTimeout'")


@pytest.mark.parametrize(
    ("error", "cause"), [(asyncio.CancelledError, "were cancelled from outside"), (RuntimeError, "have failed")]
)
async def test_stopped_reminder_task_is_reported_with_its_cause(error, cause):
    """When the background task that periodically logs invalid objects dies, the quarantine's failure should say whether the
    task was cancelled or raised an exception.
    """

    async def remind():
        raise error

    wrapper = DegradedListerWatcher(Scripted(), checks=CHECKS)
    wrapper.quarantine._ledger.remind = remind
    async with wrapper.watch(WatchOptions(resource_version="1")):
        await asyncio.sleep(1)
    assert str(wrapper.quarantine._ledger.failure).endswith(cause)


async def test_discarded_list_does_not_change_which_check_is_blamed():
    """When a check rejects an object in a list whose items are discarded, the check should not be blamed for the
    objects that are quarantined afterwards.
    """
    wrapper = DegradedListerWatcher(Scripted([bad("c")]), checks=CHECKS)
    with activity.version_only():
        await wrapper.list(ListOptions())
    for name in "ab":
        wrapper.quarantine._ledger.record(widget(name), [Problem((), "", "malformed")])
    wrapper.quarantine._ledger.note_good(any_good=False)
    assert str(wrapper.quarantine._ledger.failure).endswith("nothing can read their bytes")
