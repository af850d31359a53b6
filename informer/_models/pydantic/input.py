"""Normalize an object's JSON before pydantic validates it, so that pydantic follows the rules of Go's decoder.

- Null means the same as absent. It is removed, kept, or replaced by an empty list or map, as each field requires.
- Unknown fields are ignored, so they are removed for a class that forbids them.
- Values are not coerced. That cannot be arranged by editing the JSON, so values that pydantic might coerce are only
  collected here, and `models` checks them with pydantic's strict mode.

The same walk finds what pydantic would read wrongly without an error: an invalid time, and a key in another style.
It also estimates pydantic's work (`attempts`).
"""

import json
from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from itertools import islice
from typing import Any, NamedTuple

import msgspec
from attrs import Factory, define
from msgspec import Raw

from informer._core import work_limits
from informer._core.invalid.problems import MAX_PROBLEMS, Path, Problem
from informer._core.work_budget import WorkBudget
from informer._models import work
from informer._models.pydantic.attempts import STEPS_PER_ERROR, steps_to_copy
from informer._models.pydantic.nodes import Node
from informer._models.pydantic.precheck import Precheck
from informer._models.pydantic.spelling import SeenKeysByPosition
from informer._models.reasons.expected import object_problem
from informer._models.reasons.spelling import missed_key
from informer._models.shapes.base import split_array, split_object
from informer._models.shapes.fast_path import RAW_NULL

MAX_SUSPECTS = 3 * MAX_PROBLEMS
"""How many possibly coerced values are checked. Each is compared with each error, so the cost is quadratic."""


class MissedKey(NamedTuple):
    """A field whose key differs only in style from `declared_key`, which the object lacks."""

    node: Node
    path: Path
    declared_key: str

    def problem(self, prefix: Path) -> Problem:
        """Return the problem, given the path of the pydantic class in the object."""
        class_name, attribute = self.node.spelling.attributes[self.declared_key]
        return missed_key(class_name, attribute, self.declared_key, (*prefix, *self.path))


@define(eq=False)
class Normalizer:
    """Normalizes the JSON of one object.

    Attributes:
        precheck: Is told about the undeclared keys that were found.
        seen_keys: Is told about all keys, to find typos.
        is_recursive: The class contains itself, so errors at many levels may copy the same value.
        rejected_keys: The undeclared keys that pydantic has rejected in an earlier attempt. They are removed.
        suspects: The values found so far that pydantic might coerce, by path.
        invalid_times: The strings found so far that are not valid times.
        missed_keys: The fields found so far whose value pydantic would not read.
        has_forbidden_keys: An undeclared key was left in a class that forbids those.
    """

    precheck: Precheck
    seen_keys: SeenKeysByPosition
    is_recursive: bool
    rejected_keys: AbstractSet[object] = frozenset()
    suspects: dict[Path, object] = Factory(dict)
    invalid_times: list[Problem] = Factory(list)
    missed_keys: list[MissedKey] = Factory(list)
    has_forbidden_keys: bool = False
    _budget: WorkBudget = Factory(lambda: work.budget.get() or WorkBudget(work_limits.MODEL_STEPS))

    def normalize(self, node: Node, raw: Raw, path: Path, repeats: int = 1) -> Raw:
        """Return the normalized JSON of one value. It is encoded again only if something in it has changed.

        `repeats` is how often pydantic will validate the value.

        Raises:
            OverBudgetError: The object may be too much work for pydantic.
        """
        first_byte = bytes(memoryview(raw)[:1])
        if first_byte == b"[" and self.is_recursive:
            self._pay_for_errors(repeats * node.attempts.errors(None), raw, path)
        if first_byte == b"[" and node.item and node.item.attempts.branches > 1:
            scalars = sum(memoryview(item)[0] != ord("{") for item in split_array(raw))  # an object pays for itself
            self._budget.spend(steps=repeats * scalars * node.item.attempts.branches * STEPS_PER_ERROR)
        if first_byte == b"[" and node.item and not _has_rules_for_keys(node.item):
            self._note_scalars(node.item, raw, path)
            return raw
        if first_byte == b"[" and node.item:
            items = split_array(raw)
            repeats *= node.attempts.of_member(0)
            new_items = [self.normalize(node.item, item, (*path, n), repeats) for n, item in enumerate(items)]
            return raw if new_items == items else Raw(msgspec.json.encode(new_items))
        if first_byte == b"{" and _has_rules_for_keys(node):
            fields = split_object(raw)
            self._note_if_invalid_key(node, fields, raw, path)
            self._pay_for_errors(repeats * node.attempts.errors(fields), raw, path)
            new_fields = self._normalize_fields(node, fields, path, repeats)
            return raw if new_fields == fields else Raw(msgspec.json.encode(new_fields))
        if first_byte == b'"':
            self._note_if_invalid_time(node, raw, path)
        self._note_if_suspect(node, raw, path)
        return raw

    def _pay_for_errors(self, errors: int, raw: Raw, path: Path) -> None:
        self._budget.spend(steps=errors * (STEPS_PER_ERROR + (steps_to_copy(raw, path) if self.is_recursive else 0)))

    def _note_scalars(self, node: Node, raw: Raw, path: Path) -> None:
        """Note the suspects and invalid times in a list of scalars. It can have 750,000, so none gets a call of its own."""
        if node.uncoerced_types and len(self.suspects) < MAX_SUSPECTS:
            values = enumerate(_load(raw))
            suspects = (((*path, n), value) for n, value in values if type(value) not in node.uncoerced_types)
            self.suspects.update(islice(suspects, MAX_SUSPECTS - len(self.suspects)))
        if node.time_rule:
            for n, item in enumerate(split_array(raw)):
                if len(self.invalid_times) > MAX_PROBLEMS:
                    break
                if bytes(item).startswith(b'"'):
                    self._note_if_invalid_time(node, item, (*path, n))

    def _note_if_invalid_time(self, node: Node, raw: Raw, path: Path) -> None:
        if node.time_rule is None or len(self.invalid_times) > MAX_PROBLEMS:
            return
        if reason := node.time_rule.rejects(_load(raw)):
            self.invalid_times.append(node.expected.problem(bytes(raw), path, reason))

    def _note_if_invalid_key(self, node: Node, keys: Iterable[str], raw: Raw, path: Path) -> None:
        if node.key_time_rule is None or len(self.invalid_times) > MAX_PROBLEMS:
            return
        if reason := next(filter(None, map(node.key_time_rule.rejects, keys)), None):
            self.invalid_times.append(object_problem(bytes(raw), path, f"a key in it is {reason}"))

    def _note_if_suspect(self, node: Node, raw: Raw, path: Path) -> None:
        if not node.uncoerced_types or len(self.suspects) >= MAX_SUSPECTS:
            return
        value = _load(raw)
        if type(value) not in node.uncoerced_types:  # not `isinstance`, because a bool is an int in Python
            self.suspects[path] = value

    def _normalize_fields(self, merged: Node, found: Mapping[str, Raw], path: Path, repeats: int) -> dict[str, Raw]:
        node = _variant(merged, found)
        self.seen_keys[node.spelling].note_present(found)
        kept = dict.fromkeys(node.null_if_absent, RAW_NULL)
        for key, raw in found.items():
            value_node = node.fields.get(key, node.item)
            if value_node is None or (node.has_typed_extras and key not in node.fields):
                self._note_undeclared(node, key, found, path)
            if value_node is None:
                if node.drops_unknown:
                    continue
                self.has_forbidden_keys |= node.forbids_unknown
                if not (node.forbids_unknown and key in self.rejected_keys):
                    kept[key] = raw
            elif raw != RAW_NULL:
                kept[key] = self.normalize(value_node, raw, (*path, key), repeats * merged.attempts.of_member(key))
            elif (replacement := _replacement_for_null(node, key, value_node)) is not None:
                kept[key] = replacement
        return kept

    def _note_undeclared(self, node: Node, key: str, found: Mapping[str, Raw], path: Path) -> None:
        if self.precheck.ignores(node, key):
            return  # an earlier object had it too, so its spelling has been checked
        declared_key = node.spelling.key_in_other_style(key)
        if declared_key is None:
            self.seen_keys[node.spelling].check_for_typo(key)
            self.precheck.ignore(node, key)
        elif found[key] != RAW_NULL and not node.spelling.has_value(declared_key, found):
            self.missed_keys.append(MissedKey(node, (*path, key), declared_key))


def _load(raw: Raw) -> Any:
    """Decode JSON. msgspec is ten times as fast for a scalar, but unlike pydantic it rejects a number such as 1e999."""
    try:
        return msgspec.json.decode(raw)
    except msgspec.DecodeError:
        return json.loads(bytes(raw))


def _variant(node: Node, found: Mapping[str, Raw]) -> Node:
    """Return the only class of a union whose `Literal` values an object does not contradict, or else the merged node."""
    if not node.variants:
        return node
    possible = [variant for variant in node.variants if not _contradicts(found, variant)]
    return possible[0] if len(possible) == 1 else node


def _contradicts(found: Mapping[str, Raw], variant: Node) -> bool:
    return any(
        _load(found[key]) not in (None, *msgspec.to_builtins(value.literals))
        for key, value in variant.fields.items()
        if key in found and value.literals and not (value.is_union or value.allows_coercion)
    )


def _has_rules_for_keys(node: Node) -> bool:
    return bool(node.item or node.fields or node.forbids_unknown)


def _replacement_for_null(node: Node, key: str, value_node: Node) -> Raw | None:
    """Return the JSON that pydantic gets for a null field, or None if the field is to be removed."""
    if key not in node.fields:  # a value in a map
        return RAW_NULL if value_node.nullable else None
    if key in node.drop_if_null:
        return None
    if value_node.empty and not value_node.nullable:
        return Raw(value_node.empty)  # Go writes an empty list or map as null
    return RAW_NULL  # pydantic either accepts it, or reports the required field
