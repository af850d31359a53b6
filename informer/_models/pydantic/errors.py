"""Convert pydantic's validation errors into problems whose paths exist in the object.

The `loc` of an error is not a JSON path. It includes the name of the branch at each union, every branch of a union
reports errors of its own, and a validator may have moved a value. `locate` therefore walks down the nodes, the JSON and
the locations together.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from informer._codec import fields
from informer._core.invalid.problems import Path, Problem
from informer._models.pydantic.nodes import Node, tree_of
from informer._models.pydantic.spelling import SeenKeysByPosition
from informer._models.reasons import limits
from informer._models.reasons.decode_errors import pydantic_errors, pydantic_message
from informer._models.reasons.expected import MISSING, UNSPECIFIED, LazyProblem
from informer._models.reasons.spelling import missing_field
from informer._models.shapes.base import split_array
from informer._models.values.pydantic_types import is_from_our_parser

type ErrorDetails = Mapping[str, Any]
"""One entry of `ValidationError.errors()`."""

_WRONG_TYPE = ("_type", "int_parsing", "float_parsing", "bool_parsing", "none_required")
"""The endings of pydantic's error types for a value of the wrong JSON type, including a failed conversion."""
_NOT_OF_TYPE = ("_type", "_parsing", "_inexact", "_from_float", "enum", "literal_error", "timezone_aware")
"""The endings of the error types for a value that the field's type cannot represent, before any limit or validator."""
_OUT_OF_RANGE = ("greater_than", "greater_than_equal", "less_than", "less_than_equal", "multiple_of")


class PendingError(NamedTuple):
    """An error, with the steps of its location that have not been followed yet."""

    remaining: Path
    details: ErrorDetails


def locate(
    node: Node, errors: Sequence[PendingError], raw: bytes, path: Path, seen_keys: SeenKeysByPosition
) -> Iterator[tuple[Path, LazyProblem]]:
    """Yield the path and the problem for the errors at or below one position, whose JSON is `raw`."""
    if node.is_union:
        errors = _errors_of_likeliest_branch(errors, raw)
    own_errors = [error.details for error in errors if not error.remaining]
    errors_by_step = _by_next_step(errors)
    children = _children(raw, errors_by_step) if errors_by_step else {}

    for step, below in errors_by_step.items():
        child = node.fields.get(str(step)) or node.item or Node(UNSPECIFIED)
        if _is_missing_field(below[0]) and raw.startswith(b"{"):
            if step in children:  # it is null
                yield (*path, step), child.expected.lazy_problem(children[step], (*path, step), MISSING)
            else:
                undeclared = (key for key in children if key not in node.fields)
                was_seen = seen_keys[node.spelling].was_seen(str(step))
                yield (
                    (*path, step),
                    partial(missing_field, child.expected, (*path, step), undeclared, was_seen=was_seen),
                )
        elif step in children:
            yield from locate(child, below, children[step], (*path, step), seen_keys)
        else:  # a validator created this field, so the nearest real position is blamed
            own_errors.append(below[0].details)

    if own_errors:
        yield path, partial(_problem, node, own_errors[0], raw, path)


def _problem(node: Node, error: ErrorDetails, raw: bytes, path: Path) -> Problem:
    """Return the problem for an error about the value itself. It states the value's type only if that is the fault."""
    reason = _reason(error, raw, path)
    if not path:
        return node.expected.rule_problem(b"", path, reason)  # the root object is too large to be quoted
    if node.expected.types and not node.expected.has_type_of(raw):
        return node.expected.problem(raw, path, reason)
    if error["type"].endswith(_NOT_OF_TYPE) or is_from_our_parser(error):
        return node.expected.problem(raw, path, reason)
    return node.expected.rule_problem(raw, path, reason, limits.of_pydantic(node.limits, error))


def first_error(error: Exception) -> ErrorDetails:
    """Return the first entry of pydantic's `ValidationError`. It is empty for any other exception."""
    is_pydantics = type(error).__module__.startswith("pydantic_core") and hasattr(error, "errors")
    return next(iter(pydantic_errors(error)), {}) if is_pydantics else {}


def limit_of_argument(cls: type, error: ErrorDetails) -> limits.Limit | None:
    """Return the declared limit for which the constructor of a pydantic dataclass has rejected an argument."""
    name, *steps = error["loc"]
    node = tree_of(cls).root.fields.get(name, Node(UNSPECIFIED))
    if not steps or node.item is None:
        return limits.of_pydantic(node.limits, error)
    limit = limits.of_pydantic(node.item.limits, error)
    return limit and limit.for_each("item" if isinstance(steps[0], int) else "value")


def _errors_of_likeliest_branch(errors: Sequence[PendingError], raw: bytes) -> Sequence[PendingError]:
    """Choose the branch that the object meant: one that accepted the value's type, and then found the fewest errors."""

    def rank(branch: Sequence[PendingError]) -> tuple[bool, int, int]:
        rejected_as_a_whole = not any(error.remaining for error in branch)
        mismatch = _type_mismatch(branch[0].details["type"], raw) if rejected_as_a_whole else 0
        return rejected_as_a_whole, mismatch, len(branch)

    # An error of the union itself, such as an unknown tag, has no branch.
    return min(_by_next_step(errors).values(), key=rank, default=errors)


def _type_mismatch(error_type: str, raw: bytes) -> int:
    """Return 0 if an error shows that its branch takes the value's JSON type, 2 if it shows the opposite, and else 1."""
    if error_type in _OUT_OF_RANGE:
        return 2 if raw.startswith(b'"') else 0  # pydantic converts a string such as "0" before it checks the range
    return 2 if error_type.endswith(_WRONG_TYPE) else 1


def _by_next_step(errors: Sequence[PendingError]) -> Mapping[str | int, Sequence[PendingError]]:
    groups: dict[str | int, list[PendingError]] = {}
    for remaining, details in errors:
        if remaining:
            groups.setdefault(remaining[0], []).append(PendingError(remaining[1:], details))
    return groups


def _children(raw: bytes, steps: Iterable[str | int]) -> Mapping[Any, bytes]:
    """Return all the values in a JSON object by key, or those in an array that the steps lead to by index."""
    if raw.startswith(b"{"):
        return fields.object_members(raw)
    if raw.startswith(b"["):
        items = split_array(raw)
        return {n: bytes(items[n]) for n in steps if isinstance(n, int) and 0 <= n < len(items)}
    return {}


def _is_missing_field(error: PendingError) -> bool:
    return error.details["type"] == "missing" and not error.remaining


def _reason(error: ErrorDetails, raw: bytes, path: Path) -> str:
    if raw == b"null" and isinstance(path[-1], str):
        return MISSING  # a null field counts as absent, but a null list item does not
    return pydantic_message(error).removeprefix("Value error, ")
