"""`max_backlog` and `max_bytes` hold for invalid objects behind a handler that is stuck."""

import asyncio

import pytest

from informer import InformerOptions, Quarantined, SharedInformer
from informer._core.invalid.quarantined import content_of
from informer.testing import FakeListerWatcher
from tests.bench.growth_cases import INVALID, checked
from tests.support import WIDGETS


@pytest.mark.parametrize("valid_at_first", [False, True])
async def test_deleted_invalid_objects_leave_the_backlog(valid_at_first: bool) -> None:
    """When invalid objects come and go behind a stuck handler, its backlog should stay within `max_backlog`, and it
    should still learn of the invalid object that remains.
    """
    source, resume, seen = FakeListerWatcher(WIDGETS), asyncio.Event(), []

    async def handle(change: object) -> None:
        await resume.wait()
        seen.append(change)

    async with SharedInformer(checked(source), options=InformerOptions(max_backlog=10)) as informer:
        handler = informer.add_handler(on_change=handle)
        await handler.wait_for_sync()
        source.create("first")
        source.create("lasting", INVALID)
        for name in map("w{}".format, range(100)):
            if valid_at_first:
                source.create(name)
                source.update(name, INVALID)
            else:
                source.create(name, INVALID)
            source.delete(name)
            await asyncio.sleep(1)
            assert handler.backlog <= 10 + 1  # with the call in progress
        resume.set()
        await asyncio.sleep(1)
    assert "lasting" in [change.entry.name for change in seen if isinstance(change, Quarantined)]


async def test_outdated_entries_count_towards_max_bytes() -> None:
    """When a consumer holds the outdated entries of an object that keeps changing, all entries together should keep at
    most `max_bytes` of JSON, and the newest should keep theirs.
    """
    source = FakeListerWatcher(WIDGETS)
    source.create("a", INVALID)
    async with SharedInformer(checked(source, max_bytes=5000)) as informer:
        await informer.wait_for_sync()
        held = []
        for number in range(20):
            source.update("a", {"timeout": f"{number + 2}", "data": "x" * 1000})
            await asyncio.sleep(1)
            held += informer.lister.withheld()
    assert 3000 < sum(len(content_of(entry).raw or b"") for entry in held) <= 5000
    assert [entry.to_dict()["spec"]["timeout"] for entry in held[-2:]] == ["20", "21"]
