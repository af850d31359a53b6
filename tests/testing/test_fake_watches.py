import asyncio
import json

import aiohttp
import pytest

from informer.testing import End, FakeApiServer

from .conftest import CLUSTERS, WIDGETS, Http, event, events, widget


def loop_time() -> float:
    return asyncio.get_running_loop().time()


STREAM = {"sendInitialEvents": "true", "resourceVersionMatch": "NotOlderThan", "allowWatchBookmarks": "true"}


async def test_watch_sends_exactly_the_events_after_its_version(server: FakeApiServer, http: Http):
    """When a watch starts from a version, it should send exactly the later events, with whole objects."""
    server.create(WIDGETS, widget("a"))
    version = server.resource_version
    server.create(WIDGETS, widget("b"))
    server.create(CLUSTERS, {"metadata": {"name": "c"}})
    async with http.watch(resourceVersion=version, timeoutSeconds="10") as answer:
        kind, obj = await event(answer)
        assert (kind, obj) == ("ADDED", server.get(WIDGETS, "b", namespace="team-a"))
        assert obj["kind"] == "Widget"
        changed = server.patch(WIDGETS, "b", {"spec": {"x": 1}}, namespace="team-a")
        assert await event(answer) == ("MODIFIED", changed)
        server.delete(WIDGETS, "b", namespace="team-a")
        kind, obj = await event(answer)
        assert (kind, obj["spec"], obj["metadata"]["resourceVersion"]) == ("DELETED", {"x": 1}, server.resource_version)
        assert await event(answer) is None
    assert loop_time() == pytest.approx(1010)


@pytest.mark.parametrize("version", ["", "0"])
async def test_watch_without_a_version_starts_with_existing_objects(server: FakeApiServer, http: Http, version: str):
    """When a watch starts with an empty resourceVersion or "0", the fake API server should send an ADDED event for
    every existing object.
    """
    server.create(WIDGETS, widget("a"))
    server.create(WIDGETS, widget("b"))
    async with http.watch(resourceVersion=version, timeoutSeconds="1") as answer:
        assert [(kind, name) for kind, name, _ in await events(answer)] == [("ADDED", "a"), ("ADDED", "b")]


async def test_entering_or_leaving_a_selector_sends_added_or_deleted(server: FakeApiServer, http: Http):
    """When an object starts or stops matching a selector, the watch should send ADDED, or DELETED with its old state."""
    server.create(WIDGETS, widget("a", labels={"app": "db"}))
    async with http.watch(
        resourceVersion=server.resource_version, labelSelector="app=web", timeoutSeconds="9"
    ) as answer:
        for labels, spec in (
            ({"app": "db"}, 1),
            ({"app": "web"}, 2),
            ({"app": "web"}, 3),
            ({"app": "db"}, 4),
            ({"app": None}, 5),
        ):
            server.patch(WIDGETS, "a", {"metadata": {"labels": labels}, "spec": {"n": spec}}, namespace="team-a")
        left = str(int(server.resource_version) - 1)
        assert [(kind, obj["spec"]["n"]) for kind, obj in [await event(answer), await event(answer)]] == [
            ("ADDED", 2),
            ("MODIFIED", 3),
        ]
        kind, obj = await event(answer)
        assert (kind, obj["spec"]["n"], obj["metadata"]["labels"]) == ("DELETED", 3, {"app": "web"})
        assert obj["metadata"]["resourceVersion"] == left
        assert await event(answer) is None


async def test_watch_filters_by_namespace_and_field_selector(server: FakeApiServer, http: Http):
    """When a watch has a namespace and a field selector, the fake server should send only objects that match both."""
    path = "/apis/example.test/v1/namespaces/team-b/widgets"
    async with http.watch(path, resourceVersion="1", fieldSelector="metadata.name=b", timeoutSeconds="5") as answer:
        for namespace in ("team-a", "team-b"):
            for name in "abc":
                server.create(WIDGETS, widget(name, namespace=namespace))
        assert [(kind, name) for kind, name, _ in await events(answer)] == [("ADDED", "b")]


async def test_bookmarks_are_sent_periodically_and_before_the_timeout(server: FakeApiServer, http: Http):
    """When a watch sets `allowWatchBookmarks=true`, the fake API server should send a BOOKMARK with the latest
    resourceVersion at regular intervals, and once more just before the watch times out.
    """
    server.watch_rules.bookmark_period = 60
    async with http.watch(resourceVersion="1", allowWatchBookmarks="true", timeoutSeconds="150") as answer:
        seen = []
        while (one := await event(answer)) is not None:
            assert set(one[1]) == {"kind", "apiVersion", "metadata"}
            seen.append((loop_time() - 1000, one[0], one[1]["metadata"]["resourceVersion"]))
            server.create(CLUSTERS, {"metadata": {"generateName": "c-"}})
        assert seen == [(60, "BOOKMARK", "1"), (120, "BOOKMARK", "2"), (148, "BOOKMARK", "3")]
    assert loop_time() == 1150


@pytest.mark.parametrize(("allowed", "period"), [("false", 10.0), ("true", None)])
async def test_disabled_bookmarks_are_not_sent(server: FakeApiServer, http: Http, allowed: str, period: float | None):
    """When the client or the server disables bookmarks, the watch should send none."""
    server.watch_rules.bookmark_period = period
    async with http.watch(resourceVersion="1", allowWatchBookmarks=allowed, timeoutSeconds="100") as answer:
        assert await events(answer) == []


async def test_watch_without_a_timeout_ends_after_30_to_60_minutes(server: FakeApiServer, http: Http):
    """When a watch has no `timeoutSeconds`, the fake API server should end it after 30 to 60 minutes."""
    async with http.watch(resourceVersion="1") as answer:
        assert await events(answer) == []
    assert 1800 <= loop_time() - 1000 <= 3600


async def test_compacted_version_gets_410(server: FakeApiServer, http: Http):
    """When a watch starts from a compacted resourceVersion, it should get HTTP 410. With the server option
    `expired_in_stream`, it should get HTTP 200 and an ERROR event with the 410 instead.
    """
    for name in "abc":
        server.create(WIDGETS, widget(name))
    server.compact()
    async with http.watch(resourceVersion="2") as answer:
        assert answer.status == 410
        status = await answer.json()
    assert (status["reason"], status["code"], status["message"]) == ("Expired", 410, "too old resource version: 2 (4)")
    server.watch_rules.expired_in_stream = True
    async with http.watch(resourceVersion="2") as answer:
        assert answer.status == 200
        assert await event(answer) == ("ERROR", status)
        assert await event(answer) is None
    async with http.watch(resourceVersion="4", timeoutSeconds="1") as answer:
        assert await events(answer) == []


async def test_version_from_before_a_reinstall_is_expired(server: FakeApiServer, http: Http):
    """When a resource type is removed from the fake API server and added again, like a reinstalled CRD, a watch from an
    earlier resourceVersion should get 410 Expired.
    """
    version = server.create(WIDGETS, widget("a"))["metadata"]["resourceVersion"]
    server.remove_resource(WIDGETS)
    server.add_resource(WIDGETS)
    async with http.watch(resourceVersion=version) as answer:
        kind, status = await event(answer)
    assert (kind, status["code"], status["reason"]) == ("ERROR", 410, "Expired")


async def test_compaction_expires_only_watches_that_are_behind(server: FakeApiServer, http: Http):
    """When compaction discards an event that a watch has not yet been sent, that watch should end with 410. Watches
    that have missed nothing should continue.
    """
    async with (
        http.watch(resourceVersion="1", timeoutSeconds="9") as widgets,
        http.watch("/apis/example.test/v1/clusters", resourceVersion="1", timeoutSeconds="9") as clusters,
    ):
        server.create(WIDGETS, widget("a"))
        server.compact()
        kind, obj = await event(widgets)
        assert (kind, obj["code"], obj["reason"]) == ("ERROR", 410, "Expired")
        assert await event(widgets) is None
        server.create(CLUSTERS, {"metadata": {"name": "c"}})
        assert (await event(clusters))[0] == "ADDED"


async def test_streaming_list_sends_objects_then_the_end_bookmark(server: FakeApiServer, http: Http):
    """When a client requests a streaming list, the server should send all objects, the initial-events-end bookmark, and
    then live events.
    """
    server.create(WIDGETS, widget("a"))
    server.create(WIDGETS, widget("b"))
    async with http.watch(**STREAM, timeoutSeconds="1") as answer:
        assert [(await event(answer))[0] for _ in range(2)] == ["ADDED", "ADDED"]
        kind, obj = await event(answer)
        assert kind == "BOOKMARK"
        assert obj["metadata"]["annotations"] == {"k8s.io/initial-events-end": "true"}
        assert obj["metadata"]["resourceVersion"] == server.resource_version
        server.delete(WIDGETS, "a", namespace="team-a")
        assert (await event(answer))[0] == "DELETED"


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ({"sendInitialEvents": "true"}, "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan"),
        (
            {"resourceVersionMatch": "NotOlderThan"},
            "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
        ),
    ],
)
async def test_inconsistent_streaming_list_options_are_rejected(http: Http, query: dict[str, str], message: str):
    """When a watch sets only one of `sendInitialEvents` and `resourceVersionMatch`, the fake server should reject it
    with a 422 that explains why.
    """
    async with http.watch(**query) as answer:
        assert answer.status == 422
        assert message in (await answer.json())["message"]


async def test_fake_server_can_reject_streaming_lists_or_omit_their_end_bookmark(server: FakeApiServer, http: Http):
    """When the fake API server is set to simulate unsupported or broken streaming lists, a watch with
    `sendInitialEvents` should either get a 422 or never get the initial-events-end bookmark, depending on the setting.
    """
    server.watch_rules.streaming_lists = "refused"
    async with http.watch(**STREAM) as answer:
        assert answer.status == 422
        assert (await answer.json())["details"]["causes"][0]["field"] == "sendInitialEvents"
    server.watch_rules.streaming_lists = "unmarked"
    server.create(WIDGETS, widget("a"))
    async with http.watch(**STREAM, timeoutSeconds="130") as answer:
        async for line in answer.content:
            assert b"initial-events-end" not in line


async def test_streaming_list_from_a_future_version_gets_504(http: Http):
    """When a streaming list requests a future version, it should get an ERROR event with ResourceVersionTooLarge."""
    async with http.watch(**STREAM, resourceVersion="999") as answer:
        kind, obj = await event(answer)
        assert (kind, obj["code"], obj["details"]["causes"][0]["reason"]) == ("ERROR", 504, "ResourceVersionTooLarge")
        assert await event(answer) is None


async def test_non_numeric_version_gets_500(http: Http):
    """When a watch's resourceVersion is not a number, it should get 500, as from a real server."""
    async with http.watch(resourceVersion="None") as answer:
        assert answer.status == 500
        assert 'Invalid value: "None"' in (await answer.json())["message"]


async def test_dropped_events_reach_no_watch(server: FakeApiServer, http: Http):
    """When a test changes an object inside a `with server.drop_events()` block, a LIST should show the change, but no
    watch should send it.
    """
    server.create(WIDGETS, widget("a"))
    async with http.watch(resourceVersion="1", timeoutSeconds="5") as answer:
        with server.drop_events():
            server.create(WIDGETS, widget("b"))
            server.delete(WIDGETS, "a", namespace="team-a")
        server.create(WIDGETS, widget("c"))
        assert [name for _, name, _ in await events(answer)] == ["a", "c"]
    async with http.watch(resourceVersion="1", timeoutSeconds="5") as answer:
        assert [name for _, name, _ in await events(answer)] == ["a", "c"]
    _, body = await http("GET", "/apis/example.test/v1/widgets")
    assert [item["metadata"]["name"] for item in body["items"]] == ["b", "c"]


async def test_restore_silences_watches_from_later_versions(server: FakeApiServer, http: Http):
    """When `server.restore` simulates an etcd restore, open watches should break. A new watch from a resourceVersion
    newer than the backup should get no events until the server passes that version again.
    """
    server.create(WIDGETS, widget("a", n=1))
    back = server.resource_version
    server.create(WIDGETS, widget("b"))
    server.patch(WIDGETS, "a", {"spec": {"n": 2}}, namespace="team-a")
    later = server.resource_version
    async with http.watch(resourceVersion=later) as answer:
        server.restore(back)
        with pytest.raises(aiohttp.ClientPayloadError):
            await answer.content.readline()
    assert [obj["spec"] for obj in server.objects(WIDGETS)] == [{"n": 1}]
    assert server.resource_version == back
    async with http.watch(resourceVersion=later, allowWatchBookmarks="true", timeoutSeconds="200") as answer:
        server.create(WIDGETS, widget("c"))
        server.create(WIDGETS, widget("d"))
        server.create(WIDGETS, widget("e"))
        assert [name for kind, name, _ in await events(answer) if kind != "BOOKMARK"] == ["e"]


async def test_raw_bytes_are_sent_unchanged_in_events(server: FakeApiServer, http: Http):
    """When `server.put_raw` stores malformed JSON as an object, the ADDED event should contain those exact bytes.
    Overwriting them with valid JSON should send MODIFIED.
    """
    async with http.watch(resourceVersion="1", timeoutSeconds="5") as answer:
        server.put_raw(WIDGETS, "a", b'{"metadata":{"name":"\xfe"}, "spec":01}', namespace="team-a")
        assert await answer.content.readline() == b'{"type":"ADDED","object":{"metadata":{"name":"\xfe"}, "spec":01}}\n'
        server.put_raw(WIDGETS, "a", lambda rv: json.dumps(widget("a") | {"v": rv}).encode(), namespace="team-a")
        assert (await event(answer))[0] == "MODIFIED"


async def test_errors_injected_into_watches_affect_only_the_given_resource(server: FakeApiServer, http: Http):
    """When a test makes the fake API server send malformed JSON and a 410 to the watches of one resource, watches of
    other resources should receive nothing and stay open.
    """
    async with (
        http.watch(resourceVersion="1", timeoutSeconds="99") as one,
        http.watch("/apis/example.test/v1/clusters", resourceVersion="1", timeoutSeconds="99") as other,
    ):
        assert (server.open_watches(), server.open_watches(WIDGETS)) == (2, 1)
        server.send_to_watches(b"not json\n", WIDGETS)
        server.expire_watches(WIDGETS)
        assert await one.content.readline() == b"not json\n"
        kind, obj = await event(one)
        assert (kind, obj["code"]) == ("ERROR", 410)
        assert await event(one) is None
        await server.wait_until(lambda: server.open_watches() == 1)
        server.end_watches()
        assert await event(other) is None
    assert server.open_watches() == 0


@pytest.mark.parametrize("end", [End.DROP, End.RESET])
async def test_dropped_or_reset_watch_raises_in_the_client(server: FakeApiServer, http: Http, end: End):
    """When a watch's connection is dropped or reset, the client should get an error instead of a clean end."""
    async with http.watch(resourceVersion="1") as answer:
        server.end_watches(end=end)
        with pytest.raises(aiohttp.ClientPayloadError):
            await answer.content.readline()


async def test_stalled_watch_stays_open_and_silent(server: FakeApiServer, http: Http):
    """When a test tells the fake API server to simulate a hung watch, the server should stop sending events but keep
    the connection open, even long after the watch's `timeoutSeconds`.
    """
    async with http.watch(resourceVersion="1", timeoutSeconds="10") as answer:
        server.end_watches(end=End.STALL)
        server.create(WIDGETS, widget("a"))
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(answer.content.readline(), 86_400)
        assert server.open_connections == 1
    await server.wait_until(lambda: server.open_connections == 0)


async def test_closed_watch_is_released_immediately(server: FakeApiServer, http: Http):
    """When a client closes its watch, the server should forget it at once."""
    async with http.watch(resourceVersion="1"):
        assert server.open_watches() == 1
    await server.wait_until(lambda: server.open_watches() == 0)
    assert loop_time() == 1000
    assert server._table(WIDGETS)[0].table.listeners == set()


async def test_initial_events_can_be_turned_off(server: FakeApiServer, http: Http):
    """When a watch sets `sendInitialEvents=false` and no resourceVersion, the fake API server should skip the existing
    objects and send only later changes.
    """
    server.create(WIDGETS, widget("a"))
    async with http.watch(sendInitialEvents="false", resourceVersionMatch="NotOlderThan", timeoutSeconds="1") as answer:
        server.create(WIDGETS, widget("b"))
        assert await events(answer) == [("ADDED", "b", "3")]


async def test_resource_added_after_the_restored_version_can_be_watched(server: FakeApiServer, http: Http):
    """When the fake API server simulates an etcd restore, a watch from the restored resourceVersion should receive new
    events instead of a 410, even if the watched resource type did not exist at that version.
    """
    server.remove_resource(WIDGETS)
    server.create(CLUSTERS, {"metadata": {"name": "c"}})
    server.add_resource(WIDGETS)
    server.restore("1")
    async with http.watch(resourceVersion="1", timeoutSeconds="1") as answer:
        server.create(WIDGETS, widget("a"))
        assert await events(answer) == [("ADDED", "a", "2")]
