"""What a started `Manager` does if the program raises an exception that does not derive from `Exception`."""

import asyncio
import gc
import subprocess
import sys

import pytest
from prometheus_client import CollectorRegistry

from informer import InformerOptions
from informer.controller import Manager
from tests.controller.managing import Calls
from tests.controller.operating import WEBSITES, website


class Abort(BaseException):
    pass


def abort(*_arguments):
    raise Abort("hunter2")


async def abort_later(*_arguments):
    await asyncio.sleep(1)
    abort()


SOURCES = {
    "reconcile": lambda manager, websites: manager.controller(websites, abort_later),
    "singleton": lambda manager, _websites: manager.singleton(abort_later),
    "task": lambda manager, _websites: manager.task(abort_later),
    "handler": lambda _manager, websites: websites.add_handler(on_add=abort),
    "on_deleted": lambda manager, websites: manager.controller(websites, Calls()).on_deleted(abort),
    "async on_deleted": lambda manager, websites: manager.controller(websites, Calls()).on_deleted(abort_later),
}


async def start_and_fail(server, api, source, *, elect):
    fatal = []
    options = InformerOptions(registry=CollectorRegistry())
    manager = Manager(
        "test", api=api, leader_election=elect, port=None, handle_signals=False, options=options, on_fatal=fatal.append
    )
    server.create(WEBSITES, website())
    await manager.start()
    SOURCES[source](manager, manager.factory.informer(WEBSITES))
    await asyncio.sleep(5)
    server.delete(WEBSITES, "a", namespace="shop")
    await asyncio.sleep(30)
    return manager, fatal


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("elect", [False, True])
@pytest.mark.parametrize("source", SOURCES)
async def test_base_exception_is_fatal(server, caplog, source, elect):
    """When the program raises a BaseException after `start()`, it should call `on_fatal` with only its type and line."""
    async with server.api_client() as api:
        manager, (reason,) = await start_and_fail(server, api, source, elect=elect)
        assert reason.startswith(f"manager test has ended: Abort at {__file__}:")
        assert reason in caplog.messages
        with pytest.raises(Abort):
            await manager.stop()
    assert "hunter2" not in caplog.text


@pytest.mark.parametrize("elect", [False, True])
async def test_group_with_a_cancellation_is_fatal(server, monkeypatch, elect):
    """When a reconcile raises a group that begins with a CancelledError, the manager should not stop in silence."""

    async def fail(*_arguments):
        raise BaseExceptionGroup("gathered", [asyncio.CancelledError(), ValueError()])

    monkeypatch.setitem(SOURCES, "group", lambda manager, websites: manager.controller(websites, fail))
    async with server.api_client() as api:
        manager, (reason,) = await start_and_fail(server, api, "group", elect=elect)
        await manager.stop()
    assert reason.startswith("manager test has ended: CancelledError")


async def test_message_of_an_error_in_a_fatal_group_is_not_logged(server, caplog, monkeypatch):
    """When a reconcile raises a group with a BaseException, the message of no member should be logged."""

    async def fail(*_arguments):
        raise BaseExceptionGroup("both", [ValueError("hunter2"), Abort()])

    monkeypatch.setitem(SOURCES, "group", lambda manager, websites: manager.controller(websites, fail))
    async with server.api_client() as api:
        manager, (reason,) = await start_and_fail(server, api, "group", elect=False)
        with pytest.raises(ValueError, match="hunter2"):
            await manager.stop()
    assert reason.startswith("manager test has ended: ValueError")
    assert "hunter2" not in caplog.text


@pytest.mark.long
@pytest.mark.parametrize("source", ["reconcile", "task", "handler"])
async def test_message_is_not_logged_without_stop(server, caplog, source):
    """When a manager that has failed is dropped without `stop()`, asyncio should not log the exception's message."""
    async with server.api_client() as api:
        await start_and_fail(server, api, source, elect=False)
    gc.collect()
    assert "Abort" in caplog.text
    assert "hunter2" not in caplog.text


PROGRAM = """
import asyncio
from informer.controller import Manager
from informer.testing import FakeApiServer

class Abort(BaseException):
    pass

async def fail():
    raise {error}

async def main():
    async with FakeApiServer([]) as server, server.api_client() as api:
        manager = Manager("test", api=api, leader_election=False, port=None)
        await manager.start()
        manager.task(fail)
        await asyncio.Event().wait()

try:
    asyncio.run(main())
except KeyboardInterrupt:
    raise SystemExit(130)
"""


@pytest.mark.long
@pytest.mark.real_time
@pytest.mark.parametrize(("error", "code"), [("Abort()", 1), ("SystemExit(7)", 7), ("KeyboardInterrupt()", 130)])
def test_process_ends(error, code):
    """When there is no `on_fatal`, it should end the process, but leave `SystemExit` and Ctrl-C to Python."""
    command = [sys.executable, "-c", PROGRAM.format(error=error)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    assert (done.returncode, "manager test has ended" in done.stderr) == (code, code == 1), done.stderr
