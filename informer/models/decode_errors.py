"""Finds the field that a decoder's exception is about, without importing any decoder.

msgspec ends its message with a path, pydantic has `errors()`, cattrs hangs notes onto groups of exceptions. A path counts
only when it leads to something in the object: a caller may have decoded a part of it, and a fix command for the wrong field
would do harm.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, TypeAlias

import msgspec
from attrs import evolve

from informer.codec import fields, raw_json
from informer.core.problems import REFUSED_AS_A_WHOLE, JsonType, Path, Problem, excerpt

Decode: TypeAlias = Callable[[bytes], object]

_MSGSPEC = re.compile(r"(?P<what>.*?)(?: - at `(?P<key>key` in `|key in )?(?P<path>\$.*)`)?", re.DOTALL)
_MISSING = re.compile(r"Object missing required field `(.+)`")
_EXPECTED = re.compile(r"Expected (.+?)(?:, got `(.+)`)?")
_STEP = re.compile(r"\.([^.\[]+)|\[(\d+)\]|(\[\.\.\.\])")
_LIBRARY = __name__.partition(".")[0]
_BUG = 250  # characters of the text; with the place they stay within what a reason may have
_THE_NAME = "its name is refused, not its value"
_OPENINGS = {
    "null": b"n",
    "bool": b"tf",
    "int": b"-0123456789",
    "float": b"-0123456789",
    "str": b'"',
    "object": b"{",
    "array": b"[",
}
# The JSON type behind the name of a type in a message of msgspec, or at the start of an error's `type` in pydantic.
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
    """Return the problems that a decoder's exception names: at least one, without a path where it has none.

    Args:
        error: what the decoder raised.
        raw: the object.
        decode: the decoder, which is asked again with smaller maps when msgspec does not name the key of a bad value.
    """
    if isinstance(error, RecursionError):
        return [Problem((), "", "nested too deeply to be decoded")]
    try:
        found = list(_pydantic(error, raw) or _cattrs(error, raw, ()) or _msgspec(error, raw, decode))
    except Exception:  # noqa: BLE001 - an exception that only looks like a decoder's must not hurt
        found = []
    if found:
        return found
    refused = type(error).__module__.startswith("msgspec")  # about the object as a whole, and no bug
    return [Problem((), "", describe(error) if refused else describe_bug(error))]


def describe(error: BaseException) -> str:
    """An exception in one phrase."""
    try:
        text = str(error)
    except Exception:  # noqa: BLE001 - any __str__ may raise
        text = ""
    return f"{type(error).__name__}: {text}" if text else type(error).__name__


def describe_bug(error: BaseException) -> str:
    """An exception that may be a bug of the program as well as a fault of the object, with the place it came from."""
    text, place = describe(error), _place(error)
    return f"{excerpt(text, _BUG)} (raised at {place})" if place else text


def describe_refusal(error: Exception) -> str:
    """An exception of a model's constructor. A ValueError is a validator's verdict; another one may be a bug."""
    if isinstance(error, ValueError) and error.args and isinstance(error.args[0], str):
        return error.args[0] or describe(error)  # attrs adds the attribute and the value as further arguments
    return describe_bug(error)


def _place(error: BaseException) -> str:
    """File and line of the innermost frame that is not this library's; empty when there is none, as in compiled code."""
    place, step = "", error.__traceback__
    while step is not None:
        if str(step.tb_frame.f_globals.get("__name__")).partition(".")[0] != _LIBRARY:
            name = step.tb_frame.f_code.co_filename.replace("\\", "/").rpartition("/")[2]
            place = f"{excerpt(name, 60)}:{step.tb_lineno}"
        step = step.tb_next
    return place


def _msgspec(error: Exception, raw: bytes, decode: Decode | None) -> Iterator[Problem]:
    if not type(error).__module__.startswith("msgspec"):
        return
    match = _MSGSPEC.fullmatch(str(error))
    assert match is not None
    what, where = match["what"], match["path"] or "$"
    expectation = _EXPECTED.fullmatch(what)
    got = expectation[2] if expectation else None

    def fails_alike(other: bytes) -> bool:
        try:
            decode(other)  # type: ignore[misc]  # only called with one
        except Exception as again:  # noqa: BLE001 - any other error is an answer, too
            return str(again) == str(error)
        return False

    path, exact = _concrete(raw, where, got or "", fails_alike if decode else None)
    if path is None:
        return
    value = fields.value_at(raw, path)
    if match["key"] or not exact:
        if path:
            yield Problem(
                path, _text(value), what, no_command="a key in it is refused" if exact else REFUSED_AS_A_WHOLE
            )
    elif missing := _MISSING.fullmatch(what):
        yield Problem((*path, missing[1]), "", "required and missing")
    elif path and "unknown field" not in what:
        expected = expectation[1].replace("`", "") if expectation else ""
        names = re.findall(r"\w+", expectation[1].split("`")[1]) if expectation and "`" in expectation[1] else []
        yield _refused(path, value, what, expected, names)


def _refused(path: Path, value: bytes | None, reason: str, expected: str = "", names: Iterable[str] = ()) -> Problem:
    """The problem of a value, given the decoder's names of the types that it wants.

    Without any, a validator has refused it. Then a text is to stay one, and of an object or a list most values are good.
    """
    types = tuple(_JSON_TYPES[name] for name in names if name in _JSON_TYPES)
    opening = b"" if types else (value or b"")[:1]
    return Problem(
        path,
        _text(value),
        reason,
        expected,
        expected_types=("string",) if opening == b'"' else types,
        no_command=REFUSED_AS_A_WHOLE if opening in {b"{", b"["} else "",
    )


def _concrete(
    raw: bytes, where: str, got: str, fails_alike: Callable[[bytes], bool] | None
) -> tuple[Path | None, bool]:
    """The path in the object that msgspec has meant, which writes `[...]` for any value of a map, and True.

    Where that cannot be told, the path of the map and False.
    """
    candidates: list[Path] = [()]
    certain: Path | None = None
    position = 1
    while position < len(where):
        step = _STEP.match(where, position)
        if step is None:
            return None, False
        position = step.end()
        name, index, wildcard = step.groups()
        if wildcard:
            certain = candidates[0] if certain is None and len(candidates) == 1 else certain
            if fails_alike and candidates:
                raw = _ending_in_bad(raw, candidates[0], fails_alike)
                candidates = [(*candidates[0], key) for key in [*_members(raw, candidates[0])][-1:]]
            else:
                candidates = [(*path, key) for path in candidates for key in _members(raw, path)]
        else:
            part = int(index) if index else name
            candidates = [(*path, part) for path in candidates if fields.value_at(raw, (*path, part)) is not None]
    if len(candidates) > 1 and got in _OPENINGS:
        values = {path: fields.value_at(raw, path) or b"" for path in candidates}
        alike = [path for path, value in values.items() if value[:1] in _OPENINGS[got] and value]
        candidates = alike if len(alike) == 1 else candidates
    return (candidates[0], True) if len(candidates) == 1 else (certain, False)


def _members(raw: bytes, path: Path) -> Mapping[str, bytes]:
    value = fields.value_at(raw, path) or b""
    return fields.object_members(value) if value.startswith(b"{") else {}


def _ending_in_bad(raw: bytes, path: Path, fails_alike: Callable[[bytes], bool]) -> bytes:
    """The object with a map cut off behind its bad value: msgspec stops at that, so it ends the shortest start that fails."""
    members = [(key, msgspec.Raw(member)) for key, member in _members(raw, path).items()]

    def start(count: int) -> bytes:
        return fields.replaced(raw, path, msgspec.json.encode(dict(members[:count])))

    return start(bisect_left(range(len(members)), True, key=lambda count: fails_alike(start(count))))


def _pydantic(error: Exception, raw: bytes) -> list[Problem]:
    errors = getattr(error, "errors", None)
    if not callable(errors):
        return []
    problems = [_pydantic_problem(detail, raw) for detail in errors()]
    # Each branch of a union has an error of its own, and a value of any of them is right.
    types: dict[Path, list[JsonType]] = {}
    for problem in problems:
        types.setdefault(problem.path, []).extend(problem.expected_types or ("string", "number"))
    return [evolve(problem, expected_types=tuple(types[problem.path])) for problem in problems]


def _pydantic_problem(detail: Any, raw: bytes) -> Problem:
    reason, kind = str(detail["msg"]), str(detail.get("type"))
    *parents, last = detail["loc"] or [""]
    if kind == "missing":
        holder = fields.value_at(raw, parents)
        if holder is not None and holder.startswith(b"{"):
            return Problem((*parents, last), "", "required and missing")
    path: Path = ()
    value = raw
    for part in detail["loc"]:
        inner = fields.value_at(value, (part,)) if type(part) in {int, str} else None
        if inner is None:
            break
        path, value = (*path, part), inner
    if path and (last == "[key]" or kind == "extra_forbidden"):
        return Problem(path, _text(value), reason, no_command=_THE_NAME)
    # What follows the refused value itself names a branch of a union; after anything else the path is not one of this object.
    rest = len(path) < len(detail["loc"]) and value.startswith((b"{", b"["))
    if not path or (rest and (kind == "missing" or detail.get("input") != raw_json.decode_json(value))):
        return Problem((), "", f"{'.'.join(str(part) for part in detail['loc'])}: {reason}")
    sized = ["list" if value.startswith(b"[") else "dict"] if kind in {"too_short", "too_long"} else []
    return _refused(path, value, reason, names=sized or kind.split("_")[:1])


def _cattrs(error: BaseException, raw: bytes, path: Path) -> list[Problem]:
    if not isinstance(error, BaseExceptionGroup):
        return []
    found = []
    for inner in error.exceptions:
        below = path
        for note in getattr(inner, "__notes__", ()):
            below = _below(note, raw, below)
        if isinstance(inner, BaseExceptionGroup):
            found += _cattrs(inner, raw, below)
        else:
            value = fields.value_at(raw, below) if below != path else None
            names = [getattr(getattr(note, "type", None), "__name__", "") for note in getattr(inner, "__notes__", ())]
            found.append(_refused(below if value is not None else (), value, describe(inner), names=names[-1:]))
    return found


def _below(note: object, raw: bytes, path: Path) -> Path:
    """The path that a note of cattrs adds: `index` of a list or map, or `name` of an attribute."""
    part = getattr(note, "index", None)
    if type(part) not in {int, str}:
        part = getattr(note, "name", None)
    if type(part) is str and fields.value_at(raw, (*path, part)) is None:
        part = re.sub(r"_([a-z])", lambda letter: letter[1].upper(), part)  # Python's spelling of a Kubernetes field
    return (*path, part) if type(part) in {int, str} else path  # type: ignore[arg-type]  # just tested


def _text(raw: bytes | None) -> str:
    return (raw or b"").decode("utf-8", "backslashreplace")
