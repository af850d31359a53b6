"""An error tracker gets an operator's bugs, but neither its expected failures nor its Secrets."""

import asyncio
from dataclasses import dataclass

import pytest
from kubernetes_asyncio.client import ApiException

from informer import ApiError, InformerFactory, InformerOptions, KubeObject
from informer.controller import Manager, NotLeaderError, RetryError, TerminalError
from informer.testing.faults import Delay, NoAnswer, match
from tests.controller.operating import CONFIG_MAPS, LEASES, WEBSITES, operating, owning
from tests.security.secrets import ENCODED, SECRETS
from tests.security.trackers.programs import Model, fail, reconcile_once
from tests.security.trackers.sentry import tracking


async def idle(*_):
    pass


async def test_slow_sync_is_no_event(server, tracker):
    """When one of two informers needs over a second to sync, it should cause no event."""
    server.faults.add(match(resource=CONFIG_MAPS), Delay(3))
    async with operating(server, idle, owning()) as (_, controller):
        await asyncio.sleep(10)
        assert controller._started
    assert tracker.events == []


@pytest.mark.quick_cases(1)
async def test_removal_during_a_new_leaders_list_is_no_event(server, tracker):
    """When an informer is removed while a new leader lists it again, it should cause no event."""
    server.faults.add(match("create", LEASES), Delay(2))
    async with operating(server, idle, manager={"leader_election": True}) as (manager, controller):
        informer = manager.factory.informer(CONFIG_MAPS)
        await informer.wait_for_sync()
        server.faults.add(match(resource=CONFIG_MAPS), NoAnswer(), times=None)
        await asyncio.sleep(4)
        await manager.factory.remove_informer(informer)
        await asyncio.sleep(5)
        assert controller._started
    assert tracker.events == []


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("create", "logged_errors"),
    [
        (lambda: RetryError("later"), 0),
        (lambda: ExceptionGroup("", [RetryError(), RetryError()]), 0),
        (lambda: ApiError("", status=409), 0),
        (lambda: ApiError("", status=403), 1),
        (lambda: TerminalError("never"), 1),
    ],
)
async def test_expected_failure_is_not_unhandled(server, tracker, create, logged_errors):
    """When a reconcile fails without a bug, it should cause an event only through an error in the log."""

    async def reconcile(*_):
        raise create()

    await reconcile_once(server, WEBSITES, reconcile)
    assert (tracker.unhandled, len(tracker.events)) == ([], logged_errors)


@pytest.mark.quick_cases(1)
async def test_caught_loss_of_the_lease_is_not_unhandled(server, tracker):
    """When the program catches the NotLeaderError of `Manager.run`, it should not be reported as unhandled."""
    async with (
        server.api_client() as api,
        Manager("lost", api=api, leader_election=True, port=None, handle_signals=False) as manager,
    ):
        manager.controller(manager.factory.informer(WEBSITES), idle)
        asyncio.get_running_loop().call_later(5, server.forbid, LEASES)
        with pytest.raises(NotLeaderError):
            await manager.run()
    assert tracker.unhandled == []


@pytest.mark.parametrize(("tasks", "logs"), [(True, False), (False, True)])
async def test_bug_in_a_reconcile_keeps_the_programs_frames(server, tasks, logs):
    """When a reconcile has a bug, it should reach a tracker that sees only tasks or only the log, with its variables."""

    async def buggy(_obj, context):
        await context.get(SECRETS, "a", model=Model)
        replicas = 0
        return 1 / replicas

    with tracking(tasks=tasks, logs=logs) as tracker:
        await reconcile_once(server, WEBSITES, buggy)
    (exception,) = tracker.exceptions
    frame = exception["stacktrace"]["frames"][-1]
    assert (exception["type"], frame["function"], frame["vars"]["replicas"]) == ("ZeroDivisionError", "buggy", "0")
    assert tracker.leaks() == []


async def test_bug_beside_an_expected_failure_is_reported(server):
    """When a reconcile raises a group with a RetryError and a bug, it should reach a tracker that ignores the log."""

    async def reconcile(*_):
        raise ExceptionGroup("", [RetryError(), KeyError()])

    with tracking(logs=False) as tracker:
        await reconcile_once(server, WEBSITES, reconcile)
    assert tracker.unhandled == ["ExceptionGroup"]


@pytest.mark.parametrize(("conflicts", "reported"), [(1, []), (2, ["ApiException"])])
async def test_only_a_repeated_conflict_of_the_programs_client_is_reported(server, conflicts, reported):
    """When the program's own request gets a 409 twice in a row, it should reach a tracker that ignores the log."""

    async def reconcile(_obj, context):
        if context.failures < conflicts:
            raise ApiException(409)

    with tracking(logs=False) as tracker:
        async with operating(server, reconcile):
            await asyncio.sleep(10)
    assert tracker.unhandled == reported


@pytest.mark.quick_cases(1)
async def test_bug_in_a_leaders_task_keeps_the_programs_frames(server, tracker):
    """When a leader's task has a bug, it should reach the tracker through the log, with the program's frame."""

    async def buggy():
        raise KeyError

    async with operating(server, idle, lambda manager, _: manager.task(buggy)):
        await asyncio.sleep(1)
    assert [one["stacktrace"]["frames"][-1]["function"] for one in tracker.exceptions] == ["buggy"]


@pytest.mark.parametrize("seconds", [0, 1000], ids=["at once", "in its cleanup at shutdown"])
async def test_bug_for_a_secret_is_reported_by_type_and_location(server, seconds):
    """When a Secret's reconcile has a bug, it should reach a tracker that ignores the log, without any value."""

    async def reconcile(obj, _context):
        try:
            await asyncio.sleep(seconds)
        finally:
            fail(obj)

    with tracking(logs=False) as tracker:
        await reconcile_once(server, SECRETS, reconcile, Model)
    assert tracker.leaks(in_program=True) == []
    (exception,) = tracker.exceptions
    assert exception["value"].startswith("ValueError")
    assert exception["value"].endswith("in fail")


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("model", [None, Model])
@pytest.mark.parametrize("kind", [ValueError, TerminalError])
async def test_failing_reconcile_of_a_secret_shows_no_value(server, tracker, model, kind):
    """When a Secret's reconcile keeps raising an error that quotes it, it should show no value in any event."""

    async def reconcile(_obj, _context):
        raise kind(ENCODED)

    async with operating(server, idle) as (manager, _):
        manager.controller(manager.factory.informer(SECRETS, model=model), reconcile)
        await asyncio.sleep(3)
    assert tracker.events
    assert tracker.leaks() == []


@dataclass
class Failing(Model):
    __post_init__ = fail


async def fail_later(obj):
    fail(obj)


FUNCTIONS = {
    "handler": lambda factory: factory.informer(SECRETS, model=Model).add_handler(on_add=fail),
    "async handler": lambda factory: factory.informer(SECRETS, model=Model).add_handler(on_add=fail_later),
    "index": lambda factory: factory.informer(SECRETS, model=Model).add_index("i", fail),
    "check": lambda factory: factory.informer(SECRETS, checks=[fail]),
    "check of some": lambda factory: factory.informer(
        SECRETS, decode=KubeObject.to_dict, checks=[lambda obj: fail(obj) if obj.name in {"a", "s5"} else []]
    ),
    "decode": lambda factory: factory.informer(SECRETS, decode=fail),
    "model": lambda factory: factory.informer(SECRETS, model=Failing),
}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("initial_list", ["list", "stream"])
@pytest.mark.parametrize("function", FUNCTIONS)
async def test_failing_function_of_an_informer_shows_no_value(server, tracker, function, initial_list):
    """When a program's function raises for listed and watched Secrets, it should be reported without any value."""
    server.create(SECRETS, {"metadata": {"name": "b", "namespace": "shop"}, "data": {"url": ENCODED}})
    options = InformerOptions(initial_list=initial_list)
    async with server.api_client() as api, InformerFactory(api, options=options) as factory:
        FUNCTIONS[function](factory)
        await asyncio.sleep(1)
        for number in range(10):  # The tenth failure has a log message of its own.
            server.create(SECRETS, {"metadata": {"name": f"s{number}", "namespace": "shop"}, "data": {"url": ENCODED}})
        await asyncio.sleep(1)
    assert tracker.events
    assert tracker.leaks() == []
