"""How an exception from a `decode=` function becomes problems with field paths."""

from __future__ import annotations  # as in the modules of many users

import json
from typing import Any

import msgspec
import pytest

from informer._models.reasons.decode_errors import problems_of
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


@pytest.mark.long
@pytest.mark.parametrize(
    ("spec", "path", "value", "expected"),
    [
        ('{"groups":[{"name":"g0","tenant":"7"},{"name":"g1","tenant":0}]}', "spec.groups[1].tenant", "0", "str"),
        ('{"groups":{"name":"g0"}}', "spec.groups", "{...}", "array"),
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
    """When `problems_of` gets a msgspec validation error, it should report the field's path, value and expected type."""
    assert msgspec_problems(spec) == [(path, value, expected)]


@pytest.mark.parametrize("raw", [b"{}", b'{"metadata":{}}'])
def test_missing_top_level_field_is_reported(raw):
    """When msgspec rejects an object because it has no `spec`, the informer's error report should name `spec` as
    "required and missing".
    """
    with pytest.raises(msgspec.ValidationError) as caught:
        msgspec.json.decode(raw, type=Widget)
    (problem,) = problems_of(caught.value, raw)
    assert (problem.path, problem.value, problem.reason) == (("spec",), "", "required and missing")


def test_error_path_relative_to_the_spec_is_not_reported():
    """When a user's decoder passes only an object's spec to msgspec, msgspec's error paths lack the `spec.` prefix. The
    library should report such an error with no field path rather than a wrong one.
    """
    raw = b'{"spec":{"count":"x"}}'
    with pytest.raises(msgspec.ValidationError) as caught:
        msgspec.convert({"count": "x"}, Spec)
    (problem,) = problems_of(caught.value, raw)
    assert problem.path == ()
    assert "Expected `int`, got `str`" in problem.reason


def test_unknown_field_is_reported_without_a_field_path():
    """When msgspec rejects an object for having an unknown field, the informer's error report should give no field
    path. Paths are used to suggest a `kubectl patch` with a new value, and no value would make this field valid.
    """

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
    """When pydantic rejects a field of a Kubernetes object, the library's error report should give that field's path
    and value. If pydantic's error location cannot be traced to a field, the report should give neither.
    """
    (problem,) = problems_of(PydanticLike(detail), RAW)
    assert (problem.path, problem.value) == (path, value)


def test_every_field_that_pydantic_rejects_is_reported():
    """When one pydantic error lists several invalid fields of an object, the library should report each field
    separately.
    """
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
    """When cattrs rejects a field while decoding a Kubernetes object, the library should report that field's JSON path
    and value.
    """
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
def test_generic_exception_is_reported_without_a_field_path(error, reason):
    """When decoding an object raises an ordinary exception such as KeyError, rather than a validation error, the
    library should report one error without a field path.
    """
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
def test_no_kubectl_patch_is_suggested_if_the_invalid_field_is_unknown(spec, wanted, why):
    """When msgspec rejects a spec without saying which of its fields is wrong, the library should not suggest a
    `kubectl patch` as a repair. Replacing the whole spec would overwrite valid fields too.
    """
    raw = f'{{"spec":{spec}}}'.encode()
    with pytest.raises(msgspec.ValidationError) as caught:
        msgspec.json.decode(raw, type=msgspec.defstruct("Holder", [("spec", wanted)]))
    (problem,) = problems_of(caught.value, raw)
    assert problem.path == ("spec",)
    assert why in problem.no_command


def test_invalid_top_level_field_name_does_not_dump_the_object():
    """When msgspec rejects the name of a top-level field, the library's error report should not include the whole
    object as the invalid value, because the object may contain secrets.
    """
    raw = b'{"password": 1}'
    with pytest.raises(msgspec.ValidationError) as caught:
        msgspec.json.decode(raw, type=dict[int, int])
    assert [(one.path, one.value) for one in problems_of(caught.value, raw, None)] == [((), "")]


def test_unresolvable_inner_path_reports_the_outer_map():
    """When msgspec rejects a value nested inside a map and the library cannot find that value in the object's JSON, the
    library should report the whole map as the invalid field.
    """
    hint = make("msgspec", it=(dict[str, make("msgspec", sizes=(dict[str, int], REQUIRED))], REQUIRED))
    with pytest.raises(msgspec.ValidationError) as caught:
        msgspec.json.decode(b'{"it": {"a": {"sizes": {"b": "c"}}}}', type=hint)
    assert [one.path for one in problems_of(caught.value, b'{"it": {"a": {}}}', None)] == [("it",)]


def test_error_about_an_absent_field_is_reported_without_a_path():
    """When a msgspec error names a field that the object lacks, the library should report the message without a field
    path. This can happen if a user's decoder rewrites the JSON before calling msgspec.
    """
    with pytest.raises(msgspec.ValidationError) as caught:
        msgspec.json.decode(b'{"size": "a"}', type=make("msgspec", size=(int, 0)))
    (problem,) = problems_of(caught.value, b'{"spec": {}}', None)
    assert problem.path == ()
    assert "Expected `int`, got `str` - at `$.size`" in problem.reason


@pytest.mark.parametrize("library", ["msgspec", "pydantic"])
@pytest.mark.parametrize("only_spec", [True, False])
@pytest.mark.parametrize("content", [{}, {"domain": 1}], ids=str)
def test_no_kubectl_patch_is_suggested_if_only_the_spec_is_decoded(library, only_spec, content):
    """When a user's decoder validates only an object's spec and rejects a field, the library should not suggest a
    `kubectl patch` to repair it. The error's path lacks `spec.`, so the patch would miss.
    """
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
def test_invalid_top_level_field_reruns_the_decoder_at_most_once(others, expected_calls):
    """When a user's decoder rejects a top-level field, the library should rerun it on a modified object at most once,
    to rule out a nested field of the same name. That object should stay invalid, so that the decoder does not accept
    made-up data.
    """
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


def test_message_that_imitates_a_path_is_read_in_linear_time():
    """When a validator quotes a megabyte that resembles msgspec's paths, it should not take the hours of a quadratic search."""
    error = msgspec.ValidationError("bad value" + " - at `$" * 125_000)
    [problem] = problems_of(error, b"{}")
    assert problem.reason.startswith("ValidationError: bad value")
