"""A list that has the same key twice."""

import asyncio

import pytest

from informer import (
    ApiError,
    Bookmark,
    DegradedListerWatcher,
    Deleted,
    IncompleteError,
    InformerFactory,
    InformerOptions,
    ListWatch,
    Page,
    SharedInformer,
    checks,
)
from informer.testing import FakeApiServer
from tests.degraded.support import WIDGETS, Scripted, bad, widget


def warnings(caplog):
    return [message for message in caplog.messages if "a list has different objects" in message]


async def staying_open(*events):
    for event in events:
        yield event
    await asyncio.sleep(3600)


async def sync(source, **options):
    async with SharedInformer(source, options=InformerOptions(**options)) as informer:
        await informer.wait_for_sync(timeout=60)
    return informer


async def test_duplicate_key_makes_the_cache_incomplete(caplog):
    """When every list of a `ListWatch` has duplicate keys, it should be incomplete, and name the first key once."""

    async def list_rows(_options):
        rows = [{"name": name, "port": port} for port, name in enumerate("abab")]
        return {"items": rows, "metadata": {"resourceVersion": 1}}

    def metadata(row):
        return {"name": row["name"], "namespace": "shop", "resourceVersion": 1}

    async with SharedInformer(ListWatch(WIDGETS, list_rows, lambda _: staying_open(), metadata=metadata)) as informer:
        await informer.wait_for_sync(timeout=60)
        await informer.relist()
        assert ([row["port"] for row in informer.lister.list()], informer.lister.complete) == ([2, 3], False)
        with pytest.raises(IncompleteError, match="2 objects have no usable, unique key"):
            informer.lister.list(require_complete=True)
    (warning,) = warnings(caplog)
    assert "the key 'shop/a'" in warning


@pytest.mark.quick_cases(9)
@pytest.mark.parametrize("version", ["1", ""], ids=["versioned", "unversioned"])
@pytest.mark.parametrize("decode", [None, lambda _obj: object()], ids=["plain", "incomparable"])
@pytest.mark.parametrize("first", ["1m", "invalid"])
@pytest.mark.parametrize("second", ["1m", "2m", "invalid", "also invalid"])
async def test_only_different_objects_are_logged(caplog, version, decode, first, second):
    """When a later page repeats the key of a valid or invalid object, it should warn only if the objects differ."""
    script = Scripted(Page([bad("a", version, first)], "100", "next"), [widget("b"), bad("a", version, second)])
    await sync(DegradedListerWatcher(script, checks=[checks.duration("spec.drainTimeout")], decode=decode))
    assert len(warnings(caplog)) == (first != second)


@pytest.mark.parametrize("status", [410, 503])
async def test_restarted_list_has_no_duplicates(caplog, status):
    """When a list fails after one page, and an object changes before it starts again, it should not warn."""
    await sync(Scripted(Page([widget("a")], "100", "next"), ApiError("no", status=status), [widget("a", "2")]))
    assert not warnings(caplog)


@pytest.mark.parametrize(
    ("later", "count"),
    [
        pytest.param([widget("a", "2")], 0, id="updated"),
        pytest.param([Deleted("team-a/a", "u-a", "2", None), widget("a", "3", uid="new")], 0, id="recreated"),
        pytest.param([widget("a", "2", uid="other")], 1, id="another object"),
    ],
)
async def test_streaming_list_may_change_an_object(caplog, later, count):
    """When a streaming list repeats a key, it should count only another UID that follows no deletion as lost."""
    events = staying_open(widget("a"), *later, Bookmark("100", initial_events_end=True))
    informer = await sync(Scripted(events=events), initial_list="stream")
    assert (len(warnings(caplog)), informer.lister.complete) == (count, not count)


async def test_namespaces_share_one_warning(caplog):
    """When the lists of several namespaces have duplicate keys, it should warn once for each informer."""

    def wrap(_source):
        return Scripted([widget("a"), widget("a", "2")], events=staying_open())

    async with (
        FakeApiServer([WIDGETS]) as server,
        server.api_client() as api,
        InformerFactory(api, wrap=wrap) as factory,
    ):
        factory.informer(WIDGETS, namespace=["team-a", "team-b", "team-c"])
        factory.informer(WIDGETS)
        await factory.wait_for_sync(timeout=60)
    assert len(warnings(caplog)) == 2
