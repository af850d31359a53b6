"""`EncodedInstance`: a model instance converted to JSON, with the facts about its keys that a write needs."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import repeat
from typing import Any, NamedTuple

import msgspec

from informer._models import work
from informer._models.introspection.classes import named_keys
from informer._models.reasons.spelling import fold, nearest_first

CONTAINERS = (dict, list)
"""The JSON values that hold others. In a hot loop, `dict | list` would build a new union each time."""
PLAIN_SCALARS = frozenset({str, int, bool, type(None)})
"""The types whose values need no conversion. A float may be NaN."""


class Dropped(NamedTuple):
    """An attribute that is missing from the JSON of an instance because of a sentinel, `exclude_if` or a serializer.

    Attributes:
        value: The value of the attribute.
        is_set: The attribute was read or assigned. None if the class does not record that.
    """

    value: Any
    is_set: bool | None = None

    @property
    def is_sentinel(self) -> bool:
        """Whether the value is `msgspec.UNSET` or `pydantic.MISSING`."""
        return isinstance(self.value, msgspec.UnsetType | sentinel)


class EncodedInstance(dict[str, Any]):
    """The JSON fields of one instance. The encoder creates it, and `write_back` decides which fields are sent.

    Attributes:
        instance: The instance that was encoded.
        unset: The keys that still have their default because the caller never set them. Only pydantic records that.
        empty_defaults: The keys whose value and whose default are both None or empty.
        left_out: The keys that the class declares but omitted from the JSON of this instance.
        dropped: The attributes that a patch omits although the class can write them, by key.
        guessed: The attribute name for each key that was derived from that name, because the class names no key.
        reads_hyphens: A model reads the class, so a stored key with hyphens can be another spelling of a guessed key.
            For a class that is only written, that key is a different field.
        aliases: For a key, all the keys from which pydantic reads the same attribute.
        alias_parents: For each attribute with a nested `AliasPath` that is None, the path of the map that would hold it.
    """

    def __init__(self, instance: object, fields: Mapping[str, Any] | Iterable[tuple[str, Any]] = ()) -> None:
        super().__init__(fields)
        self.instance = instance
        self.unset: set[str] = set()
        self.empty_defaults: set[str] = set()
        self.left_out: Collection[str] = ()
        self.dropped: dict[str, Dropped] = {}
        self.guessed: dict[str, str] = {}
        self.reads_hyphens = False
        self.aliases: dict[str, Sequence[str]] = {}
        self.alias_parents: list[Sequence[str]] = []

    def key_in(self, stored: Mapping[str, Any], key: str) -> str | None:
        """Return how the stored object spells `key`, or None if the object lacks that field.

        The precedence is the same as when the object is read: a spelling that has a value wins over one that is null.
        """
        if stored.get(key) is not None:
            return key
        for spelling in self._other_spellings(stored, key):
            if stored.get(spelling) is not None:
                return spelling
        return key if key in stored else None

    def _other_spellings(self, stored: Mapping[str, Any], key: str) -> Sequence[str]:
        if key not in self.guessed:
            return self.aliases.get(key, ())
        work.spend(10 + 3 * len(stored))
        folded = fold(key)
        spellings = {other for other in stored if other not in self and fold(other) == folded}
        if not spellings:
            return ()
        if not self.reads_hyphens:
            spellings = {other for other in spellings if "-" not in other}
        # A key belongs to the attribute that names it, even if an apply has left that attribute out as None.
        return nearest_first(key, spellings - named_keys(type(self.instance)))


class EncodedDict(dict[str, Any]):
    """A copy of a dict that knows its original, so that an edit can recognize a `TypedDict` that was changed or moved.

    Attributes:
        original: The caller's dict, however often it was copied on the way.
    """

    def __init__(self, source: object, fields: Mapping[str, Any]) -> None:
        super().__init__(fields)
        self.original: object = source.original if isinstance(source, EncodedDict) else source


def instances_in(encoded: Any) -> Iterator[EncodedInstance]:
    """Yield each instance in an encoded value, at any depth."""
    return find_all(encoded, EncodedInstance)


def find_all[T](encoded: Any, cls: type[T]) -> Iterator[T]:
    """Yield each value of a class in an encoded value, at any depth."""
    pending = [encoded]
    while pending:
        value = pending.pop()
        if isinstance(value, cls):
            yield value
        if isinstance(value, CONTAINERS):
            work.spend(4 + len(value))
            pending += value.values() if isinstance(value, dict) else value


def has_containers(items: Iterable[Any]) -> bool:
    """Return whether one of the items of a list is a map or a list."""
    return any(map(isinstance, items, repeat(CONTAINERS)))


def has_instances(encoded: Any) -> bool:
    """Return whether an encoded value is an instance or contains one."""
    if isinstance(encoded, EncodedInstance):
        return True
    return isinstance(encoded, CONTAINERS) and next(instances_in(encoded), None) is not None
