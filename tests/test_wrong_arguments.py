"""Ordinary mistakes in an argument get a clear error."""

import asyncio
from datetime import timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from prometheus_client import CollectorRegistry

import eviction
from informer import (
    DegradedListerWatcher,
    Duration,
    KubeObject,
    ListOptions,
    Metadata,
    Quantity,
    SharedInformer,
    blocking,
    testing,
)
from informer.controller import Manager
from informer.resources import PODS, SECRETS


@pytest.fixture
async def manager():
    async with testing.FakeApiServer([PODS, SECRETS]) as server, server.api_client() as api:
        server.create(PODS, {"metadata": {"name": "a"}})
        async with Manager("a", api=api, leader_election=False, port=None, handle_signals=False) as manager:
            yield manager


@pytest.fixture
async def context(manager):
    """The context of a reconcile that runs until the end of the test."""
    contexts, finished = asyncio.Queue(), asyncio.Event()

    async def reconcile(_, context):
        contexts.put_nowait(context)
        await finished.wait()

    manager.controller(manager.factory.informer(PODS), reconcile)
    running = asyncio.create_task(manager.run())
    yield await contexts.get()
    finished.set()
    await manager.stop()
    await running


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda: SharedInformer(PODS), r"source must be a ListerWatcher, such as ApiListerWatcher\(api, resource\)"),
        (lambda: blocking.InformerFactory(None, options={"name": "a"}), "options must be an InformerOptions, not dict"),
    ],
)
def test_common_mistake_is_reported_with_its_fix(call, message):
    """When a constructor such as `InformerFactory` gets a plausible but wrong argument, like a dict instead of
    options, it should raise a TypeError that says what to pass instead.
    """
    with pytest.raises(TypeError, match=message):
        call()


@pytest.mark.parametrize("wrapper", [SharedInformer, DegradedListerWatcher])
def test_source_without_a_resource_is_told_what_it_lacks(wrapper):
    """When a source has `list` and `watch` but no `resource`, the error should name the missing attribute."""
    with pytest.raises(TypeError, match=r"^source must be a ListerWatcher, such as .* a source needs a `resource`"):
        wrapper(SimpleNamespace(list=AsyncMock(), watch=Mock()))


@pytest.mark.parametrize("field", ["metadata", "stringData"])
async def test_malformed_field_of_a_body_is_named_without_its_value(context, field):
    """When `context.apply` is given a Secret whose `metadata` or `stringData` is not a dict, the error should name the
    field without revealing its value.
    """
    body = {"metadata": {"name": "a"}, field: "hunter2"}
    with pytest.raises(TypeError, match=field) as raised:
        await context.apply(SECRETS, body)
    assert "hunter2" not in str(raised.value)


async def test_timedelta_as_a_grace_period_is_named():
    """When `evict_node` is given a timedelta as `grace_period`, it should raise a TypeError that asks for seconds."""
    with pytest.raises(TypeError, match="grace_period must be a number of seconds, not timedelta"):
        await eviction.evict_node(None, "a", [], throttle=eviction.EvictionThrottle(), grace_period=timedelta(1))


def test_labels_of_a_fake_object_may_be_pairs():
    """When `FakeListerWatcher.create` is given `labels` as a list of pairs, it should store them as a dict."""
    assert testing.FakeListerWatcher(PODS).create("a", labels=[("a", "b")]).metadata.labels == {"a": "b"}


def test_class_with_unhashable_instances_is_a_valid_throttle_key():
    """When `EvictionThrottle.acquire` is given the class `dict` as the key to throttle on, it should accept the key,
    because the class is hashable even though its instances are not.
    """
    with eviction.EvictionThrottle().acquire(dict) as permit:
        assert permit.key is dict


@pytest.mark.parametrize(
    ("parse", "reason"),
    [
        (Duration.of, "has no attribute 'days'"),
        (Quantity.parse, "descriptor 'strip'"),
        (Quantity, "conversion from NoneType"),
        (KubeObject.parse, "a bytes-like object is required"),
        (lambda value: Metadata(labels=value), "is not iterable"),
    ],
)
async def test_decode_failure_is_reported_with_the_original_error_text(parse, reason):
    """When a user's `decode` callback raises an exception for an object, for example by calling `Quantity.parse(None)`,
    the object should be reported as invalid with the exception's original message.
    """
    source = testing.FakeListerWatcher(PODS)
    source.create("a")
    degraded = DegradedListerWatcher(source, decode=lambda _: parse(None))
    await degraded.list(ListOptions())
    [problem] = degraded.quarantine["default/a"].problems
    assert reason in problem.reason
    assert "must be" not in problem.reason


def test_disabled_throttle_accepts_an_unhashable_key():
    """When throttling is disabled with `EvictionThrottle(0)`, `acquire` should succeed even if it is given an
    unhashable value such as `{}` in place of a node name.
    """
    throttle = eviction.EvictionThrottle(0)
    assert throttle.peek({}) is None
    assert throttle.acquire({})


async def test_delete_does_not_reject_a_non_string_uid_on_the_client_side(context):
    """When `context.delete` is given a `uid` that is JSON-serializable but not a string, it should not reject the value
    on the client side.
    """
    assert await context.delete(SECRETS, "missing", uid={"a": "b"}) is None


async def test_dict_as_a_finalizer_name_raises_type_error(manager):
    """When a user registers a finalizer on a controller and passes a dict instead of a string as the finalizer's name,
    the call should raise TypeError.
    """
    controller = manager.controller(manager.factory.informer(PODS), AsyncMock())
    with pytest.raises(TypeError, match="name must be a string, not dict"):
        controller.finalizer({}, AsyncMock())


def test_eviction_metrics_raises_type_error_if_throttle_is_none():
    """When `EvictionMetrics` is given None instead of the throttle that it reports on, it should raise a TypeError."""
    with pytest.raises(TypeError, match="throttle of EvictionMetrics must be an EvictionThrottle"):
        eviction.EvictionMetrics(CollectorRegistry(), throttle=None)


def test_attempt_with_an_invalid_duration_is_not_counted():
    """When `EvictionMetrics.attempted` rejects a duration that is not a number, it should not count the eviction."""
    registry = CollectorRegistry()
    metrics = eviction.EvictionMetrics(registry, throttle=eviction.EvictionThrottle())
    with pytest.raises(TypeError):
        metrics.attempted("evicted", timedelta(seconds=1))
    assert registry.get_sample_value("eviction_attempts_total", {"result": "evicted"}) is None
