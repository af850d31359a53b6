"""An edit recognizes a `TypedDict` by its identity, wherever it has been moved."""

from functools import cache, reduce
from typing import Any, TypedDict

import attrs
import pytest

from tests.controller.operating import WEBSITES, once, website
from tests.controller.writes.stored_instances import replaced
from tests.models.editing import edited
from tests.models.reading import LIBRARIES, REQUIRED, make

FIRST = {"port": 1, "timeout": "1s"}
SECOND = {"port": 2, "timeout": "2s"}


class Rule(TypedDict):
    port: int


@pytest.fixture(params=[*LIBRARIES, "TypedDict"])
def edit(request, server):
    """Return a function that edits a stored spec, whose class has the lists `rules` and `old`, through a dict of both."""
    library = request.param
    if library == "TypedDict":
        spec = TypedDict("spec", {"rules": list[Rule], "old": list[Rule]})  # noqa: UP013
        model = TypedDict("model", {"spec": spec})  # noqa: UP013
    else:
        spec = make(library, "Spec", rules=(list[Rule], REQUIRED), old=(list[Rule], REQUIRED))
        model = make(library, spec=(spec, REQUIRED))

    async def run(change):
        def change_site(site):
            lists = site["spec"] if library == "TypedDict" else {"rules": site.spec.rules, "old": site.spec.old}
            change(lists["rules"], lists["old"])
            return site

        server.create(WEBSITES, website() | {"spec": {"rules": [FIRST, SECOND], "old": []}})
        return (await once(server, lambda _, context: context.edit(WEBSITES, "a", change_site, model=model)))["spec"]

    return run


@pytest.mark.quick_cases(1)
async def test_item_that_is_changed_in_place(edit):
    """When an item without a name is changed in place, it should keep its undeclared fields."""
    spec = await edit(lambda rules, _: rules[0].update(port=3))
    assert spec["rules"] == [FIRST | {"port": 3}, SECOND]


@pytest.mark.quick_cases(1)
async def test_items_that_are_changed_and_reordered(edit):
    """When items take each other's values and places beside a new item, each should keep its own undeclared fields."""

    def change(rules, _):
        rules[0]["port"], rules[1]["port"] = 2, 1
        rules.reverse()
        rules.insert(0, {"port": 2})

    assert (await edit(change))["rules"] == [{"port": 2}, SECOND | {"port": 1}, FIRST | {"port": 2}]


@pytest.mark.quick_cases(1)
async def test_item_that_is_changed_while_another_is_removed(edit):
    """When an item gets the value of a removed one, it should not get that item's undeclared fields."""

    def change(rules, _):
        rules[-1].update(rules.pop(0))

    assert (await edit(change))["rules"] == [SECOND | {"port": 1}]


@pytest.mark.quick_cases(1)
async def test_changed_copy(edit):
    """When an item is replaced by a changed copy, the edit should raise."""

    def change(rules, _):
        rules[0] = {**rules[0], "port": 3}

    with pytest.raises(ValueError, match="must keep timeout,"):
        await edit(change)


@pytest.mark.quick_cases(1)
async def test_items_in_another_list(edit):
    """When an item is changed and moved to another list, it should keep its undeclared fields, as an instance does."""

    def change(rules, old):
        old.append(rules.pop(0))
        old[0]["port"] = 3

    assert await edit(change) == {"rules": [SECOND], "old": [FIRST | {"port": 3}]}


@pytest.mark.quick_cases(1)
async def test_copies_in_another_list(edit):
    """When copies of items are put into another list, they should have only their declared fields there."""
    spec = await edit(lambda rules, old: old.extend(map(dict, rules)))
    assert spec == {"rules": [FIRST, SECOND], "old": [{"port": 1}, {"port": 2}]}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("library", LIBRARIES)
@pytest.mark.parametrize("is_instance", [False, True])
async def test_item_that_is_moved_between_maps_lists_and_fields(server, library, is_instance):
    """When objects move to a new key of a map, to a field and from it, each should keep its own undeclared fields."""
    rule = make(library, "Rule", port=(int, REQUIRED)) if is_instance else Rule
    cls = make(library, zones=(dict[str, list[rule]], REQUIRED), active=(rule, REQUIRED))

    def change(spec):
        spec.zones["b"] = [spec.active, spec.zones["a"].pop()]
        spec.active = spec.zones["a"].pop()

    third = {"port": 3, "weight": 3}
    spec = await edited(server, cls, {"zones": {"a": [FIRST, SECOND]}, "active": third}, change)
    assert spec == {"zones": {"a": [], "b": [third, SECOND]}, "active": FIRST}


async def test_deeply_nested_json_beside_items(server):
    """When an edit keeps one deeply nested value and adds another, it should write both."""
    deep = reduce(lambda inner, _: {"a": inner}, range(600), 1)
    cls = make("attrs", rules=(list[Rule], REQUIRED), values=(dict[str, Any], REQUIRED))
    stored = {"rules": [FIRST], "values": {"old": deep}}
    spec = await edited(server, cls, stored, lambda spec: spec.values.update(new=deep))
    assert spec == {"rules": [FIRST], "values": {"old": deep, "new": deep}}


async def test_item_in_a_list_of_lists(server):
    """When an item of a nested list is changed in place, it should keep its undeclared fields."""
    cls = make("attrs", rows=(list[list[Rule]], REQUIRED))
    spec = await edited(server, cls, {"rows": [[FIRST], [SECOND]]}, lambda spec: spec.rows[1][0].update(port=3))
    assert spec == {"rows": [[FIRST], [SECOND | {"port": 3}]]}


class Host(TypedDict, total=False):
    host: str
    rules: list[Rule]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("others", [[SECOND], [], None], ids=["filled", "empty", "absent"])
@pytest.mark.parametrize("is_new", [False, True])
async def test_item_that_is_moved_to_a_list_with_the_same_schema(server, others, is_new):
    """When an item moves to the same list of another parent, old or new, it should keep its undeclared fields."""
    target = {"host": "b"} if others is None else {"host": "b", "rules": others}

    def change(spec):
        if is_new:
            spec.all_hosts.append({"host": "c"})
        spec.all_hosts[-1].setdefault("rules", []).append(spec.all_hosts[0]["rules"].pop())

    stored = {"all_hosts": [{"host": "a", "rules": [FIRST]}, target]}
    spec = await edited(server, make("attrs", all_hosts=(list[Host], REQUIRED)), stored, change)
    moved = [target, {"host": "c", "rules": [FIRST]}] if is_new else [target | {"rules": [*(others or ()), FIRST]}]
    assert spec == {"all_hosts": [{"host": "a", "rules": []}, *moved]}


async def test_copy_in_a_list_with_the_same_schema(server):
    """When a copy of an item is put into another parent's list, it should be a new item, as a copied instance is."""

    def change(spec):
        spec.hosts[1]["rules"].append(dict(spec.hosts[0]["rules"][0]))

    first = {"host": "a", "rules": [FIRST]}
    stored = {"hosts": [first, {"host": "b", "rules": [SECOND]}]}
    spec = await edited(server, make("attrs", hosts=(list[Host], REQUIRED)), stored, change)
    assert spec == {"hosts": [first, {"host": "b", "rules": [SECOND, {"port": 1}]}]}


async def test_item_inside_a_changed_copy(server):
    """When an item's list belongs to a copied instance that has no undeclared fields, the item should be recognized."""
    group = make("attrs", "Group", size=(int, 0), rules=(list[Rule], REQUIRED))

    def change(spec):
        spec.groups[0] = replaced(spec.groups[0], size=2)
        spec.groups[0].rules[0]["port"] = 3

    stored = {"groups": [{"size": 1, "rules": [FIRST]}]}
    spec = await edited(server, make("attrs", groups=(list[group], REQUIRED)), stored, change)
    assert spec == {"groups": [{"size": 2, "rules": [FIRST | {"port": 3}]}]}


async def test_one_dict_for_several_items(server):
    """When a class uses one dict for two items, neither should get the other's undeclared fields."""
    shared = cache(lambda port: Rule(port=port))

    @attrs.define
    class Spec:
        rules: list[Rule]

        def __attrs_post_init__(self):
            self.rules = [shared(rule["port"]) for rule in self.rules]

    stored = [FIRST, SECOND | {"port": 1}]
    spec = await edited(server, Spec, {"rules": stored}, lambda spec: spec.rules.append({"port": 3}))
    assert spec == {"rules": [*stored, {"port": 3}]}
