"""Which objects a model accepts, and how it reports invalid fields."""

from __future__ import annotations  # as in the modules of many users

import dataclasses
import enum
import importlib
import json
import logging
import typing
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NewType, NotRequired, TypedDict, TypeVar

import attrs
import msgspec
import pytest

from eviction import PodRef
from informer import Duration, KubeObject, Metadata, Quantity, Resource, Shard
from informer._core.invalid.problems import MAX_PROBLEMS
from informer._models.read.reader import Reader, UnfitError
from tests.clients import CLIENTS
from tests.models.reading import REQUIRED, THINGS, each_library, make, named, problems, read, thing

S = TypeVar("S")
Name = NewType("Name", str)
Json: typing.TypeAlias = Mapping[str, "Json"] | list["Json"] | str | int | None  # noqa: UP040 - users still write this form
Circle = typing.Union[int, "Circle"]
POD = (Path(__file__).parents[2] / "bench/pod.json").read_bytes()
own_naming = pytest.mark.parametrize("library", ["msgspec", "pydantic"])
our_naming = pytest.mark.parametrize("library", ["attrs", "dataclass"])


class Mode(enum.Enum):
    REPLACE = "Replace"
    IN_PLACE = "InPlace"


@attrs.frozen
class Tree:
    leaf_name: str = ""
    children: list[Tree] = attrs.Factory(list)
    by_name: dict[str, Tree] = attrs.Factory(dict)


@dataclasses.dataclass
class Cat:
    type: Literal["cat"]
    lives: int = 9


@dataclasses.dataclass
class Dog:
    type: Literal["dog", "puppy"]
    good_boy: bool = True


@attrs.frozen
class Wrapper(Generic[S]):  # noqa: UP046 - users still write this form
    spec: S
    others: Sequence[S] = ()


@attrs.frozen
class Cats(Wrapper[Cat]):
    pass


class Loose(TypedDict):
    cat: Cat
    size: NotRequired[int]


class Opaque:
    pass


def warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno == logging.WARNING]


# ---------------------------------------------------------------------- what a model can be


@each_library
def test_common_field_types_are_read(library: str) -> None:
    """When a model class declares unions, enums, durations, quantities, timestamps and metadata, decoding an object
    should convert each field to its declared Python type.
    """
    spec = make(
        library,
        "Spec",
        max_surge=(int | str, 0),
        mode=(Mode, REQUIRED),
        drain=(Duration | Literal["Never"], "Never"),
        limits=(dict[str, Quantity], REQUIRED),
        since=(datetime | None, None),
        zones=(tuple[Name, ...], ()),
    )
    model = make(library, metadata=(Metadata, REQUIRED), spec=(spec, REQUIRED), others=(list[spec], REQUIRED))
    given = {"maxSurge": "5%", "mode": "InPlace", "drain": "1h30m", "limits": {"a/gpu": 2, "memory": "1Gi"}}
    metadata = {"name": "a", "namespace": "shop", "resourceVersion": "7", "labels": {"a": "b"}, "managedFields": []}
    other = {"mode": "Replace", "limits": {}, "drain": "Never", "since": "2030-01-31T12:00:00Z", "zones": ["a"]}
    found = read(model, {"metadata": metadata, "spec": given, "others": [other]})
    assert found.metadata == Metadata(name="a", namespace="shop", resource_version="7", labels={"a": "b"})
    assert found.metadata.key == "shop/a"
    assert (found.spec.max_surge, found.spec.mode, found.spec.drain) == ("5%", Mode.IN_PLACE, timedelta(minutes=90))
    assert {name: repr(value) for name, value in found.spec.limits.items()} == {
        "a/gpu": "Quantity('2')",
        "memory": "Quantity('1Gi')",
    }
    (second,) = found.others
    assert (second.drain, second.since, second.zones) == ("Never", datetime(2030, 1, 31, 12, tzinfo=UTC), ("a",))


def test_recursive_class_is_validated_at_any_depth() -> None:
    """When JSON is decoded into a recursive class such as a tree, nested nodes should become instances too, and a
    deeply nested invalid value should be reported with its full path.
    """
    value = {"children": [{"byName": {"x": {"leafName": "deep", "children": None}}}]}
    assert read(Tree, value) == Tree(children=[Tree(by_name={"x": Tree("deep")})])
    assert named(Tree, {"children": [{}, {"byName": {"x": {"leafName": 5}}}]}) == [
        ("children[1].byName.x.leafName", "5")
    ]


def test_classes_of_different_libraries_can_be_nested() -> None:
    """When JSON is decoded into a dataclass whose fields are msgspec, pydantic, attrs and Kubernetes client classes,
    each nested object should be decoded into its declared class.
    """
    from kubernetes_asyncio.client import V1Toleration

    inner = {library: (make(library, node_name=(str, "")), REQUIRED) for library in ("msgspec", "pydantic", "attrs")}
    model = make("dataclass", toleration=(V1Toleration, REQUIRED), **inner)
    value = {"toleration": {"tolerationSeconds": 5}} | {library: {"nodeName": library} for library in inner}
    found = read(model, value)
    assert [getattr(found, library).node_name for library in inner] == [*inner]
    assert found.toleration == V1Toleration(toleration_seconds=5)
    assert named(model, value | {"pydantic": {"nodeName": 5}}) == [("pydantic.nodeName", "5")]


def test_typed_dict_is_validated_per_key() -> None:
    """When a model class has a TypedDict field, decoding should report a separate error for each missing required key
    and each value of the wrong type.
    """
    model = make("attrs", it=(Loose, REQUIRED))
    assert read(model, {"it": {"cat": {"type": "cat"}}}).it == {"cat": Cat("cat")}
    assert named(model, {"it": {"size": "1"}}) == [("it.cat", ""), ("it.size", '"1"')]
    assert named(model, {"it": {}}) == [("it.cat", "")]


def test_large_integer_stays_exact_in_a_float_or_int_union() -> None:
    """When a large JSON integer is decoded into a `float | int` attribute, it should stay an exact int instead of being
    rounded to a float.
    """
    assert repr(read(make("attrs", it=(float | int, 0)), {"it": 2**60 + 1}).it) == f"{2**60 + 1}"
    (problem,) = problems(make("attrs", it=(Duration | Literal["Never"], "Never")), {"it": "1"})
    assert str(problem) == 'it is "1": not a duration: missing unit (expected: a duration such as 10m or Never)'


def test_type_arguments_are_enforced() -> None:
    """When JSON is decoded into a generic class such as `Wrapper[int]`, fields annotated with the type variable should
    be decoded and validated as the given type, here int.
    """
    value = {"spec": {"type": "cat"}, "others": [{"type": "cat", "lives": 1}]}
    assert read(Cats, value) == Cats(Cat("cat"), [Cat("cat", 1)])
    assert read(Wrapper[Cat], value).spec == Cat("cat")
    assert named(Wrapper[int], {"spec": "5"}) == [("spec", '"5"')]


def test_tagged_union_selects_the_class() -> None:
    """When a discriminator field such as `type: cat` distinguishes the classes of a union, `Reader` should choose the
    class by that field and report only that class's errors.
    """
    model = make("attrs", pet=(Cat | Dog | str | None, None))
    assert read(model, {"pet": {"type": "puppy", "goodBoy": False}}).pet == Dog("puppy", good_boy=False)
    assert read(model, {"pet": "fish"}).pet == "fish"
    assert named(model, {"pet": {"type": "cat", "lives": "9"}}) == [("pet.lives", '"9"')]
    assert named(model, {"pet": {"type": "cow"}}) == [("pet.type", '"cow"')]
    assert named(model, {"pet": {}}) == [("pet.type", "")]
    one, other = (msgspec.defstruct(name, [("size", int)], tag=True) for name in ("One", "Other"))
    assert read(make("msgspec", it=(one | other, REQUIRED)), {"it": {"type": "Other", "size": 1}}).it == other(1)


def test_recursive_union_is_decoded_if_its_discriminator_is_declared_last() -> None:
    """When a class `A` has a field of type `list[A | B]`, the decoder should choose the right class for each item, even
    if `A` declares its discriminator field after that list.
    """

    @attrs.frozen
    class Litter:
        pets: list[Litter | Cat]
        type: Literal["litter"]

    value = {"type": "litter", "pets": [{"type": "cat"}, {"type": "litter", "pets": []}]}
    assert read(Litter, value).pets == [Cat("cat"), Litter([], "litter")]


def test_time_converter_gets_the_form_it_accepts() -> None:
    """When a datetime or timedelta field has an attrs converter without type hints, the converter should get either the
    raw JSON value or the parsed time, whichever it can handle. For example, `datetime.fromisoformat` gets the string.
    """

    @attrs.frozen
    class Times:
        start: datetime = attrs.field(converter=datetime.fromisoformat)
        end: datetime = attrs.field(converter=lambda time: time.astimezone(UTC))
        wait: timedelta | None = attrs.field(converter=attrs.converters.optional(lambda n: timedelta(seconds=n)))

    value = {"start": "2030-01-02T00:00:00Z", "end": "2030-01-02T01:00:00+01:00"}
    found = read(Times, value | {"wait": 60})
    assert (found.start, found.end.hour, found.wait) == (datetime(2030, 1, 2, tzinfo=UTC), 0, timedelta(minutes=1))
    assert read(Times, value).wait is None
    assert named(Times, value | {"start": "soon"}) == [("start", '"soon"')]


def test_msgspec_constraints_and_defaults_are_honoured() -> None:
    """When the informer decodes an object into a `msgspec.Struct`, it should handle `Meta` constraints,
    `default_factory`, `UNSET` and `Raw` as msgspec does.
    """

    class Fancy(msgspec.Struct):
        size: Annotated[int, msgspec.Meta(ge=1)] = 1
        cats: Annotated[list[Cat], msgspec.Meta(max_length=1)] = msgspec.field(default_factory=list)
        maybe: int | msgspec.UnsetType = msgspec.UNSET
        later: msgspec.Raw = msgspec.Raw(b"0")

    assert read(Fancy, {"later": [1]}) == Fancy(later=msgspec.Raw(b"[1]"))
    assert [path for path, _ in named(Fancy, {"size": 0, "cats": [{"type": "cat"}] * 2})] == ["size", "cats"]


def test_private_computed_and_converted_attributes_are_supported() -> None:
    """When an attrs class has a private attribute, an `init=False` attribute and converters, decoding JSON into it
    should give the same instance as calling its constructor directly.
    """

    def words(text: str) -> list[str]:
        return text.split()

    @attrs.define
    class Fancy:
        _secret_name: str
        zones: list[str] = attrs.field(converter=words)
        cats: tuple[Cat, ...] = attrs.field(converter=tuple)
        computed: Opaque | None = attrs.field(init=False, default=None)

    value = {"secretName": "s", "zones": "a b", "cats": [{"type": "cat"}]}
    assert read(Fancy, value) == Fancy("s", "a b", [Cat("cat")])


@pytest.mark.parametrize(
    ("hint", "why"),
    [
        (Opaque, "Opaque is neither a model"),
        (list[dict[str, Opaque | None]], "Opaque is neither a model"),
        (Callable[[], int], "Callable is neither a model"),
        ("Nowhere", "name 'Nowhere' is not defined"),
        (tuple[Cat, int], "Cat cannot be used inside a tuple"),
        (dict[Cat, int], "Cat cannot be used inside"),
        (set[list[int]], "must be hashable"),
        (frozenset[Cat], "must be hashable"),
    ],
)
def test_unsupported_attribute_type_is_rejected(hint: Any, why: str) -> None:
    """When a model class has an attribute of an unsupported type, such as a Callable, building a decoder for the class
    should raise a TypeError that names the attribute.
    """
    model = make("attrs", spec=(make("dataclass", "Spec", odd_one=(hint, None)), REQUIRED))
    with pytest.raises(TypeError, match=rf"Spec\.odd_one .*{why}"):
        Reader(model, THINGS)


def test_unusable_model_is_rejected() -> None:
    """When `Reader` gets a model that it cannot decode into, such as a function or a dataclass with a required InitVar,
    it should raise a TypeError that says why.
    """

    @dataclasses.dataclass
    class NeedsMore:
        database: dataclasses.InitVar[str]

    for model, why in [
        (dict, "model must be an attrs class"),
        (json.loads, "to use a function, pass it as decode="),
        (Cat("cat"), "not a Cat"),
        (NeedsMore, "NeedsMore cannot be used as a model.*database"),
        (make("attrs", a_b=(int, 0), aB=(int, 0)), r"Thing\.aB .* the JSON key 'aB'"),
        (make("pydantic", odd_one=("Nowhere", None)), r"Thing\.odd_one cannot be resolved"),
    ]:
        with pytest.raises(TypeError, match=why):
            Reader(model, THINGS)


@each_library
def test_list_items_get_kind_and_api_version(library: str) -> None:
    """When a model class declares `kind` and `api_version` but a LIST item omits them, decoding should fill them in
    from the listed resource, such as "Job" and "batch/v1".
    """
    reader = Reader(make(library, kind=(str, REQUIRED), api_version=(str, REQUIRED)), Resource.parse("jobs.v1.batch"))
    found = reader.read(thing({"metadata": {}}))
    assert (found.kind, found.api_version) == ("Job", "batch/v1")
    assert reader.read(thing({"kind": "PartialObjectMetadata"})).kind == "PartialObjectMetadata"


# ---------------------------------------------------------------------- problems


@each_library
def test_every_invalid_field_is_reported(library: str) -> None:
    """When an object has several fields that do not fit its model class, the decoding error should list each field with
    its JSON path, value and expected JSON type.
    """
    spec = make(library, drain_timeout=(Duration, REQUIRED), max_pods=(dict[str, int], REQUIRED), name=(str, REQUIRED))
    value = {"spec": {"drainTimeout": "1", "maxPods": {"a": 1, "b/c": "2", "d": "3"}}}
    found = problems(make(library, spec=(spec, REQUIRED)), value)
    assert [(one.path_text, one.value, one.expected_types) for one in found] == [
        ("spec.drainTimeout", '"1"', ("string",)),
        ('spec.maxPods["b/c"]', '"2"', ("integer",)),
        ("spec.maxPods.d", '"3"', ("integer",)),
        ("spec.name", "", ("string",)),
    ]
    assert "not a duration: missing unit" in found[0].reason


@each_library
def test_only_the_first_hundred_invalid_items_are_reported(library: str) -> None:
    """When a list in an object has 5,000 invalid items, the decoding error should report only 101 of them."""
    assert len(problems(make(library, it=(list[int], REQUIRED)), {"it": ["a"] * 5000})) == 101


def test_attrs_validator_error_names_the_field() -> None:
    """When a field's attrs validator or converter raises during decoding, the resulting error should give that field's
    JSON path and value.
    """

    @attrs.frozen
    class Spec:
        min_size: int = attrs.field(validator=attrs.validators.ge(0))
        max_size: int = attrs.field()
        mode: str = attrs.field(default="Replace", converter=Mode)

        @max_size.validator
        def _in_order(self, _attribute: object, value: int) -> None:
            if value < self.min_size:
                raise ValueError("less than minSize")

    model = make("attrs", spec=(Spec, REQUIRED))
    (problem,) = problems(model, {"spec": {"minSize": -1, "maxSize": 1}})
    assert str(problem) == "spec.minSize is -1: 'min_size' must be >= 0: -1 (expected: at least 0)"
    assert named(model, {"spec": {"minSize": 2, "maxSize": 1}}) == [("spec.maxSize", "1")]
    assert named(model, {"spec": {"minSize": 0, "maxSize": 1, "mode": "x"}}) == [("spec.mode", '"x"')]


@pytest.mark.parametrize("decorate", [dataclasses.dataclass, None], ids=["dataclass", "msgspec"])
def test_post_init_error_names_the_field_or_its_parent(decorate: Any) -> None:
    """When a spec is decoded into a class whose `__post_init__` rejects one field's value, the error should name that
    field. If only a combination is invalid, such as a minimum above a maximum, the error should name the whole spec.
    """

    class Spec(*(() if decorate else (msgspec.Struct,))):
        low: int = 0
        high: int = 9

        def __post_init__(self) -> None:
            if not 0 <= self.low <= self.high:
                raise ValueError("out of order")

    model = make("attrs", spec=(decorate(Spec) if decorate else Spec, REQUIRED))
    assert named(model, {"spec": {"low": -1, "high": 5}}) == [("spec.low", "-1")]
    assert named(model, {"spec": {"low": 6, "high": 5}}) == [("spec", "{...}")]


def test_pydantic_validators_get_the_json_values() -> None:
    """When a pydantic model has "before" validators, the decoder should pass them the original JSON values, so that a
    validator can turn "5x" into 5 for an int field.
    """
    pydantic = pytest.importorskip("pydantic")

    class Spec(pydantic.BaseModel):
        since: datetime
        size: Annotated[int, pydantic.BeforeValidator(lambda text: int(text.removesuffix("x")))]
        count: int = pydantic.Field(0, ge=0)

        @pydantic.model_validator(mode="before")
        @classmethod
        def _renamed(cls, value: Any) -> Any:
            return {"size": value.get("oldSize"), **value}

    value = {"since": "2030-01-31T12:00:00Z", "oldSize": "5x"}
    assert read(Spec, value).size == 5
    assert named(Spec, value | {"count": -1}) == [("count", "-1")]
    assert named(Spec, value | {"count": "1"}) == [("count", '"1"')]


def test_error_path_omits_the_pydantic_branch_name() -> None:
    """When a field inside a pydantic discriminated union is invalid, the decoding error should give its real JSON path,
    without the union member's name that pydantic inserts.
    """
    pydantic = pytest.importorskip("pydantic")
    cat = make("pydantic", "Cat", type=(Literal["cat"], REQUIRED), lives=(int, 9))
    dog = make("pydantic", "Dog", type=(Literal["dog"], REQUIRED), name=(str, REQUIRED))
    model = make("pydantic", pet=(Annotated[cat | dog, pydantic.Field(discriminator="type")], REQUIRED))
    assert named(model, {"pet": {"type": "cat", "lives": "9"}}) == [("pet.lives", '"9"')]
    assert named(model, {"pet": {"type": "dog"}}) == [("pet.name", "")]


# ---------------------------------------------------------------------- spelling

SPELLINGS = {
    "node_name": "nodeName",
    "pod_ip": "podIP",
    "provider_id": "providerID",
    "client_id": "clientId",
    "pod_cidrs": "podCIDRs",
    "use_ipv6": "useIPv6",
    "open_api_v3_schema": "openAPIV3Schema",
    "port": "Port",
    "continue_": "continue",
    "snake_case": "snake_case",
    "hostPID": "hostPID",
}


@our_naming
def test_keys_match_regardless_of_case_and_underscores(library: str, caplog: pytest.LogCaptureFixture) -> None:
    """When a JSON field's name differs from a class attribute's only in case or underscores, as `podIP` does from
    `pod_ip`, the decoder should fill the attribute from that field.
    """
    reader = Reader(make(library, **dict.fromkeys(SPELLINGS, (str, ""))), THINGS)
    reader.read(thing({"unknown": 1}))
    for _ in range(2):
        for name, key in SPELLINGS.items():
            assert getattr(reader.read(thing({key: "it"})), name) == "it"
    assert reader.read(thing({"podIp": "other"})).pod_ip == "other"
    assert reader.read(thing({"podIP": "right", "PODIP": "other"})).pod_ip == "right"
    assert warnings(caplog) == []


def test_camel_case_key_wins_over_other_spellings() -> None:
    """When an object's JSON has both `nodeName` and `node_name`, the decoder should fill the Python attribute
    `node_name` from the camelCase `nodeName`.
    """
    reader = Reader(make("attrs", node_name=(str, "")), THINGS)
    for value in [{"nodeName": "it"}, {"node_name": "it"}, {"node_name": "stale", "nodeName": "it"}] * 2:
        assert reader.read(thing(value)).node_name == "it"


def test_many_unknown_fields_do_not_break_decoding_of_later_objects() -> None:
    """When one object has 500 fields that its Python class does not declare, the decoder should still decode the next
    object's `podIP` into the attribute `pod_ip`.
    """
    reader = Reader(make("attrs", pod_ip=(str, "")), THINGS)
    reader.read(thing({f'key{n}"' * (n % 2) + str(n): n for n in range(500)}))
    assert reader.read(thing({"new": 1, "podIP": "it"})).pod_ip == "it"


def test_explicit_key_is_the_only_one_read(caplog: pytest.LogCaptureFixture) -> None:
    """When the attribute `ref` has `metadata={"json": "$ref"}`, it should be read from `$ref` and not from `ref`."""

    @attrs.frozen
    class One:
        ref: str = attrs.field(default="", metadata={"json": "$ref"})

    @dataclasses.dataclass
    class Other:
        ref: str = dataclasses.field(default="", metadata={"json": 'a"b'})

    assert read(One, {"$ref": "it"}).ref == read(Other, {'a"b': "it"}).ref == "it"
    assert read(One, {"ref": "it"}).ref == ""
    assert warnings(caplog) == []


def test_dataclass_in_pydantic_rejects_a_differently_spelled_field() -> None:
    """When a dataclass nested in a pydantic model expects the JSON field `podIp` but an object has `podIP`, the decoder
    should report that field, and otherwise apply the rules for null and absent fields.
    """
    status = make(
        "dataclass", "Status", pod_ip=(str, ""), node_name=(str, ""), size=(int, 1), zone=(str | None, REQUIRED)
    )
    model = make("pydantic", pods=(list[status], REQUIRED))
    assert read(model, {"pods": [{"nodeName": "n", "size": None}]}).pods == [status(node_name="n", zone=None)]
    assert named(model, {"pods": [{"podIP": "lost"}]}) == [("pods[0].podIP", "")]


@dataclasses.dataclass
class Chain:
    next_link: Chain | list[Chain] | None = None


def test_recursive_dataclass_in_a_pydantic_model_is_decoded() -> None:
    """When a pydantic model contains a dataclass that refers to itself, like a linked list, the decoder should turn
    each nested JSON object into an instance of that dataclass.
    """
    model = make("pydantic", it=(Chain, REQUIRED))
    assert read(model, {"it": {"nextLink": [{"nextLink": {}}]}}).it == Chain([Chain(Chain())])


@own_naming
def test_msgspec_and_pydantic_read_timedelta_as_iso_8601(library: str, caplog: pytest.LogCaptureFixture) -> None:
    """When a msgspec or pydantic model has a timedelta field, the informer should parse it as ISO 8601 ("PT60S"), as
    those libraries do. Kubernetes uses Go durations such as "10m", so a warning should recommend `informer.Duration`.
    """
    reader = Reader(make(library, timeout=(timedelta | None, None)), THINGS)
    assert reader.read(thing({"timeout": "PT60S"})).timeout == timedelta(minutes=1)
    (text,) = warnings(caplog)
    assert text.startswith("Thing.timeout is a timedelta")
    assert "informer.Duration" in text


@our_naming
def test_timedelta_is_read_as_a_go_duration(library: str) -> None:
    """When JSON is decoded into an attrs class or dataclass with a timedelta attribute, the decoder should accept Go
    durations such as "10m", and reject other formats such as "1d" or "PT10M".
    """
    model = make(library, node_drain_timeout=(timedelta | None, None), other=(str | timedelta, ""))
    found = read(model, {"nodeDrainTimeout": "10m", "other": "1s"})
    assert (repr(found.node_drain_timeout), found.other) == ("Duration.parse('10m0s')", timedelta(seconds=1))
    for bad in ("1d", "1", 1, "PT10M"):
        assert named(model, {"nodeDrainTimeout": bad}) == [("nodeDrainTimeout", json.dumps(bad))]


# ---------------------------------------------------------------------- as in Go


@each_library
def test_null_field_is_decoded_as_if_it_were_omitted(library: str) -> None:
    """When JSON is decoded into a typed class, a null field should be treated as if it were omitted. Nulls inside
    untyped data, such as `dict[str, Any]`, should be kept.
    """
    model = make(
        library,
        size=(int, 3),
        limit=(int | None, 4),
        pointer=(int | None, REQUIRED),
        wait=(Duration, Duration(days=1)),
        anything=(Any, REQUIRED),
        metadata=(Metadata, REQUIRED),
        labels=(Mapping[str, str] | None, None),
        free=(dict[str, Any] | None, None),
    )
    value = {"size": None, "limit": None, "wait": None, "labels": {"a": None}, "free": {"a": None, "b": {"c": None}}}
    found = read(model, value | {"metadata": {"labels": None}})
    assert (found.anything, found.metadata) == (None, Metadata())
    assert (found.size, found.limit, found.pointer, found.wait, found.labels) == (3, 4, None, timedelta(1), {})
    assert found.free == value["free"]
    assert named(make(library, size=(int, REQUIRED)), {"size": None}) == [("size", "null")]


@each_library
@pytest.mark.parametrize(
    ("hint", "value"),
    [(int, "5"), (int, True), (int, 5.5), (float, "5"), (str, 5), (bool, "true"), (bool, 1), (datetime, 5)],
)
def test_wrong_json_type_is_not_coerced(library: str, hint: type, value: Any) -> None:
    """When a JSON field has the wrong type for its Python attribute, such as "5" for an int, decoding should fail and
    name the field instead of coercing the value.
    """
    assert named(make(library, it=(hint, REQUIRED)), {"it": value}) == [("it", json.dumps(value))]


def test_unknown_fields_never_invalidate_an_object() -> None:
    """When an object has a field unknown to its pydantic or msgspec class, the informer should decode the object even
    if the class forbids unknown fields. Otherwise a field added by a newer API would make objects invalid.
    """
    pydantic = pytest.importorskip("pydantic")
    strict = pydantic.create_model("Strict", __config__={"extra": "forbid"}, size=(int, 0))
    keeping = pydantic.create_model("Keeping", __config__={"extra": "allow"}, inner=(list[strict], ...))
    found = read(keeping, {"inner": [{"size": 1, "newer": 2}], "newer": 3})
    assert (found.inner[0].size, found.newer) == (1, 3)
    assert (
        read(msgspec.defstruct("Strict", [("size", int)], forbid_unknown_fields=True), {"size": 1, "new": 2}).size == 1
    )


@pytest.mark.long
@pytest.mark.parametrize("package", CLIENTS)
def test_generated_client_classes_work_as_models(package: str) -> None:
    """When the informer decodes objects into a generated client class such as V1Pod, it should reject values of the
    wrong type but tolerate missing required fields.
    """
    client = importlib.import_module(f"{package}.client")
    pod = Reader(client.V1Pod, Resource.parse("pods.v1")).read(KubeObject.parse(POD))
    assert isinstance(pod.spec.containers[0], client.V1Container)
    assert pod.status.pod_ip == json.loads(POD)["status"]["podIP"]
    if package == "kubernetes.aio":
        assert pod == client.V1Pod.from_json(POD)
    event = read(client.EventsV1Event, {"eventTime": None, "note": "hello", "regarding": {"apiVersion": "v1"}})
    assert (event.event_time, event.note, event.regarding.api_version) == (None, "hello", "v1")
    bad = {"spec": {"containers": [{"ports": [{"containerPort": "80"}]}]}}
    assert named(client.V1Pod, bad) == [("spec.containers[0].ports[0].containerPort", '"80"')]
    schema = read(client.V1JSONSchemaProps, {"not": {"$ref": "a", "properties": {"b": {"type": "string"}}}})
    assert schema.to_dict(serialize=True)["not"]["properties"]["b"]["type"] == "string"


@each_library
def test_null_list_or_map_is_empty(library: str) -> None:
    """When a typed class requires a list or dict and the JSON has null for it, the decoder should supply an empty one.
    Omitting the field altogether should still be an error.
    """
    model = make(library, endpoints=(list[Cat], REQUIRED), labels=(dict[str, str], REQUIRED))
    found = read(model, {"endpoints": None, "labels": None})
    assert (found.endpoints, found.labels) == ([], {})
    assert named(model, {"labels": {}}) == [("endpoints", "")]


# ---------------------------------------------------------------------- what a class asks for


def test_recursive_pydantic_model_accepts_python_field_names() -> None:
    """When JSON is decoded into a recursive pydantic model with `populate_by_name=True`, the decoder should accept a
    field's Python name, `next_node`, in place of its alias, `nextNode`.
    """
    pydantic = pytest.importorskip("pydantic")

    class Node(pydantic.BaseModel, populate_by_name=True):
        note: str | None
        children: list[Node] = []  # noqa: RUF012
        next_node: Node | None = pydantic.Field(None, alias="nextNode")

    found = read(Node, {"children": [{"children": None}], "next_node": {"note": "a"}})
    assert found == Node(note=None, children=[Node(note=None)], next_node=Node(note="a"))


def test_pydantic_coerces_only_where_requested() -> None:
    """When a pydantic int field has `strict=False` or is filled in by a validator, a string such as "5" should be
    converted. Other int fields of the model should still reject strings.
    """
    pydantic = pytest.importorskip("pydantic")

    class Spec(pydantic.BaseModel, extra="forbid"):
        host: str = ""
        port: int = 0
        size: int = pydantic.Field(0, strict=False)
        wait: timedelta = timedelta()
        count: int | Literal["auto"] = 0

        @pydantic.model_validator(mode="before")
        @classmethod
        def _split(cls, value: Any) -> Any:
            host, port = value.pop("address").split(":")
            return value | {"host": host, "port": port}

    value = {"address": "a:80", "size": "5", "wait": 600, "count": "auto", "newer": 1}
    assert read(Spec, value) == Spec.model_validate({key: one for key, one in value.items() if key != "newer"})
    assert named(Spec, value | {"count": "5"}) == [("count", '"5"')]
    assert named(Spec, value | {"wait": "1"}) == [("wait", '"1"')]


def test_tuple_converter_does_not_disable_validation() -> None:
    """When an attrs field of type `tuple[int, ...]` has a converter that only calls `tuple`, decoding should still
    reject wrongly typed values such as `[1, "2"]` and `"12"`.
    """

    @attrs.frozen
    class Spec:
        sizes: tuple[int, ...] | None = attrs.field(converter=attrs.converters.optional(tuple))
        data: bytes = attrs.field(converter=lambda data: data.strip(), default=b"")

    assert read(Spec, {"sizes": [1], "data": "YSA="}) == Spec([1], b"a")
    assert named(Spec, {"sizes": [1, "2"]}) == [("sizes[1]", '"2"')]
    assert named(Spec, {"sizes": "12"}) == [("sizes", '"12"')]


def test_converter_that_needs_a_dict_gets_one() -> None:
    """When a field of type Cat has the attrs converter `lambda d: Cat(**d)`, the converter should receive the JSON dict
    instead of an already decoded Cat.
    """

    @attrs.frozen
    class Spec:
        cat: Cat = attrs.field(converter=lambda members: Cat(**members))

    assert read(Spec, {"cat": {"type": "cat", "lives": 1}}).cat == Cat("cat", 1)


def test_pydantic_dataclass_without_aliases_matches_any_spelling() -> None:
    """When JSON is decoded into a pydantic dataclass without aliases, the JSON field `podIP` should fill the attribute
    `pod_ip`, as it does for a plain dataclass.
    """
    pydantic = pytest.importorskip("pydantic")

    @pydantic.dataclasses.dataclass
    class Status:
        pod_ip: str
        wait: timedelta

    model = pydantic.dataclasses.dataclass(type("Pod", (), {"__annotations__": {"status": Status | Cat}}))
    found = read(model, {"status": {"podIP": "1", "wait": "1m"}})
    assert found.status == Status("1", timedelta(minutes=1))


def test_strings_in_tuples_and_alias_paths_are_not_coerced() -> None:
    """When a pydantic model expects an int and the JSON has a string such as "3", decoding should fail, even if the int
    is inside a tuple or is looked up through an `AliasPath`.
    """
    pydantic = pytest.importorskip("pydantic")
    size = pydantic.Field(validation_alias=pydantic.AliasPath("spec", "size"))
    model = pydantic.create_model("Thing", pair=(tuple[int, str], ...), size=(int, size))
    assert read(model, {"pair": [1, "2"], "spec": {"size": 3, "other": "4"}}).size == 3
    assert named(model, {"pair": ["1", "2"], "spec": {"size": "3"}}) == [("pair[0]", '"1"'), ("spec.size", '"3"')]


def test_untagged_union_uses_the_first_matching_branch() -> None:
    """When a union has no discriminator field, `Reader` should use the first member that accepts the value, or else
    report the errors of the closest match.
    """
    git = make("attrs", url=(str, REQUIRED), depth=(int, 1))
    bucket = make("attrs", name=(str, REQUIRED), zone=(str, REQUIRED))
    model = make("attrs", it=(bucket | git | list[int] | list[git], REQUIRED))
    assert read(model, {"it": {"url": "u"}}).it == git(url="u")
    assert read(model, {"it": {"url": "u", "name": "n", "zone": "z"}}).it == bucket(name="n", zone="z")
    assert read(model, {"it": [{"url": "u"}]}).it == [git(url="u")]
    assert named(model, {"it": {"url": "u", "depth": "1"}}) == [("it.depth", '"1"')]


@attrs.frozen
class All:
    inner: All | Either | None
    every: bool


@attrs.frozen
class Either:
    inner: All | Either | None
    either: bool


def test_nested_unions_do_not_take_exponential_time() -> None:
    """When JSON is decoded into union types nested 40 levels deep, the decoder should return the right result without
    trying every combination of union members.
    """
    value, expected = None, None
    for _ in range(40):
        value, expected = {"inner": value, "either": True}, Either(expected, either=True)
    assert read(Either, value) == expected


@pytest.mark.parametrize("base", [object, msgspec.Struct])
def test_plain_recursive_alias_is_validated_at_any_depth(base: type) -> None:
    """When a model field uses a recursive alias such as `Json = list["Json"] | int`, decoding should accept valid
    values and report invalid ones at any depth.
    """

    def model(hint: Any) -> type:
        cls = type(base)("Thing", (base,), {"__annotations__": {"it": hint}, "__module__": __name__})
        return dataclasses.dataclass(cls) if base is object else cls

    value = {"a": [{"b": {"c": [1, None, "x"]}}]}
    assert read(model(Json), {"it": value}).it == value
    assert named(model(Json), {"it": [[[0.5]]]}) == [("it[0][0][0]", "0.5")]
    with pytest.raises(TypeError, match="Circle may refer to itself only inside a container"):
        Reader(model(Circle), THINGS)


def test_self_and_type_aliases_are_resolved() -> None:
    """When a model field is annotated with `Self`, a generic type alias or a recursive type alias, its value should be
    decoded as the type that the annotation stands for.
    """
    alias = typing.TypeAliasType
    pair, nested = alias("Pair", dict[str, S], type_params=(S,)), alias("Nested", typing.Union[int, list["Nested"]])  # noqa: F821, UP007
    model = make("dataclass", parent=(typing.Self | None, None), pair=(pair[Cat], REQUIRED), nested=(nested, 0))
    found = read(model, {"parent": {"pair": {"a": {"type": "cat"}}}, "pair": {}, "nested": [1, [[2]]]})
    assert found == model(parent=model(pair={"a": Cat("cat")}), pair={}, nested=[1, [[2]]])
    assert named(model, {"pair": {}, "nested": [["1"]]}) == [("nested[0][0]", '"1"')]
    with pytest.raises(TypeError, match="Loop may refer to itself only inside a container"):
        Reader(make("attrs", it=(alias("Loop", typing.Union[int, "Loop"]), 0)), THINGS)  # noqa: F821


def test_map_entries_after_a_null_are_read():
    """When `{"a": null, "b": 1}` is decoded into a `dict[str, int]` attribute, the decoder should drop the null entry
    and keep the entry after it.
    """
    spec = make("attrs", sizes=(dict[str, int], REQUIRED))
    assert read(spec, {"sizes": {"a": None, "b": 1}}).sizes == {"b": 1}


def test_decoding_error_message_names_the_field_path():
    """When an object cannot be decoded into its model class, the exception's message should name the invalid field. If
    the JSON is an array instead of an object, the message should say "at its root".
    """
    reader = Reader(make("attrs", size=(int, 0)), THINGS)
    with pytest.raises(UnfitError, match=r"it does not fit Thing at size$"):
        reader.read(thing({"size": "a"}))
    with pytest.raises(UnfitError, match=r"it does not fit Thing at its root$"):
        reader.read(thing([]))


def test_earlier_problems_do_not_hide_invalid_list_items():
    """When invalid items in one list use up half of the decoder's limit on reported errors, the decoder should still
    report both invalid items of a second list.
    """
    spec = make("attrs", first=(list[int], REQUIRED), second=(list[int], REQUIRED))
    found = named(spec, {"first": ["a"] * (MAX_PROBLEMS // 2), "second": ["a", "b"]})
    assert found[-2:] == [("second[0]", '"a"'), ("second[1]", '"b"')]


@pytest.mark.parametrize(
    ("cls", "value", "text"),
    [
        (Shard, {"index": 3, "total": 3}, "shard 3 of 3: the index goes from 0 to total - 1"),
        (PodRef, {"namespace": "A_B", "name": "p", "uid": "u"}, "is 'A_B', which no namespace can be called"),
        (Resource, {"group": "a", "version": "V 1", "plural": "b"}, "of a Resource must be a plain lower-case name"),
    ],
)
def test_errors_of_library_classes_keep_their_text(cls, value, text):
    """When invalid JSON is decoded into one of this library's own classes, such as a pod reference with an illegal
    namespace, the error's wording should stay the same across releases. Alerts and runbooks may match it.
    """
    (problem,) = problems(make("attrs", spec=(cls, REQUIRED)), {"spec": value})
    assert text in problem.reason
