"""Checks one object: all checks first, so that every bad field is named, then the decoder."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Coroutine, Iterable, Sequence
from functools import partial

from informer.checks.field_checks import Check, FieldCheck, MisspeltPaths, as_checks
from informer.codec.fields import Projection
from informer.core.functions import is_asynchronous
from informer.core.objects import KubeObject
from informer.core.problems import Problem
from informer.models import decode_errors
from informer.models.reader import UnfitError

# More than this of one object are counted, not kept: a map of 100,000 bad values is one bad object.
_MOST = 100
_WHAT_TO_RETURN = "; a check returns a list of its problems, or [] for a valid object"


class Validator:
    """The checks and the decoder of one resource.

    Args:
        checks: all are run. `FieldCheck`s are compiled into one pass over the bytes.
        decode: from the object to the value that is cached; None leaves the object as it is.

    Attributes:
        misspelt: the paths of checks that no object has had yet, while some have a similar one.
        refusals: how many objects each check and the decoder have refused, by a phrase that names it.

    Raises:
        TypeError: a coroutine function, or no callable at all.
    """

    def __init__(self, checks: Iterable[Check], decode: Callable[[KubeObject], object] | None) -> None:
        self._checks = as_checks(checks)
        self.decode = decode
        for check in self._checks:
            _refuse_coroutine_function(check, "check")
        if decode is not None:
            _refuse_coroutine_function(decode, "decode")
        fields = [check for check in self._checks if isinstance(check, FieldCheck)]
        compiled = [check for check in fields if not check.required and all(map(_can_be_compiled, check.steps))]
        self._projection = Projection((check.steps, check.judge) for check in compiled) if compiled else None
        self.misspelt = MisspeltPaths(fields)
        self.refusals: Counter[str] = Counter()
        self._others = tuple(check for check in self._checks if check not in compiled)

    def __call__(self, obj: KubeObject) -> tuple[object, Sequence[Problem]]:
        """Return the decoded value, and the problems that make it void.

        Raises:
            MemoryError: and every other BaseException that is not about the object, as it came.
            TypeError: `decode` returned a coroutine.
        """
        problems: list[Problem] = []
        passed = self._projection is None or self._projection.passes(obj.raw)
        for check in self._others if passed else self._checks:
            if found := _run(check, obj):
                problems += found
                self.refusals[f"{_name(check)} refuses them"] += 1
        value: object = obj
        if self.decode is not None:
            try:
                value = self.decode(obj)
            except MemoryError:
                raise
            except UnfitError as error:
                self.refusals[f"model={error.model} refuses them"] += 1
                _merge(problems, error.problems)
            except Exception as error:  # noqa: BLE001 - whatever a decoder raises is about this one object
                self.refusals[f"decode={_name(self.decode)} refuses them"] += 1
                _merge(problems, decode_errors.problems_of(error, obj.raw, partial(_decode_other, self.decode, obj)))
            else:
                if isinstance(value, Coroutine):
                    value.close()
                    raise TypeError(f"decode returned a coroutine for {obj.key}: it must be a plain function")
                if value is None:  # a cache of None, and an AttributeError in every handler, would be the end of it
                    self.refusals[f"decode={_name(self.decode)} refuses them"] += 1
                    _merge(problems, [Problem((), "", "decode returned None; is a return missing?")])
        return value, _bounded(problems) if problems else problems


def _decode_other(decode: Callable[[KubeObject], object], obj: KubeObject, raw: bytes) -> object:
    return decode(KubeObject(raw, obj.name, obj.namespace, obj.uid, obj.resource_version))


def _can_be_compiled(step: str | None) -> bool:
    """False for a key that JSON has to escape: msgspec knows no field of such a name."""
    return step is None or (step.isprintable() and not {'"', "\\"} & {*step})


def _run(check: Check, obj: KubeObject) -> Sequence[Problem]:
    result: Iterable[Problem] = ()
    try:
        result = check(obj)
        found = list(result)
    except MemoryError:
        raise
    except RecursionError:
        return [Problem((), "", f"nested too deeply for {_name(check)}")]
    except Exception as error:  # noqa: BLE001 - whatever a check raises is about this one object
        hint = "" if isinstance(result, Iterable) else _WHAT_TO_RETURN
        return [Problem((), "", f"{_name(check)} raised {decode_errors.describe_bug(error)}{hint}")]
    if all(isinstance(problem, Problem) for problem in found):
        return found
    return [Problem((), "", f"{_name(check)} must return problems and returned something else{_WHAT_TO_RETURN}")]


def _merge(problems: list[Problem], more: Iterable[Problem]) -> None:
    """Add what the decoder found beyond the checks. What has no path is only an echo of a field already named."""
    named = [problem.path for problem in problems]
    for problem in more:
        echo = any(problem.path[: len(path)] == path or path[: len(problem.path)] == problem.path for path in named)
        if not echo:
            problems.append(problem)


def _bounded(problems: Sequence[Problem]) -> Sequence[Problem]:
    different = list(dict.fromkeys(problems))
    if len(different) <= _MOST:
        return different
    return [*different[:_MOST], Problem((), "", f"and {len(different) - _MOST} more problems")]


def _refuse_coroutine_function(function: Callable[..., object], role: str) -> None:
    if not callable(function):
        raise TypeError(f"{role} must be callable, not {function!r}")
    if is_asynchronous(function):
        raise TypeError(
            f"{role} {_name(function)} is a coroutine function; objects are checked synchronously: make it a plain function,"
            " and look up what it awaits beforehand"
        )


def _name(function: object) -> str:
    if isinstance(function, FieldCheck):
        return f"the check of {function.path}"
    return getattr(function, "__qualname__", None) or type(function).__qualname__
