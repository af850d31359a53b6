"""The stored objects that cost a write the most. Their jobs work like those in `growth_cases.py`.

The measured block includes the fake API server's share of each request.
"""

from collections.abc import Awaitable, Callable
from random import Random
from typing import Any

from informer.controller import Context
from informer.testing import FakeApiServer
from tests.bench.growth_cases import Meter
from tests.controller.operating import WEBSITES
from tests.models.reading import REQUIRED, make
from tests.models.writing import reconciled

type Items = list[dict[str, Any]]
type Write = Callable[[Any, Context], Awaitable[object]]


async def written(meter: Meter, items: Items, write: Write, library: str = "attrs", part: str = "spec") -> Items:
    """Store items in the spec or the status, call `write` in a reconcile, and return the items that are then stored.

    The items' class does not declare `note`, and the stored items lack its default for `weight`.
    """
    item = make(library, "Item", id=(int, 0), weight=(int, 1), ports=(list[int] | None, None), config=(Any, None))
    model = make(library, **{part: (make(library, "Part", items=(list[item], REQUIRED)), REQUIRED)})

    async def act(site: Any, context: Context) -> None:
        with meter:
            await write(site, context)

    async with FakeApiServer([WEBSITES]) as server:
        spec, status = ({"items": items}, None) if part == "spec" else ({}, {"items": items})
        return list((await reconciled(server, model, spec, act, status))[part]["items"])


def _weigh(part: Any) -> None:
    for item in part.items:
        item.weight = 2


async def edit_weights(site: Any, context: Context) -> None:
    await context.edit(WEBSITES, "a", lambda fresh: _weigh(fresh.spec) or fresh, model=type(site))


async def patch_weights(site: Any, context: Context) -> None:
    _weigh(site.status)
    await context.patch_status(site.status)


async def apply_weights(site: Any, context: Context) -> None:
    _weigh(site.spec)
    await context.apply(WEBSITES, {"metadata": {"name": "a"}, "spec": site.spec}, adopt=True)


def weighed(items: Items) -> Items:
    return [item | {"weight": 2} for item in items]


def similar_items(size: int, **more: object) -> Items:
    """Return items with 100 numbers, each of which seven other items have at the same index."""
    random = Random(1)
    columns = [random.sample(range(size), size) for _ in range(100)]
    return [{"ports": [column[n] // 8 for column in columns], **more} for n in range(size)]


async def edit_of_similar_items(size: int, meter: Meter, library: str = "attrs") -> None:
    """Edit one field in each of that many similar items."""
    items = similar_items(size, note=1)
    assert await written(meter, items, edit_weights, library) == weighed(items)


async def status_of_similar_items(size: int, meter: Meter, library: str = "attrs") -> None:
    """Patch a status in which one field has changed in each of that many similar items."""
    items = similar_items(size)
    assert await written(meter, items, patch_weights, library, "status") == weighed(items)


async def apply_of_similar_items(size: int, meter: Meter, library: str = "attrs") -> None:
    """Apply a spec in which one field has changed in each of that many similar items."""
    items = similar_items(size)
    assert await written(meter, items, apply_weights, library) == weighed(items)


async def edit_of_tiny_items(size: int, meter: Meter, library: str = "attrs") -> None:
    """Edit one field in each of that many items with two fields."""
    items = [{"id": n % 7, "note": n} for n in range(size)]
    assert await written(meter, items, edit_weights, library) == weighed(items)


async def edit_of_tiny_pydantic_items(size: int, meter: Meter) -> None:
    """Do the same with pydantic, whose instances cost the most."""
    await edit_of_tiny_items(size, meter, "pydantic")


async def edit_beside_a_deep_note(size: int, meter: Meter) -> None:
    """Edit an item whose undeclared field has that many numbers, 200 levels deep."""
    note: list[Any] = [0] * size
    for _ in range(200):
        note = [note]
    items = [{"id": 1, "note": note}, {"id": 2}]
    assert await written(meter, items, edit_weights) == weighed(items)


async def edit_of_a_sorted_map(size: int, meter: Meter) -> None:
    """Add a key to an item that has that many, in an edit without a model."""

    def add_key(site: dict[str, Any]) -> dict[str, Any]:
        site["spec"]["items"][0]["a"] = 1
        return site

    items = [{f"k{n:05x}": 0 for n in range(size)}]
    assert await written(meter, items, lambda _, context: context.edit(WEBSITES, "a", add_key)) == [items[0] | {"a": 1}]


async def json_patch_of_each_item(size: int, meter: Meter) -> None:
    """Test and replace a field in that many items, and remove as many items by index."""
    operations: Items = [{"op": "remove", "path": f"/spec/items/{n}"} for n in reversed(range(size, 2 * size))]
    for n in range(size):
        operations.append({"op": "test", "path": f"/spec/items/{n}/id", "value": n})
        operations.append({"op": "replace", "path": f"/spec/items/{n}/config", "value": {}})
    items = [{"id": n, "config": 1} for n in range(2 * size)]
    found = await written(meter, items, lambda _, context: context.json_patch(WEBSITES, "a", operations))
    assert found == [{"id": n, "config": {}} for n in range(size)]
