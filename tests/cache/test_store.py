import asyncio
import itertools
import json
import logging
import sys
import threading
from collections.abc import Callable, Mapping
from typing import Any

import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from informer import (
    Bookmark,
    DegradedListerWatcher,
    KubeObject,
    ListerWatcher,
    ListOptions,
    NotFoundError,
    Page,
    Problem,
    QuarantinedError,
    SharedInformer,
    WatchOptions,
)
from informer._cache.lister import Lister
from informer._cache.state import IndexData, unchanged
from informer._cache.store import Cache
from informer._core.objects import is_recreated
from informer._listerwatcher.protocol import Deleted, Item, Withheld
from informer.testing import FakeListerWatcher, run
from tests.support import WIDGETS, Bench, bad, by_spec, drain, gone, good, obj

OTHER = Problem(("spec", "timeout"), '"2"', "missing unit")
NOW = "2026-01-01T00:00:00Z"

GOOD1, GOOD2 = good(obj("a", 1)), good(obj("a", 2))
BAD1, BAD2, BAD3 = bad(obj("a", 1)), bad(obj("a", 2)), bad(obj("a", 3))
NEW_GOOD, NEW_BAD = good(obj("a", 7, "other")), bad(obj("a", 7, "other"))

# The table of degraded-mode behaviour: what came before, what happens, what a handler that was there is told, and what one
# that joined just before the event is told after its initial objects. None stands for: gone.
TABLE = {
    "unknown, bad": ([], BAD1, [("quarantined", None, "a 1")], ...),
    "good, bad of the same life": ([GOOD1], BAD2, [("quarantined", "a 1", "a 2")], ...),
    "good, bad of another life": ([GOOD1], NEW_BAD, [("delete", "a 1", "unknown"), ("quarantined", None, "a 7")], ...),
    "good, good of another life": ([GOOD1], NEW_GOOD, [("delete", "a 1", "unknown"), ("add", "a 7")], ...),
    "bad, bad as before": ([BAD1], BAD2, [], ...),
    "bad, other problems": ([BAD1], bad(obj("a", 2), OTHER), [("quarantined", None, "a 2")], ...),
    "bad, begins to terminate": (
        [BAD1],
        bad(obj("a", 2, deletionTimestamp=NOW)),
        [("quarantined", None, "a 2")],
        ...,
    ),
    "bad, another finalizer": ([BAD1], bad(obj("a", 2, finalizers=["x/y"])), [("quarantined", None, "a 2")], ...),
    "bad, other labels only": ([BAD1], bad(obj("a", 2, labels={"x": "y"})), [], ...),
    "bad, good of the same life": ([BAD1], GOOD2, [("add", "a 2")], ...),
    "bad and once good, good again": ([GOOD1, BAD2], good(obj("a", 3)), [("add", "a 3")], ...),
    "bad, never good, gone": ([BAD1], None, [], ...),
    "bad, once good, gone": ([GOOD1, BAD2], None, [("delete", "a 1", "unknown")], []),
    "bad twice, once good, gone": ([GOOD1, BAD2, BAD3], None, [("delete", "a 1", "unknown")], []),
    "good, bad, good, bad, gone": (
        [GOOD1, BAD2, good(obj("a", 3)), bad(obj("a", 4))],
        None,
        [("delete", "a 3", "unknown")],
        [],
    ),
    "bad, never good, good of another life": ([BAD1], NEW_GOOD, [("add", "a 7")], ...),
    "bad, never good, bad of another life": ([BAD1], NEW_BAD, [("quarantined", None, "a 7")], ...),
    "bad, once good, good of another life": (
        [GOOD1, BAD2],
        NEW_GOOD,
        [("delete", "a 1", "unknown"), ("add", "a 7")],
        [("add", "a 7")],
    ),
    "bad, once good, bad of another life": (
        [GOOD1, BAD2],
        NEW_BAD,
        [("delete", "a 1", "unknown"), ("quarantined", None, "a 7")],
        [("quarantined", None, "a 7")],
    ),
    "unknown, good": ([], GOOD1, [("add", "a 1")], ...),
    "good, good of a later version": ([GOOD1], GOOD2, [("update", "a 1", "a 2")], ...),
    "good, the same again": ([GOOD1], good(obj("a", 1)), [], ...),
    "good, an uid that is missing": ([GOOD1], good(obj("a", 2, "")), [("update", "a 1", "a 2")], ...),
    "good, gone": ([GOOD1], None, [("delete", "a 1", "unknown")], ...),
    "unknown, gone": ([], None, [], ...),
}


@pytest.mark.quick_cases(31)
@pytest.mark.parametrize("by", ["watch", "relist"])
@pytest.mark.parametrize("row", TABLE.values(), ids=TABLE)
async def test_watch_and_relist_give_the_same_cache_and_handler_events(row: tuple, by: str):
    """When an object is created, changed or deleted, the cache contents and handler events should be the same whether
    the change arrives by watch or by relist. This includes objects that fail validation.
    """
    before, event, delivered, delivered_late = row
    bench = Bench()
    await bench.relist()
    for earlier in before:
        bench.cache.apply(earlier)
    bench.delivered()
    late = bench.join()
    drain(late)
    if by == "relist":
        await bench.relist(*([] if event is None else [event]))
    elif event is None:
        bench.cache.apply(gone(obj("a", 1), last=False))
    else:
        bench.cache.apply(event)
    assert bench.delivered() == delivered
    assert bench.delivered(late) == (delivered if delivered_late is ... else delivered_late)
    version = None if event is None else event.resource_version
    assert bench.names == ([f"a {version}"] if isinstance(event, Item) else [])
    assert bench.quarantined == ([f"a {version}"] if isinstance(event, Withheld) else [])


@pytest.mark.parametrize(
    ("event", "delivered"),
    [
        (gone(obj("a", 5)), [("delete", "a 5")]),
        (gone(obj("a", 5), last=False), [("delete", "a 1", "unknown")]),
        (gone(obj("a", 5, "other")), [("delete", "a 1", "unknown")]),
    ],
    ids=["with its last state", "whose last state does not decode", "of another life, the delete of ours was missed"],
)
async def test_delete_delivers_the_final_or_last_known_state(event: Deleted[KubeObject], delivered: list):
    """When a DELETED event arrives, handlers should receive the object from that event. If that object cannot be
    decoded or has a different UID, they should receive the cached object, flagged as `final_state_unknown`.
    """
    bench = Bench()
    await bench.relist(GOOD1)
    bench.delivered()
    bench.cache.apply(event)
    assert bench.delivered() == delivered
    assert bench.names == []


async def test_relist_delivers_deletes_first_and_adds_last():
    """When a relist finds several kinds of change, handlers should be notified in this order: deleted objects, objects
    that became invalid, updated objects, new objects.
    """
    bench = Bench()
    lives = [good(obj(name, 1)) for name in ("gone", "turns-bad", "changed", "reborn", "same")]
    await bench.relist(*lives, bad(obj("bad", 1)))
    bench.delivered()
    await bench.relist(
        good(obj("new", 9)),
        good(obj("changed", 9)),
        bad(obj("new-bad", 9)),
        good(obj("reborn", 9, "other")),
        bad(obj("turns-bad", 9)),
        good(obj("same", 1)),
        good(obj("bad", 9)),
    )
    delivered = bench.delivered()
    assert [word for word, *_ in delivered] == ["delete"] * 2 + ["quarantined"] * 2 + ["update"] + ["add"] * 3
    assert {name for word, name, *_ in delivered if word == "delete"} == {"gone 1", "reborn 1"}
    assert {name for word, name, *_ in delivered if word == "add"} == {"new 9", "reborn 9", "bad 9"}
    assert bench.names == ["bad 9", "changed 9", "new 9", "reborn 9", "same 1"]


async def test_store_and_indexes_are_updated_before_handlers_are_notified():
    """When a change is queued for handlers, the lister should already reflect it, both in index lookups and in lists by
    namespace.
    """
    bench = Bench()
    bench.cache.add_index("tag", by_spec("tags"))
    lister: Lister[KubeObject] = Lister(WIDGETS, {"": bench.cache})
    seen = []

    class Spy:
        def put_list(self, deltas, *, initial):
            self.put([*itertools.chain(*deltas.values())])

        def put(self, notes):
            for note in notes:
                name = note.key.rpartition("/")[2]
                seen.append(
                    (name, len(lister.by_index("tag", "red")), len(lister.list(namespace="ns")), lister.complete)
                )

    bench.cache.handlers.attach(Spy())  # type: ignore[arg-type]
    await bench.relist(good(obj("a", 1, tags=["red"])))
    bench.cache.apply(good(obj("b", 2, tags=["red"])))
    bench.cache.apply(good(obj("b", 3, tags=["blue"])))
    bench.cache.apply(bad(obj("b", 4)))
    await bench.relist(good(obj("b", 5, tags=["red"])))
    assert seen == [
        ("a", 1, 1, True),
        ("b", 2, 2, True),
        ("b", 1, 2, True),
        ("b", 1, 1, False),
        ("a", 1, 1, True),
        ("b", 1, 1, True),
    ]


async def test_unchanged_objects_stay_the_same_objects():
    """When a relist returns an object unchanged, the cache should keep the Python object that it already holds, and not
    notify handlers.
    """
    bench = Bench()
    await bench.relist(GOOD1, good(obj("b", 1)))
    before = dict(bench.cache.state.items)
    bench.delivered()
    await bench.relist(good(obj("a", 1)), good(obj("b", 1, x="a default that was added under the same version")))
    items = bench.cache.state.items
    assert items["ns/a"] is before["ns/a"]
    assert items["ns/b"] is not before["ns/b"]
    assert bench.delivered() == [("update", "b 1", "b 1")]
    stored = items["ns/a"]
    bench.cache.apply(good(obj("a", 1)))
    assert bench.cache.state.items["ns/a"] is stored


class Opaque:
    def __eq__(self, other: object) -> bool:
        raise RuntimeError("compare me not")

    __hash__ = None  # type: ignore[assignment]


@pytest.mark.parametrize(
    ("old", "new", "same"),
    [
        (Item("k", "u", "1", {}, 1), Item("k", "u", "1", {}, 1), True),
        (Item("k", "u", "1", {}, 1), Item("k", "u", "1", {}, 2), False),
        (Item("k", "u", "", {}, 1), Item("k", "u", "", {}, 1), False),
        (Item("k", "u", "1", {}, object(), 7), Item("k", "u", "1", {}, object(), 7), True),
        (Item("k", "u", "1", {}, object(), 7), Item("k", "u", "1", {}, object(), 8), False),
        (Item("k", "u", "1", {}, 1, 7), Item("k", "u", "1", {}, 1, 8), True),
        (Item("k", "u", "1", {}, 1, 7), Item("k", "u", "1", {"a": "b"}, 1, 8), False),
        (Item("k", "u", "1", {}, Opaque()), Item("k", "u", "1", {}, Opaque()), False),
        (
            good(KubeObject(b'{"metadata":{}}', "a")),
            good(KubeObject(b'{"kind":"W","apiVersion":"g/v1","metadata":{}}', "a")),
            False,
        ),
        (
            Item("k", "u", "1", {}, KubeObject(b'{"metadata":{}}', "a")),
            Item("k", "u", "1", {}, KubeObject(b'{"kind":"W","apiVersion":"g/v1","metadata":{}}', "a")),
            True,
        ),
    ],
    ids=[
        "equal values",
        "other values",
        "no version",
        "equal digests of values without equality",
        "other digests of values without equality",
        "equal values, written in another way",
        "equal values, other labels",
        "an equality that raises",
        "no version, list and watch",
        "the same bytes by list and by watch",
    ],
)
def test_object_is_unchanged_only_with_equal_version_and_content(old: Item, new: Item, same: bool):
    """When the cache receives an object again, it should treat the object as unchanged only if the content and the
    non-empty resource version both match. Content can change under the same version, for example through a new CRD
    default.
    """
    assert unchanged(old, new) is same


@pytest.mark.parametrize(
    ("one", "other", "same"), [("a", "b", False), ("a", "a", True), ("", "b", True), ("a", "", True)]
)
def test_only_differing_known_uids_mean_a_recreated_object(one: str, other: str, same: bool):
    """When two states of an object have different UIDs, `is_recreated` should be true, unless either UID is empty."""
    assert is_recreated(good(obj("x", 1, one)).uid, good(obj("x", 2, other)).uid) is not same


async def test_unfinished_list_is_invisible():
    """When only part of a relist has arrived, the cache should keep serving its old contents, and switch to the new
    objects only once the list is complete.
    """
    bench = Bench()
    await bench.relist(GOOD1)
    bench.delivered()
    collected = bench.cache.collect()
    collected.add(good(obj("b", 2)))
    collected.add(good(obj("c", 2)))
    collected.discard("ns/c")
    collected.discard("ns/never")
    assert bench.names == ["a 1"]
    assert [*collected._found] == ["ns/b"]
    await collected.publish("5")
    assert bench.names == ["b 2"]
    assert bench.delivered() == [("delete", "a 1", "unknown"), ("add", "b 2")]


async def test_changes_of_the_first_list_are_freed_in_batches(monkeypatch):
    """When a large first list has been published, its changes should be freed over several iterations of the event
    loop, so that the loop is not blocked.
    """
    bench, published = Bench(), []
    monkeypatch.setattr(
        type(bench.cache.handlers), "put_list", lambda _, deltas, **__: published.extend(deltas.values())
    )
    await bench.relist(*(good(obj(f"a{n}")) for n in range(5000)))
    for left in (3000, 1000, 0):
        assert sum(map(len, published)) == left
        await asyncio.sleep(0)


async def test_later_duplicate_in_a_list_wins():
    """When a LIST contains the same namespace/name several times, the cache should keep and deliver only the last
    occurrence.
    """
    bench = Bench()
    await bench.relist(good(obj("a", 1)), bad(obj("a", 2)), good(obj("a", 3)))
    assert bench.delivered() == [("add", "a 3", "initial")]
    assert (bench.names, bench.quarantined) == (["a 3"], [])


# ---------------------------------------------------------------------- indexes


def entries(cache: Cache[KubeObject], index: str) -> dict[str, set[str]]:
    return {value: set(bucket) for value, bucket in cache.state.indexes[index].buckets.items()}


def expected(cache: Cache[KubeObject], values: Callable[[KubeObject], list[str]]) -> dict[str, set[str]]:
    model: dict[str, set[str]] = {}
    for item in cache.state.items.values():
        for value in values(item.object):
            model.setdefault(value, set()).add(item.key)
    return model


OBJECTS = st.builds(
    lambda name, namespace, version, uid, tags, is_bad: (bad if is_bad else good)(
        obj(name, version, uid, namespace=namespace, tags=tags)
    ),
    st.sampled_from("abc"),
    st.sampled_from(["", "n1", "n2"]),
    st.integers(1, 4),
    st.sampled_from(["u1", "u2", ""]),
    st.lists(st.sampled_from("xyz"), max_size=3),
    st.booleans(),
)
STEPS = st.lists(
    st.one_of(
        OBJECTS,
        OBJECTS.map(lambda event: Deleted(event.key, event.uid, "9", None)),
        st.lists(OBJECTS, max_size=6),
        st.sampled_from(["new index", "index while listing"]),
    ),
    max_size=25,
)


@pytest.mark.long
@given(STEPS)
def test_indexes_always_equal_indexes_rebuilt_from_scratch(steps: list):
    """When random events, relists and new indexes are applied to the cache, every index, including the one by
    namespace, should equal an index computed from scratch.
    """

    async def main() -> None:
        bench, tags = Bench(), by_spec("tags")
        cache = bench.cache
        cache.add_index("index", tags)
        for number, step in enumerate(steps):
            if step == "new index":
                cache.add_index(f"index {number}", tags)
            elif step == "index while listing":
                collected = cache.collect()
                for item in cache.state.items.values():
                    collected.add(item)
                publishing = asyncio.create_task(collected.publish("7"))
                cache.add_index(f"index {number}", tags)
                await publishing
            elif isinstance(step, list):
                await bench.relist(*step)
            else:
                cache.apply(step)
            state = cache.state
            for index in state.indexes:
                assert entries(cache, index) == expected(cache, tags)
            by_namespace: dict[str, set[str]] = {}
            for item in state.items.values():
                by_namespace.setdefault(item.object.namespace, set()).add(item.key)
            assert {namespace: set(bucket) for namespace, bucket in state.namespaces.items()} == by_namespace
            for bucket in state.namespaces.values():
                assert all(state.items[key] is item for key, item in bucket.items())
            assert not state.items.keys() & state.quarantined.keys()

    run(main())


async def test_index_added_during_a_relist_is_complete(monkeypatch: pytest.MonkeyPatch):
    """When an index is added to the cache in the middle of a relist, the new index should end up covering every
    relisted object.
    """
    monkeypatch.setattr("informer._core.concurrency.aio.TimeSlice.expired", lambda _self: True)
    bench = Bench()
    await bench.relist(*(good(obj(f"a{n}", 1, tags=["old"])) for n in range(5)))
    collected = bench.cache.collect()
    for n in range(10):
        collected.add(good(obj(f"a{n}", 2, tags=[f"t{n % 2}"])))
    publishing = asyncio.create_task(collected.publish("7"))
    for number in range(30):
        await asyncio.sleep(0)
        bench.cache.add_index(f"i{number}", by_spec("tags"))
        assert entries(bench.cache, f"i{number}") == expected(bench.cache, by_spec("tags"))
    await publishing
    assert bench.names == [f"a{n} 2" for n in range(10)]
    for number in range(30):
        assert entries(bench.cache, f"i{number}") == expected(bench.cache, by_spec("tags"))


@pytest.mark.parametrize(
    "function",
    [
        lambda one: one["spec"]["missing"],
        lambda _: [1],
        lambda _: "a string, which would be taken for its characters",
    ],
    ids=["raises", "no strings", "one string"],
)
async def test_object_is_stored_although_its_index_function_fails(function: Callable, caplog: pytest.LogCaptureFixture):
    """When an index function fails for an object, the cache should still store the object, omit it from only that
    index, and log the error once.
    """
    bench = Bench()
    bench.cache.add_index("broken", lambda one: ["fine"] if one["spec"].get("ok") else function(one))
    bench.cache.add_index("other", lambda _: ["all"])
    with caplog.at_level(logging.ERROR):
        await bench.relist(good(obj("a", 1, ok=True)))
        bench.cache.apply(good(obj("a", 2)))
        for _ in range(3):
            await bench.relist(good(obj("a", 2)))
        assert entries(bench.cache, "broken") == {}
        assert entries(bench.cache, "other") == {"all": {"ns/a"}}
        assert bench.names == ["a 2"]
        assert ["'broken'" in record.getMessage() and "ns/a" in record.getMessage() for record in caplog.records] == [
            True
        ]
        assert caplog.records[0].exc_info
        bench.cache.apply(good(obj("a", 3)))
        assert len(caplog.records) == 1
    bench.cache.apply(good(obj("a", 4, ok=True)))
    assert entries(bench.cache, "broken") == {"fine": {"ns/a"}}


async def test_bug_of_an_index_function_does_not_flood_the_log(caplog: pytest.LogCaptureFixture):
    """When an index function raises for every object, the cache should log just one traceback per exception type, and
    otherwise only an occasional count of the affected objects.
    """
    bench = Bench()
    bench.cache.add_index("broken", lambda one: one["spec"]["missing"] if one.name != "x" else 1 / 0)
    with caplog.at_level(logging.ERROR):
        for version in (1, 2):
            await bench.relist(*[good(obj(f"o{n}", version)) for n in range(120)], good(obj("x", version)))
    assert [record.exc_info[0] for record in caplog.records if record.exc_info] == [KeyError, ZeroDivisionError]
    counted = [record.getMessage() for record in caplog.records if not record.exc_info]
    assert [text.split("KeyError for ")[1].split(" objects")[0] for text in counted] == ["10", "100"]
    assert all("'broken'" in text and "ns/o" in text for text in counted)


@pytest.mark.parametrize("by", ["watch", "relist"])
async def test_failures_of_objects_that_are_gone_are_forgotten(by: str):
    """When an index function has failed for an object and the object is then deleted, the index should drop its record
    of the failure.
    """
    bench = Bench()

    def broken(_: object) -> list[str]:
        raise LookupError

    bench.cache.add_index("broken", broken)
    await bench.relist(good(obj("a")))
    if by == "watch":
        bench.cache.apply(gone(obj("a")))
    else:
        await bench.relist()
    assert bench.cache.state.indexes["broken"].failed == {}


# ---------------------------------------------------------------------- readers in other threads


@pytest.fixture
def fast_switching():
    before = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    yield
    sys.setswitchinterval(before)


@pytest.mark.long
async def test_readers_in_threads_see_a_consistent_store(fast_switching: None):
    """When threads read the lister during watch events and relists, they should never get an unexpected exception, miss
    an existing object, or see a partly applied relist.
    """
    bench = Bench()
    bench.cache.add_index("tag", by_spec("tags"))
    lister: Lister[KubeObject] = Lister(WIDGETS, {"": bench.cache})
    generations = [[good(obj(f"g{n}", version, tags=[f"v{version}"])) for n in range(40)] for version in (1, 2)]
    steady = [good(obj("steady", version, tags=["here", f"x{version}"])) for version in (1, 2)]
    flip: list[Item[KubeObject] | Withheld] = [good(obj("flip", 1)), bad(obj("flip", 2))]
    await bench.relist(*generations[0], steady[0], flip[0])
    stop, faults, reads = threading.Event(), [], [0, 0, 0]

    def lists() -> None:
        versions = {one.resource_version for one in lister.list() if one.name.startswith("g")}
        found = sum(one.name.startswith("g") for one in lister.list(namespace="ns"))
        if len(versions) != 1 or found != 40:
            faults.append((versions, found))

    def index() -> None:
        if [one.name for one in lister.by_index("tag", "here")] != ["steady"]:
            faults.append("steady was not under its tag")
        lister.index_values("tag")

    def single() -> None:
        try:
            lister.get("flip", namespace="ns")
        except QuarantinedError:
            pass
        except NotFoundError:
            faults.append("flip was absent")
        if lister.get("steady", namespace="ns").name != "steady":
            faults.append("steady is another")

    def reader(number: int, read: Callable[[], None]) -> None:
        try:
            while not stop.is_set():
                read()
                reads[number] += 1
        except Exception as error:
            faults.append(error)

    threads = [threading.Thread(target=reader, args=pair) for pair in enumerate((lists, index, single))]
    for thread in threads:
        thread.start()
    try:
        for turn in range(4000):
            bench.cache.apply(steady[turn % 2])
            bench.cache.apply(flip[turn % 2])
            if turn % 100 == 0:
                await bench.relist(*generations[turn // 100 % 2], steady[turn % 2], flip[turn % 2])
            drain(bench.queue)
            if faults:
                break
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    assert faults == []
    assert min(reads) > 0


@pytest.mark.parametrize(
    "decode", [None, KubeObject.to_dict, lambda one: one["spec"]["n"]], ids=["none", "dict", "a part"]
)
async def test_reformatted_json_causes_no_update(decode: Callable | None) -> None:
    """When a proxy reorders and indents the JSON of LIST responses, a relist should call `on_update` only for objects
    whose content has really changed.
    """
    fake = FakeListerWatcher(WIDGETS)
    for number in range(3):
        fake.create(f"o{number}", {"n": number, "m": {"x": 1, "y": [1.0, True]}})
    tree = json.loads

    class Gateway:
        resource = WIDGETS
        default = 0

        async def list(self, options: ListOptions, /) -> Page[KubeObject]:
            page = await fake.list(options)
            items = []
            for item in page.items:
                whole = tree(item.object.raw)  # type: ignore[union-attr]
                if self.default:
                    whole["spec"]["n"] = self.default
                text = json.dumps(dict(reversed(whole.items())), indent=1).encode()
                items.append(good(KubeObject.parse(text)))
            return evolve(page, items=items)

        def watch(self, options: WatchOptions, /) -> Any:
            return fake.watch(options)

    gateway, delivered = Gateway(), []
    plain: ListerWatcher[KubeObject] = gateway
    judged = DegradedListerWatcher(plain, checks=[]) if decode is None else DegradedListerWatcher(plain, decode=decode)
    async with SharedInformer(judged) as informer:
        await informer.wait_for_sync(timeout=10)
        informer.add_handler(on_update=lambda old, new: delivered.append((old, new)))
        gateway_text = informer.lister.list()
        await informer.relist()
        fake.drop_watches()
        await asyncio.sleep(1)
        assert delivered == []
        assert list(map(id, informer.lister.list())) == list(map(id, gateway_text))
        gateway.default = 7
        await informer.relist()
        await asyncio.sleep(1)
        assert len(delivered) == 3


# ---------------------------------------------------------------------- what an index function may return


def index(function: Callable[[Any], Any]) -> IndexData[Any]:
    return IndexData("size", function)


@pytest.mark.parametrize(
    ("found", "values"),
    [(["x", "y"], {"x", "y"}), (("x",), {"x"}), ({"x"}, {"x"}), (iter(["x"]), {"x"}), ([], set()), (None, set())],
    ids=["list", "tuple", "set", "iterator", "nothing", "None"],
)
def test_object_is_indexed_under_the_returned_strings(
    found: Any, values: set[str], caplog: pytest.LogCaptureFixture
) -> None:
    """When an index function returns an iterable of strings, the cache should index the object under each string. None
    or an empty list should leave the object out of the index, without logging an error.
    """
    data = index(lambda _: found)
    data.put(good(obj("a")))
    assert set(data.buckets) == values
    assert caplog.records == []


def test_none_removes_an_object_from_the_index() -> None:
    """When an indexed object is updated and the index function now returns None for it, the cache should remove the
    object from that index.
    """
    data = index(lambda one: ["x"] if one["spec"].get("on") else None)
    data.put(good(obj("a", 1, on=True)))
    data.put(good(obj("a", 2)))
    assert data.buckets == {}


@pytest.mark.parametrize(
    ("found", "said"),
    [
        ({"x": 1}, r"a list of strings, not a dict; .*return \[value\]"),
        ("x", r"a list of strings, not a string; return \[value\]"),
        ([600], r"a list of strings, but its result contains 600; convert each value with str\("),
        (["x", None], "its result contains None;"),
        ([b"x"], "its result contains a value of type bytes;"),
    ],
    ids=["dict", "string", "number", "None inside", "bytes"],
)
def test_wrong_result_of_an_index_function_is_logged_once(
    found: Any, said: str, caplog: pytest.LogCaptureFixture
) -> None:
    """When an index function returns the wrong type for several objects, such as "x" instead of ["x"], the cache should
    log one error that names the index and says what to return.
    """
    data = index(lambda _: found)
    with caplog.at_level(logging.ERROR):
        for name in "abc":
            data.put(good(obj(name)))
    assert data.buckets == {}
    (record,) = caplog.records
    assert record.exc_info
    assert record.exc_info[0] is TypeError
    text = str(record.exc_info[1])
    assert text.startswith("the function of index 'size' must return ")
    with pytest.raises(TypeError, match=said):
        raise TypeError(text)


@pytest.mark.parametrize("wrapped", [lambda text: text, lambda text: {text: text}, lambda text: [text.encode()]])
def test_invalid_index_value_is_not_quoted_in_the_error(
    wrapped: Callable[[str], Any], caplog: pytest.LogCaptureFixture
) -> None:
    """When an index function returns the wrong type, such as a bare string instead of a list, the logged TypeError
    should not quote the value, which could come from a Secret.
    """
    data = index(lambda _: wrapped("planted"))
    data.put(good(obj("a")))
    assert "must return a list of strings" in caplog.text
    assert "planted" not in "".join(line for line in caplog.text.splitlines() if line.startswith("TypeError"))


def test_mapping_from_an_index_function_is_rejected() -> None:
    """When an index function returns a custom `Mapping` instead of a list, the index should omit the object, instead of
    indexing it under the mapping's keys.
    """

    class Pairs(Mapping[str, int]):
        def __getitem__(self, key: str) -> int:
            return 1

        def __iter__(self) -> Any:
            return iter(["x"])

        def __len__(self) -> int:
            return 1

    data = index(lambda _: Pairs())
    data.put(good(obj("a")))
    assert data.buckets == {}


# ---------------------------------------------------------------------- the cache


async def test_cache_remembers_the_last_nonempty_resource_version():
    """When watch events and bookmarks arrive, the cache should remember the last resourceVersion that they carried,
    ignoring empty ones.
    """
    bench = Bench()
    await bench.relist(good(obj("a")))
    cache = bench.cache
    assert cache.version == "1001"
    seen = []
    for event in (good(obj("a", 5)), bad(obj("a", 6)), gone(obj("a"), 7), good(obj("b", ""))):
        cache.apply(event)
        seen.append(cache.version)
    cache.bookmark(Bookmark("9"))
    cache.bookmark(Bookmark(""))
    assert [*seen, cache.version] == ["5", "6", "7", "7", "9"]
    assert cache.reached(9)
    assert not cache.reached(10)


@pytest.mark.parametrize("version", ["", "abc", "10a"])
async def test_non_decimal_version_is_never_reached(version: str):
    """When the cache's resource version is not a decimal number, such as "abc", `Cache.reached` should return False
    instead of claiming that the cache has caught up with the requested version.
    """
    bench = Bench()
    bench.cache.version = version
    assert not bench.cache.reached(1)


async def test_event_without_a_key_makes_the_cache_incomplete():
    """When a watch event has no readable namespace/name, the cache should record that it may be missing one object,
    until the next relist.
    """
    bench = Bench()
    await bench.relist(good(obj("a")))
    bench.cache.bookmark(Bookmark("5", unidentifiable=1))
    assert bench.cache.state.unidentifiable == 1
    assert bench.cache.version == "5"
    await bench.relist(good(obj("a")))
    assert bench.cache.state.unidentifiable == 0


async def test_resync_never_delivers_an_outdated_state(monkeypatch: pytest.MonkeyPatch):
    """When objects are updated or deleted while a resync is in progress, handlers should receive those changes, and no
    resync event with the objects' old states.
    """
    monkeypatch.setattr("informer._core.concurrency.aio.TimeSlice.expired", lambda _self: True)
    bench = Bench()
    await bench.relist(*(good(obj(name)) for name in "abcd"))
    bench.delivered()
    resync = asyncio.create_task(bench.cache.resync())
    await asyncio.sleep(0)
    assert bench.delivered() == [("update", "a 1", "a 1", "resync")]
    bench.cache.apply(gone(obj("b", 2)))
    bench.cache.apply(good(obj("c", 2)))
    bench.cache.apply(bad(obj("d", 2)))
    await resync
    assert [word for word, *_ in bench.delivered()] == ["delete", "update", "quarantined"]


async def test_waiters_are_woken_and_cleaned_up():
    """When tasks wait in `Cache.wait` for different resource versions, the cache should wake each once its version is
    reached, and keep no record of finished or cancelled waits.
    """
    bench = Bench()
    cache = bench.cache
    await cache.wait(lambda: True)
    waits = [asyncio.create_task(cache.wait(lambda n=n: cache.reached(n))) for n in (1, 5, 5)]
    await asyncio.sleep(0)
    cache.bookmark(Bookmark("1"))
    await asyncio.sleep(0)
    assert [wait.done() for wait in waits] == [True, False, False]
    waits[1].cancel()
    await asyncio.sleep(0)
    assert len(cache._waiting[None]) == 1
    cache.bookmark(Bookmark("7"))
    await waits[2]
    assert cache._waiting == {}


async def test_many_handlers_share_the_objects():
    """When several handlers are notified of the same change, each should receive the very Python object that is in the
    cache, not a copy.
    """
    bench = Bench()
    others = [bench.join(), bench.join()]
    await bench.relist(good(obj("a")))
    stored = bench.cache.state.items["ns/a"].object
    for queue in (bench.queue, *others):
        assert [change.object is stored for change in drain(queue)] == [True]


def test_updating_many_index_values_takes_linear_time():
    """When an object with 1,000 index values is updated, it should compare each value only a few times."""
    comparisons = itertools.count()

    class Value(str):
        __slots__ = ()
        __hash__ = str.__hash__

        def __eq__(self, other):
            next(comparisons)
            return super().__eq__(other)

    index = IndexData("addresses", lambda first: map(Value, range(first, first + 1000)))
    for first in (0, 1):
        index.put(Item("a", "uid", str(first), {}, first))
    assert next(comparisons) < 5000
    assert set(index.buckets) == set(map(str, range(1, 1001)))
