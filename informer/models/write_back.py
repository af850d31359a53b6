"""Makes a write of instances change only what their author has changed.

A class says less than an object: it lacks fields, adds defaults and has spellings of its own. So three JSON values are
compared at each place: `written` is the author's, `stored` is the server's, and `read` is `stored` after a trip through the
model. Where `written` equals `read`, the author has changed nothing. What `stored` has beyond `read`, the model does not know.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from enum import Enum, auto
from typing import Any

from attrs import frozen

from informer.core.problems import Path
from informer.models.list_items import continued, read_from, same
from informer.models.members import Members

UNKNOWN: Any = object()
"""In place of `stored`, where it is not known what the server has."""

_TIME = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,6}))?(Z|[+-]\d\d:\d\d)")


class Rule(Enum):
    """What becomes of the members that the author has not changed."""

    CHANGES = auto()  # a patch: they are left out
    MERGE = auto()  # a patch of the status, or of an object that may have changed: they are sent, unless they are unset
    APPLY = auto()  # they are sent as the server has them
    ITEM = auto()  # in a list, which is replaced as a whole: as in an apply, and so are those that the model lacks


@frozen
class WriteBack:
    """Finishes one body.

    Attributes:
        was_read: Its metadata comes from the object, and not from a constructor with its defaults.
        guess: Returns the key for a guessed one that the object does not have.
        warn_of_lost: Gets a list, and the undeclared fields of the items that were replaced.
    """

    was_read: bool
    guess: Callable[[Members, str, Path], str]
    warn_of_lost: Callable[[Path, str], None]

    def body(self, written: dict[str, Any], read: Any, stored: Any, rule: Rule) -> dict[str, Any]:
        """Return what is to be sent, in JSON's own types. `read` is None if no model has read the object."""
        return self._object(written, read, stored, (), rule, typed=False)

    def _value(self, written: Any, read: Any, stored: Any, path: Path, rule: Rule, *, typed: bool) -> Any:
        """`typed`: the value is inside an instance. Outside, an author's dicts and lists are sent as they are."""
        if isinstance(written, dict):
            rule = Rule.MERGE if rule is Rule.CHANGES and path == ("status",) else rule
            return self._object(written, read, stored, path, rule, typed=typed)
        if typed and stored not in (None, UNKNOWN) and read is not None and same(written, read):
            return stored
        if isinstance(written, list):
            return self._list(written, read, stored, path, rule, typed=typed)
        return micro_time(written) if typed and _is_micro_time(stored) else written

    def _object(
        self, written: dict[str, Any], read: Any, stored: Any, path: Path, rule: Rule, *, typed: bool
    ) -> dict[str, Any]:
        found = stored if isinstance(stored, dict) else {}
        if not (isinstance(read, dict) and isinstance(stored, dict) and _same_class(written, read)):
            read = None
        spared, result = self._spared(written, path, rule, exists=stored is not None), {}
        if isinstance(written, Members) and rule is Rule.ITEM:  # where null removes nothing, and would be stored
            may_be_absent = written.empty_defaults if typed or read is not None else written.unset
            spared = {key for key in may_be_absent if written.get(key) is None and found.get(key, ...) is not None}
        typed = read is not None and (typed or isinstance(written, Members))
        if typed and rule is Rule.ITEM:
            result = _undeclared(read, found)
        for key, member in written.items():
            if key in spared:
                continue
            present = _key_in(written, found, key)
            before, there = (read or {}).get(key), found.get(present, UNKNOWN if stored is UNKNOWN else None)
            unchanged = typed and key in read and same(member, before) and not _newly_set(written, read, key)
            if unchanged and rule is Rule.CHANGES and (*path, key) != ("metadata", "resourceVersion"):
                continue
            if unchanged and rule in {Rule.APPLY, Rule.ITEM} and there is None:  # a default, or null
                result |= {present: None} if present and rule is Rule.ITEM else {}
                continue
            if present is None and isinstance(written, Members) and key in written.guessed:
                present = self.guess(written, key, path)
            spelt = key if present is None else present
            result[spelt] = self._value(member, before, there, (*path, spelt), rule, typed=typed)
        return result

    def _spared(self, written: dict[str, Any], path: Path, rule: Rule, *, exists: bool) -> set[str]:
        """Return the keys that would change or remove something although the author has not set them."""
        if not isinstance(written, Members) or rule is Rule.ITEM:
            return set()
        spared = set()
        if rule is not Rule.APPLY:
            spared = {key for key in written.unset if exists or written.get(key) is None}
        is_whole = not path and "metadata" in written and rule is not Rule.APPLY
        if (is_whole or path == ("metadata",)) and not self.was_read:
            spared |= written.empty_defaults
        return spared

    def _list(self, written: list[Any], read: Any, stored: Any, path: Path, rule: Rule, *, typed: bool) -> list[Any]:
        found = stored if isinstance(stored, list) else []
        before = read_from(read, found) if isinstance(read, list) else []
        places = continued(written, [item for item, _ in before])
        items = []
        for n, item in enumerate(written):
            was, there = before[places[n]] if n in places else (None, None)
            items.append(self._value(item, was, there, (*path, n), Rule.ITEM, typed=typed))
        if any(isinstance(item, Members) and n not in places for n, item in enumerate(written)):
            replaced = [before[n] for n in {*range(len(before))} - {*places.values()}]
            if read is None and rule in {Rule.CHANGES, Rule.MERGE}:  # its class is no part of a model
                replaced = [(written[n], found[m]) for n, m in continued(written, found).items()]
            if lost := sorted({key for was, there in replaced for key in _all_undeclared(was, there)}):
                self.warn_of_lost(path, ", ".join(lost[:10]))
        return items


def micro_time(value: Any) -> Any:
    """Return a time with the six digits that Kubernetes' MicroTime must have, and any other value as it is."""
    found = _TIME.fullmatch(value) if isinstance(value, str) else None
    return f"{found[1]}.{found[2] or '':0<6}{found[3]}" if found else value


def _is_micro_time(value: Any) -> bool:
    found = _TIME.fullmatch(value) if isinstance(value, str) else None
    return found is not None and len(found[2] or "") == 6


def spellings(read: Any, stored: Any) -> Iterator[tuple[tuple[type, str], str]]:
    """Yield, by class and guessed key, the spelling that one object has."""
    if isinstance(read, list) and isinstance(stored, list):
        for was, there in read_from(read, stored):
            yield from spellings(was, there)
    elif isinstance(read, dict) and isinstance(stored, dict):
        for key, member in read.items():
            if (present := _key_in(read, stored, key)) is not None:
                if isinstance(read, Members) and key in read.guessed:
                    yield (type(read.instance), key), present
                yield from spellings(member, stored[present])


def _same_class(written: dict[str, Any], read: dict[str, Any]) -> bool:
    if not isinstance(written, Members):
        return True
    return isinstance(read, Members) and isinstance(written.instance, type(read.instance))


def _newly_set(written: dict[str, Any], read: dict[str, Any], key: str) -> bool:
    """True if the author has set a default on purpose, here or further down."""
    member, before = written[key], read[key]
    if isinstance(written, Members) and isinstance(read, Members) and key in read.unset - written.unset:
        return member is not None
    return isinstance(member, dict) and any(_newly_set(member, before, one) for one in member)


def _key_in(members: dict[str, Any], stored: Mapping[str, Any], key: str) -> str | None:
    if isinstance(members, Members):
        return members.key_in(stored, key)
    return key if key in stored else None


def _undeclared(read: dict[str, Any], stored: Mapping[str, Any]) -> dict[str, Any]:
    declared = {_key_in(read, stored, key) for key in read}
    return {key: member for key, member in stored.items() if key not in declared}


def _all_undeclared(read: Any, stored: Any) -> Iterator[str]:
    if isinstance(read, Members) and isinstance(stored, dict):
        yield from _undeclared(read, stored).keys() - read.left_out
        for key, member in read.items():
            yield from (f"{key}.{one}" for one in _all_undeclared(member, stored.get(key)))
