"""The degraded mode at the edges of its limits, and the details of its messages."""

import logging
import math

import pytest
from attrs import frozen

from informer import DegradedListerWatcher, ListOptions, Metadata, Problem, Quarantine, checks, scan
from informer.core.errors import AnswerTooLargeError
from informer.degraded.quarantine_log import QuarantineLog
from informer.degraded.validator import Validator
from informer.models.reader import Reader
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
    """When max_bytes is 0, it should quarantine objects and keep none of their JSON."""
    quarantine = Quarantine(max_bytes=0)
    await listed(bad("a"), quarantine=quarantine)
    assert quarantine["team-a/a"].content.raw is None
    assert repr(quarantine) == f"<Quarantine of {WIDGETS}: 1 objects>"


async def test_quarantine_claimed_without_counts_reports_that_all_objects_are_invalid():
    """When a wrapper claims a quarantine without counting rejections, it should still report that all are invalid."""
    quarantine = Quarantine()
    quarantine.claim(WIDGETS)
    for name in "ab":
        quarantine.record(bad(name), [Problem((), "", "invalid")])
    quarantine.note_good(any_good=False)
    assert "all 2 objects" in str(quarantine.failure)


async def test_quarantine_recognizes_only_the_same_version_of_an_object():
    """When an invalid object is received again, it should find its entry unless the resource version has changed."""
    quarantine = (await listed(bad("a"))).quarantine
    assert quarantine.known_bad(bad("a")) is quarantine["team-a/a"]
    assert quarantine.known_bad(bad("a", "2")) is None


async def test_list_passes_items_to_on_item_instead_of_the_page():
    """When list is given on_item, it should pass every item to it, and return an empty page."""
    received = []
    wrapper = DegradedListerWatcher(Scripted([widget("a"), bad("b")]), checks=CHECKS)
    page = await wrapper.list(ListOptions(), on_item=received.append)
    assert ([item.key for item in received], page.items) == (["team-a/a", "team-a/b"], [])


def test_selects_is_undecided_unless_the_wrapped_source_decides():
    """When the wrapped source has a selects method, it should return that method's result, and otherwise None."""
    source = Scripted()
    wrapper = DegradedListerWatcher(source, checks=CHECKS)
    assert wrapper.selects("shop", {}) is None
    source.selects = lambda *_: False
    assert wrapper.selects("shop", {}) is False


@pytest.mark.parametrize(("keys", "ending"), [(100, "namespace/name)"), (101, "; and 1 more")])
async def test_warning_counts_malformed_keys_beyond_the_first_hundred(keys, ending, caplog):
    """When many known-bad keys are malformed, it should name a hundred of them and count the rest."""
    await listed(checks=[checks.known_bad({f"pool-{number}" for number in range(keys)})])
    assert caplog.messages[0].endswith(ending)


async def test_log_lines_are_due_after_exactly_one_interval(caplog):
    """When exactly one interval has passed, it should log the next quarantine and recovery of a flapping object."""
    quarantine = (await listed(bad("a"))).quarantine
    log = QuarantineLog(quarantine, logging.getLogger("informer.degraded"), 300, lines=1)
    caplog.clear()
    for now in (0, 300):
        log.add(quarantine["team-a/a"])
        log.log_due(now, None)
        log.end(quarantine["team-a/a"], now, recovered=True)
    assert [record.quarantine_event for record in caplog.records] == ["first", "recovered"] * 2


async def test_fix_command_is_logged_only_if_the_whole_line_fits(caplog, monkeypatch):
    """When the fix command would make the line one character too long, it should leave the command out."""
    await listed(bad("a"))
    exact = len(caplog.messages[0]) - len(". ")
    for limit in (exact, exact - 1):
        monkeypatch.setattr("informer.degraded.quarantine_log._LINE", limit)
        await listed(bad("a"))
    assert ["kubectl patch" in message for message in caplog.messages] == [True, True, False]


async def test_scan_accepts_a_finite_timeout_of_at_least_one_second():
    """When request_timeout is one second, it should scan, and when it is infinite, it should raise ValueError."""
    assert (await scan(Scripted([widget("a")]), request_timeout=1)).checked == 1
    with pytest.raises(ValueError, match="request_timeout"):
        await scan(Scripted([]), request_timeout=math.inf)


async def test_scan_accepts_a_model_but_not_together_with_decode():
    """When scan is given a model, it should validate against it, and reject an additional decode function."""
    assert len((await scan(Scripted([widget("a")]), model=Sized)).bad) == 1
    with pytest.raises(TypeError, match="not both"):
        await scan(Scripted([]), model=Sized, decode=repr)


async def test_scan_gives_up_if_a_page_of_one_object_is_too_large():
    """When even a page of one object is too large, it should raise that error instead of retrying forever."""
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
    """When a check or a decoder rejects two objects, it should count both, so that the most frequent cause is named."""
    validator = Validator(rejecting.get("checks", ()), rejecting.get("decode"))
    for name in "ab":
        validator(bad(name).object)
    assert list(validator.refusals.values()) == [2]


@pytest.mark.parametrize("path", ["spec.drainTimeout", "spec[*]"])
def test_valid_object_is_checked_in_a_single_pass(path, monkeypatch):
    """When an object passes the compiled field checks, it should not run each check separately as well."""
    calls = []
    monkeypatch.setattr(checks.FieldCheck, "__call__", lambda *arguments: calls.append(arguments) or [])
    Validator([checks.duration(path)], None)(widget("a", spec={"drainTimeout": "10m"}).object)
    assert not calls


async def test_field_whose_name_needs_escaping_is_checked():
    """When a field's name contains a double quote, it should still check that field."""
    wrapper = await listed(widget("a", spec={'a"b': "1"}), checks=[checks.duration(r'spec["a\"b"]')])
    assert list(wrapper.quarantine) == ["team-a/a"]


def test_exactly_one_hundred_problems_are_kept_without_a_remainder():
    """When an object has exactly as many problems as are kept, it should not add "and 0 more problems"."""
    obj = widget("a", spec=["1"] * 100).object
    _, problems = Validator([checks.duration("spec[*]")], None)(obj)
    assert len(problems) == 100


@pytest.mark.parametrize(
    ("arguments", "example"), [({"checks": [3]}, "checks.duration"), ({"decode": 3}, "KubeObject.to_dict")]
)
def test_error_about_a_non_function_gives_an_example_for_its_argument(arguments, example):
    """When a check or decode is not a function, it should raise TypeError with an example for that argument."""
    with pytest.raises(TypeError, match=example):
        DegradedListerWatcher(Scripted(), **arguments)
