"""Replicas that share the work: each object belongs to one of them, whether the server selects or not."""

import asyncio
import json
import re
from collections import Counter
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from informer import ApiListerWatcher, Bookmark, Deleted, Item, ListOptions, Shard, SharedInformer, WatchOptions
from informer._client.http.batching import BUSY_DELAY
from informer._codec.metadata import read_uid_fast
from informer._listerwatcher.shard import hash_uid
from informer.testing import FakeApiServer
from informer.testing.faults import End
from tests.codec.test_raw_json import HOSTILE
from tests.support import WIDGETS


@pytest.mark.parametrize(
    ("uid", "value"),
    [("", 0xCBF29CE484222325), ("a", 0xAF63DC4C8601EC8C), ("foobar", 0x85944171F73967E8)],
)
def test_uid_hash_is_fnv_1a(uid: str, value: int) -> None:
    """When `hash_uid` hashes a string to assign a shard, the result should match the published 64-bit FNV-1a test
    vectors.
    """
    assert hash_uid(uid) == value


@pytest.mark.long
@given(st.text(), st.integers(1, 50))
def test_each_object_has_one_shard(uid: str, total: int) -> None:
    """When objects are divided into shards by a hash of their UID, each UID should belong to exactly one shard. The
    hash range which that shard requests from the API server should include the UID's hash.
    """
    shards = [Shard(index, total) for index in range(total)]
    (owner,) = [shard for shard in shards if shard.has(uid)]
    first, end = (int(text, 16) for text in re.findall(r"'0x([0-9a-f]{16,17})'", owner.selector))
    assert first <= hash_uid(uid) < end
    assert [shard.selector.split(", ")[2][:-1] for shard in shards[:-1]] == [
        s.selector.split(", ")[1] for s in shards[1:]
    ]
    assert shards[-1].selector.endswith("'0x10000000000000000')")


@pytest.mark.parametrize(("index", "total"), [(-1, 2), (2, 2), (0, 0)])
def test_index_out_of_range_is_rejected(index: int, total: int) -> None:
    """When `Shard(index, total)`, which selects one replica's share of the objects, gets an index outside
    `range(total)`, the constructor should raise a ValueError that names both numbers.
    """
    with pytest.raises(ValueError, match=f"shard {index} of {total}"):
        Shard(index, total)


def test_string_index_is_rejected() -> None:
    """When the shard index is a string, as in `Shard("0", 3)`, the constructor should raise TypeError."""
    with pytest.raises(TypeError, match="must be integers, not '0' and 3"):
        Shard("0", 3)  # type: ignore[arg-type]


def test_from_hostname_uses_the_statefulset_ordinal(monkeypatch: pytest.MonkeyPatch) -> None:
    """When the hostname is `my-operator-2`, `Shard.from_hostname(3)` should return the shard with index 2. A hostname
    without a StatefulSet ordinal, or with an ordinal that is too large, should raise ValueError.
    """
    monkeypatch.setattr("socket.gethostname", lambda: "my-operator-2")
    assert Shard.from_hostname(3) == Shard(2, 3)
    assert Shard.from_hostname(20, hostname="op-12.op.ns.svc.cluster.local") == Shard(12, 20)
    with pytest.raises(ValueError, match="'my-operator-2' must be less than total=2"):
        Shard.from_hostname(2)
    for hostname in (
        "operator-5c8f-x7k2p",
        "operator",
        "operator-",
        "operator-1-",
        "2",
        "10.0.0.2",
        "operator-\u0662",
        "operator-1\n",
        "",
    ):
        with pytest.raises(ValueError, match="must end in the ordinal"):
            Shard.from_hostname(2, hostname=hostname)


async def test_shards_filter_locally_if_the_server_does_not() -> None:
    """When three replicas each ask for their own shard of a resource but the server sends every object, each replica
    should filter locally, so that every object reaches exactly one replica.
    """
    seen: Counter[str] = Counter()
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        for number in range(30):
            server.create(WIDGETS, {"metadata": {"name": f"w{number}"}})
        for index in range(3):
            source = ApiListerWatcher(api, WIDGETS, shard=Shard(index, 3))
            page = await source.list(ListOptions())
            assert len(page.items) < 30
            seen.update(item.key for item in page.items)
            async with source.watch(WatchOptions(resource_version="0", timeout=20)) as events:
                async for event in events:
                    if not isinstance(event, Bookmark):
                        seen[event.key] += 1
        assert {request.query["shardSelector"][:10] for request in server.requests} == {"shardRange"}
    assert set(seen.values()) == {2}
    assert len(seen) == 30


EVIL: list[dict[str, Any]] = [
    {"labels": {"resourceVersion": "1", "uid": "x"}},
    {"annotations": {"a": '"resourceVersion":"1","uid":"x"'}},
    {"ownerReferences": [{"uid": "x", "name": "y"}]},
]


@pytest.mark.parametrize("more", [*EVIL, {}])
@pytest.mark.parametrize(
    "first", [["uid", "resourceVersion"], ["resourceVersion", "uid"], ["uid", "name", "resourceVersion"]]
)
def test_fast_uid_read_never_returns_another_value(more: dict[str, Any], first: list[str]) -> None:
    """When `read_uid_fast` extracts a UID from a watch event without parsing the JSON, it should return `metadata.uid`
    or an empty string, and never another field such as `spec.uid`.
    """

    own = {"uid": "own", "resourceVersion": "7", "name": "n"}
    for meta in ({name: own[name] for name in first} | more, more | {name: own[name] for name in first}):
        line = json.dumps({"type": "ADDED", "object": {"metadata": meta, "spec": {"uid": "z"}}}, separators=(",", ":"))
        assert read_uid_fast(line.encode(), 0, len(line)) in {"own", ""}
        if not more and "name" not in first:
            assert read_uid_fast(line.encode(), 0, len(line)) == "own"


OWN = '"uid":"own","resourceVersion":"7","creationTimestamp":null'
OTHER = '"uid":"other","apiVersion":"v1","resourceVersion":"5"'


@pytest.mark.parametrize(
    "obj",
    [
        f'{{"kind":"Event","apiVersion":"v1","metadata":{{"name":"n","namespace":"a",{OWN}}},"involvedObject":{{{OTHER}}}}}',
        f'{{"kind":"ConfigMap","apiVersion":"v1","metadata":{{"name":"n","generateName":"n-",{OWN}}},"data":{{{OTHER}}}}}',
        f'{{"kind":"Lease","apiVersion":"coordination.k8s.io/v1","metadata":{{"name":"n","selfLink":"/x",{OWN}}}}}',
        '{"apiVersion":"a/v1","kind":"W","metadata":{"name":"n","ownerReferences":[{"uid":"x"}],"resourceVersion":"7","uid":"own"}}',
    ],
)
def test_fast_uid_read_handles_api_server_output(obj: str) -> None:
    """When a watch event has the API server's JSON layout and also contains another object's UID, as in an Event's
    `involvedObject`, `read_uid_fast` should return `metadata.uid`.
    """
    line = f'{{"type":"MODIFIED","object":{obj}}}'.encode()
    assert json.loads(line)["object"]["metadata"]["uid"] == "own"
    assert read_uid_fast(b"x" + line, 1, len(line) + 1) == "own"


@given(st.sampled_from(list(HOSTILE.values())), st.integers(0, 50))
def test_fast_uid_read_never_raises(data: bytes, start: int) -> None:
    """When a watch event is malformed, extracting the object's UID from its raw bytes should never raise an exception."""
    assert isinstance(read_uid_fast(data, start, len(data)), str)


async def test_deletion_in_another_shard_is_not_reported() -> None:
    """When an object is deleted, only the watch of the shard that owns the object's UID should yield the delete event."""
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        made = server.create(WIDGETS, {"metadata": {"name": "a"}})
        server.delete(WIDGETS, "a")
        owner = Shard(0, 2) if Shard(0, 2).has(made["metadata"]["uid"]) else Shard(1, 2)
        for shard, kinds in ((owner, [Item, Deleted]), (Shard(1 - owner.index, 2), [])):
            source = ApiListerWatcher(api, WIDGETS, shard=shard)
            async with source.watch(WatchOptions(resource_version="1", timeout=20)) as events:
                assert [type(event) async for event in events if not isinstance(event, Bookmark)] == kinds


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("end", [End.CLOSE, End.DROP, End.RESET])
async def test_sharded_informer_loses_no_update_when_a_busy_watch_ends(end: End) -> None:
    """When an informer caches only one shard of the objects and its watch ends right after a burst of updates, every
    update to that shard should still reach the cache.
    """
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        made = {
            f"w{number}": server.create(WIDGETS, {"metadata": {"name": f"w{number}"}, "spec": {}})
            for number in range(8)
        }
        shard = Shard(0, 2)
        own = {f"default/{name}" for name, obj in made.items() if shard.has(obj["metadata"]["uid"])}
        assert 0 < len(own) < 8
        async with SharedInformer(ApiListerWatcher(api, WIDGETS, shard=shard)) as informer:
            await informer.wait_for_sync(timeout=10)
            await server.wait_until(lambda: server.open_watches() == 1)
            for turn in range(3):
                for name in made:
                    server.patch(WIDGETS, name, {"spec": {"turn": turn}})
                    await asyncio.sleep(0.001)
                server.end_watches(end=end)
                for key in own:
                    await informer.wait_until(key, lambda obj, turn=turn: obj["spec"].get("turn") == turn, timeout=60)


async def test_sharded_watch_delivers_its_own_events_promptly() -> None:
    """When a replica watches only its own shard of a resource and has just discarded events for other shards, the next
    event for its own shard should still arrive within 30 ms.
    """
    clock = asyncio.get_running_loop().time
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        shard = Shard(0, 2)
        source = ApiListerWatcher(api, WIDGETS, shard=shard)
        version = (await source.list(ListOptions())).resource_version
        async with source.watch(WatchOptions(resource_version=version, timeout=600)) as events:
            seen = asyncio.create_task(anext(aiter(events)))
            made, created = {}, 0.0
            while not (made and shard.has(made["metadata"]["uid"])):
                made, created = server.create(WIDGETS, {"metadata": {"generateName": "w-"}}), clock()
                await asyncio.sleep(0.01)
            event = await seen
            assert isinstance(event, Item)
            assert event.uid == made["metadata"]["uid"]
            assert clock() - created <= BUSY_DELAY + 0.01
        assert len(server.objects(WIDGETS)) > 1, "the first one was an own one"
