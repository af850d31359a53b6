"""A write's work grows no faster than the stored object, and a budget ends the rest."""

import json
from contextlib import nullcontext
from unittest import mock

import msgspec
import pytest

from informer._codec.json_equality import canonical_json
from informer._core import work_limits
from informer._models import work
from informer._models.write import list_items
from tests.bench import growth_writes as jobs
from tests.bench.growth import PeakMemory
from tests.controller.operating import WEBSITES
from tests.models.reading import each_library
from tests.test_growth import Lines, cost

WITH_A_MODEL = [jobs.edit_of_similar_items, jobs.status_of_similar_items, jobs.apply_of_similar_items]


@pytest.mark.quick_cases(1)
@each_library
@pytest.mark.parametrize("job", WITH_A_MODEL)
async def test_items_changed_in_place_are_not_compared_with_each_other(job, library):
    """When one field changes in each of many similar items, a write should score no pair of them."""
    with mock.patch.object(list_items, "_Score", wraps=list_items._Score) as score:
        await job(24, nullcontext(), library)
    assert not score.called


@pytest.mark.parametrize("job", [jobs.edit_of_tiny_items, jobs.json_patch_of_each_item])
async def test_work_is_linear(job):
    """When a write changes ten times as many items, it should execute at most ten times as many lines."""
    await job(3, nullcontext())  # the first run also imports modules and fills caches
    assert 0 < await cost(job, 300, Lines()) <= 10 * await cost(job, 30, Lines())


async def test_deep_undeclared_value_is_not_indexed():
    """When an undeclared field has 10,000 numbers at depth 200, an edit should not hold a path for each of them."""
    assert await cost(jobs.edit_beside_a_deep_note, 10_000, PeakMemory()) < 5


@pytest.mark.parametrize("place", [lambda large: large, lambda large: {"spec": [(1, large)]}], ids=["top", "nested"])
def test_large_map_is_not_sorted_by_msgspec(place):
    """When a map has too many keys for msgspec's sort, its canonical JSON should be the same without that sort."""
    value = place({f"k{n:04}": [{"é": 1e16, "b": -0.0, "a": 2**70}] for n in range(1000)} | {"a": '"\n'})
    expected = msgspec.json.encode(value, order="deterministic")
    with mock.patch.object(msgspec.json, "encode", wraps=msgspec.json.encode) as encode:
        assert canonical_json(value) == expected
    assert not any(call.kwargs for call in encode.call_args_list)


@pytest.mark.parametrize(
    "value",
    [[{"name": "a", "id": n} for n in range(1000)], {"dashboard.json": json.dumps([{"id": 1}] * 2000)}],
    ids=["small maps", "JSON in a string"],
)
def test_large_value_without_a_large_map_is_not_decoded_again(value):
    """When a value has many keys but no large map, it should leave the sorting to msgspec, which is much faster."""
    with mock.patch.object(json, "loads", wraps=json.loads) as loads:
        assert canonical_json(value) == msgspec.json.encode(value, order="deterministic")
    assert not loads.called


@pytest.mark.quick_cases(1)
@each_library
@pytest.mark.parametrize(
    ("write", "part"), [(jobs.edit_weights, "spec"), (jobs.patch_weights, "status"), (jobs.apply_weights, "spec")]
)
async def test_write_over_budget_raises_and_its_remedy_works(monkeypatch, library, write, part):
    """When a write with instances needs too much work, it should raise, and an edit without a model should succeed."""
    monkeypatch.setattr(work_limits, "WRITE_STEPS", 30_000)
    items = [{"id": n} for n in range(100)]

    def mark(site):
        site[part]["items"][0]["note"] = 1
        return site

    async def write_twice(site, context):
        with pytest.raises(ValueError, match=r"too many values .* context\.edit\(\) without model="):
            await write(site, context)
        await context.edit(WEBSITES, "a", mark, **({"subresource": part} if part == "status" else {}))

    assert await jobs.written(nullcontext(), items, write_twice, library, part) == [{"id": 0, "note": 1}, *items[1:]]


@pytest.mark.quick_cases(1)
@each_library
@pytest.mark.parametrize(
    ("write", "part"), [(jobs.edit_weights, "spec"), (jobs.patch_weights, "status"), (jobs.apply_weights, "spec")]
)
async def test_ordinary_list_fits_the_budget(monkeypatch, library, write, part):
    """When every item of an ordinary list changes, a hundredth of the budget should be enough for 150 of them."""
    monkeypatch.setattr(work_limits, "WRITE_STEPS", work_limits.WRITE_STEPS // 100)
    items = [{"id": n, "ports": [80, 443], "config": {"host": f"host-{n}.example.com"}} for n in range(150)]
    assert await jobs.written(nullcontext(), items, write, library, part) == jobs.weighed(items)


async def test_function_of_an_edit_runs_outside_the_budget():
    """When the function of an edit runs, what it reads should not be charged to the write."""
    budgets = []

    def look(site):
        budgets.append(work.budget.get())
        return site

    await jobs.written(nullcontext(), [], lambda site, context: context.edit(WEBSITES, "a", look, model=type(site)))
    assert budgets == [None]
