"""A first cleanup and a reconcile for a deadline go before routine work."""

import asyncio

import pytest

from eviction import Deadline
from informer.controller import Backoff, Requeue, RetryError
from informer.controller._queue.urgent_queue import UrgentQueue
from informer.testing import now
from tests.controller.managing import named
from tests.controller.operating import WEBSITES, operating

FINALIZER = "example.test/dns"


class Busy:
    """A reconcile function that takes a second for each routine object, and calls `special` for the object `z`."""

    def __init__(self, server, special):
        self.special = special
        self.clock = asyncio.get_running_loop().time
        self.began = self.clock()
        self.times = []
        self.order = []
        for name in [*(f"routine-{number:02}" for number in range(40)), "z"]:
            server.create(WEBSITES, named(f"shop/{name}", finalizers=[FINALIZER]))

    async def __call__(self, obj, context):
        self.order.append(obj.name)
        if obj.name == "z":
            self.times.append(self.clock() - self.began)
            return await self.special(context)
        await asyncio.sleep(1)
        return Requeue.NOW

    def running(self, server):
        return operating(server, self, lambda _, controller: controller.finalizer(FINALIZER, self), workers=1)

    def deadline(self, seconds):
        return Deadline.since(now(), seconds, now=now(), clock=self.clock)


@pytest.mark.long
@pytest.mark.parametrize("deleted_at", [None, 5.5], ids=["before the start", "while it is waiting"])
async def test_only_the_first_cleanup_goes_first(server, deleted_at):
    """When an object is being deleted, its first cleanup should go before the waiting keys, but not the retry."""

    async def fail(_context):
        raise RetryError

    busy = Busy(server, fail)
    if deleted_at is None:
        server.delete(WEBSITES, "z", namespace="shop")
    async with busy.running(server) as (_, controller):
        if deleted_at is not None:
            await asyncio.sleep(deleted_at)
            for key in controller.informer.lister:
                controller.add(key)  # with the priority of a change
            server.delete(WEBSITES, "z", namespace="shop")
        await asyncio.sleep(30)
    (cleaned_up_at,) = busy.times
    assert cleaned_up_at <= (deleted_at or 0) + 2


@pytest.mark.long
@pytest.mark.parametrize("delay", [600, 1], ids=["delayed", "already waiting"])
async def test_only_the_first_reconcile_after_a_deadline_goes_first(server, delay):
    """When a requeue's deadline passes, its key should go first once. The expired deadline should not do that again."""
    deadlines = []

    async def requeue(_context):
        if not deadlines:
            deadlines.append(busy.deadline(10))
        return deadlines[0].clamp(Requeue.after(delay))

    busy = Busy(server, requeue)
    async with busy.running(server):
        await asyncio.sleep(100)
    first, at_deadline, later = busy.times[:3]
    assert 10 <= at_deadline - first <= 12
    assert later - at_deadline >= 39


@pytest.mark.long
async def test_deadline_that_passes_during_a_reconcile_goes_first(server):
    """When a deadline passes while its reconcile is running, the next reconcile should go first."""

    async def overrun(_context):
        if len(busy.times) > 1:
            return None
        deadline = busy.deadline(1)
        await asyncio.sleep(2)
        return deadline.clamp(Requeue.after(600))

    busy = Busy(server, overrun)
    async with busy.running(server):
        await asyncio.sleep(60)
    assert busy.times[1] - busy.times[0] <= 4.5


async def test_urgent_keys_do_not_starve_the_others(server):
    """When many cleanups are urgent, every fifth key should still be a routine one."""
    order = []

    async def work(obj, _context):
        order.append(obj.name)
        await asyncio.sleep(1)

    for name in [*(f"doomed-{number}" for number in range(20)), "routine-0", "routine-1"]:
        server.create(WEBSITES, named(f"shop/{name}", finalizers=[FINALIZER]))
    async with operating(server, work, lambda _, one: one.finalizer(FINALIZER, work), workers=1) as (_, controller):
        await asyncio.sleep(30.5)
        for key in ("shop/routine-0", "shop/routine-1"):
            controller.add(key)
        await asyncio.sleep(0.1)
        for number in range(20):
            server.delete(WEBSITES, f"doomed-{number}", namespace="shop")
        order.clear()
        await asyncio.sleep(6)
    assert [name for name in order[:5] if not name.startswith("doomed")] == ["routine-1"]


@pytest.mark.long
@pytest.mark.parametrize("others", [[], ["other.test/backup"]], ids=["one finalizer", "two finalizers"])
@pytest.mark.parametrize("restarts", [False, True], ids=["while running", "before a restart"])
async def test_mass_deletion_does_not_hold_up_a_new_object(server, restarts, others):
    """When hundreds of slow cleanups are waiting, a new object should get the next worker that is free."""
    clock = asyncio.get_running_loop().time
    reconciled_at = {}

    async def reconcile(obj, _context):
        reconciled_at.setdefault(obj.name, clock())

    async def clean_up(_obj, _context):
        await asyncio.sleep(2)

    def delete_all():
        for number in range(200):
            server.delete(WEBSITES, f"doomed-{number}", namespace="shop")

    for number in range(200):
        server.create(WEBSITES, named(f"shop/doomed-{number}", finalizers=[FINALIZER, *others]))
    if restarts:
        delete_all()
    async with operating(server, reconcile, lambda _, one: one.finalizer(FINALIZER, clean_up)):
        await asyncio.sleep(10)
        if not restarts:
            delete_all()
        await asyncio.sleep(21.5)
        server.create(WEBSITES, named("shop/new"))
        created_at = clock()
        await asyncio.sleep(120)
    assert reconciled_at["new"] - created_at == pytest.approx(0.5, abs=0.01)
    left = {obj["metadata"]["name"]: obj["metadata"]["finalizers"] for obj in server.objects(WEBSITES)}
    assert left == {"new": [FINALIZER]} | {f"doomed-{number}": others for number in range(200) if others}


async def take_all(queue):
    keys = []
    while len(queue):
        item = await queue.get()
        queue.on_reconcile(item.key)
        queue.done(item, None)
        keys.append(item.key)
    return "".join(keys)


def queue_with(urgent, **by_priority):
    queue = UrgentQueue(Backoff())
    for key in urgent:
        queue.expedite(key)
        queue.add(key)
    for keys, priority in by_priority.items():
        for key in keys:
            queue.add(key, priority=priority)
    return queue


async def test_routine_keys_keep_their_usual_order():
    """When urgent keys are waiting, the others should get every fifth turn, by priority and every fifth time by age."""
    queue = queue_with("ABCDEFGHIJKLMNOPQRSTUVWX", z=-100, bcdef=0, a=1)
    assert await take_all(queue) == "ABCDaEFGHbIJKLcMNOPdQRSTzUVWXef"


async def test_high_priority_goes_first_but_does_not_starve_cleanups():
    """When keys with a priority above 1 are waiting, they should go first, and urgent keys get every fifth turn."""
    assert await take_all(queue_with("ABC", abcdefghi=2)) == "abcdAefghBiC"


@pytest.mark.parametrize("is_urgent_first", [False, True])
async def test_urgent_key_keeps_a_high_priority(is_urgent_first):
    """When an urgent key also has a priority above 1, it should go before the other urgent keys."""
    queue = queue_with("ABC" if is_urgent_first else "AB", C=2)
    queue.expedite("C")
    assert await take_all(queue) == "CAB"
