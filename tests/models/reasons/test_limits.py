"""What the owner of an invalid object reads if a value has the right type, but violates a limit or a validator."""

import dataclasses
import enum
import json
import re
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from functools import partial
from typing import Annotated, Any

import attrs
import cattrs
import msgspec
import pytest
from attrs import validators as v

from informer import Duration, InformerFactory, InformerOptions, Quantity, safe_reason
from informer._core.invalid import fix_values
from informer._core.invalid.quarantined import summarize_safely
from informer._models.reasons.decode_errors import problems_of
from informer.resources import SECRETS
from tests.models.reading import REQUIRED, make, problems

pydantic = pytest.importorskip("pydantic")
annotated_types = pytest.importorskip("annotated_types")

SEE_LOG = "x is invalid (the operator's log has the reason)"
MINUTE = Duration.parse("1m")
GIBIBYTE = Quantity.parse("1Gi")
ATTRS_VALIDATORS = {"min_length": v.min_len, "max_length": v.max_len, "pattern": v.matches_re}
ANNOTATED_TYPES = {"min_length": "MinLen", "max_length": "MaxLen", "multiple_of": "MultipleOf"}


class Tier(enum.Enum):
    IRON = "Iron"
    GOLD = "Gold"


def with_validator(hint, validator, name="x", **options):
    return attrs.make_class(
        "Spec", {name: attrs.field(validator=validator, **options)}, class_body=annotated(name, hint)
    )


def annotated(name, hint):
    return {"__annotations__": {name: hint}}


def with_hint(library, hint):
    if library == "pydantic dataclass":
        return pydantic.dataclasses.dataclass(type("Spec", (), annotated("x", hint)))
    return make(library, "Spec", x=(hint, REQUIRED))


def with_limit(style, hint, name, limit):
    if style == "attrs":
        return with_validator(hint, (ATTRS_VALIDATORS.get(name) or getattr(v, name))(limit))
    if style == "annotated_types":
        metadata = getattr(annotated_types, ANNOTATED_TYPES.get(name, name.title()))(limit)
        return with_hint("pydantic", Annotated[hint, metadata])
    declare = pydantic.Field if style.startswith("pydantic") else msgspec.Meta
    return with_hint(style, Annotated[hint, declare(**{name: limit})])


def summary(model, value, key="x"):
    return summarize_safely(problems(model, {key: value}))


def expecting(words, path="x"):
    return f"{path} is invalid (expected: {words})"


def rejects(*_arguments):
    raise ValueError("no good")


PYDANTIC = ["pydantic", "pydantic dataclass", "annotated_types"]
META = ["msgspec", "dataclass"]
EVERY = ["attrs", *PYDANTIC, *META]
LIMITS = [
    (EVERY, int, "ge", 0, -1, "at least 0"),
    (EVERY, int | None, "gt", 0, 0, "more than 0"),
    (EVERY, float, "le", 1.5, 2, "at most 1.5"),
    (EVERY, float, "lt", 1, 1.0, "less than 1"),
    (EVERY, str, "min_length", 3, "éé", "a length of at least 3"),
    (EVERY, list[int], "max_length", 1, [1, 2], "a length of at most 1"),
    (EVERY, dict[str, int], "min_length", 1, {}, "a length of at least 1"),
    (["attrs", *PYDANTIC[:2], *META], str, "pattern", r"^v\d+$", "latest", r"a match of ^v\d+$"),
    ([*PYDANTIC, *META], int, "multiple_of", 2, 3, "a multiple of 2"),
    (["attrs", *META], bytes, "min_length", 4, "YWJj", "a length of at least 4"),
    (["attrs", *PYDANTIC], Duration, "ge", MINUTE, "1s", "at least 1m0s"),
    (["attrs", *PYDANTIC], Duration, "le", timedelta(hours=1), "2h", "at most 1h0m0s"),
    (["attrs", *PYDANTIC], Quantity, "le", GIBIBYTE, "2Gi", "at most 1Gi"),
    (["attrs", *PYDANTIC], date, "ge", date(2030, 1, 2), "2020-01-01", "at least 2030-01-02"),
    (
        ["attrs", *PYDANTIC],
        datetime,
        "gt",
        datetime(2030, 1, 2, tzinfo=UTC),
        "2020-01-01T00:00:00Z",
        "more than 2030-01-02T00:00:00Z",
    ),
    (["pydantic"], Decimal, "decimal_places", 1, "1.25", "at most 1 decimal places"),
]


@pytest.mark.quick_cases(12)
@pytest.mark.parametrize(
    ("style", "hint", "name", "limit", "value", "words"), [(style, *row) for styles, *row in LIMITS for style in styles]
)
def test_violated_limit_is_stated(style, hint, name, limit, value, words):
    """When a value has the right type but violates a declared limit, it should state that limit instead of the type."""
    assert summary(with_limit(style, hint, name, limit), value) == expecting(words)


@pytest.mark.quick_cases(13)
@pytest.mark.parametrize("style", EVERY)
@pytest.mark.parametrize("value", ["5", "-5", 1.5, True, [], {}], ids=json.dumps)
def test_wrong_type_is_still_stated(style, value):
    """When a value of a field with a limit has the wrong type, it should state the type."""
    assert summary(with_limit(style, int, "ge", 0), value) == expecting("an integer")


@pytest.mark.parametrize("library", ["msgspec", "attrs", "pydantic"])
def test_limits_inside_lists_and_unions(library):
    """When a list item or a branch of a union has a limit, it should state the limit for the value's own type."""
    declare = pydantic.Field if library == "pydantic" else msgspec.Meta
    port = Annotated[int, declare(ge=1, le=65535, description="a port")]
    name = Annotated[str, declare(max_length=3)]
    assert summary(with_hint(library, list[port]), [1, 0]) == expecting("at least 1", "x[1]")
    assert summary(with_hint(library, port | name), 70000) == expecting("at most 65535")
    assert summary(with_hint(library, port | name), "metrics") == expecting("a length of at most 3")
    assert summary(with_hint(library, port | name), True) == expecting("an integer or a string")


def test_limits_of_parts_name_the_part():
    """When a limit applies to the parts of a list or map, but the whole is rejected, it should say which part is meant."""
    items = with_validator(list[int], v.deep_iterable([v.instance_of(int), v.ge(0)], v.max_len(2)))
    assert summary(items, [1, -1]) == expecting("at least 0 for each item")
    assert summary(items, [1, 1, 1]) == expecting("a length of at most 2")
    entries = with_validator(dict[str, int], v.deep_mapping(v.max_len(2), v.ge(0)))
    assert summary(entries, {"abc": 1}) == expecting("a length of at most 2 for each key")
    assert summary(entries, {"a": -1}) == expecting("at least 0 for each value")
    keys = with_hint("msgspec", dict[Annotated[str, msgspec.Meta(max_length=2)], int])
    assert summary(keys, {"abc": 1}) == expecting("a length of at most 2 for each key")
    in_dataclass = with_hint("pydantic dataclass", list[pydantic.NonNegativeInt])
    assert summary(in_dataclass, [1, -1]) == expecting("at least 0 for each item")


def test_combined_and_converted_attrs_validators():
    """When attrs validators are combined or follow a converter, it should state what the value has violated."""
    assert summary(with_validator(int | None, v.optional([v.ge(0), v.le(9)])), 10) == expecting("at most 9")
    assert summary(with_validator(int, v.or_(v.le(0), v.ge(9))), 5) == expecting("at most 0 or at least 9")
    assert summary(with_validator(int, v.or_(v.le(0), rejects)), 5) == SEE_LOG
    assert summary(with_validator(int, v.ge(0), converter=int), "-1") == expecting("at least 0")


def test_pydantic_limit_after_a_validator_or_in_the_config():
    """When pydantic applies a limit after a validator, or takes it from the class's config, it should be stated too."""
    hint = Annotated[str, pydantic.AfterValidator(str.lower), pydantic.Field(pattern=re.compile("^a"), min_length=3)]
    assert summary(with_hint("pydantic", hint), "bbb") == expecting("a match of ^a")
    assert summary(with_hint("pydantic", hint), "a") == expecting("a length of at least 3")
    short = pydantic.create_model("Spec", __config__={"str_max_length": 2}, x=(str, ...))
    assert summary(short, "abc") == expecting("a length of at most 2")


@pytest.mark.parametrize("library", ["attrs", "pydantic"])
def test_limit_that_is_met_is_not_stated(library):
    """When a validator of the program rejects a value that meets the declared limit, it should not state that limit."""
    if library == "attrs":
        model = with_validator(int, [v.ge(0), rejects])
    else:
        model = with_hint(library, Annotated[int, pydantic.Field(ge=0), pydantic.AfterValidator(lambda _: rejects())])
    assert summary(model, 1) == SEE_LOG
    assert summary(model, -1) == expecting("at least 0")


def test_limit_from_another_field_is_not_stated():
    """When a validator computes a limit from another field, it should state neither that nor the declared limit."""

    @attrs.frozen
    class WithAttrs:
        budget: int
        x: int = attrs.field(validator=[v.le(9000), lambda self, field, x: v.le(self.budget)(self, field, x)])

    class WithPydantic(pydantic.BaseModel):
        budget: int
        x: int = pydantic.Field(le=9000)

        @pydantic.field_validator("x")
        @classmethod
        def within_budget(cls, x, info):
            return pydantic.TypeAdapter(Annotated[int, pydantic.Field(le=info.data["budget"])]).validate_python(x)

    for model in (WithAttrs, WithPydantic):
        assert summarize_safely(problems(model, {"budget": 4711, "x": 5000})) == SEE_LOG


def test_arguments_of_the_programs_own_validator_are_no_limits():
    """When a validator of the program only resembles a declared limit, it should not be stated as one."""

    @attrs.frozen
    class Allowed:
        options: tuple[str, ...]
        __call__ = rejects

    def at_most(value, le):
        return pydantic.TypeAdapter(Annotated[int, pydantic.Field(le=le)]).validate_python(value)

    assert summary(with_validator(str, Allowed(("alice", "bob"))), "eve") == SEE_LOG
    assert summary(with_hint("pydantic", Annotated[int, pydantic.AfterValidator(partial(at_most, le=3))]), 4) == SEE_LOG


def test_fix_command_keeps_the_type_of_an_untyped_field():
    """When a field without a type violates a bound, its fix command should not turn the new number into a string."""
    (problem,) = problems(with_validator(Any, v.ge(0)), {"x": -1})
    assert problem.expected == "at least 0"
    assert not fix_values.for_scripts(problem, "VALUE").json.startswith('"')


# ---------------------------------------------------------------------- choices


@pytest.mark.parametrize(
    ("hint", "options", "value", "words"),
    [
        (str, {"Iron", "Gold"}, "Tin", "one of Gold, Iron"),
        (str | None, ["Iron", None, "Gold"], "Tin", "one of Gold, Iron"),
        (str, Tier, "Tin", "one of Gold, Iron"),
        (Tier, (Tier.GOLD,), "Iron", "one of Gold"),
        (int | str, frozenset({"auto", 1}), 2, "one of 1, auto"),
        (int, {*range(5, 16)}, 0, "one of 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, ..."),
        (int, range(1, 65536), 0, "from 1 to 65535"),
    ],
)
def test_choices_are_listed_in_order(hint, options, value, words):
    """When a value is not among the options of `in_`, it should list at most ten of them, sorted."""
    assert summary(with_validator(hint, v.in_(options)), value) == expecting(words)


@pytest.mark.parametrize(
    "options",
    [{"guest", "x7Gq2LmZ9pR4vT1c"}, {"https://alice.example.test/hook"}, {"alice": 1}.keys(), "alice bob", ()],
    ids=["one token", "URL", "live container", "string", "none"],
)
def test_choices_that_may_be_private_are_omitted(options):
    """When the log would hide one of the options, or they can change at run time, it should list none of them."""
    assert summary(with_validator(str, v.in_(options)), "eve") == SEE_LOG


@pytest.mark.parametrize("value", ["tulip", "", None])
def test_choices_of_a_secret_field_are_omitted(value):
    """When a field is secret by its name, its declaration or its parent, it should list none of its options."""
    words = v.in_({"sunflower"})
    in_secret_parent = with_validator(with_validator(str | None, words), None, repr=False)
    found = [
        *problems(with_validator(str | None, words, "token"), {"token": value}),
        *problems(with_validator(list[str | None], v.deep_iterable(words), "tokens"), {"tokens": [value]}),
        *problems(with_validator(list[str | None], v.deep_iterable(words), "token"), {"token": [value]}),
        *problems(with_validator(str | None, words, repr=False), {"x": value}),
        *problems(with_validator(str | None, v.or_(words, v.min_len(30)), repr=False), {"x": value}),
        *problems(in_secret_parent, {"x": {"x": value}}),
    ]
    assert "sunflower" not in summarize_safely(found)
    assert not [problem for problem in found if "sunflower" in problem.expected]


@pytest.mark.parametrize(("pattern", "is_shown"), [("sunflower|daisy", False), ("[a-z]{12}", True)])
def test_pattern_that_lists_a_secret_fields_values_is_omitted(pattern, is_shown):
    """When the pattern of a secret field has alternatives, it should be treated like a list of options."""
    in_pydantic = with_hint("pydantic", Annotated[str, pydantic.Field(pattern=pattern, repr=False)])
    for model in (with_validator(str, v.matches_re(pattern), repr=False), in_pydantic):
        assert (pattern in summarize_safely(problems(model, {"x": "tulip"}))) == is_shown


async def test_choices_of_a_sensitive_resource_are_omitted(server):
    """When a Secret has a value that is not among the options, it should list none of them."""
    server.add_resource(SECRETS)
    server.create(SECRETS, {"metadata": {"name": "a", "namespace": "shop"}, "type": "other"})
    async with server.api_client() as api, InformerFactory(api, options=InformerOptions(registry=None)) as factory:
        lister = factory.informer(SECRETS, model=with_validator(str, v.in_({"sunflower"}), "type")).lister
        await factory.wait_for_sync()
        (entry,) = lister.withheld()
    assert entry.safe_summary == "type is missing or invalid"
    assert "sunflower" not in entry.summary


# ---------------------------------------------------------------------- validators of the program

VALUES = [(int, 2), (str, "a"), (Duration, "1m"), (Quantity, "1"), (list[int], [1]), (dict[str, int], {"a": 1})]
RULES = ["attrs", "dataclass", "msgspec", "pydantic", "pydantic dataclass"]


def with_rule(library, hint, rule):
    """Return a class whose optional field `x` is checked by `rule`."""

    def post_init(self):
        if self.x is not None:
            rule()

    if library == "attrs":
        return with_validator(hint, rule)
    if library == "pydantic":
        return with_hint(library, Annotated[hint, pydantic.AfterValidator(lambda _: rule())])
    body = annotated("x", hint | None) | {"x": None, "__post_init__": post_init}
    if library == "msgspec":
        return type(msgspec.Struct)("Spec", (msgspec.Struct,), body)
    decorate = dataclasses.dataclass if library == "dataclass" else pydantic.dataclasses.dataclass
    return decorate(type("Spec", (), body))


@pytest.mark.quick_cases(15)
@pytest.mark.parametrize("library", RULES)
@pytest.mark.parametrize(("hint", "value"), VALUES)
def test_free_text_points_to_the_log(library, hint, value):
    """When a validator rejects a value in its own words, it should name no type, and point to the log."""
    (problem,) = problems(with_rule(library, hint, rejects), {"x": value})
    assert summarize_safely([problem]) == SEE_LOG
    assert "no good" in problem.reason


@pytest.mark.parametrize("library", RULES)
@pytest.mark.parametrize("reason", ["must be odd", "password: needs a digit"])
def test_safe_reason_is_shown_without_a_type(library, reason):
    """When a validator rejects a value with `safe_reason`, it should show that reason and nothing else."""

    def rule(*_arguments):
        raise ValueError(safe_reason(reason))

    assert summary(with_rule(library, int, rule), 2) == f"x is invalid: {reason}"


@pytest.mark.parametrize("library", ["attrs", "msgspec", "pydantic", "cattrs"])
def test_safe_reason_is_shown_from_a_decode_function(library):
    """When a validator that a `decode=` function has run raises with `safe_reason`, it should show that reason."""

    def rule(*_arguments):
        raise ValueError(safe_reason("must be odd"))

    cls = with_rule(library.removeprefix("c"), int, rule)
    decoders = {
        "attrs": lambda: cls(x=2),
        "msgspec": lambda: msgspec.convert({"x": 2}, cls),
        "pydantic": lambda: cls.model_validate({"x": 2}),
        "cattrs": lambda: cattrs.structure({"x": 2}, cls),
    }
    with pytest.raises((ValueError, ExceptionGroup)) as caught:
        decoders[library]()
    assert summarize_safely(problems_of(caught.value, b'{"x":2}')) in {"must be odd", "x is invalid: must be odd"}


def test_rejected_object_is_not_said_to_need_an_object():
    """When an object or a fixed tuple is rejected as a whole, it should name no type, and point to the log."""
    required = annotated("a", int)
    with_post_init = dataclasses.dataclass(type("Inner", (), required | {"__post_init__": rejects}))
    check = pydantic.model_validator(mode="after")(lambda self: rejects())
    with_model_validator = type("Inner", (pydantic.BaseModel,), required | {"check": check})
    for inner in (with_post_init, with_model_validator):
        for library in ("attrs", "pydantic"):
            assert summary(with_hint(library, inner), {"a": 1}) == SEE_LOG
            assert summary(with_hint(library, inner), 1) == expecting("an object")
    for library in ("attrs", "pydantic"):
        assert summary(with_hint(library, tuple[int, int]), [1, 2, 3]) == SEE_LOG


@pytest.mark.parametrize("library", RULES)
def test_unparsable_duration_keeps_its_explanation(library):
    """When a duration with a validator cannot be parsed, it should still say why, and what a duration looks like."""
    assert re.fullmatch(
        r"x is invalid: not a duration: .*unit.* \(expected: a duration such as 10m\)",
        summary(with_rule(library, Duration, rejects), "1d"),
    )


def test_secret_field_does_not_point_to_the_log():
    """When a validator rejects a secret field, it should not point to the log, which hides the reason too."""
    assert summary(with_validator(str, rejects, repr=False), "sunflower") == "x is invalid"
    assert summary(with_validator(str, v.min_len(12), repr=False), "sunflower") == expecting("a length of at least 12")
