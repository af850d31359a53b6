"""One rule for every model: what a class declares is enforced, or the model is refused when the informer is created.

The matrix crosses declarations with the kinds of class and with the positions that a type can have in a hint.
"""

import dataclasses
import itertools
import json
from datetime import UTC, date, datetime
from typing import (
    Annotated,
    Any,
    ClassVar,
    Literal,
    NamedTuple,
    NewType,
    NotRequired,
    Optional,
    Required,
    TypeAliasType,
)

import attr
import attrs
import msgspec
import pytest
from msgspec import Meta

from informer import Duration, InformerFactory, KubeObject, Quantity
from informer._models.read.reader import Reader, UnfitError
from informer.testing import FakeApiServer
from tests.models.reading import REQUIRED, THINGS, make, named, problems, read, thing

pydantic = pytest.importorskip("pydantic")
extensions = pytest.importorskip("typing_extensions")  # its TypedDict is not that of `typing`
pytestmark = pytest.mark.filterwarnings("ignore:.*ReadOnly")  # pydantic says that it does not enforce it


def typed_dict(hint):
    return extensions.TypedDict("Spec", {"it": hint})


def type_argument(hint, **options):
    return attr.s(type("Spec", (), {"it": attr.ib(type=hint, **options)}))


def converting(hint, converter=lambda value: value):
    return attrs.define(type("Spec", (), {"__annotations__": {"it": hint}, "it": attrs.field(converter=converter)}))


def plain(library):
    return lambda hint: make(library, "Spec", it=(hint, REQUIRED))


# For each kind: a function that makes a class with the attribute `it`, and the library of the enclosing class.
KINDS = {
    "attrs": (plain("attrs"), "attrs"),
    "attrs type=": (type_argument, "attrs"),
    "attrs converter": (converting, "attrs"),
    "dataclass": (plain("dataclass"), "dataclass"),
    "Struct": (plain("msgspec"), "msgspec"),
    "TypedDict": (typed_dict, "attrs"),
    "pydantic": (plain("pydantic"), "pydantic"),
    "pydantic in attrs": (plain("pydantic"), "attrs"),
    "pydantic dataclass": (lambda hint: pydantic.dataclasses.dataclass(plain("dataclass")(hint)), "attrs"),
    "dataclass in pydantic": (plain("dataclass"), "pydantic"),
    "TypedDict in pydantic": (typed_dict, "pydantic"),
}
BY_PYDANTIC = {kind for kind in KINDS if "pydantic" in kind}
NOT_BY_PYDANTIC = KINDS.keys() - BY_PYDANTIC

# For each position: how it wraps a hint, how it wraps a JSON value, and how it wraps the value that is read.
POSITIONS = {
    "alone": (lambda hint: hint, lambda value: value, lambda value: value),
    "optional": (lambda hint: Optional[hint], lambda value: value, lambda value: value),  # noqa: UP045
    "list": (lambda hint: list[hint], lambda value: [value], lambda value: [value]),
    "map": (lambda hint: dict[str, hint], lambda value: {"a": value}, lambda value: {"a": value}),
    "alias": (lambda hint: TypeAliasType("Alias", hint), lambda value: value, lambda value: value),
    "tuple": (lambda hint: tuple[hint, bool], lambda value: [value, True], lambda value: (value, True)),
}


class Declaration(NamedTuple):
    hint: Any
    stored: Any
    served: Any
    invalid: list[Any]
    refused_by: set[str] = set()  # noqa: RUF012
    is_converted: bool = False


NEW_YEAR = datetime(2030, 1, 1, tzinfo=UTC)
NOT_TIMES = ["20300101", "2030-01-01T00:00:00", "2030-01-01", "1.5", 1893456000]
NO_META = BY_PYDANTIC - {"pydantic dataclass"}
DECLARATIONS = {
    "bool": Declaration(bool, False, False, ["false", 0]),
    "int": Declaration(int, 5, 5, ["5", 5.5, True]),
    "NewType": Declaration(NewType("Port", int), 5, 5, ["5"]),
    "Literal": Declaration(Literal["a", "b"], "a", "a", ["c", 1]),
    "union": Declaration(int | Literal["auto"], "auto", "auto", ["5"]),
    "datetime": Declaration(datetime, "2030-01-01T00:00:00Z", NEW_YEAR, NOT_TIMES, is_converted=True),
    "date": Declaration(date, "2030-01-01", NEW_YEAR.date(), ["1893456000", 1893456000], is_converted=True),
    "Duration": Declaration(Duration, "1m", Duration(minutes=1), ["1", 1], is_converted=True),
    "Meta": Declaration(Annotated[int, Meta(gt=0)], 1, 1, [-1], NO_META),
    "Meta pattern": Declaration(Annotated[str, Meta(pattern="^a")], "a", "a", ["b"], NO_META),
    "Meta length": Declaration(Annotated[list[int], Meta(min_length=1)], [1], [1], [[]], NO_META),
    "Meta as a comment": Declaration(Annotated[int, Meta(description="a size")], 1, 1, ["1"]),
    "Meta on Quantity": Declaration(Annotated[Quantity, Meta(gt=0)], "1", 1, ["-1"], {*KINDS}),
    "Meta on Duration": Declaration(Annotated[Duration, Meta(pattern="m$")], "1m", None, ["1s"], {*KINDS}),
    "Meta on a class": Declaration(Annotated[typed_dict(int), Meta(min_length=2)], {}, None, [], {*KINDS}),
    "PositiveInt": Declaration(pydantic.PositiveInt, 1, 1, [-1], NOT_BY_PYDANTIC),
    "conint": Declaration(pydantic.conint(le=3), 1, 1, [4], NOT_BY_PYDANTIC),
    "constr": Declaration(pydantic.constr(pattern="^a"), "a", "a", ["b"], NOT_BY_PYDANTIC),
    "Field": Declaration(Annotated[int, pydantic.Field(gt=0)], 1, 1, [-1], NOT_BY_PYDANTIC),
    "Field as a comment": Declaration(Annotated[int, pydantic.Field(description="a size")], 1, 1, ["1"]),
    "Field on Quantity": Declaration(Annotated[Quantity, pydantic.Field(gt=0)], "1", 1, ["-1"], NOT_BY_PYDANTIC),
    "serializer": Declaration(Annotated[int, pydantic.PlainSerializer(int)], 1, 1, ["1"]),
    "SerializeAsAny": Declaration(pydantic.SerializeAsAny[int], 1, 1, ["1"]),
    "StrictInt": Declaration(pydantic.StrictInt, 1, 1, ["1"]),
    "Base64Str": Declaration(pydantic.Base64Str, "YQ==", "a", ["Y"], NOT_BY_PYDANTIC),
    "validator": Declaration(Annotated[str, pydantic.AfterValidator(int)], "1", 1, ["a"], NOT_BY_PYDANTIC),
}


def holder(library, spec):
    return make(library, spec=(spec, REQUIRED))


def model_of(kind, hint):
    spec, library = KINDS[kind]
    return holder(library, spec(hint))


def outcome(reader, value):
    """Return the value that is served, or `UnfitError`."""
    try:
        spec = reader.read(thing({"spec": {"it": value}})).spec
    except UnfitError:
        return UnfitError
    return spec["it"] if isinstance(spec, dict) else spec.it


def is_refused(declaration, kind, position):
    if kind in declaration.refused_by:
        return True
    if kind != "attrs type=":
        return False
    return position in {"alias", "tuple"} or (declaration.is_converted and position != "alone")


@pytest.mark.quick_cases(19)
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("name", DECLARATIONS)
def test_declaration_is_enforced_or_the_model_is_refused(name, kind):
    """When a class declares a type or a constraint, it should serve the valid value and quarantine each invalid one, on
    the slow and on the fast path. If it cannot, creating the reader should raise an error that names the attribute.
    """
    declaration = DECLARATIONS[name]
    for position, (in_hint, in_json, in_result) in POSITIONS.items():
        model = model_of(kind, in_hint(declaration.hint))
        if is_refused(declaration, kind, position):
            with pytest.raises(TypeError, match=r"^Spec\.it "):
                Reader(model, THINGS)
            continue
        reader = Reader(model, THINGS)
        values = [declaration.stored, *declaration.invalid] * 2
        expected = [in_result(declaration.served), *[UnfitError] * len(declaration.invalid)] * 2
        assert [outcome(reader, in_json(value)) for value in values] == expected, position


@pytest.mark.parametrize("kind", sorted(KINDS.keys() - {"attrs type="}))
def test_json_value_of_pydantic_is_read_by_any_class(kind):
    """When an attribute is pydantic's `JsonValue`, which restricts nothing, the model should not be refused."""
    assert outcome(Reader(model_of(kind, pydantic.JsonValue), THINGS), {"a": [1, "b"]}) == {"a": [1, "b"]}


class Window(NamedTuple):
    start: datetime


TIMES = {
    "NamedTuple": (Window, lambda text: [text]),
    "set in a tuple": (tuple[frozenset[datetime], int], lambda text: [[text], 1]),
    "with a comment in a tuple": (tuple[Annotated[datetime, Meta(title="start")], int], lambda text: [text, 1]),
    "key": (dict[datetime, int], lambda text: {text: 1}),
}


@pytest.mark.quick_cases(14)
@pytest.mark.parametrize("kind", ["attrs", "dataclass", "Struct", "pydantic"])
@pytest.mark.parametrize("position", TIMES)
def test_time_needs_a_zone_wherever_it_stands(position, kind):
    """When a `datetime` is nested in a tuple or is the key of a map, only an RFC 3339 timestamp should be valid."""
    hint, in_json = TIMES[position]
    reader = Reader(model_of(kind, hint), THINGS)
    for _ in range(2):
        assert outcome(reader, in_json("2030-01-01T00:00:00Z")) is not UnfitError
        assert [outcome(reader, in_json(text)) for text in NOT_TIMES[:3]] == [UnfitError] * 3


# ---------------------------------------------------------------------- keys


def exact_key_class(kind):
    """Return a class that reads only the key `deletion_protection`."""
    field = ("deletion_protection", bool, False)
    if kind == "Struct":
        return msgspec.defstruct("Spec", [field])
    if kind == "pydantic":
        return pydantic.create_model("Spec", deletion_protection=(bool, False))
    if kind == "TypedDict":
        return extensions.TypedDict("Spec", {"deletion_protection": NotRequired[bool]})
    if kind == "named key":
        return dataclasses.make_dataclass(
            "Spec", [(*field[:2], dataclasses.field(default=False, metadata={"json": field[0]}))]
        )
    settings = {"__config__": pydantic.ConfigDict(extra=kind)} if kind in {"allow", "forbid"} else {}
    validator = pydantic.model_validator(mode="before")(classmethod(lambda _, value: value))
    validators = {"passes_on": validator} if kind == "validator" else {}
    return pydantic.create_model("Spec", __validators__=validators, deletion_protection=(bool, False), **settings)


@pytest.mark.quick_cases(8)
@pytest.mark.parametrize("kind", ["Struct", "TypedDict", "named key", "pydantic", "allow", "forbid", "validator"])
@pytest.mark.parametrize("key", ["deletionProtection", "deletion-protection"])
def test_default_is_never_served_for_a_value_under_another_style_of_its_key(kind, key):
    """When an object has a field only under a key that differs in style from the one that the class reads, it should be
    invalid, whichever objects came before it.
    """
    model = make("attrs", spec=(exact_key_class(kind), REQUIRED))
    reader = Reader(model, THINGS)
    for _ in range(5):
        for valid in ({}, {key: None}, {key: False, "deletion_protection": True}, {"other": 1}):
            reader.read(thing({"spec": valid}))
        for invalid in ({key: True}, {key: True, "deletion_protection": None}):
            with pytest.raises(UnfitError):
                reader.read(thing({"spec": invalid}))
    (problem,) = problems(model, {"spec": {key: True}})
    assert (problem.path, problem.value) == (("spec", key), "")
    assert problem.reason == f"Spec.deletion_protection reads the key 'deletion_protection', but the object has {key!r}"
    assert f"pydantic.Field(alias={key!r})" in problem.no_command


@pytest.mark.quick_cases(10)
@pytest.mark.parametrize("library", ["attrs", "pydantic"])
@pytest.mark.parametrize("total", [True, False])
@pytest.mark.parametrize(
    "hint", ["{}[str]", "Annotated[{}[str], 1]", "{}[Annotated[str, 1]]", "extensions.ReadOnly[{}[str]]"]
)
@pytest.mark.parametrize("qualifier", [Required, NotRequired])
def test_qualifier_of_a_typed_dict_counts_inside_any_wrapper(library, total, hint, qualifier):
    """When a quoted hint has `Required` or `NotRequired` at any depth, it should decide whether the key may be absent."""
    spec = extensions.TypedDict("Spec", {"it": hint.format(qualifier._name)}, total=total)
    model = make(library, spec=(spec, REQUIRED))
    assert named(model, {"spec": {"it": 5}}) == [("spec.it", "5")]
    if qualifier is Required:
        assert named(model, {"spec": {}}) == [("spec.it", "")]
    else:
        assert read(model, {"spec": {}}).spec == {}


# ---------------------------------------------------------------------- unions

LIBRARIES = ["attrs", "dataclass", "msgspec", "pydantic"]
each_pair = pytest.mark.parametrize(("first", "second"), [*itertools.product(LIBRARIES, repeat=2)])


def readers_of(*branches):
    """Yield a reader for each order of a union, also with all but one branch behind an alias."""
    for head, *others in itertools.permutations(branches):
        rest = Optional[others[0]] if len(others) == 1 else others[0] | others[1]  # noqa: UP045
        for tail in (rest, TypeAliasType("Rest", rest)):
            yield Reader(model_of("attrs", head | tail), THINGS)


@pytest.mark.quick_cases(1)
@each_pair
@pytest.mark.parametrize("tag", [Literal["mine"], Literal["mine", "my"] | None])
def test_object_with_a_tag_is_read_only_by_its_class(first, second, tag):
    """When an object has a class's `Literal` value, no class that accepts any string there should read it, nor a dict."""
    mine = make(first, "Mine", class_name=(tag, REQUIRED), size=(int, 0))
    other = make(second, "Other", class_name=(str, REQUIRED))
    for reader in readers_of(mine, other, dict[str, Any]):
        assert type(outcome(reader, {"className": "mine", "size": 1})) is mine
        assert outcome(reader, {"className": "mine", "size": "big"}) is UnfitError
        assert type(outcome(reader, {"className": "theirs", "size": "big"})) in {other, dict}


@pytest.mark.quick_cases(2)
@each_pair
def test_class_with_a_required_key_of_its_own_is_not_ruled_out(first, second):
    """When only one class declares a `Literal`, and the other requires a key of its own, the other should still be tried."""
    by_port = make(first, "ByPort", port=(int, REQUIRED), protocol=(Literal["TCP", "UDP"], "TCP"))
    by_name = make(second, "ByName", name=(str, REQUIRED))
    for reader in readers_of(by_port, by_name):
        assert type(outcome(reader, {"name": "web", "protocol": "TCP"})) is by_name
        assert type(outcome(reader, {"port": 80, "protocol": "TCP"})) is by_port
        assert outcome(reader, {"port": "80", "protocol": "TCP"}) is UnfitError


@pytest.mark.quick_cases(1)
@each_pair
def test_choice_of_values_claims_no_object_of_another_class(first, second):
    """When an object lacks a class's constant, a value of that class's other `Literal` should not rule out the others."""
    tier = (Literal["small", "large"], REQUIRED)
    postgres = make(first, "Postgres", engine=(Literal["postgres"], REQUIRED), tier=tier)
    for engine in (str, Literal["mysql"]):
        other = make(second, "Other", engine=(engine, "mysql"), tier=(str, ""))
        for reader in readers_of(postgres, other):
            assert type(outcome(reader, {"engine": "mysql", "tier": "small"})) is other
            assert type(outcome(reader, {"engine": "postgres", "tier": "small"})) is postgres
            assert outcome(reader, {"engine": "postgres", "tier": "huge"}) is UnfitError
    untagged = make(second, "Untagged", tier=(str, ""))
    for reader in readers_of(postgres, untagged):
        assert type(outcome(reader, {"tier": "small"})) is untagged


@pytest.mark.quick_cases(2)
@each_pair
@pytest.mark.parametrize("position", ["list", "map"])
def test_tag_of_an_item_selects_among_collections(first, second, position):
    """When a union has a list or a map of each class, an item with a `Literal` value should be read only by its class."""
    in_hint, in_json, in_result = POSITIONS[position]
    mine = make(first, "Mine", class_name=(Literal["mine"], REQUIRED), size=(int, 0))
    other = make(second, "Other", class_name=(str, REQUIRED))
    for reader in readers_of(in_hint(mine), in_hint(other)):
        assert outcome(reader, in_json({"className": "mine", "size": "big"})) is UnfitError
        for cls, name in ((mine, "mine"), (other, "theirs")):
            assert outcome(reader, in_json({"className": name})) == in_result(read(cls, {"className": name}))


def test_time_is_checked_in_a_class_of_a_pydantic_union():
    """When two classes of a pydantic union have a `datetime` and a `str` under one key, each should keep its own rule."""
    once = make("pydantic", "Once", type=(Literal["once"], REQUIRED), at=(datetime, REQUIRED))
    cron = make("pydantic", "Cron", type=(Literal["cron"], REQUIRED), at=(str, REQUIRED))
    for hint in (once | cron, Annotated[once | cron, pydantic.Field(discriminator="type")]):
        reader = Reader(model_of("pydantic", hint), THINGS)
        for _ in range(2):
            assert outcome(reader, {"type": "once", "at": "2030-01-01T00:00:00Z"}).at == NEW_YEAR
            assert outcome(reader, {"type": "cron", "at": "20300101"}).at == "20300101"
            assert outcome(reader, {"type": "once", "at": "20300101"}) is UnfitError


@pytest.mark.quick_cases(4)
@each_pair
def test_class_that_accepts_any_string_can_share_a_tag(first, second):
    """When a class adds another class's `Literal` values to its `str`, it should read objects with those values too."""
    protocol = Literal["TCP", "UDP"]
    by_port = make(first, "ByPort", port=(int, REQUIRED), protocol=(protocol, "TCP"))
    by_name = make(second, "ByName", name=(str, REQUIRED), protocol=(protocol | str, "TCP"))
    for reader in readers_of(by_port, by_name):
        for value in ("TCP", "SCTP"):
            assert type(outcome(reader, {"name": "web", "protocol": value})) is by_name


@pytest.mark.quick_cases(1)
@each_pair
def test_classes_can_share_a_tag(first, second):
    """When two classes have the same `Literal` value, either should read an object with it, and no third class."""
    disk = make(first, "Disk", type=(Literal["volume"], REQUIRED), size=(int, REQUIRED))
    share = make(second, "Share", type=(Literal["volume"], REQUIRED), path=(str, REQUIRED))
    for reader in readers_of(disk, share, make("attrs", "Other", note=(str, ""))):
        assert type(outcome(reader, {"type": "volume", "size": 1})) is disk
        assert type(outcome(reader, {"type": "volume", "path": "/"})) is share
        assert outcome(reader, {"type": "volume", "size": "1"}) is UnfitError


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize("other_tag", [str, Literal["other"]])
@pytest.mark.parametrize(
    ("library", "key"), [("attrs", "class-name"), ("dataclass", "class_name"), ("pydantic", "kind")]
)
def test_tag_counts_under_any_key_that_its_class_reads(library, key, other_tag):
    """When an object spells the key of a tag in another way that the class reads, the tag should still select it."""
    default = pydantic.Field(validation_alias=pydantic.AliasChoices("className", "kind"))
    mine = make(
        library, "Mine", class_name=(Literal["mine"], default if library == "pydantic" else REQUIRED), size=(int, 0)
    )
    for reader in readers_of(mine, make("attrs", "Other", class_name=(other_tag, "other"))):
        assert type(outcome(reader, {key: "mine"})) is mine
        assert outcome(reader, {key: "mine", "size": "big"}) is UnfitError


def test_tag_counts_however_its_string_is_escaped():
    """When a tag has a character that Go writes as an escape, it should still select its class."""
    model = model_of("attrs", make("attrs", "Less", op=(Literal["<"], REQUIRED), limit=(int, 0)) | dict[str, Any])
    with pytest.raises(UnfitError):
        Reader(model, THINGS).read(KubeObject(rb'{"spec":{"it":{"op":"\u003c","limit":"5"}}}', "a", "shop"))


@attrs.frozen
class Branch:
    children: list[Leaf | Branch]
    type: Literal["branch"] | None = None


@attrs.frozen
class Leaf:
    type: str = ""


def test_tag_counts_in_a_class_that_contains_the_union():
    """When a class contains a union of itself, its tag should count although it is declared after that union."""
    assert named(Branch, {"children": [{"type": "branch", "children": 5}]}) == [("children[0].children", "5")]


# ---------------------------------------------------------------------- the rest of a class


@dataclasses.dataclass
class Base:
    size: int = 0


class Undecorated(Base):
    it: bool = False


@attr.s
class WithoutIb:
    it: bool = False


@dataclasses.dataclass
class NamesItsKey:
    it: int = dataclasses.field(default=0, metadata={"json": "other"})


class Row(NamedTuple):
    size: pydantic.PositiveInt


def to_int(text: str) -> int:
    return int(text)


REFUSED = {
    "undecorated subclass": Undecorated,
    "annotation without attr.ib": WithoutIb,
    "pydantic.Field in a dataclass": make("dataclass", it=(int, pydantic.Field(0, gt=0))),
    "required pydantic.Field in a dataclass": make("dataclass", it=(int, pydantic.Field(gt=0))),
    "pydantic.Field in attrs": make("attrs", it=(int, pydantic.Field(0, alias="other"))),
    "pydantic.Field in a Struct": make("msgspec", it=(int, pydantic.Field(0, gt=0))),
    "msgspec.field in a dataclass": make("dataclass", it=(int, msgspec.field(name="other"))),
    "msgspec.field in pydantic": make("pydantic", it=(int, msgspec.field(name="other"))),
    "named key in pydantic": make("pydantic", spec=(NamesItsKey, REQUIRED)),
    "constraint in a NamedTuple": make("attrs", it=(Row, REQUIRED)),
    "constraint on a converter's result": converting(Annotated[int, Meta(gt=0)], to_int),
    "type= with a class": type_argument(list[Base]),
    "type= with bytes": type_argument(dict[str, bytes]),
    "type= with integer keys": type_argument(dict[int, str]),
    "type= that is undefined": type_argument("Undefined"),
}


@pytest.mark.parametrize("name", REFUSED)
def test_declaration_that_its_library_would_ignore_is_refused(name):
    """When a class declares something that would have no effect, the error should name the attribute and a fix."""
    with pytest.raises(TypeError, match=r"^\w+\.it declares .*, which would not be enforced; \w"):
        Reader(REFUSED[name], THINGS)


def with_hook(hook):
    """Return a dataclass whose attribute `it` only pydantic would convert to upper case."""
    members = {
        "field_validator": {"upper": pydantic.field_validator("it")(classmethod(lambda _, text: text.upper()))},
        "config": {"__pydantic_config__": pydantic.ConfigDict(str_to_upper=True)},
    }
    return dataclasses.make_dataclass("Spec", [("it", str)], namespace=members[hook])


@pytest.mark.parametrize("hook", ["field_validator", "config"])
def test_hook_of_pydantic_is_applied_or_the_model_is_refused(hook):
    """When a dataclass has a validator or a setting of pydantic, it should be refused unless pydantic reads the class."""
    spec = with_hook(hook)
    for _ in range(2):  # pydantic changes a class that it inspects
        with pytest.raises(TypeError, match=r"^Spec.* declares .*pydantic.*, which would not be enforced"):
            Reader(holder("attrs", spec), THINGS)
        assert outcome(Reader(holder("pydantic", spec), THINGS), "a") == "A"
    assert outcome(Reader(holder("attrs", pydantic.dataclasses.dataclass(with_hook(hook))), THINGS), "a") == "A"


def test_constants_and_converters_are_no_reason_to_refuse():
    """When a class has a constant, or a converter that makes its `type=`, it should be read."""

    class WithConstant(Base):
        LIMIT: ClassVar[int] = 3

    assert read(WithConstant, {"size": 1}).size == 1
    model = type_argument(list[Base], converter=lambda items: [Base(**item) for item in items])
    assert read(model, {"it": [{"size": 1}]}).it == [Base(1)]


def test_converter_does_not_let_an_invalid_value_through():
    """When a converter passes a value on or repairs it, the declared type and its constraint should still apply."""
    optional = type_argument("bool | None", converter=attrs.converters.default_if_none(False))
    assert named(optional, {"it": "false"}) == [("it", '"false"')]
    positive = converting(Annotated[int, Meta(gt=0)], int)
    assert (read(positive, {"it": "1"}).it, named(positive, {"it": "-1"})) == (1, [("it", '"-1"')])


@pytest.mark.parametrize(
    ("hint", "text"),
    [
        (pydantic.NaiveDatetime, "2030-01-01T00:00:00"),
        (datetime | date, "2030-01-01"),
        (datetime | str, "20300101"),
        (datetime | Literal["never"], "never"),
        (datetime | Literal["0"], "0"),
        (datetime, "9999-12-31T23:59:59.999999999Z"),
        (Annotated[datetime, pydantic.Field(strict=False)], "1893456000"),
    ],
)
def test_pydantic_reads_the_other_times_that_a_class_asks_for(hint, text):
    """When a pydantic class declares that it accepts more than RFC 3339 timestamps, it should read what pydantic reads."""
    model = plain("pydantic")(hint)
    assert read(model, {"it": text}) == model.model_validate_json(json.dumps({"it": text}))


async def test_model_is_refused_when_the_informer_is_created():
    """When a model has a declaration that would be ignored, `factory.informer` should raise."""
    async with FakeApiServer([THINGS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        with pytest.raises(TypeError, match="would not be enforced"):
            factory.informer(THINGS, model=Undecorated)
