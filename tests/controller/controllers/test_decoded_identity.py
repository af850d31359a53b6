"""A controller whose informer has a `decode` function that drops metadata."""

import asyncio
import json

import pytest

from informer import KubeObject
from tests.controller.managing import Calls, managing, named
from tests.controller.operating import WEBSITES

FIELDS = ["finalizers", "uid", "deletionTimestamp", "resourceVersion"]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("dropped", [*([field] for field in FIELDS), FIELDS], ids="+".join)
async def test_decode_cannot_hide_what_a_finalizer_needs(server, dropped):
    """When `decode` drops an object's finalizers, UID, version or deletionTimestamp, a controller should still keep the
    other finalizers, run its cleanup and let the object go.
    """

    def decode(obj):
        metadata = {name: value for name, value in obj["metadata"].items() if name not in dropped}
        return KubeObject.parse(json.dumps({"metadata": metadata}).encode())

    def finalizers():
        return server.get(WEBSITES, "a", namespace="shop")["metadata"]["finalizers"]

    server.create(WEBSITES, named("shop/a", finalizers=["other.test/hold"]) | {"spec": {"domain": "a.test"}})
    cleanups = Calls()
    async with managing(server.api_client()) as manager:
        informer = manager.factory.informer(WEBSITES, decode=decode)
        manager.controller(informer, Calls()).finalizer("example.test/dns", cleanups)
        await asyncio.sleep(5)
        assert finalizers() == ["other.test/hold", "example.test/dns"]
        assert list(informer.lister["shop/a"]) == ["metadata"]
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(5)
    assert (cleanups, finalizers()) == (["shop/a"], ["other.test/hold"])
