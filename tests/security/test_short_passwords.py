"""A rejected value that looks like a name is hidden if it could be a password, and shown if it is an enum's typo."""

import enum
from typing import Annotated, Literal

import attrs
import msgspec
import pytest

from informer import Duration, KubeObject, checks
from informer._degraded.validator import Validator
from informer._models.read.reader import Reader
from tests.checks.schema_cases import crd
from tests.models.reading import REQUIRED, each_library, make

from .test_reasons import HOOKS


class Tier(enum.Enum):
    GOLD = "Gold"
    IRON = "Iron"


def logged(spec, *found, decode=None):
    obj = KubeObject.parse(msgspec.json.encode({"metadata": {"name": "a"}, "spec": spec}))
    (problem,) = Validator(found, decode)(obj)[1]
    return str(problem)


def with_field(library, hint):
    return make(library, spec=(make(library, "Spec", psk=(hint, REQUIRED)), REQUIRED))


def at_least_12(library):
    if library == "pydantic":
        return Annotated[str, pytest.importorskip(library).Field(min_length=12)]
    return Annotated[str, msgspec.Meta(min_length=12)]


def decoder(library, model):
    return {
        "msgspec": lambda obj: msgspec.json.decode(obj.raw, type=model),
        "pydantic": lambda obj: model.model_validate_json(obj.raw),
    }[library]


def schema_of(field):
    return checks.schema(crd({"type": "object", "properties": {"psk": field}}))


def assert_hidden(line):
    assert " is *** (9 characters): " in line
    assert "sunflower" not in line


@pytest.mark.parametrize("library", ["msgspec", "pydantic"])
def test_name_that_is_too_short_is_hidden(library):
    """When a name fails a minimum length, a model and a decoder should show only its length."""
    model = with_field(library, at_least_12(library))
    assert_hidden(logged({"psk": "sunflower"}, decode=Reader(model, HOOKS)))
    assert_hidden(logged({"psk": "sunflower"}, decode=decoder(library, model)))


@each_library
@pytest.mark.parametrize("hint", ["reference", list[str], dict[str, str]], ids=str)
def test_name_in_place_of_a_reference_is_hidden(library, hint):
    """When a name stands where an object or a list is expected, a model should show only its length."""
    hint = make(library, "SecretRef", name=(str, REQUIRED)) if hint == "reference" else hint
    assert_hidden(logged({"psk": "sunflower"}, decode=Reader(with_field(library, hint), HOOKS)))


@pytest.mark.parametrize(
    "check",
    [
        schema_of({"type": "string", "minLength": 12}),
        schema_of({"type": "string", "pattern": "[0-9]"}),
        schema_of({"type": "object"}),
        checks.of_type("spec.psk", "object"),
        checks.of_type("spec.psk", "base64"),
        checks.duration("spec.psk.ttl"),
    ],
    ids=["minLength", "pattern", "schema's type", "type", "base64", "parent"],
)
def test_name_that_a_check_rejects_is_hidden(check):
    """When a built-in check rejects a name in a field that may hold free text, it should show only its length."""
    assert_hidden(logged({"psk": "sunflower"}, check))


def test_name_in_an_environment_variable_is_hidden_in_its_own_reason():
    """When a validator quotes the value of an environment variable that it rejects, it should mask that too."""

    def from_a_secret(_self, _attribute, value):
        raise ValueError(f"{value!r} must come from a Secret")

    variable = attrs.make_class("Variable", {"value": attrs.field(type=str, validator=from_a_secret)})
    model = make("attrs", spec=(make("attrs", "Spec", env=(list[variable], REQUIRED)), REQUIRED))
    line = logged({"env": [{"value": "sunflower"}]}, decode=Reader(model, HOOKS))
    assert line.startswith("spec.env[0].value is *** (9 characters): '***' must come from a Secret")


@pytest.mark.quick_cases(11)
@each_library
@pytest.mark.parametrize(
    "hint",
    [Tier, Tier | None, Literal["Gold", "Iron"], Literal["Gold"], Literal["Gold"] | int, int, bool, Duration],
    ids=str,
)
def test_typo_is_shown_by_a_model(library, hint):
    """When a field of a model cannot hold free text, it should show the name that it rejects."""
    assert ' is "Glod": ' in logged({"psk": "Glod"}, decode=Reader(with_field(library, hint), HOOKS))


@pytest.mark.parametrize("library", ["msgspec", "pydantic"])
@pytest.mark.parametrize("hint", [Tier, Literal["Gold", "Iron"], int], ids=str)
def test_typo_is_shown_by_a_decoder(library, hint):
    """When a class library rejects an enum's typo inside a `decode=` function, it should show the typo."""
    assert ' is "Glod": ' in logged({"psk": "Glod"}, decode=decoder(library, with_field(library, hint)))


def test_typo_is_shown_by_a_validator_of_choices():
    """When attrs' `in_` rejects a typo, it should show the typo."""
    spec = attrs.make_class("Spec", {"psk": attrs.field(type=str, validator=attrs.validators.in_(["Gold", "Iron"]))})
    assert ' is "Glod": ' in logged({"psk": "Glod"}, decode=Reader(make("attrs", spec=(spec, REQUIRED)), HOOKS))


@pytest.mark.parametrize(
    "check",
    [
        schema_of({"type": "string", "enum": ["Gold"]}),
        schema_of({"type": "string", "format": "date-time"}),
        schema_of({"type": "string", "format": "duration"}),
        schema_of({"type": "integer"}),
        checks.of_type("spec.psk", "enum", allow=["Gold"]),
        checks.of_type("spec.psk", "integer", allow=["Gold"]),
        checks.duration("spec.psk", allow=["Gold"]),
        checks.quantity("spec.psk"),
    ],
)
def test_typo_is_shown_by_a_check(check):
    """When a built-in check rules out free text, it should show the name that it rejects."""
    assert ' is "Glod": ' in logged({"psk": "Glod"}, check)
