"""Match the keys of a JSON object to the attributes of a class, and teach the fast path what was found.

An attribute of an attrs class or a dataclass usually names no key, so `pod_ip` must find `podIP`. msgspec matches only
exact keys, and would silently skip `podIP` as unknown. The fast path therefore rejects every key that it has not been
told about, and such an object arrives at `KeyMatcher.match`, which does this:

1. Sort the undeclared keys into other spellings of an attribute, and keys to ignore (`_other_spellings`, `_ignore`).
2. Choose one key for each attribute that the object spells in several ways (`_choose`).
3. Record the chosen keys, and have the fast path regenerated if it should expect other keys (`_learn`).
4. Warn if a key that is ignored looks like a typo for an attribute that no object has had (`_check_for_typo`).

Once a key is ignored, the fast path skips it, so the checks of spelling cost nothing for later objects. Another style of
a key that the class names is never ignored, because it can make an object invalid (`missed_keys`).

What has been learned affects only speed and hints. The instance that an object becomes never depends on it.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property

from attrs import Factory, define
from msgspec import Raw

from informer._models.introspection.classes import Attribute
from informer._models.reasons.spelling import ComparedKeys, fold, is_typo, nearest_first, warn_of_typo
from informer._models.shapes.base import Shape
from informer._models.shapes.fast_path import MAX_IGNORED_KEYS, RAW_NULL, can_be_struct_key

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

    @cached_property
    def must_be_present(self) -> bool:
        """Whether an object without a value for this attribute is invalid."""
        return self.attribute.required and not self.shape.nullable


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
    _compared: ComparedKeys = Factory(ComparedKeys)

    # These indexes are made on first use, because `fields` is filled after the matcher is created.
    @cached_property
    def _by_key(self) -> Mapping[str, Field]:
        return {field.attribute.key: field for field in self.fields}

    @cached_property
    def _by_folded_name(self) -> Mapping[str, Sequence[Field]]:
        return by_folded_name(self.fields)

    def _spelled_like(self, key: str) -> Sequence[Field]:
        """Return the attributes whose key or argument differs from `key` only in case and word separators."""
        return self._by_folded_name.get(fold(key), ())

    def match(self, found: Mapping[str, Raw]) -> dict[Field, str]:
        """Return the key of each attribute that one object has."""
        keys = {self._by_key[key]: key for key in found if key in self._by_key}
        undeclared = self._undeclared(found) if len(keys) < len(found) else ()
        if undeclared:
            for field, spellings in self._other_spellings(undeclared).items():
                keys[field] = _choose(field.attribute.key, spellings, found)
        for field, key in keys.items():
            if key not in field.seen_keys:
                self._learn(field, key)
        for key in undeclared:
            if self._is_unrelated(key):
                self._ignore(key)
                self._check_for_typo(key)
        return keys

    def missed_keys(self, found: Mapping[str, Raw], keys: Mapping[Field, str]) -> Iterator[tuple[Field, str]]:
        """Yield each optional attribute whose value an object has only under a key that the class does not read."""
        if len(keys) == len(found):
            return
        read = {*keys.values()}
        with_value = {fold(key): key for key in self._undeclared(found) if key not in read and found[key] != RAW_NULL}
        for name, other_style in with_value.items():
            for field in self._by_folded_name.get(name, ()):
                key = keys.get(field, field.attribute.key)
                if field.must_be_present or found.get(key, RAW_NULL) != RAW_NULL:
                    continue
                if fold(key) == name:
                    yield field, other_style

    def key_of(self, field: Field, found: Mapping[str, Raw]) -> str | None:
        """Return the key under which an object has one attribute, or None. Unlike `match`, this learns nothing."""
        declared_key = field.attribute.key
        if field.attribute.key_is_derived and found.get(declared_key, RAW_NULL) == RAW_NULL:
            spellings = [key for key in self._undeclared(found) if field in self._spelled_like(key)]
            if spellings:
                return _choose(declared_key, spellings, found)
        return declared_key if declared_key in found else None

    def _undeclared(self, found: Mapping[str, Raw]) -> list[str]:
        """Return the keys of an object that are neither declared nor ignored yet."""
        return sorted([key for key in found if key not in self._by_key and key not in self.ignored_keys])

    def _other_spellings(self, undeclared: Sequence[str]) -> dict[Field, list[str]]:
        """Return the undeclared keys that each attribute accepts."""
        spellings: dict[Field, list[str]] = {}
        for key in undeclared:
            for field in self._spelled_like(key):
                if field.attribute.key_is_derived:
                    spellings.setdefault(field, []).append(key)
        return spellings

    def _is_unrelated(self, key: str) -> bool:
        """Return whether an undeclared key is neither read by an attribute nor another style of a declared key."""
        for field in self._spelled_like(key):
            if field.attribute.key_is_derived or fold(key) == fold(field.attribute.key):
                return False
        return True

    def _check_for_typo(self, key: str) -> None:
        if not self._compared.admit(key):
            return
        for field in self.fields:
            if field.seen_keys or field in self._warned:
                continue
            if is_typo(field.attribute.key, key):
                self._warned.add(field)
                warn_of_typo(self.class_name, field.argument, field.attribute.key, key)

    def _ignore(self, key: str) -> None:
        if len(self.ignored_keys) >= MAX_IGNORED_KEYS:
            return  # the object may be a map with arbitrary keys, which would grow the set without end
        if can_be_struct_key(key):
            self.ignored_keys.add(key)
            self.invalidate_fast_path()

    def _learn(self, field: Field, key: str) -> None:
        """Record that an object has `field` under a new `key`."""
        if len(field.seen_keys) >= _MAX_SEEN_KEYS:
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


def by_folded_name(fields: Sequence[Field]) -> Mapping[str, Sequence[Field]]:
    """Index attributes by the folded forms of their keys and of their arguments."""
    index: dict[str, list[Field]] = {}
    for field in fields:
        for name in {fold(field.attribute.key), fold(field.argument)}:
            index.setdefault(name, []).append(field)
    return index


def _choose(declared_key: str, spellings: Sequence[str], found: Mapping[str, Raw]) -> str:
    """Return the spelling that counts: the declared key or else the nearest, but any value is preferred to null."""
    present = [key for key in (declared_key, *nearest_first(declared_key, spellings)) if key in found]
    with_value = [key for key in present if found[key] != RAW_NULL]
    return (with_value or present)[0]
