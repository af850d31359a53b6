"""Random classes and objects: every valid value is read, and a corrupted field is reported."""

from __future__ import annotations  # as in the modules of many users

import copy
import enum
import json
import random
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from fractions import Fraction
from importlib.util import find_spec
from typing import Any, Literal, NamedTuple, Optional

import pytest

from informer import Duration, Quantity
from informer._core.invalid.problems import Path
from informer._models.introspection.classes import camel
from informer._models.read.reader import Reader, UnfitError
from tests.models.reading import LIBRARIES, REQUIRED, THINGS, make, thing

INSTALLED = [library for library in LIBRARIES if library == "dataclass" or find_spec(library)]
WORDS = ["node", "pod", "ip", "cidrs", "id", "max", "tls", "v6"]
TEXTS = ["", "a", "null", "5", 'quote " and \\', "é😀", "10m"]


class Color(enum.Enum):
    RED = "Red"
    GREEN = "Green"


class Sample(NamedTuple):
    """A JSON value, what it must become, and for each place in it some values that must be refused there."""

    json: Any
    expected: Any
    places: list[tuple[Path, list[Any]]]


class Kind(NamedTuple):
    hint: Any
    sample: Callable[[random.Random], Sample]


class Instance(dict):
    """The attributes that an instance of `cls` must have."""

    cls: type


def leaf(hint: Any, good: Callable[[random.Random], tuple[Any, Any]], *bad: Any) -> Kind:
    return Kind(hint, lambda rng: Sample(*good(rng), [((), [*bad, [1], {"a": 1}])]))


def as_it_is(*values: Any) -> Callable[[random.Random], tuple[Any, Any]]:
    return lambda rng: (rng.choice(values),) * 2


def duration(rng: random.Random) -> tuple[str, Duration]:
    hours, milliseconds = rng.randrange(100), rng.randrange(5000)
    return f"{hours}h{milliseconds}ms", Duration(hours=hours, milliseconds=milliseconds)


def quantity(rng: random.Random) -> tuple[Any, Quantity]:
    number, (suffix, factor) = rng.randrange(9999), rng.choice([("m", Fraction(1, 1000)), ("Mi", 2**20), ("", 1)])
    value = Fraction(number * factor)
    return f"{number}{suffix}" if suffix else number, Quantity(value.numerator) / value.denominator


def moment(rng: random.Random) -> tuple[str, datetime]:
    value = datetime(2030, 1, 1, tzinfo=UTC) + timedelta(seconds=rng.randrange(10**8))
    return value.strftime("%Y-%m-%dT%H:%M:%SZ"), value


LEAVES = [
    leaf(str, as_it_is(*TEXTS), 5, True),
    leaf(int, as_it_is(0, -1, 2**62), "5", 1.5, False),
    leaf(float, as_it_is(0.0, 0.25, -1e30), "0.5", True),
    leaf(bool, as_it_is(True, False), "true", 0),
    leaf(int | str, as_it_is(0, 5, "5", "25%"), True, 1.5),
    leaf(Literal["A", "B"], as_it_is("A", "B"), "a", 1),
    leaf(Color, lambda rng: rng.choice([(color.value, color) for color in Color]), "RED", 1),
    leaf(Duration, duration, "1", "1d", 60),
    leaf(Duration | Literal["Never"], lambda rng: rng.choice([duration(rng), ("Never", "Never")]), "never", 0),
    leaf(Quantity, quantity, "1GB", True),
    leaf(datetime, moment, "yesterday", 5),
]


def below(step: str | int, sample: Sample) -> list[tuple[Path, list[Any]]]:
    return [((step, *path), bad) for path, bad in sample.places]


def list_of(item: Kind) -> Kind:
    def sample(rng: random.Random) -> Sample:
        items = [item.sample(rng) for _ in range(rng.randrange(3))]
        places = [place for n, one in enumerate(items) for place in below(n, one)]
        return Sample([one.json for one in items], [one.expected for one in items], [((), ["a", {}]), *places])

    return Kind(list[item.hint], sample)


def map_of(item: Kind) -> Kind:
    def sample(rng: random.Random) -> Sample:
        items = {key: item.sample(rng) for key in rng.sample(["a", "b.c/d", "0", "str", 'é"'], rng.randrange(3))}
        places = [place for key, one in items.items() for place in below(key, one)]
        values = ({key: one.json for key, one in items.items()}, {key: one.expected for key, one in items.items()})
        return Sample(*values, [((), ["a", []]), *places])

    return Kind(dict[str, item.hint], sample)


def any_kind(rng: random.Random, library: str, depth: int) -> Kind:
    choice = rng.randrange(7) if depth else 6
    if choice < 2:
        return (list_of, map_of)[choice](any_kind(rng, library, depth - 1))
    if choice < 4:  # pydantic reads what is inside its models itself
        return class_of(rng, library if library == "pydantic" else rng.choice([library, *INSTALLED]), depth - 1)
    return rng.choice(LEAVES)


def class_of(rng: random.Random, library: str, depth: int) -> Kind:
    names = sorted({"_".join(rng.sample(WORDS, rng.randint(1, 3))) for _ in range(rng.randint(1, 5))})
    kinds = {name: any_kind(rng, library, depth) for name in names}
    optional = {name for name in names if rng.random() < 0.5}
    declared = {name: (Optional[kinds[name].hint], None) for name in optional}  # noqa: UP045
    cls = make(library, **{name: declared.get(name, (kinds[name].hint, REQUIRED)) for name in names})

    def spell(name: str) -> str:
        if library in {"msgspec", "pydantic"}:
            return camel(name)
        first, *others = name.split("_")
        return rng.choice([name, first + "".join(rng.choice([word.title(), word.upper()]) for word in others)])

    def sample(rng: random.Random) -> Sample:
        value, expected, places = {}, Instance(), [((), ["a", [], 1])]
        expected.cls = cls
        for name in rng.sample(names, len(names)):
            key = spell(name)
            if name in optional and rng.random() < 0.3:
                expected[name] = None
                value |= rng.choice([{}, {key: None}])
            else:
                one = kinds[name].sample(rng)
                value[key], expected[name] = one.json, one.expected
                places += below(key, one)
        return Sample(value | rng.choice([{}, {f"unknown{rng.randrange(3)}": [None]}]), expected, places)

    return Kind(cls, sample)


def differences(found: Any, expected: Any, path: Path = ()) -> Iterator[Path]:
    if type(found) is not getattr(expected, "cls", type(expected)):
        yield path
    elif isinstance(expected, Instance):
        for name, value in expected.items():
            yield from differences(getattr(found, name), value, (*path, name))
    elif isinstance(expected, list | dict) and len(found) == len(expected):
        for step in expected if isinstance(expected, dict) else range(len(expected)):
            yield from differences(found[step], expected[step], (*path, step))
    elif found != expected:
        yield path


def spoilt(value: Any, path: Path, bad: Any) -> Any:
    parent = whole = copy.deepcopy(value)
    for step in path[:-1]:
        parent = parent[step]
    parent[path[-1]] = bad
    return whole


@pytest.mark.long
@pytest.mark.parametrize("library", LIBRARIES)
def test_random_models_read_valid_objects_and_report_invalid_fields(library: str) -> None:
    """When a valid object is decoded into a randomly generated model class, every field should get its expected value.
    If one field is then corrupted, decoding should fail and name only that field.
    """
    named = 0
    for seed in range(25):
        rng = random.Random(f"{library} {seed}")
        kind = class_of(rng, library, 3)
        reader = Reader(kind.hint, THINGS)
        for _ in range(5):
            sample = kind.sample(rng)
            for _ in range(2):  # with new keys, and with known ones
                assert [*differences(reader.read(thing(sample.json)), sample.expected)] == [], (seed, sample.json)
            for path, values in rng.sample(sample.places[1:], min(3, len(sample.places) - 1)):
                bad = rng.choice(values)
                with pytest.raises(UnfitError) as caught:
                    reader.read(thing(spoilt(sample.json, path, bad)))
                (problem,) = caught.value.problems
                assert problem.path == path, seed
                if bad and isinstance(bad, list | dict):
                    assert problem.value == ("[...]" if isinstance(bad, list) else "{...}"), seed
                else:
                    assert json.loads(problem.value) == bad, seed
                named += 1
    assert named > 200
