"""The kubectl command that fixes a bad object, once its reader has said which value is right: `VALUE=10m; kubectl patch …`.

The value is never guessed: `1` may have meant a second, a minute or an hour, and null may mean "for ever". So the command has
a shell variable in its place. While that is not set, the shell itself says what is missing, and runs nothing.

A text is stored as it is typed: `sed` escapes its quotes and backslashes, since no expansion that every shell has can.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from informer.core.problems import FORMATS, JsonType, Path, Problem, excerpt
from informer.core.resource import Resource, built_in_kind

_PLAIN_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_-]*")
# What can stand in a URL path and be pasted: the API server takes no other names.
_ADDRESS = re.compile(r"(?!-)[!-$&-.0-~]+")
# For a program's own check that gives no `expected_types`: its words for what is no text, as in `int | null`, `a number up to 9`.
_TYPE = r"(?:an? )?(?:array|bool|boolean|float|int|integer|list|null|number|object)"
_NUMBER = r"-?[0-9][0-9.e+-]*"
_NO_TEXT = re.compile(
    rf"{_TYPE}(?: (?:\||or) {_TYPE})*(?:(?: of length)? [<>]?=? ?{_NUMBER}| that's a multiple of {_NUMBER})?"
    rf"|a number (?:from|up to) {_NUMBER}|a multiple of {_NUMBER}|at (?:least|most) [0-9]+ (?:items|members)"
)
_PERHAPS_NO_TEXT = re.compile(rf"\b{_TYPE}\b")
_SURROGATE = re.compile(r"\\u[dD][89a-fA-F]")
# Someone else's words between double quotes: without what a shell, also an interactive one, would expand or end there.
_NOT_IN_QUOTES = re.compile(r"[^A-Za-z0-9 ,.:;=_/%+<>|()-]")
_MESSAGE = 160
# YAML would make a space of a line break. So a control character or a second line gets an escape that no parser takes.
_ESCAPE = r"s/[\"]/\\&/g;s/[[:cntrl:]]/\\?/;2s/^/\\?/"
# The JSON of each type, as a pattern of `sed -E`.
_JSON: Mapping[JsonType, str] = {
    "string": r'"([^\"]|\\.)*"',
    "integer": r"0|-?[1-9][0-9]*",
    "number": r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?",
    "boolean": "true|false",
    "array": r"\[.*]",
    "object": r"\{.*}",
}
# Stands around the shell's part of a patch that is being made; no JSON text has it.
_MARK = "\0"


class _Value(NamedTuple):
    """A new value: its JSON text, and the expansion that asks for it if the text itself cannot."""

    json: str
    question: str = ""


class _BadObject(Protocol):
    """The part of a `QuarantinedObject` that a command is made from."""

    @property
    def resource(self) -> Resource: ...
    @property
    def key(self) -> str: ...
    @property
    def name(self) -> str: ...
    @property
    def namespace(self) -> str: ...
    @property
    def resource_version(self) -> str: ...
    @property
    def problems(self) -> Sequence[Problem]: ...


def commands(entry: _BadObject) -> tuple[str, ...]:
    """One command that patches all bad fields, and a second one for those under `.status`.

    A server may refuse a patch that leaves another field bad, hence one for all. A merge patch where every field is a plain
    object member of a known type; else a JSON patch (RFC 6902) that first tests the present values, since the positions in a
    list may have moved. A value that a JSON patch cannot carry unharmed through kubectl (long, hidden, beyond 64 bits, or with a
    surrogate pair, which kubectl's YAML reader refuses) is guarded by the resource version instead.

    The value to fill in is `$VALUE`; of several, each has its own: `$VALUE1`, `$VALUE2`. Problems without a path or with
    `no_command` get none, nor do objects whose name no server would take; see `gap`.
    """
    if not _addressable(entry):
        return ()
    bad = _outermost(entry.problems)
    values = {problem.path: _variable(problem, name) for problem, name in zip(bad, variables(entry), strict=True)}
    status = [problem for problem in bad if problem.path[0] == "status"]
    others = [problem for problem in bad if problem.path[0] != "status"]
    made = (_command(entry, others, values), _status_command(entry, status, values))
    return tuple(command for command in made if command)


def variables(entry: _BadObject) -> Sequence[str]:
    """The names of the shell variables in an object's commands."""
    count = len(_outermost(entry.problems))
    return ["VALUE"] if count == 1 else [f"VALUE{n}" for n in range(1, count + 1)]


def gap(entry: _BadObject) -> str:
    """The reason why no command covers some of the problems; empty when all are covered."""
    if not _addressable(entry):
        return "no fix command: no API server takes this name"
    pathless = sum(not problem.path for problem in entry.problems)
    if pathless:
        return f"no fix command for {pathless} of {len(entry.problems)} problems: the decoder does not tell the field"
    if left_out := next((problem for problem in entry.problems if problem.no_command), None):
        return f"no fix command for {excerpt(left_out.path_text)}: {left_out.no_command}"
    return "" if commands(entry) else "no fix command: no patch can carry these names and guard the present values"


def pointer(path: Iterable[str | int]) -> str:
    """The JSON pointer (RFC 6901) of a path: `/spec/limits/example.test~1gpu`."""
    return "".join("/" + str(part).replace("~", "~0").replace("/", "~1") for part in path)


def _addressable(entry: _BadObject) -> bool:
    return all(_ADDRESS.fullmatch(part) for part in entry.key.split("/")) and entry.key.count("/") <= 1


def _outermost(problems: Iterable[Problem]) -> Sequence[Problem]:
    """One problem per place; what lies inside another bad value is replaced together with it."""
    problems = [problem for problem in problems if not problem.no_command]
    kept: dict[tuple[str | int, ...], Problem] = {}
    for problem in sorted(problems, key=lambda problem: len(problem.path)):
        if problem.path and not any(problem.path[:n] in kept for n in range(len(problem.path) + 1)):
            kept[problem.path] = problem
    return [problem for problem in problems if kept.get(problem.path) is problem]


def _status_command(entry: _BadObject, problems: Sequence[Problem], values: Mapping[Path, _Value]) -> str | None:
    """Patch the status subresource, or else the object: an object does not show whether its CRD has that subresource."""
    command = _command(entry, problems, values, "--subresource=status")
    if command is None or built_in_kind(entry.resource):
        return command
    # If the subresource exists and refused the value, the server ignores the second patch. That must not look like success.
    return f"{command} || {_command(entry, problems, values)} | grep -v 'no change'"


def _command(
    entry: _BadObject, problems: Sequence[Problem], values: Mapping[Path, _Value], *options: str
) -> str | None:
    if not problems:
        return None
    in_list = any(isinstance(part, int) for problem in problems for part in problem.path)
    # A merge patch would take null for a removal, and add an object to what is there.
    merges = all(_is_plain(problem) and not _is_either(problem) for problem in problems)
    if not merges and not in_list and any(_SURROGATE.search(_json(pointer(problem.path))) for problem in problems):
        merges = not any(problem.value.startswith("{") for problem in problems)  # kubectl takes this one as it is
    payload = _merge_patch(problems, values) if merges else _json_patch(entry, problems, values)
    if payload is None:
        return None
    resource = entry.resource
    words = ["kubectl", "patch", str(resource) if resource.group else resource.plural, entry.name]
    if resource.namespaced and entry.namespace:
        words += ["-n", entry.namespace]
    words += [*options, "--type=merge" if merges else "--type=json"]
    # Inside `$(…)`, a missing value would not stop the command. So it is asked for in a patch that the real one overrides.
    asked = "".join(values[problem.path].question for problem in problems)
    guard = f' --patch="{asked}"' if asked else ""
    return f"{shlex.join(words)}{guard} -p {_quote(payload)}"


def _quote(payload: str) -> str:
    """One word of a command line, in which only the variables are expanded."""
    pieces = payload.split(_MARK)
    return "".join(f'"{piece}"' if n % 2 else shlex.quote(piece) for n, piece in enumerate(pieces))


def _is_plain(problem: Problem) -> bool:
    # An object in the place of the bad value would be merged into, not replaced.
    names = all(isinstance(part, str) and _PLAIN_NAME.fullmatch(part) for part in problem.path)
    return names and not problem.value.startswith("{")


def _variable(problem: Problem, name: str) -> _Value:
    """A new value, which the shell makes from a variable."""
    message = " ".join(_NOT_IN_QUOTES.sub("", problem.expected)[:_MESSAGE].split()) or "a valid value"
    types = _types(problem)
    if "string" not in types:
        return _Value(f"{_MARK}${{{name}:?{message}}}{_MARK}")
    if not _is_either(problem) and problem.expected in FORMATS:
        return _Value(f'"{_MARK}${{{name}:?{message}}}{_MARK}"')
    if not _is_either(problem):
        return _Value(f'"{_after_sed(name, _ESCAPE)}"', f"${{{name}:?{message}}}")
    # JSON of an expected type stays as it is, and all else becomes a string.
    patterns = "|".join(_JSON[one] for one in problem.expected_types or _JSON)
    text = _after_sed(name, f'${{/^(null|{patterns})$/q;}};{_ESCAPE};s/.*/"&"/')
    return _Value(text, f"${{{name}:?{message}; text that looks like JSON needs its double quotes}}")


def _after_sed(name: str, script: str) -> str:
    """Where there is no `sed`, a stray quote spoils the patch, which would else store an empty value."""
    return rf"""{_MARK}$(printf '%s\n' "${{{name}:?}}" | sed -E '{script}' || echo \"){_MARK}"""


def _types(problem: Problem) -> tuple[JsonType, ...]:
    """The types that a problem expects; without any, a guess from the words of a program's own check."""
    if problem.expected_types:
        return problem.expected_types
    if _NO_TEXT.fullmatch(problem.expected):
        return ("number",)
    return ("string", "number") if not problem.expected or _PERHAPS_NO_TEXT.search(problem.expected) else ("string",)


def _is_either(problem: Problem) -> bool:
    """True when a text may be right, and something else too."""
    return "string" in _types(problem) and len(_types(problem)) > 1


def _merge_patch(problems: Iterable[Problem], values: Mapping[Path, _Value]) -> str:
    patch: dict[str, Any] = {}
    for problem in problems:
        *parents, last = problem.path
        level = patch
        for part in parents:
            level = level.setdefault(str(part), {})
        level[str(last)] = values[problem.path].json
    return _json_object(patch)


def _json_object(members: Mapping[str, Any]) -> str:
    """Nested dicts as JSON, whose innermost values are JSON texts already."""
    texts = ((name, value if isinstance(value, str) else _json_object(value)) for name, value in members.items())
    return f"{{{','.join(f'{_json(name)}:{text}' for name, text in texts)}}}"


def _json_patch(entry: _BadObject, problems: Sequence[Problem], values: Mapping[Path, _Value]) -> str | None:
    tests: dict[str, str] = {}
    changes = []
    for problem in problems:
        where = pointer(problem.path)
        if _SURROGATE.search(_json(where)):
            return None
        in_list = any(isinstance(part, int) for part in problem.path)
        if problem.value and _survives(problem.value):
            tests[where] = problem.value
        elif not _is_plain(problem) and (problem.value or in_list or entry.resource.sensitive):
            if not entry.resource_version:
                return None
            tests["/metadata/resourceVersion"] = _json(entry.resource_version)
        # "add" sets a member that may be missing; in a list it would insert.
        verb = "replace" if problem.value or isinstance(problem.path[-1], int) else "add"
        changes.append(f'{{"op":"{verb}","path":{_json(where)},"value":{values[problem.path].json}}}')
    guards = [f'{{"op":"test","path":{_json(where)},"value":{value}}}' for where, value in tests.items()]
    return f"[{','.join(guards + changes)}]"


def _survives(value: str) -> bool:
    """True when a patch can test for a JSON text: it means the same after kubectl has read it as YAML and written it as JSON, and
    the server can compare it.
    """
    if value[0] in "[{" and "null" in value:
        return False  # a server of 1.20 dies of comparing a list with null in it (its JSON patch library panics)
    try:
        json.loads(value, parse_constant=_refuse, parse_int=_whole, parse_float=_finite)
    except ValueError:
        return False
    return not _SURROGATE.search(value)


def _refuse(name: str) -> float:
    raise ValueError(name)


def _whole(digits: str) -> int:
    if len(digits) > 20 or not -(1 << 63) <= int(digits) < 1 << 63:
        raise ValueError(digits)
    return int(digits)


def _finite(digits: str) -> float:
    value = float(digits)
    if value in {float("inf"), float("-inf")}:
        raise ValueError(digits)
    return value


def _json(value: object) -> str:
    return json.dumps(value, separators=(",", ":")).replace("\x7f", "\\u007f")
