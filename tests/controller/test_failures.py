"""Statuses that arrive, and failures that count as what they are."""

from __future__ import annotations

import asyncio
import logging
from unittest.mock import AsyncMock

import pytest
from kubernetes_asyncio.client import ApiException

from informer import ApiError, Resource
from informer.controller import Condition, RetryError, TerminalError
from informer.testing import faults, match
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

CONFLICT = ApiError("modified", status=409)


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website() | {"status": {"members": {"a": {"x": 1, "y": 1}, "b": {}}, "other": 1}})


async def test_replace_on_a_busy_object(server):
    """When others add members between the attempts, it should still leave exactly the given value, at any depth."""

    async def add(_exchange, proceed):
        server.patch(WEBSITES, "a", {"status": {"members": {server.resource_version: {}}}}, namespace="shop")
        await proceed()

    server.faults.add(match("patch", WEBSITES), add, times=20)
    await once(server, lambda _, context: context.patch_status({"members": {"a": {"x": 2}, "c": None}}, replace=True))
    assert server.objects(WEBSITES)[0]["status"] == {"members": {"a": {"x": 2}}, "other": 1}


async def test_an_object_that_never_rests(server):
    """When an object changes before every attempt, it should still get a plain status and its finalizers."""

    async def change(_exchange, proceed):
        server.patch(WEBSITES, "a", {"spec": {"beat": server.resource_version}}, namespace="shop")
        await proceed()

    async def act(_, context):
        await context.patch_status({"other": 2})
        return await context.patch({"metadata": {"finalizers": ["example.test/f"]}})

    server.faults.add(match("patch", WEBSITES), change, times=None)
    found = await once(server, act)
    assert (found["status"]["other"], found.metadata.finalizers) == (2, ("example.test/f",))


async def test_concurrent_patches(server):
    """When a run patches its status from several tasks, it should need one request for each."""
    await once(
        server,
        lambda _, context: asyncio.gather(*(context.patch_status({}, Condition(one, True, "Up")) for one in "ABCDE")),
    )
    assert len(server.objects(WEBSITES)[0]["status"]["conditions"]) == len(writes(server)) == 5


async def test_a_long_message(server):
    """When a message is too long or has half a character, it should be made fit."""
    await once(
        server, lambda _, context: context.patch_status({}, Condition("Ready", False, "Down", "\udc80" + "é" * 40000))
    )
    assert server.objects(WEBSITES)[0]["status"]["conditions"][0]["message"] == "?" + "é" * 32767


async def test_patch_of_a_replaced_object(server):
    """When the object was created again, it should be a conflict for a patch, though the server says 422."""

    async def act(_, context):
        server.delete(WEBSITES, "a", namespace="shop")
        server.create(WEBSITES, website())
        await context.patch({"spec": {"size": 1}})

    with pytest.raises(ApiError, match="409.*created again"):
        await once(server, act)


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
async def test_exception_groups(server, caplog, parts, named, level, runs):
    """When a run raises a group, it should count as its most serious part."""
    caplog.set_level(logging.INFO, "informer.controller")
    reconcile = AsyncMock(side_effect=[ExceptionGroup("tasks", parts), None])
    async with operating(server, reconcile):
        await asyncio.sleep(5)
    first = caplog.records[0]
    assert named in first.message
    assert (first.levelname, bool(first.exc_info), reconcile.call_count) == (level, named == "KeyError", runs)


async def test_the_first_conflict(server, caplog):
    """When a conflict follows other failures, it should be an error only if it repeats."""
    caplog.set_level(logging.INFO, "informer.controller")
    async with operating(server, AsyncMock(side_effect=[RetryError(), CONFLICT, CONFLICT, None])):
        await asyncio.sleep(5)
    assert [one.levelname for one in caplog.records] == ["INFO", "INFO", "ERROR", "INFO"]


@pytest.mark.parametrize("what", ["namespace", "object"])
async def test_deletions_are_no_errors(server, caplog, what):
    """When the namespace is being deleted, or the object is gone unnoticed, it should log no warning, for Events neither."""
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


@pytest.mark.parametrize("status", [409, 429, 500, 503])
@pytest.mark.parametrize("seconds", [5, 60])
async def test_retry_after(server, status, seconds):
    """When the server asks to wait, it should get no write before, though the object is edited and the error is wrapped."""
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
