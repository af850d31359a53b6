"""`safe_reason` lets the owner of an invalid object read a program's own words, and nothing else."""

import dataclasses
import json
from typing import Annotated

import attrs
import msgspec
import pytest

from informer import FieldCheck, KubeObject, Problem, safe_reason
from informer._core.invalid.quarantined import summarize_safely
from informer._core.redaction import constant_reasons
from informer._degraded.validator import Validator
from informer.testing import FakeApiServer
from tests.controller.operating import CONFIG_MAPS, EVENTS, LEASES, WEBSITES, website
from tests.controller.reporting.test_quarantine_events import described
from tests.models.reading import REQUIRED, make

from .test_reasons import problems_of

SEE_LOG = "(the operator's log has the reason)"
TEXTS = ["must be odd", "password: needs a digit", "must look like user:name@host", "use ['a', 'b'] or token=none"]


def rejecting(text, error=ValueError):
    def validate(_first, *_others):
        raise error(safe_reason(text))

    return validate


def attrs_spec(validate):
    return attrs.make_class("Spec", {"replicas": attrs.field(type=int, validator=validate)})


def pydantic_spec(validate):
    rule = pytest.importorskip("pydantic").AfterValidator(validate)
    return make("pydantic", "Spec", replicas=(Annotated[int, rule], REQUIRED))


def dataclass_spec(validate):
    return dataclasses.make_dataclass("Spec", [("replicas", int)], namespace={"__post_init__": validate})


def msgspec_spec(validate):
    return msgspec.defstruct("Spec", [("replicas", int)], namespace={"__post_init__": validate})


def summary(spec, *found, **options):
    return summarize_safely(problems_of({"spec": spec}, *found, **options))


@pytest.mark.parametrize("text", TEXTS)
@pytest.mark.parametrize(
    ("library", "spec", "field"),
    [
        ("attrs", attrs_spec, "spec.replicas"),
        ("pydantic", pydantic_spec, "spec.replicas"),
        ("dataclass", dataclass_spec, "spec"),
        ("msgspec", msgspec_spec, "spec"),
    ],
)
def test_owner_reads_the_reason_of_a_validator(library, spec, field, text):
    """When a model's validator raises a marked text, it should be shown whole, even if it looks like credentials."""
    model = make(library, spec=(spec(rejecting(text)), REQUIRED))
    assert summary({"replicas": 2}, model=model) == f"{field} is invalid: {text}"


@pytest.mark.parametrize("text", TEXTS)
def test_owner_reads_the_reason_of_a_check(text):
    """When a check or a rule returns a marked text, it should be shown, also if the problem has no path."""
    problems = [Problem(("spec", "replicas"), "2", safe_reason(text)), Problem((), "", safe_reason(text))]
    assert summary({"replicas": 2}, lambda _: problems) == f"spec.replicas is invalid: {text}; {text}"
    rule = FieldCheck("spec.replicas", lambda _: safe_reason(text), "a count")
    assert summary({"replicas": 2}, rule) == f"spec.replicas is invalid: {text} (expected: a count)"


@pytest.mark.parametrize("text", TEXTS)
@pytest.mark.parametrize("decoder", ["function", "check", "msgspec", "pydantic", "assert"])
def test_owner_reads_the_reason_of_a_decoder(decoder, text):
    """When a `decode=` function, its class library or a check raises a marked text, it should be shown."""
    validate = rejecting(text, AssertionError if decoder == "assert" else ValueError)
    found, decode = ([validate], None) if decoder == "check" else ([], validate)
    if decoder == "msgspec":
        model = make("msgspec", spec=(msgspec_spec(validate), REQUIRED))
        decode = lambda obj: msgspec.json.decode(obj.raw, type=model)
    elif decoder in {"pydantic", "assert"}:
        model = make("pydantic", spec=(pydantic_spec(validate), REQUIRED))
        decode = lambda obj: model.model_validate_json(obj.raw)
    obj = KubeObject.parse(b'{"metadata":{"name":"a"},"spec":{"replicas":2}}')
    assert summarize_safely(Validator(found, decode)(obj)[1]).endswith(text)


@pytest.fixture
async def server():
    async with FakeApiServer([WEBSITES, CONFIG_MAPS, EVENTS, LEASES]) as server:
        yield server


async def test_event_has_the_marked_reason(server):
    """When a validator raises a marked text, it should be in the Event and in `safe_summary`."""
    server.create(WEBSITES, website(replicas=2))
    model = make("attrs", spec=(attrs_spec(rejecting("must be odd")), REQUIRED))
    entry, message = await described(server, namespace="shop", model=model)
    assert entry.safe_summary == "spec.replicas is invalid: must be odd"
    assert entry.safe_summary in message


def test_text_with_a_value_appended_is_not_marked():
    """When a check appends a value to a marked text, it should point to the log."""
    problem = Problem(("spec", "replicas"), "2", safe_reason("must be odd") + ", not 2")
    assert summarize_safely([problem]) == f"spec.replicas is invalid {SEE_LOG}"


@pytest.mark.parametrize(("field", "value"), [("password", "changeme"), ("psk", "changeme"), ("psk", "change me now")])
def test_marked_text_loses_the_hidden_value_that_it_repeats(field, value):
    """When a marked text contains the problem's hidden value, it should be masked in the log and not shown to the owner."""
    problem = Problem(("spec", field), json.dumps(value), safe_reason("must not be changeme or change me now"))
    assert value not in str(problem)
    assert summarize_safely([problem]) == f"spec.{field} is invalid {SEE_LOG}"


def test_reason_of_a_secret_field_stays_hidden():
    """When the validator of a secret field raises a marked text, it should show neither that nor a pointer to the log."""
    pin = attrs.field(type=int, validator=rejecting("must be odd"), repr=False)
    model = make("attrs", spec=(attrs.make_class("Spec", {"pin": pin}), REQUIRED))
    (problem,) = problems_of({"spec": {"pin": 2}}, model=model)
    assert "must be odd" not in str(problem)
    assert summarize_safely([problem]) == "spec.pin is invalid"


async def test_reason_of_a_sensitive_resource_stays_hidden(server):
    """When a check of a sensitive resource returns a marked text, it should be in neither the log nor the Event."""
    server.create(WEBSITES, website())
    check = lambda _: [Problem(("spec",), "{}", safe_reason("must be odd"))]
    entry, message = await described(server, attrs.evolve(WEBSITES, sensitive=True), namespace="shop", checks=[check])
    assert "must be odd" not in entry.summary + entry.safe_summary + message


def test_formatted_texts_do_not_fill_the_memory(monkeypatch):
    """When a program marks ever new texts by mistake, it should keep the first ones, and not show the others."""
    monkeypatch.setattr(constant_reasons, "_OF_PROGRAM", set())
    reasons = [safe_reason(f"must not be {number}") for number in range(20_000)]
    assert sum(map(constant_reasons.is_constant, reasons)) == 10_000
    assert constant_reasons.is_constant(reasons[0])
