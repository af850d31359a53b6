"""Coverage-guided fuzzing of everything that reads bytes: `nox -s fuzz -- -max_total_time=600`; no part of the ordinary tests.

atheris is Google's libFuzzer for Python; it is a wheel for Linux and some Pythons only, hence a session of its own.
"""

import logging
import sys

import atheris

with atheris.instrument_imports(include=["informer"]):
    from informer._client.lister_watcher import ApiListerWatcher
    from informer._codec import brackets, raw_json
    from informer._core.errors import ApiError
    from informer._core.fix_commands import pointer
    from informer._core.problems import excerpt
    from informer._listerwatcher.protocol import ListOptions, WatchOptions

from informer.testing._virtual import VirtualTimeLoop
from tests.hostile.bytes import Client
from tests.support import WIDGETS

LOOP = VirtualTimeLoop()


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


def one_input(data: bytes) -> None:
    """The first byte says who reads the others."""
    if not data:
        return
    kind, body = data[0] % 5, data[1:]
    if kind == 4:
        text = body.decode("utf-8", "surrogateescape")
        assert excerpt(text).isprintable()
        assert excerpt(text).isascii()
        pointer([text])
        return
    if kind == 3:
        _splits(body)
        return
    try:
        LOOP.run_until_complete((_list, _watch, _refusal)[kind](body))
    except ApiError as error:
        text = str(error)
        assert text.isprintable(), text
        assert len(text) < 1300, text


if __name__ == "__main__":
    logging.disable(logging.CRITICAL)
    atheris.Setup(sys.argv, one_input)
    atheris.Fuzz()
