"""Names, selectors and continue tokens with reserved characters, sent by the library's own client."""

import json

import pytest

from informer._client.connection import open_sender
from informer._core.selectors import name_selector
from informer.resources import ROLES
from tests.real.clusters import Cluster
from tests.sending import request

pytestmark = [pytest.mark.real, pytest.mark.one_client]

NAMES = ["a?b=c", "a+b", "a b", "a;b", "é", "..a", "a&b#c", "a:b"]  # RBAC permits all but `/` and `%`


async def test_reserved_characters_keep_their_meaning(core: Cluster) -> None:
    """When names have reserved characters, a GET, a field selector and a paginated list should find each object."""
    namespace = await core.namespace()
    async with open_sender(core.kubeconfig) as sender:

        async def get(name: str | None = None, **query: str) -> dict:
            return json.loads(await request(sender, "GET", ROLES.path(namespace, name), query=query, timeout=30))

        for name in NAMES:
            body = {"metadata": {"name": name, "labels": {"example.test/a": "b"}}}
            await request(sender, "POST", ROLES.path(namespace), body=body, timeout=30)
            assert (await get(name))["metadata"]["name"] == name
            assert [one["metadata"]["name"] for one in (await get(fieldSelector=name_selector(name)))["items"]] == [
                name
            ]

        listed, token = [], ""
        for _ in NAMES:
            page = await get(limit="1", labelSelector="example.test/a in (b, c)", **{"continue": token})
            listed += [one["metadata"]["name"] for one in page["items"]]
            token = page["metadata"].get("continue", "")
        assert (listed, token) == (sorted(NAMES), "")
