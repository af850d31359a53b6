"""Operators with many objects that retry and requeue, so that the queue's timer is often about to fire."""

import asyncio
import random
from collections import Counter

import pytest

from eviction import Requeue
from informer.controller import Backoff, RetryError
from tests.controller.operating import WEBSITES, operating, website
from tests.processes import SECONDS

FINALIZER = "example.test/dns"


def create_websites(server, count):
    names = [f"site-{number}" for number in range(count)]
    for name in names:
        server.create(WEBSITES, website(name))
    return names


@pytest.mark.long
@pytest.mark.coarse_too
async def test_twenty_objects_keep_retrying(server):
    """When twenty objects raise `RetryError` with the default settings, it should retry each with backoff."""
    names, calls = create_websites(server, 20), Counter()

    async def reconcile(site, _context):
        calls[site.name] += 1
        raise RetryError("not yet")

    async with operating(server, reconcile):
        await asyncio.sleep(20)  # With any jitter, the seventh call comes before 16 s and the eighth after 25 s.
    assert calls == dict.fromkeys(names, 7)


@pytest.mark.long
@pytest.mark.coarse_too
async def test_hundred_objects_keep_polling(server):
    """When a hundred objects return `Requeue.after(1)`, it should reconcile each once a second."""
    names, calls = create_websites(server, 100), Counter()

    async def reconcile(site, _context):
        calls[site.name] += 1
        await asyncio.sleep(0.001)
        return Requeue.after(1)

    await asyncio.sleep(23)  # Adding a second is now inexact, as the clock passes 1024, so keys fall between its ticks.
    async with operating(server, reconcile):
        await asyncio.sleep(2.5)
    assert calls == dict.fromkeys(names, 3)


@pytest.mark.long
@pytest.mark.every_host
async def test_busy_operator_finishes_every_object(server):
    """When reconciles and cleanups fail and requeue with jitter, it should finish and delete every object on every
    real loop.
    """
    names = create_websites(server, 40)
    reconciles, cleanups = Counter(), Counter()

    def try_again(attempt):
        if attempt == 1:
            raise OSError("the DNS provider is down")
        if attempt % 2:
            raise RetryError("not yet")
        return Requeue.after(random.uniform(0, 0.02))

    async def reconcile(site, context):
        reconciles[site.name] += 1
        if reconciles[site.name] < 10:
            return try_again(reconciles[site.name])
        await context.patch_status({"ready": True})
        return None

    async def clean_up(site, _context):
        cleanups[site.name] += 1
        return try_again(cleanups[site.name]) if cleanups[site.name] < 10 else None

    def all_are_ready():
        return all(site.get("status") == {"ready": True} for site in server.objects(WEBSITES))

    def add_finalizer(_manager, controller):
        controller.finalizer(FINALIZER, clean_up)

    async with operating(server, reconcile, add_finalizer, backoff=Backoff(initial=0.002)):
        await server.wait_until(all_are_ready, timeout=SECONDS)
        for name in names:
            server.delete(WEBSITES, name, namespace="shop")
        await server.wait_until(lambda: not server.objects(WEBSITES), timeout=SECONDS)
    assert min(cleanups[name] for name in names) >= 10
