"""The objects that cost a model the most, as jobs like those in `growth_cases`. Ten times the usual size is a limit."""

import json
from dataclasses import dataclass
from typing import Any

from informer import Duration, KubeObject, Quantity
from informer._degraded.validator import Validator
from informer._models.read.reader import Reader
from tests.bench.growth_cases import Meter
from tests.models.reading import REQUIRED, THINGS, make


def holding(value: object) -> KubeObject:
    """Return an object whose field `it` has a value."""
    return KubeObject(json.dumps({"it": value}, separators=(",", ":")).encode(), "a", "shop")


def wide(library: str, prefix: str, attributes: int, default: object = 0) -> Any:
    """Return a class with integer attributes, which are required if the default is `REQUIRED`."""
    return make(library, prefix.title(), **{f"{prefix}{number}": (int, default) for number in range(attributes)})


def _validate(library: str, hint: Any, value: object, meter: Meter) -> int:
    validate, obj = Validator([], Reader(make(library, it=(hint, REQUIRED)), THINGS)), holding(value)
    with meter:
        return len(validate(obj)[1])


async def numbers_in_union(size: int, meter: Meter) -> None:
    """Read valid numbers, which the first branch of their union rejects."""
    assert not _validate("attrs", list[Duration | int], [1] * size, meter)


async def undeclared_keys(size: int, meter: Meter) -> None:
    """Read an object that has only undeclared keys into a class of 30 required attributes."""
    keys = {f"k-{number:x}": 1 for number in range(size)}
    assert _validate("attrs", wide("attrs", "field", 30, REQUIRED), keys, meter) == 30


async def objects_in_union(size: int, meter: Meter) -> None:
    """Read valid objects, each with a key of its own, for the second of two classes without a tag."""
    hint = wide("attrs", "first", 10, REQUIRED) | wide("attrs", "last", 10)
    assert not _validate("attrs", list[hint], [{f"key{number:x}": 1} for number in range(size)], meter)


async def distinct_quantities(size: int, meter: Meter) -> None:
    """Read quantities that no cache has, of which the last is invalid."""
    assert _validate("attrs", list[Quantity], [*(f"{number}k" for number in range(size)), "x"], meter) == 1


async def missing_fields_with_pydantic(size: int, meter: Meter) -> None:
    """Read empty objects into a pydantic class of nine required attributes."""
    assert _validate("pydantic", list[wide("pydantic", "field", 9, REQUIRED)], [{}] * size, meter)


@dataclass
class Branch:
    weight: int = 0
    child: Branch | Twig | None = None
    values: list[int] | None = None


@dataclass
class Twig:
    child: Branch | Twig | None = None
    values: list[int] | None = None


async def deep_recursive_union(size: int, meter: Meter) -> None:
    """Read a list with one invalid item, which is below 61 levels of a recursive union without a tag."""
    value: object = {"values": [*[1] * size, ""]}
    for _ in range(61):
        value = {"weight": "", "child": value}
    assert _validate("dataclass", Branch | Twig, value, meter) == 1
