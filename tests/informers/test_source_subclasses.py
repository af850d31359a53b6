"""Informers whose source is a user's subclass of a built-in source."""

import asyncio

from informer import ApiListerWatcher, DegradedListerWatcher, ListWatch, SharedInformer
from informer.testing import FakeApiServer
from tests.support import TIMEOUT_CHECK, WIDGETS


async def test_wait_until_finds_objects_that_a_subclass_lists_in_other_namespaces():
    """When an `ApiListerWatcher` subclass is created for namespace `a` but overrides `list()` to list all namespaces,
    `informer.wait_until` should find an object in namespace `b`.
    """

    class Wider(ApiListerWatcher):
        async def list(self, options):
            return await ApiListerWatcher(api, WIDGETS).list(options)

    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        server.create(WIDGETS, {"metadata": {"name": "x", "namespace": "b"}})
        async with SharedInformer(DegradedListerWatcher(Wider(api, WIDGETS, namespace="a"))) as informer:
            found = await informer.wait_until("b/x", lambda obj: obj is not None)
    assert found.key == "b/x"


async def test_subclass_sees_the_items_of_a_list_sent_only_for_its_version():
    """When the informer lists with `limit=1` just to learn the current resourceVersion, it has no use for the returned
    object. A ListerWatcher subclass that overrides `list()` should still get that object from `super().list()`.
    """
    pages = []
    bookmarks = [{"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": "1"}}}]

    async def list_objects(_options):
        obj = {"metadata": {"name": "x", "namespace": "a", "resourceVersion": "1"}}
        return {"items": [obj], "metadata": {"resourceVersion": "1"}}

    async def watch_objects(_options):
        if bookmarks:
            yield bookmarks.pop()
        await asyncio.sleep(200)

    class Recording(DegradedListerWatcher):
        async def list(self, options):
            page = await super().list(options)
            pages.append((options.limit, [item.key for item in page.items]))
            return page

    async with SharedInformer(Recording(ListWatch(WIDGETS, list_objects, watch_objects), checks=[TIMEOUT_CHECK])):
        await asyncio.sleep(700)
    assert pages[-1] == (1, ["a/x"])
