"""What a problem says for the less common errors of a `decode=` function: its path, its types, and whether it is fixable."""

import json
from typing import Annotated, Any

import msgspec
import pytest

from informer import Problem
from informer._models.reasons.decode_errors import problems_of


def decoded(decode: Any, value: Any, *, again: bool = False) -> list[Problem]:
    raw = json.dumps(value).encode()
    with pytest.raises(Exception) as caught:
        decode(raw)
    return problems_of(caught.value, raw, decode if again else None)


def struct(hint: Any, **options: Any) -> Any:
    return msgspec.json.Decoder(msgspec.defstruct("Thing", [("it", hint)], **options)).decode


def summary(problem: Problem) -> tuple[str, tuple[str, ...], bool]:
    return problem.path_text, problem.expected_types, bool(problem.no_command)


class Strict(msgspec.Struct, forbid_unknown_fields=True):
    size: int = 0


@pytest.mark.parametrize(
    ("hint", "value", "expected"),
    [
        (int | None, "a", ("it", ("integer",), False)),
        (list[int], "a", ("it", ("array",), False)),
        (int, {"a": 1}, ("it", ("integer",), False)),
        (Annotated[str, msgspec.Meta(pattern="^b")], "a", ("it", ("string",), False)),
        (Strict, {"other": 1}, ("", (), False)),
        (dict[int, int], {"a": 1}, ("it", (), True)),
        (dict[str, int], {"a": 1, "b": "2"}, ("it.b", ("integer",), False)),
        (dict[str, int], {"a": "1", "b": "2"}, ("it", (), True)),
        (dict[str, dict[str, int]], {"a": {"x": "1", "y": "2"}}, ("it", (), True)),
        (dict[str, dict[str, int] | int], {"a": 1, "b": {"x": "2"}}, ("it.b.x", ("integer",), False)),
        (dict[str, Annotated[int, msgspec.Meta(ge=1)]], {"a": 1, "b": 0}, ("it", (), True)),
    ],
)
def test_msgspec_error_reports_field_and_expected_type_only_if_known(hint, value, expected):
    """When msgspec rejects a value, such as "a" for an int, the informer should report the field and its expected JSON
    type. If msgspec's error does not reveal one of these, the informer should omit it instead of guessing.
    """
    (problem,) = decoded(struct(hint), {"it": value})
    assert summary(problem) == expected


@pytest.mark.parametrize(("value", "expected"), [("a", (("string",), False)), (5, ((), False)), ([1], ((), True))])
def test_expected_type_is_string_if_only_the_content_is_rejected(value, expected):
    """When msgspec rejects a string for its content rather than its type, the library's error report should give
    "string" as the field's expected type.
    """
    error = msgspec.ValidationError("too odd - at `$.it`")
    (problem,) = problems_of(error, json.dumps({"it": value}).encode())
    assert summary(problem) == ("it", *expected)


@pytest.mark.parametrize("again", [False, True])
@pytest.mark.parametrize("path", ["$.other[...]", "$.other", "$ odd"])
def test_bogus_msgspec_path_is_reported_as_an_error_of_the_whole_object(path, again):
    """When a user's `decode=` function raises a msgspec error with a malformed or nonexistent field path, the library
    should report the exception as an error of the whole object.
    """

    def decode(_: bytes) -> None:
        raise msgspec.ValidationError(f"Expected `int`, got `str` - at `{path}`")

    (problem,) = decoded(decode, {"it": "a"}, again=again)
    assert (problem.path, problem.reason) == ((), f"ValidationError: Expected `int`, got `str` - at `{path}`")


def test_exception_in_decode_names_its_line():
    """When a user's `decode=` function crashes with a KeyError, the library should report the exception together with
    the file and line that raised it.
    """
    (problem,) = decoded(lambda raw: json.loads(raw)["size"], {})
    assert problem.reason.startswith("KeyError: 'size' (raised at test_decoder_messages.py:")
    assert problems_of(KeyError("size"), b"{}")[0].reason == "KeyError: 'size'"


def pydantic_problems(hint: Any, value: Any, **config: Any) -> list[Problem]:
    model = pytest.importorskip("pydantic").create_model("Thing", __config__=config, it=(hint, ...))
    return decoded(model.model_validate_json, value)


def test_pydantic_error_is_reported_with_the_expected_json_types():
    """When pydantic rejects a field's value, the informer's error report should list the JSON types that the field
    takes, such as integer and boolean for `int | bool`.
    """
    field = pytest.importorskip("pydantic").Field(min_length=1)
    assert {summary(one) for one in pydantic_problems(int | bool, {"it": "a"})} == {
        ("it", ("integer", "boolean"), False)
    }
    assert summary(*pydantic_problems(Annotated[list, field], {"it": []})) == ("it", ("array",), False)
    assert summary(*pydantic_problems(Annotated[dict, field], {"it": {}})) == ("it", ("object",), False)
    assert {one.path_text for one in pydantic_problems(int | bool, {"it": [1]})} == {"it"}


def test_no_kubectl_patch_is_suggested_for_a_key_that_pydantic_rejects():
    """When pydantic rejects a map key or an unknown field name, the library should not advise setting a new value with
    `kubectl patch`, because the name itself is wrong.
    """
    assert summary(*pydantic_problems(dict[int, int], {"it": {"a": 1}}))[::2] == ("it.a", True)
    assert summary(*pydantic_problems(int, {"it": 1, "other": 1}, extra="forbid"))[::2] == ("other", True)


def test_pydantic_path_outside_the_object_is_dropped():
    """When a pydantic error names a field that is not in the object's JSON, for example because a validator renamed it,
    the error should be reported without a field path.
    """
    pydantic = pytest.importorskip("pydantic")
    inner = pydantic.create_model("Inner", size=(int, ...))
    moved = Annotated[inner, pydantic.BeforeValidator(lambda value: {"size": value["old"]})]
    assert [one.path for one in pydantic_problems(moved, {"it": {"old": "a"}})] == [()]
    assert [one.path for one in pydantic_problems(tuple[int, int], {"it": [1]})] == [()]
    assert {one.path for one in pydantic_problems(inner | list[int], {"it": {"a": 1}})} == {(), ("it",)}


class Note(str):
    """A note as cattrs attaches it to an exception."""

    __slots__ = ("__dict__",)


def note(**facts: Any) -> Note:
    made = Note("while structuring")
    vars(made).update(facts)
    return made


@pytest.mark.parametrize(
    ("notes", "expected"),
    [
        ([note(name="max_size", type=int)], ("maxSize", ("integer",))),
        ([note(name="min_size", type=int)], ("min_size", ("integer",))),
        ([note(name="all", type=list), note(index=0, type=bool)], ("all[0]", ("boolean",))),
        ([note(name="all", type=list), note(index=7, type=bool)], ("", ("boolean",))),
        ([note(name="maxSize", type=int), "a remark"], ("maxSize", ("string",))),
        ([], ("", ())),
    ],
)
def test_cattrs_error_is_reported_with_the_json_field_path(notes, expected):
    """When a cattrs error names a Python attribute such as `max_size`, the informer should report the field as it is
    spelled in the object's JSON, such as `maxSize`.
    """
    error = ValueError("invalid")
    error.__notes__ = notes
    raw = b'{"maxSize":"a","min_size":"a","all":["a"]}'
    (problem,) = problems_of(ExceptionGroup("while structuring", [error]), raw)
    assert summary(problem)[:2] == expected
