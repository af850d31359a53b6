"""Validates one object: runs every check, so that all invalid fields are reported together, and then the decoder.

A known-bad key ends the validation at once, because it may be listed for a check or a decoder that hangs on the object.
"""

import gc
from collections import Counter
from collections.abc import Callable, Coroutine, Iterable, Sequence
from functools import partial
from typing import Any, TypeGuard

from attrs import frozen

from informer._core.arguments import describe_argument, is_asynchronous
from informer._core.invalid.problems import MAX_PROBLEMS, MORE_PROBLEMS, KnownBadProblem, Path, Problem, first_findings
from informer._core.objects import KubeObject
from informer._degraded.identity import with_identity_of
from informer._degraded.other_fields import without_other_fields
from informer._models.read.reader import LARGE_BYTES, TOO_MANY_OBJECTS, Reader, UnfitError, has_too_many_objects
from informer._models.reasons import decode_errors
from informer.checks._crd_schema import SchemaCheck, without_passwords
from informer.checks._field_check_group import FieldCheckGroup
from informer.checks._field_checks import Check, FieldCheck, MisspeltPaths, as_checks
from informer.checks._known_bad_keys import KnownBadKeys
lazy from informer._models.read import secret_fields

_DECODER = -1  # its position among the findings of the checks
_WHAT_TO_RETURN = "; a check returns a list of its problems, or [] for a valid object"


@frozen
class PrivateDecoder:
    """A `decode` argument with which the library requests an informer for its own use, as a `Drainer` does.

    The factory keeps that informer apart from the program's informer of the same objects, which decodes them differently.
    The limit on nested objects does not apply, because a drain or a wait must be able to read every object.
    """

    function: Callable[[KubeObject], Any]

    def __call__(self, obj: KubeObject) -> Any:
        """Decode one object."""
        return self.function(obj)


class Validator:
    """Applies the checks and the decoder of one resource to its objects.

    Args:
        checks: The checks to run. Field checks are compiled into a single pass over the object's bytes.
        decode: Converts an object into the value to cache. If it is None, the object itself is cached.

    Attributes:
        misspelt: Tracks check paths that no object has had so far, although some object has a similarly named field.
        refusals: How often each check and the decoder have rejected an object, keyed by a phrase for the error
            message. The quarantine empties this counter when it records the rejected object.

    Raises:
        TypeError: A check or `decode` is a coroutine function, or is not callable.
    """

    def __init__(self, checks: Iterable[Check], decode: Callable[[KubeObject], object] | None) -> None:
        self._checks = as_checks(checks)
        self.decode = decode
        for check in self._checks:
            _refuse_coroutine_function(check, "check")
        if decode is not None:
            _refuse_coroutine_function(decode, "decode")
            # This imports the machinery of models now, so that an invalid object never has to.
            self._secret_fields_of = secret_fields.of_decoder
        self.misspelt = MisspeltPaths([check for check in self._checks if isinstance(check, FieldCheck)])
        self.refusals: Counter[str] = Counter()
        grouped = {position: check for position, check in enumerate(self._checks) if _is_plain(check)}
        self._group = FieldCheckGroup(grouped) if grouped else None
        self._others = [(position, check) for position, check in enumerate(self._checks) if position not in grouped]
        self._others.sort(key=lambda other: not isinstance(other[1], KnownBadKeys))

    def __call__(self, obj: KubeObject) -> tuple[object, Sequence[Problem]]:
        """Return the decoded value and the object's problems. The value must not be used if there are problems.

        Raises:
            MemoryError: A check or `decode` ran out of memory. This propagates, as does any error that is not an
                `Exception`.
            TypeError: `decode` returned a coroutine.
        """
        if len(obj.raw) > LARGE_BYTES and gc.isenabled():
            # A decoder may keep an exception for each invalid item, and every collection would walk all their frames.
            gc.disable()
            try:
                return self(obj)
            finally:
                gc.enable()
        value, problems, harmless = self._validate(obj, self.refusals)
        if not problems:
            return value, problems
        return value, without_other_fields(problems, obj.raw, set(harmless), partial(self._problems_of_copy, obj))

    def _problems_of_copy(self, obj: KubeObject, raw: bytes) -> Sequence[Problem]:
        # Without a resourceVersion, a check or a decoder that caches its results cannot take it for the real object.
        return self._validate(KubeObject(raw, obj.name, obj.namespace, obj.uid, ""), Counter())[1]

    def _validate(self, obj: KubeObject, refusals: Counter[str]) -> tuple[object, Sequence[Problem], list[Problem]]:
        """Return the decoded value, the problems, and those of them that cannot quote another field."""
        findings: dict[int, Sequence[Problem]] = {}
        for position, check in self._others:  # the known-bad keys are first
            if found := _run(check, obj):
                if known_bad := [problem for problem in found if isinstance(problem, KnownBadProblem)]:
                    refusals[f"{_name(check)} refuses them"] += 1
                    return obj, known_bad, [*known_bad]
                findings[position] = found
        # The field checks are last, because any other check may call `known_bad`.
        if self._group is not None and (results := self._group.problems(obj)):
            for position, result in results.items():
                if found := _run(self._checks[position], obj, result):
                    findings[position] = found
        problems: list[Problem] = []
        harmless: list[Problem] = []
        if findings:
            for position, found in sorted(findings.items()):
                check = self._checks[position]
                problems += found
                harmless += [problem for problem in found if _quotes_no_other_field(check, problem)]
                refusals[f"{_name(check)} refuses them"] += 1
            problems = self._without_secrets_of_model(problems, obj)
        value: object = obj
        decode = self.decode
        if len(obj.raw) > LARGE_BYTES and _is_programs_decoder(decode) and has_too_many_objects(obj.raw):
            refusals[f"decode={_name(decode)} refuses them"] += 1
            harmless.append(Problem((), "", TOO_MANY_OBJECTS))
            _merge(problems, harmless[-1:])
        elif decode is not None:
            try:
                value = with_identity_of(obj, decode(obj))
            except MemoryError:
                raise
            except UnfitError as error:
                refusals[f"model={error.model} refuses them"] += 1
                findings[_DECODER] = first_findings(error.problems)
                _merge(problems, findings[_DECODER])
            except Exception as error:  # noqa: BLE001 - whatever a decoder raises is about this one object
                refusals[f"decode={_name(self.decode)} refuses them"] += 1
                findings[_DECODER] = first_findings(
                    decode_errors.problems_of(error, obj.raw, partial(_decode_other, decode, obj))
                )
                _merge(problems, findings[_DECODER])
                if secrets := self._secret_fields_of(error):
                    problems = secrets.hide(problems, obj.raw)
                if len(obj.raw) > LARGE_BYTES:
                    decode_errors.break_cycles(error)
            else:
                if isinstance(value, Coroutine):
                    value.close()
                    raise TypeError(f"decode returned a coroutine for {obj.key}: it must be a plain function")
                if value is None:  # probably a missing `return`; caching None would break every handler
                    refusals[f"decode={_name(self.decode)} refuses them"] += 1
                    _merge(problems, [Problem((), "", "decode returned None; is a return missing?")])
        if not problems:
            return value, problems, harmless
        is_cut_short = any(len(found) > MAX_PROBLEMS for found in findings.values())
        return value, _bounded(self._without_passwords(problems, obj), is_cut_short=is_cut_short), harmless

    def _without_passwords(self, problems: list[Problem], obj: KubeObject) -> list[Problem]:
        """Keep the decoder and the other checks from quoting a field that a schema declares a password."""
        for check in self._checks:
            if isinstance(check, SchemaCheck):
                problems = without_passwords(check, problems, obj)
        return problems

    def _without_secrets_of_model(self, problems: list[Problem], obj: KubeObject) -> list[Problem]:
        """Keep the checks from quoting a field that the model declares secret."""
        reader = _owner(self.decode)
        if isinstance(reader, Reader) and reader.secret_fields:
            return reader.secret_fields.hide(problems, obj.raw)
        return problems


def _owner(decode: object) -> object:
    """Return the object of a bound method, or else the function. A model's `decode` is a reader, or its method `read`."""
    return getattr(decode, "__self__", decode)


def _is_programs_decoder(decode: object) -> bool:
    return decode is not None and not isinstance(_owner(decode), Reader | PrivateDecoder)


def _quotes_no_other_field(check: Check, problem: Problem) -> bool:
    if type(check) is FieldCheck:  # its rule sees one value, and its exceptions have no path
        return bool(problem.path) and not problem.value.startswith(("{", "["))
    return type(check) is SchemaCheck


def _decode_other(decode: Callable[[KubeObject], object], obj: KubeObject, raw: bytes) -> object:
    return decode(KubeObject(raw, obj.name, obj.namespace, obj.uid, obj.resource_version))


def _is_plain(check: Check) -> TypeGuard[FieldCheck]:
    """Return whether a `FieldCheckGroup` can run in place of a check. A subclass's own `__call__` may reject more."""
    return isinstance(check, FieldCheck) and type(check).__call__ is FieldCheck.__call__


def _run(check: Check, obj: KubeObject, problems: Iterable[Problem] | None = None) -> Sequence[Problem]:
    """Return the first problems of a check, or its exception as a problem. Call it unless its `problems` are given."""
    result: Iterable[Problem] = ()
    try:
        result = check(obj) if problems is None else problems
        found = first_findings(result)
    except MemoryError:
        raise
    except RecursionError:
        return [Problem((), "", f"nested too deeply for {_name(check)}")]
    except Exception as error:  # noqa: BLE001 - whatever a check raises is about this one object
        if reason := decode_errors.safe_reason_of(error):
            return [Problem((), "", reason)]
        hint = "" if isinstance(result, Iterable) else _WHAT_TO_RETURN
        return [Problem((), "", f"{_name(check)} raised {decode_errors.describe_bug(error)}{hint}")]
    if not found or all(isinstance(problem, Problem) for problem in found):
        return found
    return [Problem((), "", f"{_name(check)} must return problems and returned something else{_WHAT_TO_RETURN}")]


def _merge(problems: list[Problem], more: Iterable[Problem]) -> None:
    """Append the decoder's problems to those of the checks, skipping the ones that would only repeat a check's finding.

    A problem is skipped if its path contains, or lies within, the path of a check's problem. An empty path contains
    all others.
    """
    named = {problem.path for problem in problems}
    containing = {parent for path in named for parent in _prefixes(path)}
    problems += [one for one in more if one.path not in containing and named.isdisjoint(_prefixes(one.path))]


def _prefixes(path: Path) -> list[Path]:
    return [path[:length] for length in range(len(path) + 1)]


def _bounded(problems: Sequence[Problem], *, is_cut_short: bool) -> Sequence[Problem]:
    """Return the first different problems, and a last entry if there are more, or if a search for them was cut short."""
    different = list(dict.fromkeys(problems))
    if len(different) <= MAX_PROBLEMS and not is_cut_short:
        return different
    return [*different[:MAX_PROBLEMS], Problem((), "", MORE_PROBLEMS)]


def _refuse_coroutine_function(function: object, role: str) -> None:
    if not callable(function):
        example = "checks.duration('spec.timeout')" if role == "check" else "KubeObject.to_dict"
        raise TypeError(
            f"{role} must be a function that takes an object, such as {example}, not {describe_argument(function)}"
        )
    if is_asynchronous(function):
        raise TypeError(
            f"{role} {_name(function)!r} must be a synchronous function, not a coroutine function, because objects are"
            " checked synchronously; fetch whatever it awaits beforehand"
        )


def _name(function: object) -> str:
    if isinstance(function, FieldCheck):
        return f"the check of {function.path}"
    if isinstance(function, KnownBadKeys):
        return "the check of known-bad keys"
    return getattr(function, "__qualname__", None) or type(function).__qualname__
