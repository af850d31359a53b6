"""The search for another client's changes to a list stays linear, and a skipped patch of a list is not kept."""

import gc
import sys
import tracemalloc
from unittest import mock

import pytest

from informer import KubeObject
from tests.controller.operating import WEBSITES, once, website


def nested(depth, entries):
    for _ in range(depth):
        entries = {"inner": entries}
    return entries


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("part", ["spec", "status"])
@pytest.mark.parametrize("value", [lambda number: number, lambda number: [number]], ids=["numbers", "lists"])
async def test_depth_of_a_map_does_not_multiply_the_work(server, part, value):
    """When a patch changes every entry of a map that is 50 levels deep, beside another client's write, it should need
    less than twice as many function calls as for a flat map.
    """

    def wide(depth, number):
        return {"map": nested(depth, {f"k{n}": value(number) for n in range(400)})}

    async def calls(depth):
        server.create(WEBSITES, website() | {part: wide(depth, 0)})
        events = []

        async def act(_, context):
            with server.drop_events():
                server.patch(WEBSITES, "a", {"metadata": {"labels": {"a": "b"}}}, namespace="shop")
            sys.setprofile(lambda frame, *_: "_writes" in frame.f_code.co_filename and events.append(None))
            try:
                for number in (1, 2):
                    new = wide(depth, number)
                    await (context.patch({part: new}) if part == "spec" else context.patch_status(new))
            finally:
                sys.setprofile(None)

        await once(server, act)
        server.delete(WEBSITES, "a", namespace="shop")
        return len(events)

    assert await calls(50) < 2 * await calls(0)


async def test_object_is_not_decoded_for_each_list(server):
    """When a reconcile patches 200 lists twice, the second patch should not decode the object once for each list."""
    keys = [f"k{n}" for n in range(200)]
    server.create(WEBSITES, website(items={key: [0] for key in keys}))

    async def act(_, context):
        await context.patch({"spec": {"items": {key: [1] for key in keys}}})
        with mock.patch.object(KubeObject, "to_dict", autospec=True, side_effect=KubeObject.to_dict) as decode:
            await context.patch({"spec": {"items": {key: [2] for key in keys}}})
        assert decode.call_count < 50

    await once(server, act)
    assert server.get(WEBSITES, "a", namespace="shop")["spec"]["items"] == {key: [2] for key in keys}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("shape", [list, dict])
async def test_skipped_status_patches_are_not_kept(server, shape):
    """When a reconcile skips 20 more status patches of 200 items, it should keep less memory than one of them needs."""

    def status():
        items = {f"k{n}": {"name": f"item-{n}", "ready": True} for n in range(200)}
        return {"items": items if shape is dict else [*items.values()]}

    def traced_bytes():
        gc.collect()
        return tracemalloc.get_traced_memory()[0]

    server.create(WEBSITES, website() | {"status": status()})

    async def act(_, context):
        await context.patch_status(status())
        tracemalloc.start()
        try:
            body = status()
            size = traced_bytes()
            for _ in range(20):
                await context.patch_status(body)
            return size, traced_bytes() - size
        finally:
            tracemalloc.stop()

    size, kept = await once(server, act)
    assert kept < size


async def test_earlier_patches_are_not_decoded_again(server):
    """When a reconcile patches a list 40 times after another client's change, the last patch should decode no more states
    than the twentieth.
    """
    server.create(WEBSITES, website(items=["first"]))

    async def act(_, context):
        server.patch(WEBSITES, "a", {"spec": {"items": ["first", "theirs"]}}, namespace="shop")
        counts = []
        for number in range(40):
            with mock.patch.object(KubeObject, "to_dict", autospec=True, side_effect=KubeObject.to_dict) as decode:
                await context.patch({"spec": {"items": [number, "theirs"]}})
            counts.append(decode.call_count)
        return counts

    counts = await once(server, act)
    assert counts[-1] <= counts[19]
