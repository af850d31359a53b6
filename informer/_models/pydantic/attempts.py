"""Estimate the work that pydantic would do for an object, because it cannot be interrupted once it has begun.

- pydantic validates a value with every branch of a union that has no discriminator. If two branches of a recursive union
  read the same key, the work doubles with each level, so 600 bytes can take a minute.
- It builds an error for each failing branch and each missing field, and gives each error its own copy of the value.

`Normalizer` pays for that from the budget in `work` while it walks the object.
"""

from collections import Counter
from collections.abc import Mapping
from functools import cached_property, lru_cache
from typing import Literal

from attrs import Factory, define
from msgspec import Raw

from informer._core.invalid.problems import Path

type Member = str | Literal[0] | None
"""The key of a field, 0 for the items of a list, or None for the values of a map."""

STEPS_PER_ERROR = 10
_BYTES_PER_STEP = 32  # copying a string is quick, but takes memory


@define(eq=False)
class Attempts:
    """What pydantic tries at one position.

    Attributes:
        branches: How many types are tried.
        required_keys: The required keys of each class, by the identity of its schema.
        groups: The discriminated union of each branch that is in one, both by identity. Only one branch of it is tried.
    """

    branches: int = 1
    required_keys: dict[int, set[str]] = Factory(dict)
    groups: dict[int, int] = Factory(dict)
    _overlaps: Counter[Member] = Factory(Counter)

    def add_overlaps(self, keys_by_branch: Mapping[int, set[Member]]) -> None:
        """Record the members that each branch of a union reads as an object or a list."""
        read = {(self.groups.get(branch, branch), key) for branch, keys in keys_by_branch.items() for key in keys}
        self._overlaps |= Counter(key for _, key in read)

    def of_member(self, member: Member) -> int:
        """Return how many branches validate a member."""
        if not self._overlaps:
            return 1
        return (self._overlaps.get(member, 0) + (self._overlaps.get(None, 0) if member else 0)) or 1

    def errors(self, found: Mapping[str, Raw] | None) -> int:
        """Return how many errors can be about an object with these fields itself, or about a list for None."""
        if found is None or not self._required_by_any:
            return self.branches
        return self.branches + _count_missing(self, self._required_by_any.intersection(found))

    @cached_property
    def _required_by_any(self) -> frozenset[str]:
        return frozenset().union(*self.required_keys.values())


@lru_cache(1024)  # objects repeat a few combinations of keys, and a union may have dozens of classes
def _count_missing(attempts: Attempts, present: frozenset[str]) -> int:
    """Return how many required keys the branches that pydantic tries can miss."""
    missing: dict[int, int] = {}
    for branch, keys in attempts.required_keys.items():
        group = attempts.groups.get(branch, branch)
        missing[group] = max(missing.get(group, 0), len(keys - present))
    return sum(missing.values())


def count_values(raw: bytes) -> int:
    """Return an upper bound on the number of values in JSON."""
    return len(raw) - len(raw.translate(None, b",[{"))


def steps_to_copy(raw: Raw, path: Path) -> int:
    """Return the work of giving an error its value and its location."""
    return count_values(bytes(raw)) + 3 * len(path) + len(raw) // _BYTES_PER_STEP
