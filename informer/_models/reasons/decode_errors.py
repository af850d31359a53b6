"""Find the field that an exception from the user's `decode=` function is about, without importing any decoder.

Three decoders are recognized. pydantic has `errors()` (`_from_pydantic`), cattrs attaches notes to an exception group
(`_from_cattrs`), and msgspec ends its message with a path (`_from_msgspec`).

A path is used only if it exists in the object. The function may have decoded only a part of the object, and a fix
command for the wrong field would do harm. Any other exception becomes one problem without a path.
"""

import json
import re
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cache, partial
from traceback import clear_frames
from typing import Any, NamedTuple

import msgspec
from attrs import evolve

from informer._codec import fields, raw_json
from informer._core.invalid.problems import REFUSED_AS_A_WHOLE, JsonType, Path, Problem, excerpt, first_findings
from informer._core.redaction.constant_reasons import is_declared_safe
from informer._core.redaction.credential_patterns import mask_message

type Decode = Callable[[bytes], object]

_OUR_PACKAGE = __name__.partition(".")[0]
_MAX_BUG_CHARACTERS = 250  # leaves room for the file and line within the length limit of a problem's reason
_FIRST_PYDANTIC_ERRORS = 10_000  # one problem can stand for the errors of all the branches of a union
MAX_PYDANTIC_ERRORS = 1_000_000  # listing them takes 400 MB
TOO_MANY_ERRORS_TYPE = "too_many_errors"
_TOO_MANY_ERRORS = "pydantic has found more than 1,000,000 errors, which are too many to locate"
_MISSING = "required and missing"
_ONLY_A_PART = "the path is relative to the part of the object that the decode function validates"

# The JSON type for a type's name, as it appears in a message of msgspec or at the start of a pydantic error's `type`.
_JSON_TYPES: Mapping[str, JsonType] = {
    **dict.fromkeys(
        ("str", "string", "bytes", "date", "datetime", "time", "duration", "decimal", "uuid", "url"), "string"
    ),
    **dict.fromkeys(("array", "list", "tuple", "set", "frozen"), "array"),
    **dict.fromkeys(("object", "dict", "mapping", "model", "dataclass"), "object"),
    "int": "integer",
    "float": "number",
    "bool": "boolean",
}


def problems_of(error: Exception, raw: bytes, decode: Decode | None = None) -> list[Problem]:
    """Return the problems that a decoder's exception reports. There is always at least one.

    Args:
        error: The exception that the decoder raised.
        raw: The JSON of the object.
        decode: The decoder. msgspec does not name the key of an invalid map value, so the decoder is called again with
            shortened maps to find it. It may also be called to tell whether it decodes only a part of the object.
    """
    if isinstance(error, RecursionError):
        return [Problem((), "", "nested too deeply to be decoded")]
    try:
        values = fields.Values(raw)
        found = _from_pydantic(error, values) or first_findings(_from_cattrs(error, values, ()))
        found = found or _from_msgspec(error, raw, decode)
        if decode and (doubt := _doubt_about_paths(found, error, raw, decode)):
            found = [evolve(problem, no_command=doubt) for problem in found]
    except Exception:  # noqa: BLE001 - the exception only looked like a decoder's
        found = []
    if found:
        return found
    if _is_from_msgspec(error):
        return [Problem((), "", describe(error))]  # it rejects the object as a whole, which is not a bug
    return [Problem((), "", describe_bug(error))]


def _doubt_about_paths(problems: Iterable[Problem], error: Any, raw: bytes, decode: Decode) -> str:
    """Return why no fix command is safe, unless another value in the top-level field of the paths changes the error."""
    if isinstance(error, BaseExceptionGroup):
        return ""  # its message only counts the errors, so it cannot be compared
    key = next((problem.path[0] for problem in problems if problem.path), None)
    if not isinstance(key, str):
        return ""
    top_level = {name: msgspec.Raw(value) for name, value in fields.object_members(raw).items()}
    if key in top_level and raw.count(msgspec.json.encode(key)) == 1:
        return ""  # no part has a field of this name
    if hasattr(error, "error_count") and error.error_count() > _FIRST_PYDANTIC_ERRORS:
        return "use kubectl edit"  # a trial could build and format all the errors again
    # Removing the field could make the copy valid, and a decoder with side effects would then act on it.
    is_boolean = fields.value_at(raw, (key,)) in {b"true", b"false"}
    top_level[key] = msgspec.Raw(b"[[]]" if is_boolean else b"true")
    return _ONLY_A_PART if _fails_alike(decode, error, msgspec.json.encode(top_level)) else ""


def describe(error: BaseException) -> str:
    """Return the type and message of an exception, without what `mask_message` removes."""
    if reason := safe_reason_of(error):
        return reason
    try:
        message = mask_message(str(error))
    except Exception:  # noqa: BLE001 - any __str__ may raise
        message = ""
    return f"{type(error).__name__}: {message}" if message else type(error).__name__


def safe_reason_of(error: BaseException) -> str:
    """Return the message of an exception if it has passed through `safe_reason`, or else an empty string."""
    message = error.args[0] if error.args else ""
    return message if isinstance(message, str) and is_declared_safe(message) else ""


def describe_bug(error: BaseException) -> str:
    """Describe an exception that may be a bug in the user's code, including the file and line that raised it."""
    location = _raised_at(error)
    if not location or safe_reason_of(error):
        return describe(error)
    return f"{excerpt(describe(error), _MAX_BUG_CHARACTERS)} (raised at {location})"


def describe_rejection(error: Exception) -> str:
    """Describe an exception from a model's constructor. A ValueError is a validator's verdict; others may be bugs."""
    if isinstance(error, ValueError) and error.args:
        message = error.args[0]  # not `str(error)`, because attrs adds the attribute and the value as more arguments
        if isinstance(message, str):
            return mask_message(message) or describe(error)
    return describe_bug(error)


def _raised_at(error: BaseException) -> str:
    """Return `file:line` of the innermost frame outside this library. It is empty if compiled code raised the error."""
    location = ""
    traceback = error.__traceback__
    while traceback is not None:
        frame = traceback.tb_frame
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        if package != _OUR_PACKAGE:
            file_name = frame.f_code.co_filename.replace("\\", "/").rpartition("/")[2]
            location = f"{excerpt(file_name, 60)}:{traceback.tb_lineno}"
        traceback = traceback.tb_next
    return location


def _invalid_value(
    path: Path, value: bytes | None, reason: str, expected: str = "", type_names: Iterable[str] = ()
) -> Problem:
    """Return the problem for an invalid value, given the decoder's names for the types that it wants."""
    problem = partial(Problem, path, _text(value), reason, expected)
    types = tuple(_JSON_TYPES[name] for name in type_names if name in _JSON_TYPES)
    if types:
        return problem(expected_types=types)
    # No type is named, so a validator has rejected a value whose type was right.
    first_byte = (value or b"")[:1]
    if first_byte == b'"':
        return problem(expected_types=("string",))
    if first_byte in {b"{", b"["}:
        return problem(no_command=REFUSED_AS_A_WHOLE)  # replacing it would discard its valid parts
    return problem()


def _text(raw: bytes | None) -> str:
    return (raw or b"").decode("utf-8", "backslashreplace")


# ---------------------------------------------------------------------- msgspec

# For example: Expected `int`, got `str` - at `$.spec.limits[...].size`
# A message that does not end with a backtick has no path. Matching that case first keeps the time linear.
_MSGSPEC_MESSAGE = re.compile(
    r"(?P<reason>.*+(?<!`)|.*?)(?: - at `(?P<in_key>key` in `|key in )?(?P<path>\$.*)`)?", re.DOTALL
)
_MSGSPEC_MISSING = re.compile(r"Object missing required field `(?P<key>.+)`")
_MSGSPEC_EXPECTED = re.compile(r"Expected (?P<wanted>.+?)(?:, got `(?P<got>.+)`)?")
_MSGSPEC_STEP = re.compile(r"\.(?P<key>[^.\[]+)|\[(?P<index>\d+)\]|\[\.\.\.\]")
# The bytes with which a JSON value can start, by msgspec's name for its type.
_FIRST_BYTES = {
    "null": b"n",
    "bool": b"tf",
    "int": b"-0123456789",
    "float": b"-0123456789",
    "str": b'"',
    "object": b"{",
    "array": b"[",
}


class _Located(NamedTuple):
    """A path in the object. If it is not exact, it is the path of a map that has the invalid value somewhere in it."""

    path: Path
    is_exact: bool


def _is_from_msgspec(error: Exception) -> bool:
    return type(error).__module__.startswith("msgspec")


def _from_msgspec(error: Exception, raw: bytes, decode: Decode | None) -> list[Problem]:
    if not _is_from_msgspec(error):
        return []
    message = _MSGSPEC_MESSAGE.fullmatch(str(error))
    assert message is not None
    reason = mask_message(message["reason"])  # it may come from `__post_init__`
    mismatch = _MSGSPEC_EXPECTED.fullmatch(reason)
    wanted, got = mismatch.group("wanted", "got") if mismatch else ("", None)

    fails_alike = partial(_fails_alike, decode, error) if decode else None
    located = _resolve_path(raw, message["path"] or "$", got, fails_alike)
    if located is None:
        return []
    path = located.path
    value = fields.value_at(raw, path)

    if message["in_key"] or not located.is_exact:
        no_command = "a key in it is refused" if located.is_exact else REFUSED_AS_A_WHOLE
        return [Problem(path, _text(value), reason, no_command=no_command)] if path else []
    if missing := _MSGSPEC_MISSING.fullmatch(reason):
        return [Problem((*path, missing["key"]), "", _MISSING)]
    if not path or "unknown field" in reason:
        return []  # no new value at this path would fix the object
    # In "`int | null` >= 1", only the part in backticks names types.
    type_names = re.findall(r"\w+", wanted.split("`")[1]) if "`" in wanted else []
    return [_invalid_value(path, value, reason, wanted.replace("`", ""), type_names)]


def _fails_alike(decode: Decode, error: Exception, raw: bytes) -> bool:
    """Return whether decoding other JSON raises the same error."""
    try:
        decode(raw)
    except Exception as again:  # noqa: BLE001 - a different error only means "no"
        return str(again) == str(error)
    return False


def _resolve_path(
    raw: bytes, msgspec_path: str, got: str | None, fails_alike: Callable[[bytes], bool] | None
) -> _Located | None:
    """Find the position that msgspec's path refers to. That path has `[...]` in place of the key of a map.

    Args:
        raw: The JSON of the object.
        msgspec_path: For example, `$.spec.limits[...].size`.
        got: msgspec's name for the type of the invalid value, if the message has one.
        fails_alike: If given, the key is found by bisection. Otherwise every key of the map is a candidate.
    """
    values = fields.Values(raw)
    candidates: list[Path] = [()]
    outermost_map: Path | None = None
    position = 1  # after the `$`
    while position < len(msgspec_path):
        step = _MSGSPEC_STEP.match(msgspec_path, position)
        if step is None:
            return None
        position = step.end()

        if step["key"] or step["index"]:
            part = step["key"] or int(step["index"])
            extended = [(*path, part) for path in candidates]
            candidates = [path for path in extended if values.first_byte(path)]
            continue
        if not candidates:
            break
        if outermost_map is None:
            outermost_map = candidates[0]  # before the first `[...]` there is only one candidate
        if fails_alike:
            (map_path,) = candidates
            raw = _truncate_after_invalid_entry(raw, map_path, fails_alike)
            values = fields.Values(raw)
            last_key = [*_map_entries(values, map_path)][-1:]
            candidates = [(*map_path, key) for key in last_key]
        else:
            candidates = [(*path, key) for path in candidates for key in _map_entries(values, path)]

    if len(candidates) > 1 and got in _FIRST_BYTES:
        candidates = [path for path in candidates if _starts_with_any(values.first_byte(path), _FIRST_BYTES[got])]
    if len(candidates) == 1:
        return _Located(candidates[0], is_exact=True)
    return None if outermost_map is None else _Located(outermost_map, is_exact=False)


def _starts_with_any(value: bytes | None, first_bytes: bytes) -> bool:
    return bool(value and value[0] in first_bytes)


def _map_entries(values: fields.Values, path: Path) -> Mapping[str, bytes]:
    value = values.at(path) or b""
    return fields.object_members(value) if value.startswith(b"{") else {}


def _truncate_after_invalid_entry(raw: bytes, path: Path, fails_alike: Callable[[bytes], bool]) -> bytes:
    """Return the object with the map at `path` shortened, so that its last entry is the invalid one.

    msgspec stops at the first invalid entry, so that entry ends the shortest prefix that still fails in the same way.
    """
    entries = [(key, msgspec.Raw(value)) for key, value in _map_entries(fields.Values(raw), path).items()]

    def with_prefix(length: int) -> bytes:
        return fields.replaced(raw, path, msgspec.json.encode(dict(entries[:length])))

    return with_prefix(bisect_left(range(len(entries)), True, key=lambda length: fails_alike(with_prefix(length))))


# ---------------------------------------------------------------------- pydantic


def _from_pydantic(error: Exception, values: fields.Values) -> list[Problem]:
    if not callable(getattr(error, "errors", None)):
        return []
    decode_json = cache(raw_json.decode_json)  # all the errors may be within one large value
    problems = [_pydantic_problem(details, values, decode_json) for details in first_findings(pydantic_errors(error))]
    # Each branch of a union reports its own error, and a value of any branch's type would fix the field.
    types: dict[Path, list[JsonType]] = {}
    for problem in problems:
        types.setdefault(problem.path, []).extend(problem.expected_types)
    for problem in problems:
        if not problem.expected_types:
            types[problem.path] = []  # one branch has an unknown type, so the fix command must accept any JSON
    return [evolve(problem, expected_types=tuple(types[problem.path])) for problem in problems]


def pydantic_errors(error: Any, *, all_up_to: int = 0) -> list[Any]:
    """Return the entries of a `ValidationError`.

    Of very many, only the first are returned, without `input`, unless there are at most `all_up_to`.
    """
    if not type(error).__module__.startswith("pydantic_core"):
        return [*error.errors()]
    if error.error_count() > MAX_PYDANTIC_ERRORS:
        return [{"type": TOO_MANY_ERRORS_TYPE, "loc": (), "msg": _TOO_MANY_ERRORS, "input": None}]
    if error.error_count() > max(_FIRST_PYDANTIC_ERRORS, all_up_to):
        with suppress(ValueError):  # the context of a custom error may have no JSON form
            return _first_pydantic_errors(error)
    return [*error.errors(include_url=False)]


def _first_pydantic_errors(error: Any) -> list[Any]:
    # pydantic cannot list only the first entries, but it writes JSON three times as fast as it creates dicts.
    text = error.json(include_url=False, include_input=False)
    decoder = json.JSONDecoder()
    entries = []
    end = 0
    for _ in range(_FIRST_PYDANTIC_ERRORS):
        entry, end = decoder.raw_decode(text, end + 1)  # after the bracket or a comma
        entries.append({**entry, "loc": tuple(entry["loc"])})
    return entries


def pydantic_message(details: Mapping[str, Any]) -> str:
    """Return the message of one of pydantic's errors. If a validator has raised it, it may quote the validator's input."""
    message = str(details["msg"])
    if is_declared_safe(own := message.removeprefix("Value error, ").removeprefix("Assertion failed, ")):
        return own
    return message if details.get("type") == "string_pattern_mismatch" else mask_message(message)


def _pydantic_problem(details: Any, values: fields.Values, decode_json: Decode) -> Problem:
    reason = pydantic_message(details)
    kind = str(details.get("type"))
    location = details["loc"]
    *parents, last = location or [""]
    if kind == "missing" and values.first_byte(parents) == b"{":
        return Problem((*parents, last), "", _MISSING)

    path, value = _existing_prefix(values, location)
    if path and (last == "[key]" or kind == "extra_forbidden"):
        return Problem(path, _text(value), reason, no_command="its name is refused, not its value")
    if not _is_about_value(details, path, value, decode_json):
        return Problem((), "", f"{'.'.join(map(str, location))}: {reason}" if location else reason)

    if kind in {"too_short", "too_long"}:
        type_name = "list" if value.startswith(b"[") else "dict"
    else:
        type_name = kind.partition("_")[0]  # for example, `int_parsing`
    return _invalid_value(path, value, reason, type_names=[type_name])


def _existing_prefix(values: fields.Values, location: Iterable[Any]) -> tuple[Path, bytes]:
    """Follow pydantic's location as far as it exists in the object. Return that path and its value."""
    path: Path = ()
    for part in location:
        if type(part) not in {int, str} or not values.first_byte((*path, part)):
            break
        path = (*path, part)
    return path, (values.at(path) or b"") if path else b""


def _is_about_value(details: Any, path: Path, value: bytes, decode_json: Decode) -> bool:
    """Return whether an error rejects `value`, which is at the existing prefix of the error's location."""
    if not path:
        return False
    if len(path) == len(details["loc"]):
        return True
    if not value.startswith((b"{", b"[")):
        return True  # nothing is inside a scalar, so the remaining steps name a branch of a union
    # The remaining steps may lead to something inside the value. They name a union's branch only if the error's input
    # is the value itself.
    return bool(details.get("type") != "missing" and details.get("input") == decode_json(value))


# ---------------------------------------------------------------------- cattrs


def _from_cattrs(error: BaseException, values: fields.Values, path: Path) -> Iterator[Problem]:
    """Yield the problems in an exception group. cattrs nests one group per class or collection."""
    if not isinstance(error, BaseExceptionGroup):
        return
    for inner in error.exceptions:
        notes = getattr(inner, "__notes__", ())
        inner_path = path
        for note in notes:
            inner_path = _extend_by_note(note, values, inner_path)
        if isinstance(inner, BaseExceptionGroup):
            yield from _from_cattrs(inner, values, inner_path)
            continue
        value = values.at(inner_path) if inner_path != path else None
        type_names = [getattr(getattr(note, "type", None), "__name__", "") for note in notes[-1:]]
        yield _invalid_value(() if value is None else inner_path, value, describe(inner), type_names=type_names)


def break_cycles(error: BaseException) -> None:
    """Let reference counting free an exception group, which is much faster than the garbage collector.

    The frame that raises a group has a list of its exceptions, and their tracebacks refer to that frame.
    """
    groups = [error] if isinstance(error, BaseExceptionGroup) else []
    for group in groups:
        clear_frames(group.__traceback__)
        groups += [inner for inner in group.exceptions if isinstance(inner, BaseExceptionGroup)]


def _extend_by_note(note: object, values: fields.Values, path: Path) -> Path:
    """Append the step that a note of cattrs names: the `index` in a list or map, or the `name` of an attribute."""
    part: Any = getattr(note, "index", None)
    if type(part) not in {int, str}:  # a note is a str, so without that attribute this is the method `str.index`
        part = getattr(note, "name", None)
    if type(part) not in {int, str}:
        return path
    if type(part) is str and not values.first_byte((*path, part)):
        part = re.sub(r"_([a-z])", lambda letter: letter[1].upper(), part)  # the object has the name in camelCase
    return (*path, part)
