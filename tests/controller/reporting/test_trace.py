"""The log lines and fields by which a single reconcile can be followed."""

import asyncio
import logging
import re

import pytest

from informer import Resource
from informer.controller import ReconcileFields, Requeue
from tests.controller.managing import managing, named
from tests.controller.operating import SECRETS, WEBSITES, operating, website

log = logging.getLogger("program")


@pytest.fixture
def fields(caplog):
    """A function that returns the `controller` and `key` of the program's records, by message."""
    added = ReconcileFields()
    caplog.handler.addFilter(added)
    yield lambda: {one.msg: (one.controller, one.key) for one in caplog.records if one.name == "program"}
    caplog.handler.removeFilter(added)


async def test_each_reconcile_logs_one_debug_line(server, caplog):
    """When a reconcile ends, it should log one DEBUG line with its controller, key, duration and result."""
    outcomes = iter([KeyError(), Requeue.after(1), None])

    async def reconcile(_obj, _context):
        await asyncio.sleep(2)
        outcome = next(outcomes)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    caplog.set_level(logging.DEBUG, "informer.controller")
    server.create(WEBSITES, website())
    async with operating(server, reconcile):
        await asyncio.sleep(20)
    lines = [one for one in caplog.records if hasattr(one, "result")]
    assert [one.result for one in lines] == ["error", "requeue", "success"]
    assert {(one.levelname, one.controller, one.key, round(one.seconds)) for one in lines} == {
        ("DEBUG", "websites", "shop/a", 2)
    }


async def test_filter_labels_the_records_of_a_reconcile(server, fields):
    """When a reconcile, its task or its thread logs, the record should name it, unless the reconcile has ended."""
    tasks = []

    async def later(seconds, message):
        await asyncio.sleep(seconds)
        log.warning(message)

    async def reconcile(_obj, _context):
        log.warning("direct")
        log.warning("own key", extra={"key": "mine"})
        await asyncio.to_thread(log.warning, "thread")
        tasks.append(asyncio.create_task(later(5, "ended")))
        await asyncio.create_task(later(0, "task"))

    server.create(WEBSITES, website())
    async with operating(server, reconcile):
        await asyncio.sleep(10)
        log.warning("outside")
    inside = dict.fromkeys(["direct", "thread", "task"], ("websites", "shop/a"))
    assert fields() == inside | {"own key": ("websites", "mine"), "ended": ("", ""), "outside": ("", "")}


async def test_filter_escapes_the_key(server, fields):
    """When an object's name has a line break, the field `key` should not be able to forge a log line."""
    roles = Resource("rbac.authorization.k8s.io", "v1", "clusterroles", kind="ClusterRole", namespaced=False)

    async def reconcile(_obj, _context):
        log.warning("direct")

    server.add_resource(roles)
    server.create(roles, {"metadata": {"name": "a\nERROR forged"}})
    async with managing(server.api_client()) as manager:
        manager.controller(manager.factory.informer(roles), reconcile)
        await asyncio.sleep(1)
    assert fields() == {"direct": ("clusterroles", "a\\nERROR forged")}


@pytest.mark.parametrize("resource", [WEBSITES, SECRETS], ids=["ordinary", "sensitive"])
async def test_timeout_shows_the_chain_of_awaits(server, caplog, resource):
    """When a reconcile times out, the ERROR should show each function that it was waiting in, and no variable."""

    async def log_in(password):
        await asyncio.sleep(1000)

    async def reconcile(_obj, _context):
        await log_in("hunter2")

    server.add_resource(SECRETS)
    server.create(resource, named("shop/a"))
    async with managing(server.api_client()) as manager:
        manager.controller(manager.factory.informer(resource), reconcile, timeout=5)
        await asyncio.sleep(5.1)
        (error,) = [one.getMessage() for one in caplog.records if one.levelname == "ERROR"]
    assert re.search(r"waiting in reconcile \(test_trace.py:\d+\) -> log_in \(test_trace.py:\d+\) -> sleep ", error)
    assert "hunter2" not in caplog.text
