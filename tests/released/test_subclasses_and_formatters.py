"""Less common uses of public classes, and a log formatter of the program's own."""

import asyncio
import copy
import io
import logging
import pickle

import msgspec

from informer import ApiError, Metadata, Resource
from tests.released.shop_operator import SHOPS


class KeywordMetadata(Metadata, kw_only=True):
    generate_name: str = ""


class MutableMetadata(Metadata, frozen=False):
    pass


def test_subclasses_of_metadata():
    """When a program subclasses Metadata, its instances should be copied and pickled as any Struct is."""
    original = KeywordMetadata(name="a", generate_name="a-")
    assert copy.deepcopy(original) == pickle.loads(pickle.dumps(original)) == original
    mutable = MutableMetadata(name="a")
    copy.copy(mutable).name = "b"
    assert mutable.name == "a"


def test_a_resource_from_configuration():
    """When msgspec decodes a Resource, it should work as a key."""
    decoded = msgspec.json.decode(b'{"group": "released.test", "version": "v1", "plural": "shops"}', type=Resource)
    assert {SHOPS: 1}[decoded] == 1


async def test_a_formatter_that_redacts(server, start, monkeypatch):
    """When an exception has a message of several lines, the program's formatter should still format its traceback."""

    class Redacting(logging.Formatter):
        def formatException(self, exc_info):
            return "redacted"

    async def reconcile(_shop, _context):
        raise ValueError("login failed\npassword")

    handler = logging.StreamHandler(io.StringIO())
    handler.setFormatter(Redacting("%(levelname)s"))
    monkeypatch.setattr(logging.getLogger("informer.controller"), "handlers", [handler])
    server.create(SHOPS, {"metadata": {"name": "a"}})
    manager = await start()
    manager.controller(manager.factory.informer(SHOPS), reconcile)
    await asyncio.sleep(0.1)
    assert handler.stream.getvalue() == "ERROR\nredacted\n"


async def test_a_status_without_its_subresource(server, start):
    """When a kind has no status subresource, patch_status should say so."""
    plain = Resource("released.test", "v1", "stalls", kind="Stall")
    server.add_resource(plain, status=False)
    server.create(plain, {"metadata": {"name": "a"}})
    messages = []

    async def reconcile(_stall, context):
        try:
            await context.patch_status({"open": True})
        except ApiError as error:
            messages.append(error.message)

    manager = await start()
    manager.controller(manager.factory.informer(plain), reconcile)
    await asyncio.sleep(1)
    assert "has no `subresources: {status: {}}`" in messages[0]
