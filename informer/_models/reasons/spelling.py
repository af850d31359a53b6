"""Compare the key that a model declares with the keys that an object has, and report likely mistakes.

A model may declare only some fields, so an undeclared key is normally no mistake. Three cases are told apart:

- The same name in another style (`fold`): `podIP`, `pod_ip` and `pod-ip`. An attribute that names no key reads all of
  them. A class that names its keys reads only its own, so an object that has only another style is invalid
  (`missed_key`). Otherwise the attribute's default would be served in place of the stored value.
- A typo (`is_typo`): the model has `refersh`, and the object has `refresh` instead. It gets `warn_of_typo`. The test is
  strict, because real schemas have many similar siblings, such as `podIP` and `podIPs`.
- A required field is missing, and the object has a similar key (`missing_field`). The object is invalid in any case, so
  a looser test is enough to mention that key.
"""

import logging
import re
from collections.abc import Iterable
from functools import lru_cache
from itertools import islice, takewhile

from attrs import Factory, define, evolve

from informer._core.invalid.problems import Path, Problem
from informer._models.reasons.expected import MISSING, Expected

_log = logging.getLogger("informer.models")

_HYPHEN_BETWEEN_WORDS = re.compile(r"(?<=\w)-(?=\w)")  # not the dashes of a command-line flag such as `--verbose`
_WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])|\d+")
# An object can have 100,000 undeclared keys, or one of 1 MB, and each key would be compared with each attribute.
_MAX_COMPARED_KEYS = 256
_MAX_COMPARED_CHARACTERS = 100
_MIN_LETTERS_FOR_SWAP = 4
_MIN_LETTERS_FOR_EDIT = 5
_MEANINGFUL_SUFFIXES = ("s", "d", "r")  # `version` and `versions`, `enable` and `enabled`, `serve` and `server`


def fold(name: str) -> str:
    """Remove case and word separators from a name, so that `pod_ip`, `pod-ip` and `podIP` compare equal."""
    if "-" in name:
        name = _HYPHEN_BETWEEN_WORDS.sub("", name)
    return name.replace("_", "").lower()


def nearest_first(key: str, spellings: Iterable[str]) -> list[str]:
    """Sort other spellings of `key` by precedence, for an object that has several of them.

    The spelling with the fewest differing characters wins: for `podIp`, `podIP` comes before `PODIP`. Spellings with a
    hyphen come last.
    """

    def precedence(spelling: str) -> tuple[bool, int, str]:
        differing_characters = sum(map(str.__ne__, spelling, key, strict=False))
        return "-" in spelling, differing_characters, spelling

    return sorted(spellings, key=precedence)


@define(eq=False)
class ComparedKeys:
    """The undeclared keys that have been compared with the attributes of one class, in the search for typos."""

    _keys: set[str] = Factory(set)

    def admit(self, key: str) -> bool:
        """Record a key and return True if it is new and within the limits, so that it should be compared."""
        if len(self._keys) >= _MAX_COMPARED_KEYS or len(key) > _MAX_COMPARED_CHARACTERS:
            return False
        is_new = key not in self._keys
        self._keys.add(key)
        return is_new


def is_typo(declared: str, found: str) -> bool:
    """Return whether two keys differ by one slip in one word, and are unlikely to be two fields of one schema."""
    declared_words = _words(declared)
    found_words = _words(found)
    if len(declared_words) != len(found_words):
        return False
    differing = [pair for pair in zip(declared_words, found_words, strict=True) if pair[0] != pair[1]]
    if len(differing) != 1:
        return False

    shorter, longer = sorted(differing[0], key=len)
    if not longer.isalpha():
        return False  # `port8080` and `port8008`
    if _is_one_swap(shorter, longer):
        return len(longer) >= _MIN_LETTERS_FOR_SWAP
    if len(longer) < _MIN_LETTERS_FOR_EDIT:
        return False  # `runAsUid` and `runAsGid`, `enableTls` and `enableMtls`
    if any(longer == shorter + suffix for suffix in _MEANINGFUL_SUFFIXES):
        return False
    return _is_one_edit(shorter, longer)


@lru_cache(4096)
def _words(key: str) -> tuple[str, ...]:
    """Split a key in camelCase, snake_case or kebab-case into lower-case words and numbers."""
    return tuple(word.lower() for word in _WORD.findall(key))


def _differing_parts(one: str, other: str) -> tuple[str, str]:
    """Return what is left of two strings without their common beginning and their common end."""
    start = _common_prefix_length(one, other)
    end = _common_prefix_length(one[start:][::-1], other[start:][::-1])
    return one[start : len(one) - end], other[start : len(other) - end]


def _common_prefix_length(one: str, other: str) -> int:
    return sum(takewhile(bool, map(str.__eq__, one, other, strict=False)))


def _is_one_swap(one: str, other: str) -> bool:
    """Return whether two adjacent characters are exchanged, and everything else is equal."""
    left, right = _differing_parts(one, other)
    return len(left) == 2 and left == right[::-1]


def _is_one_edit(one: str, other: str) -> bool:
    """Return whether at most one character is added, removed or replaced."""
    return all(len(part) <= 1 for part in _differing_parts(one, other))


def missing_field(expected: Expected, path: Path, undeclared: Iterable[str], *, was_seen: bool) -> Problem:
    """Return the problem for an absent required field, which names a similar key if the object has one.

    Args:
        expected: The valid values of the field.
        path: The path of the field. Its last step is the declared key.
        undeclared: The keys beside it that the model does not declare, in the object's order. Only the first are compared.
        was_seen: An earlier object is known to have had the field, so the model spells it correctly.
    """
    declared = str(path[-1])
    compared = [key for key in islice(undeclared, _MAX_COMPARED_KEYS) if len(key) <= _MAX_COMPARED_CHARACTERS]
    similar = min((key for key in compared if _is_similar(declared, key)), default=None)
    if similar is None:
        return expected.problem(b"", path, MISSING)
    problem = expected.problem(b"", path, f"{MISSING}; the object has the similar key {similar!r}")
    if was_seen:
        return problem
    # The command would add the model's misspelled key to a valid object.
    return evolve(problem, no_command=f"the object has {similar!r}; check whether the model misspells {declared!r}")


def _is_similar(declared: str, found: str) -> bool:
    declared, found = fold(declared), fold(found)
    if min(len(declared), len(found)) < 3:
        return declared == found  # any two very short keys are one edit apart
    return _is_one_edit(declared, found) or _is_one_swap(declared, found)


def missed_key(class_name: str, attribute: str, key: str, path: Path) -> Problem:
    """Return the problem for the field at `path`, whose value a class misses because it reads `key` instead."""
    found_key = path[-1]
    return Problem(
        path,
        "",
        f"{class_name}.{attribute} reads the key {key!r}, but the object has {found_key!r}",
        no_command=f"rename the field, or name its key in the model: msgspec.field(name={found_key!r}),"
        f" pydantic.Field(alias={found_key!r}), or metadata={{'json': {found_key!r}}}",
    )


def warn_of_typo(class_name: str, attribute: str, key: str, found_key: str) -> None:
    """Warn that an object lacks a declared key, but has an undeclared one that is almost the same."""
    _log.warning(
        "%s.%s reads the key %r, but an object has %r instead, whose value is ignored."
        " Check the spelling in the model, and then in the object",
        *(class_name, attribute, key, found_key),
    )


def warn_of_timedelta(attribute: str) -> None:
    """Warn that msgspec or pydantic will not read Go's duration format into a plain `timedelta`."""
    _log.warning(
        "%s is a timedelta, which its library reads as ISO 8601 (PT10M). For Go's 10m, declare it as informer.Duration",
        attribute,
    )
