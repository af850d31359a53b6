"""How an exception from a `decode=` function becomes problems with field paths."""

from __future__ import annotations

import json
from typing import Any

import msgspec
import pytest

from informer.models.decode_errors import problems_of
from tests.models.reading import REQUIRED, make


class Group(msgspec.Struct):
    name: str
    tenant: str


class Spec(msgspec.Struct, rename="camel"):
    groups: list[Group] = []
    ports: list[int] | None = None
    limits: dict[str, str] = {}
    nested: dict[str, list[dict[str, int]]] = {}
    count: int = 0
    drain_timeout: str | None = None


class Widget(msgspec.Struct):
    spec: Spec


def msgspec_problems(spec: str) -> list[tuple[Any, ...]]:
    raw = f'{{"metadata":{{"name":"a"}},"spec":{spec}}}'.encode()
    with pytest.raises(msgspec.MsgspecError) as caught:
        msgspec.json.decode(raw, type=Widget)
    return [
        (p.path_text, p.value, p.expected) for p in problems_of(caught.value, raw, msgspec.json.Decoder(Widget).decode)
    ]


@pytest.mark.parametrize(
    ("spec", "path", "value", "expected"),
    [
        ('{"groups":[{"name":"g0","tenant":"7"},{"name":"g1","tenant":0}]}', "spec.groups[1].tenant", "0", "str"),
        ('{"groups":{"name":"g0"}}', "spec.groups", '{"name":"g0"}', "array"),
        ('{"ports":[80,null]}', "spec.ports[1]", "null", "int"),
        ('{"count":3.5}', "spec.count", "3.5", "int"),
        ('{"count":false}', "spec.count", "false", "int"),
        ('{"drainTimeout":""}' .replace('""', "0"), "spec.drainTimeout", "0", "str | null"),
        ('{"groups":[{"name":"g0"}]}', "spec.groups[0].tenant", "", ""),
        ('{"limits":{"a":"1","b.c/d":2}}', 'spec.limits["b.c/d"]', "2", "str"),
        ('{"limits":{"only":null}}', "spec.limits.only", "null", "str"),
        ('{"limits":{"a":1,"b":2}}', "spec.limits.a", "1", "str"),
        ('{"limits":{"a":"1","b":"2","c":3,"d":"4","e":5}}', "spec.limits.c", "3", "str"),
        ('{"nested":{"a":[{"x":1}],"b":[{"x":1,"y":"2"}],"c":[{"x":"3"}]}}', "spec.nested.b[0].y", '"2"', "int"),
        ('{"nested":{"a":[{"x":1}],"b":[{"x":1},{"y":"2"}]}}', "spec.nested.b[1].y", '"2"', "int"),
        ("7", "spec", "7", "object"),
    ],
)  # fmt: skip
def test_msgspec_error_yields_the_field_path(spec, path, value, expected):
    """When msgspec rejects a field, it should report the path, value and expected type."""
    assert msgspec_problems(spec) == [(path, value, expected)]


@pytest.mark.parametrize("raw", [b"{}", b'{"metadata":{}}'])
def test_missing_top_level_field_is_reported(raw):
    """When a required top-level field is absent, it should be reported as missing."""
    with pytest.raises(msgspec.ValidationError) as caught:
        msgspec.json.decode(raw, type=Widget)
    (problem,) = problems_of(caught.value, raw)
    assert (problem.path, problem.value, problem.reason) == (("spec",), "", "required and missing")


def test_msgspec_path_of_a_part_is_not_taken_for_one_of_the_object():
    """When only the spec was decoded, so that msgspec's error names `count` instead of `spec.count`, `problems_of`
    should report no field path, because a patch of that path would be wrong.
    """
    raw = b'{"spec":{"count":"x"}}'
    with pytest.raises(msgspec.ValidationError) as caught:
        msgspec.convert({"count": "x"}, Spec)
    (problem,) = problems_of(caught.value, raw)
    assert problem.path == ()
    assert "Expected `int`, got `str`" in problem.reason


def test_unknown_field_has_no_command_since_no_value_would_help():
    """When msgspec rejects an unknown field, it should report a problem without a path."""

    class Strict(msgspec.Struct, forbid_unknown_fields=True):
        a: int = 0

    raw = b'{"b":1}'
    with pytest.raises(msgspec.ValidationError) as caught:
        msgspec.json.decode(raw, type=Strict)
    assert [p.path for p in problems_of(caught.value, raw)] == [()]


class PydanticLike(ValueError):
    def __init__(self, *errors: dict[str, Any]) -> None:
        super().__init__("2 validation errors")
        self._errors = list(errors)

    def errors(self) -> list[dict[str, Any]]:
        return self._errors


RAW = json.dumps({"spec": {"a": 0, "l": [1, {"x": None}], "m": {"k/1": "v"}, "drainTimeout": "1"}}).encode()


@pytest.mark.parametrize(
    ("detail", "path", "value"),
    [
        ({"loc": ("spec", "a"), "msg": "not a string", "type": "string_type"}, ("spec", "a"), "0"),
        ({"loc": ("spec", "l", 1, "x"), "msg": "none", "type": "string_type"}, ("spec", "l", 1, "x"), "null"),
        ({"loc": ("spec", "m", "k/1"), "msg": "bad", "type": "int"}, ("spec", "m", "k/1"), '"v"'),
        ({"loc": ("spec", "a", "int-or-str", "int"), "msg": "bad", "type": "int"}, ("spec", "a"), "0"),
        ({"loc": ("spec", "b"), "msg": "Field required", "type": "missing"}, ("spec", "b"), ""),
        ({"loc": ("spec", "nowhere"), "msg": "bad", "type": "int"}, (), ""),
        ({"loc": ("a",), "msg": "bad", "type": "int"}, (), ""),
        ({"loc": (), "msg": "bad", "type": "value_error"}, (), ""),
    ],
)
def test_pydantic_error_yields_the_field_path(detail, path, value):
    """When pydantic rejects a field, it should report the path only if it applies to the object."""
    (problem,) = problems_of(PydanticLike(detail), RAW)
    assert (problem.path, problem.value) == (path, value)


def test_each_pydantic_error_becomes_a_problem():
    """When pydantic rejects several fields, it should report all of them."""
    found = problems_of(
        PydanticLike({"loc": ("spec", "a"), "msg": "x", "type": "t"}, {"loc": ("spec", "l"), "msg": "y", "type": "t"}),
        RAW,
    )
    assert [p.path_text for p in found] == ["spec.a", "spec.l"]


class Note(str):  # noqa: SLOT000 - it has attributes, as that of cattrs has
    """What cattrs hangs onto an exception: a text with `name` or `index`."""

    def __new__(cls, **attributes: object) -> Note:
        note = super().__new__(cls, "Structuring …")
        note.__dict__.update(attributes)
        return note


def noted(error: Exception, **attributes: object) -> Exception:
    error.__notes__ = [Note(**attributes)]
    return error


@pytest.mark.parametrize(
    ("error", "found"),
    [
        (ExceptionGroup("W", [noted(ExceptionGroup("S", [noted(ValueError("no"), name="a")]), name="spec")]), [(("spec", "a"), "0")]),
        (ExceptionGroup("W", [noted(ExceptionGroup("S", [noted(ValueError("no"), name="drain_timeout")]), name="spec")]), [(("spec", "drainTimeout"), '"1"')]),
        (
            ExceptionGroup("W", [noted(ExceptionGroup("S", [noted(ExceptionGroup("L", [noted(TypeError("no"), index=0)]), name="l"), noted(ValueError("no"), name="a")]), name="spec")]),
            [(("spec", "l", 0), "1"), (("spec", "a"), "0")],
        ),
        (ExceptionGroup("W", [noted(ExceptionGroup("M", [noted(ExceptionGroup("", [noted(ValueError("no"), index="k/1")]), name="m")]), name="spec")]), [(("spec", "m", "k/1"), '"v"')]),
        (ExceptionGroup("W", [noted(ValueError("no"), name="nowhere")]), [((), "")]),
        (ExceptionGroup("W", [ValueError("no")]), [((), "")]),
    ],
)  # fmt: skip
def test_cattrs_error_yields_the_field_path(error, found):
    """When cattrs rejects a field that the object has, it should report the path and value."""
    assert [(p.path, p.value) for p in problems_of(error, RAW)] == found


class Unprintable(Exception):
    def __str__(self) -> str:
        raise RuntimeError


class Liar(Exception):
    def errors(self) -> object:
        return [{"nothing": "of the kind"}]


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (KeyError("spec"), "KeyError: 'spec'"),
        (ValueError(), "ValueError"),
        (RecursionError("maximum"), "nested too deeply to be decoded"),
        (Unprintable(), "Unprintable"),
        (Liar(), "Liar"),
    ],
)
def test_any_other_exception_is_one_problem_without_a_path(error, reason):
    """When an exception is from no known decoder, it should become one problem without a path."""
    (problem,) = problems_of(error, RAW)
    assert (problem.path, problem.value, problem.reason) == ((), "", reason)


class Range(msgspec.Struct):
    low: int = 0
    high: int = 9

    def __post_init__(self) -> None:
        if self.low > self.high:
            raise ValueError("low is above high")


@pytest.mark.parametrize(
    ("spec", "wanted", "why"),
    [
        ('{"low":5,"high":1}', Range, "which value"),
        ('{"a":1,"b":2}', dict[str, str], "which value"),
        ('{"1":"a","x":"b"}', dict[int, str], "a key"),
    ],
)
def test_no_fix_command_replaces_a_partly_valid_object(spec, wanted, why):
    """When msgspec rejects a map key, or does not say which value in the spec is invalid, `problems_of` should rule out
    suggesting a kubectl patch, which would also replace the valid values.
    """
    raw = f'{{"spec":{spec}}}'.encode()
    with pytest.raises(msgspec.ValidationError) as caught:
        msgspec.json.decode(raw, type=msgspec.defstruct("Holder", [("spec", wanted)]))
    (problem,) = problems_of(caught.value, raw)
    assert problem.path == ("spec",)
    assert why in problem.no_command


def test_invalid_root_key_quotes_nothing_of_the_object():
    """When a `decode=` function rejects a key of the object itself, the problem should quote none of the object."""
    raw = b'{"password": 1}'
    with pytest.raises(msgspec.ValidationError) as caught:
        msgspec.json.decode(raw, type=dict[int, int])
    assert [(one.path, one.value) for one in problems_of(caught.value, raw, None)] == [((), "")]


def test_unresolvable_inner_path_reports_the_outer_map():
    """When a msgspec error points into a nested map that the object lacks, `problems_of` should report the path of the
    outer map.
    """
    hint = make("msgspec", it=(dict[str, make("msgspec", sizes=(dict[str, int], REQUIRED))], REQUIRED))
    with pytest.raises(msgspec.ValidationError) as caught:
        msgspec.json.decode(b'{"it": {"a": {"sizes": {"b": "c"}}}}', type=hint)
    assert [one.path for one in problems_of(caught.value, b'{"it": {"a": {}}}', None)] == [("it",)]


def test_path_missing_from_the_object_reports_the_whole_object():
    """When a `decode=` function fails at a path that the object lacks, the problem should be about the whole object."""
    with pytest.raises(msgspec.ValidationError) as caught:
        msgspec.json.decode(b'{"size": "a"}', type=make("msgspec", size=(int, 0)))
    (problem,) = problems_of(caught.value, b'{"spec": {}}', None)
    assert problem.path == ()
    assert "Expected `int`, got `str` - at `$.size`" in problem.reason


@pytest.mark.parametrize("library", ["msgspec", "pydantic"])
@pytest.mark.parametrize("only_spec", [True, False])
@pytest.mark.parametrize("content", [{}, {"domain": 1}], ids=str)
def test_no_fix_command_for_a_path_inside_a_part(library, only_spec, content):
    """When a decoder validates only the spec, it should get no command that would patch the root of the object."""
    model = make(library, domain=(str, REQUIRED))

    def decode(raw):
        value = json.loads(raw)["spec"] if only_spec else json.loads(raw)
        return msgspec.convert(value, model) if library == "msgspec" else model.model_validate(value)

    raw = json.dumps({"spec": content, **content}).encode()
    with pytest.raises((ValueError, msgspec.ValidationError)) as caught:
        decode(raw)
    (problem,) = problems_of(caught.value, raw, decode)
    assert (problem.path, bool(problem.no_command)) == (("domain",), only_spec)


@pytest.mark.parametrize(("others", "expected_calls"), [({}, 1), ({"spec": {"size": 1}}, 2)])
def test_a_decoder_gets_no_valid_copy_of_an_invalid_object(others, expected_calls):
    """When an optional field is invalid, it should decode again only if the path is ambiguous, and without success."""
    model = msgspec.defstruct("Sized", [("size", int, 0)])
    calls, decoded = [], []

    def decode(raw):
        calls.append(raw)
        decoded.append(msgspec.json.decode(raw, type=model))

    raw = json.dumps({"size": "large", **others}).encode()
    with pytest.raises(msgspec.ValidationError) as caught:
        decode(raw)
    (problem,) = problems_of(caught.value, raw, decode)
    assert not problem.no_command
    assert (len(calls), decoded) == (expected_calls, [])
