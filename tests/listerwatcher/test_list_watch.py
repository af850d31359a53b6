"""`ListWatch` under a real informer, over rows in memory."""

import asyncio
from contextlib import suppress
from datetime import UTC, datetime
from http import HTTPStatus
from types import MappingProxyType
from typing import Any
from uuid import UUID

import pytest
from attrs import evolve

from informer import (
    ApiError,
    Bookmark,
    DegradedListerWatcher,
    IncompleteError,
    InformerOptions,
    ListOptions,
    ListWatch,
    Problem,
    QuarantinedError,
    Resource,
    SharedInformer,
    StreamBrokenError,
    checks,
)
from informer._core.concurrency.aio import TimeSlice
from informer.testing import FakeListerWatcher
from tests.degraded.support import receive
from tests.support import WIDGETS, Replay, names, short

HOSTS = Resource("inventory.test", "v1", "hosts", namespaced=False)
HOUR = 3600


class Table:
    """Rows with a revision, and a log of their changes."""

    def __init__(self, *ids: str) -> None:
        self.rows: dict[str, dict[str, Any]] = {}
        self.log: list[dict[str, Any]] = []
        self.oldest = self.lists = 0
        self.watched_from: list[str] = []
        for name in ids:
            self.put(name)

    def put(self, name: str, **columns: Any) -> None:
        self.rows[name] = {"id": name, "revision": len(self.log) + 1, **columns}
        self.log.append({"type": "MODIFIED", "object": self.rows[name]})

    def delete(self, name: str) -> None:
        self.log.append({"type": "DELETED", "object": self.rows.pop(name) | {"revision": len(self.log) + 1}})

    async def list(self, _options):
        self.lists += 1
        return {"items": self.rows.values(), "metadata": {"resourceVersion": len(self.log)}}

    async def watch(self, options):
        self.watched_from.append(options.resource_version)
        position = int(options.resource_version)
        for _ in range(int(options.timeout)):
            if position < self.oldest:
                raise ApiError("the revision is too old", status=410)
            for event in self.log[position:]:
                position += 1
                yield event
            await asyncio.sleep(1)

    def source(self, resource: Resource = HOSTS) -> ListWatch:
        return ListWatch(resource, self.list, self.watch, metadata=metadata)


def metadata(row):
    return {"name": row["id"], "resourceVersion": row["revision"]}


def host(name: object = "a", version: object = "1", **fields: Any) -> dict[str, Any]:
    return {"metadata": {"name": name, "resourceVersion": version}, **fields}


def scripted(*items: object, events=(), result: object = None, resource: Resource = HOSTS, **options: Any) -> ListWatch:
    async def list_objects(_options):
        return {"items": items, "metadata": {"resourceVersion": "1"}} if result is None else result

    async def watch_objects(_options):
        for event in events:
            yield event

    return ListWatch(resource, list_objects, watch_objects, **options)


@pytest.mark.parametrize("initial_list", ["list", "stream"])
async def test_changes_reach_the_handlers(initial_list) -> None:
    """When a `ListWatch` feeds an informer from a database table and rows change, handlers should receive each change
    exactly once, across many watch restarts and a relist.
    """
    table, seen = Table("a"), Replay()
    async with SharedInformer(table.source(), options=InformerOptions(initial_list=initial_list)) as informer:
        await informer.add_handler(on_change=seen).wait_for_sync(timeout=1)
        table.put("b", port=22)
        table.put("a", port=80)
        table.delete("b")
        await asyncio.sleep(HOUR)
        assert (table.lists, table.watched_from[0], table.watched_from[-1]) == (1, "1", "4")
        await informer.relist()
        await asyncio.sleep(1)
        assert (informer.health.state, informer.lister["a"]["port"]) == ("live", 80)
    assert [short(change) for change in seen.calls] == [
        ("add", "a 1", "initial"),
        ("add", "b 2"),
        ("update", "a 1", "a 3"),
        ("delete", "b 4"),
    ]


async def test_empty_source_syncs_at_revision_zero() -> None:
    """When a `ListWatch` reads an empty database table whose resource version is 0, the informer should sync and then
    watch from version "0".
    """
    table = Table()
    async with SharedInformer(table.source()) as informer:
        await informer.wait_for_sync(timeout=1)
        table.put("a")
        await informer.wait_until("a", bool, timeout=5)
    assert table.watched_from == ["0"]


async def test_expired_version_causes_a_relist_without_a_warning(caplog: pytest.LogCaptureFixture) -> None:
    """When the custom watch function of a `ListWatch` raises a 410 error, the informer should relist at once, without
    logging a warning.
    """
    table = Table("a")
    async with SharedInformer(table.source()) as informer:
        await informer.wait_for_sync(timeout=1)
        await asyncio.sleep(0.5)
        table.delete("a")
        table.oldest = 2
        await informer.wait_until("a", lambda one: one is None, timeout=1)
    assert (table.lists, caplog.messages) == (2, [])


async def test_continue_token_is_passed_back_to_the_list_function() -> None:
    """When a user's list function in a `ListWatch` returns a continue token, the informer should call the function
    again with that token and cache both pages.
    """

    async def list_objects(options):
        if options.continue_token == "7":
            return {"items": [host("b")], "metadata": {"resourceVersion": "1"}}
        return {"items": [host("a")], "metadata": {"resourceVersion": "1", "continue": 7}}

    async with SharedInformer(ListWatch(HOSTS, list_objects, Table().watch)) as informer:
        await informer.wait_for_sync(timeout=1)
        assert names(informer.lister.list()) == ["a", "b"]


async def test_list_result_excludes_objects_added_after_the_list_function_returned() -> None:
    """When a user's list function returns `dict.values()` and an object is added to the dict just afterwards, the
    result of `ListWatch.list` should not include that object.
    """
    table = Table(*map(str, range(20)))
    asyncio.get_running_loop().call_soon(table.put, "late")
    page = await table.source().list(ListOptions())
    assert (len(page.items), page.resource_version, len(table.rows)) == (20, "20", 21)


async def test_database_values_are_converted_without_changing_the_row() -> None:
    """When a custom list function returns a row with a datetime, a UUID or a read-only mapping, `ListWatch` should
    convert those values to JSON types without modifying the original row.
    """
    meta = MappingProxyType({"name": "a", "uid": UUID(int=1), "resourceVersion": 7, "labels": {"rack": "3"}})
    row = {"metadata": meta, "seen": datetime(2030, 1, 1, tzinfo=UTC), "ports": MappingProxyType({"ssh": 22})}
    (item,) = (await scripted(row).list(ListOptions())).items
    assert (item.key, item.uid, item.resource_version, item.labels) == ("a", str(UUID(int=1)), "7", {"rack": "3"})
    assert (item.object["seen"], item.object["ports"]) == ("2030-01-01T00:00:00Z", {"ssh": 22})
    assert row["metadata"] is meta


@pytest.mark.parametrize(
    ("row", "reason"),
    [
        (None, "it is a NoneType, not a dict"),
        ({"id": "a"}, "it has no metadata dict"),
        (host(""), "metadata.name is missing or empty"),
        (host(True), "not made of strings"),
        (host(7.5), "not made of strings"),
        (host(object()), "not made of strings"),
        (host("x/y"), "contains '/'"),
        ({"metadata": {"name": "a", "namespace": "x"}}, "namespaced=False"),
    ],
)
async def test_rows_without_a_name_are_skipped_and_logged(
    row: object, reason: str, caplog: pytest.LogCaptureFixture
) -> None:
    """When a custom list function returns rows without a valid name, `ListWatch` should skip them, return the other
    rows, and log one line with the index of the first skipped row and the reason.
    """
    page = await scripted(host("good"), row, row).list(ListOptions())
    assert ([item.key for item in page.items], page.unidentifiable) == (["good"], 2)
    (message,) = caplog.messages
    assert message.startswith("hosts.v1.inventory.test: skipping an unidentifiable item at index 1: ")
    assert reason in message
    assert message.endswith("(and 1 more in this page)")


@pytest.mark.parametrize("number", [7, 0, -1, 2**70, HTTPStatus.OK])
async def test_integer_name_and_namespace_become_strings(number: int) -> None:
    """When a custom list function returns an object whose name and namespace are integers, `ListWatch` should convert
    both to strings and leave other integers, such as the uid, unchanged.
    """
    row = {"metadata": {"name": number, "namespace": number, "uid": number, "resourceVersion": 1}, "id": 7}
    (item,) = (await scripted(row, resource=evolve(HOSTS, namespaced=True)).list(ListOptions())).items
    assert (item.key, item.object["metadata"]["uid"], item.object["id"]) == (f"{number:d}/{number:d}", number, 7)


@pytest.mark.parametrize("decode", [None, lambda obj: {"port": obj.get("port")}])
@pytest.mark.parametrize(("options", "port"), [({}, None), ({"partial_deletes": True}, 22)])
async def test_partial_deletes_option_gives_handlers_the_last_cached_object(decode, options, port) -> None:
    """When a custom watch function yields a DELETED event with only a name and a version, handlers should receive the
    last cached object if `partial_deletes=True`, and otherwise the event's incomplete object.
    """
    table, seen = Table(), []
    table.put(1, port=22)
    source = ListWatch(HOSTS, table.list, table.watch, metadata=metadata, **options)
    async with SharedInformer(DegradedListerWatcher(source, decode=decode, checks=[])) as informer:
        await informer.add_handler(on_change=seen.append).wait_for_sync(timeout=1)
        table.log += [{"type": "DELETED", "object": {"id": name, "revision": 1 + name}} for name in (1, 2)]
        await asyncio.sleep(5)
    _added, removed = seen
    assert (removed.object.get("port"), removed.final_state_unknown) == (port, bool(options))


async def test_missing_namespace_logs_a_hint(caplog: pytest.LogCaptureFixture) -> None:
    """When a resource is declared as namespaced but a user's list function returns an object without a namespace,
    `ListWatch` should skip the object and log how to declare the resource as cluster-scoped instead.
    """
    page = await scripted(host(), resource=evolve(HOSTS, namespaced=True)).list(ListOptions())
    assert page.unidentifiable == 1
    assert "Resource(..., namespaced=False)" in caplog.text


async def test_event_without_a_name_causes_a_relist(caplog: pytest.LogCaptureFixture) -> None:
    """When `ListWatch` cannot get an object's name from a watch event because the user's `metadata=` callback raises,
    the informer should log the error, relist and keep running.
    """
    table = Table("a")
    async with SharedInformer(table.source()) as informer:
        await informer.wait_for_sync(timeout=1)
        table.put("b")
        del table.rows["b"]["id"]
        table.put("c")
        await informer.wait_until("c", bool, timeout=10)
        assert (table.lists, informer.lister.complete) == (2, False)
    assert "an event has an unidentifiable object: the metadata function raised KeyError: 'id'" in caplog.text


@pytest.mark.parametrize(
    ("columns", "problem"),
    [
        ({"revision": None}, "metadata.resourceVersion: it is missing"),
        ({"revision": True}, "metadata.resourceVersion: it is missing"),
        ({"socket": object()}, "cannot be encoded as JSON: TypeError: a value of type object"),
        ({"note": "\ud800"}, "cannot be encoded as JSON: UnicodeEncodeError"),
    ],
)
async def test_malformed_object_is_reported_as_invalid_until_fixed(
    columns, problem: str, caplog: pytest.LogCaptureFixture
) -> None:
    """When a custom `ListWatch` returns an object that lacks a resourceVersion or cannot be encoded as JSON, the
    informer should report it to handlers as invalid, and add it back once it is fixed.
    """
    table, seen = Table("a", "b"), Replay()
    async with SharedInformer(table.source()) as informer:
        await informer.add_handler(on_change=seen).wait_for_sync(timeout=1)
        table.put("a", **columns)
        await asyncio.sleep(5)
        await informer.relist()
        with pytest.raises(QuarantinedError, match=problem) as raised:
            informer.lister.get("a")
        table.put("a")
        await asyncio.sleep(5)
    assert raised.value.entry.fix_commands() == ()
    assert [short(change)[0] for change in seen.calls] == ["add", "add", "quarantined", "add"]
    assert [problem in message for message in caplog.messages] == [True, True], "one for the event, one for the list"


async def test_errors_reveal_no_values_of_a_sensitive_resource(caplog: pytest.LogCaptureFixture) -> None:
    """When a resource is marked as holding secrets (`sensitive=True`), `ListWatch` should not log or pass on error
    messages from the server or from user callbacks, because they could quote a secret.
    """
    error = {"type": "ERROR", "object": {"code": 500, "message": "hunter2"}}
    source = scripted(
        {"id": "hunter2"}, events=[error], resource=evolve(HOSTS, sensitive=True), metadata=lambda row: int(row["id"])
    )
    await source.list(ListOptions())
    with pytest.raises(ApiError) as raised:
        await receive(source)
    assert "raised ValueError" in caplog.text
    assert "hunter2" not in caplog.text + str(raised.value)


def as_a_whole(_obj):
    return [Problem(("ports",), '{"ssh":0}', "unusable", expected_types=("object",))]


@pytest.mark.parametrize(
    "options",
    [{"checks": [checks.duration("timeout")]}, {"checks": [as_a_whole]}, {"decode": lambda one: one["absent"]}],
    ids=["a field", "a whole object", "no field"],
)
async def test_invalid_object_from_a_list_watch_gets_no_kubectl_command(
    options, caplog: pytest.LogCaptureFixture
) -> None:
    """When an object from a custom `ListWatch` fails validation, the log should not suggest a kubectl command to fix
    it. `ListWatch` is for data outside Kubernetes, such as database rows.
    """
    wrapper = DegradedListerWatcher(scripted(host(timeout="1")), **options)
    await wrapper.list(ListOptions())
    assert wrapper.quarantine["a"].fix_commands() == ()
    assert "the object is not in a cluster; correct it at its source" in caplog.text
    assert "kubectl" not in caplog.text


async def test_hanging_list_function_is_cancelled_and_retried(caplog: pytest.LogCaptureFixture) -> None:
    """When a user's list function in a `ListWatch` hangs, the informer should give up after 120 s, log that the
    function did not return, and call it again.
    """
    delays = [HOUR, 0]

    async def list_objects(_options):
        await asyncio.sleep(delays.pop(0))
        return {"items": None, "metadata": {"resourceVersion": "1"}}

    async with SharedInformer(ListWatch(HOSTS, list_objects, Table().watch)) as informer:
        await informer.wait_for_sync(timeout=125)
    assert "the list function of hosts.v1.inventory.test did not return within 120 s" in caplog.messages[0]


@pytest.mark.parametrize("suppressed", [(), (asyncio.CancelledError,)], ids=["cancelled", "suppresses it"])
async def test_hanging_watch_function_fails_the_watch(suppressed, caplog: pytest.LogCaptureFixture) -> None:
    """When the watch function of a `ListWatch` hangs past its timeout, the informer should log an error that names the
    function, and eventually relist to find the changes that it missed.
    """
    table = Table("a")

    async def watch_objects(_options):
        with suppress(*suppressed):
            await asyncio.Event().wait()
        return
        yield

    async with SharedInformer(ListWatch(HOSTS, table.list, watch_objects, metadata=metadata)) as informer:
        await informer.wait_for_sync(timeout=1)
        table.put("b")
        await informer.wait_until("b", bool, timeout=HOUR)
        assert table.lists == 2, "only a list can find the row"
    assert "the watch function of hosts.v1.inventory.test did not end after options.timeout" in caplog.messages[0]
    assert "keeps waiting" not in caplog.text


async def test_timeout_error_of_a_function_propagates() -> None:
    """When a custom list function raises its own TimeoutError, `ListWatch.list` should propagate that error unchanged."""

    async def list_objects(_options):
        raise TimeoutError("the pool is exhausted")

    with pytest.raises(TimeoutError, match="pool is exhausted"):
        await ListWatch(HOSTS, list_objects, Table().watch).list(ListOptions())


async def test_malformed_event_closes_the_users_watch_generator() -> None:
    """When a user implements a watch as an async generator and it yields a malformed event, `ListWatch` should close
    the generator at once, so that its `finally` block runs.
    """
    closed = []

    async def watch_objects(_options):
        try:
            yield {"type": "ADDED", "object": {}}
        finally:
            closed.append(True)

    with pytest.raises(StreamBrokenError):
        await receive(ListWatch(HOSTS, Table().list, watch_objects))
    assert closed == [True]


async def test_watch_yields_bookmarks_and_raises_on_error_events() -> None:
    """When a user's watch function yields a BOOKMARK event, `ListWatch.watch` should yield a bookmark with the same
    resourceVersion. For an ERROR event, such as a 410, it should raise ApiError.
    """
    bookmark = {"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": 9}}}
    assert await receive(scripted(events=[bookmark], metadata=metadata)) == [Bookmark("9")]
    with pytest.raises(ApiError, match="too old") as raised:
        await receive(scripted(events=[{"type": "ERROR", "object": {"code": 410, "message": "too old"}}]))
    assert raised.value.expired


@pytest.mark.parametrize(
    ("result", "fault"),
    [
        ([host()], "it returned a list"),
        ({"metadata": {"resourceVersion": "1"}}, "no list of items"),
        ({"items": {"a": host()}, "metadata": {"resourceVersion": "1"}}, "no list of items"),
        ({"items": []}, "no resourceVersion"),
        ({"items": [], "metadata": {"resourceVersion": None}}, "no resourceVersion"),
        ({"items": [], "metadata": {"resourceVersion": 3.0}}, "must be a string or an integer"),
    ],
)
async def test_malformed_list_result_stops_the_informer(result: object, fault: str) -> None:
    """When a custom list function returns a malformed result, such as a bare list or a dict without a resource version,
    the informer should stop with a TypeError that shows the expected structure.
    """
    with pytest.raises(TypeError, match=rf"must return \{{'items'.*{fault}"):
        async with SharedInformer(scripted(result=result)):
            await asyncio.sleep(1)


@pytest.mark.parametrize(
    ("event", "outline"),
    [
        (None, "a NoneType; it must yield a dict"),
        (host(), "a dict without 'object'; it must yield a dict"),
        ({"type": "UPDATED", "object": host()}, "an invalid event of type 'UPDATED'; 'type' must be 'ADDED'"),
        ({"type": "BOOKMARK", "object": {"metadata": {}}}, "an invalid event of type 'BOOKMARK'; .*resourceVersion"),
        ({"type": "ERROR", "object": {}}, "an invalid event of type 'ERROR'; .* integer 'code'"),
    ],
)
async def test_malformed_event_raises(event: object, outline: str) -> None:
    """When a custom watch function yields a malformed event, such as None or one of type "UPDATED", `ListWatch` should
    raise TypeError instead of dropping the change.
    """
    with pytest.raises(TypeError, match=f"the watch function of .* yielded {outline}"):
        await receive(scripted(events=[event]))


async def test_unsuitable_functions_are_rejected() -> None:
    """When `ListWatch` is given an unsuitable function, such as a list function that is not async or takes no argument,
    it should raise a TypeError that says what is required.
    """
    table = Table()
    with pytest.raises(TypeError, match="list_objects must accept 1 positional argument"):
        ListWatch(HOSTS, lambda: None, table.watch)
    with pytest.raises(TypeError, match="metadata= must be a synchronous function"):
        ListWatch(HOSTS, table.list, table.watch, metadata=table.list)
    with pytest.raises(TypeError, match="must be a coroutine function"):
        await ListWatch(HOSTS, lambda _: {}, table.watch).list(ListOptions())
    with pytest.raises(TypeError, match=r"must be an async generator function .* returned a coroutine"):
        await receive(ListWatch(HOSTS, table.list, table.list))


async def test_unrelated_lister_watcher_attribute_does_not_suppress_kubectl_advice(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """When a user's ListerWatcher returns an invalid object, the log should suggest a `kubectl patch` to repair it,
    even if the ListerWatcher happens to have an unrelated attribute `in_cluster=False`.
    """
    source = FakeListerWatcher(WIDGETS)
    source.in_cluster = False
    source.create("a", {"timeout": "1d"})
    wrapper = DegradedListerWatcher(source, checks=[checks.duration("spec.timeout")])
    await wrapper.list(ListOptions())
    (command,) = wrapper.quarantine["default/a"].fix_commands()
    assert command.startswith("kubectl patch")
    assert command in caplog.text


@pytest.mark.parametrize("other_label", ["fine", object(), "\ud800"], ids=["string", "object", "surrogate"])
async def test_require_complete_raises_only_if_the_selector_matches_an_invalid_object(other_label: object) -> None:
    """When an object labelled `app=web` is missing from the cache because it cannot be encoded as JSON,
    `lister.list(require_complete=True)` should raise for the selector `app=web`, but not for `app=db`.
    """
    row = host(spec=object())
    row["metadata"]["labels"] = {"app": "web", "other": other_label}

    async def list_rows(_options):
        return {"items": [row], "metadata": {"resourceVersion": "1"}}

    async with SharedInformer(ListWatch(HOSTS, list_rows, Table().watch)) as informer:
        await informer.wait_for_sync(timeout=5)
        assert informer.lister.list(label_selector="app=db", require_complete=True) == []
        with pytest.raises(IncompleteError):
            informer.lister.list(label_selector="app=web", require_complete=True)


async def test_watch_timeout_among_events_of_one_version_loses_no_object(monkeypatch: pytest.MonkeyPatch) -> None:
    """When a custom watch function times out partway through five ADDED events that share one resourceVersion, the
    informer should still end up caching all five objects.
    """
    monkeypatch.setattr(TimeSlice, "expired", lambda _: True)
    rows: list[dict[str, Any]] = []

    async def list_objects(_options):
        return {"items": rows, "metadata": {"resourceVersion": 2 if rows else 1}}

    async def watch_objects(options):
        with suppress(TimeoutError):
            async with asyncio.timeout(options.timeout) as timeout:
                if options.resource_version == "1":
                    rows.extend(host(name, 2) for name in "abcde")
                    timeout.reschedule(asyncio.get_running_loop().time())
                    for row in rows:
                        yield {"type": "ADDED", "object": row}
                await asyncio.Event().wait()

    async with SharedInformer(ListWatch(HOSTS, list_objects, watch_objects)) as informer:
        await asyncio.sleep(60)
        assert (set(informer.lister), informer.health.state) == (set("abcde"), "live")


@pytest.mark.parametrize(("value", "text"), [(7, "7"), (0, "0"), (HTTPStatus.OK, "200")])
async def test_selectors_match_integer_labels(value: int, text: str) -> None:
    """When a label's value is an integer, a selector should match it, whether the row is valid or quarantined. The row
    should stay as it is.
    """
    rows = [host("good"), host("invalid", timeout="1"), host("unencodable", port=object())]
    for row in rows:
        row["metadata"]["labels"] = {"rack": value, "site": "x", "owner": None}
    selector = f"rack={text},site=x,!owner"
    async with SharedInformer(DegradedListerWatcher(scripted(*rows), checks=[checks.duration("timeout")])) as hosts:
        await hosts.wait_for_sync()
        (good,) = hosts.lister.list(label_selector=selector)
        assert (good["metadata"]["labels"]["rack"], good.metadata.labels) == (value, {"site": "x"})
        assert {entry.name for entry in hosts.lister.withheld(label_selector=selector)} == {"invalid", "unencodable"}


@pytest.mark.parametrize(
    ("value", "matching", "others"),
    [
        (True, ["protected=true", "protected"], ["protected!=true", "protected notin (true)", "!protected"]),
        (False, ["protected=false", "protected!=true"], ["protected=true", "!protected"]),
        (1.5, ["protected=1.5"], ["protected!=1.5"]),
        (["a"], ["protected"], ["!protected", "protected=a"]),
        (None, ["!protected", "protected!=true"], ["protected", "protected=null"]),
    ],
)
async def test_selectors_see_the_json_of_a_label(value: object, matching: list[str], others: list[str]) -> None:
    """When a label's value is not a string, it should match selectors as its JSON does, and None should be no label."""
    row = host("a")
    row["metadata"]["labels"] = {"site": "x", "protected": value}
    async with SharedInformer(scripted(row)) as hosts:
        await hosts.wait_for_sync()
        assert [one for one in matching + others if hosts.lister.list(label_selector=one)] == matching


async def test_unencodable_row_with_a_known_bad_key_has_no_last_valid_state() -> None:
    """When the key of a row that no check can read becomes known-bad, `last_valid` should stop returning the row."""
    row, keys = host("a"), set()
    async with SharedInformer(DegradedListerWatcher(scripted(row), checks=[checks.known_bad(keys)])) as hosts:
        await hosts.wait_for_sync()
        row["port"] = object()
        await hosts.relist()
        assert (hosts.lister.last_valid("a").name, hosts.lister.complete) == ("a", False)
        keys.add("a")
        await hosts.relist()
        assert hosts.lister.last_valid("a") is None
