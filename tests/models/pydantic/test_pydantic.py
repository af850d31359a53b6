"""Go's rules around pydantic's less common features, and which dataclasses pydantic reads itself."""

import dataclasses
import enum
from datetime import timedelta
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeAliasType, TypeVar

import pytest

from informer import Duration, Metadata
from informer._models.pydantic import schemas as pydantic_schemas
from informer._models.read.reader import Reader
from tests.controller.writes.stepping import warnings
from tests.models.reading import REQUIRED, THINGS, make, named, problems, read

pydantic = pytest.importorskip("pydantic")


def model(hint: Any, default: Any = ..., **config: Any) -> type:
    return pydantic.create_model("Thing", __config__=config, it=(hint, default))


def dataclass(**fields: Any) -> type:
    hints = {name: field[0] if isinstance(field, tuple) else field for name, field in fields.items()}
    defaults = {name: field[1] for name, field in fields.items() if isinstance(field, tuple)}
    return pydantic.dataclasses.dataclass(type("Spec", (), {"__annotations__": hints, **defaults}))


class Cat(pydantic.BaseModel):
    type: Literal["cat"]
    lives: int = 9


class Dog(pydantic.BaseModel):
    type: Literal["dog"]
    owner: str | None


class Level(enum.IntEnum):
    LOW = 1


class Point(NamedTuple):
    x: int


Pet = Annotated[Cat | Dog, pydantic.Field(discriminator="type")]
seen = pydantic.AfterValidator(lambda value: f"seen {value}")

# ---------------------------------------------------------------------- null


@pytest.mark.long
@pytest.mark.parametrize(
    ("hint", "default", "value", "expected"),
    [
        (int | None, ..., {}, None),
        (int | None, 4, {"it": None}, 4),
        (Annotated[int | None, seen], None, {"it": None}, None),
        (list[int] | None, ..., {"it": None}, None),
        (list[int | None], ..., {"it": [None]}, [None]),
        (dict[str, int], ..., {"it": {"a": None}}, {}),
        (dict[str, int | None], ..., {"it": {"a": None}}, {"a": None}),
        (tuple[int | None, int], ..., {"it": [None, 1]}, (None, 1)),
        (Cat | list[Cat], ..., {"it": {"type": "cat", "lives": None}}, Cat(type="cat")),
        (Cat | list[Cat], ..., {"it": [{"type": "cat", "lives": None}]}, [Cat(type="cat")]),
        (pydantic.Json[int | None], 4, {"it": "null"}, None),
        (None, ..., {}, None),
    ],
)
def test_null_or_absent_field_gets_its_default(hint, default, value, expected):
    """When JSON is decoded into a pydantic model, a null or absent field should get its default. A nullable field
    without a default should become None.
    """
    assert read(model(hint, default), value).it == expected


def test_null_root_model_list_is_empty():
    """When a required `pydantic.RootModel[list[int]]` field of an attrs class is null, it should be read as an empty
    list.
    """
    items = pydantic.RootModel[list[int]]
    assert read(make("attrs", it=(items, REQUIRED)), {"it": None}).it == items([])


@pytest.mark.parametrize(("hint", "value"), [(int, None), (Cat, None), (pydantic.Json[int | None], None)])
def test_null_required_field_is_reported_as_missing(hint, value):
    """When an object's JSON has null for a required field of a pydantic model, decoding should fail with the error
    "required and missing".
    """
    (problem,) = problems(model(hint), {"it": value})
    assert (problem.path_text, problem.value, problem.reason) == ("it", "null", "required and missing")


def test_null_list_item_is_reported_as_invalid():
    """When `[null]` is decoded into a pydantic `list[int]` field, the error should say "Input should be a valid
    integer" instead of reporting a missing field.
    """
    (problem,) = problems(model(list[int]), {"it": [None]})
    assert problem.reason == "Input should be a valid integer"


def test_nullable_field_is_decoded_from_its_second_alias():
    """When a nullable pydantic field has `AliasChoices("old", "new")` and an object has only `new`, the decoder should
    set the field to that value, not to None.
    """
    choices = pydantic.Field(validation_alias=pydantic.AliasChoices("old", "new"))
    assert read(model(int | None, choices), {"new": 1}).it == 1
    assert read(model(Dog | dict[str, str]), {"it": {"type": "dog"}}).it == {"type": "dog"}


def test_alias_path_tolerates_null_siblings_and_parents():
    """When a pydantic field has `AliasPath("spec", "name")`, the decoder should fill it from `spec.name` even if
    another spec field is null. If `spec` itself is null, the field should get its default.
    """
    field = pydantic.Field("default", validation_alias=pydantic.AliasPath("spec", "name"))
    assert read(model(str, field), {"spec": {"name": "a", "size": None}}).it == "a"
    assert read(model(str, field), {"spec": None}).it == "default"
    required = pydantic.Field(validation_alias=pydantic.AliasPath("spec", "name"))
    assert problems(model(str | None, required), {})[0].value == ""


def test_alias_with_a_quote_is_read():
    """When a pydantic field's alias contains a double quote, such as `a"b`, the decoder should handle the JSON field of
    that name like any other.
    """
    quoted = model(int, pydantic.Field(4, alias='a"b'))
    assert (read(quoted, {'a"b': 1}).it, read(quoted, {'a"b': None}).it) == (1, 4)


def test_null_field_gets_its_default_when_aliases_are_disabled():
    """When JSON is decoded into a pydantic model, a null field should get its default, even if the model looks the
    field up by attribute name instead of by alias (`validate_by_alias=False`).
    """
    by_name = model(int, pydantic.Field(4, alias="other"), validate_by_alias=False, validate_by_name=True)
    assert read(by_name, {"it": None}).it == 4


def test_unknown_field_is_dropped_only_where_forbidden():
    """When a nested pydantic model has `extra="forbid"`, decoding should drop its unknown fields instead of failing, as
    Go clients do. An outer model with `extra="allow"` should still keep its own unknown fields.
    """
    empty = pydantic.create_model("Empty", __config__={"extra": "forbid"})
    found = read(model(empty, extra="allow"), {"it": {"new": 1}, "new": 2})
    assert found.model_extra == {"new": 2}


# ---------------------------------------------------------------------- coercion


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Level, "1"),
        (Point, ["1"]),
        (tuple[int, ...], ["1"]),
        (int | Duration, "1"),
        (Annotated[int, seen], "1"),
        (Annotated[int, pydantic.Tag("number")] | Annotated[bool, pydantic.Tag("flag")], "1"),
        (int | bool, 1.0),
    ],
)
def test_values_are_not_coerced_by_default(hint, value):
    """When a value has the wrong JSON type, such as "1" for an int, `Reader` should reject it, although pydantic would
    normally convert it.
    """
    assert {problem.path[0] for problem in problems(model(hint), {"it": value})} == {"it"}


def test_value_replaced_by_a_validator_is_coerced():
    """When a pydantic "before" validator turns "5x" into "5" for an int field, decoding should produce 5, although this
    library normally rejects strings in int fields.
    """

    class Spec(pydantic.BaseModel):
        size: int

        @pydantic.model_validator(mode="before")
        @classmethod
        def _strip_unit(cls, value: Any) -> Any:
            return {"size": value["size"].removesuffix("x")}

    assert read(Spec, {"size": "5x"}).size == 5


def test_field_with_a_recursive_type_alias_is_decoded():
    """When a pydantic field has the recursive type alias `Nested = int | list[Nested]`, decoding `[1, [2]]` into it
    should succeed without infinite recursion.
    """
    alias = TypeAliasType
    globals()["Nested"] = alias("Nested", "int | list[Nested]")
    assert read(model(globals()["Nested"]), {"it": [1, [2]]}).it == [1, [2]]


# ---------------------------------------------------------------------- locating errors


@pytest.mark.parametrize(
    ("hint", "value", "expected"),
    [
        (Pet, {"type": "cat", "lives": "a"}, [("it.lives", '"a"')]),
        (Pet, {"type": "cow"}, [("it", "{...}")]),
        (int | Cat, {"type": "cat", "lives": "a"}, [("it.lives", '"a"')]),
        (int | Cat, {"lives": "a"}, [("it.type", ""), ("it.lives", '"a"')]),
        (tuple[int, int], [1], [("it", "[...]")]),
        (Annotated[Cat, pydantic.BeforeValidator(lambda name: {"type": name})], "cow", [("it", '"cow"')]),
    ],
)
def test_error_path_exists_in_the_object(hint, value, expected):
    """When the location of a pydantic error has segments that are not in the JSON, such as the name of a union member,
    the reported field path should omit them.
    """
    assert named(model(hint), {"it": value}) == expected


@pytest.mark.parametrize("error", [ValueError("no"), KeyError("bug")])
def test_model_validator_error_names_the_object_without_quoting_it(error):
    """When a nested pydantic model's validator raises, decoding should fail with an error that names the rejected
    object, without its contents. For a top-level model, the error should have no value.
    """

    class Spec(pydantic.BaseModel):
        @pydantic.model_validator(mode="after")
        def _never(self) -> Any:
            raise error

    assert named(Spec, {"a": 1}) == [("", "")]
    assert named(make("attrs", it=(Spec, REQUIRED)), {"it": {"a": 1}}) == [("it", "{...}")]


def test_model_validate_json_override_is_used():
    """When a pydantic model overrides `model_validate_json`, the informer should call that override to decode objects."""

    class Spec(pydantic.BaseModel):
        size: int = 0

        @classmethod
        def model_validate_json(cls, *_: Any, **__: Any) -> Any:
            return cls(size=7)

    assert read(Spec, {}).size == 7


def test_timedelta_warns_unless_a_validator_parses_it(caplog):
    """When a pydantic model has a timedelta field without a validator to parse it, the library should log a warning,
    because pydantic does not parse Go durations.
    """
    Reader(model(Annotated[timedelta, pydantic.BeforeValidator(Duration.parse)]), THINGS)
    assert caplog.text == ""
    Reader(model(list[timedelta]), THINGS)
    assert "Thing.it is a timedelta" in caplog.text


def test_pydantic_keeps_metadata_and_duration_as_python_objects():
    """When a pydantic model has fields of this library's `Metadata` or `Duration` type, their values should stay Python
    objects. For example, `model_dump()` should not turn a duration into a string.
    """
    metadata = Metadata(name="a")
    assert model(Metadata)(it=metadata).it is metadata
    assert model(Duration)(it="1m").model_dump() == {"it": timedelta(minutes=1)}


# ---------------------------------------------------------------------- who reads a pydantic dataclass

from_text = pydantic.BeforeValidator(lambda text: int(str(text).removesuffix("x")))


@dataclasses.dataclass
class Plain:
    node_name: str = ""


@pytest.mark.parametrize(
    ("fields", "by_pydantic"),
    [
        ({"it": (int, 0)}, False),
        ({"it": (Duration, Duration())}, False),
        ({"it": (int | str, 0)}, False),
        ({"it": (Cat | None, None)}, False),
        ({"it": (int, pydantic.Field(0, serialization_alias="other"))}, True),
        ({"it": (int, pydantic.Field(0, validation_alias="other"))}, True),
        ({"it": (Annotated[int, seen], 0)}, True),
        ({"it": (Annotated[int, pydantic.Field(strict=False)], 0)}, True),
        ({"it": (list[Annotated[int, from_text]] | None, None)}, True),
        ({"it": (Cat | Dog | None, None)}, True),
        ({"it": (Pet | None, None)}, True),
        ({"it": (Annotated[int, seen], 0), "node_name": (str, "")}, False),
        ({"it": (Annotated[int, seen], 0), "plain": (Plain | None, None)}, False),
        ({"it": (Annotated[int, seen], 0), "model": (make("pydantic", node_name=(str, "")) | None, None)}, True),
        ({"it": (Annotated[int, seen], 0), "model": (pydantic.create_model("M", node_name=(str, "")), None)}, True),
        ({"it": (Annotated[int, seen], 0), "wait": (timedelta | None, None)}, False),
    ],
)
def test_dataclass_is_decoded_by_pydantic_depending_on_its_fields(fields, by_pydantic):
    """When a pydantic dataclass has an alias, this library should let pydantic decode it. The same goes for a
    validator, unless the class needs this library's rules for a snake_case name or a timedelta.
    """
    model = dataclass(name=(str, ""), **fields)
    if by_pydantic:
        assert named(model, {"NAME": "found"}) == [("NAME", "")]
    else:
        assert read(model, {"NAME": "found"}).name == "found"


def test_before_validator_of_a_dataclass_gets_the_json():
    """When an object is decoded into a pydantic dataclass with a `model_validator(mode="before")`, the validator should
    receive the object's JSON as a dict, including undeclared fields.
    """

    @pydantic.dataclasses.dataclass
    class Spec:
        size: int

        @pydantic.model_validator(mode="before")
        @classmethod
        def _renamed(cls, value: Any) -> Any:
            return {"size": value["old"]}

    assert read(Spec, {"old": 1}).size == 1


def test_generic_dataclass_enforces_its_type_arguments():
    """When a field is the generic pydantic dataclass `Box[int]`, a string in the box should be reported as invalid."""
    item = TypeVar("item")

    @pydantic.dataclasses.dataclass
    class Box(Generic[item]):
        it: item = pydantic.Field(alias="value")

    assert named(make("attrs", box=(Box[int], REQUIRED)), {"box": {"value": "a"}}) == [("box.value", '"a"')]


@pytest.mark.parametrize("setting", ["validate_by_name", "populate_by_name"])
def test_null_field_gets_its_default_with_populate_by_name(setting):
    """When JSON is decoded into a pydantic model with `populate_by_name=True`, a null field should count as absent and
    get its default, even if the JSON uses the field's Python name instead of its alias.
    """
    assert read(model(int, pydantic.Field(4, alias="other"), **{setting: True}), {"it": None}).it == 4


def test_absent_nullable_field_is_none():
    """When a required `X | None` field of a pydantic model is absent, it should be read as None."""
    assert read(make("pydantic", size=(int | None, REQUIRED)), {}).size is None


def test_non_strict_alias_path_field_is_coerced():
    """When a pydantic int field has an `AliasPath` and `strict=False`, the string "5" should be read as 5."""
    size = pydantic.Field(validation_alias=pydantic.AliasPath("disk", "size"), strict=False)
    assert read(pydantic.create_model("Spec", size=(int, size)), {"disk": {"size": "5"}}).size == 5


def test_nested_pydantic_dataclasses_honour_their_field_options():
    """When JSON is decoded into nested pydantic dataclasses, their `Field` options should take effect: `alias="host"`
    fills the attribute `node_name` from `host`, and `strict=False` accepts "5" as an int.
    """

    @pydantic.dataclasses.dataclass
    class Place:
        node_name: str = pydantic.Field("", alias="host")

    @pydantic.dataclasses.dataclass
    class Spec:
        place: Place
        size: Annotated[int, pydantic.Field(strict=False)]

    assert read(Spec, {"place": {"host": "a"}, "size": "5"}) == Spec(Place(host="a"), 5)


core_schema = pytest.importorskip("pydantic_core").core_schema
typing_extensions = pytest.importorskip("typing_extensions")
type Loop = int | Loop


def test_single_choice_union_reports_the_full_path():
    """When a custom pydantic schema wraps the field `part` in a union with a single member, an invalid field inside
    should be reported with its full path, `part.size`.
    """
    union = pydantic.GetPydanticSchema(lambda source, handler: core_schema.union_schema([handler(source)]))
    model = make("pydantic", part=(Annotated[make("pydantic", size=(int, 0)), union], REQUIRED))
    assert named(model, {"part": {"size": "many"}}) == [("part.size", '"many"')]


def test_self_referential_union_alias_can_be_decoded():
    """When a pydantic field uses the self-referential alias `type Loop = int | Loop`, decoding an integer into that
    field should succeed.
    """
    assert read(make("pydantic", size=(Loop, REQUIRED)), {"size": 1}).size == 1


def test_absent_field_below_a_wrap_validator_is_none():
    """When JSON omits an `int | None` field that has no default, the decoder should set the field to None, even in a
    nested pydantic model whose WrapValidator swallows validation errors.
    """

    def or_none(value, handler):
        try:
            return handler(value)
        except pydantic.ValidationError:
            return None

    part = make("pydantic", size=(int | None, REQUIRED))
    model = make("pydantic", part=(Annotated[part, pydantic.WrapValidator(or_none)], REQUIRED))
    assert read(model, {"part": {}}).part == part(size=None)


def test_optional_typed_dict_keys_stay_absent():
    """When an object omits an optional key of a TypedDict inside a pydantic model, the decoded dict should omit that
    key too. A null for an optional int key should also be left out.
    """

    class Part(typing_extensions.TypedDict, total=False):
        size: int
        note: str | None

    assert read(make("pydantic", part=(Part, REQUIRED)), {"part": {"size": None}}).part == {}


def test_class_validated_by_a_function_has_no_fields():
    """When a class's pydantic schema is just one validator function and so declares no fields, the library's helper for
    listing a schema's fields should return nothing instead of raising.
    """
    schema = core_schema.model_schema(make("pydantic"), core_schema.no_info_plain_validator_function(dict))
    assert [*pydantic_schemas.fields(schema, {})] == []


def test_after_validator_does_not_suppress_the_typo_warning(caplog):
    """When a pydantic model declares `refersh` but an object has `refresh`, decoding should log a warning about the
    likely typo, even if the model has an AfterValidator. Such a validator cannot rename input fields.
    """
    spec = Annotated[make("pydantic", "Spec", refersh=(str, "")), pydantic.AfterValidator(lambda value: value)]
    read(make("pydantic", spec=(spec, REQUIRED)), {"spec": {"refresh": "1h"}})
    (text,) = warnings(caplog)
    assert "has 'refresh' instead" in text
