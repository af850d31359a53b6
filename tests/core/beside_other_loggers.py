"""The library's records in google-cloud-logging, structlog and loguru. `nox -s loggers` installs them and runs this file.

Never call Google's `setup_logging`, `get_default_handler` or `detect_resource` here: they contact a metadata server.
"""

import inspect
import io
import json
import logging
import queue
from contextlib import nullcontext
from logging.handlers import MemoryHandler, QueueHandler, QueueListener

import loguru
import pytest
import structlog
from google.auth.credentials import AnonymousCredentials
from google.cloud.logging import Client, Resource
from google.cloud.logging.handlers import CloudLoggingHandler, StructuredLogHandler
from google.cloud.logging.handlers.transports import Transport

from informer import Quarantine
from tests.core.logging_programs import factory_setting, handled_by, run_troubled_operator
from tests.core.test_log_guard import outline, sync_with_invalid_objects
from tests.observability.test_logging_page import table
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


def drop_duplicates():
    seen = set()
    return lambda record: (line := (record.created, record.getMessage())) not in seen and not seen.add(line)


@pytest.mark.parametrize("logger", ["", "informer"])
@pytest.mark.parametrize("own_filter", [None, lambda: logging.Filter("informer"), drop_duplicates])
async def test_googles_handler_gets_each_line_once(caplog, google, logger, own_filter):
    """When a `CloudLoggingHandler` with any filter receives the records, it should work on, and give each handler each
    line once. The other handlers should still get `resource`.
    """
    await run_troubled_operator()
    usual = [*caplog.records]
    caplog.clear()
    if own_filter:
        google.addFilter(own_filter())
    with handled_by(google, logger):
        await run_troubled_operator()
    assert calls(google.transport.records) == calls(caplog.records) == calls(usual)
    quarantines = [(one.object_name, one.resource) for one in caplog.records if one.name == "informer.degraded"]
    assert quarantines == [("bad", str(WIDGETS))] * 2


@pytest.mark.parametrize("level", [logging.WARNING, logging.ERROR])
async def test_googles_handler_gets_records_of_exactly_its_level(google, level):
    """When a record has exactly the level of Google's handler, it should work on and deliver that record."""
    google.setLevel(level)
    with handled_by(google):
        await run_troubled_operator()
    assert min(one.levelno for one in google.transport.records) == level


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


def move_to_label(record):
    record.labels = {"kind": vars(record).pop("resource")}
    return True


class Labelling(CloudLoggingHandler):
    def handle(self, record):
        move_to_label(record)
        return super().handle(record)


@pytest.mark.parametrize("how", ["filter", "subclass"])
async def test_handler_that_renames_resource_still_finds_it(google, how):
    """When the program's filter or subclass of Google's handler moves `resource` to a label, it should find the field."""
    if how == "filter":
        google.filters.insert(0, move_to_label)
    else:
        google = Labelling(google.client, transport=KeepingTransport, resource=PLACE)
    with handled_by(google, "informer"):
        await sync_with_invalid_objects(1)
    assert [one.labels for one in google.transport.records] == [{"kind": str(WIDGETS)}]


@pytest.mark.parametrize("setup", ["queue", "memory"])
async def test_removing_resource_as_the_manual_says(google, monkeypatch, setup):
    """When Google's handler is behind a queue or a `MemoryHandler`, and the loggers in the
    manual's row have a filter that removes `resource`, it should work on and deliver the lines.
    """

    def drop_resource(record):
        vars(record).pop("resource", None)
        return True

    (row,) = [row for row in table("Field") if row[0] == "`resource`"]
    for name in row[1].split(", "):
        logger = logging.getLogger(name.strip("`"))
        monkeypatch.setattr(logger, "filters", [*logger.filters, drop_resource])
    listener = QueueListener(queue.SimpleQueue(), google)
    first = {"queue": QueueHandler(listener.queue), "memory": MemoryHandler(1, target=google)}
    listener.start()
    try:
        with handled_by(first[setup]):
            await run_troubled_operator()
    finally:
        listener.stop()
    assert {"informer.degraded", "informer.reflector"} <= {one.name for one in google.transport.records}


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
