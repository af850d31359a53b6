"""A leaf type (a scalar with its own parser, such as `Duration`) works at every position and in every library."""

import json
import re
from datetime import timedelta
from typing import NamedTuple, Self

import pytest

from informer import Duration, Quantity
from informer._models.values.leaves import leaf_type
from informer.checks import FieldCheck
from tests.models.reading import REQUIRED, each_library, make, named, problems, read
from tests.models.writing import reconciled_status, written_back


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
def test_string_encoded_type_is_parsed_in_fields_containers_and_unions(library, cls, text, other):
    """When a type that is stored as a string, such as Duration, is used as a field, list item, map key, tuple item or
    union member, it should be parsed in each of those positions.
    """
    spec = read(everywhere(library, cls), object_with(text))
    values = [spec.plain, spec.items[0], *spec.keys, spec.pair[1], spec.either]
    assert [(type(value), value) for value in values] == [(cls, cls.parse(text))] * 5


@each_library
@pytest.mark.parametrize("field", ["plain", "items", "keys", "pair", "either"])
def test_unparsable_string_is_reported_in_fields_containers_and_unions(library, field):
    """When a custom percentage type cannot parse the string "five", the decoding error should name the field and quote
    the parser's message. This also holds inside a list, map key, tuple or union.
    """
    value = object_with("5%") | {field: object_with("five")[field]}
    (problem,) = problems(everywhere(library, Percent), value)
    assert problem.path[0] == field
    assert "not a percentage" in problem.reason


@each_library
def test_error_for_a_missing_field_describes_its_custom_type(library):
    """When a custom type is registered with the description "a percentage such as 25%" and an object lacks a required
    field of that type, the decoding error should include the description.
    """
    (problem,) = problems(make(library, surge=(Percent, REQUIRED)), {})
    assert (problem.expected, problem.expected_types) == ("a percentage such as 25%", ("string",))


@each_library
def test_map_with_duration_keys_accepts_null_and_reports_original_keys(library):
    """When a `dict[Duration, int]` field has an invalid value under the key "10m", the decoding error should quote that
    key without normalizing it to "10m0s". A null map should decode as an empty dict.
    """
    model = make(library, keys=(dict[Duration, int], REQUIRED))
    assert read(model, {"keys": None}).keys == {}
    assert named(model, {"keys": {"10m": "1"}}) == [('keys["10m"]', '"1"')]


@pytest.mark.quick_cases(2)
@each_library
@each_leaf
@pytest.mark.parametrize("call", ["patch_status", "apply"])
async def test_types_like_duration_are_written_as_strings_in_containers_too(server, library, cls, text, other, call):
    """When a reconciler patches or applies a parsed value such as `Duration.parse("10m")`, the value should reach the
    server as a string, even inside a list or tuple or as a map key.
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
    """When a reconciler adds the key "10m0s" to a `dict[str, int]` that already has "10m", `Context.patch_status` should keep
    both keys. They would be the same key in a `dict[Duration, int]`, but here they are plain strings.
    """
    spec = make("attrs", keys=(dict[str, int], REQUIRED))
    stored = await written_back(server, spec, {"keys": {"10m": 1}}, lambda spec: spec.keys.update({"10m0s": 2}))
    assert stored == {"keys": {"10m": 1, "10m0s": 2}}


async def test_patch_can_rename_a_key_to_its_canonical_form(server):
    """When a reconciler patches a `dict[Duration, int]` field with `{"10m0s": 2, "10m": None}`, `Context.patch_status` should
    add the first key and remove the second, although both mean ten minutes.
    """
    limits = make("pydantic", "Limits", size=(int, 0))
    status = make("pydantic", windows=(dict[Duration, int], REQUIRED), limits=(limits | None, None))
    patch = {"windows": {"10m0s": 2, "10m": None}, "limits": limits(size=1)}
    model = make("attrs", status=(status, REQUIRED))
    stored = await reconciled_status(
        server, model, {"windows": {"10m": 1}}, lambda _, context: context.patch_status(patch)
    )
    assert stored["status"]["windows"] == {"10m0s": 2}


class Window(NamedTuple):
    length: Duration | None
    limits: dict[Quantity, int]


def test_duration_and_quantity_in_a_named_tuple_are_parsed():
    """When a model field is a NamedTuple that contains Duration and Quantity values, decoding should parse them from
    strings such as "1m" and "1k".
    """
    model = make("attrs", window=(Window, REQUIRED))
    assert read(model, {"window": ["1m", {"1k": 1}]}).window == (timedelta(minutes=1), {1000: 1})
    assert read(model, {"window": [None, {}]}).window == (None, {})


def test_timedelta_map_keys_are_parsed_as_iso_8601_with_a_warning(caplog):
    """When a field is a `dict[timedelta, int]`, the decoder should parse its keys as ISO 8601 ("PT60S"). Kubernetes
    uses Go durations ("60s"), so a warning should recommend this library's `Duration` type, which parses those.
    """
    assert read(make("attrs", keys=(dict[timedelta, int], REQUIRED)), {"keys": {"PT60S": 1}}).keys == {
        timedelta(minutes=1): 1
    }
    assert "declare it as informer.Duration" in caplog.text


@pytest.mark.parametrize("leaf", [Duration, Quantity])
async def test_none_removes_a_duration_or_quantity_from_a_pydantic_dict(server, leaf):
    """When a reconciler sets an entry of a pydantic model's `dict[str, Duration]` or `dict[str, Quantity]` to None,
    `Context.patch_status` should remove that entry, although the type does not allow None.
    """
    spec = pytest.importorskip("pydantic").create_model("Spec", limits=(dict[str, leaf], ...))
    stored = await written_back(server, spec, {"limits": {"a": "1m", "b": "2m"}}, lambda it: it.limits.update(a=None))
    assert stored == {"limits": {"b": "2m"}}
