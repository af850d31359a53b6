"""Warn about misspelled keys in a pydantic class, by the rules in `models.spelling`. `keys` does so for other classes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from attrs import Factory, define

from informer.models.spelling import fold, is_typo, warn_of_missed_key, warn_of_typo


class AttributeName(NamedTuple):
    """The attribute that reads a key."""

    class_name: str
    name: str


@define(eq=False)
class SpellingCheck:
    """The declared keys at one position of a pydantic class, and what objects have shown about them.

    Attributes:
        attributes: The attribute for each declared key. An attribute with several aliases appears several times.
        may_be_renamed: A validator gets the JSON object first. That is the usual way to accept keys with hyphens or
            with a legacy spelling, so neither causes a warning.
    """

    attributes: dict[str, AttributeName] = Factory(dict)
    may_be_renamed: bool = False
    _unwarned_styles: dict[str, str] = Factory(dict)  # the declared key for each folded name, until it gets a warning
    _seen_keys: set[str] = Factory(set)
    _warned_of_typo: set[AttributeName] = Factory(set)

    def declare(self, key: str, class_name: str, attribute: str) -> None:
        """Add a key that the class reads."""
        self.attributes[key] = AttributeName(class_name, attribute)
        self._unwarned_styles |= {fold(key): key, fold(attribute): key}

    def note_present(self, found: Mapping[str, object]) -> None:
        """Record the declared keys that one object has. Only objects that take the slow path are recorded."""
        self._seen_keys |= self.attributes.keys() & found.keys()

    def was_seen(self, key: str) -> bool:
        """Return whether an object recorded by `note_present` had `key` or another alias of the same attribute."""
        return any(self.attributes[seen] == self.attributes.get(key) for seen in self._seen_keys)

    def check(self, undeclared: str) -> None:
        """Warn once per attribute if an undeclared key resembles a declared one, except as `may_be_renamed` says."""
        if self.may_be_renamed and "-" in undeclared:
            return
        key_in_other_style = self._unwarned_styles.pop(fold(undeclared), None)
        if key_in_other_style is not None:
            warn_of_missed_key(*self.attributes[key_in_other_style], key_in_other_style, undeclared)
        if not self.may_be_renamed:
            self._check_for_typo(undeclared)

    def _check_for_typo(self, undeclared: str) -> None:
        for key, attribute in self.attributes.items():
            if attribute in self._warned_of_typo or not is_typo(key, undeclared):
                continue
            if not self.was_seen(key):
                self._warned_of_typo.add(attribute)
                warn_of_typo(*attribute, key, undeclared)
