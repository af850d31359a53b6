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
from collections.abc import Callable, Mapping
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
    # From Python 3.12 on, a filter can return another record.
    fields = vars(result if isinstance(result, logging.LogRecord) else record)
    has_our_resource = isinstance(fields.get("resource"), str) and _is_ours(logger, fields)
    if has_our_resource and _reaches_google(logger, record.levelno):
        del fields["resource"]
    return result


def _is_ours(logger: logging.Logger, fields: Mapping[str, object]) -> bool:
    """Return whether the library logs these fields. The logger of `Quarantine(logger=…)` may be the program's too."""
    return logger.name.startswith(("informer.", "eviction.")) or "quarantine_event" in fields


def _reaches_google(logger: logging.Logger, level: int) -> bool:
    """Return whether a record of this level reaches a `CloudLoggingHandler` of the logger or of its ancestors."""
    google = getattr(sys.modules.get("google.cloud.logging_v2.handlers.handlers"), "CloudLoggingHandler", None)
    if not isinstance(google, type):  # The program has not imported the package, or its tests have mocked it.
        return False
    if any(isinstance(handler, google) and level >= handler.level for handler in logger.handlers):
        return True
    return logger.propagate and logger.parent is not None and _reaches_google(logger.parent, level)
