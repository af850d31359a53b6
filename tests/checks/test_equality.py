"""Built-in checks compare by value, so that callers who build the same check share an informer."""

from typing import get_args

from informer import checks
from informer.checks._value_types import TypeName
from tests.checks.schema_cases import SPEC_SCHEMA, crd

KEYS = {"shop/a"}


def every_check() -> list[checks.Check]:
    return [
        *(make("spec.a") for make in (checks.duration, checks.quantity, checks.int_or_string, checks.timestamp)),
        *(checks.of_type("spec.a", name, allow=["Never"]) for name in get_args(TypeName.__value__)),
        checks.timestamp("spec.a", go_type="MicroTime"),
        checks.known_bad(KEYS),
        checks.schema(crd(SPEC_SCHEMA)),
        checks.schema(crd({"type": "object"})),
        checks.schema(crd({"type": "object"}, version="v2")),
    ]


def test_checks_with_the_same_arguments_are_equal() -> None:
    """When a validator such as `checks.duration(path)` is created twice with the same arguments, the two should equal
    each other and no other validator.
    """
    first, second = every_check(), every_check()
    assert first == second
    assert set(first) == set(second)
    assert all(second.count(check) == 1 for check in first)
