"""Objects that are full of invalid values, as jobs like those in `growth_cases`. Ten times the usual size is 1.5 MB.

pydantic and cattrs collect every error, so each shape has five jobs:

- `SHAPE.model` reads the object into a pydantic class.
- `SHAPE.pydantic_total` and `SHAPE.cattrs_total` are the whole validation with such a `decode` function.
- `SHAPE.after_pydantic` and `SHAPE.after_cattrs` are what the library adds to the call of that function.

The first three run with the garbage collector, as in a program, because the errors can give it more work than the decoder.
"""

import gc
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, NamedTuple

import pytest

from informer import Duration, KubeObject, Quantity
from informer._degraded.validator import Validator
from informer._models.read.reader import Reader
from tests.bench.growth_cases import Job, Meter
from tests.bench.growth_models import holding
from tests.models.reading import REQUIRED, THINGS, make


class Shape(NamedTuple):
    """The type of a field in a class library, and an invalid value of a given size for it."""

    hint: Callable[[str], Any]
    value: Callable[[int], object]
    usual_size: int

    def model(self, library: str) -> Any:
        return make(library, it=(self.hint(library), REQUIRED))


def _ports(library: str) -> Any:
    return list[make(library, "Port", name=(str, REQUIRED), port=(int, REQUIRED))]


def _distinct(size: int) -> list[str]:
    return [f"{number}x" for number in range(size)]


SHAPES = {
    "same_durations": Shape(lambda _: list[Duration], lambda size: ["a:"] * size, 30_000),
    "numbers_as_durations": Shape(lambda _: list[Duration], lambda size: [1] * size, 74_900),
    "distinct_durations": Shape(lambda _: list[Duration], _distinct, 16_000),
    "distinct_sizes": Shape(lambda _: list[Quantity], _distinct, 16_000),
    "strings_as_integers": Shape(lambda _: list[int], lambda size: ["a"] * size, 37_400),
    "map_of_strings": Shape(lambda _: dict[str, int], lambda size: dict.fromkeys(_distinct(size), "a"), 11_500),
    "missing_ports": Shape(_ports, lambda size: [{"name": "ab"}] * size, 9_999),
}


def _pydantic_decoder(shape: Shape) -> Callable[[KubeObject], object]:
    model = shape.model("pydantic")
    return lambda obj: model.model_validate_json(obj.raw)


def _cattrs_decoder(shape: Shape) -> Callable[[KubeObject], object]:
    converter = pytest.importorskip("cattrs").Converter()
    converter.register_structure_hook(Duration, lambda value, _: Duration.parse(value))
    converter.register_structure_hook(Quantity, lambda value, _: Quantity(value))
    model = shape.model("attrs")
    return lambda obj: converter.structure(obj.to_dict(), model)


def _reader(shape: Shape) -> Reader[Any]:
    return Reader(shape.model("pydantic"), THINGS)


async def _total(decoder: Callable[[Shape], Any], shape: Shape, size: int, meter: Meter) -> None:
    validate, obj = Validator([], decoder(shape)), holding(shape.value(size))
    gc.collect(0)
    with meter:
        gc.enable()  # the meter has disabled it
        assert validate(obj)[1]
        gc.collect(0)  # whatever was left for the collector while it was paused


async def _after_call(decoder: Callable[[Shape], Any], shape: Shape, size: int, meter: Meter) -> None:
    decode, obj = decoder(shape), holding(shape.value(size))
    with pytest.raises((ValueError, ExceptionGroup)) as caught:
        decode(obj)

    def replay(given: KubeObject) -> object:
        if given is obj:
            raise caught.value
        return decode(given)  # a call with a changed copy counts as the library's work

    with meter:
        assert Validator([], replay)(obj)[1]


def jobs() -> Iterator[tuple[str, Job, int]]:
    """Yield the name, the function and the usual size of each job."""
    for name, shape in SHAPES.items():
        yield f"{name}.model", partial(_total, _reader, shape), shape.usual_size
        for library, decoder in {"pydantic": _pydantic_decoder, "cattrs": _cattrs_decoder}.items():
            yield f"{name}.{library}_total", partial(_total, decoder, shape), shape.usual_size
            yield f"{name}.after_{library}", partial(_after_call, decoder, shape), shape.usual_size
