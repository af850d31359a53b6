"""Writes of a class whose converters or validators reorder a list, or change the JSON type of a value."""

from __future__ import annotations  # as in the modules of many users

from typing import Annotated, Any

import attrs
import pytest

from tests.controller.operating import WEBSITES
from tests.models.reading import REQUIRED, make
from tests.models.writing import reconciled, written_back

each_call = pytest.mark.parametrize("call", ["patch_status", "apply"])


def unset_first(rules):
    return sorted(rules, key=lambda rule: rule.limit is not None)


def sorting_class(library: str, **more: Any) -> tuple[type, type]:
    """Return a spec that sorts its rules when it is read, and the class of a rule."""
    rule = make(library, "Rule", limit=(int | None, None), **more)
    if library == "pydantic":
        validator = pytest.importorskip("pydantic").AfterValidator(unset_first)
        return make(library, rules=(Annotated[list[rule], validator], REQUIRED)), rule
    namespace = {"__annotations__": {"rules": list[rule]}, "rules": attrs.field(converter=unset_first)}
    return attrs.define(type("Spec", (), namespace)), rule


@pytest.mark.quick_cases(2)
@each_call
@pytest.mark.parametrize("library", ["attrs", "pydantic"])
@pytest.mark.parametrize("limits", [[1, None], [1, 2, None, None]], ids=["two", "four"])
@pytest.mark.parametrize("shared", [{"port": 80}, {}], ids=["with a shared value", "otherwise empty"])
async def test_sorted_items_differing_only_by_none_keep_their_fields(server, library, call, limits, shared):
    """When a user's class sorts a list during decoding, a later patch or apply should keep each item's unknown JSON
    fields with that item, even if items differ only by `limit=1` versus `limit=None`.
    """
    spec, rule = sorting_class(library, **dict.fromkeys(shared, (int, REQUIRED)))
    stored = [shared | {"note": n} | ({"limit": limit} if limit else {}) for n, limit in enumerate(limits)]
    new = rule(limit=9, **shared)
    found = await written_back(server, spec, {"rules": stored}, lambda spec: spec.rules.append(new), call)
    assert found["rules"] == [*sorted(stored, key=lambda rule: "limit" in rule), shared | {"limit": 9}]


@each_call
async def test_defaulted_item_is_not_confused_with_an_explicit_one(server, call):
    """When one list item omits a field and another sets it to its Python default, both decode to equal objects.
    Appending a third item with `Context.patch_status` or `Context.apply` should leave both exactly as stored.
    """
    rule = make("attrs", "Rule", limit=(int, 5))
    stored = [{"note": "default"}, {"limit": 5, "note": "set"}]
    spec = make("attrs", rules=(list[rule], REQUIRED))
    found = await written_back(server, spec, {"rules": stored}, lambda spec: spec.rules.append(rule(limit=9)), call)
    assert found["rules"] == [*stored, {"limit": 9}]


def parse_options(text):
    return dict(pair.split("=") for pair in text.split(","))


@attrs.define
class Mount:
    name: str
    options: dict[str, str] = attrs.field(converter=parse_options)
    size: int = 0


@attrs.define
class Storage:
    root: Mount
    mounts: list[Mount]


@pytest.mark.parametrize("call", ["apply", "patch_status"])
async def test_string_read_as_a_dict_is_written_back_as_a_string(server, call):
    """When an attrs converter parses the stored string "mode=ro" into a dict and the caller leaves the dict unchanged,
    a write should store the original string.
    """
    a, b = {"name": "a", "options": "mode=ro", "size": 1}, {"name": "b", "options": "uid=1,gid=2", "size": 1}
    stored = {"root": a, "mounts": [a, b]}
    field = "status" if call == "patch_status" else "spec"

    async def act(site, context):
        storage = getattr(site, field)
        storage.mounts[0].size = 2
        if call == "patch_status":
            await context.patch_status(storage)
        else:
            await context.apply(WEBSITES, {"metadata": {"name": "a"}, "spec": storage}, adopt=True)

    model = make("attrs", spec=(Storage, REQUIRED), status=(Storage, REQUIRED))
    found = await reconciled(server, model, stored, act, status=stored)
    assert found[field] == {"root": a, "mounts": [a | {"size": 2}, b]}


async def test_removal_from_a_sorted_converted_list_removes_the_right_item(server):
    """When a reconciler removes an item from a list, `Context.patch_status` should remove the same item on the server, even if
    decoding had sorted the list and converted its strings to dicts.
    """

    @attrs.define
    class Spec:
        mounts: list[dict[str, str]] = attrs.field(converter=lambda texts: [*map(parse_options, sorted(texts))])

    found = await written_back(server, Spec, {"mounts": ["b=2", "a=1"]}, lambda spec: spec.mounts.pop(0))
    assert found["mounts"] == [{"b": "2"}]
