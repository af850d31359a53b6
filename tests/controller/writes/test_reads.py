"""The record of what a reconcile has read."""

import asyncio

import pytest

from informer import Problem
from informer._cache.read_hook import current_reads
from informer.controller._writes.states import reads as module
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, once, website


def no_typo(obj):
    if obj["data"].get("typo"):
        yield Problem(("data", "typo"), "is a typo")


async def with_lister(server, act):
    """Return the result of `act(lister, reads, context)` in a reconcile. The ConfigMap `bad` is quarantined."""
    server.create(WEBSITES, website())
    server.create(CONFIG_MAPS, config_map("good", namespace="shop"))
    server.create(CONFIG_MAPS, config_map("bad", namespace="shop", labels={"tier": "web"}) | {"data": {"typo": "x"}})
    informers = []

    def setup(manager, _controller):
        informers.append(manager.factory.informer(CONFIG_MAPS, checks=[no_typo]))
        informers[0].add_index("all", lambda _obj: ["yes"])

    return await once(server, lambda _obj, context: act(informers[0].lister, current_reads.get(), context), setup)


def omitted_names(reads):
    names = [entry.name for entry in reads.omissions.with_name({"shop"}, {"good", "bad", "worse"})]
    assert bool(reads.omissions) == bool(names)
    return names


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("read", "has_state", "listed", "omitted"),
    [
        (lambda lister: lister.list(), True, ["good"], ["bad"]),
        (lambda lister: lister.values(), True, ["good"], ["bad"]),
        (lambda lister: lister.items(), True, ["good"], ["bad"]),
        (lambda lister: lister.by_index("all", "yes"), True, ["good"], ["bad"]),
        (lambda lister: lister.list(label_selector="tier=web"), False, [], ["bad"]),
        (lambda lister: lister.list(label_selector="!tier"), True, ["good"], []),
        (lambda lister: lister.list(namespace="other"), False, [], []),
        (lambda lister: lister.keys(), False, [], ["bad"]),
        (lambda lister: lister.index_values("all"), False, [], ["bad"]),
        (lambda lister: lister.withheld(), False, ["bad"], []),
        (lambda lister: lister.get("shop/good"), True, [], []),
        (lambda lister: lister.last_valid("shop/good"), True, [], []),
        (lambda lister: "shop/good" in lister, False, [], []),
        (len, False, [], []),
    ],
)
async def test_each_read_of_a_lister_is_recorded(server, read, has_state, listed, omitted):
    """When a reconcile reads a lister, the record should have the states that it got, the objects that a listing
    returned, and the quarantined objects that the listing left out.
    """

    async def act(lister, reads, _context):
        read(lister)
        return (
            bool(reads.states(CONFIG_MAPS, "shop/good")),
            [name for name in ("good", "bad") if reads.listed_uid(CONFIG_MAPS, f"shop/{name}")],
            omitted_names(reads),
        )

    assert await with_lister(server, act) == (has_state, listed, omitted)


async def test_argument_and_get_are_recorded(server):
    """When a reconcile reads its object again with `Context.get`, the record should have both states."""

    async def act(_lister, reads, context):
        live = await context.get(WEBSITES, "a")
        return [(read.state is context.object, read.state is live) for read in reads.states(WEBSITES, "shop/a")]

    assert await with_lister(server, act) == [(True, False), (False, True)]


async def test_record_ends_with_the_reconcile(server):
    """When a task that a reconcile has started reads a lister after the reconcile, it should record nothing."""
    tasks = []

    async def later(lister, reads):
        await asyncio.sleep(1)
        lister.list()
        return reads.states(CONFIG_MAPS, "shop/good"), reads.listed_uid(CONFIG_MAPS, "shop/good"), omitted_names(reads)

    async def act(lister, reads, _context):
        lister.list()
        tasks.append(asyncio.create_task(later(lister, reads)))

    await with_lister(server, act)
    assert await tasks[0] == ([], None, [])


async def test_polling_keeps_the_first_state_and_a_bounded_number_of_others(server, monkeypatch):
    """When a reconcile lists a changing object many times, the record should keep its first and latest states only."""
    monkeypatch.setattr(module, "_MAX_UNINDEXED", 5)

    async def act(lister, reads, _context):
        for number in range(40):
            lister.list()
            server.patch(CONFIG_MAPS, "good", {"data": {"a": str(number)}}, namespace="shop")
            await asyncio.sleep(0.01)
        return [read.state["data"]["a"] for read in reads.states(CONFIG_MAPS, "shop/good")]

    assert await with_lister(server, act) == ["b", *map(str, range(24, 39))]


@pytest.mark.parametrize("asks_between", [False, True])
async def test_listings_keep_each_state_and_the_last_uid(server, asks_between):
    """When listings return different states of an object, the record should have each once, and the newest uid."""

    async def act(lister, reads, _context):
        lister.list()
        lister.list()
        if asks_between:
            reads.listed_uid(CONFIG_MAPS, "shop/other")
        server.delete(CONFIG_MAPS, "good", namespace="shop")
        new = server.create(CONFIG_MAPS, config_map("good", namespace="shop") | {"data": {"a": "new"}})
        await asyncio.sleep(0.1)
        lister.list()
        assert reads.listed_uid(CONFIG_MAPS, "shop/good") == new["metadata"]["uid"]
        everything = [state["data"]["a"] for state in reads.all_states(CONFIG_MAPS) if state.name == "good"]
        return everything, [read.state["data"]["a"] for read in reads.states(CONFIG_MAPS, "shop/good")]

    assert await with_lister(server, act) == (["b", "new"], ["b", "new"])


async def test_deleted_quarantined_object_is_no_longer_omitted(server):
    """When a quarantined object is deleted, a listing in a later record should not report it as omitted."""

    async def act(lister, _reads, _context):
        server.create(CONFIG_MAPS, config_map("worse", namespace="shop") | {"data": {"typo": "x"}})
        await asyncio.sleep(0.1)
        lister.list()
        server.delete(CONFIG_MAPS, "bad", namespace="shop")
        await asyncio.sleep(0.1)
        current_reads.set(later := module.Reads())
        lister.list()
        return omitted_names(later)

    assert await with_lister(server, act) == ["worse"]
