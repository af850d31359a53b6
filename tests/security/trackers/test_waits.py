"""The errors of waits, drains and blocking calls give an error tracker no secret."""

import asyncio

import pytest

import eviction.blocking
from informer import (
    ApiError,
    InformerFactory,
    KubeObject,
    SyncError,
    blocking,
    conditions,
    connect,
    wait_for,
    wait_for_deletion,
)
from informer.testing.faults import End, NoAnswer, Script, match
from tests.controller.operating import CONFIG_MAPS
from tests.security.secrets import SECRETS, TOKEN, secret, to_bytes
from tests.security.trackers.programs import Model, logged

CONDITIONS = pytest.mark.parametrize(
    ("condition", "error"), [(lambda _: False, TimeoutError), (lambda _: 1 / 0, ZeroDivisionError)]
)


@pytest.fixture
def kubeconfig(server, tmp_path):
    return server.kubeconfig(tmp_path / "config", token=TOKEN)


@pytest.mark.quick_cases(1)
@CONDITIONS
async def test_failed_wait_reaches_only_the_caller(tracker, kubeconfig, condition, error):
    """When a wait for a Secret fails, it should cause only the event that the caller logs, without any value."""
    async with connect(kubeconfig) as api, InformerFactory(api) as factory:
        with logged(error):
            await wait_for(api, SECRETS, "a", condition, namespace="shop", model=Model, timeout=1)
        with logged(error):
            await factory.informer(SECRETS, decode=KubeObject.to_dict).wait_until("shop/a", condition, timeout=1)
        with logged(TimeoutError):
            await wait_for_deletion(api, SECRETS, "a", namespace="shop", timeout=1)
    assert tracker.leaks() == []
    assert len(tracker.events) == 3


@pytest.mark.quick_cases(1)
@CONDITIONS
async def test_failed_blocking_call_reaches_only_the_caller(tracker, server, kubeconfig, condition, error):
    """When a blocking call fails, it should cause only the event that the caller logs, without any secret."""

    def program():
        with blocking.connect(kubeconfig) as connection, blocking.InformerFactory(connection) as factory:
            secrets = factory.informer(SECRETS, model=Model)
            secrets.wait_for_sync()
            with logged(error):
                blocking.wait_for(connection, SECRETS, "a", condition, namespace="shop", model=Model, timeout=0)
            with logged(error):
                secrets.wait_until("shop/a", condition, timeout=0)
            server.tokens = {"another"}
            with logged(ApiError):
                eviction.blocking.cordon(connection, "node")

    await asyncio.to_thread(program)
    assert tracker.leaks() == []
    assert len(tracker.events) == 3


async def test_first_failure_ends_the_other_waits(tracker, server):
    """When one informer is forbidden and another hangs, it should raise without waiting for the other, and cause no
    event.
    """
    server.forbid(SECRETS)
    server.faults.add(match(resource=CONFIG_MAPS), NoAnswer(), times=None)
    async with server.api_client() as api, InformerFactory(api) as factory:
        factory.informer(CONFIG_MAPS)
        factory.informer(SECRETS)
        with pytest.raises(SyncError, match="403"):
            await factory.wait_for_sync(timeout=None)
        assert factory.informer(SECRETS).health.consecutive_failures == 3
    assert tracker.events == []


async def test_failed_drain_shows_no_credential(tracker, server, kubeconfig):
    """When the server rejects a drain's token, or the drain's callback raises, it should show the token in no event."""
    server.tokens = {"another"}
    async with connect(kubeconfig) as api:
        with logged(eviction.DrainError):
            await eviction.drain(api, "node", timeout=10)
        assert len(tracker.events) == 1
        with logged(ZeroDivisionError):
            await eviction.drain(api, "node", timeout=10, on_progress=lambda _: 1 / 0)
    assert tracker.leaks() == []


async def test_stalled_list_shows_no_value(tracker, server):
    """When a wait times out in the middle of a list of Secrets, it should not show the partial response."""
    body = to_bytes({"kind": "SecretList", "metadata": {"resourceVersion": "5"}, "items": [secret("a")]})
    server.faults.add(match(resource=SECRETS), Script(body[:-3], End.STALL), times=None)
    async with server.api_client() as api:
        with logged(SyncError):
            await wait_for_deletion(api, SECRETS, "a", namespace="default", timeout=2)
    assert tracker.exceptions
    assert tracker.leaks() == []


async def test_failing_built_in_condition_shows_no_value(tracker, server):
    """When a built-in condition raises for the model of a Secret, it should not show that instance."""
    async with server.api_client() as api:
        with logged(TypeError):
            await wait_for(
                api, SECRETS, "a", conditions.has_condition("Ready"), namespace="shop", model=Model, timeout=1
            )
    assert tracker.exceptions
    assert tracker.leaks() == []
