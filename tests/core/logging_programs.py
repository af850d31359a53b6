"""A program that makes the library log with its fields, and the logging setups to run it under."""

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from informer import checks
from informer.testing import FakeApiServer, faults, match
from tests.controller.managing import managing
from tests.controller.operating import EVENTS
from tests.support import WIDGETS

THEIRS = "the program's value"


async def run_troubled_operator() -> None:
    """Run through a 503, an invalid object, and a callback, an index and a reconcile that fail. Assert that it works on."""
    seen, reconciled = [], []

    def fail(obj: Any) -> Any:
        if obj.name == "good":
            raise ValueError("a bug")

    async def reconcile(obj: Any, _context: object) -> None:
        reconciled.append(obj.name)
        if len(reconciled) == 1:
            raise ValueError("a bug")

    async with FakeApiServer([WIDGETS, EVENTS]) as server, managing(server.api_client()) as manager:
        server.create(WIDGETS, {"metadata": {"name": "good"}})
        server.create(WIDGETS, {"metadata": {"name": "bad"}, "spec": {"timeout": "1"}})
        server.faults.add(match("list", WIDGETS), faults.Answer(503))
        widgets = manager.factory.informer(WIDGETS, checks=[checks.duration("spec.timeout")])
        widgets.add_index("failing", fail)
        widgets.add_handler(on_add=lambda obj: (seen.append(obj.name), fail(obj)))
        manager.controller(widgets, reconcile)
        await asyncio.sleep(5)
        server.patch(WIDGETS, "bad", {"spec": {"timeout": "1s"}}, namespace="default")
        await asyncio.sleep(1)
        assert (seen, reconciled, widgets.health.state) == (["good", "bad"], ["good", "good", "bad"], "live")


@contextmanager
def factory_setting(name: str) -> Iterator[None]:
    """Install a record factory that sets an attribute, as in Python's logging cookbook."""
    original = logging.getLogRecordFactory()

    def factory(*args: Any, **kwargs: Any) -> logging.LogRecord:
        record = original(*args, **kwargs)
        setattr(record, name, THEIRS)
        return record

    logging.setLogRecordFactory(factory)
    try:
        yield
    finally:
        logging.setLogRecordFactory(original)


@contextmanager
def handled_by(handler: logging.Handler, logger: str = "") -> Iterator[None]:
    """Add a handler to a logger, which is the root logger by default."""
    logging.getLogger(logger).addHandler(handler)
    try:
        yield
    finally:
        logging.getLogger(logger).removeHandler(handler)
