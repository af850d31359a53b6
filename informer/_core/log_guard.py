"""Keeps an exception from the program's logging setup from reaching the library code that logs.

`guard` wraps the three methods of a logger that run the program's code:

1. `_make_record` runs the record factory. If that has set one of the library's fields, its value is kept.
2. `_filter` runs the logger's filters.
3. `_call_handlers` runs the handlers. If one raises, it gets the record again without the field `resource`, which some
   handlers reserve for their own type (`_deliver_again`). The remaining handlers get the original record.

A line that cannot be delivered is written to stderr, together with the exception.
"""

import copy
import logging
import sys
import traceback
from collections.abc import Callable, Iterator, Mapping
from contextlib import nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Any

_PATHNAME = 2
_EXTRA = 8
"""The positions of two arguments that a logger passes to its `makeRecord`."""
_QUARANTINE_FOLDER = str(Path(__file__).parents[1] / "_degraded")


def guard(logger: logging.Logger) -> None:
    """Keep the library's calls of a logger from raising. This is idempotent."""
    # The wrappers look up the class's method for each record, because Sentry and ddtrace replace it at any time.
    vars(logger).setdefault("makeRecord", partial(_make_record, logger))
    vars(logger).setdefault("filter", partial(_filter, logger))
    vars(logger).setdefault("callHandlers", partial(_call_handlers, logger))


def _make_record(logger: logging.Logger, /, *args: Any, **kwargs: Any) -> logging.LogRecord:
    """Create a record as usual. If that fails, create it without the fields, and add those that are still free."""
    make: Callable[..., logging.LogRecord] = partial(type(logger).makeRecord, logger, **kwargs)
    try:
        return make(*args)
    except Exception:
        if len(args) <= _EXTRA or not _is_ours(logger, args[_PATHNAME], args[_EXTRA] or {}):
            raise
    try:
        record = make(*args[:_EXTRA], {}, *args[_EXTRA + 1 :])
    except Exception:  # noqa: BLE001 - the program's record factory
        record = logging.LogRecord(*args[:_EXTRA])
    for name, value in (args[_EXTRA] or {}).items():
        vars(record).setdefault(name, value)
    return record


def _filter(logger: logging.Logger, /, record: logging.LogRecord) -> bool | logging.LogRecord:
    """Apply the logger's filters. If one raises, no handler gets the record, because that filter may redact it."""
    try:
        return type(logger).filter(logger, record)
    except Exception as error:
        if not _is_ours(logger, record.pathname, vars(record)):
            raise
        _write_to_stderr(record, error)
        return False


def _call_handlers(logger: logging.Logger, /, record: logging.LogRecord) -> None:
    """Pass a record to the handlers, and recover if one of them raises."""
    try:
        type(logger).callHandlers(logger, record)
    except Exception as error:
        if not _is_ours(logger, record.pathname, vars(record)):
            raise
        _recover(logger, record, error.with_traceback(error.__traceback__ and error.__traceback__.tb_next))


# This function is on the stack while the handlers run. A bridge such as loguru's takes the first frame outside the file
# of `logging` for the caller, and would attribute every line to this module.
_call_handlers.__code__ = _call_handlers.__code__.replace(co_filename=logging.__file__)


def _is_ours(logger: logging.Logger, pathname: str, fields: Mapping[str, object]) -> bool:
    """Return whether the library has made a logging call. The logger of `Quarantine(logger=…)` may be the program's too."""
    if logger.name.startswith(("informer.", "eviction.")):
        return True
    return "quarantine_event" in fields or pathname.startswith(_QUARANTINE_FOLDER)


def _recover(logger: logging.Logger, record: logging.LogRecord, error: Exception) -> None:
    """Deliver a record to the handler that has raised `error`, and to the handlers that come after it."""
    handlers = _handlers(logger, record.levelno)
    failed = next((handler for handler in handlers if _calls_of(handler, error)), None)
    if failed is None:
        _write_to_stderr(record, error)
        return
    _deliver_again(failed, record, error)
    for handler in handlers:
        try:
            handler.handle(record)
        except Exception as later_error:  # noqa: BLE001 - the program's handler
            _deliver_again(handler, record, later_error)


def _handlers(logger: logging.Logger, level: int) -> Iterator[logging.Handler]:
    """Yield the handlers of the logger and of its ancestors that receive a record of this level."""
    yield from [handler for handler in logger.handlers if level >= handler.level]
    if logger.propagate and logger.parent is not None:
        yield from _handlers(logger.parent, level)


def _calls_of(handler: logging.Handler, error: Exception) -> dict[str, Mapping[str, object]]:
    """Return the local variables of each method of a handler that an exception has passed through, by its name."""
    frames = (frame for frame, _ in traceback.walk_tb(error.__traceback__))
    return {frame.f_code.co_name: frame.f_locals for frame in frames if frame.f_locals.get("self") is handler}


def _deliver_again(handler: logging.Handler, record: logging.LogRecord, error: Exception) -> None:
    """Repeat a failed call of `emit` without the field `resource`.

    The record is the one that `emit` has received. The handler's filters are thus neither bypassed nor run again, which
    would make a filter for duplicates drop it.
    """
    filtered = _calls_of(handler, error).get("emit", {}).get("record")
    resource = vars(record).get("resource")
    if not isinstance(filtered, logging.LogRecord) or resource is None:
        _write_to_stderr(record, error)
        return
    reduced = copy.copy(filtered)
    for name, value in vars(filtered).items():
        if value is resource:  # a filter may have copied the field, as that of Google's `CloudLoggingHandler` does
            setattr(reduced, name, None)
    try:
        with handler.lock or nullcontext():
            handler.emit(reduced)
    except Exception:  # noqa: BLE001 - the program's handler
        _write_to_stderr(record, error)


def _write_to_stderr(record: logging.LogRecord, error: Exception) -> None:
    """Report a lost line as `Handler.handleError` does, but without chained exceptions, which may quote a Secret."""
    with suppress(Exception):  # stderr may be closed
        trace = "".join(traceback.format_exception(error, chain=False))
        sys.stderr.write(f"--- Logging error ---\n{trace}{record.levelname} {record.name}: {record.getMessage()!r}\n")
