import asyncio
from collections.abc import AsyncIterator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from informer._core.errors import ApiError
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject, ObjectMeta
from informer._listerwatcher.protocol import (
    Bookmark,
    Deleted,
    Event,
    Item,
    ListerWatcher,
    ListOptions,
    WatchOptions,
    Withheld,
)
from informer.testing import FakeListerWatcher, now, run

from .conftest import CLUSTERS, WIDGETS


def loop_time() -> float:
    return asyncio.get_running_loop().time()


def show(event: Event[KubeObject]) -> tuple[str, ...]:
    match event:
        case Item(key=key, object=obj):
            return ("item", key, str(obj["spec"]))
        case Deleted(key=key, last=last):
            return ("deleted", key, str(last["spec"]) if last else "unreadable")
        case Bookmark(resource_version=version, initial_events_end=end):
            return ("bookmark", version, str(end))
        case Withheld(key=key):
            return ("withheld", key)


async def read(events: AsyncIterator[Event[KubeObject]]) -> list[tuple[str, ...]]:
    return [show(event) async for event in events]


@pytest.fixture
def source() -> FakeListerWatcher:
    return FakeListerWatcher(WIDGETS)


def test_fake_lister_watcher_exposes_its_resource(source: FakeListerWatcher):
    """When `FakeListerWatcher` is used through the `ListerWatcher` interface, its `resource` attribute should be the
    resource that it was created for.
    """
    seam: ListerWatcher[KubeObject] = source
    assert seam.resource == WIDGETS


async def test_list_returns_items_and_records_the_call(source: FakeListerWatcher):
    """When `FakeListerWatcher.list` is called, each item should have its `namespace/name` key, UID, resourceVersion and
    labels. The call should be recorded in `calls`.
    """
    made = source.create("a", {"n": 1}, namespace="team-a", labels={"x": "y"})
    options = ListOptions(resource_version="0")
    page = await source.list(options)
    [item] = page.items
    assert item == Item("team-a/a", made.uid, made.resource_version, {"x": "y"}, made)
    assert (page.resource_version, page.continue_token, page.unidentifiable) == (made.resource_version, "", 0)
    assert [(call.verb, call.options, call.time) for call in source.calls] == [("list", options, 1000)]


async def test_pages_come_from_one_snapshot_until_it_expires(source: FakeListerWatcher):
    """When `FakeListerWatcher.list` is paginated, all pages should come from one snapshot. After a compaction, the
    continue token should raise an ApiError with `expired` set.
    """
    for name in "abc":
        source.create(name)
    version = source.cluster.resource_version
    one = await source.list(ListOptions(limit=2))
    source.delete("c")
    two = await source.list(ListOptions(limit=2, continue_token=one.continue_token))
    assert [[item.key for item in page.items] for page in (one, two)] == [["default/a", "default/b"], ["default/c"]]
    assert (two.resource_version, two.continue_token) == (version, "")
    source.compact()
    with pytest.raises(ApiError) as caught:
        await source.list(ListOptions(limit=2, continue_token=one.continue_token))
    assert caught.value.expired
    whole = await source.list(ListOptions(limit=1, resource_version="0"))
    assert len(whole.items) == 2


async def test_future_version_raises_version_too_large(source: FakeListerWatcher):
    """When `FakeListerWatcher` is asked to list at a resourceVersion that it has not reached yet, it should raise a 504
    ApiError with `version_too_large` set.
    """
    with pytest.raises(ApiError) as caught:
        await source.list(ListOptions(resource_version="99"))
    assert caught.value.version_too_large
    assert (caught.value.status, caught.value.retry_after) == (504, 1)


async def test_watch_delivers_changes_until_its_timeout(source: FakeListerWatcher):
    """When a watch on `FakeListerWatcher` starts from a given resourceVersion, it should deliver every later change,
    and end when its timeout expires.
    """
    source.create("a", {"n": 1})
    version = source.cluster.resource_version
    source.update("a", {"n": 2})
    async with source.watch(WatchOptions(resource_version=version, timeout=10)) as events:
        reading = asyncio.create_task(read(events))
        await asyncio.sleep(1)
        source.create("b")
        source.delete("a")
        await asyncio.sleep(1)
        assert source.open_watches == 1
        assert await reading == [
            ("item", "default/a", "{'n': 2}"),
            ("item", "default/b", "{}"),
            ("deleted", "default/a", "{'n': 2}"),
        ]
    assert loop_time() == 1010
    assert source.open_watches == 0
    assert source.count("watch") == 1


async def test_leaving_a_selector_is_delivered_as_a_deletion():
    """When a `FakeListerWatcher` watches with a label selector and an object's labels stop matching, the watch should
    report that object as deleted.
    """
    source = FakeListerWatcher(WIDGETS, namespace="team-a", label_selector="x=1", field_selector="metadata.name!=c")
    async with source.watch(WatchOptions(resource_version="1", timeout=5)) as events:
        source.create("a", 1, namespace="team-a", labels={"x": "1"})
        source.create("b", 1, namespace="team-b", labels={"x": "1"})
        source.create("c", 1, namespace="team-a", labels={"x": "1"})
        source.update("a", 2, namespace="team-a", labels={"x": "2"})
        source.update("a", 3, namespace="team-a", labels={"x": "1"})
        assert await read(events) == [
            ("item", "team-a/a", "1"),
            ("deleted", "team-a/a", "1"),
            ("item", "team-a/a", "3"),
        ]
    assert [item.key for item in (await source.list(ListOptions())).items] == ["team-a/a"]


async def test_streaming_list_delivers_objects_then_the_end_bookmark(source: FakeListerWatcher):
    """When a watch has `send_initial_events=True`, it should deliver the existing objects, the initial-events-end
    bookmark, and then later changes.
    """
    source.create("a")
    options = WatchOptions(resource_version="", timeout=5, send_initial_events=True)
    async with source.watch(options) as events:
        source.create("b")
        assert await read(events) == [
            ("item", "default/a", "{}"),
            ("bookmark", "2", "True"),
            ("item", "default/b", "{}"),
        ]
    source.streaming_lists = False
    with pytest.raises(ApiError) as caught:
        async with source.watch(options):
            pass
    assert caught.value.status == 422


async def test_bookmarks_are_sent_periodically_and_on_request():
    """When a `FakeListerWatcher` is created with `bookmark_period=60`, it should send its watches a bookmark every 60
    seconds, and also whenever a test calls its `bookmark` method.
    """
    source = FakeListerWatcher(WIDGETS, bookmark_period=60)
    async with source.watch(WatchOptions(resource_version="1", timeout=130)) as events:
        source.bookmark("77")
        assert await read(events) == [
            ("bookmark", "77", "False"),
            ("bookmark", "1", "False"),
            ("bookmark", "1", "False"),
        ]
    assert loop_time() == 1130


async def test_queued_errors_are_raised_in_order(source: FakeListerWatcher):
    """When a test queues errors with `fail_lists` or `fail_watches`, the next list or watch calls of
    `FakeListerWatcher` should raise them in order, one per call.
    """
    source.fail_lists(ApiError("no", status=500), None, OSError("refused"))
    source.fail_watches(ApiError("no", status=429))
    with pytest.raises(ApiError, match="500"):
        await source.list(ListOptions())
    await source.list(ListOptions())
    with pytest.raises(OSError, match="refused"):
        await source.list(ListOptions())
    await source.list(ListOptions())
    with pytest.raises(ApiError, match="429"):
        async with source.watch(WatchOptions(resource_version="1")):
            pass
    async with source.watch(WatchOptions(resource_version="1", timeout=1)) as events:
        assert await read(events) == []
    assert (source.count("list"), source.count("watch")) == (4, 2)


async def test_dropped_watch_ends_after_its_pending_events(source: FakeListerWatcher):
    """When a test calls `FakeListerWatcher.drop_watches`, an open watch should deliver its pending events and then end.
    If the test passed an exception, the watch should raise it.
    """
    async with source.watch(WatchOptions(resource_version="1")) as events:
        source.create("a")
        source.drop_watches()
        assert await read(events) == [("item", "default/a", "{}")]
    async with source.watch(WatchOptions(resource_version="2")) as events:
        source.drop_watches(ConnectionResetError("gone"))
        with pytest.raises(ConnectionResetError):
            await anext(events)
    assert loop_time() == 1000


async def test_compaction_expires_older_watches(source: FakeListerWatcher):
    """When a test simulates an etcd compaction with `FakeListerWatcher.compact`, watches at an older resourceVersion
    should fail with 410, whether they are already open or start later.
    """
    async with source.watch(WatchOptions(resource_version="1")) as events:
        source.create("a")
        source.compact()
        with pytest.raises(ApiError) as caught:
            await anext(events)
    assert caught.value.expired
    with pytest.raises(ApiError) as caught:
        async with source.watch(WatchOptions(resource_version="1")):
            pass
    assert caught.value.expired


async def test_invalid_objects_are_flagged_and_nameless_objects_are_skipped(source: FakeListerWatcher):
    """When a test makes `FakeListerWatcher` simulate an object that fails validation, lists and watches should report
    that object as invalid instead of returning its content. Lists should skip an object that has no name.
    """
    source.create("a")
    source.create("b")
    source.cluster.put_raw(WIDGETS, "c", b'{"metadata":{}}')

    def withhold(obj: KubeObject) -> Withheld | None:
        if obj.name != "b":
            return None
        entry = QuarantinedObject(WIDGETS, obj.key, obj.uid, obj.resource_version, (), now(), now(), 1, ObjectMeta())
        return Withheld(obj.key, obj.uid, obj.resource_version, entry)

    source.withhold = withhold
    page = await source.list(ListOptions())
    assert [type(item) for item in page.items] == [Item, Withheld]
    assert page.unidentifiable == 1
    async with source.watch(WatchOptions(resource_version="1", timeout=1)) as events:
        source.delete("b")
        assert await read(events) == [
            ("item", "default/a", "{}"),
            ("withheld", "default/b"),
            ("deleted", "default/b", "{}"),
        ]


async def test_cluster_scoped_keys_are_plain_names():
    """When `FakeListerWatcher` lists a cluster-scoped resource, it should give each object the cache key `name` instead
    of `namespace/name`.
    """
    source = FakeListerWatcher(CLUSTERS)
    source.create("a")
    source.update("a", {"n": 2})
    assert [item.key for item in (await source.list(ListOptions())).items] == ["a"]
    source.delete("a")
    assert (await source.list(ListOptions())).items == []


async def test_cancelling_a_reader_closes_its_watch(source: FakeListerWatcher):
    """When a task that is reading a `FakeListerWatcher` watch is cancelled, the watch should close immediately."""

    async def reader() -> None:
        async with source.watch(WatchOptions(resource_version="1")) as events:
            await read(events)

    task = asyncio.create_task(reader())
    await asyncio.sleep(1)
    assert source.open_watches == 1
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert source.open_watches == 0
    assert loop_time() == 1001


OPERATIONS = st.lists(st.tuples(st.sampled_from("abc"), st.sampled_from(["1", "2", None])), max_size=25)


@pytest.mark.long
@settings(deadline=None, max_examples=60)
@given(before=OPERATIONS, after=OPERATIONS, limit=st.sampled_from([None, 1, 2]))
def test_paginated_list_followed_by_a_watch_misses_no_change(before, after, limit):
    """When objects change during a paginated list and the watch that follows it, `FakeListerWatcher` should report
    those changes, so that the caller ends up with exactly the current objects and resourceVersions.
    """

    def play(source: FakeListerWatcher, operations: list[tuple[str, str | None]]) -> None:
        present = {obj["metadata"]["name"] for obj in source.cluster.objects(WIDGETS)}
        for name, label in operations:
            if label is None:
                if name in present:
                    source.delete(name)
                present.discard(name)
            elif name in present:
                source.update(name, None, labels={"x": label})
            else:
                source.create(name, labels={"x": label})
                present.add(name)

    async def main() -> None:
        source = FakeListerWatcher(WIDGETS, label_selector="x=1")
        play(source, before)
        page = await source.list(ListOptions(limit=limit))
        known = {item.key: item.resource_version for item in page.items}
        version = page.resource_version
        half = len(after) // 2
        play(source, after[:half])
        while page.continue_token:
            page = await source.list(ListOptions(limit=limit, continue_token=page.continue_token))
            known |= {item.key: item.resource_version for item in page.items}
            assert page.resource_version == version
        async with source.watch(WatchOptions(resource_version=version, timeout=10)) as events:
            asyncio.get_running_loop().call_later(5, play, source, after[half:])
            async for event in events:
                match event:
                    case Item(key=key, resource_version=at):
                        known[key] = at
                    case Deleted(key=key):
                        del known[key]
        assert known == {item.key: item.resource_version for item in (await source.list(ListOptions(limit=None))).items}

    run(main())


async def test_writes_default_to_the_namespace_of_the_source() -> None:
    """When a `FakeListerWatcher` is limited to one namespace, its write methods should default to that namespace."""
    source = FakeListerWatcher(WIDGETS, namespace="shop")
    assert source.create("a").key == "shop/a"
    assert source.update("a", {"size": 2}).key == "shop/a"
    assert len((await source.list(ListOptions())).items) == 1
    source.delete("a")
    assert (await source.list(ListOptions())).items == []
    assert source.create("b", namespace="other").key == "other/b"


async def test_overdue_bookmark_does_not_cause_a_lost_event():
    """When a `FakeListerWatcher` watch has both a periodic bookmark and a newly created object to deliver, the bookmark
    should not advance the resourceVersion past that object, and the object should still arrive.
    """
    source = FakeListerWatcher(WIDGETS, bookmark_period=5)
    source.create("a")
    async with source.watch(WatchOptions(resource_version="1", timeout=9)) as events:
        await anext(events)
        await asyncio.sleep(6)
        source.create("b")
        assert await read(events) == [("bookmark", "2", "False"), ("item", "default/b", "{}")]


async def test_empty_namespace_means_all_namespaces():
    """When `FakeListerWatcher` is created with `namespace=""`, it should list the objects of every namespace."""
    source = FakeListerWatcher(WIDGETS, namespace="")
    source.create("a")
    source.create("b", namespace="shop")
    assert [item.key for item in (await source.list(ListOptions())).items] == ["default/a", "shop/b"]
