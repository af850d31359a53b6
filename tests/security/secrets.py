"""Planted secrets, and everything that an informer lets out, to look for them in it."""

import base64
import io
import json
import logging
import traceback
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from attrs import define, field

from informer import Resource

SECRETS = Resource("", "v1", "secrets", kind="Secret")
TOKENS = Resource("example.test", "v1", "tokens", kind="Token", sensitive=True)

TOKEN = "tok3n-of-the-client"
PASSWORD = "hunter2-hunter2"
ENCODED = base64.b64encode(PASSWORD.encode()).decode()
PLANTED = (TOKEN, PASSWORD, ENCODED)


def secret(name: str, version: str = "5", **more: Any) -> dict[str, Any]:
    """A Secret with a secret wherever its author can put one."""
    last = "kubectl.kubernetes.io/last-applied-configuration"
    return {
        "kind": "Secret",
        "apiVersion": "v1",
        "metadata": {
            "name": name,
            "namespace": "default",
            "uid": f"u-{name}",
            "resourceVersion": version,
            "annotations": {last: json.dumps({"data": {"password": ENCODED}}), "note": PASSWORD},
        },
        "data": {"password": ENCODED, "user": ENCODED},  # the paths of problems may come out: no secret as a name
        "stringData": {"password": PASSWORD},
        "spec": {"timeout": PASSWORD},
        **more,
    }


def to_bytes(value: Any) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


@define
class Outlet:
    """Everything that came out: log records with their tracebacks and extras, exceptions, texts of values."""

    texts: list[str] = field(factory=list, repr=False)  # it is itself a local variable of many a frame

    def take(self, *values: object) -> None:
        for value in values:
            self.texts += [str(value), repr(value), rich_text(value)]
            if isinstance(value, BaseException):
                self._exception(value)

    def _exception(self, error: BaseException, *, logged: bool = False) -> None:
        self.texts.append("".join(traceback.format_exception(error)))
        # Rich and Sentry print the local variables too. What the tests themselves hold counts only where a logger got it.
        for frame, _ in traceback.walk_tb(error.__traceback__):
            module = frame.f_globals.get("__name__", "")
            if logged or (module.startswith("informer.") and not module.startswith("informer.testing")):
                where = f"{module}.{frame.f_code.co_name}"
                self.texts += [f"{where}: {name}={value!r}" for name, value in frame.f_locals.items()]
        cause = error.__cause__ or (None if error.__suppress_context__ else error.__context__)
        self.texts += [repr(error.args), repr({k: v for k, v in vars(error).items() if not k.startswith("__")})]
        if cause is not None:
            self.take(cause)

    def record(self, record: logging.LogRecord) -> None:
        self.texts += [logging.Formatter().format(record), repr(record.args)]
        standard = vars(logging.makeLogRecord({}))
        self.texts += [repr(value) for name, value in vars(record).items() if name not in standard]
        if record.exc_info and record.exc_info[1] is not None:
            self._exception(record.exc_info[1], logged=True)

    def metrics(self, registry: Any) -> None:
        from prometheus_client import generate_latest

        self.texts.append(generate_latest(registry).decode())

    @property
    def leaks(self) -> list[str]:
        return [text[:2000] for text in self.texts if any(planted in text for planted in PLANTED)]


def rich_text(value: object) -> str:
    """What Rich prints of a value: it asks `__rich_repr__` first, which every msgspec Struct has."""
    shown = getattr(type(value), "__rich_repr__", None)
    if shown is None:
        return repr(value)
    parts = [part if isinstance(part, tuple) else (None, part) for part in shown(value)]
    return f"{type(value).__name__}({', '.join(f'{part[0]}={rich_text(part[1])}' for part in parts)})"


class _Into(logging.Handler):
    def __init__(self, outlet: Outlet) -> None:
        super().__init__(logging.DEBUG)
        self.outlet = outlet

    def emit(self, record: logging.LogRecord) -> None:
        self.outlet.record(record)


@contextmanager
def logging_into(outlet: Outlet, *names: str) -> Iterator[None]:
    """Take whatever these loggers say, at every level."""
    handler = _Into(outlet)
    before: Mapping[str, int] = {name: logging.getLogger(name).level for name in names}
    for name in names:
        logging.getLogger(name).addHandler(handler)
        logging.getLogger(name).setLevel(logging.DEBUG)
    try:
        yield
    finally:
        for name, level in before.items():
            logging.getLogger(name).removeHandler(handler)
            logging.getLogger(name).setLevel(level)


def shown(error: BaseException) -> str:
    """A traceback as a program would print it."""
    out = io.StringIO()
    traceback.print_exception(error, file=out)
    return out.getvalue()
