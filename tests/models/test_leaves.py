"""A leaf type (a scalar with its own parser, such as `Duration`) works at every position and in every library."""

from __future__ import annotations

import json
import re
from datetime import timedelta
from typing import NamedTuple, Self

import attrs
import pytest

from informer import Duration, Quantity
from informer.checks import FieldCheck
from informer.models.leaves import leaf_type
from tests.models.reading import REQUIRED, each_library, make, named, problems, read
from tests.models.writing import reconciled, written_back


def percent_rule(raw: bytes) -> str | None:
    return None if re.fullmatch(rb'"\d+%"', raw) else "not a percentage"


@leaf_type(FieldCheck("value", percent_rule, "a percentage such as 25%", expected_types=("string",)))
class Percent:
    """A new leaf type. Nothing in the library knows it, except through the decorator."""

    def __init__(self, number: int) -> None:
        self.number = number

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Percent) and self.number == other.number

    def __hash__(self) -> int:
        return self.number

    def __str__(self) -> str:
        return f"{self.number}%"

    @classmethod
    def parse(cls, text: str) -> Self:
        if reason := percent_rule(json.dumps(text).encode()):
            raise ValueError(reason)
        return cls(int(text[:-1]))

    @classmethod
    def _from_python(cls, value: object) -> Self:
        return value if isinstance(value, cls) else cls.parse(value)


# For each class: a string that is not in its canonical form, and another valid string.
each_leaf = pytest.mark.parametrize(
    ("cls", "text", "other"), [(Percent, "05%", "7%"), (Duration, "10m", "1h0m0s"), (Quantity, "1024Mi", "500m")]
)


def everywhere(library: str, cls: type) -> type:
    hints = {"plain": cls, "items": list[cls], "keys": dict[cls, int], "pair": tuple[int, cls], "either": cls | int}
    return make(library, "Spec", **{name: (hint, REQUIRED) for name, hint in hints.items()})


def object_with(text: str) -> dict[str, object]:
    return {"plain": text, "items": [text], "keys": {text: 1}, "pair": [1, text], "either": text}


@each_library
@each_leaf
def test_leaf_type_is_parsed_at_every_position(library, cls, text, other):
    """When a type that is stored as a string, such as Duration, is used as a field, list item, map key, tuple item or
    union member, it should be parsed in each of those positions.
    """
    spec = read(everywhere(library, cls), object_with(text))
    values = [spec.plain, spec.items[0], *spec.keys, spec.pair[1], spec.either]
    assert [(type(value), value) for value in values] == [(cls, cls.parse(text))] * 5


@each_library
@pytest.mark.parametrize("field", ["plain", "items", "keys", "pair", "either"])
def test_invalid_leaf_is_reported_at_every_position(library, field):
    """When a string cannot be parsed as its declared type ("five" as a Percent) in a field, list, map key, tuple or
    union, the report should name the field and include the parser's message.
    """
    value = object_with("5%") | {field: object_with("five")[field]}
    (problem,) = problems(everywhere(library, Percent), value)
    assert problem.path[0] == field
    assert "not a percentage" in problem.reason


@each_library
def test_missing_leaf_is_described_by_its_declaration(library):
    """When a required field of the custom type Percent is missing, the report should use that type's own description,
    "a percentage such as 25%".
    """
    (problem,) = problems(make(library, surge=(Percent, REQUIRED)), {})
    assert (problem.expected, problem.expected_types) == ("a percentage such as 25%", ("string",))


@each_library
def test_map_with_leaf_keys_accepts_null_and_reports_stored_keys(library):
    """When a field is a `dict[Duration, int]`, null should be read as an empty dict, and an invalid value should be
    reported under its key as stored ("10m", not "10m0s").
    """
    model = make(library, keys=(dict[Duration, int], REQUIRED))
    assert read(model, {"keys": None}).keys == {}
    assert named(model, {"keys": {"10m": "1"}}) == [('keys["10m"]', '"1"')]


@each_library
@each_leaf
@pytest.mark.parametrize("call", ["patch", "apply"])
async def test_leaf_type_is_written_at_every_position(server, library, cls, text, other, call):
    """When values of a type such as Duration are changed in a field, list, map or tuple, they should be written as
    strings, and an existing map key should not be reformatted.
    """
    new = cls.parse(other)

    def change(spec):
        spec.plain = new
        spec.items.append(new)
        spec.keys |= {cls.parse(text): 2, new: 3}
        spec.pair = (1, new)

    stored = await written_back(server, everywhere(library, cls), object_with(text), change, call)
    assert (stored["plain"], stored["items"][1], stored["pair"], stored["either"]) == (other, other, [1, other], text)
    assert stored["keys"] == {text: 2, other: 3}


async def test_string_keys_are_not_normalized(server):
    """When the key "10m0s" is added to a `dict[str, int]` that has "10m", both keys should be written, although they
    would be equal as durations.
    """
    spec = make("attrs", keys=(dict[str, int], REQUIRED))
    stored = await written_back(server, spec, {"keys": {"10m": 1}}, lambda spec: spec.keys.update({"10m0s": 2}))
    assert stored == {"keys": {"10m": 1, "10m0s": 2}}


async def test_patch_can_rename_a_key_to_its_canonical_form(server):
    """When a patch has the plain dict `{"10m0s": 2, "10m": None}` for a map with Duration keys, it should rename the
    entry, although both keys denote the same duration.
    """
    limits = make("pydantic", "Limits", size=(int, 0))
    spec = make("pydantic", windows=(dict[Duration, int], REQUIRED), limits=(limits | None, None))
    patch = {"spec": {"windows": {"10m0s": 2, "10m": None}, "limits": limits(size=1)}}
    model = make("attrs", spec=(spec, REQUIRED))
    stored = await reconciled(server, model, {"windows": {"10m": 1}}, lambda _, context: context.patch(patch))
    assert stored["spec"]["windows"] == {"10m0s": 2}


def test_converter_without_hints_gets_the_json():
    """When a `dict[Duration, int]` or a tuple of Quantity has an attrs converter without type hints, the converter
    should receive the unparsed JSON value.
    """

    @attrs.define
    class Spec:
        windows: dict[Duration, int] = attrs.field(converter=lambda value: value or {})
        bounds: tuple[Quantity, Quantity] = attrs.field(converter=lambda pair: tuple(map(str, pair)))

    for windows in ({"10m": 1}, {"1d": 1}):
        spec = read(Spec, {"windows": windows, "bounds": ["1024Mi", "2Gi"]})
        assert (spec.windows, spec.bounds) == (windows, ("1024Mi", "2Gi"))


class Window(NamedTuple):
    length: Duration | None
    limits: dict[Quantity, int]


def test_leaf_type_in_a_named_tuple_is_parsed():
    """When a NamedTuple contains durations and quantities, they should be parsed from their strings."""
    model = make("attrs", window=(Window, REQUIRED))
    assert read(model, {"window": ["1m", {"1k": 1}]}).window == (timedelta(minutes=1), {1000: 1})
    assert read(model, {"window": [None, {}]}).window == (None, {})


def test_timedelta_keys_keep_their_format(caplog):
    """When a field is a `dict[timedelta, int]`, its keys should be parsed as ISO 8601 ("PT60S"), and a warning should
    recommend `informer.Duration`.
    """
    assert read(make("attrs", keys=(dict[timedelta, int], REQUIRED)), {"keys": {"PT60S": 1}}).keys == {
        timedelta(minutes=1): 1
    }
    assert "declare it as informer.Duration" in caplog.text


@pytest.mark.parametrize(("hint", "value"), [(tuple[Duration, int], ["1m", 1]), (dict[Duration, int], {"1m": 1})])
def test_pydantic_dataclass_stays_with_pydantic(hint, value):
    """When a pydantic dataclass has a field such as `tuple[Duration, int]`, pydantic itself should decode the class, so
    that a timedelta field accepts "PT60S". The same tuple type should also work in an enclosing attrs class.
    """
    pydantic = pytest.importorskip("pydantic")
    inner = pydantic.dataclasses.dataclass(type("Inner", (), {"__annotations__": {"it": hint, "wait": timedelta}}))
    model = make("attrs", inner=(inner, REQUIRED), it=(hint, REQUIRED))
    found = read(model, {"inner": {"it": value, "wait": "PT60S"}, "it": value})
    assert (found.inner.wait, found.inner.it) == (timedelta(minutes=1), found.it)


@pytest.mark.parametrize("leaf", [Duration, Quantity])
async def test_none_removes_a_pydantic_leaf_that_is_not_optional(server, leaf):
    """When an entry of a pydantic model's `dict[str, Duration]` or `dict[str, Quantity]` is set to None, the patch
    should remove that entry, although the type does not allow None.
    """
    spec = pytest.importorskip("pydantic").create_model("Spec", limits=(dict[str, leaf], ...))
    stored = await written_back(server, spec, {"limits": {"a": "1m", "b": "2m"}}, lambda it: it.limits.update(a=None))
    assert stored == {"limits": {"b": "2m"}}
