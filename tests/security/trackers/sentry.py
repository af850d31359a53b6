"""The real Sentry SDK, version 2 or 3, with a transport that keeps the events in memory."""

import json
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest import mock

import sentry_sdk
from sentry_sdk.integrations.asyncio import enable_asyncio_integration
from sentry_sdk.integrations.logging import LoggingIntegration

from tests.security.secrets import PLANTED

# These modules are on every stack, and their variables list the IDs of other tests, some of which contain a secret.
TEST_RUNNER = ("_pytest.", "pluggy.", "__channelexec__")


class Tracker(sentry_sdk.Transport):
    def __init__(self) -> None:
        super().__init__()
        self.events: list[Any] = []

    def capture_envelope(self, envelope: Any) -> None:
        if event := envelope.get_event():
            self.events.append(event)

    @property
    def exceptions(self) -> list[Any]:
        """The outermost exception of each event that has one."""
        return [event["exception"]["values"][-1] for event in self.events if "exception" in event]

    @property
    def unhandled(self) -> list[str]:
        """The types of the exceptions that left a task."""
        return [one["type"] for one in self.exceptions if one["mechanism"]["type"] == "asyncio"]

    def leaks(self, *more: str, in_program: bool = False) -> list[str]:
        """Where the events show a secret. The variables of the tests' frames count only with `in_program`."""

        def texts(value: Any, where: str) -> Iterator[tuple[str, str]]:
            if isinstance(value, dict) and "abs_path" in value:
                if value["module"].startswith(TEST_RUNNER):
                    return
                if in_program or not value["module"].startswith("tests."):
                    for name, shown in value.get("vars", {}).items():
                        yield f"{value['module']}.{value['function']}: {name}", json.dumps(shown)
            elif isinstance(value, dict):
                for name, part in value.items():
                    yield from texts(part, f"{where}.{name}")
            elif isinstance(value, list):
                for part in value:
                    yield from texts(part, where)
            else:
                yield where, str(value)

        return sorted({where for where, text in texts(self.events, "") for one in (*PLANTED, *more) if one in text})


@contextmanager
def tracking(*, tasks: bool = True, logs: bool = True) -> Iterator[Tracker]:
    """Report the exceptions that leave the running loop's tasks, and the log's errors with the stack that logged them.

    Nothing is scrubbed by its name, and the size limits are raised, so that no secret stays hidden by luck.
    """
    tracker = Tracker()
    unscrubbed = {"event_scrubber": mock.Mock()} if sentry_sdk.VERSION.startswith("2.") else {}
    client = sentry_sdk.Client(
        transport=tracker,
        default_integrations=False,
        integrations=[LoggingIntegration(event_level=logging.ERROR)] if logs else [],
        attach_stacktrace=True,
        release="test",
        **unscrubbed,
    )
    sentry_sdk.get_global_scope().set_client(client)
    try:
        if tasks:
            enable_asyncio_integration()
        with mock.patch.multiple("sentry_sdk.serializer", MAX_DATABAG_BREADTH=100, MAX_DATABAG_DEPTH=8):
            yield tracker
    finally:
        sentry_sdk.get_global_scope().set_client(None)
        sentry_sdk.get_isolation_scope().clear()
        client.close()
