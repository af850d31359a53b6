"""The library's records in google-cloud-logging, structlog and loguru. `nox -s loggers` installs them and runs this file.

Never call Google's `setup_logging`, `get_default_handler` or `detect_resource` here: they contact a metadata server.
"""

from __future__ import annotations

import inspect
import io
import json
import logging
import logging.handlers
import queue
from contextlib import nullcontext

import loguru
import pytest
import structlog
from google.auth.credentials import AnonymousCredentials
from google.cloud.logging import Client, Resource
from google.cloud.logging.handlers import CloudLoggingHandler, StructuredLogHandler
from google.cloud.logging.handlers.transports import Transport

from informer import Quarantine
from tests.core.logging_programs import factory_setting, handled_by, run_troubled_operator
from tests.core.test_log_fields import outline, sync_with_invalid_objects
from tests.support import WIDGETS

PLACE = Resource("global", {})


class KeepingTransport(Transport):
    def __init__(self, *_args, **_kwargs):
        self.records = []

    def send(self, record, _message, *, resource, **_kwargs):
        assert resource == PLACE
        self.records.append(record)


@pytest.fixture
def google():
    client = Client(project="test", credentials=AnonymousCredentials(), _use_grpc=False)
    return CloudLoggingHandler(client, transport=KeepingTransport, resource=PLACE)


def calls(records):
    return [entry[:-1] for entry in outline(records)]


@pytest.mark.parametrize("logger", ["", "informer"])
async def test_googles_handler_gets_each_line_once_without_resource(caplog, google, logger):
    """When a `CloudLoggingHandler` receives the records, it should work on, and give each handler each line once, without
    `resource` and with the other fields.
    """
    await run_troubled_operator()
    usual = [*caplog.records]
    caplog.clear()
    with handled_by(google, logger):
        await run_troubled_operator()
    assert calls(google.transport.records) == calls(caplog.records) == calls(usual)
    assert not any(hasattr(one, "resource") for one in caplog.records)
    assert [one.object_name for one in caplog.records if one.name == "informer.degraded"] == ["bad", "bad"]


async def test_resource_stays_in_records_that_do_not_reach_google(caplog, google, monkeypatch):
    """When the handler's level or `propagate` keeps a record from Google's handler, it should keep `resource`."""
    with handled_by(google):
        google.setLevel(logging.CRITICAL)
        await sync_with_invalid_objects(1)
        google.setLevel(logging.NOTSET)
        monkeypatch.setattr(logging.getLogger("informer"), "propagate", False)
        with handled_by(caplog.handler, "informer"):
            await sync_with_invalid_objects(1)
    assert [one.resource for one in caplog.records] == [str(WIDGETS)] * 2
    assert google.transport.records == []


async def test_programs_own_resource_reaches_google(google):
    """When a quarantine shares the program's logger, it should omit its own `resource`, and leave the program's."""
    with handled_by(google):
        await sync_with_invalid_objects(1, Quarantine(logger="program"))
        logging.getLogger("program").error("text", extra={"resource": PLACE})
    assert [getattr(one, "resource", None) for one in google.transport.records] == [None, PLACE]


async def test_loggers_filter_still_sees_resource(google):
    """When the program's filter on a logger renames `resource` for Google's handler, it should still find the field."""

    def rename(record):
        record.kube_resource = vars(record).pop("resource")
        return True

    logging.getLogger("program.renaming").addFilter(rename)
    with handled_by(google):
        await sync_with_invalid_objects(1, Quarantine(logger="program.renaming"))
    assert [one.kube_resource for one in google.transport.records] == [str(WIDGETS)]


@pytest.mark.parametrize("buffer", ["queue", "memory"])
async def test_filter_protects_a_handler_behind_another(google, buffer):
    """When Google's handler is behind a queue or a `MemoryHandler` whose filter removes `resource`, it should get the line."""

    def drop_resource(record):
        if record.name.startswith("informer."):
            vars(record).pop("resource", None)
        return True

    records = queue.SimpleQueue()
    front = (
        logging.handlers.QueueHandler(records)
        if buffer == "queue"
        else logging.handlers.MemoryHandler(9, target=google)
    )
    front.addFilter(drop_resource)
    listener = logging.handlers.QueueListener(records, google)
    listener.start()
    try:
        with handled_by(front):
            await sync_with_invalid_objects(1)
    finally:
        listener.stop()
    assert [one.object_name for one in google.transport.records] == ["bad-00"]


async def test_structured_log_handler_gets_todays_records(caplog):
    """When Google's `StructuredLogHandler` receives a record, it should keep `resource`, because that handler accepts it."""
    stream = io.StringIO()
    with handled_by(StructuredLogHandler(stream=stream)):
        await sync_with_invalid_objects(1)
    (record,) = [one for one in caplog.records if one.name == "informer.degraded"]
    assert record.resource == str(WIDGETS)
    entry = json.loads(stream.getvalue().splitlines()[-1])
    assert entry["logging.googleapis.com/sourceLocation"]["function"] == record.funcName


@pytest.mark.parametrize("clash", [False, True])
async def test_structlog_and_loguru_name_the_logging_call(caplog, clash):
    """When structlog and loguru's recipe look for a record's caller, they should find the logging call."""

    class Intercept(logging.Handler):
        def emit(self, record):
            frame, depth = inspect.currentframe(), 0
            while depth == 0 or frame.f_code.co_filename == logging.__file__:
                frame, depth = frame.f_back, depth + 1
            loguru.logger.opt(depth=depth).log(record.levelname, record.getMessage())

    stream, lines = io.StringIO(), []
    callsite = structlog.processors.CallsiteParameterAdder([structlog.processors.CallsiteParameter.FUNC_NAME])
    structured = logging.StreamHandler(stream)
    structured.setFormatter(
        structlog.stdlib.ProcessorFormatter(foreign_pre_chain=[callsite], processor=structlog.processors.JSONRenderer())
    )
    sink = loguru.logger.add(lines.append)
    try:
        with handled_by(structured), handled_by(Intercept()), factory_setting("resource") if clash else nullcontext():
            await run_troubled_operator()
    finally:
        loguru.logger.remove(sink)
    functions = [one.funcName for one in caplog.records]
    assert functions
    assert [line.record["function"] for line in lines] == functions
    assert [
        json.loads(line)["func_name"] for line in stream.getvalue().splitlines() if line.startswith("{")
    ] == functions
