"""Status patches under contention, and how failed reconciles are classified."""

import asyncio
import logging
from unittest.mock import AsyncMock

import pytest
from kubernetes_asyncio.client import ApiException

from informer import ApiError, Resource
from informer.controller import Condition, NotLeaderError, RetryError, TerminalError
from informer.testing import faults, match
from tests.controller.managing import managing
from tests.controller.operating import (
    CONFIG_MAPS,
    WEBSITES,
    config_map,
    once,
    operating,
    owning,
    website,
    writes,
)

pytestmark = pytest.mark.coarse_too

CONFLICT = ApiError("modified", status=409)


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website() | {"status": {"members": {"a": {"x": 1, "y": 1}, "b": {}}, "other": 1}})


@pytest.mark.quick_cases(1)
async def test_replace_removes_concurrently_added_fields(server):
    """When another client adds a key to a status map before each attempt of `patch_status(replace=True)`, the map
    should still end up with only the caller's keys.
    """

    async def add(_exchange, proceed):
        server.patch(WEBSITES, "a", {"status": {"members": {server.resource_version: {}}}}, namespace="shop")
        await proceed()

    server.faults.add(match("patch", WEBSITES), add, times=20)
    await once(server, lambda _, context: context.patch_status({"members": {"a": {"x": 2}, "c": None}}, replace=True))
    assert server.objects(WEBSITES)[0]["status"] == {"members": {"a": {"x": 2}}, "other": 1}


@pytest.mark.long
async def test_patches_succeed_on_a_constantly_changing_object(server):
    """When another client edits the spec just before each PATCH request, a patch of a status field should succeed all
    the same. A patch of the finalizers, which replaces a list, should keep trying until those edits pause.
    """

    async def change(_exchange, proceed):
        server.patch(WEBSITES, "a", {"spec": {"beat": server.resource_version}}, namespace="shop")
        await proceed()

    async def act(_, context):
        await context.patch_status({"other": 2})
        server.faults.clear()
        server.faults.add(match("patch", WEBSITES), change, times=35)
        return await context.patch({"metadata": {"finalizers": ["example.test/f"]}})

    server.faults.add(match("patch", WEBSITES), change, times=None)
    found = await once(server, act)
    assert (found["status"]["other"], found.metadata.finalizers) == (2, ("example.test/f",))


async def test_concurrent_status_patches_need_one_request_each(server):
    """When a reconcile sets five conditions with concurrent calls to `Context.patch_status`, all five should be stored
    with one request each and no retries.
    """
    await once(
        server,
        lambda _, context: asyncio.gather(*(context.patch_status({}, Condition(one, True, "Up")) for one in "ABCDE")),
    )
    assert len(server.objects(WEBSITES)[0]["status"]["conditions"]) == len(writes(server)) == 5


async def test_condition_message_is_truncated_and_sanitized(server):
    """When a condition's message is too long and is not valid Unicode, `Context.patch_status` should truncate it to
    32,768 bytes between two characters, and replace the invalid character with "?".
    """
    await once(
        server, lambda _, context: context.patch_status({}, Condition("Ready", False, "Down", "\udc80" + "é" * 40000))
    )
    assert server.objects(WEBSITES)[0]["status"]["conditions"][0]["message"] == "?" + "é" * 16383


async def test_patch_of_a_recreated_object_raises_409(server):
    """When an object is deleted and recreated during its reconcile, `Context.patch` should report the server's 422 for
    the wrong UID as a 409 that says the object was created again.
    """

    async def act(_, context):
        server.delete(WEBSITES, "a", namespace="shop")
        server.create(WEBSITES, website())
        await context.patch({"spec": {"size": 1}})

    with pytest.raises(ApiError, match="409.*created again"):
        await once(server, act)


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize(
    ("parts", "named", "level", "runs"),
    [
        ([TerminalError(), TerminalError()], "TerminalError", "ERROR", 1),
        ([TerminalError(), RetryError()], "RetryError", "INFO", 2),
        ([RetryError(), CONFLICT], "409", "INFO", 2),
        ([ApiException(status=409)], "409", "INFO", 2),
        ([CONFLICT, ApiError("no", status=403)], "403", "ERROR", 2),
        ([ApiError("no", status=403), ExceptionGroup("inner", [KeyError()])], "KeyError", "ERROR", 2),
    ],
)
async def test_exception_group_counts_as_its_most_serious_exception(server, caplog, parts, named, level, runs):
    """When a reconcile raises an ExceptionGroup, the most serious exception in it should decide the retry and the log
    level. For example, a KeyError outranks a 403, which outranks a 409.
    """
    caplog.set_level(logging.INFO, "informer.controller")
    reconcile = AsyncMock(side_effect=[ExceptionGroup("tasks", parts), None])
    async with operating(server, reconcile):
        await asyncio.sleep(5)
    first = caplog.records[0]
    assert named in first.message
    assert (first.levelname, bool(first.exc_info), reconcile.call_count) == (level, named == "KeyError", runs)


async def test_first_conflict_after_other_failures_is_logged_at_info(server, caplog):
    """When a reconcile fails for an unrelated reason and then twice with 409 Conflict, the controller should log the
    first conflict at INFO and only the repeated conflict at ERROR.
    """
    caplog.set_level(logging.INFO, "informer.controller")
    async with operating(server, AsyncMock(side_effect=[RetryError(), CONFLICT, CONFLICT, None])):
        await asyncio.sleep(5)
    assert [one.levelname for one in caplog.records] == ["INFO", "INFO", "ERROR", "INFO"]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("what", ["namespace", "object"])
async def test_failures_caused_by_a_deletion_log_no_warning(server, caplog, what):
    """When a reconcile's writes fail because the namespace is terminating or the reconciled object was deleted, the
    controller should retry without logging a warning or an error.
    """
    if what == "namespace":
        namespaces = Resource("", "v1", "namespaces", kind="Namespace", namespaced=False)
        server.add_resource(namespaces)
        server.create(namespaces, {"metadata": {"name": "shop"}, "status": {"phase": "Terminating"}})
    failures = []

    async def reconcile(_, context):
        failures.append(context.failures)
        if what == "object" and not context.failures:
            with server.drop_events():
                server.delete(WEBSITES, "a", namespace="shop")
        context.event("Working", "on it")
        await context.patch_status({"ready": False})
        await context.apply(CONFIG_MAPS, config_map())

    async with operating(server, reconcile):
        await asyncio.sleep(5)
    assert failures[-1] > 2
    assert caplog.text == ""


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("status", [409, 429, 500, 503])
@pytest.mark.parametrize("seconds", [5, 60])
async def test_retry_after_is_honored_despite_an_edit(server, status, seconds):
    """When the API server rejects a reconcile's apply with a Retry-After header, the controller should resend the apply
    only after that delay, even if a user edits the reconciled object in the meantime.
    """
    server.faults.add(match("patch"), faults.status_answer(status, "Busy", "later", retry_after=seconds))
    failures = []

    async def reconcile(_, context):
        failures.append(context.failures)
        try:
            await context.apply(CONFIG_MAPS, config_map())
        except ApiError as error:
            raise RetryError from error

    async with operating(server, reconcile, owning()):
        await asyncio.sleep(1)
        server.patch(WEBSITES, "a", {"spec": {"size": 1}}, namespace="shop")
        await asyncio.sleep(70)
    first, second = (one.time for one in server.requests if one.method == "PATCH")
    assert second - first == pytest.approx(seconds, abs=0.1)
    assert max(failures) == (seconds > 30)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("elect", [False, True])
async def test_lost_lease_of_another_elector_is_logged(server, caplog, elect):
    """When a reconcile or a task raises NotLeaderError while its manager is the leader, it should be logged as an error."""

    async def work(*_):
        raise NotLeaderError("another Lease")

    async with managing(server.api_client(), elect=elect) as manager:
        manager.controller(manager.factory.informer(WEBSITES), work)
        manager.task(work, name="consume")
        await asyncio.sleep(1)
    assert {record.levelname for record in caplog.records} == {"ERROR"}
    assert "shop/a failed: NotLeaderError: another Lease" in caplog.text
    assert "task consume failed: NotLeaderError: another Lease" in caplog.text
