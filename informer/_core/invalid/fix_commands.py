"""Builds the kubectl commands that fix an invalid object, such as `VALUE=10m; kubectl patch ...`.

The new value is never guessed: `1` may have meant a second, a minute or an hour, and null may mean "forever". A
command has a shell variable in its place, and does not run until the user sets it.

1. `_fixable` selects the problems that a new value can fix.
2. `_split_status` separates those under `.status`, which need a command for the status subresource.
3. `_patch_command` builds one patch for each part, because the API server may reject a patch that leaves another field
   invalid. It is a merge patch if `_can_merge` allows that, and otherwise a JSON patch (RFC 6902).
4. `fix_values` supplies the shell code for each value.

`commands` returns the commands for scripts, which may contain a `sed` pipeline. `advice` returns what a person is
shown: a patch without a pipeline where that is safe, and otherwise `kubectl edit`.
"""

import json
import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from informer._core.invalid import fix_values
from informer._core.invalid.fix_values import MARK, NewValue
from informer._core.invalid.problems import HIDDEN_KEY, Path, Problem, excerpt
from informer._core.objects import ObjectMeta
from informer._core.resource import Resource, built_in_kind

_PLAIN_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_-]*")
# A name or namespace that is printable ASCII, can be a segment of a URL path, and cannot be mistaken for a flag.
_ADDRESS = re.compile(r"(?!-)[!-$&-.0-~]+")
# kubectl parses a JSON patch as YAML, and its YAML parser rejects escaped surrogates, such as those of an emoji.
_SURROGATE = re.compile(r"\\u[dD][89a-fA-F]")
_STATUS = "--subresource=status"
_STATUS_WAITS = "no fix command for the status yet: fix the other fields, and then scan again"
_FIELDS_NAMED = 3


class _InvalidObject(Protocol):
    """The attributes of a `QuarantinedObject` that a command is built from."""

    @property
    def resource(self) -> Resource: ...
    @property
    def key(self) -> str: ...
    @property
    def name(self) -> str: ...
    @property
    def namespace(self) -> str: ...
    @property
    def uid(self) -> str: ...
    @property
    def resource_version(self) -> str: ...
    @property
    def metadata(self) -> ObjectMeta: ...
    @property
    def problems(self) -> Sequence[Problem]: ...


class Advice(NamedTuple):
    """The commands that a person is shown for one object.

    Attributes:
        commands: Either all `kubectl patch` or all `kubectl edit`. Empty if no command applies.
        edit: The fields to correct in the editor, as a phrase. Empty if the commands are patches.
    """

    commands: tuple[str, ...]
    edit: str = ""

    def sentence(self, separator: str = " && ") -> str:
        """Return the advice as one line for a log record or an Event, or an empty string if there is none."""
        if not self.commands:
            return ""
        action = f"correct {self.edit} with" if self.edit else "run"
        return f"To fix it, {action}: {separator.join(self.commands)}"


def commands(entry: _InvalidObject) -> tuple[str, ...]:
    """Return the commands for scripts: one for the invalid fields outside `.status`, and one for those inside.

    Problems that have no path or that set `no_command` are left out. `gap` explains what is not covered.
    """
    return tuple(command for command in _patch_commands(entry, short=False) if command)


def advice(entry: _InvalidObject) -> Advice:
    """Return the commands for the log, Events and terminal output: short patches if possible, else `kubectl edit`."""
    patches = _patch_commands(entry, short=True)
    under_hidden_keys = [problem for problem in entry.problems if problem.no_command == HIDDEN_KEY]
    if None not in patches and not (under_hidden_keys and _addressable(entry)):
        return Advice(tuple(command for command in patches if command))
    problems = [*_fixable(entry.problems), *under_hidden_keys]
    fields = ", ".join(excerpt(problem.path_text) for problem in problems[:_FIELDS_NAMED])
    if len(problems) > _FIELDS_NAMED:
        fields += f" and {len(problems) - _FIELDS_NAMED} more"
    return Advice(_edit_commands(entry, problems), fields)


def variables(entry: _InvalidObject) -> Sequence[str]:
    """Return the shell variables of an object's commands: `VALUE` for one field, else `VALUE1`, `VALUE2` and so on."""
    count = len(_fixable(entry.problems))
    return ["VALUE"] if count == 1 else [f"VALUE{n}" for n in range(1, count + 1)]


def gap(entry: _InvalidObject) -> str:
    """Return why some of the problems have no fix command, or an empty string if all of them have one."""
    declined = [problem for problem in entry.problems if problem.no_command]
    if declined and len(declined) == len(entry.problems):
        return _why_declined(declined[0])
    if not _addressable(entry):
        return "no fix command: no API server takes this name"
    pathless = sum(not problem.path for problem in entry.problems)
    if pathless:
        return f"no fix command for {pathless} of {len(entry.problems)} problems: the decoder does not tell the field"
    if declined:
        return _why_declined(declined[0])
    if not commands(entry):
        return "no fix command: no patch can carry these names and guard the present values"
    return _STATUS_WAITS if _status_must_wait(entry) else ""


def pointer(path: Iterable[str | int]) -> str:
    """Return the JSON pointer (RFC 6901) of a path, such as `/spec/limits/example.test~1gpu`."""
    return "".join("/" + str(part).replace("~", "~0").replace("/", "~1") for part in path)


def _why_declined(problem: Problem) -> str:
    field = f" for {excerpt(problem.path_text)}" if problem.path else ""
    return f"no fix command{field}: {problem.no_command}"


def _addressable(entry: _InvalidObject) -> bool:
    return all(_ADDRESS.fullmatch(part) for part in entry.key.split("/")) and entry.key.count("/") <= 1


def _fixable(problems: Iterable[Problem]) -> Sequence[Problem]:
    """Return one problem per field to replace. A field inside another invalid value is replaced along with it."""
    problems = [problem for problem in problems if not problem.no_command]
    kept: dict[tuple[str | int, ...], Problem] = {}
    for problem in sorted(problems, key=lambda problem: len(problem.path)):
        if problem.path and not any(problem.path[:n] in kept for n in range(len(problem.path) + 1)):
            kept[problem.path] = problem
    return [problem for problem in problems if kept.get(problem.path) is problem]


def _split_status(problems: Sequence[Problem]) -> tuple[Sequence[Problem], Sequence[Problem]]:
    """Return the problems outside `.status`, and those inside it."""
    main = [problem for problem in problems if problem.path[0] != "status"]
    status = [problem for problem in problems if problem.path[0] == "status"]
    return main, status


def _kubectl(verb: str, entry: _InvalidObject, *options: str) -> str:
    resource = entry.resource
    words = ["kubectl", verb, str(resource) if resource.group else resource.plural, entry.name]
    if resource.namespaced and entry.namespace:
        words += ["-n", entry.namespace]
    return shlex.join([*words, *options])


def _edit_commands(entry: _InvalidObject, problems: Sequence[Problem]) -> tuple[str, ...]:
    main, status = _split_status(problems)
    edit = _kubectl("edit", entry)
    found = [edit] if main else []
    if status:
        # An object does not show whether its CRD has a status subresource, so fall back to the object itself.
        fallback = "" if built_in_kind(entry.resource) else f" || {edit}"
        found.append(_kubectl("edit", entry, _STATUS) + fallback)
    return tuple(found)


def _patch_commands(entry: _InvalidObject, *, short: bool) -> Sequence[str | None]:
    """Return a command for each part of the object that has problems, or None for a part that cannot be patched.

    With `short`, a part cannot be patched if one of its values needs a pipeline.
    """
    if not _addressable(entry):
        return []
    problems = _fixable(entry.problems)
    names = {problem.path: name for problem, name in zip(problems, variables(entry), strict=True)}
    main, status = _split_status(problems)
    found = [_patch_command(entry, main, names, short=short)] if main else []
    if _status_must_wait(entry):
        found.append(None)
    elif status:
        command = _patch_command(entry, status, names, _STATUS, short=short)
        if command and not built_in_kind(entry.resource):
            # An object does not show whether its CRD has a status subresource, so fall back to the object itself. If
            # the subresource exists and rejected the value, the fallback is a no-op, which `grep` turns into a failure.
            command += f" || {_patch_command(entry, status, names, short=short)} | grep -v 'no change'"
        found.append(command)
    return found


def _status_must_wait(entry: _InvalidObject) -> bool:
    """Return whether the patch of the status would test a resourceVersion that the other patch has changed by then."""
    main, status = _split_status(_fixable(entry.problems))
    if not main or _can_merge(status):
        return False
    return any(not _can_test(problem.value) and _needs_version_test(problem, entry.resource) for problem in status)


def _patch_command(
    entry: _InvalidObject, problems: Sequence[Problem], names: Mapping[Path, str], *options: str, short: bool
) -> str | None:
    merge = _can_merge(problems)
    values: dict[Path, NewValue] = {}
    for problem in problems:
        name = names[problem.path]
        if not short:
            values[problem.path] = fix_values.for_scripts(problem, name)
        elif value := fix_values.for_people(problem, name):
            values[problem.path] = value
        else:
            return None
    payload = _merge_patch(problems, values) if merge else _json_patch(entry, problems, values, short=short)
    if payload is None:
        return None
    command = _kubectl("patch", entry, *options, "--type=merge" if merge else "--type=json")
    if guards := "".join(value.guard for value in values.values()):
        command += f' --patch="{guards}"'  # The shell expands the guards here, and kubectl uses only the later `-p`.
    return f"{command} -p {_quote(payload)}"


def _can_merge(problems: Sequence[Problem]) -> bool:
    """Return whether to use a merge patch, which is shorter than a JSON patch but cannot address list items."""
    if any(_in_list(problem) for problem in problems):
        return False
    if any(_is_object(problem) for problem in problems):
        return False  # The new value would be merged into the old object instead of replacing it.
    if any(_SURROGATE.search(_json(pointer(problem.path))) for problem in problems):
        return True  # Only a merge patch gets such a field name through kubectl.
    if any(fix_values.may_be_string_or_other(problem) for problem in problems):
        return False  # The new value may be null, which a merge patch treats as a removal.
    return all(_has_plain_path(problem) for problem in problems)


def _in_list(problem: Problem) -> bool:
    return any(isinstance(part, int) for part in problem.path)


def _is_object(problem: Problem) -> bool:
    return problem.value.startswith("{")


def _has_plain_path(problem: Problem) -> bool:
    return all(isinstance(part, str) and _PLAIN_NAME.fullmatch(part) for part in problem.path)


def _quote(payload: str) -> str:
    """Quote a patch as one shell word in which only the parts enclosed in `MARK` are expanded."""
    pieces = payload.split(MARK)
    return "".join(f'"{piece}"' if n % 2 else shlex.quote(piece) for n, piece in enumerate(pieces))


def _merge_patch(problems: Iterable[Problem], values: Mapping[Path, NewValue]) -> str:
    patch: dict[str, Any] = {}
    for problem in problems:
        *parents, last = problem.path
        level = patch
        for part in parents:
            level = level.setdefault(str(part), {})
        level[str(last)] = values[problem.path].json
    return _json_object(patch)


def _json_object(members: Mapping[str, Any]) -> str:
    """Serialize nested dicts whose innermost values are already serialized."""
    texts = ((name, value if isinstance(value, str) else _json_object(value)) for name, value in members.items())
    return f"{{{','.join(f'{_json(name)}:{text}' for name, text in texts)}}}"


def _json_patch(
    entry: _InvalidObject, problems: Sequence[Problem], values: Mapping[Path, NewValue], *, short: bool
) -> str | None:
    """Return a JSON patch that first tests the current values, because list items may have moved in the meantime.

    If a value cannot be tested and `_needs_version_test` says so, the `resourceVersion` is tested instead. Return None
    if that version is needed but unknown, or if kubectl could not parse a field name.

    A person runs the `short` command later, when the status that reports the problem has changed that version. For a
    field of the spec, this command therefore tests the UID and the generation, if the object has them.
    """
    tests: dict[str, str] = {}
    changes = []
    for problem in problems:
        where = pointer(problem.path)
        if _SURROGATE.search(_json(where)):
            return None
        if _can_test(problem.value):
            tests[where] = problem.value
        elif _needs_version_test(problem, entry.resource):
            if short and problem.path[0] == "spec" and entry.uid and entry.metadata.generation:
                tests["/metadata/uid"] = _json(entry.uid)
                tests["/metadata/generation"] = _json(entry.metadata.generation)
            elif entry.resource_version:
                tests["/metadata/resourceVersion"] = _json(entry.resource_version)
            else:
                return None
        # "add" can set a field that is missing, but in a list it would insert an item.
        verb = "replace" if problem.value or isinstance(problem.path[-1], int) else "add"
        changes.append(f'{{"op":"{verb}","path":{_json(where)},"value":{values[problem.path].json}}}')
    guards = [f'{{"op":"test","path":{_json(where)},"value":{value}}}' for where, value in tests.items()]
    return f"[{','.join(guards + changes)}]"


def _needs_version_test(problem: Problem, resource: Resource) -> bool:
    """Return whether the JSON patch must test `resourceVersion` for a field whose old value it cannot test."""
    if _has_plain_path(problem) and not _is_object(problem):
        return False  # On its own, this field would get a merge patch, which tests nothing. Be no stricter here.
    is_missing = not problem.value and not resource.sensitive  # The value of a sensitive resource is only hidden.
    return _in_list(problem) or not is_missing


def _can_test(value: str) -> bool:
    """Return whether a `test` operation can compare this JSON value after kubectl has parsed it as YAML."""
    try:  # This also fails for an object, a list or a hidden string, which `Problem` has replaced.
        json.loads(value, parse_constant=_reject, parse_int=_int64, parse_float=_finite)
    except ValueError:
        return False
    return not _SURROGATE.search(value)


def _reject(name: str) -> float:
    raise ValueError(name)


def _int64(digits: str) -> int:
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
