"""Generates classes with what people use in each library, and objects for them."""

from __future__ import annotations  # as in the modules of many users

import base64
import dataclasses
import enum
import itertools
import json
import random
import types
from collections.abc import Callable, Mapping, Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal
from ipaddress import IPv4Address
from typing import Annotated, Any, Generic, Literal, NamedTuple, NewType, Optional, TypeVar, Union
from uuid import UUID

import attrs
import msgspec
import pytest

from informer import Duration, Quantity
from informer._core.invalid.problems import Path
from informer._models.introspection.classes import camel

LIBRARIES = ["pydantic", "pydantic dataclass", "msgspec", "attrs"]
T = TypeVar("T")
WORDS = ["node", "pod", "max", "tls", "size", "port"]
_numbers = itertools.count()


class Color(enum.Enum):
    RED = "Red"
    GREEN = "Green"


class Sample(NamedTuple):
    """A JSON value, and for each leaf in it the other values that it may have."""

    json: Any
    leaves: list[tuple[Path, list[Any]]]


class Kind(NamedTuple):
    """A type. attrs reads no JSON, so `make` gives the constructor what it is to get."""

    hint: Any
    sample: Callable[[random.Random], Sample]
    make: Callable[[Any], Any] = lambda value: value
    converter: Any = None


def leaf(hint: Any, *values: Any, changes: bool = True, **options: Any) -> Kind:
    """No two values are read to the same. `changes=False`: the class cannot write what it reads."""

    def sample(rng: random.Random) -> Sample:
        value = rng.choice(values)
        return Sample(value, [((), [one for one in values if one != value])] if changes else [])

    return Kind(hint, sample, **options)


def leaves(library: str) -> list[Kind]:
    plain = [
        leaf(str, "", "a", "null", "é😀", "**********"),
        leaf(int, 0, 7, -(2**40)),
        leaf(float, 1, 0.25),
        leaf(bool, True, False),
        leaf(int | str, 5, "5", "25%"),
        leaf(Literal["A", "B"], "A", "B"),
        leaf(NewType("Name", str), "a", "b"),
        leaf(Any, {"a": [None]}, 1, "x"),
    ]
    times = ("2030-01-02T03:04:05Z", "2030-01-02T05:04:05.000000+01:00", "2031-01-02T03:04:05.120Z")
    if library == "attrs":
        return [
            *plain,
            leaf(Color, "Red", "Green", make=Color),
            leaf(timedelta, "60s", "1.5h", make=Duration.parse),
            leaf(Quantity, "1024Mi", "0.5", make=Quantity),
            leaf(int, "5", 6, converter=int),
            leaf(bytes, "YWJjZA==", "/w==", converter=base64.b64decode),
            leaf(datetime, *times, converter=datetime.fromisoformat),
            leaf(IPv4Address, "10.0.0.1", "10.0.0.2", converter=IPv4Address),
            leaf(Color, "Red", "Green", converter=Color),
            leaf(list[str], "a,b", "c", changes=False, converter=lambda text: text.split(",")),
            leaf(timedelta, 600, 0.5, changes=False, converter=lambda seconds: timedelta(seconds=seconds)),
        ]
    shared = [
        *plain,
        leaf(Color, "Red", "Green"),
        leaf(datetime, *times),
        leaf(date, "2030-01-02", "2030-01-03"),
        leaf(timedelta, "PT600S", "P1D"),
        leaf(Decimal, "1.50", "2"),
        leaf(UUID, str(UUID(int=1)), str(UUID(int=2))),
        leaf(bytes, "YWJjZA==", "/w=="),
        leaf(set[str], ["b", "a"], ["c"]),
        leaf(tuple[int, str], [1, "a"], [2, "b"]),
    ]
    if library == "msgspec":
        return [*shared, leaf(Annotated[int, msgspec.Meta(ge=1)], 1, 2)]
    pydantic = pytest.importorskip("pydantic")
    words = pydantic.BeforeValidator(lambda text: str(text).split(",")), pydantic.PlainSerializer(",".join)
    seconds = pydantic.PlainSerializer(lambda value: int(value.total_seconds()), when_used="json")
    return [
        *shared,
        leaf(Duration, "60s", "1.5h"),
        leaf(Quantity, "1024Mi", "0.5"),
        leaf(pydantic.Base64Bytes, "YWJjZA==", "/w=="),
        leaf(pydantic.SecretStr, "one", "other"),
        leaf(pydantic.Json[list[int]], "[1, 2]", "[]"),
        leaf(pydantic.AnyHttpUrl, "http://a.test", "http://b.test/x"),
        leaf(pydantic.RootModel[list[int]], [1], []),
        leaf(IPv4Address, "10.0.0.1", "10.0.0.2"),
        leaf(Annotated[int, pydantic.Field(strict=False)], "5", 6),
        leaf(Annotated[int, pydantic.BeforeValidator(lambda value: str(value).removesuffix("x"))], "5x", "6", 7),
        leaf(Annotated[list[str], *words], "a,b", "c"),
        leaf(Annotated[timedelta, seconds], 600, 5),
        leaf(Annotated[str, pydantic.AfterValidator(str.lower)], "ABC", "d"),
    ]


def below(step: str | int, sample: Sample) -> list[tuple[Path, list[Any]]]:
    return [((step, *path), others) for path, others in sample.leaves]


@dataclasses.dataclass
class Classes:
    """Makes the types of one model."""

    rng: random.Random
    library: str

    def __post_init__(self) -> None:
        self.leaves = leaves(self.library)

    def read(self, kind: Kind, value: Any) -> Any:
        """The instance that the library itself makes of an object."""
        if self.library == "attrs":
            return kind.make(value)
        if self.library == "msgspec":
            return msgspec.json.decode(json.dumps(value), type=kind.hint)
        return pytest.importorskip("pydantic").TypeAdapter(kind.hint).validate_json(json.dumps(value))

    def any(self, depth: int, *, is_attribute: bool = False) -> Kind:
        makers = [self.list, self.map, self.cls, self.cls, self.union, self.generic]
        if depth and self.rng.random() < 0.5:
            return self.rng.choice(makers)(depth - 1)
        return self.rng.choice([one for one in self.leaves if is_attribute or not one.converter])

    def list(self, depth: int) -> Kind:
        item = self.any(depth)

        def sample(rng: random.Random) -> Sample:
            items = [item.sample(rng) for _ in range(rng.randrange(4))]
            return Sample([one.json for one in items], [x for n, one in enumerate(items) for x in below(n, one)])

        return Kind(self.rng.choice([list, Sequence])[item.hint], sample, lambda values: [*map(item.make, values)])

    def map(self, depth: int) -> Kind:
        item = self.any(depth)

        def sample(rng: random.Random) -> Sample:
            items = {key: item.sample(rng) for key in rng.sample(["a", "b.c/d", "type"], rng.randrange(3))}
            return Sample({k: one.json for k, one in items.items()}, [x for k in items for x in below(k, items[k])])

        hint = self.rng.choice([dict, Mapping])[str, item.hint]
        return Kind(hint, sample, lambda values: {key: item.make(one) for key, one in values.items()})

    def union(self, depth: int) -> Kind:
        """msgspec itself needs a tag. In the others, each class has an attribute that the other lacks."""
        kinds = {tag: self.cls(depth, tag=tag) for tag in ("cat", "dog")}
        hint = Union[tuple(one.hint for one in kinds.values())]  # noqa: UP007
        return Kind(
            hint,
            lambda rng: rng.choice([*kinds.values()]).sample(rng),
            lambda value: kinds["cat" if "cat" in value else "dog"].make(value),
        )

    def generic(self, depth: int) -> Kind:
        item, namespace = self.any(depth), {"__annotations__": {"it": T}, "__module__": __name__}
        cls = self._decorated(f"Box{next(_numbers)}", (Generic[T],), namespace, {})

        def sample(rng: random.Random) -> Sample:
            one = item.sample(rng)
            return Sample({"it": one.json}, below("it", one))

        return Kind(cls[item.hint], sample, lambda value: cls(it=item.make(value["it"])))

    def cls(self, depth: int, tag: str = "") -> Kind:
        rng = self.rng
        names = sorted({"_".join(rng.sample(WORDS, rng.randint(1, 2))) for _ in range(rng.randint(1, 4))})
        kinds = {name: self.any(depth, is_attribute=True) for name in names}
        kinds |= {tag: leaf(bool, True, changes=False)} if tag else {}
        optional = {name for name in names if rng.random() < 0.5 and not kinds[name].converter}
        config = self._config(tag)
        namespace: dict[str, Any] = {"__annotations__": {}, "__module__": __name__}
        keys = {}
        for name, kind in kinds.items():
            namespace["__annotations__"][name] = Optional[kind.hint] if name in optional else kind.hint  # noqa: UP045
            default = {"default": None} if name in optional else {}
            namespace[name], keys[name] = self._field(name, kind, default, config, named=name != tag)
        namespace["__annotations__"]["count"], namespace["count"] = int, 3
        cls = self._decorated(f"Class{next(_numbers)}", (), namespace, config)

        def sample(rng: random.Random) -> Sample:
            value, found = {"type": tag} if "tag" in config else {}, []
            for name, kind in kinds.items():
                if name not in optional or rng.random() < 0.7:
                    one, key = kind.sample(rng), rng.choice(keys[name])
                    value[key] = one.json
                    found += below(key, one)
                elif rng.random() < 0.5:
                    value[keys[name][0]] = None
            unknown = {} if config.get("extra") == "forbid" else {"unknown": [rng.randrange(99)]}
            return Sample(value | rng.choice([{}, unknown]), found)

        def make(value: Any) -> Any:
            given = {name: value[key] for name in kinds for key in keys[name] if value.get(key) is not None}
            return cls(**{name: kinds[name].make(one) for name, one in given.items()})

        return Kind(cls, sample, make)

    def _config(self, tag: str) -> dict[str, Any]:
        if self.library == "msgspec":
            return {"rename": "camel", "omit_defaults": self.rng.random() < 0.3} | ({"tag": tag} if tag else {})
        if self.library == "attrs":
            return {}
        extras = ["ignore", "forbid", *["allow"] * (self.library == "pydantic")]
        return {"alias_generator": camel, "extra": self.rng.choice(extras), "populate_by_name": self.rng.random() < 0.4}

    def _field(self, name: str, kind: Kind, default: Any, config: Any, *, named: bool) -> tuple[Any, Sequence[str]]:
        """The declaration of an attribute, and the keys that objects may have for it."""
        way, other = self.rng.randrange(4) if named else 0, f"x-{name}"
        if self.library == "attrs":
            keys = [other] if way == 1 else [camel(name), name, name.title()] if named else [name]
            return attrs.field(converter=kind.converter, metadata={"json": other} if way == 1 else {}, **default), keys
        if self.library == "msgspec":
            return msgspec.field(name=other if way == 1 else None, **default), [other if way == 1 else camel(name)]
        pydantic = pytest.importorskip("pydantic")
        options, keys = [
            ({}, [camel(name)]),
            ({"alias": other}, [other]),
            ({"validation_alias": other, "serialization_alias": other}, [other]),
            ({"validation_alias": pydantic.AliasChoices(camel(name), other)}, [camel(name), other]),
        ][way]
        return pydantic.Field(**options, **default), keys + [name] * config["populate_by_name"]

    def _decorated(self, name: str, bases: tuple[Any, ...], namespace: dict[str, Any], config: dict[str, Any]) -> Any:
        def new(*first: type, **options: Any) -> Any:
            return types.new_class(name, (*first, *bases), options, lambda body: body.update(namespace))

        if self.library == "attrs":
            return attrs.define(kw_only=True)(new())
        if self.library == "msgspec":
            return new(msgspec.Struct, kw_only=True, **config)
        pydantic = pytest.importorskip("pydantic")
        if self.library == "pydantic":
            return new(pydantic.BaseModel, **config)
        return pydantic.dataclasses.dataclass(new(), config=config or {"alias_generator": camel}, kw_only=True)
