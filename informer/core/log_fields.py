"""Omits a field from a log record if the program's own logging uses that name, because the logging call would raise.

`tolerate_clashes` wraps two methods of a logger:

1. `_make_record` keeps the attributes that the program's record factory has set, and adds the remaining fields.
2. `_filter` removes `resource` from a record that is about to reach Google's `CloudLoggingHandler`.

Both return before any handler runs. A wrapper around the logging call itself would be on the stack while the handlers
run, and structlog and loguru would name it as the caller.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any

_EXTRA = 8
"""The position of `extra` among the arguments that a logger passes to its `makeRecord`."""


def tolerate_clashes(logger: logging.Logger) -> None:
    """Keep the library's fields from making a logger raise. This is idempotent."""
    # The wrappers look up the class's method for each record, because ddtrace and others replace it at any time.
    vars(logger).setdefault("makeRecord", partial(_make_record, logger))
    vars(logger).setdefault("filter", partial(_filter, logger))


def _make_record(logger: logging.Logger, /, *args: Any, **kwargs: Any) -> logging.LogRecord:
    """Create a record as usual. If a field clashes with an attribute, create it again without that field."""
    make: Callable[..., logging.LogRecord] = partial(type(logger).makeRecord, logger, **kwargs)
    fields = args[_EXTRA] if len(args) > _EXTRA else None
    try:
        return make(*args)
    except KeyError:
        if not fields or not _is_ours(logger, fields):
            raise
    record = make(*args[:_EXTRA], {}, *args[_EXTRA + 1 :])
    for name, value in fields.items():
        vars(record).setdefault(name, value)
    return record


def _filter(logger: logging.Logger, /, record: logging.LogRecord) -> bool | logging.LogRecord:
    """Apply the logger's filters, and then remove the field `resource` if Google's handler would fail on it.

    That handler expects its own class `Resource` there. The filters run first, because one of them may rename the field.
    """
    result: bool | logging.LogRecord = type(logger).filter(logger, record)
    if isinstance(result, logging.LogRecord):
        record = result  # From Python 3.12 on, a filter can replace the record, and with it the level.
    fields = vars(record)
    has_our_resource = isinstance(fields.get("resource"), str) and _is_ours(logger, fields)
    if has_our_resource and any(map(_is_googles_own, _handlers(logger, record.levelno))):
        del fields["resource"]
    return result


def _is_ours(logger: logging.Logger, fields: Mapping[str, object]) -> bool:
    """Return whether the library logs these fields. The logger of `Quarantine(logger=…)` may be the program's too."""
    return logger.name.startswith(("informer.", "eviction.")) or "quarantine_event" in fields


def _handlers(logger: logging.Logger, level: int) -> Iterator[logging.Handler]:
    """Yield the handlers of the logger and of its ancestors that receive a record of this level."""
    yield from (handler for handler in logger.handlers if level >= handler.level)
    if logger.propagate and logger.parent is not None:
        yield from _handlers(logger.parent, level)


def _is_googles_own(handler: logging.Handler) -> bool:
    """Return whether a handler is a `CloudLoggingHandler` that the program has not customized.

    A filter or an override may already reject our records or rename the field. That program works, and may rely on the
    field. Calling its code to find out is not safe, because a filter that drops duplicates would then drop the record.
    """
    google: Any = sys.modules.get("google.cloud.logging_v2.handlers.handlers")
    cls = getattr(google, "CloudLoggingHandler", None)
    if cls is None or not isinstance(handler, cls):
        return False
    for name in ("handle", "filter", "emit"):
        if getattr(getattr(handler, name), "__func__", None) is not getattr(cls, name):
            return False
    googles_filter = getattr(google, "CloudLoggingFilter", None)  # google-cloud-logging has had it only since 2.4.
    return all(type(one) is googles_filter for one in handler.filters)
