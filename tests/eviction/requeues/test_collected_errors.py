"""`PassResults.collect` logs each exception that it catches."""

import asyncio
import json
import re
from datetime import UTC, datetime
from functools import partial

import pytest
from attrs import evolve

from eviction import Deadline, PassResults, Requeue
from informer.controller import RetryError
from informer.testing import FakeApiServer
from tests.controller.managing import managing
from tests.controller.operating import WEBSITES, website


class UnprintableError(Exception):
    def __str__(self):
        raise RuntimeError


def fail(error):
    raise error


def grouped():
    try:
        fail(KeyError("zone"))
    except KeyError as error:
        return ExceptionGroup("unhandled errors in a TaskGroup", [error])


PLACE = f"({__file__}:{fail.__code__.co_firstlineno + 1})"


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (ValueError("no\ncontroller\x1b"), "ValueError: no controller"),
        (TimeoutError(), "TimeoutError"),
        (UnprintableError(), "UnprintableError"),
        (grouped(), "KeyError: 'zone'"),
    ],
    ids=["text", "no text", "unprintable", "group"],
)
def test_exception_is_logged_in_one_line(caplog, error, text):
    """When a block raises, it should log one line with the source, the type, the text, and the file and line."""
    with PassResults().collect("node-1"):
        fail(error)
    (record,) = caplog.records
    assert (record.name, record.levelname, record.message) == ("eviction.drain", "WARNING", f"node-1: {text} {PLACE}")


def test_every_exception_is_logged_outside_a_reconcile(caplog):
    """When passes without a `Manager` repeat a failure, as two unit tests or two clusters do, it should log each one."""
    for _ in range(3):
        with PassResults().collect("node-1"):
            fail(KeyError())
    assert [record.levelname for record in caplog.records] == ["WARNING"] * 3


def module(name, path, source, **names):
    """Return the globals of a module that seems to have been imported from `path`."""
    names["__name__"] = name
    exec(compile(source, path, "exec"), names)
    return names


@pytest.mark.parametrize("root", ["/app", "/venv/site-packages", "/usr/lib/python3/dist-packages"])
@pytest.mark.parametrize(
    "call",
    [
        lambda: partial(Requeue.after, "soon"),
        lambda: partial(json.loads, "{"),
        lambda: module("client.rest", "/venv/site-packages/client/rest.py", "def send(): raise OSError")["send"],
        lambda: module("drains.nodes", "<attrs generated>", "def __init__(): raise ValueError")["__init__"],
    ],
    ids=["this library", "standard library", "installed client", "generated code"],
)
def test_line_is_the_last_one_of_the_program(caplog, root, call):
    """When a library raises for a helper of the program, it should name the helper's line, wherever that is installed."""
    helper = module("drains.nodes", f"{root}/drains/nodes.py", "def cordon():\n    call()", call=call())
    source = "with PassResults().collect('node-1'):\n    cordon()"
    module("drains.main", f"{root}/drains/main.py", source, PassResults=PassResults, cordon=helper["cordon"])
    assert caplog.messages[0].endswith(f" ({root}/drains/nodes.py:2)")


def test_line_may_be_in_another_module_beside_a_script(caplog):
    """When a script's block fails in a module of the same program, it should name the line in that module."""
    helper = module("nodes", "/app/nodes.py", "def cordon():\n    raise KeyError")
    source = "with PassResults().collect('node-1'):\n    cordon()"
    module("__main__", "/app/main.py", source, PassResults=PassResults, cordon=helper["cordon"])
    assert caplog.messages == ["node-1: KeyError (/app/nodes.py:2)"]


@pytest.mark.parametrize("sensitive", [False, True])
async def test_text_is_omitted_in_a_sensitive_reconcile(caplog, sensitive):
    """When a block raises in the reconcile of a sensitive resource, it should log the exception without its text."""

    async def reconcile(*_):
        with PassResults().collect("part"):
            fail(ValueError("hunter2"))

    async with FakeApiServer([WEBSITES]) as server, server.api_client() as api:
        server.create(WEBSITES, website())
        async with managing(api) as manager:
            manager.controller(manager.factory.informer(evolve(WEBSITES, sensitive=sensitive)), reconcile)
            running = asyncio.create_task(manager.run())
            await asyncio.sleep(1)
            running.cancel()
            await asyncio.wait([running])
    assert re.findall(r"part failed: (.*) \(", caplog.text) == ["ValueError" if sensitive else "ValueError: hunter2"]


class OtherError(Exception):
    delay = 5


@pytest.mark.parametrize(
    ("error", "delay"),
    [
        (RetryError(delay=5), 5),
        (RetryError(delay=300), 300),
        (RetryError(delay=0), 1),
        (RetryError(), 30),
        (OtherError(), 30),
        (ExceptionGroup("", [RetryError(delay=9), ExceptionGroup("", [RetryError(delay=5)])]), 5),
        (ExceptionGroup("", [RetryError(delay=300), OtherError()]), 30),
        (ExceptionGroup("", [RetryError(delay=5), OtherError()]), 5),
    ],
)
def test_delay_of_a_retry_error_applies(clock, error, delay):
    """When a block raises a `RetryError` with a delay, it should requeue after that delay, but at least a second."""
    results = PassResults(clock=clock)
    with results.collect("n1"):
        raise error
    assert results.requeue.delay == delay


def test_deadline_shortens_the_delay_of_a_retry_error(clock):
    """When the deadline comes before the delay of a `RetryError` ends, it should requeue for the deadline."""
    results, start = PassResults(clock=clock), datetime.now(UTC)
    with results.collect("n1", deadline=Deadline.since(start, 7, now=start, clock=clock)):
        raise RetryError(delay=300)
    assert results.requeue.delay == 7
