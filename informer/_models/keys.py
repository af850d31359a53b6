"""Match the keys of a JSON object to the attributes of a class, and teach the fast path what was found.

An attribute of an attrs class or a dataclass usually names no key, so `pod_ip` must find `podIP`. msgspec matches only
exact keys, and would silently skip `podIP` as unknown. The fast path therefore rejects every key that it has not been
told about, and such an object arrives at `KeyMatcher.match`, which does this:

1. Sort the undeclared keys into other spellings of an attribute, and keys to ignore (`_other_spellings`).
2. Choose one key for each attribute that the object spells in several ways (`_choose`).
3. Record the chosen keys, and have the fast path regenerated if it should expect other keys (`_learn`).
4. Warn if a key that is ignored looks like a typo for an attribute that no object has had (`_check_for_typos`).

Once a key is ignored, the fast path skips it, so the checks of spelling cost nothing for later objects. Another style of
a key that the class names is never ignored, because it can make an object invalid (`missed_keys`).

What has been learned affects only speed and hints. The instance that an object becomes never depends on it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence

from attrs import Factory, define
from msgspec import Raw

from informer._models.classes import Attribute
from informer._models.fast_path import MAX_IGNORED_KEYS, RAW_NULL, can_be_struct_key
from informer._models.shapes import Shape
from informer._models.spelling import fold, is_typo, nearest_first, warn_of_typo

_MAX_SEEN_KEYS = 4


@define(eq=False)
class Field:
    """One attribute of a class, with its shape and what objects have shown about its key.

    Attributes:
        attribute: The declaration.
        shape: Reads the value.
        fast_key: The key that the fast path expects.
        seen_keys: The first few spellings under which objects have had this attribute. They show that the model spells
            it correctly, and writes use them to guess a key.
    """

    attribute: Attribute
    shape: Shape
    fast_key: str
    seen_keys: set[str] = Factory(set)

    @property
    def argument(self) -> str:
        """The name of the constructor's argument."""
        return self.attribute.argument

    @property
    def must_be_present(self) -> bool:
        """Whether an object without a value for this attribute is invalid."""
        return self.attribute.required and not self.shape.nullable

    def is_spelled(self, key: str) -> bool:
        """Return whether `key` differs from this attribute's key or argument only in case and word separators."""
        return fold(key) in {fold(self.attribute.key), fold(self.argument)}


@define(eq=False)
class KeyMatcher:
    """Finds the key of each attribute of one class.

    Attributes:
        class_name: For warnings.
        fields: The attributes of the class.
        invalidate_fast_path: Called when the fast path should expect other keys.
        ignored_keys: Keys that objects have and that belong to no attribute.
    """

    class_name: str
    fields: Sequence[Field]
    invalidate_fast_path: Callable[[], None]
    ignored_keys: set[str] = Factory(set)
    _warned: set[Field] = Factory(set)

    def match(self, found: Mapping[str, Raw]) -> dict[Field, str]:
        """Return the key of each attribute in one object. An attribute that the object lacks gets its declared key."""
        keys = {field: field.attribute.key for field in self.fields}
        undeclared = sorted(found.keys() - self.ignored_keys - {*keys.values()})
        other_spellings, unread = self._other_spellings(undeclared)
        for field, spellings in other_spellings.items():
            keys[field] = _choose(field.attribute.key, spellings, found)
        for field, key in keys.items():
            if key in found:
                self._learn(field, key)
        self._check_for_typos(unread)
        return keys

    def missed_keys(self, found: Mapping[str, Raw], keys: Mapping[Field, str]) -> Iterator[tuple[Field, str]]:
        """Yield each optional attribute whose value an object has only under a key that the class does not read."""
        unread = found.keys() - self.ignored_keys - {*keys.values()}
        if not unread:
            return
        with_value = {fold(key): key for key in sorted(unread) if found[key] != RAW_NULL}
        for field, key in keys.items():
            if field.must_be_present or found.get(key, RAW_NULL) != RAW_NULL:
                continue
            if fold(key) in with_value:
                yield field, with_value[fold(key)]

    def key_of(self, field: Field, found: Mapping[str, Raw]) -> str | None:
        """Return the key under which an object has one attribute, or None. Unlike `match`, this learns nothing."""
        declared_key = field.attribute.key
        if field.attribute.key_is_derived and found.get(declared_key, RAW_NULL) == RAW_NULL:
            undeclared = found.keys() - self.ignored_keys - {other.attribute.key for other in self.fields}
            if spellings := [key for key in undeclared if field.is_spelled(key)]:
                return _choose(declared_key, spellings, found)
        return declared_key if declared_key in found else None

    def _other_spellings(self, undeclared: Sequence[str]) -> tuple[dict[Field, list[str]], list[str]]:
        """Return the undeclared keys that each attribute accepts, and those that are ignored from now on."""
        spellings: dict[Field, list[str]] = {}
        unread = []
        for key in undeclared:
            accepting = [field for field in self.fields if field.attribute.key_is_derived and field.is_spelled(key)]
            for field in accepting:
                spellings.setdefault(field, []).append(key)
            if not accepting and all(fold(key) != fold(field.attribute.key) for field in self.fields):
                self._ignore(key)
                unread.append(key)
        return spellings, unread

    def _check_for_typos(self, unread: Sequence[str]) -> None:
        never_seen = [field for field in self.fields if not field.seen_keys]
        for key in unread:
            for field in never_seen:
                if field not in self._warned and is_typo(field.attribute.key, key):
                    self._warned.add(field)
                    warn_of_typo(self.class_name, field.argument, field.attribute.key, key)

    def _ignore(self, key: str) -> None:
        if len(self.ignored_keys) >= MAX_IGNORED_KEYS:
            return  # the object may be a map with arbitrary keys, which would grow the set without end
        if can_be_struct_key(key):
            self.ignored_keys.add(key)
            self.invalidate_fast_path()

    def _learn(self, field: Field, key: str) -> None:
        """Record that an object has `field` under `key`."""
        if key in field.seen_keys or len(field.seen_keys) >= _MAX_SEEN_KEYS:
            return
        if self._should_expect(field, key):
            field.fast_key = key
            self.invalidate_fast_path()
        field.seen_keys.add(key)

    def _should_expect(self, field: Field, key: str) -> bool:
        """Return whether the fast path should switch to a newly seen spelling. It has room for one per attribute."""
        if field.seen_keys and key != field.attribute.key:
            return False  # the first spelling stays, and only the declared key displaces it
        if not can_be_struct_key(key):
            return False
        return all(key != other.fast_key for other in self.fields)  # a Struct cannot have the same key twice


def _choose(declared_key: str, spellings: Sequence[str], found: Mapping[str, Raw]) -> str:
    """Return the spelling that counts: the declared key or else the nearest, but any value is preferred to null."""
    present = [key for key in (declared_key, *nearest_first(declared_key, spellings)) if key in found]
    with_value = [key for key in present if found[key] != RAW_NULL]
    return (with_value or present)[0]
