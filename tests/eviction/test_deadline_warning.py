"""The warning about a `Deadline` that has no start time."""

import importlib.util
import inspect
import logging
import pickle
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import pytest

import eviction

START = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.fixture
def Deadline():
    """Return the class from a new copy of its module, which has not warned yet."""
    spec = importlib.util.find_spec(eviction.Deadline.__module__)
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module.Deadline


@pytest.mark.parametrize(
    "create",
    [
        pytest.param(lambda Deadline: Deadline(600), id="seconds"),
        pytest.param(lambda Deadline: Deadline(left=0.5), id="keyword"),
        pytest.param(lambda Deadline: Deadline(-1), id="negative"),
        pytest.param(lambda Deadline: Deadline(600, clock=lambda: 0.0), id="own clock"),
        pytest.param(lambda Deadline: Deadline(time.time() + 600), id="Unix time"),
        pytest.param(lambda Deadline: Deadline(timedelta(minutes=10)), id="timedelta"),
    ],
)
def test_deadline_without_a_start_warns_once(Deadline, create, caplog):
    """When deadlines are created without an anchor, the first should log what it counts from, and the fix."""
    create(Deadline)
    (record,) = caplog.records
    assert (record.name, record.levelname) == ("eviction.drain", "WARNING")
    assert "from the clock's zero" in record.message
    assert "Deadline.since(started_at, seconds)" in record.message
    create(Deadline)
    Deadline(30)
    assert caplog.records == [record]


def test_second_thread_does_not_repeat_the_warning(Deadline, caplog, monkeypatch):
    """When another thread creates such a deadline while the warning is being logged, it should not warn too."""

    def create_in_a_thread(_record):
        monkeypatch.undo()
        with ThreadPoolExecutor() as threads:
            threads.submit(Deadline, 600).result()
        return True

    monkeypatch.setattr(logging.getLogger("eviction.drain"), "filters", [create_in_a_thread])
    Deadline(600)
    assert len(caplog.records) == 1


@pytest.mark.parametrize("reading", [0, 0.0, 5000.0])
def test_deadline_with_a_start_or_without_a_duration_does_not_warn(Deadline, reading, caplog):
    """When a deadline has an anchor, even one of zero, or its first argument is None or zero, it should log nothing."""
    for left in (None, 0, 0.0, timedelta(0)):
        Deadline(left)
    Deadline.earliest(Deadline())
    Deadline(600, reading)
    Deadline(600, anchor=reading)
    Deadline.since(START, 600)
    for started_at, timeout in ((START, 600), (START, 0), (START, None), (None, 600)):
        Deadline.since(started_at, timeout, now=START, clock=lambda: reading)
    assert caplog.records == []


def test_warning_does_not_change_the_deadline(Deadline):
    """When a deadline has no anchor, it should count from zero, and read its clock only when it is asked for the time."""
    clock = Mock(return_value=5000.0)
    expired, running = Deadline(600, clock=clock), Deadline(5000 + 600, clock=clock)
    assert clock.call_count == 0
    assert (expired.remaining(), running.remaining(), clock.call_count) == (0, 600, 2)


def test_omitted_anchor_is_an_ordinary_zero():
    """When the anchor is omitted, the signature, equality, `repr` and pickles should be those of the anchor 0.0."""
    omitted, explicit = eviction.Deadline(600), eviction.Deadline(600, 0.0)
    default = inspect.signature(eviction.Deadline).parameters["anchor"].default
    assert (type(default), default) == (float, 0.0)
    assert (omitted, hash(omitted), repr(omitted)) == (explicit, hash(explicit), "Deadline(_left=600, _anchor=0.0)")
    assert pickle.dumps(omitted) == pickle.dumps(explicit)
    assert pickle.loads(pickle.dumps(omitted)) == explicit
