"""In a long list without identifying keys, undeclared fields stay with their item, or the write raises."""

import itertools
from typing import TypedDict

import pytest

from informer._models.write import list_items
from tests.models.editing import edited, setting
from tests.models.reading import REQUIRED, each_library, make
from tests.models.writing import written_back


def rules(library: str, **hints: type) -> type:
    rule = make(library, "Rule", **{name: (hint, REQUIRED) for name, hint in hints.items()})
    return make(library, rules=(list[rule], REQUIRED))


@pytest.mark.quick_cases(1)
@each_library
@pytest.mark.parametrize("count", [100, 101])
@pytest.mark.parametrize("step", [1, -1], ids=["in place", "reversed"])
async def test_changing_every_item_keeps_undeclared_fields(server, library, count, step):
    """When a long list is decoded into a class that lacks the items' `note` field, and a reconciler edits every item,
    `Context.edit` should keep each item's `note`, even if the list was also reversed.
    """
    stored = [{"host": f"h{n}", "port": 80, "weight": 1, "note": n} for n in range(count)]

    def change(spec):
        spec.rules = spec.rules[::step]
        for rule in spec.rules:
            rule.weight = 2

    found = await edited(server, rules(library, host=str, port=int, weight=int), {"rules": stored}, change)
    assert found["rules"] == [rule | {"weight": 2} for rule in stored[::step]]


def grid(**more: object) -> list[dict[str, object]]:
    """Return 343 items that only a combination of common values identifies."""
    return [{"x": x, "y": y, "z": z, **more} for x, y, z in itertools.product(range(7), repeat=3)]


def test_edited_items_without_a_distinctive_value_are_matched_by_index():
    """When a long list is diffed to build a patch, and every item was edited and has no unique value such as a name,
    the diff should match old and new items by index.
    """
    assert list_items.pair_items(grid(weight=2), grid(weight=1)) == {n: n for n in range(343)}


async def test_reordering_unidentifiable_items_raises(server):
    """When a reconciler edits and reorders list items so that they cannot be matched to the stored ones,
    `Context.patch_status` should raise, rather than drop their undeclared fields or attach them to the wrong items.
    """
    stored = [rule | {"note": n} for n, rule in enumerate(grid(weight=1))]

    def change(spec):
        spec.rules.reverse()
        for rule in spec.rules:
            rule.weight = 2

    with pytest.raises(ValueError, match=r"status\.rules .* must keep note,"):
        await written_back(server, rules("attrs", x=int, y=int, z=int, weight=int), {"rules": stored}, change)


def test_coincidental_value_does_not_pair_unrelated_items():
    """When a reordered list is diffed to build a patch, the diff should not mistake one item for another merely because
    both happen to have the same value in one field.
    """
    old = [rule | {"order": n} for n, rule in enumerate(grid())]
    new = [rule | {"order": (n + 100) % 343} for n, rule in enumerate(grid()[::-1])]
    assert all(m == 342 - n for n, m in list_items.pair_items(new, old).items())


def test_same_index_and_one_unique_value_identify_an_edited_item():
    """When a list is diffed to build a patch, an item that kept its index and its unique hostname should count as the
    same item, even if all its other fields changed.
    """
    old = [{"host": f"h{n}", "a": n % 2, "b": n % 2} for n in range(400)]
    new = [{"host": f"h{n}", "a": 1 - n % 2, "b": 1 - n % 2} for n in range(400)]
    assert list_items.pair_items(new, old) == {n: n for n in range(400)}


def test_matching_edited_items_to_stored_items_takes_linear_time(monkeypatch):
    """When a 3,000-item list is reversed and every item is edited, diffing the old and new lists to build a patch
    should take at most three comparisons per item on average.
    """
    scores = []
    score = list_items._Score
    monkeypatch.setattr(list_items, "_Score", lambda *a, **k: scores.append(None) or score(*a, **k))
    old = [{"host": f"h{n}", "port": 80, "weight": 1} for n in range(3000)]
    new = [rule | {"weight": 2} for rule in old[::-1]]
    assert list_items.pair_items(new, old) == {n: 2999 - n for n in range(3000)}
    assert len(scores) <= 3 * 3000


class Section(TypedDict, total=False):
    title: str
    sections: list[Section]


@pytest.mark.parametrize("siblings", [0, 2])
async def test_edit_of_a_recursive_class_does_not_search_each_level(server, monkeypatch, siblings):
    """When a deeply recursive class reads its lists in order, an edit should keep their undeclared fields without
    indexing the values below each level.
    """
    indexed = []
    scalars = list_items.scalars
    monkeypatch.setattr(list_items, "scalars", lambda item: indexed.append(item) or scalars(item))
    section = {"title": "last", "page": 40}
    for level in range(40):
        section = {"page": level, "sections": [*({"title": f"t{n}", "page": n} for n in range(siblings)), section]}
    spec_class = make("attrs", book=(Section, REQUIRED), edition=(int, REQUIRED))
    spec = await edited(server, spec_class, {"book": section, "edition": 1}, setting(edition=2))
    assert spec == {"book": section, "edition": 2}
    assert not indexed
