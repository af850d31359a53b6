"""`ApiListerWatcher` against every real API server there is."""

import asyncio
import json
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest
import yaml

from informer import (
    ApiError,
    ApiListerWatcher,
    Bookmark,
    Deleted,
    Event,
    InformerFactory,
    Item,
    KubeObject,
    ListOptions,
    Resource,
    WatchOptions,
)
from tests.clients import open_configured
from tests.real.clusters import GIVE_UP_SECONDS, NAMESPACES, NODEPOOLS, Cluster, may_read, token_of
from tests.real.watching import until

pytestmark = pytest.mark.real


async def _fill(cluster: Cluster, widgets: Resource, namespace: str, count: int) -> Sequence[str]:
    """So many widgets, every other one with the label tier=gold; their resource versions."""
    versions = []
    for number in range(count):
        labels = {"tier": "gold" if number % 2 == 0 else "iron"}
        metadata = {"name": f"w{number}", "namespace": namespace, "labels": labels}
        made = await cluster.create(widgets, {"metadata": metadata, "spec": {"number": number}})
        versions.append(made["metadata"]["resourceVersion"])
    return versions


def _names(items: Sequence[object]) -> list[str]:
    return [item.object.name for item in items if isinstance(item, Item)]


async def test_list_returns_every_object_and_the_resource_version(cluster: Cluster) -> None:
    """When `ApiListerWatcher.list` is called, it should return each object with its name, UID, labels and content, and
    the resourceVersion of the list.
    """
    widgets, namespace = await cluster.widgets(), await cluster.namespace()
    versions = await _fill(cluster, widgets, namespace, 3)
    page = await ApiListerWatcher(cluster.client, widgets).list(ListOptions())
    items = [item for item in page.items if isinstance(item, Item)]
    assert [item.key for item in items] == [f"{namespace}/w{n}" for n in range(3)]
    assert [item.resource_version for item in items] == versions
    assert all(item.uid for item in items)
    assert items[0].labels == {"tier": "gold"}
    assert items[2].object["spec"] == {"number": 2}
    assert (page.continue_token, page.unidentifiable) == ("", 0)
    assert int(page.resource_version) >= int(versions[-1])


async def test_paginated_list_is_a_consistent_snapshot(cluster: Cluster) -> None:
    """When a LIST is paginated, it should return one consistent snapshot with each object once."""
    widgets, namespace = await cluster.widgets(), await cluster.namespace()
    await _fill(cluster, widgets, namespace, 5)
    source = ApiListerWatcher(cluster.client, widgets)
    pages = [await source.list(ListOptions(limit=2))]
    late = {"metadata": {"name": "w9", "namespace": namespace}, "spec": {}}
    await cluster.create(widgets, late)
    while token := pages[-1].continue_token:
        pages.append(await source.list(ListOptions(limit=2, continue_token=token)))
    assert [_names(page.items) for page in pages] == [["w0", "w1"], ["w2", "w3"], ["w4"]]
    assert len({page.resource_version for page in pages}) == 1


async def test_list_honours_the_namespace_and_selectors(cluster: Cluster) -> None:
    """When an `ApiListerWatcher` has a namespace or selectors, it should list only the matching objects."""
    widgets, namespace, other = await cluster.widgets(), await cluster.namespace(), await cluster.namespace()
    await _fill(cluster, widgets, namespace, 3)
    await _fill(cluster, widgets, other, 1)
    client = cluster.client
    sources = {
        "all": ApiListerWatcher(client, widgets),
        "namespace": ApiListerWatcher(client, widgets, namespace=namespace),
        "labels": ApiListerWatcher(client, widgets, namespace=namespace, label_selector="tier in (gold,tin),tier!=tin"),
        "fields": ApiListerWatcher(client, widgets, namespace=namespace, field_selector="metadata.name=w1"),
    }
    found = {name: len((await source.list(ListOptions())).items) for name, source in sources.items()}
    assert found == {"all": 4, "namespace": 3, "labels": 2, "fields": 1}


async def test_watch_delivers_every_change_in_order(cluster: Cluster) -> None:
    """When objects change, a watch should deliver every change since its resourceVersion, in order."""
    widgets, namespace = await cluster.widgets(), await cluster.namespace()
    source = ApiListerWatcher(cluster.client, widgets, namespace=namespace, label_selector="tier=gold")
    start = (await source.list(ListOptions())).resource_version
    await _fill(cluster, widgets, namespace, 3)
    seen: list[tuple[str, str]] = []
    options = WatchOptions(resource_version=start, timeout=2 * GIVE_UP_SECONDS)
    async with asyncio.timeout(GIVE_UP_SECONDS), source.watch(options) as events:
        # The three creations happened before the watch was opened, but after the version it starts from.
        await cluster.patch(widgets, "w0", {"spec": {"number": 7}}, namespace=namespace)
        await cluster.patch(widgets, "w2", {"metadata": {"labels": {"tier": "iron"}}}, namespace=namespace)
        await cluster.delete(widgets, "w0", namespace=namespace)
        async for event in events:
            match event:
                case Item(object=KubeObject() as obj):
                    seen.append((obj.name, str(obj["spec"]["number"])))
                case Deleted(key=key, last=KubeObject() as last):
                    assert key == f"{namespace}/{last.name}"
                    seen.append((last.name, "deleted or left the selection"))
                case _:
                    continue
            if len(seen) == 5:
                break
    gone = "deleted or left the selection"
    assert seen == [("w0", "0"), ("w2", "2"), ("w0", "7"), ("w2", gone), ("w0", gone)]


async def test_watch_times_out_cleanly_with_a_newer_bookmark(cluster: Cluster) -> None:
    """When a watch times out, it should end without an error, after a bookmark with a newer resourceVersion."""
    widgets, namespace = await cluster.widgets(), await cluster.namespace()
    source = ApiListerWatcher(cluster.client, widgets, namespace=namespace, label_selector="tier=gold")
    start = (await source.list(ListOptions())).resource_version
    for seconds in (6, 18, 54):  # an object that is made later than two seconds before the end is not in the bookmark
        labels = {"tier": "iron"}
        unseen = {"metadata": {"name": f"unseen{seconds}", "namespace": namespace, "labels": labels}, "spec": {}}
        options = WatchOptions(resource_version=start, timeout=seconds)
        async with asyncio.timeout(GIVE_UP_SECONDS), source.watch(options) as events:
            made = await cluster.create(widgets, unseen)
            bookmarks = [event async for event in events if isinstance(event, Bookmark)]
        if bookmarks and int(bookmarks[-1].resource_version) >= int(made["metadata"]["resourceVersion"]):
            break
    else:
        pytest.fail(
            f"no bookmark before the end that has moved on to {made['metadata']['resourceVersion']}: {bookmarks}"
        )
    assert not bookmarks[-1].initial_events_end


async def test_unserved_resource_raises_404(cluster: Cluster) -> None:
    """When a resource is not served, both LIST and WATCH should raise an ApiError with status 404."""
    source = ApiListerWatcher(cluster.client, Resource("nobody.kube-informer.test", "v1", "things"))
    with pytest.raises(ApiError) as caught:
        await source.list(ListOptions())
    assert caught.value.status == 404
    with pytest.raises(ApiError) as caught:
        async with source.watch(WatchOptions(resource_version="1")):
            pass
    assert caught.value.status == 404


async def test_forbidden_request_raises_403_without_a_token_refresh(core: Cluster) -> None:
    """When an RBAC permission is missing, `ApiListerWatcher` should raise a 403 that names the user and the verb, and
    not refresh the token.
    """
    fetched: list[str] = []

    async def fetch() -> None:
        fetched.append("token")

    api = await core.api_client(kubeconfig=await core.account())
    source = ApiListerWatcher(api, NAMESPACES, on_unauthorized=fetch)
    with pytest.raises(ApiError, match=r'User "system:serviceaccount:.*" cannot list resource "namespaces"') as caught:
        await source.list(ListOptions())
    assert (caught.value.status, caught.value.reason) == (403, "Forbidden")
    with pytest.raises(ApiError, match=r'User "system:serviceaccount:.*" cannot watch resource "namespaces"') as caught:
        async with source.watch(WatchOptions(resource_version="1")):
            pass
    assert (caught.value.status, fetched) == (403, [])


async def test_invalid_token_raises_401_and_is_refreshed(core: Cluster) -> None:
    """When a LIST gets a 401, `ApiListerWatcher` should call the user's `on_unauthorized` callback before raising the
    error. If the callback installs a valid token, the next LIST should succeed.
    """
    client = await core.api_client(kubeconfig=await core.account(may_read(NAMESPACES)))
    right = client.configuration.api_key["BearerToken"]
    client.configuration.api_key["BearerToken"] = "Bearer rotated-away"
    client.configuration.refresh_api_key_hook = None

    async def fetch() -> None:
        client.configuration.api_key["BearerToken"] = right

    source = ApiListerWatcher(client, NAMESPACES, on_unauthorized=fetch)
    with pytest.raises(ApiError) as caught:
        await source.list(ListOptions())
    assert (caught.value.status, caught.value.reason) == (401, "Unauthorized")
    assert (await source.list(ListOptions())).items


PLUGIN = """
import json, pathlib, sys
status = {"token": pathlib.Path(sys.argv[1]).read_text()}
print(json.dumps({"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": status}))
"""


@pytest.mark.real_time
async def test_rejected_exec_plugin_token_is_refreshed(
    core: Cluster, package: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When the server rejects an exec plugin's token, a factory's informer should fetch a new token and sync."""
    content = yaml.safe_load(core.kubeconfig.read_text())
    plugin, token, kubeconfig = (tmp_path / name for name in ("plugin.py", "token", "config"))
    plugin.write_text(PLUGIN)
    valid = token_of(await core.account(may_read(NAMESPACES)))
    token.write_text(valid[:-8])  # of the same user, with a signature that the server refuses
    args = {"command": sys.executable, "args": [str(plugin), str(token)]}
    content["users"] = [{"name": "x", "user": {"exec": {"apiVersion": "client.authentication.k8s.io/v1", **args}}}]
    content["contexts"] = [{"name": "x", "context": {"cluster": content["clusters"][0]["name"], "user": "x"}}]
    content["current-context"] = "x"
    kubeconfig.write_text(json.dumps(content))
    monkeypatch.setenv("KUBECONFIG", str(kubeconfig))
    async with await open_configured(package, str(kubeconfig)) as client:
        token.write_text(valid)
        async with InformerFactory(client) as factory:
            namespaces = factory.informer(NAMESPACES)
            await factory.wait_for_sync(timeout=GIVE_UP_SECONDS)
            await until(lambda: "default" in namespaces.lister)  # a server makes it soon after its first start


async def test_unwanted_fields_are_dropped_from_lists_and_watches(cluster: Cluster) -> None:
    """When `ApiListerWatcher` has `managed_fields=False`, listed and watched objects should lack managedFields. With
    `metadata_only=True`, they should be PartialObjectMetadata without a spec.
    """
    widgets, namespace = await cluster.widgets(), await cluster.namespace()
    await _fill(cluster, widgets, namespace, 2)
    whole = await cluster.get(widgets, "w1", namespace=namespace)
    trimmed = whole | {
        "metadata": {name: value for name, value in whole["metadata"].items() if name != "managedFields"}
    }
    for settings, expected in (({"managed_fields": False}, trimmed), ({"metadata_only": True}, None)):
        source = ApiListerWatcher(cluster.client, widgets, **settings)
        page = await source.list(ListOptions())
        watched: list[Item[KubeObject]] = []
        options = WatchOptions(resource_version="0", timeout=2 * GIVE_UP_SECONDS)
        async with asyncio.timeout(GIVE_UP_SECONDS), source.watch(options) as events:
            async for event in events:
                watched += [event] if isinstance(event, Item) else []
                if len(watched) == 2:
                    break
        for items in (page.items, watched):
            one = next(item.object for item in items if isinstance(item, Item) and item.object.name == "w1")
            if expected is None:
                assert (one["kind"], one.metadata.labels) == ("PartialObjectMetadata", {"tier": "iron"})
                assert "spec" not in one
            else:
                assert one.to_dict() == expected


async def _stream(cluster: Cluster, widgets: Resource, *, until: int, timeout: int) -> list[Event[KubeObject]]:  # noqa: ASYNC109
    """The first events of a streaming list, up to the mark or so many."""
    source = ApiListerWatcher(cluster.client, widgets)
    options = WatchOptions(resource_version="", timeout=timeout, send_initial_events=True)
    seen: list[Event[KubeObject]] = []
    async with asyncio.timeout(GIVE_UP_SECONDS), source.watch(options) as events:
        async for event in events:
            seen.append(event)
            if len(seen) == until or (isinstance(event, Bookmark) and event.initial_events_end):
                break
    return seen


async def test_streaming_list_ends_with_the_initial_events_bookmark(core: Cluster) -> None:
    """When the server streams a list, it should send every object and then the initial-events-end bookmark."""
    await core.require_streaming_lists()
    widgets, namespace = await core.widgets(), await core.namespace()
    versions = await _fill(core, widgets, namespace, 3)
    *items, mark = await _stream(core, widgets, until=100, timeout=60)
    assert sorted(_names(items)) == ["w0", "w1", "w2"]
    assert isinstance(mark, Bookmark)
    assert mark.initial_events_end
    assert int(mark.resource_version) >= int(versions[-1])


@pytest.mark.one_client
async def test_streaming_list_never_looks_complete_on_an_old_server(old: Cluster) -> None:
    """When the library requests a streaming list from an API server too old to support it, the list should never look
    complete: no initial-events-end bookmark should arrive.
    """
    widgets, namespace = await old.widgets(), await old.namespace()
    await _fill(old, widgets, namespace, 2)
    try:
        seen = await _stream(old, widgets, until=100, timeout=5)
    except ApiError as error:
        assert error.status in {400, 405, 422}
        return
    assert not any(isinstance(event, Bookmark) and event.initial_events_end for event in seen)


@pytest.mark.one_client
async def test_invalid_nodepool_duration_is_listed_as_stored(core: Cluster) -> None:
    """When a NodePool is stored with the invalid `nodeDrainTimeout` "1" (no unit), `ApiListerWatcher.list` should
    return that value unchanged.
    """
    assert await core.nodepools() == NODEPOOLS
    namespace = await core.namespace()
    spec = {
        "clusterName": "demo",
        "management": {"upgradeType": "Replace"},
        "platform": {"type": "None"},
        "release": {"image": "quay.io/openshift-release-dev/ocp-release:4.17.0"},
        "replicas": 1,
        "nodeDrainTimeout": "1",
    }
    await core.create(NODEPOOLS, {"metadata": {"name": "pool-a", "namespace": namespace}, "spec": spec})
    page = await ApiListerWatcher(core.client, NODEPOOLS, namespace=namespace).list(ListOptions())
    (item,) = page.items
    assert isinstance(item, Item)
    assert item.object["spec"]["nodeDrainTimeout"] == "1"
