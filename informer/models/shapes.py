"""Shapes: what a model expects at each place of an object. `hints` makes them of type hints.

`Shape.read` defines what fits. It goes down the JSON text value by value, lets msgspec check each, and names every bad
field. `Shape.mirror` is a shortcut for good objects: one Struct for each class, so that msgspec reads all in one pass. It
takes a quarter of the time, and can only say "fits" or "look closer".
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from contextvars import ContextVar
from functools import lru_cache
from typing import Annotated, Any, Optional, TypeAlias

import msgspec
from attrs import Factory, define, field
from msgspec import Raw

from informer.core.problems import Path, Problem
from informer.models import decode_errors
from informer.models.classes import Attribute
from informer.models.expected import MISSING, Expected
from informer.models.members import fold, nearest_first

_log = logging.getLogger("informer.models")

# A type for msgspec, and the function that makes the model's value of what msgspec returns; None if that is the value.
Mirror: TypeAlias = tuple[Any, Callable[[Any], Any] | None]
Mirrors: TypeAlias = dict["Shape", Mirror]

_results: ContextVar[dict[tuple[Shape, Path, bytes], tuple[Any, list[Problem]]]] = ContextVar("results of unions")

NULL = b"null"
RAW_NULL = Raw(NULL)
_OPENINGS = {b"{": "object", b"[": "array"}
MOST_PROBLEMS = 100
"""Of one list or map. To name 300,000 bad items would hold the event loop for seconds."""
MOST_SKIPPED = 64
"""How many unknown keys of one class a mirror learns. An object with others is read without the shortcut."""
_MOST_SPELLINGS = 4
NAMEABLE = re.compile(r"[ !#-\[\]-~]{1,100}")  # what msgspec takes for the name of a field


@define(eq=False)
class Shape:
    """What must be at one place of an object."""

    expected: Expected

    @property
    def nullable(self) -> bool:
        """Null is one of its values."""
        return False

    @property
    def empty(self) -> bytes:
        """The text that null stands for in a list or a map, as in Go."""
        return b""

    def read(self, raw: bytes, path: Path, problems: list[Problem]) -> Any:
        """Return the value of a JSON text. It is void if `problems` has grown."""
        raise NotImplementedError

    def mirror(self, _done: Mirrors) -> Mirror:
        """Return the shortcut; by default it leads to `read`."""
        return Raw, self._read_or_raise

    def _read_or_raise(self, raw: Raw) -> Any:
        problems: list[Problem] = []
        value = self.read(bytes(raw), (), problems)
        if problems:
            raise ValueError
        return value

    def _decode(self, decode: Callable[[bytes], Any], raw: bytes, path: Path, problems: list[Problem]) -> Any:
        try:
            return decode(raw)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            problems.append(self.expected.problem(raw, path, str(error)))
            return None


@define(eq=False)
class Plain(Shape):
    """A type that msgspec reads by itself, such as `int` or an enum."""

    hint: Any
    decode: Callable[[bytes], Any]

    def read(self, raw: bytes, path: Path, problems: list[Problem]) -> Any:  # noqa: D102
        return self._decode(self.decode, raw, path, problems)

    def mirror(self, done: Mirrors) -> Mirror:  # noqa: D102
        return super().mirror(done) if self.hint is Raw else (self.hint, None)


@define(eq=False)
class Parsed(Shape):
    """A value in one of Go's formats: the rule of a check says if it is right, and `parse` reads its JSON text."""

    rule: Callable[[bytes], str | None]
    parse: Callable[[bytes], object]
    _remembered: Callable[[bytes], tuple[str | None, object]] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._remembered = lru_cache(256)(self._judge)  # most objects have the same few, and parsing takes 8 µs

    def _judge(self, raw: bytes) -> tuple[str | None, object]:
        reason = self.rule(raw)
        return reason, None if reason else self.parse(raw)

    def read(self, raw: bytes, path: Path, problems: list[Problem]) -> Any:  # noqa: D102
        reason, value = self._remembered(raw) if len(raw) < 64 else self._judge(raw)
        if reason:
            problems.append(self.expected.problem(raw, path, reason))
        return value


@define(eq=False)
class Nullable(Shape):
    """`X | None`."""

    inner: Shape

    @property
    def nullable(self) -> bool:  # noqa: D102
        return True

    def read(self, raw: bytes, path: Path, problems: list[Problem]) -> Any:  # noqa: D102
        return None if raw == NULL else self.inner.read(raw, path, problems)

    def mirror(self, done: Mirrors) -> Mirror:  # noqa: D102
        hint, make = self.inner.mirror(done)
        if hint is Raw:
            return super().mirror(done)
        return Optional[hint], make and (lambda value: None if value is None else make(value))  # noqa: UP045


@define(eq=False)
class Collection(Shape):
    """A list, tuple or set; or a map, if it has a type for `keys`. `limits` are msgspec's, such as a least length."""

    item: Shape
    make: Callable[[Any], Any]
    keys: Any = None
    limits: tuple[msgspec.Meta, ...] = ()
    _split: Callable[[bytes], Any] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._split = msgspec.json.Decoder(self._of(Raw)).decode

    @property
    def empty(self) -> bytes:  # noqa: D102
        return b"[]" if self.keys is None else b"{}"

    def _of(self, item: Any) -> Any:
        hint: Any = list[item] if self.keys is None else dict[self.keys, item]  # type: ignore[name-defined]
        return Annotated[(hint, *self.limits)] if self.limits else hint

    def read(self, raw: bytes, path: Path, problems: list[Problem]) -> Any:  # noqa: D102
        before = len(problems)
        parts = self._decode(self._split, raw, path, problems) or ()
        values = {}
        for key, part in parts.items() if isinstance(parts, dict) else enumerate(parts):
            if self.keys is None:
                values[key] = self.item.read(bytes(part), (*path, key), problems)
            elif part != RAW_NULL or self.item.nullable:
                values[key] = self.item.read(bytes(part), (*path, str(msgspec.to_builtins(key))), problems)
            if len(problems) - before >= MOST_PROBLEMS:
                break
        return self.make(values.values() if self.keys is None else values) if len(problems) == before else None

    def mirror(self, done: Mirrors) -> Mirror:  # noqa: D102
        (hint, one), make = self.item.mirror(done), self.make
        if one is None:
            return self._of(hint), None if make in {list, dict} else make
        if self.keys is None:
            return self._of(hint), lambda values: make(map(one, values))
        return self._of(hint), lambda values: make(zip(values, map(one, values.values()), strict=True))


@define(eq=False)
class Choice(Shape):
    """A union: the first branch that fits."""

    branches: Sequence[Shape]

    @property
    def empty(self) -> bytes:  # noqa: D102
        return next((branch.empty for branch in self.branches if branch.empty), b"")

    def read(self, raw: bytes, path: Path, problems: list[Problem]) -> Any:  # noqa: D102
        # An object or a list can only be meant for a branch that takes one, and that names the field.
        meant = [branch for branch in self.branches if _OPENINGS.get(raw[:1]) in branch.expected.types]
        if len(meant) > 1:
            value, refused = self._read_once(meant, raw, path)
        else:
            value, refused = _first_fit(meant or self.branches, raw, path)
        problems += refused if meant or not refused else [self.expected.problem(raw, path, refused[0].reason)]
        return value

    def _read_once(self, branches: Sequence[Shape], raw: bytes, path: Path) -> tuple[Any, list[Problem]]:
        """Each branch reads the unions below it again. In a class that contains itself, that would double with each level."""
        results = _results.get({})
        token = _results.set(results)
        try:
            if (self, path, raw) not in results:
                results[self, path, raw] = _first_fit(branches, raw, path)
            return results[self, path, raw]
        finally:
            _results.reset(token)


def _first_fit(branches: Sequence[Shape], raw: bytes, path: Path) -> tuple[Any, list[Problem]]:
    """Return the value of the first branch that fits, or else the problems of the one that has the fewest."""
    refusals = []
    for branch in branches:
        refused: list[Problem] = []
        value = branch.read(raw, path, refused)
        if not refused:
            return value, []
        refusals.append(refused)
    return None, min(refusals, key=len)


@define(eq=False)
class Deferred(Shape):
    """An alias inside itself. `target` is set when its shape is complete."""

    target: Shape | None = None

    @property
    def nullable(self) -> bool:  # noqa: D102
        return self.target is not None and self.target.nullable

    def read(self, raw: bytes, path: Path, problems: list[Problem]) -> Any:  # noqa: D102
        assert self.target is not None
        return self.target.read(raw, path, problems)


@define(eq=False)
class Tagged(Shape):
    """A union of classes, of which the value under one key chooses."""

    key: str
    tag: Shape
    classes: Mapping[object, Shape]

    def read(self, raw: bytes, path: Path, problems: list[Problem]) -> Any:  # noqa: D102
        members = self._decode(_members, raw, path, problems)
        if members is None:
            return None
        if self.key not in members:
            problems.append(self.tag.expected.problem(b"", (*path, self.key), MISSING))
            return None
        chosen = self.classes.get(self.tag.read(bytes(members[self.key]), (*path, self.key), problems))
        return None if chosen is None else chosen.read(raw, path, problems)


@define(eq=False)
class Member:
    """One attribute of a class, with its shape.

    Attributes:
        key: The key that the mirror expects. What an object is read to does not depend on it.
        spellings: The first few keys under which objects have had it.
    """

    declared: Attribute
    shape: Shape
    key: str
    spellings: set[str] = Factory(set)

    @property
    def argument(self) -> str:
        """Its name in the constructor."""
        return self.declared.argument

    @property
    def must_be_there(self) -> bool:
        """No object fits without it."""
        return self.declared.required and not self.shape.nullable


@define(eq=False)
class Class(Shape):
    """An object that becomes an instance of a class.

    A mirror knows keys by their exact names, and would skip `podIP` for `pod_ip`. So it refuses unknown keys, and `read`
    learns what they are: another spelling of a member, or one to skip.

    Attributes:
        name: For messages.
        construct: Takes the members as keyword arguments.
        on_learned: Called when the mirror is out of date; None if the keys are known to be right.
    """

    name: str
    construct: Callable[..., Any]
    on_learned: Callable[[], None] | None
    members: list[Member] = Factory(list)
    _skipped: set[str] = Factory(set)
    _warned: set[str] = Factory(set)

    def read(self, raw: bytes, path: Path, problems: list[Problem]) -> Any:  # noqa: D102
        before, given = len(problems), self._absent()
        found = self._decode(_members, raw, path, problems)
        if found is None:
            return None
        keys = self._keys(found)
        for member in self.members:
            text, place = bytes(found.get(keys[member], b"")), (*path, keys[member])
            if text == NULL and member.must_be_there:
                text = member.shape.empty or text
            if text not in {b"", NULL}:
                given[member.argument] = member.shape.read(text, place, problems)
            elif member.must_be_there:
                problems.append(member.shape.expected.problem(text, place, MISSING))
        if len(problems) > before:
            return None
        try:
            return self.construct(**given)
        except (MemoryError, RecursionError):
            raise
        except Exception as error:  # noqa: BLE001 - a validator of the class
            reason, blamed = decode_errors.describe_refusal(error), self._blame(error, given)
            if blamed is None:
                problems.append(self.expected.problem(raw if path else b"", path, reason))
            else:
                problems.append(
                    blamed.shape.expected.problem(bytes(found.get(keys[blamed], b"")), (*path, keys[blamed]), reason)
                )
            return None

    def _absent(self) -> dict[str, Any]:
        return {member.argument: None for member in self.members if member.declared.required and member.shape.nullable}

    def _keys(self, found: Mapping[str, Raw]) -> dict[Member, str]:
        """Return the key of each member in one object, and learn from the others."""
        keys = {one: one.declared.key for one in self.members}
        if self.on_learned is None:
            return keys
        others: dict[Member, list[str]] = {}
        for key in sorted(found.keys() - self._skipped - {*keys.values()}):
            alike = [member for member in self.members if fold(key) in {fold(member.key), fold(member.argument)}]
            if loose := [member for member in alike if member.declared.loose]:
                for member in loose:
                    others.setdefault(member, []).append(key)
                continue
            if alike and alike[0].argument not in self._warned:
                self._warned.add(alike[0].argument)
                warn_of_spelling(self.name, alike[0].argument, alike[0].key, key)
            if len(self._skipped) < MOST_SKIPPED and NAMEABLE.fullmatch(key):
                self._skipped.add(key)
                self.on_learned()
        for member, spellings in others.items():
            present = [key for key in (keys[member], *nearest_first(keys[member], spellings)) if key in found]
            keys[member] = next((key for key in present if found[key] != RAW_NULL), present[0])
        for member, key in keys.items():
            if key in found and key not in member.spellings and len(member.spellings) < _MOST_SPELLINGS:
                is_usual = key == member.declared.key or not member.spellings
                member.spellings.add(key)
                if is_usual and NAMEABLE.fullmatch(key) and all(key != one.key for one in self.members):
                    member.key = key
                    self.on_learned()
        return keys

    def _blame(self, error: Exception, given: Mapping[str, Any]) -> Member | None:
        """Return the member whose own validator raises that error, or else the only one without which there is none."""
        for member in self.members:
            try:
                if member.declared.validate and member.argument in given:
                    member.declared.validate(given)
            except Exception as again:  # noqa: BLE001 - as above
                if decode_errors.describe(again) == decode_errors.describe(error):
                    return member
        suspects = []
        for member in self.members:
            if member.argument in given and not member.declared.required:
                with suppress(Exception):
                    self.construct(**{name: value for name, value in given.items() if name != member.argument})
                    suspects.append(member)
        return suspects[0] if len(suspects) == 1 else None

    def mirror(self, done: Mirrors) -> Mirror:  # noqa: D102
        if self in done:
            return done[self]
        done[self] = super().mirror(done)  # for a class that contains itself
        keys = [*(member.key for member in self.members), *self._skipped]
        if not all(map(NAMEABLE.fullmatch, keys)):
            return done[self]
        shapes = [one.shape.inner if isinstance(one.shape, Nullable) else one.shape for one in self.members]
        mirrors = [shape.mirror(done) for shape in shapes]
        hints = [*(hint for hint, _ in mirrors), *[Raw] * len(self._skipped)]
        struct = msgspec.defstruct(
            "Mirror",
            [(f"f{n}", Raw if hint is Raw else Optional[hint], None) for n, hint in enumerate(hints)],  # noqa: UP045
            rename={f"f{n}": key for n, key in enumerate(keys)},
            forbid_unknown_fields=self.on_learned is not None,
            gc=False,
        )
        done[self] = struct, self._maker(mirrors)
        return done[self]

    def _maker(self, mirrors: Sequence[Mirror]) -> Callable[[Any], Any]:
        """Return the function from a mirror to an instance. It is generated, as attrs' are: a loop takes half as long again."""
        names: dict[str, Any] = {"construct": self.construct, "NULL": RAW_NULL}
        lines = ["def make(mirror):", f"given = {self._absent()!r}"]
        for n, (member, (hint, make)) in enumerate(zip(self.members, mirrors, strict=True)):
            names[f"make{n}"] = make
            present = f"(value := mirror.f{n}) is not None{' and value != NULL' if hint is Raw else ''}"
            lines.append(f"if {present}: given[{member.argument!r}] = {f'make{n}(value)' if make else 'value'}")
            if member.declared.loose and member.key not in member.spellings:
                names[f"seen{n}"] = member.spellings.add
                lines[-1] += f"; seen{n}({member.key!r})"
            if member.must_be_there:
                lines.append("else: raise ValueError")
        exec("\n    ".join([*lines, "return construct(**given)"]), names)  # noqa: S102 - no text of an object is in it
        made: Callable[[Any], Any] = names["make"]
        return made


_members = msgspec.json.Decoder(dict[str, Raw]).decode


def warn_of_spelling(cls: str, attribute: str, key: str, found: str) -> None:
    """Say that a class which names its keys itself misses one."""
    _log.warning(
        "%s.%s reads the key %r, but an object has %r, whose value is lost. To fix it, name that key:"
        " msgspec.field(name=%r), pydantic.Field(alias=%r), or metadata={'json': %r}",
        *(cls, attribute, key, found, found, found, found),
    )
