"""The shape of a pydantic class. pydantic creates the instance, and Go's decoding rules are applied around it.

`PydanticShape.read` does this:

1. If the `Precheck` passes, give pydantic the JSON unchanged. For most objects that is all.
2. Otherwise normalize nulls and unknown fields (`Normalizer`), and let pydantic validate the result (`_read_slowly`).
3. If it rejects unknown fields that were left for a validator or a union, remove those and validate again.
4. If a value may have been coerced, such as "5" to an int, ask strict mode about it (`_with_coercion_errors`).
5. Convert pydantic's errors into problems (`locate`).
6. Add the invalid times, and the fields that pydantic has missed because of the style of their key (`_is_read`).

Strict mode cannot simply be used throughout, because it would override the conversions that the class asks for.
"""

import dataclasses
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from typing import Any, Self, get_origin

from attrs import Factory, define, evolve
from msgspec import Raw

from informer._codec import fields as json_fields
from informer._core import work_limits
from informer._core.invalid.problems import MAX_PROBLEMS, Path, first_findings
from informer._core.work_budget import OverBudgetError
from informer._models import work
from informer._models.introspection.classes import camel
from informer._models.pydantic import long_lists
from informer._models.pydantic import schemas as pydantic_schemas
from informer._models.pydantic.attempts import STEPS_PER_ERROR, count_values
from informer._models.pydantic.declarations import refuse_unenforced
from informer._models.pydantic.errors import ErrorDetails, PendingError, locate
from informer._models.pydantic.input import MAX_SUSPECTS, MissedKey, Normalizer
from informer._models.pydantic.nodes import Node, NodeTree, tree_of
from informer._models.pydantic.precheck import Precheck
from informer._models.pydantic.schemas import PydanticField
from informer._models.pydantic.spelling import SeenKeysByPosition
from informer._models.reasons import decode_errors
from informer._models.reasons.expected import LazyProblem, object_problem
from informer._models.reasons.spelling import fold, warn_of_timedelta
from informer._models.shapes.base import Shape
from informer._models.shapes.tags import Outline, Tag

_MAX_ERRORS = 30 * MAX_PROBLEMS  # one problem can stand for the errors of all the branches of a union
_MAX_BYTES_FOR_MORE_ERRORS = 100_000  # asking strict mode about an invalid object doubles its cost
_BYTES_FOR_TRIALS = 6_000_000  # a trial validates the whole object again
_STEPS_TO_REJECT = 300
_MAX_ERRORS_WITH_UNKNOWN_FIELDS = 200_000  # they are all listed, and then built a second time
_UNKNOWN_FIELD_ERRORS = {"extra_forbidden", "unexpected_keyword_argument"}  # of a model, and of a dataclass


@define(eq=False)
class PydanticShape(Shape):
    """A JSON object that pydantic turns into an instance of a model or a dataclass.

    Attributes:
        hint: The class, which may have type arguments.
        root: The node of the class.
        is_recursive: The class, or one in it, contains itself.
    """

    hint: Any
    root: Node
    _validate_json: Callable[..., Any]
    _precheck: Precheck
    is_recursive: bool
    _max_cheap_values: int  # so few cannot exceed the budget, unless the class is recursive
    _seen_keys: SeenKeysByPosition = Factory(SeenKeysByPosition)

    @classmethod
    def of(cls, hint: Any) -> Self:
        """Return the shape of a class, which may have type arguments.

        Raises:
            TypeError: One of the class's hints cannot be resolved, or declares something that pydantic ignores.
        """
        model = get_origin(hint) or hint
        try:
            if pydantic_schemas.is_model(model):
                model.model_rebuild()  # resolves the names that were not yet defined when the class was
            nodes = tree_of(hint)
        except Exception as error:  # noqa: BLE001 - pydantic's exception classes cannot be imported here
            reason = str(error).splitlines()[0]
            raise TypeError(f"the type of {_unresolved_attribute(model)} cannot be resolved: {reason}") from None
        refuse_unenforced(hint)
        for attribute in dict.fromkeys(_timedelta_attributes(nodes)):
            warn_of_timedelta(attribute)
        validate_json = getattr(model, "model_validate_json", None) or pydantic_schemas.adapter(hint).validate_json
        max_values = work_limits.MODEL_STEPS // STEPS_PER_ERROR // max(node.attempts.errors({}) for node in nodes)
        return cls(
            nodes.root.expected, hint, nodes.root, validate_json, Precheck(nodes.root), nodes.is_recursive, max_values
        )

    @property
    def empty(self) -> bytes:
        return self.root.empty  # a RootModel may be a list or a map

    def outline(self) -> Outline:
        fields = pydantic_schemas.classes_in(self.hint).get(get_origin(self.hint) or self.hint, ())
        keys: set[str] = set()
        required_keys = set()
        tags = []
        for field in fields:
            first_step, *further_steps = field.read_at[0]
            key = fold(str(first_step))
            node = self.root.fields[str(first_step)]
            keys.update(fold(str(path[0])) for path in field.read_at)
            if field.required and not node.nullable:
                required_keys.add(key)
            if node.literals and not further_steps:
                tags.append(Tag(key, node.literals, partial(_find, field), is_exhaustive=not node.is_union))
        return Outline(frozenset(keys), frozenset(required_keys), tags)

    def read(self, raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        if (
            len(raw) > long_lists.MIN_OBJECT_BYTES
            and (short := bytes(long_lists.shortened(self.root, Raw(raw)))) != raw
        ):
            found: list[LazyProblem] = []
            self._read(short, path, found)
            if len(found) > MAX_PROBLEMS:  # with fewer, only the whole object shows which problems it has
                problems += found
                return None
        return self._read(raw, path, problems)

    def _read(self, raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        try:
            rejection = None
            is_cheap = len(raw) <= self._max_cheap_values or count_values(raw) <= self._max_cheap_values
            if is_cheap and self._precheck.passes(raw):
                try:
                    return self._validate_json(raw)
                except ValueError as error:  # the slow path may still accept the object, or will explain why not
                    rejection = error.with_traceback(None)
            value, errors, overlooked = self._read_slowly(raw, path, rejection)
        except MemoryError, RecursionError, OverBudgetError:
            raise  # these are no verdict of a validator, and the caller reports them differently
        except Exception as error:  # noqa: BLE001 - a bug in a validator, since pydantic passes other exceptions on
            problems.append(partial(object_problem, raw, path, decode_errors.describe_bug(error)))
            return None
        if errors:  # a union may go on to its next class
            work.spend(_STEPS_TO_REJECT + 4 * len(raw) + STEPS_PER_ERROR * len(errors))
        pending = [PendingError(error["loc"], error) for error in errors[:_MAX_ERRORS]]
        located = dict(first_findings(locate(self.root, pending, raw, path, self._seen_keys)))
        problems += [*located.values(), *(problem for at, problem in overlooked if at not in located)]
        return value

    def _read_slowly(
        self, raw: bytes, path: Path, rejection: ValueError | None
    ) -> tuple[Any, list[ErrorDetails], list[tuple[Path, LazyProblem]]]:
        """Return the instance, pydantic's errors, and the problems that pydantic does not notice, with their paths.

        `rejection` is the error for `raw` as it is, if pydantic has already seen that.
        """
        normalizer = Normalizer(self._precheck, self._seen_keys, self.is_recursive)
        normalized = bytes(normalizer.normalize(self.root, Raw(raw), ()))
        all_up_to = _MAX_ERRORS_WITH_UNKNOWN_FIELDS if normalizer.has_forbidden_keys else 0
        if rejection is not None and normalized == raw:
            value, errors = None, decode_errors.pydantic_errors(rejection, all_up_to=all_up_to)
        else:
            value, errors = self._validate(normalized, all_up_to=all_up_to)

        # The remaining unknown keys are removed only once pydantic has rejected them. A validator may rename them first,
        # and a union may use them to choose its class.
        rejected_keys = {error["loc"][-1] for error in errors if error["type"] in _UNKNOWN_FIELD_ERRORS}
        if rejected_keys:
            remover = Normalizer(self._precheck, self._seen_keys, self.is_recursive, rejected_keys)
            normalized = bytes(remover.normalize(self.root, Raw(raw), ()))
            value, errors = self._validate(normalized)

        is_large_and_invalid = bool(errors) and len(normalized) > _MAX_BYTES_FOR_MORE_ERRORS
        if normalizer.suspects and not is_large_and_invalid:
            errors = self._with_coercion_errors(errors, normalized, normalizer.suspects)

        overlooked: list[tuple[Path, LazyProblem]] = []
        for problem in normalizer.invalid_times:
            whole_path = (*path, *problem.path)
            overlooked.append((whole_path, partial(evolve, problem, path=whole_path)))
        if not errors:  # otherwise a required field would be reported twice, and `_is_read` has nothing to compare
            unread = first_findings(self._unread(normalizer.missed_keys, normalized, value))
            overlooked += [((*path, *one.path), partial(one.problem, path)) for one in unread]
        return value, errors, overlooked

    def _unread(self, missed: Sequence[MissedKey], normalized: bytes, instance: object) -> Iterator[MissedKey]:
        """Yield the fields that no validator reads. Each key is tried once, and a large object gets only a few trials."""
        max_trials = min(_BYTES_FOR_TRIALS // len(normalized) + 1, MAX_PROBLEMS)
        is_read: dict[tuple[Node, object], bool] = {}
        for one in missed:
            key = (one.node, one.path[-1])
            if key not in is_read:
                if one.node.spelling.may_be_renamed and len(is_read) >= max_trials:
                    continue
                is_read[key] = self._is_read(one, normalized, instance)
            if not is_read[key]:
                yield one

    def _is_read(self, missed: MissedKey, normalized: bytes, instance: object) -> bool:
        """Return whether a validator of the class reads a field, by trying whether another value makes a difference."""
        key = str(missed.path[-1])
        if self._precheck.ignores(missed.node, key):
            return True
        if not missed.node.spelling.may_be_renamed or json_fields.value_at(normalized, missed.path) is None:
            return False
        with suppress(Exception):  # whatever a validator raises shows that it has looked at the value
            if self._validate_json(json_fields.replaced(normalized, missed.path, b"[[[]]]")) == instance:
                return False
        self._precheck.ignore(missed.node, key)  # later objects with this key take the fast path
        return True

    def _with_coercion_errors(
        self, errors: list[ErrorDetails], normalized: bytes, suspects: Mapping[Path, object]
    ) -> list[ErrorDetails]:
        """Add an error for each suspect that strict mode rejects. The others were converted by the class's own code."""
        _, strict_errors = self._validate(normalized, strict=True, all_up_to=decode_errors.MAX_PYDANTIC_ERRORS)
        if strict_errors and strict_errors[0]["type"] == decode_errors.TOO_MANY_ERRORS_TYPE:
            return errors or strict_errors  # any suspect may be among them
        strict_errors = strict_errors[:MAX_SUSPECTS]
        reported = {error["loc"] for error in errors}
        added = [error for error in strict_errors if error["loc"] not in reported and _is_about(error, suspects)]
        # Strict mode lists nearly all the errors, in the order of the class's fields. Report them in that order.
        order = {error["loc"]: n for n, error in enumerate(strict_errors)}
        return sorted([*errors, *added], key=lambda error: order.get(error["loc"], len(order)))

    def _validate(
        self, raw: bytes, *, strict: bool | None = None, all_up_to: int = 0
    ) -> tuple[Any, list[ErrorDetails]]:
        try:
            return self._validate_json(raw, strict=strict), []
        except ValueError as error:  # pydantic wraps each ValueError in its own
            return None, decode_errors.pydantic_errors(error, all_up_to=all_up_to)


def _find(field: PydanticField, found: Mapping[str, Raw]) -> bytes | None:
    """Return the JSON of an attribute in an object, under the first of its aliases that the object has."""
    return next((bytes(found[key]) for key, *steps in field.read_at if not steps and key in found), None)  # type: ignore[index]


def _is_about(error: ErrorDetails, suspects: Mapping[Path, object]) -> bool:
    """Return whether an error rejects one of the suspects as the object has it, and not what a validator made of it."""
    for path, value in suspects.items():
        is_same_value = type(value) is type(error["input"]) and value == error["input"]
        if is_same_value and _is_subsequence(path, error["loc"]):  # `loc` also has the names of union branches
            return True
    return False


def _is_subsequence(path: Path, location: Path) -> bool:
    steps = iter(location)
    return all(step in steps for step in path)  # each `in` consumes the iterator up to its match


def _unresolved_attribute(model: Any) -> str:
    """Return `Class.attribute` for the first hint that pydantic could not resolve, or else the name of the class."""
    for name, field in getattr(model, "model_fields", {}).items():
        if "ForwardRef" in repr(field.annotation):
            return f"{model.__name__}.{name}"
    return str(model.__name__)


def _timedelta_attributes(nodes: NodeTree) -> Iterator[str]:
    for node in nodes:
        for key, value in node.fields.items():
            if any(part.is_timedelta for part in value.with_item()):
                yield ".".join(node.spelling.attributes[key])


# ---------------------------------------------------------------------- which classes pydantic handles


def is_pydantic(cls: object) -> bool:
    """Return whether `cls` is a model or a dataclass of pydantic 2."""
    return pydantic_schemas.is_model(cls) or pydantic_schemas.is_dataclass(cls)


def is_handled_by_pydantic(cls: Any) -> bool:
    """Return whether pydantic reads and writes a class. Otherwise it follows the rules for ordinary dataclasses."""
    if pydantic_schemas.is_model(cls):
        return True
    return pydantic_schemas.is_dataclass(cls) and _dataclass_needs_pydantic(cls)


@lru_cache(1024)
def _dataclass_needs_pydantic(cls: Any) -> bool:
    """Decide whether a pydantic dataclass depends more on pydantic's features or on our rules for dataclasses."""
    try:
        classes = pydantic_schemas.classes_in(cls)
        nodes = tree_of(cls)
    except Exception:  # noqa: BLE001 - an unresolvable hint, which is then reported as for any dataclass
        return False
    if any(map(_has_alias, classes[cls])):
        return True  # the class names its keys in pydantic's way
    if any(_relies_on_camel_case(nested, fields) for nested, fields in classes.items()):
        return False  # pydantic would look for `node_name`, but objects have `nodeName`
    if any(node.is_timedelta for node in nodes):
        return False  # pydantic would reject `10m`
    if pydantic_schemas.has_validator_of_input(pydantic_schemas.adapter(cls).core_schema):
        return True
    return any(_needs_json_value(part) for value in nodes.root.fields.values() for part in value.with_item())


def _has_alias(field: PydanticField) -> bool:
    return field.alias is not None or field.read_at != [(field.name,)]


def _relies_on_camel_case(cls: type, fields: Sequence[PydanticField]) -> bool:
    """Return whether a class is a dataclass without aliases that has an attribute such as `node_name`."""
    if not dataclasses.is_dataclass(cls) or any(map(_has_alias, fields)):
        return False
    return any(camel(field.name) != field.name for field in fields)


def _needs_json_value(node: Node) -> bool:
    """Return whether pydantic must see a field's JSON itself: to validate it, to coerce it, or to choose its class."""
    if node.has_validator or node.allows_coercion:
        return True
    return node.is_union and bool(node.fields)
