"""A log field whose name the program's own logging uses is omitted. See also beside_other_loggers.py."""

from __future__ import annotations

import ast
import copy
import logging
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from informer import DegradedListerWatcher, Quarantine, SharedInformer, wait_for
from informer.core.logs import LOGGERS
from informer.testing import FakeApiServer, faults, match
from tests.core.logging_programs import THEIRS, factory_setting, handled_by, run_troubled_operator
from tests.observability.test_logging_page import table
from tests.support import TIMEOUT_CHECK, WIDGETS, names, source

FIELDS = [row[0].strip("`") for row in table("Field")]


def outline(records, *, without=""):
    """Return what does not vary between two runs: each record's call, and the names of its other attributes."""
    return sorted(
        (one.name, one.levelno, one.msg, one.pathname, one.lineno, one.funcName, sorted(vars(one).keys() - {without}))
        for one in records
    )


def lines_of_calls_with_fields(path, name):
    nodes = ast.walk(ast.parse(Path(path).read_text()))
    (function,) = [node for node in nodes if isinstance(node, ast.FunctionDef) and node.name == name]
    return [node.lineno for node in ast.walk(function) if isinstance(node, ast.Call) and "extra=" in ast.unparse(node)]


async def sync_with_invalid_objects(count, quarantine=None):
    fake = source("good")
    for number in range(count):
        fake.create(f"bad-{number:02}", {"timeout": "1"})
    async with SharedInformer(DegradedListerWatcher(fake, checks=[TIMEOUT_CHECK], quarantine=quarantine)) as informer:
        await informer.wait_for_sync(timeout=0.5)
        assert (names(informer.lister.list()), fake.count("list")) == (["good"], 1)


async def test_factory_that_sets_namespace_does_not_delay_the_sync(caplog):
    """When a record factory sets `namespace` and twenty objects are invalid, it should sync at once and name each
    object, in records that have the factory's value and all other fields.
    """
    with factory_setting("namespace"):
        await sync_with_invalid_objects(20)
    assert [(one.object_name, one.namespace, one.resource, one.quarantine_event) for one in caplog.records] == [
        (f"bad-{number:02}", THEIRS, str(WIDGETS), "first") for number in range(20)
    ]


@pytest.mark.parametrize("field", FIELDS)
async def test_factory_may_set_any_documented_field(caplog, field):
    """When a record factory sets a field that metrics.md lists, it should work on and log the same records as without
    the factory. They should keep the factory's value, except in `api_server`, which has never clashed.
    """
    await run_troubled_operator()
    usual = [*caplog.records]
    assert len({one.name for one in usual}) == 5
    caplog.clear()
    with factory_setting(field):
        await run_troubled_operator()
        assert outline(caplog.records, without=field) == outline(usual, without=field)
        assert {getattr(one, field) == THEIRS for one in caplog.records} == {field != "api_server"}
        caplog.clear()
        for name in LOGGERS:  # for the fields of rarer lines
            logging.getLogger(name).error("text", extra=dict.fromkeys(FIELDS, "ours"))
    expected = {name: THEIRS if name == field else "ours" for name in FIELDS}
    assert [{name: getattr(one, name) for name in FIELDS} for one in caplog.records] == [expected] * len(LOGGERS)


async def test_records_without_a_clash_name_their_logging_call(caplog):
    """When nothing clashes, it should create each record once, and locate it at the call that passes its fields."""
    with patch("logging._logRecordFactory", wraps=logging.LogRecord) as factory:
        await run_troubled_operator()
    assert factory.call_count == len(caplog.records)
    assert {one.module for one in caplog.records} == {"errors", "failure_log", "quarantine_log", "reporting"}
    for one in caplog.records:
        assert one.lineno in lines_of_calls_with_fields(one.pathname, one.funcName)


async def test_waits_still_tell_their_lines_apart(caplog):
    """When a wait logs a failure and the recovery while a field clashes, it should drop neither line as a duplicate."""
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        server.create(WIDGETS, {"metadata": {"name": "a"}})
        server.faults.add(match("list"), faults.Answer(503))
        with factory_setting("failures"), patch.dict("informer.core.logs._last_logged", clear=True):
            await wait_for(api, WIDGETS, "a", bool, namespace="default", timeout=60)
    assert [one.funcName for one in caplog.records] == ["failed", "recovered"]


class OwnStacklevel(logging.Logger):
    def error(self, msg, *args, **kwargs):
        super().error(msg, *args, stacklevel=2, **kwargs)


@pytest.mark.parametrize("logger_class", [logging.Logger, OwnStacklevel])
async def test_quarantines_own_logger_tolerates_a_clash(caplog, logger_class):
    """When a quarantine has the program's logger, whose class may pass its own `stacklevel`, it should omit a clashing
    field there too. The program's own calls of that logger should still raise.
    """
    name = f"program.{logger_class.__name__}"
    with patch.object(logging.Logger.manager, "loggerClass", logger_class):
        logger = logging.getLogger(name)
    with factory_setting("namespace"):
        await sync_with_invalid_objects(1, Quarantine(logger=name))
        with pytest.raises(KeyError, match="namespace"):
            logger.error("text", extra={"namespace": "shop"})
    assert [(one.name, one.filename, one.object_name, one.namespace) for one in caplog.records] == [
        (name, "quarantine_log.py", "bad-00", THEIRS)
    ]


async def test_later_patch_of_make_record_takes_effect(caplog):
    """When a tracer replaces `Logger.makeRecord` after the import, it should create the library's records too."""
    original = logging.Logger.makeRecord

    def traced(*args, **kwargs):
        record = original(*args, **kwargs)
        record.trace_id = 7
        return record

    with patch.object(logging.Logger, "makeRecord", traced), factory_setting("namespace"):
        await sync_with_invalid_objects(1)
    assert [(one.trace_id, one.object_name) for one in caplog.records] == [(7, "bad-00")]


class LikeGooglesHandler(logging.Handler):
    """Replaces Google's handler, because CI installs that package only on Python 3.11."""

    def emit(self, record):
        assert not hasattr(record, "resource")


@pytest.mark.parametrize(
    ("google_level", "copy_level"), [(logging.ERROR, logging.WARNING), (logging.CRITICAL, logging.CRITICAL)]
)
async def test_level_of_a_filters_copy_selects_the_handlers(caplog, monkeypatch, google_level, copy_level):
    """When a logger's filter returns a copy of an error with another level, it should omit `resource` only if Google's
    handler receives the copy. Python 3.11 ignores the copy, so there the original's level should decide.
    """

    def change_level(record):
        changed = copy.copy(record)
        changed.levelno = copy_level
        return changed

    module = SimpleNamespace(CloudLoggingHandler=LikeGooglesHandler)
    monkeypatch.setitem(sys.modules, "google.cloud.logging_v2.handlers.handlers", module)
    monkeypatch.setattr(logging.getLogger("program.copying"), "filters", [change_level])
    with handled_by(LikeGooglesHandler(google_level)):
        await sync_with_invalid_objects(1, Quarantine(logger="program.copying"))
    level = copy_level if sys.version_info >= (3, 12) else logging.ERROR
    assert [(one.levelno, hasattr(one, "resource")) for one in caplog.records] == [(level, level < google_level)]


@pytest.mark.parametrize("error", [KeyError("namespace"), AttributeError("resource")])
def test_handlers_exception_is_not_caught(error):
    """When the program's handler raises, it should pass the exception on, and not send the record a second time."""
    handler = logging.Handler()
    with patch.object(handler, "emit", side_effect=error) as emit, handled_by(handler), factory_setting("namespace"):
        with pytest.raises(type(error)) as raised:
            logging.getLogger("informer.degraded").error("text", extra={"namespace": "shop", "resource": "pods.v1"})
    assert (raised.value, emit.call_count) == (error, 1)
