"""Which repeated creates are replacements, and which are slowed down. The operator is the program of writes.md."""

import asyncio
import random
from contextlib import asynccontextmanager, suppress

import pytest

from eviction import Requeue
from informer.resources import PODS
from informer.testing import StatusError, match
from tests.controller.managing import Calls
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, operating, owning, website
from tests.controller.writes.stepping import after_writes, warnings
from tests.docs.pages import program

pytestmark = pytest.mark.long

GENERATED = {"metadata": {"generateName": "c-"}}


@asynccontextmanager
async def pool_of(server, workers):
    server.add_resource(PODS)
    server.create(WEBSITES, website(workers=workers))
    add_worker_controller = program("writes", "add_worker_controller")["add_worker_controller"]
    async with operating(server, Calls(), lambda manager, _: add_worker_controller(manager), name="idle"):
        yield


def living(server, resource=PODS):
    """Return the names of the objects that are not terminating, oldest first."""
    found = [one["metadata"] for one in server.objects(resource) if "deletionTimestamp" not in one["metadata"]]
    return [one["name"] for one in sorted(found, key=lambda one: int(one["resourceVersion"]))]


def creates(server):
    return sum(one.verb == "create" and one.plural != "events" for one in server.requests)


def end(server, name, how):
    with suppress(StatusError):
        if how == "fails":
            server.patch(PODS, name, {"status": {"phase": "Failed"}}, namespace="shop")
            return
        if how == "terminates":
            server.patch(PODS, name, {"metadata": {"finalizers": ["a.test/slow"]}}, namespace="shop")
        server.delete(PODS, name, namespace="shop")


@pytest.mark.parametrize(
    ("workers", "victims", "how"),
    [
        (20, "oldest", "is deleted"),
        (5, "newest", "is deleted"),
        (1, "oldest", "is deleted"),
        (5, "any three", "is deleted"),
        (5, "oldest", "terminates"),
        (5, "any three", "fails"),
    ],
)
async def test_pods_are_replaced_at_once_under_ordinary_churn(server, caplog, workers, victims, how):
    """When a controller maintains a fixed number of pods and some are deleted or fail every five seconds, it should
    replace them within a second and log no warning. This churn must not be mistaken for a crash loop.
    """
    rng = random.Random(0)
    async with pool_of(server, workers):
        await asyncio.sleep(5)
        for _ in range(15):
            names = living(server)
            for name in rng.sample(names, 3) if victims == "any three" else [names[0 if victims == "oldest" else -1]]:
                end(server, name, how)
                await asyncio.sleep(0.1)
            await asyncio.sleep(1)
            assert len(living(server)) == workers
            await asyncio.sleep(4)
    assert warnings(caplog) == []


async def test_gradual_scale_up_causes_no_backoff(server, caplog):
    """When a user scales a custom resource up by one pod every second, its controller should not mistake the repeated
    creates for a runaway loop and back off. A pod deleted afterwards should be replaced within a second.
    """
    async with pool_of(server, 1):
        for workers in range(2, 12):
            await asyncio.sleep(1)
            server.patch(WEBSITES, "a", {"spec": {"workers": workers}}, namespace="shop")
        await asyncio.sleep(1)
        end(server, living(server)[0], "is deleted")
        await asyncio.sleep(1)
        assert len(living(server)) == 11
    assert warnings(caplog) == []


def crash_new_pods(server, how, lifetimes):
    """End each new pod after the next of these lifetimes, until the list is empty."""

    def doom():
        if lifetimes:
            asyncio.get_running_loop().call_later(lifetimes.pop(), end, server, living(server)[-1], how)

    after_writes(server, doom, verb="create", resource=PODS)


@pytest.mark.parametrize("how", ["fails", "is deleted"])
@pytest.mark.parametrize(("workers", "shortest", "longest"), [(1, 0, 0), (1, 2, 2), (5, 0.1, 2)])
async def test_replacement_of_crashing_pods_backs_off(server, caplog, how, workers, shortest, longest):
    """When a controller maintains a pool of pods and every new pod fails or is deleted within two seconds, it should
    create replacements with backoff, and warn once.
    """
    rng = random.Random(0)
    crash_new_pods(server, how, [rng.uniform(shortest, longest) for _ in range(1000)])
    async with pool_of(server, workers):
        await asyncio.sleep(120)
        before = creates(server)
        await asyncio.sleep(180)
    assert creates(server) - before <= 3 * workers
    (text,) = warnings(caplog)
    assert "each reconcile creates another" in text


async def test_backoff_ends_after_a_crash_loop(server):
    """When a controller's new pods keep crashing for two minutes and then stop crashing, the library's backoff on
    repeated creates should end, so that the controller reaches its desired pod count again.
    """
    lifetimes = [0.5] * 1000
    crash_new_pods(server, "fails", lifetimes)
    async with pool_of(server, 8):
        await asyncio.sleep(120)
        lifetimes.clear()
        await asyncio.sleep(60)
        for _ in range(12):
            end(server, living(server)[0], "is deleted")
            await asyncio.sleep(10)
        assert len(living(server)) == 8


@pytest.mark.parametrize("cache", ["cached", "not selected", "none", "lagging", "others are deleted"])
async def test_creating_another_object_on_every_reconcile_is_slowed_down(server, caplog, cache):
    """When a buggy reconcile function creates one more ConfigMap with generateName on every call, the controller should
    slow the reconciles down and warn once, whether or not the ConfigMaps are cached. While their cache lacks the first
    one, it should create no other.
    """
    server.create(WEBSITES, website())
    setup = {"not selected": owning(label_selector="a=b"), "none": lambda *_: None}.get(cache, owning())
    if cache == "lagging":
        server.faults.add(match("watch", CONFIG_MAPS), _without_events, times=None)
    for number in range(60 if cache == "others are deleted" else 0):
        server.create(CONFIG_MAPS, config_map(f"c-{number:05}", namespace="shop"))

    async def reconcile(_, context):
        if cache == "others are deleted":
            server.delete(CONFIG_MAPS, living(server, CONFIG_MAPS)[0], namespace="shop")
        await context.create(CONFIG_MAPS, GENERATED)
        return Requeue.after(5)

    async with operating(server, reconcile, setup):
        await asyncio.sleep(300)
    assert 1 <= creates(server) <= (1 if cache == "lagging" else 15)
    assert sum("each reconcile creates another" in text for text in warnings(caplog)) == (cache != "lagging")


async def _without_events(exchange, proceed):
    async def drop(_data, _send):
        pass

    exchange._filters.append(drop)
    await proceed()


async def test_deleted_object_with_a_fixed_name_is_replaced_at_once(server, caplog):
    """When a controller creates a ConfigMap with a fixed name and another client deletes it every five seconds, the
    controller should recreate it each time, without backing off or warning.
    """
    server.create(WEBSITES, website())

    async def reconcile(_, context):
        if not living(server, CONFIG_MAPS):
            await context.create(CONFIG_MAPS, config_map())

    async with operating(server, reconcile, owning()):
        for _ in range(15):
            await asyncio.sleep(5)
            server.delete(CONFIG_MAPS, "c", namespace="shop")
    assert (creates(server) >= 15, warnings(caplog)) == (True, [])


async def test_desired_pod_count_is_reached_with_one_create_per_reconcile(server):
    """When a controller wants ten pods and creates only one per reconcile, it should eventually reach ten and keep
    replacing deleted pods, even though the library slows down repeated creates.
    """
    server.add_resource(PODS)
    server.create(WEBSITES, website())
    crash_new_pods(server, "is deleted", [100] * 1000)

    async def reconcile(_, context):
        if len(living(server)) < 10:
            await context.create(PODS, GENERATED)

    async with operating(server, reconcile, owning(PODS)):
        await asyncio.sleep(1200)
        sizes = set()
        for _ in range(10):
            await asyncio.sleep(7.3)
            sizes.add(len(living(server)))
    assert sizes == {10}


async def test_deleted_pods_are_replaced_promptly_after_a_gradual_scale_up(server):
    """When a controller has scaled up one pod at a time without any spec change, it should still replace deleted pods
    promptly. The library throttles runaway pod creation, which such a scale-up resembles.
    """
    server.add_resource(PODS)
    server.create(WEBSITES, website())
    crash_new_pods(server, "is deleted", [100] * 1000)
    wanted = 0

    async def reconcile(_, context):
        for _ in range(wanted - len(living(server))):
            await context.create(PODS, GENERATED)

    async with operating(server, reconcile, owning(PODS)) as (_, controller):
        for _ in range(20):
            wanted += 1
            controller.add("shop/a")
            await asyncio.sleep(10)
        await asyncio.sleep(120)
        sizes = set()
        for _ in range(10):
            await asyncio.sleep(7.3)
            sizes.add(len(living(server)))
    assert sizes == {20}


async def test_replacing_a_pod_in_every_reconcile_causes_no_backoff(server, caplog):
    """When a controller reconciles every ten seconds and replaces one deleted pod each time, it should not mistake the
    repeated creates for a runaway loop and back off.
    """
    server.add_resource(PODS)
    server.create(WEBSITES, website())

    async def reconcile(_, context):
        for _ in range(3 - len(living(server))):
            await context.create(PODS, GENERATED)
        return Requeue.after(10)

    async with operating(server, reconcile, lambda manager, _: manager.factory.informer(PODS)):
        await asyncio.sleep(5)
        for _ in range(12):
            end(server, living(server)[0], "is deleted")
            await asyncio.sleep(10)
    assert (creates(server), warnings(caplog)) == (15, [])
