"""Detects and logs that a list has different objects with the same key, because a cache can hold only one of them."""

import logging
from typing import Any

from attrs import define, field

from informer._cache.state import unchanged
from informer._core.invalid.problems import excerpt
from informer._core.objects import is_recreated
from informer._core.resource import Resource
from informer._listerwatcher.protocol import Item, Withheld

_log = logging.getLogger("informer.reflector")

_LONGEST_KEY = 320  # a namespace, a name and their quotes


@define(eq=False)
class DuplicateKeyWarning:
    """Logs at most one warning. The reflectors of an informer's namespaces share one instance."""

    _has_warned: bool = field(default=False, init=False)

    def check(self, name: str, resource: Resource, earlier: Item[Any] | Withheld, later: Item[Any] | Withheld) -> bool:
        """Return whether `later` displaces a different object with its key. If so, warn under the informer's name."""
        if _are_identical(earlier, later):
            return False
        if self._has_warned:
            return True
        self._has_warned = True
        _log.warning(
            "%s: a list has different objects with the key %s, and only the last one is kept;"
            " the source must give each object a unique key. Further duplicates are not logged",
            name,
            excerpt(repr(later.key), _LONGEST_KEY),
            extra={"resource": str(resource), "key": later.key},
        )
        return True


def _are_identical(one: Item[Any] | Withheld, other: Item[Any] | Withheld) -> bool:
    if is_recreated(one.uid, other.uid):
        return False
    if isinstance(one, Item) and isinstance(other, Item):
        return unchanged(one, other, needs_version=False)  # the objects of an aggregated API may have no version
    if isinstance(one, Withheld) and isinstance(other, Withheld):  # their content is not always kept
        return one.resource_version == other.resource_version and one.entry.problems == other.entry.problems
    return False
