"""Find misspelled keys in a pydantic class, by the rules in `models.spelling`. `keys` does so for other classes."""

from collections.abc import Mapping
from typing import NamedTuple

from attrs import Factory, define
from msgspec import Raw

from informer._models.reasons.spelling import ComparedKeys, fold, is_typo, warn_of_typo
from informer._models.shapes.fast_path import RAW_NULL


class AttributeName(NamedTuple):
    """The attribute that reads a key."""

    class_name: str
    name: str


@define(eq=False)
class SpellingCheck:
    """The declared keys at one position of a pydantic class.

    Attributes:
        attributes: The attribute for each declared key. An attribute with several aliases appears several times.
        may_be_renamed: A validator gets the JSON object first. That is the usual way to accept keys with hyphens or
            with a legacy spelling, so an undeclared key may still be read.
    """

    attributes: dict[str, AttributeName] = Factory(dict)
    may_be_renamed: bool = False
    _keys_by_folded_name: dict[str, str] = Factory(dict)

    def declare(self, key: str, class_name: str, attribute: str) -> None:
        """Add a key that the class reads."""
        self.attributes[key] = AttributeName(class_name, attribute)
        self._keys_by_folded_name.setdefault(fold(key), key)

    def key_in_other_style(self, undeclared: str) -> str | None:
        """Return the declared key that differs from an undeclared one only in case and word separators, if any."""
        return self._keys_by_folded_name.get(fold(undeclared))

    def has_value(self, key: str, found: Mapping[str, Raw]) -> bool:
        """Return whether an object has a value under `key`, or under another alias of the same attribute."""
        aliases = [alias for alias, attribute in self.attributes.items() if attribute == self.attributes[key]]
        return any(found.get(alias, RAW_NULL) != RAW_NULL for alias in aliases)


@define(eq=False)
class SeenKeys:
    """What the objects of one reader have shown about the keys at one position."""

    _declared: SpellingCheck
    _seen_keys: set[str] = Factory(set)
    _warned_of_typo: set[AttributeName] = Factory(set)
    _compared: ComparedKeys = Factory(ComparedKeys)

    def note_present(self, found: Mapping[str, object]) -> None:
        """Record the declared keys that one object has. Only objects that take the slow path are recorded."""
        self._seen_keys |= self._declared.attributes.keys() & found.keys()

    def was_seen(self, key: str) -> bool:
        """Return whether an object recorded by `note_present` had `key` or another alias of the same attribute."""
        attributes = self._declared.attributes
        return any(attributes[seen] == attributes.get(key) for seen in self._seen_keys)

    def check_for_typo(self, undeclared: str) -> None:
        """Warn once per attribute if an undeclared key looks like a typo for a declared one."""
        if self._declared.may_be_renamed or not self._compared.admit(undeclared):
            return
        for key, attribute in self._declared.attributes.items():
            if attribute in self._warned_of_typo or not is_typo(key, undeclared):
                continue
            if not self.was_seen(key):
                self._warned_of_typo.add(attribute)
                warn_of_typo(*attribute, key, undeclared)


class SeenKeysByPosition(dict[SpellingCheck, SeenKeys]):
    """The `SeenKeys` of one reader. They are kept apart from the nodes, which all readers of a class share."""

    def __missing__(self, declared: SpellingCheck) -> SeenKeys:
        self[declared] = SeenKeys(declared)
        return self[declared]
