"""The fuzz targets: each takes arbitrary bytes. fuzz.py runs them with atheris, and test_targets.py with Hypothesis."""

from collections.abc import Awaitable, Callable
from functools import partial

from informer._client.lister_watcher import ApiListerWatcher
from informer._codec import brackets, raw_json
from informer._core.errors import ApiError
from informer._core.invalid.fix_commands import pointer
from informer._core.invalid.problems import excerpt
from informer._listerwatcher.protocol import ListOptions, WatchOptions
from informer.testing._virtual import run
from tests.hostile.bytes import Client
from tests.support import WIDGETS


async def _list(body: bytes) -> None:
    for one in (await ApiListerWatcher(Client(body), WIDGETS).list(ListOptions())).items:
        assert one.key


async def _watch(body: bytes) -> None:
    async with ApiListerWatcher(Client(body), WIDGETS).watch(WatchOptions(resource_version="1")) as events:
        async for _ in events:
            pass


async def _refusal(body: bytes) -> None:
    await ApiListerWatcher(Client(body, status=500), WIDGETS).list(ListOptions())


def _splits(body: bytes) -> None:
    """What msgspec splits, the bracket scanner must split in the same way: it takes over where msgspec refuses."""
    try:
        page = raw_json._list(body)
    except raw_json.DECODE_ERRORS:
        return
    if isinstance(page.items, list):
        try:
            body.decode()
            found = brackets.members(body)
            assert [bytes(one) for one in brackets.elements(found["items"])] == [bytes(one) for one in page.items]
        except UnicodeDecodeError:
            pass


def _quotes(body: bytes) -> None:
    text = body.decode("utf-8", "surrogateescape")
    assert excerpt(text).isprintable()
    assert excerpt(text).isascii()
    pointer([text])


def _request(read: Callable[[bytes], Awaitable[None]], body: bytes) -> None:
    """A response may only fail with an ApiError of one short, printable line."""
    try:
        run(read(body))
    except ApiError as error:
        text = str(error)
        assert text.isprintable(), text
        assert len(text) < 1300, text


TARGETS = {
    "list": partial(_request, _list),
    "watch": partial(_request, _watch),
    "error": partial(_request, _refusal),
    "splitting": _splits,
    "quoting": _quotes,
}
