"""`PassResults.collect` logs each exception that it catches."""

from __future__ import annotations

import asyncio
import re

import pytest
from attrs import evolve

from eviction import PassResults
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
    assert re.findall(r"part: (.*) \(", caplog.text) == ["ValueError" if sensitive else "ValueError: hunter2"]
