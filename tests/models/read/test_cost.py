"""No object can keep a model or a decoder busy for long. The tests count work, and never time it."""

import gc
import json
import logging
import weakref
from collections.abc import Callable, Iterable, Iterator
from contextlib import nullcontext
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from typing import Annotated, Any, Literal, NotRequired, TypedDict
from unittest import mock

import attrs
import pytest

from informer import Duration, KubeObject, Problem, Quantity
from informer._core.redaction.constant_reasons import is_constant
from informer._degraded.validator import PrivateDecoder, Validator
from informer._models.builders import class_shape, keys
from informer._models.pydantic import nodes
from informer._models.pydantic import spelling as pydantic_spelling
from informer._models.pydantic.models import PydanticShape
from informer._models.read import reader
from informer._models.read.reader import Reader
from informer._models.reasons import decode_errors, spelling
from tests.bench import growth_decoders
from tests.bench import growth_models as jobs
from tests.bench.growth_models import Branch, Twig, holding, wide
from tests.controller.operating import WEBSITES
from tests.models import reading
from tests.models.reading import REQUIRED, THINGS, each_library
from tests.models.reasons.test_decode_errors import noted
from tests.models.writing import reconciled
from tests.test_growth import Lines

with_typed_dict = pytest.mark.parametrize("library", [*reading.LIBRARIES, "TypedDict"])


def make(library: str, **fields: tuple[Any, Any]) -> Any:
    if library != "TypedDict":
        return reading.make(library, **fields)
    hints = {name: hint if default is REQUIRED else NotRequired[hint] for name, (hint, default) in fields.items()}
    return TypedDict("Thing", hints)


def validator(library: str, hint: Any) -> Validator:
    return Validator([], Reader(make(library, it=(hint, REQUIRED)), THINGS).read)


def problems(library: str, hint: Any, value: object) -> list[Problem]:
    return [*validator(library, hint)(holding(value))[1]]


def spying(owner: object, name: str) -> Any:
    return mock.patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


@pytest.fixture
def built() -> Iterator[mock.Mock]:
    """Counts the problems that are built."""
    with spying(Problem, "__init__") as spy:
        yield spy


# ---------------------------------------------------------------------- many invalid values


@pytest.mark.quick_cases(2)
@with_typed_dict
@pytest.mark.parametrize(
    ("hint", "items"),
    [
        (list[Duration], lambda count: ["a:"] * count),
        (list[int], lambda count: ["1"] * count),
        (list[int | bool | Duration], lambda count: ["a:"] * count),
        (list[datetime], lambda count: ["1"] * count),
        (dict[str, int], lambda count: {f"k{n}": "a" for n in range(count)}),
        (list[list[int]], lambda count: [["a"]] * count),
    ],
    ids=["durations", "coerced", "union", "times", "map", "nested"],
)
def test_search_ends_after_101_problems(library, hint, items, built):
    """When 5,000 values are invalid, it should build few problems and say that there are more, but not for 100."""
    found = problems(library, hint, items(5000))
    assert [len(found), found[-1].reason] == [101, "and more problems"]
    assert built.call_count <= 2 * 102

    assert len(problems(library, hint, items(101))) == 101
    exactly = problems(library, hint, items(100))
    assert len(exactly) == 100
    assert all(problem.path for problem in exactly)


@dataclass
class Tree:
    size: int
    left: Tree | None = None
    right: Tree | None = None


def test_search_ends_without_a_list():
    """When each node of a tree is invalid, it should not read the nodes after the 101st problem."""
    tree: object = {}
    for _ in range(12):
        tree = {"left": tree, "right": tree}
    with spying(class_shape.ClassShape, "read") as read:
        assert len(problems("dataclass", Tree, tree)) == 101
    assert read.call_count < 300


def pydantic_decoder(hint: Any) -> Callable[[KubeObject], object]:
    model = make("pydantic", it=(hint, REQUIRED))
    return lambda obj: model.model_validate_json(obj.raw)


def like_cattrs(obj: KubeObject) -> object:
    errors = [noted(ValueError("no"), index=n) for n in range(len(obj.to_dict()["it"]))]
    raise ExceptionGroup("Thing", [noted(ExceptionGroup("list", errors), name="it")])


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("library", ["pydantic", "cattrs"])
def test_decoder_errors_are_converted_up_to_the_101st(library, built):
    """When a `decode` function reports 5,000 errors, it should convert 101 and say so, but not for exactly 100."""
    validate = Validator([], pydantic_decoder(list[Duration]) if library == "pydantic" else like_cattrs)
    found = validate(holding(["a:"] * 5000))[1]
    assert [found[99].path, found[100].reason] == [("it", 99), "and more problems"]
    assert built.call_count <= 3 * 102
    assert [problem.path for problem in validate(holding(["a:"] * 100))[1]] == [("it", n) for n in range(100)]


@pytest.fixture
def few_errors_are_listed(monkeypatch):
    """Makes 201 errors of pydantic count as very many."""
    monkeypatch.setattr(decode_errors, "_FIRST_PYDANTIC_ERRORS", 200)


@pytest.mark.usefixtures("few_errors_are_listed")
def test_decoder_with_very_many_errors_is_called_once():
    """When only a trial could confirm the paths of very many errors, it should offer no fix command instead."""
    decode = mock.Mock(side_effect=pydantic_decoder(list[int]), __qualname__="decode")
    found = Validator([], decode)(holding([{"it": 1}] * 201))[1]
    assert (found[0].path, found[0].no_command, decode.call_count) == (("it", 0), "use kubectl edit", 1)
    assert not Validator([], decode)(holding([{"it": 1}] * 200))[1][0].no_command


@pytest.mark.quick_cases(4)
@pytest.mark.parametrize("as_model", [True, False])
@pytest.mark.parametrize(
    ("hint", "limit", "value"),
    [
        (list[Duration], None, ["a:", 1, "é"] * 100),
        (int, {"ge": 1}, [0, "a", None] * 100),
        (Decimal, {"le": Decimal("1.5")}, [2] * 300),
        (date, {"ge": date(2020, 1, 1)}, ["2019-01-01"] * 300),
        (list[int | bool], None, ["a"] * 300),
        (list[int] | str, None, ["a"] * 300),
        (dict[str, list[Twig]], None, {f'"],{n}': [{"values": 1}] for n in range(300)}),
    ],
    ids=["durations", "bounds", "decimals", "dates", "union", "in a union", "map"],
)
def test_first_of_very_many_errors_give_the_same_problems(hint, limit, value, as_model, request):
    """When pydantic reports very many errors, it should list only the first, and find the same problems in them."""
    if limit:
        hint = list[Annotated[hint, pytest.importorskip("pydantic").Field(**limit)]]
    validate = validator("pydantic", hint) if as_model else Validator([], pydantic_decoder(hint))
    from_all = validate(holding(value))[1]
    request.getfixturevalue("few_errors_are_listed")
    assert validate(holding(value))[1][:100] == from_all[:100]

    with pytest.raises(ValueError, match="validation errors") as caught:
        pydantic_decoder(hint)(holding(value))
    assert len(decode_errors.pydantic_errors(caught.value)) == 200


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("hint", [Duration, Quantity, Duration | None])
@pytest.mark.parametrize("valid", [0, 20_000])
def test_pydantic_gets_only_the_start_of_a_huge_invalid_list(hint, valid):
    """When a huge list has very many invalid durations or quantities, it should report the first 100 without letting
    pydantic reject them all.
    """
    with spying(decode_errors, "pydantic_errors") as spy:
        found = problems("pydantic", list[hint], ["1m"] * valid + ["a:"] * 100_000)
    assert [problem.path for problem in found] == [*(("it", valid + n) for n in range(100)), ()]
    assert sum(call.args[0].error_count() for call in spy.mock_calls) < 11_000


@pytest.mark.long
@pytest.mark.parametrize("tolerance", ["omit", "union", "list in a union", "item validator", "list validator", "null"])
def test_huge_list_that_the_class_accepts_stays_whole(tolerance):
    """When a class accepts the items of a huge list although they are not durations, it should read the whole list."""
    pydantic = pytest.importorskip("pydantic")
    hint, item, length = {
        "omit": (list[pydantic.OnErrorOmit[Duration]], "a:", 1),
        "union": (list[Duration | int], 1234, 70_001),
        "list in a union": (list[Duration] | list[str], "a:", 70_001),
        "item validator": (list[Annotated[Duration, pydantic.BeforeValidator(lambda _: "1s")]], "a:", 70_001),
        "list validator": (Annotated[list[Duration], pydantic.BeforeValidator(lambda it: it[-1:])], "a:", 1),
        "null": (list[Duration | None], None, 70_001),
    }[tolerance]
    value, found = validator("pydantic", hint)(holding([*[item] * 70_000, "1s"]))
    assert (found, len(value.it), str(value.it[-1])) == ([], length, "1s")


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("tolerance", ["null", "omit", "lazy"])
def test_validator_never_sees_a_part_of_an_accepted_list(tolerance):
    """When a class accepts items that are not durations, another field's validator should run once, on the whole list."""
    pydantic = pytest.importorskip("pydantic")
    hint = {"null": list[Duration | None], "omit": list[pydantic.OnErrorOmit[Duration]], "lazy": Iterable[Duration]}
    seen = []
    note = pydantic.AfterValidator(lambda _, info: seen.append(info.data["delays"]))
    spec = pydantic.create_model("Spec", delays=hint[tolerance], step=Annotated[int, note])
    assert problems("pydantic", spec, {"delays": [*[None] * 70_000, "1s"], "step": 1}) == []
    assert len(seen) == 1


def test_key_that_is_not_utf8_is_located_in_a_large_object():
    """When a large pydantic class has a key that is not UTF-8, the problem should name the field of that class."""
    raw = b'{"it":{"\xff":1,"delays":[%b"1s"]}}' % (b'"1s",' * 70_000)
    validate = validator("attrs", make("pydantic", delays=(list[Duration], REQUIRED)))
    assert [problem.path for problem in validate(KubeObject(raw, "a", "shop"))[1]] == [("it",)]


@pytest.mark.usefixtures("few_errors_are_listed")
def test_too_many_errors_beside_a_forbidden_key_are_built_once(monkeypatch):
    """When a union's class has a forbidden key beside too many errors to list, it should report the first errors after
    one validation.
    """
    spec = pytest.importorskip("pydantic").create_model("Spec", __config__={"extra": "forbid"}, sizes=list[Duration])
    monkeypatch.setattr("informer._models.pydantic.models._MAX_ERRORS_WITH_UNKNOWN_FIELDS", 500)
    with spying(decode_errors, "pydantic_errors") as spy:
        found = problems("pydantic", spec | str, {"sizes": [1] * 1000, "unknown": 1})
    assert (found[99].path, spy.call_count) == (("it", "sizes", 99), 1)


@pytest.mark.usefixtures("few_errors_are_listed")
@pytest.mark.parametrize(("extra", "paths"), [("forbid", [("it", 300, "rare")]), ("ignore", [])])
def test_unknown_key_after_too_many_errors_is_refused_unless_ignored(extra, paths, monkeypatch):
    """When a union's class first meets an unknown key after too many errors to list, it should quarantine the object
    only if the class forbids unknown keys.
    """
    item = pytest.importorskip("pydantic").create_model("Item", __config__={"extra": extra}, size=(int, 0))
    monkeypatch.setattr("informer._models.pydantic.models._MAX_ERRORS_WITH_UNKNOWN_FIELDS", 500)
    found = problems("pydantic", list[item | int], [*[{"common": 1}] * 300, {"rare": 1}])
    assert [problem.path for problem in found] == paths


@pytest.mark.usefixtures("few_errors_are_listed")
def test_very_many_unknown_fields_are_ignored():
    """When a class forbids unknown fields and an object has very many, it should remove them all and accept the object."""
    item = pytest.importorskip("pydantic").create_model("Item", __config__={"extra": "forbid"}, size=(int, 0))
    assert not problems("pydantic", list[item], [{f"key{n}": 1} for n in range(300)])
    assert not problems("pydantic", list[item | int], [{f"key{n}": 1} for n in range(300)])


@pytest.mark.parametrize("sizes", [["1s"], ["a"] * 200])
def test_forbidden_key_costs_no_second_validation(sizes):
    """When nothing can use a key that a class forbids, it should validate each object once, also a later one."""
    pydantic = pytest.importorskip("pydantic")
    seen = mock.Mock(side_effect=lambda name: name)
    name = Annotated[str, pydantic.BeforeValidator(lambda value: seen(value))]  # noqa: PLW0108 - pydantic needs a signature
    spec = pydantic.create_model("Spec", __config__={"extra": "forbid"}, name=name, sizes=list[Duration])
    validate = validator("pydantic", spec | None)
    without_key = validate(holding({"name": "a", "sizes": sizes}))[1]
    for _ in range(5):
        seen.reset_mock()
        assert validate(holding({"name": "a", "sizes": sizes, "unknown": 1}))[1] == without_key
        assert seen.call_count == 1


@pytest.mark.parametrize("user", ["before", "wrap", "__init__", "model_validate_json", "root"])
def test_code_above_a_class_gets_its_forbidden_keys(user):
    """When the code of an enclosing class renames a key that a class forbids, it should get that key."""
    pydantic = pytest.importorskip("pydantic")
    spec = pydantic.create_model("Spec", __config__={"extra": "forbid"}, size=(int, 0))

    def renamed(data):
        return json.loads(json.dumps(data).replace("legacy", "size"))

    class Thing(pydantic.BaseModel):
        it: list[spec]

        if user == "before":
            rename = pydantic.model_validator(mode="before")(classmethod(lambda _, data: renamed(data)))
        elif user == "wrap":
            rename = pydantic.model_validator(mode="wrap")(classmethod(lambda _, data, read: read(renamed(data))))
        elif user == "__init__":

            def __init__(self, **data):
                super().__init__(**renamed(data))

        elif user == "model_validate_json":

            @classmethod
            def model_validate_json(cls, raw, **options):
                return super().model_validate_json(raw.replace(b"legacy", b"size"), **options)

    class Root(pydantic.RootModel[Thing]):
        @classmethod
        def model_validate_json(cls, raw, **options):
            return super().model_validate_json(raw.replace(b"legacy", b"size"), **options).root

    read = Reader(Root if user == "root" else Thing, THINGS).read
    assert read(holding([{"legacy": 3, "unknown": 1}])).it[0].size == 3


def test_forbidden_key_still_chooses_the_class_of_a_union():
    """When only one class of a union allows an unknown key, it should read the object as that class, with the key."""
    pydantic = pytest.importorskip("pydantic")
    closed, open_ = (pydantic.create_model("Spec", __config__={"extra": extra}) for extra in ("forbid", "allow"))
    read = Reader(make("pydantic", it=(closed | open_, REQUIRED)), THINGS).read
    assert read(holding({"unknown": 1})).it.model_extra == {"unknown": 1}


@pytest.mark.usefixtures("few_errors_are_listed")
@pytest.mark.parametrize("as_model", [True, False])
@pytest.mark.parametrize("context", [b"\xff", ["\ud800"], {frozenset(): 1}], ids=["bytes", "surrogate", "key"])
def test_very_many_errors_without_a_json_form_are_located(context, as_model):
    """When the context of very many errors cannot be written as JSON, it should still name the invalid fields."""
    pydantic = pytest.importorskip("pydantic")

    def reject(_value):
        raise pytest.importorskip("pydantic_core").PydanticCustomError("odd", "is odd", {"detail": context})

    hint = list[Annotated[int, pydantic.AfterValidator(reject)]]
    validate = validator("pydantic", hint) if as_model else Validator([], pydantic_decoder(hint))
    problem = validate(holding([1] * 300))[1][99]
    assert (problem.path, problem.reason) == (("it", 99), "is odd")


@pytest.fixture
def collector():
    """Enables the garbage collector again after a test that has disabled it."""
    yield
    gc.enable()


@pytest.mark.usefixtures("collector")
@pytest.mark.parametrize("error", [None, ValueError, MemoryError])
@pytest.mark.parametrize(("size", "was_enabled"), [(10, True), (reader.LARGE_BYTES, True), (reader.LARGE_BYTES, False)])
def test_collector_is_paused_only_for_a_large_object(size, was_enabled, error):
    """When an object is large, it should pause the collector, and restore its state however the decoder ends."""
    states = []

    def decode(obj):
        states.append(gc.isenabled())
        if error:
            raise error
        return obj

    if not was_enabled:
        gc.disable()
    with pytest.raises(MemoryError) if error is MemoryError else nullcontext():
        Validator([], decode)(holding("a" * size))
    assert (states, gc.isenabled()) == ([size == 10], was_enabled)


@pytest.mark.usefixtures("collector")
def test_exception_groups_of_a_large_object_need_no_collector():
    """When a decoder raises nested groups as cattrs does, it should leave none of their exceptions to the collector."""

    class ItemError(ValueError):
        pass

    alive = weakref.WeakSet()

    def structure(depth):
        if not depth:
            raise ItemError
        errors = []
        try:
            structure(depth - 1)
        except (ItemError, ExceptionGroup) as error:
            errors.append(error)
            if depth == 1:
                alive.add(error)
        raise ExceptionGroup("invalid", errors)

    gc.disable()
    assert Validator([], lambda _: structure(3))(holding("a" * reader.LARGE_BYTES))[1][0].reason == "ItemError"
    assert not alive


@pytest.mark.usefixtures("few_errors_are_listed")
def test_very_many_coerced_values_are_rejected():
    """When only strict mode rejects very many values, it should report the first of them."""
    assert problems("pydantic", list[int], ["1"] * 300)[99].path == ("it", 99)


def test_value_with_many_errors_is_decoded_once():
    """When a decoder's errors are all within one branch of a union, it should decode that value only once."""
    with spying(decode_errors.raw_json, "decode_json") as decode_json:
        assert len(Validator([], pydantic_decoder(list[int] | str))(holding(["a"] * 200))[1]) == 101
    assert decode_json.call_count == 1


def test_invalid_duration_has_a_short_traceback():
    """When a duration is invalid, it should raise one exception from one frame, because cattrs keeps each."""
    with pytest.raises(ValueError, match="not a duration") as caught:
        Duration.parse("a:")
    assert (len(caught.traceback), caught.value.__context__) == (2, None)


def test_pydantic_keeps_no_exception_for_an_invalid_duration():
    """When pydantic rejects many durations, it should hold no exception with a traceback for each."""
    with pytest.raises(ValueError, match="Value error, not a duration") as caught:
        pydantic_decoder(list[Duration])(holding(["a:"] * 50))
    assert not [details for details in caught.value.errors() if "ctx" in details]


@pytest.mark.parametrize("as_model", [True, False])
def test_too_many_errors_of_pydantic_are_not_listed(as_model, monkeypatch):
    """When pydantic reports more errors than fit into memory, it should report one problem that says so."""
    monkeypatch.setattr(decode_errors, "MAX_PYDANTIC_ERRORS", 10)
    validate = validator("pydantic", list[str]) if as_model else Validator([], pydantic_decoder(list[str]))
    (problem,) = validate(holding([1] * 11))[1]
    assert problem.reason.startswith("pydantic has found more than")
    assert len(validate(holding([1] * 10))[1]) == 10


def test_too_many_errors_of_strict_mode_do_not_allow_coercion(monkeypatch):
    """When only strict mode rejects the values, with too many errors to list, it should not accept them coerced."""
    monkeypatch.setattr(decode_errors, "MAX_PYDANTIC_ERRORS", 10)
    (problem,) = problems("pydantic", list[int], ["1"] * 11)
    assert problem.reason.startswith("pydantic has found more than")


@pytest.mark.parametrize(("hint", "item"), [(list[str], 1), (list[int], "a")])
def test_pydantic_validates_a_large_invalid_object_once(hint, item):
    """When pydantic rejects an item of a large object, it should not validate the object again to find more."""
    model = make("pydantic", it=(hint, REQUIRED))
    with mock.patch.object(model, "model_validate_json", wraps=model.model_validate_json) as validate:
        assert len(reading.problems(model, {"it": [item], "other": "x" * 200_000})) == 1
    assert validate.call_count == 1


def test_pydantic_scalars_are_not_walked_one_by_one():
    """When the last number of a long list is a string, it should execute only a few lines for each other item."""
    validate, obj = validator("pydantic", list[int]), holding([*range(5000), "1"])
    with (lines := Lines()):
        assert [problem.path for problem in validate(obj)[1]] == [("it", 5000)]
    assert lines.value < 5 * 5000


# ---------------------------------------------------------------------- unions and leaves


@with_typed_dict
@pytest.mark.parametrize(
    ("hint", "item"),
    [(Duration | int, 1), (Duration | str, "a"), (Literal["auto"] | Quantity, "1k"), (list[int] | list[str], ["a"])],
)
def test_failing_branch_builds_no_problem(library, hint, item, built):
    """When only a later branch of a union accepts the items, it should build no problem for the earlier one."""
    assert not problems(library, list[hint], [item] * 50)
    assert built.call_count == 0


@each_library
@pytest.mark.parametrize("library_of_items", ["attrs", "pydantic"])
def test_failing_class_builds_no_problem(library, library_of_items, built):
    """When only the second class of a union accepts the items, it should build no problem for the first."""
    of_items = "pydantic" if library == "pydantic" else library_of_items
    hint = wide(of_items, "first", 5, REQUIRED) | wide(of_items, "second", 5)
    assert not problems(library, list[hint], [{"other": 1}] * 50)
    assert built.call_count == 0


def test_validator_of_a_failing_class_runs_once():
    """When a validator rules out the first class of a union, it should not run again to find the field."""
    calls = []

    def reject(_instance, _attribute, value):
        calls.append(value)
        raise ValueError("no")

    first = attrs.make_class("First", {"size": attrs.field(type=int, default=0, validator=reject)})
    assert not problems("attrs", first | wide("attrs", "second", 1), {"size": 1})
    assert calls == [1]


@with_typed_dict
def test_invalid_item_of_a_union_keeps_its_path_and_reason(library):
    """When one item among valid numbers fits no branch, it should name that item, and why it is no duration."""
    (problem,) = problems(library, list[Duration | int], [1, 2, "1d", 3])
    assert (problem.path, problem.value) == (("it", 2), '"1d"')
    assert "unknown unit" in problem.reason


@each_library
def test_union_gives_a_number_to_a_quantity(library):
    """When a union skips the branches of other JSON types, it should still read a number as a quantity."""
    instance, _ = validator(library, list[Quantity | bool])(holding([2, 0.5, True]))
    assert [*map(str, instance.it)] == ["2", "500m", "True"]


@pytest.mark.quick_cases(3)
@each_library
@pytest.mark.parametrize(("cls", "unit"), [(Duration, "s"), (Quantity, "k")])
def test_repeated_leaves_are_parsed_once(library, cls, unit):
    """When a list repeats 900 durations or quantities, it should parse each at most once."""
    with mock.patch.object(cls, "parse", wraps=cls.parse) as parse:
        assert not problems(library, list[cls], [f"{n}.25{unit}" for n in range(900)] * 3)
    assert parse.call_count <= 900


def test_recursive_union_reads_each_level_a_few_times():
    """When the innermost value of a recursive union is invalid, it should read each level twice for each class."""
    value: object = {"values": [""]}
    for _ in range(30):
        value = {"child": value}
    with spying(class_shape.ClassShape, "read") as read:
        assert len(problems("dataclass", Branch | Twig, value)) == 1
    assert read.call_count <= 4 * 32


# ---------------------------------------------------------------------- undeclared keys

MANY_KEYS = {f"key{n}": 1 for n in range(2000)}


@pytest.mark.quick_cases(2)
@each_library
@pytest.mark.parametrize("default", [0, REQUIRED], ids=["optional", "required"])
@pytest.mark.parametrize(("found", "compared"), [(MANY_KEYS, 256), ({"a-" * 5000: 1}, 0)], ids=["many", "huge"])
def test_only_the_first_undeclared_keys_are_compared(library, default, found, compared):
    """When an object has many or huge undeclared keys, it should compare at most 256 with each attribute."""
    with (
        spying(pydantic_spelling if library == "pydantic" else keys, "is_typo") as is_typo,
        spying(spelling, "_is_similar") as is_similar,
    ):
        assert len(problems(library, wide(library, "field", 3, default), found)) == (3 if default else 0)
    assert is_typo.call_count == 3 * compared
    assert is_similar.call_count == (3 * compared if default else 0)


@pytest.mark.parametrize("library", ["attrs", "dataclass"])
def test_other_spelling_is_read_among_many_keys(library):
    """When `podIP` follows thousands of undeclared keys, it should still be read, with a few lines for each key."""
    hint = make(library, pod_ip=(str, ""), **{f"field{n}": (int, 0) for n in range(30)})
    validate = validator(library, hint)
    validate(holding(MANY_KEYS))  # uses up the comparisons
    with (lines := Lines()):
        instance, _ = validate(holding(MANY_KEYS | {"podIP": "10.0.0.1"}))
    assert instance.it.pod_ip == "10.0.0.1"
    assert lines.value < 100 * len(MANY_KEYS)


@pytest.mark.parametrize("library", ["msgspec", "pydantic"])
def test_missed_key_is_reported_among_many_keys(library):
    """When a class reads only `podIp`, and `podIP` follows thousands of undeclared keys, it should be reported."""
    found = problems(library, make(library, pod_ip=(str, "")), MANY_KEYS | {"podIP": "10.0.0.1"})
    assert [problem.path for problem in found] == [("it", "podIP")]


@each_library
def test_typo_is_found_in_a_wide_object(library, caplog):
    """When a model declares one misspelled field of an object that has 200, it should warn."""
    with caplog.at_level(logging.WARNING, "informer.models"):
        assert not problems(library, make(library, refersh=(int, 0)), {f"a{n}": 1 for n in range(200)} | {"refresh": 1})
    assert "'refresh'" in caplog.text


async def test_class_is_analysed_once_for_an_informer_and_an_edit(server):
    """When an informer and an edit use one pydantic class, its schema should be analysed only once."""
    pydantic = pytest.importorskip("pydantic")
    model = pydantic.create_model("Site", spec=(dict[str, int], ...))

    async def act(_site, context):
        await context.edit(WEBSITES, "a", lambda site: site.model_copy(update={"spec": {"size": 2}}), model=model)

    with mock.patch.object(nodes, "NodeTree", wraps=nodes.NodeTree) as analysis:
        assert (await reconciled(server, model, {"size": 1}, act))["spec"] == {"size": 2}
    assert analysis.call_count == 1


def test_key_that_a_validator_may_read_is_tried_once():
    """When many items have a key in another style, it should ask the class's validator about that key only once."""
    pydantic = pytest.importorskip("pydantic")

    class Item(pydantic.BaseModel):
        address: str = pydantic.Field("", alias="podIp")

        @pydantic.model_validator(mode="before")
        @classmethod
        def unchanged(cls, value):
            return value

    with spying(PydanticShape, "_is_read") as trial:
        assert len(problems("pydantic", list[Item], [{"podIP": "a"}] * 500)) == 101
    assert trial.call_count == 1


# ---------------------------------------------------------------------- limits


@with_typed_dict
def test_too_many_nested_objects_are_refused_unread(library):
    """When an object has more than 100,000 nested objects, it should name the limit without reading any of them."""
    of_items = library.replace("TypedDict", "attrs")
    validate = validator(library, list[wide(of_items, "first", 2, REQUIRED) | wide(of_items, "second", 2)])
    obj = holding([{}] * 100_001)
    with (lines := Lines()):
        (problem,) = validate(obj)[1]
    assert "more than 100,000 nested objects" in problem.reason
    assert is_constant(problem.reason)
    assert lines.value < 5000


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    "fields",
    [
        lambda: {"spec": [{}] * 100_000},
        lambda: {"metadata": {"managedFields": [{"fieldsV1": {f"f:{n}": {} for n in range(100_001)}}]}, "spec": {}},
        lambda: {"spec": {"template": '{"a": {}} \\' * 100_001, "{" * 100_001: '\\"{'}},
    ],
    ids=["at the limit", "managedFields", "braces in strings"],
)
def test_objects_within_the_limit_are_read(fields):
    """When the excess braces are in `metadata` or in strings, it should read the object."""
    obj = KubeObject(json.dumps({"it": 1, **fields()}).encode(), "a", "shop")
    assert validator("attrs", int)(obj)[0].it == 1


def test_nested_metadata_counts():
    """When the objects are in the `metadata` of a template, it should count them."""
    assert problems("attrs", dict[str, Any], {"metadata": [{}] * 100_000})


def test_small_object_is_not_counted():
    """When an object has no room for too many nested objects, it should not be searched for them."""
    with spying(reader, "has_too_many_objects") as count:
        assert not problems("attrs", list[dict[str, int]], [{}] * 99_000)
    assert not count.called


def test_decode_function_has_the_same_limit():
    """When an object has too many nested objects, it should not call the program's decoder, but still a drain's."""
    decode = mock.Mock(return_value="decoded")
    (problem,) = Validator([], decode)(holding([{}] * 100_001))[1]
    assert "more than 100,000 nested objects" in problem.reason
    assert not decode.called
    assert Validator([], decode)(holding([{}] * 100_000)) == ("decoded", [])
    assert Validator([], PrivateDecoder(decode))(holding([{}] * 100_001)) == ("decoded", [])


type Json = str | dict[str, Json]


def nested(levels: int, characters: int) -> object:
    value: object = "x" * characters
    for _ in range(levels - 1):  # the object itself is the first level
        value = {"a": value}
    return value


@each_library
def test_large_object_may_not_be_deep_for_a_recursive_model(library):
    """When an object of more than 300 kB has more than 64 levels, only a recursive model should refuse it."""
    (problem,) = problems(library, Json, nested(65, 300_000))
    assert "more than 64 levels" in problem.reason
    assert not problems(library, Json, nested(64, 300_000))
    assert not problems(library, Json, nested(100, 1000))
    assert not problems(library, dict[str, Any], nested(100, 300_000))


@each_library
def test_class_that_is_used_twice_is_not_recursive(library):
    """When two attributes have the same class, it should read a large and deep object."""
    part = make(library, values=(dict[str, Any], REQUIRED))
    value = {"old": {"values": nested(100, 300_000)}, "new": {"values": {}}}
    assert not problems(library, make(library, old=(part, REQUIRED), new=(part, REQUIRED)), value)


@pytest.mark.quick_cases(12)
@pytest.mark.parametrize(
    "job",
    [
        jobs.numbers_in_union,
        jobs.undeclared_keys,
        jobs.objects_in_union,
        jobs.distinct_quantities,
        jobs.missing_fields_with_pydantic,
        jobs.deep_recursive_union,
        *(pytest.param(job, id=name) for name, job, _ in growth_decoders.jobs() if not name.endswith("_total")),
    ],
)
async def test_worst_objects_cost_linear_work(job):
    """When one of the costliest objects is ten times as large, it should execute at most eleven times as many lines."""
    await job(10, nullcontext())
    await job(30, small := Lines())
    await job(300, large := Lines())
    assert 0 < large.value <= 11 * small.value
