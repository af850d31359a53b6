"""Filters that the library's log records pass through.

`_escape` keeps untrusted text from forging log lines. The names of some kinds, such as ClusterRoles, may contain line
breaks and terminal escape sequences. Escaping the finished record covers every call site, so none has to remember it.

`_name_the_server` tells the records of several clusters in one process apart. A task declares its API server with
`working_for`, or with `attributed_to` for a single request, and the tasks that it starts inherit that.

`_drop_duplicates` keeps hundreds of short-lived informers, one for each wait, from all reporting the same outage.
"""

import asyncio
import json
import logging
import re
import traceback
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from itertools import zip_longest

from informer._core.log_guard import guard

LOGGERS = (
    "eviction.drain",
    "informer.api",
    "informer.backoff",
    "informer.controller",
    "informer.degraded",
    "informer.degraded.lister_watcher",
    "informer.events",
    "informer.handlers",
    "informer.leaderelection",
    "informer.metrics",
    "informer.models",
    "informer.reflector",
    "informer.store",
)
"""The loggers outside `informer.testing`. Child loggers are listed too, because a filter does not see their records."""

_CONVERSION = re.compile(r"%[^a-zA-Z%]*([a-zA-Z%])")
"""Finds the letter of each placeholder in a template, such as the `f` of `%.1f`."""

_server: ContextVar[str] = ContextVar("_server", default="")
_in_use: defaultdict[tuple[str, asyncio.AbstractEventLoop], int] = defaultdict(int)
"""The number of active `working_for` blocks for each server and event loop, in any thread.

If a task never finishes, its entry stays here, but it is ignored once its event loop is closed.
"""
_DUPLICATE_SECONDS = 60.0
_deduplicating: ContextVar[bool] = ContextVar("_deduplicating", default=False)
_last_logged: dict[tuple[str, str, int], float] = {}
"""When each logging call last produced a record in a `deduplicated` block, by server, source file and line."""


def current_server() -> str:
    """Return the address of the API server that the current task works with, or an empty string if it is unknown."""
    return _server.get()


class attributed_to:  # noqa: N801 - used like a function, as `contextlib.suppress` is
    """Attribute the log records of a block, and of the tasks that it starts, to the API server at `server`.

    If `server` is empty, the records name no server. This is a class because `contextmanager` cannot pass on an
    exception that is a frozen dataclass, which a caller's callback may raise.
    """

    def __init__(self, server: str) -> None:
        self._address = server

    def __enter__(self) -> None:
        self._token = _server.set(self._address)

    def __exit__(self, *_: object) -> None:
        with suppress(ValueError):  # The reset fails if the garbage collector closes the coroutine in another context.
            _server.reset(self._token)


class working_for(attributed_to):  # noqa: N801 - as above
    """Attribute a block's records to `server`, and mark it as in use, so that other servers' records get a prefix.

    The mark keeps the event loop from being garbage-collected until the block ends.
    """

    def __enter__(self) -> None:
        self._key = self._address, asyncio.get_running_loop()
        _in_use[self._key] += 1
        super().__enter__()

    def __exit__(self, *_: object) -> None:
        super().__exit__()
        _in_use[self._key] -= 1
        if _in_use[self._key] == 0:
            del _in_use[self._key]


@contextmanager
def deduplicated() -> Iterator[None]:
    """Let all such blocks in the process, and the tasks that they start, log each kind of record once a minute.

    A logger whose level is DEBUG still logs every record.
    """
    token = _deduplicating.set(True)
    try:
        yield
    finally:
        with suppress(ValueError):  # as in `attributed_to`
            _deduplicating.reset(token)


def _drop_duplicates(record: logging.LogRecord) -> bool:
    """Return False for a record of a `deduplicated` block if the same call has logged about this server recently."""
    if not _deduplicating.get() or logging.getLogger(record.name).isEnabledFor(logging.DEBUG):
        return True
    # There is no lock, because a race between threads costs only a duplicate line.
    for known, logged_at in _last_logged.copy().items():
        if abs(record.created - logged_at) >= _DUPLICATE_SECONDS:  # the wall clock can be set back
            _last_logged.pop(known, None)
    call = (_server.get(), record.pathname, record.lineno)
    if call in _last_logged:
        return False
    _last_logged[call] = record.created
    return True


def _name_the_server(record: logging.LogRecord) -> bool:
    """Set a record's `api_server` field. If the process uses several servers, also prefix the message with it."""
    if server := _server.get():
        record.api_server = server
        if any(other not in {server, ""} and not loop.is_closed() for other, loop in _in_use.copy()):
            record.msg = f"[{server.replace('%', '%%') if record.args else server}] {record.msg}"
    return True


def _escape(record: logging.LogRecord) -> bool:
    """Escape any unprintable characters in a record's message and `key` field, and in its traceback if the key has any."""
    # A filter must not raise into the code that logs. The handler will meet the same error and report it.
    with suppress(Exception):
        key = getattr(record, "key", None)
        has_unsafe_key = isinstance(key, str) and not key.isprintable()
        if has_unsafe_key:
            record.key = printable(str(key))
        if not record.getMessage().isprintable():
            _escape_message(record)
        # Setting `exc_text` bypasses the program's `Formatter.formatException`, which may redact secrets. So do that
        # only if the exception may quote a name that could forge a line.
        if has_unsafe_key and record.exc_info and record.exc_info[1] is not None:
            record.exc_text = _escaped_traceback(record.exc_info[1])
    return True


def _escape_message(record: logging.LogRecord) -> None:
    """Escape the arguments of a record and keep its template, by which filters and error trackers recognize it."""
    if record.args and isinstance(record.args, tuple):
        conversions = [found for found in _CONVERSION.findall(str(record.msg)) if found != "%"]
        record.args = tuple(
            printable(str(argument)) if conversion == "s" and not str(argument).isprintable() else argument
            for argument, conversion in zip_longest(record.args, conversions)
        )
    message = record.getMessage()
    if not message.isprintable():  # The cause is the template itself, or an object's `repr`.
        record.msg = printable(message)
        record.args = ()


def _escaped_traceback(error: BaseException) -> str | None:
    """Format a traceback whose messages contain unprintable characters. Return None to leave it to the formatter.

    Many exceptions have messages of several lines, so line breaks are kept. The lines that follow are indented, so
    that none of them can pass for a log line.
    """
    unsafe = {text for text in _messages(error) if not text.isprintable()}
    if not unsafe:
        return None
    lines = []
    for part in traceback.format_exception(error):
        indent = "    " if any(text in part for text in unsafe) else ""
        first, *rest = part.removesuffix("\n").split("\n")
        lines += [first, *(indent + line for line in rest)]
    return "\n".join(map(printable, lines))


def _messages(error: BaseException) -> Iterator[str]:
    """Yield the messages of an exception, of its causes, and of the members of exception groups."""
    pending: list[BaseException | None] = [error]
    seen = set()
    while pending:
        current = pending.pop()
        if current is None or id(current) in seen:
            continue
        seen.add(id(current))
        yield str(current)
        pending += [current.__cause__, current.__context__]
        if isinstance(current, BaseExceptionGroup):
            pending += current.exceptions


def printable(text: str) -> str:
    """Replace each unprintable character with its JSON escape, as the quarantine's log lines do."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else json.dumps(c)[1:-1] for c in text).replace("\x7f", "\\u007f")


for _name in LOGGERS:
    guard(logging.getLogger(_name))
    logging.getLogger(_name).addFilter(_drop_duplicates)
    logging.getLogger(_name).addFilter(_escape)
    logging.getLogger(_name).addFilter(_name_the_server)
