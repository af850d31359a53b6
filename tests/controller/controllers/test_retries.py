"""When a failed reconcile runs again, and what it inherits from earlier failures."""

import asyncio
import json
from unittest.mock import AsyncMock

import pytest

from informer.controller import Requeue, RetryError, TerminalError
from informer.testing import match
from tests.controller.managing import managing
from tests.controller.operating import WEBSITES, lag_watches, operating, website

pytestmark = pytest.mark.coarse_too


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website(size=1))


def resize(server, size):
    server.patch(WEBSITES, "a", {"spec": {"size": size}}, namespace="shop")


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("lag", [0, 2])
@pytest.mark.parametrize("verb", ["patch", "patch_status"])
async def test_user_edit_just_before_a_noop_patch_is_reconciled(server, verb, lag):
    """When a user edits an object just before the controller sends a no-op patch, the controller should reconcile the
    edit instead of mistaking the new resourceVersion for the result of its own patch.
    """
    sizes = []

    async def prune(exchange, proceed):
        stored = server.get(WEBSITES, "a", namespace="shop")
        precondition = json.loads(exchange.request.body)["metadata"].get("resourceVersion")
        if precondition in {None, stored["metadata"]["resourceVersion"]}:
            await exchange.answer_json(200, json.dumps(stored).encode())
        else:
            await proceed()  # a conflict

    async def reconcile(site, context):
        sizes.append(site["spec"]["size"])
        if len(sizes) == 1:
            resize(server, 2)
            await asyncio.sleep(1)
        await getattr(context, verb)({"spec": {"unknown": 1}} if verb == "patch" else {"unknown": 1})
        raise TerminalError("invalid")

    lag_watches(server, WEBSITES, lag)
    server.faults.add(match("patch", WEBSITES), prune, times=None)
    async with operating(server, reconcile):
        await asyncio.sleep(30)
    assert sizes == [1, 2]


async def test_own_edit_does_not_shorten_a_requested_delay(server):
    """When a reconcile patches its object's spec and then raises `RetryError(delay=60)`, the controller should not
    retry early because of that spec change.
    """

    async def reconcile(site, context):
        await context.patch({"spec": {"size": site["spec"]["size"] + 1}})
        raise RetryError(delay=60)

    async with operating(server, reconcile):
        await asyncio.sleep(30)
    assert server.objects(WEBSITES)[0]["spec"]["size"] == 2


@pytest.mark.parametrize("error", [ConnectionError(), RetryError()], ids=repr)
async def test_requested_delay_does_not_apply_to_the_next_error(server, error):
    """When a reconcile raises `RetryError(delay=3600)` and an edit triggers another reconcile that also fails, the next
    retry should use the normal backoff instead of waiting an hour.
    """
    reconcile = AsyncMock(side_effect=[RetryError(delay=3600), error, None])
    async with operating(server, reconcile):
        await asyncio.sleep(10)
        resize(server, 2)
        await asyncio.sleep(1)
    assert reconcile.call_count == 3


@pytest.mark.long
async def test_requeue_resets_the_failure_count(server):
    """When a reconcile fails twice and then returns a requeue, the requeued reconcile should see no failures."""
    outcomes = [RetryError("not yet"), KeyError("a bug"), Requeue.after(600), TerminalError("never")]
    failures = []

    async def reconcile(_, context):
        failures.append(context.failures)
        outcome = outcomes.pop(0)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    async with operating(server, reconcile):
        await asyncio.sleep(590)
        assert failures == [0, 1, 2]
        await asyncio.sleep(1000)
    assert failures == [0, 1, 2, 0]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("event", ["recreated", "terminating"])
async def test_failure_count_resets_when_an_object_is_recreated_or_terminating(server, event):
    """When an object whose reconciles keep failing is recreated or starts terminating, its failure count, which
    determines the backoff, should restart at zero.
    """
    failures = []

    async def fail(_site, context):
        failures.append(context.failures)
        if context.failures == 8:
            server.delete(WEBSITES, "a", namespace="shop")
            if event == "recreated":
                server.create(WEBSITES, website())
            await asyncio.sleep(1)
        raise RetryError

    def setup(_manager, controller):
        if event == "terminating":
            controller.finalizer("example.test/dns", fail)

    async with operating(server, fail, setup):
        await asyncio.sleep(70)
    assert failures[8:12] == [8, 0, 1, 2]


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize("kind", ["controller", "singleton", "task"])
async def test_first_unexpected_exception_has_a_traceback(server, caplog, kind):
    """When a reconcile or background task keeps failing, only its first unexpected exception should be logged with a
    traceback, to keep the log short. A deliberate `RetryError` does not count as unexpected.
    """
    function = AsyncMock(side_effect=[RetryError(), KeyError(), RetryError(), KeyError(), None])

    async def call(*_arguments):
        await function()

    async with managing(server.api_client()) as manager:
        if kind == "controller":
            manager.controller(manager.factory.informer(WEBSITES), call)
        else:
            getattr(manager, kind)(call)
        await asyncio.sleep(10)
    assert [bool(one.exc_info) for one in caplog.records if "KeyError" in one.message] == [True, False]


async def test_traceback_is_logged_again_after_a_success(server, caplog):
    """When an object's reconcile fails, succeeds and later fails again, the controller should log a traceback for both
    failures.
    """

    async def reconcile(site, context):
        await context.patch_status({"size": site["spec"]["size"]})
        if not context.failures:
            raise KeyError

    async with operating(server, reconcile):
        await asyncio.sleep(5)
        resize(server, 2)
        await asyncio.sleep(5)
    assert [bool(one.exc_info) for one in caplog.records if "KeyError" in one.message] == [True, True]
