"""Less common type hints, converters and constructors: what each accepts, and how its problems are described."""

from __future__ import annotations  # as in the modules of many users

import base64
import collections
import dataclasses
import enum
import gc
import sys
import types
import typing
from datetime import UTC, date, datetime, timedelta
from ipaddress import IPv4Address
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeAliasType, TypeVar

import attr
import attrs
import msgspec
import pytest

from informer import Duration, KubeObject, Metadata, Quantity, Resource
from informer._models.read.reader import Reader, UnfitError
from tests.models.reading import REQUIRED, THINGS, each_library, make, named, problems, read, thing

T = TypeVar("T")


def holder(hint: Any, library: str = "attrs") -> type:
    return make(library, it=(hint, REQUIRED))


def converted(hint: Any, converter: Any) -> type:
    return attrs.define(type("Spec", (), {"__annotations__": {"it": hint}, "it": attrs.field(converter=converter)}))


def alias(name: str, value: Any, *parameters: Any) -> Any:
    return TypeAliasType(name, value, type_params=parameters)


class Level(enum.IntEnum):
    LOW = 1
    HIGH = 2


class Point(NamedTuple):
    x: int
    next: Point | None = None


class Row(msgspec.Struct, array_like=True):
    x: int


@attrs.frozen
class Box(Generic[T]):  # noqa: UP046 - users still write this form
    it: T


# ---------------------------------------------------------------------- descriptions


@pytest.mark.quick_cases(13)
@each_library
@pytest.mark.parametrize(
    ("hint", "words", "json_types"),
    [
        (Literal["a", "b"], "one of a, b", ("string",)),
        (Literal["a"], "a", ("string",)),
        (Literal[True], "true", ("boolean",)),
        (Level, "one of 1, 2", ("integer",)),
        (tuple[int, str], "a list", ("array",)),
        (dict[str, int], "an object", ("object",)),
        (bytes, "a value of type bytes", ()),
        (int | date, "an integer or a value of type date", ()),
        (int | bool, "an integer or true or false", ("integer", "boolean")),
    ],
)
def test_missing_field_describes_its_valid_values(library, hint, words, json_types):
    """When an object lacks a required field, decoding should fail with an error that gives the field's JSON type and
    valid values, such as "one of a, b" for `Literal["a", "b"]`.
    """
    (problem,) = problems(holder(hint, library), {})
    assert (problem.expected, problem.expected_types) == (words, json_types)


@each_library
def test_literal_with_none_is_optional(library):
    """When a model class has a `Literal["a", None]` field and an object omits it, the field should decode as None. The
    value 5 should be rejected with an error that asks for a string.
    """
    model = holder(Literal["a", None], library)
    assert read(model, {}).it is None
    assert problems(model, {"it": 5})[0].expected_types == ("string",)


@pytest.mark.parametrize("hint", [Point, Row])
def test_array_like_class_is_read_from_an_array(hint):
    """When a model field's type is a NamedTuple or an array-like `msgspec.Struct`, decoding should accept a JSON array
    for it and reject a JSON object.
    """
    assert read(holder(hint), {"it": [1]}).it == hint(1)
    assert "object" not in problems(holder(hint), {"it": {"x": 1}})[0].expected_types


def test_error_names_the_first_invalid_field_or_the_root():
    """When an object cannot be decoded into its model class, the UnfitError should name the first invalid field. If no
    single field is at fault, it should say "at its root".
    """

    @attrs.define
    class Never:
        size: int

        def __attrs_post_init__(self) -> None:
            raise ValueError("never")

    with pytest.raises(UnfitError, match="^it does not fit Never at size$"):
        read(Never, {})
    with pytest.raises(UnfitError, match="^it does not fit Never at its root$"):
        read(Never, {"size": 1})
    assert named(Never, {"size": 1}) == [("", "")]


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (ValueError("too big", "more"), "too big"),
        (ValueError(""), "ValueError"),
        (ValueError(), "ValueError (raised at test_hints.py:"),
        (ValueError(5), "ValueError: 5 (raised at test_hints.py:"),
        (KeyError("size"), "KeyError: 'size' (raised at test_hints.py:"),
    ],
)
def test_constructor_error_gives_its_message_or_its_line(error, reason):
    """When a dataclass's `__post_init__` raises `ValueError("too big")`, decoding should fail with that message. For a
    likely bug, such as a KeyError, the error should also give the file and line.
    """

    @dataclasses.dataclass
    class Spec:
        def __post_init__(self) -> None:
            raise error

    (problem,) = problems(Spec, {})
    assert problem.reason.rstrip("0123456789)") == reason


def test_class_validator_reports_only_the_offending_field():
    """When a model class's `__attrs_post_init__` raises because one optional field is negative, the decoding error
    should name only that field, although the original exception does not mention it.
    """

    @attrs.define
    class Spec:
        name: str
        absent: int = attrs.field(default=0, validator=attrs.validators.ge(0))
        size: int = 0

        def __attrs_post_init__(self) -> None:
            if self.size < 0:
                raise KeyError("absent")

    assert named(Spec, {"name": "a", "size": -1}) == [("size", "-1")]


# ---------------------------------------------------------------------- scalars and collections


@pytest.mark.parametrize(
    ("hint", "value", "expected"),
    [
        (object, {"a": 1}, {"a": 1}),
        (typing.LiteralString, "a", "a"),
        (tuple, [1, "a"], (1, "a")),
        (typing.Tuple, [1], (1,)),  # noqa: UP006
        (set, [1], {1}),
        (dict, {"a": None}, {"a": None}),
        (dict[int, str], {"1": "a"}, {1: "a"}),
        (collections.OrderedDict[str, int], {"a": 1}, collections.OrderedDict(a=1)),
        (collections.deque[Duration], ["1s"], collections.deque([timedelta(seconds=1)])),
        (list[Box[int] | None], [{"it": 1}, None], [Box(1), None]),
        (list[Duration | None], ["1s", None], [timedelta(seconds=1), None]),
        (list[int | None], [1, None], [1, None]),
        (Annotated[datetime, msgspec.Meta(tz=False)], "2030-01-02T00:00:00", datetime(2030, 1, 2)),  # noqa: DTZ001
        (datetime, "2030-01-02T00:00:00Z", datetime(2030, 1, 2, tzinfo=UTC)),
        (Any | int, "a", "a"),
        (int | list[int], None, []),
    ],
)
def test_value_has_exactly_the_hinted_type(hint, value, expected):
    """When a field is annotated with a type such as tuple, set or OrderedDict, its decoded value should have exactly
    that type.
    """
    found = read(holder(hint), {"it": value}).it
    assert (type(found), found) == (type(expected), expected)


def test_timestamp_without_a_time_zone_is_invalid():
    """When a JSON timestamp without a time zone is decoded into a `datetime` attribute, the decoder should reject it,
    as Go does.
    """
    assert named(holder(datetime), {"it": "2030-01-02T00:00:00"}) == [("it", '"2030-01-02T00:00:00"')]


def test_null_for_raw_json_gives_the_default():
    """When a `msgspec.Raw` field is null, it should get its default. A null item in a `list[msgspec.Raw | None]` should
    be read as None.
    """
    model = make("msgspec", it=(msgspec.Raw, msgspec.Raw(b"0")), all=(list[msgspec.Raw | None], REQUIRED))
    found = read(model, {"it": None, "all": [None, 1]})
    assert (bytes(found.it), found.all) == (b"0", [None, msgspec.Raw(b"1")])


def test_raw_json_does_not_keep_the_object():
    """When a field is decoded as `msgspec.Raw`, its value should not keep the whole object's JSON in memory."""
    reader, obj = Reader(holder(msgspec.Raw), THINGS), thing({"it": [1]})
    gc.collect()
    before = sys.getrefcount(obj.raw)
    found = reader.read(obj)
    assert (sys.getrefcount(obj.raw), bytes(found.it)) == (before, b"[1]")


@pytest.mark.parametrize(
    ("hint", "why"),
    [
        (Annotated[list[int], msgspec.Meta(pattern="a")], "pattern"),
        (Annotated[dict[str, int], msgspec.Meta(pattern="a")], "pattern"),
        (tuple[int, list[IPv4Address]], "IPv4Address is neither a model"),
    ],
)
def test_hint_rejected_by_msgspec_names_the_attribute(hint, why):
    """When a class has a type hint that msgspec does not support, such as a `pattern` constraint on a list, creating a
    decoder for the class should raise a TypeError that names the attribute.
    """
    with pytest.raises(TypeError, match=rf"Thing\.it cannot be read from JSON: .*{why}"):
        Reader(holder(hint), THINGS)


# ---------------------------------------------------------------------- type variables and aliases


def test_unbound_type_variable_uses_its_default_or_bound():
    """When a field's type is a TypeVar and no type argument is given, the value should be validated against the
    TypeVar's default, bound or constraints, such as `bound=int`.
    """
    for variable in (TypeVar("D", default=int), TypeVar("B", bound=int), TypeVar("C", int, bool)):
        assert read(holder(variable), {"it": 1}).it == 1
        assert named(holder(variable), {"it": "a"}) == [("it", '"a"')]
    assert read(holder(T), {"it": "a"}).it == "a"


def test_type_argument_is_enforced_in_a_nested_generic_class():
    """When a generic class passes its type parameter T to a nested generic class, decoding with T set to `int` should
    reject a string in the nested class.
    """

    @attrs.frozen
    class Outer(Generic[T]):
        nested: Box[list[T]]
        bare: Box[Box]

    value = {"nested": {"it": ["a"]}, "bare": {"it": {"it": "a"}}}
    assert named(Outer[int], value) == [("nested.it[0]", '"a"')]


def test_unhashable_or_infinitely_expanding_alias_is_rejected():
    """When a type alias gives a field an impossible type, such as a set of lists or an infinitely expanding generic,
    creating a decoder for the class should raise a TypeError that explains why.
    """
    with pytest.raises(TypeError, match="must be hashable"):
        Reader(holder(set[alias("Items", list[int])]), THINGS)
    assert read(holder(set[alias("Item", int)]), {"it": [1]}).it == {1}
    with pytest.raises(TypeError, match="Deep must use the same type arguments at each level"):
        Reader(holder(alias("Deep", list["Deep[list[T]]"], T)[int]), THINGS)  # noqa: F821


def test_recursive_alias_keeps_null_only_if_it_allows_none():
    """When a field has the type `Tree = dict[str, Tree] | None`, a null map entry should be read as None. Without `|
    None` in the alias, the entry should be dropped.
    """
    nullable = alias("Tree", typing.Optional[dict[str, "Tree"]])  # noqa: F821, UP045
    assert read(holder(nullable), {"it": {"a": None}}).it == {"a": None}
    assert read(holder(alias("Strict", dict[str, "Strict"])), {"it": {"a": None}}).it == {}  # noqa: F821


# ---------------------------------------------------------------------- unions of classes


def pet(tag: Any, **more: Any) -> type:
    return make("attrs", **more, type=(tag, REQUIRED))


def test_tag_selects_the_class():
    """When the classes of a union differ in a Literal field (`type: cat` or `type: dog`), that field should decide the
    class, and an unknown value should be reported once, with the valid values.
    """
    cat = pet(Literal["cat"], version=(Literal[1], 1), only_here=(Literal["a"], "a"), lives=(int, REQUIRED))
    dog = pet(Literal["dog"], version=(Literal[1], 1))
    (problem,) = problems(holder(cat | dog | int), {"it": {"type": "cow"}})
    assert (problem.path_text, problem.expected) == ("it.type", "one of cat, dog")
    assert named(holder(cat | dog), {"it": {"type": "cat"}}) == [("it.lives", "")]


def test_ambiguous_union_is_decoded_as_the_first_matching_class():
    """When a field is typed as a union of two classes and its JSON value, such as `{"type": "b"}`, fits both, the
    decoder should choose the first class.
    """
    first, second = pet(Literal["a", "b"]), pet(Literal["b"])
    assert read(holder(first | second), {"it": {"type": "b"}}).it == first(type="b")
    assert read(holder(second | dict[str, str]), {"it": {"type": "c"}}).it == {"type": "c"}


@each_library
def test_tag_does_not_select_the_class_beside_a_pydantic_model(library):
    """When an object lacks the tag of a union, it should be invalid. If one of the classes is a pydantic model, the
    first class that accepts the object should be used instead.
    """
    mine = make("attrs", "Mine", type=(Literal["mine"], "mine"))
    union = holder(mine | make(library, "Other", type=(Literal["other"], "other")))
    if library == "pydantic":
        assert read(union, {"it": {}}).it == mine()
    else:
        assert named(union, {"it": {}}) == [("it.type", "")]


def test_union_with_one_class_needs_no_discriminator_in_the_json():
    """When a field is `Cat | int` and Cat has `type: Literal["cat"] = "cat"`, an object without `type` should be read
    as a Cat, because the union has no other class.
    """
    cat = make("attrs", type=(Literal["cat"], "cat"))
    assert read(holder(cat | int), {"it": {}}).it == cat()


# ---------------------------------------------------------------------- attrs converters


@pytest.mark.parametrize(
    ("hint", "converter", "value", "expected"),
    [
        (IPv4Address, IPv4Address, "10.0.0.1", IPv4Address("10.0.0.1")),
        (bytes, base64.b64decode, "YWJjZA==", b"abcd"),
        (list[bytes], lambda all_: [*map(base64.b64decode, all_)], ["YWJjZA=="], [b"abcd"]),
        (
            dict[str, bytes],
            lambda it: {k: base64.b64decode(v) for k, v in it.items()},
            {"a": "YWJjZA=="},
            {"a": b"abcd"},
        ),
        (dict[str, bytes], lambda it: it, {"a": "YWJjZA=="}, {"a": b"abcd"}),
        (Duration, lambda it: str(it).encode(), "60s", b"1m0s"),
        (int, int, "5", 5),
        (int, round, 5.0, 5),
        (Literal["a"], lambda it: it.lower(), "A", "a"),
        (list[str], lambda it: [it] if isinstance(it, str) else it, "a", ["a"]),
        (list[str], lambda it: it.split(","), "a,b", ["a", "b"]),
        (dict[str, str], lambda it: {k: str(v) for k, v in it.items()}, {"a": 1}, {"a": "1"}),
        (tuple[Duration, ...], tuple, ["1s"], (timedelta(seconds=1),)),
        (tuple[int, ...], lambda it: (*it,), None, ()),
        (Any, lambda it: [it], None, [None]),
        (IPv4Address | None, lambda it: it and IPv4Address(it), None, None),
    ],
)
def test_unannotated_converter_gets_the_form_it_accepts(hint, converter, value, expected):
    """When an attrs field has a converter without type hints, decoding should work whether the converter expects raw
    JSON or the field's declared type. For example, `b64decode` on a bytes field gets the base64 string.
    """
    assert read(converted(hint, converter), {"it": value}).it == expected


@pytest.mark.parametrize(
    ("hint", "converter", "value"),
    [
        (int, lambda it: it, "5"),
        (dict[str, int], lambda it: {**it}, {"a": "5"}),
        (dict[str, int], dict, [["a", 5]]),
        (int, lambda it: it + 1, None),
        (IPv4Address, IPv4Address, "a"),
    ],
)
def test_converter_does_not_hide_an_invalid_value(hint, converter, value):
    """When an attrs converter returns an invalid value unchanged (such as "5" for an int), or cannot convert the value,
    the field should be reported as invalid.
    """
    (problem,) = problems(converted(hint, converter), {"it": value})
    assert problem.path[0] == "it"


def test_converter_with_extra_arguments_gets_validated_values():
    """When an int field has an `attrs.Converter` with `takes_self` or `takes_field`, the value should be validated
    before conversion, so that "5" is rejected even if the converter could parse it.
    """
    assert read(converted(int, attrs.Converter(lambda it, _: it + 1, takes_self=True)), {"it": 1}).it == 2
    (problem,) = problems(converted(int, attrs.Converter(lambda it, _: int(it), takes_field=True)), {"it": "5"})
    assert problem.path[0] == "it"


def test_takes_self_converter_always_gets_the_instance():
    """When JSON is decoded into a class with an `attrs.Converter(takes_self=True)`, every call to the converter should
    pass both the value and the instance.
    """
    calls = []
    model = converted(int, attrs.Converter(lambda *arguments: calls.append(len(arguments)), takes_self=True))
    read(model, {"it": 1})
    assert calls == [2, 2]


def test_bytes_converter_gets_the_string_if_it_accepts_one():
    """When the attrs converter of a bytes field accepts `str | bytes`, it should receive the base64 string from the
    JSON. A converter that accepts only `bytes` should receive the decoded bytes.
    """

    def decode(data: str | bytes) -> bytes:
        return base64.b64decode(data)

    def length(data: str | bytes | int) -> int:
        return data if isinstance(data, int) else len(data)

    def strip(data: bytes) -> bytes:
        return data.strip()

    assert read(converted(bytes, decode), {"it": "YWJjZA=="}).it == b"abcd"
    assert read(converted(bytes, strip), {"it": "YSA="}).it == b"a"
    assert read(converted(int, length), {"it": 5}).it == 5


def test_attrs_type_argument_replaces_an_annotation():
    """When an attrs attribute has `type=int` instead of an annotation, it should be validated as an int. An attribute
    with neither should accept any value.
    """
    model = attrs.make_class("Spec", {"size": attr.ib(type=int), "free": attrs.field()})
    assert named(model, {"size": "1", "free": "1"}) == [("size", '"1"')]


def test_only_dataclass_fields_without_a_default_are_required():
    """When a pydantic dataclass is decoded, a field declared as `pydantic.Field(ge=0)` should be required. Fields with
    a default, a `default_factory` or `init=False` should not.
    """
    pydantic = pytest.importorskip("pydantic")

    @pydantic.dataclasses.dataclass(kw_only=True)
    class Spec:
        computed: int = dataclasses.field(init=False, default=1)
        zones: list[str] = dataclasses.field(default_factory=list)
        max_size: int = pydantic.Field(ge=0)
        min_size: int = pydantic.Field(0, ge=0)

    assert named(Spec, {"computed": "ignored"}) == [("maxSize", "")]


# ---------------------------------------------------------------------- keys


def test_non_null_spelling_wins_over_a_null_one():
    """When an object with both `nodeName: null` and `node_name: a` is decoded into an attrs class, the class's
    `node_name` attribute should get the non-null value.
    """
    model = make("attrs", node_name=(str, "default"))
    assert read(model, {"nodeName": None, "node_name": "a"}).node_name == "a"
    assert read(model, {"nodeName": None, "node_name": None}).node_name == "default"


def test_ambiguous_key_does_not_break_later_reads():
    """When one object has a JSON field name that could match either of two Python attributes, the decoder should still
    decode a later object with an unambiguous name correctly.
    """
    reader = Reader(make("attrs", pod_ip=(str, ""), podip=(str, "")), THINGS)
    reader.read(thing({"podIP": "a"}))
    assert reader.read(thing({"podIp": "b"})).pod_ip == "b"


def test_missing_kind_is_not_added_to_client_classes_or_pydantic_extras():
    """When a LIST item has no `kind`, the decoder should leave `kind` as None in a generated Kubernetes client class,
    and should not add it to a pydantic model as an extra field.
    """
    pydantic = pytest.importorskip("pydantic")
    pods = Resource.parse("pods.v1")
    keeping = pydantic.create_model("Keeping", __config__={"extra": "allow"})
    assert Reader(keeping, pods).read(thing({"spec": 1})).model_extra == {"spec": 1}
    assert Reader(Generated, pods).read(thing({"spec": None})).kind is None


class Generated:
    """Looks like a class of a Kubernetes client, with each notation that those use."""

    openapi_types: typing.ClassVar = {"kind": "Optional[str]", "sizes": "dict(str, int)", "parts": "List[Generated]"}
    attribute_map: typing.ClassVar = {"kind": "kind", "sizes": "sizes", "parts": "parts"}

    def __init__(self, kind=None, sizes=None, parts=None, local_vars_configuration=None) -> None:
        self.kind, self.sizes, self.parts = kind, sizes, parts


def test_openapi_type_strings_are_enforced(monkeypatch):
    """When an object is decoded into a generated Kubernetes client class, its fields should be validated against the
    class's `openapi_types`. If `openapi_types` refers to a class that does not exist, a TypeError should name that
    class.
    """
    value = {"kind": 1, "sizes": {"a": "1"}, "parts": [{"kind": "a", "Kind": 1, "sizes": []}]}
    assert [path for path, _ in named(Generated, value)] == ["kind", "sizes.a", "parts[0].sizes"]
    monkeypatch.setitem(sys.modules, "client", types.ModuleType("client"))
    broken = type("Broken", (Generated,), {"openapi_types": {"kind": "Gone"}, "__module__": "client"})
    with pytest.raises(TypeError, match=r"Broken\.kind cannot be resolved: client has no Gone"):
        Reader(broken, THINGS)


@pytest.mark.parametrize("hint", [dict[str, int], list[int]])
def test_numeric_constraint_on_a_collection_is_rejected(hint):
    """When a class puts a numeric constraint such as `gt=0` on a list or dict field, creating its decoder should raise
    a TypeError that says to constrain the items instead.
    """
    with pytest.raises(TypeError, match=r"does not apply to a (dict|list) .*`gt`.* move it to the type") as caught:
        Reader(holder(Annotated[hint, msgspec.Meta(gt=0)]), THINGS)
    assert "Raw" not in str(caught.value)


@each_library
def test_metadata_only_model_gets_the_real_kind(library):
    """When a metadata-only response is decoded into a typed class, the `kind` attribute should hold the resource's real
    kind instead of "PartialObjectMetadata".
    """
    model = make(library, kind=(str, REQUIRED), metadata=(Metadata, REQUIRED), spec=(dict | None, None))
    partial = KubeObject(b'{"kind":"PartialObjectMetadata","metadata":{}}', "a", "shop")
    assert Reader(model, THINGS, metadata_only=True).read(partial).kind == "Thing"
    with pytest.raises(ValueError, match="Thing requires the field 'it', but with metadata_only=True"):
        Reader(holder(Quantity, library), THINGS, metadata_only=True)


# ---------------------------------------------------------------------- combinations of hints


def test_dataclass_with_attribute_map_is_read_as_a_dataclass():
    """When a dataclass happens to define `attribute_map`, as Kubernetes client classes such as V1Pod do, decoding
    should treat it as a dataclass and not as a client class.
    """
    model = holder(int, "dataclass")
    model.attribute_map = {}
    assert read(model, {"it": 1}).it == 1


def test_none_inside_a_type_alias_makes_a_union_field_optional():
    """When a field has the type `MaybeCat | Dog`, and `MaybeCat` is an alias for `Cat | None`, the decoder should
    accept an object without that field and set the field to None.
    """
    maybe = alias("Maybe", pet(Literal["cat"]) | None)
    assert read(holder(maybe | pet(Literal["dog"])), {}).it is None
    assert problems(holder(maybe | pet(Literal["dog"])), {"it": {"type": "cow"}})[0].expected == "one of cat, dog"
    assert read(holder(dict[typing.NewType("Name", str) | None, int]), {"it": {"a": 1}}).it == {"a": 1}
    assert named(holder(int | str), {}) == [("it", "")]


def test_new_type_is_read_as_its_base_type():
    """When a NewType wraps timedelta, a value such as "1m" should be parsed as it is for a plain timedelta."""
    assert read(holder(typing.NewType("Timeout", timedelta)), {"it": "1m"}).it == timedelta(minutes=1)


def test_self_in_a_generic_class_keeps_its_type_arguments():
    """When the model is a generic `Link[int]` that has `next: Self`, `next` should be validated as a `Link[int]` too."""

    @attrs.frozen
    class Link(Generic[T]):
        it: T
        next: typing.Self | None = None

    assert named(Link[int], {"it": 1, "next": {"it": "a"}}) == [("next.it", '"a"')]


@attrs.frozen
class Branch:
    children: list[Branch | Twig]
    type: Literal["branch"]


@attrs.frozen
class Twig:
    type: Literal["twig"]


def test_recursive_union_reports_its_valid_discriminator_values():
    """When a model class contains a discriminated union that includes the class itself, decoding should reject an
    unknown discriminator value with an error that lists the valid values.
    """
    (problem,) = problems(Branch, {"type": "branch", "children": [{"type": "cow"}]})
    assert problem.expected == "one of branch, twig"


def test_missing_field_with_a_converter_is_reported():
    """When an object lacks a required int field that has an attrs converter, decoding should fail with an error that
    says "required and missing" and asks for an integer.
    """
    (problem,) = problems(converted(int, round), {})
    assert (problem.reason, problem.expected) == ("required and missing", "an integer")


def test_unhashable_annotation_is_supported():
    """When a type hint is unhashable, such as `list[Annotated[int, {"unit": "GiB"}]]`, the field should still be
    decoded.
    """
    model = make("attrs", sizes=(list[Annotated[int, {"unit": "GiB"}]], REQUIRED))
    assert read(model, {"sizes": [1]}).sizes == [1]


@each_library
@pytest.mark.parametrize("container", [frozendict, collections.OrderedDict])
def test_other_maps_follow_the_rules_of_a_dict(library, container):
    """When a map is a `frozendict` or an `OrderedDict`, it should treat nulls, numbers and times as a dict does."""
    model = make(library, sizes=(container[str, int], REQUIRED), times=(container[str, datetime] | None, None))
    sizes = read(model, {"sizes": {"a": 1, "b": None}}).sizes
    assert (type(sizes), sizes) == (container, {"a": 1})
    assert read(model, {"sizes": None}).sizes == {}
    assert named(model, {"sizes": {"a": "5"}}) == [("sizes.a", '"5"')]
    assert [path for path, _ in named(model, {"sizes": {}, "times": {"a": "2030-01-02T00:00:00"}})] == ["times.a"]


def test_frozendict_holds_classes_and_durations():
    """When a `frozendict` has classes or durations in it, it should read them by Go's rules."""
    found = read(holder(frozendict[Duration, Box[timedelta]]), {"it": {"1s": {"it": "10m"}}}).it
    assert (type(found), found) == (frozendict, {timedelta(seconds=1): Box(timedelta(minutes=10))})


def test_generic_named_tuple_is_read():
    """When a `NamedTuple` has a type argument, it should read its items as that type."""

    class Range[T](NamedTuple):
        low: T
        high: T

    assert read(holder(Range[int]), {"it": [1, 2]}).it == Range(1, 2)
    assert named(holder(Range[int]), {"it": [1, "2"]}) == [("it", "[...]")]
