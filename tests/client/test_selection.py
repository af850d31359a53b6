"""Objects outside the requested namespace, selector or kind do not reach the cache, even if the server sends them."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from attrs import evolve

from informer import InformerFactory, InformerOptions, KubeObject, Resource, SharedInformer
from informer._client.adapters.api_client import find_api_client
from informer.controller._writes.send.writer import Writer
from informer.testing import End, FakeApiServer, faults, match
from tests.support import WIDGETS


def widget(name: str = "a", namespace: str = "shop", app: str = "web", **more: Any) -> dict[str, Any]:
    metadata = {"name": name, "namespace": namespace, "uid": name, "resourceVersion": "7", "labels": {"app": app}}
    return {"apiVersion": WIDGETS.api_version, "kind": "Widget", "metadata": metadata, **more}


def event(kind: str, obj: object) -> bytes:
    return json.dumps({"type": kind, "object": obj}, separators=(",", ":")).encode() + b"\n"


@asynccontextmanager
async def following(
    items: list[Any], events: list[bytes], resource: Resource = WIDGETS, list_kind: str = "WidgetList", **scope: Any
) -> AsyncIterator[SharedInformer[KubeObject]]:
    """An informer that has read this list and these events."""
    options = InformerOptions(initial_list=scope.pop("initial_list", "list"))
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        body = {"kind": list_kind, "metadata": {"resourceVersion": "5"}, "items": items}
        server.faults.add(match("list"), faults.Answer(200, body))
        server.faults.add(match("watch"), faults.Script(*events, End.STALL))
        async with InformerFactory(api, options=options) as factory:
            informer = factory.informer(resource, **scope)
            await informer.wait_for_sync()
            await asyncio.sleep(0.5)
            yield informer


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("way", ["list", "watch", "stream"])
@pytest.mark.parametrize(
    ("scope", "foreign"),
    [
        ({"label_selector": "app=web"}, widget("b", app="db")),
        ({"label_selector": "app notin (db)"}, widget("b", app="db")),
        ({"namespace": "shop"}, widget("b", "shop-2")),
        ({"field_selector": "spec.alias=x,metadata.name=a"}, widget("b")),
        ({"field_selector": "metadata.namespace!=other"}, widget("b", "other")),
    ],
)
async def test_objects_outside_the_scope_are_dropped(
    way: str, scope: dict[str, Any], foreign: Any, caplog: pytest.LogCaptureFixture
) -> None:
    """When the server returns objects that do not match the requested namespace or selector, the informer should drop
    them without passing them to the caller's `decode` function, and log that once.
    """
    objects, decoded = [foreign, widget(), foreign], list[KubeObject]()
    events = [event("ADDED", one) for one in objects if way != "list"]
    if way == "stream":
        mark = {"resourceVersion": "9", "annotations": {"k8s.io/initial-events-end": "true"}}
        events, scope = [*events, event("BOOKMARK", {"metadata": mark})], scope | {"initial_list": "stream"}

    def decode(obj: KubeObject) -> KubeObject:
        decoded.append(obj)
        return obj

    async with following(objects if way == "list" else [], events, decode=decode, **scope) as informer:
        assert [*informer.lister.keys()] == [one.key for one in decoded] == ["shop/a"]
    assert caplog.text.count("not asked for") == 1


async def test_object_that_stops_matching_is_removed() -> None:
    """When a MODIFIED event makes an object stop matching the selector, it should be removed from the cache."""
    async with following([widget()], [event("MODIFIED", widget(app="db"))], label_selector="app=web") as informer:
        assert len(informer.lister) == 0
        await informer.wait_for_version("7", timeout=1)


async def test_read_by_name_ignores_other_objects() -> None:
    """When `Writer.read()` fetches one object with a LIST by name and the server also returns other objects, it should
    return only the requested object, or None if that object is absent.
    """
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.faults.add(match("list"), faults.Answer(200, {"items": [widget("a"), widget("b")]}), times=None)
        unused: Any = None
        writer = Writer(find_api_client(api), "test", unused, lambda: [factory.informer(WIDGETS)], *[unused] * 5)
        assert [obj and obj.name for obj in [await writer.read(WIDGETS, f"shop/{name}") for name in "bc"]] == [
            "b",
            None,
        ]


async def test_corrupt_object_is_reported_only_if_it_may_match_the_selector() -> None:
    """When an informer with a label selector receives a corrupt object, it should report the object as invalid, unless
    the object's labels are readable and do not match the selector.
    """
    objects = [widget("a", spec="?"), widget("b", app="db", spec="?"), widget("c", app="?")]
    events = [event("ADDED", one).replace(b"?", b"\xff") for one in objects]
    async with following([], events, label_selector="app=web") as informer:
        assert [entry.name for entry in informer.lister.withheld()] == ["a", "c"]


@pytest.mark.parametrize("resource", [WIDGETS, evolve(WIDGETS, kind=""), evolve(WIDGETS, kind="Misspelt")], ids=repr)
async def test_events_of_another_kind_are_ignored(resource: Resource) -> None:
    """When a watch of Widgets receives ADDED, MODIFIED or DELETED events for objects of kind Gadget, the informer
    should leave its cache unchanged.
    """
    events = [event("ADDED", widget("b")), event("ADDED", widget("c", kind="Gadget"))]
    events += [event("MODIFIED", widget("b", kind="Gadget")), event("DELETED", widget("a", kind="Gadget"))]
    async with following([widget()], events, resource) as informer:
        assert {one.name: one["kind"] for one in informer.lister.list()} == {"a": "Widget", "b": "Widget"}


@pytest.mark.parametrize(
    ("list_kind", "listed", "kind"),
    [
        ("ThingList", 0, "Gizmo"),
        ("WidgetList", 1, "Gizmo"),
        ("WidgetList", 0, ""),
        ("List", 0, "PartialObjectMetadata"),
    ],
)
async def test_objects_with_an_unconventional_kind_are_kept(list_kind: str, listed: int, kind: str) -> None:
    """When the server returns objects with an unexpected `kind`, such as Gizmo items in a WidgetList, the informer
    should still cache them.
    """
    events = [event("ADDED", widget("b", kind=kind))]
    async with following([widget(kind=kind)] * listed, events, list_kind=list_kind) as informer:
        assert "shop/b" in informer.lister


@pytest.mark.parametrize(
    "line",
    [
        event("ERROR", {"code": 410}),
        event("ERROR", {"kind": "", "reason": "Expired"}),
        event("ERROR", {"code": 504, "message": "Too large resource version"}),
        b'{"status":"Failure","code":410}\n',
    ],
)
async def test_status_without_a_kind_still_triggers_a_relist(line: bytes) -> None:
    """When a watch gets a 410 Expired or "Too large resource version" error whose Status has no `kind` field, the
    informer should still recognize the error and relist at once.
    """
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.faults.add(match("watch"), faults.Script(line))
        informer = factory.informer(WIDGETS)
        await asyncio.sleep(0.5)
        assert (len(server._list_requests()), informer.health.last_error) == (2, None)


@pytest.mark.parametrize("spec", ["good", "?"])
@pytest.mark.parametrize(
    ("labels", "stays"),
    [({"app": None}, True), ({"app": 1, "b": "c"}, True), ("app", True), ({"b": "c", "ap": 1}, False)],
)
async def test_object_is_kept_if_a_label_used_by_the_selector_is_malformed(
    labels: object, spec: str, *, stays: bool
) -> None:
    """When an informer watches only objects that have an `app` label, and an update sets that label to null or a
    number, the informer should trust the server's filtering and keep the object.
    """
    changed = widget(spec=spec)
    changed["metadata"]["labels"] = labels
    events = [event("MODIFIED", changed).replace(b"?", b"\xff")]
    async with following([widget()], events, label_selector="app") as informer:
        assert len(informer.lister) + len(informer.lister.withheld()) == stays


@pytest.mark.parametrize("spec", ["good", "?"])
async def test_object_that_loses_all_labels_is_removed(spec: str) -> None:
    """When an informer has a label selector and a MODIFIED event shows that an object has lost all its labels, the
    informer should remove that object from its cache.
    """
    changed = widget(spec=spec)
    del changed["metadata"]["labels"]
    events = [event("MODIFIED", changed).replace(b"?", b"\xff")]
    async with following([widget()], events, label_selector="app") as informer:
        assert (len(informer.lister), informer.lister.complete) == (0, True)


def result(name: str, **labels: str) -> dict[str, Any]:
    """An answer to a query, which lacks the label that was asked for."""
    found = widget(name)
    found["metadata"]["labels"] = labels
    return found


def page(*items: Any, more: str = "") -> faults.Answer:
    return faults.Answer(200, {"metadata": {"resourceVersion": "5", "continue": more}, "items": items})


A, B, HAS = result("a"), result("b"), result("has", q="x")
MARK = event("BOOKMARK", {"metadata": {"resourceVersion": "9", "annotations": {"k8s.io/initial-events-end": "true"}}})


@pytest.mark.quick_cases(9)
@pytest.mark.parametrize(
    ("options", "lists", "added", "cached"),
    [
        pytest.param({}, [page(A)], [B], "a b", id="a query"),
        pytest.param({}, [page(), page(A)], [A, B], "a b", id="a query without results at first"),
        pytest.param({}, [page(), page(), page(A, B), page(A, B)], [A, B], "a b", id="a list that lags"),
        pytest.param({"stream": True}, [page(A, B)], [A, B], "a b", id="a streamed query"),
        pytest.param(
            {"label_selector": "q in (x,y),app=web"},
            [page(result("a", app="web"), B)],
            [result("c", app="db"), result("d", app="web")],
            "a d",
            id="a query beside a label",
        ),
        pytest.param({}, [page()] * 4, [A, B] * 5, "", id="only the watch forgets"),
        pytest.param({}, [page(A, HAS)], [B], "has", id="the label comes later in the page"),
        pytest.param({}, [page(A, more="2"), page(HAS), page(A, HAS)], [], "has", id="in the next page"),
        pytest.param({}, [page(A), page(A, HAS)], [HAS], "has", id="in the watch"),
        pytest.param({"filter_labels": True}, [page(A)], [B], "", id="switched on"),
        pytest.param({"filter_labels": False}, [page(A, HAS)], [result("b", q="y")], "a b has", id="switched off"),
    ],
)
async def test_objects_are_kept_if_no_listed_object_has_the_selected_label(
    options: dict[str, Any], lists: list[faults.Answer], added: list[Any], cached: str
) -> None:
    """When an informer selects `q=x` and a LIST returns only objects without a `q` label, the informer should by
    default cache them, because some aggregated APIs treat selectors as search parameters. Once any object has that
    label, the informer should drop those that lack it.
    """
    options = {"label_selector": "q=x"} | options
    settings = InformerOptions(initial_list="stream" if options.pop("stream", False) else "list")
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        for answer in lists:
            server.faults.add(match("list"), answer)
        server.faults.add(match("watch"), faults.Script(*(event("ADDED", one) for one in added), MARK, End.STALL))
        server.faults.add(match("watch"), faults.Script(End.STALL))
        async with InformerFactory(api, options=settings) as factory:
            informer = factory.informer(WIDGETS, **options)
            await asyncio.sleep(10)
            assert " ".join(sorted(one.name for one in informer.lister.list())) == cached
            assert len(server._list_requests()) == len(lists)
            assert False not in [informer.selects(one) for one in informer.lister.list()]


@pytest.mark.parametrize(("resource", "cached"), [(WIDGETS, 1), (Resource("", "v1", "pods", kind="Pod"), 0)], ids=str)
async def test_servers_label_filtering_is_trusted_except_for_built_in_kinds(
    resource: Resource, cached: int, caplog: pytest.LogCaptureFixture
) -> None:
    """When no object in a LIST response has the requested label, the informer should cache the objects anyway, unless
    they are of a built-in kind. Aggregated APIs may interpret label selectors differently.
    """
    async with FakeApiServer([resource]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.faults.add(match("list"), page(A), times=None)
        informer = factory.informer(resource, label_selector="q=x")
        await informer.wait_for_sync()
        await informer.relist()
        assert len(informer.lister) == caplog.text.count("filter_labels=False") == cached
