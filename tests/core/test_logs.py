"""Log records name their API server, and untrusted strings in them are escaped."""

import asyncio
import io
import logging
from contextlib import AsyncExitStack
from typing import Any

import pytest

from informer import ApiListerWatcher, InformerFactory, Resource, SharedInformer, checks
from informer._client.adapters.api_client import find_api_client
from informer._core import logs
from informer.controller import LeaderElector, Manager, TerminalError
from informer.testing import FakeApiServer, faults, match
from tests.clients import open_client
from tests.controller.managing import managing
from tests.support import PODS, WIDGETS

LEASES = Resource.parse("leases.v1.coordination.k8s.io")


def fail(_: object) -> Any:
    raise ValueError("a bug")


async def reconcile(_obj: object, _context: object) -> None:
    raise ValueError("a bug")


async def troubles(stack: AsyncExitStack) -> str:
    """Start a cluster in which everything goes wrong; returns its address."""
    server = await stack.enter_async_context(FakeApiServer([WIDGETS, PODS, LEASES]))
    api = await stack.enter_async_context(server.api_client())
    server.create(WIDGETS, {"metadata": {"name": "good"}})
    server.create(WIDGETS, {"metadata": {"name": "bad"}, "spec": {"timeout": "1"}})
    server.faults.add(match("list", PODS), faults.Answer(403), times=None)
    factory = await stack.enter_async_context(InformerFactory(api, wrap=lambda source: source))
    widgets = factory.informer(WIDGETS, checks=[checks.duration("spec.timeout")])
    await stack.enter_async_context(SharedInformer(ApiListerWatcher(api, PODS)))
    manager = Manager("operator", api=api, leader_election=False, port=None, handle_signals=False)
    await manager.start()
    stack.push_async_callback(manager.stop)
    manager.controller(manager.factory.informer(WIDGETS), reconcile)
    await stack.enter_async_context(LeaderElector(api, "operator", identity="me").lead())
    await widgets.wait_for_sync()
    widgets.add_handler(on_add=fail)  # from a task that works for no cluster
    return server.url


@pytest.mark.long
async def test_messages_name_the_server_if_there_are_several(caplog: pytest.LogCaptureFixture) -> None:
    """When a process uses two API servers, each log message should start with the address of the server that it is
    about. With one server there should be no prefix.
    """
    caplog.set_level(logging.INFO, "informer")
    async with AsyncExitStack() as stack:
        first = await troubles(stack)
        await asyncio.sleep(1)
        alone = [*caplog.records]
        assert {(one.api_server, one.getMessage().startswith("[")) for one in alone} == {(first, False)}
        caplog.clear()
        second = await troubles(stack)
        await asyncio.sleep(10)
    named = {(one.name, one.getMessage().partition(" ")[0]) for one in caplog.records}
    loggers = {f"informer.{name}" for name in ("reflector", "degraded", "handlers", "controller", "leaderelection")}
    assert {one.name for one in alone} == loggers
    assert {name for name, start in named if start == f"[{second}]"} == loggers
    assert ("informer.controller", f"[{first}]") in named
    assert {start for _, start in named} == {f"[{first}]", f"[{second}]"}


@pytest.mark.parametrize("arguments", [(), ("x",)])
async def test_logged_address_omits_the_password(caplog: pytest.LogCaptureFixture, arguments: tuple[str, ...]) -> None:
    """When the library starts a log message with the API server's URL, it should leave out any username and password. A
    `%20` in the URL should not be mistaken for a logging placeholder.
    """
    async with open_client("kubernetes_asyncio", "http://me:s3cret@127.0.0.1:1/a%20b/") as api:
        with logs.working_for("other"), logs.working_for(find_api_client(api).server):
            logging.getLogger("informer.api").warning("%s" if arguments else "x", *arguments)
    assert caplog.messages == ["[http://127.0.0.1:1/a%20b] x"]


@pytest.mark.parametrize("name", logs.LOGGERS)
def test_log_arguments_are_escaped_without_changing_the_format_string(
    caplog: pytest.LogCaptureFixture, name: str
) -> None:
    """When one of the library's loggers gets a `%s` argument that contains a line break, it should escape that argument
    and leave the record's format string unchanged.
    """
    template = "100%% of %s and %r failed %d times in %.1f s: %s (%s)"
    logging.getLogger(name).error(template, "a\nb", "c\nd", 3, 0.25, ValueError("\x1b[2J%s"), WIDGETS)
    (record,) = caplog.records
    assert (record.msg, record.args) == (template, ("a\\nb", "c\nd", 3, 0.25, "\\u001b[2J%s", WIDGETS))
    assert record.getMessage().isprintable()


class TwoLines:
    def __repr__(self) -> str:
        return "a\nb"


@pytest.mark.parametrize("call", [("a\nb",), ("a\n%s", "b"), ("%r", TwoLines()), ("%(text)s", {"text": "a\nb"})])
def test_newline_in_a_log_message_is_escaped_wherever_it_comes_from(
    caplog: pytest.LogCaptureFixture, call: tuple[Any, ...]
) -> None:
    """When a log message contains a newline, whether from the format string or an argument, the library's logger should
    replace it with a backslash and an "n", so that the message stays on one line.
    """
    logging.getLogger("informer.api").error(*call)
    assert caplog.messages == ["a\\nb"]


async def test_multiline_reconcile_error_keeps_the_log_template(caplog: pytest.LogCaptureFixture) -> None:
    """When a reconcile raises an error with a two-line message, the controller should log it with the newline escaped
    in `LogRecord.args`. `LogRecord.msg` should remain the unformatted template, so that alerts can match it.
    """

    async def give_up(_obj: object, _context: object) -> None:
        raise TerminalError("one\ntwo")

    async with FakeApiServer([WIDGETS]) as server, managing(server.api_client()) as manager:
        server.create(WIDGETS, {"metadata": {"name": "a"}})
        manager.controller(manager.factory.informer(WIDGETS), give_up)
        await asyncio.sleep(1)
    (record,) = [record for record in caplog.records if record.levelno == logging.ERROR]
    assert (record.msg, record.args[2]) == ("controller %s: %s failed: %s (%s)", "TerminalError: one\\ntwo")


async def test_multiline_error_is_left_to_the_programs_formatter(monkeypatch: pytest.MonkeyPatch) -> None:
    """When an exception has a message of several lines, the program's formatter should still format its traceback."""

    class Redacting(logging.Formatter):
        def formatException(self, _exc_info: object) -> str:
            return "redacted"

    async def log_in(_obj: object, _context: object) -> None:
        raise ValueError("login failed\npassword")

    handler = logging.StreamHandler(io.StringIO())
    handler.setFormatter(Redacting("%(levelname)s"))
    monkeypatch.setattr(logging.getLogger("informer.controller"), "handlers", [handler])
    async with FakeApiServer([WIDGETS]) as server, managing(server.api_client()) as manager:
        server.create(WIDGETS, {"metadata": {"name": "a"}})
        manager.controller(manager.factory.informer(WIDGETS), log_in)
        await asyncio.sleep(0.1)
    assert handler.stream.getvalue() == "ERROR\nredacted\n"
