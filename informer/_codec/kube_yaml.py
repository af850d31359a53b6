"""Reads and writes YAML the way kubectl interprets it.

PyYAML and kubectl agree on the syntax, but not on the type of an unquoted scalar. To kubectl, `=`, `2024-01-01` and
`12:30` are strings, `1e3` is a number, `y` is true, and every key becomes a string. This module therefore uses only
PyYAML's parser and builds the values from its events. PyYAML is a dependency of both Kubernetes clients, and is
imported on first use.

Like kubectl, the module has two readers. `load` and `load_all` read a file such as a kubeconfig. `load_stream` reads
the input of `kubectl apply -f`, which kubectl first splits into JSON and YAML documents.
"""

import base64
import json
import math
import re
import struct
import unicodedata
from collections.abc import Container, Iterator
from contextlib import suppress
from typing import Any, Final, NamedTuple

from attrs import Factory, define
lazy import yaml

from informer._codec.text import encoding_of

MAX_DEPTH: Final = 200
MAX_ALIASED: Final = 1_000_000
"""The most values that aliases may expand to. Ten lines of nested aliases can expand to billions."""
CHARACTERS_PER_VALUE: Final = 100
"""A string counts as one more value for this many characters, because JSON repeats it in full for each alias."""

_WORDS: Final = {
    **dict.fromkeys(("y", "Y", "yes", "Yes", "YES", "on", "On", "ON", "true", "True", "TRUE"), True),
    **dict.fromkeys(("n", "N", "no", "No", "NO", "off", "Off", "OFF", "false", "False", "FALSE"), False),
    **dict.fromkeys(("", "~", "null", "Null", "NULL")),
}
_NOT_FINITE: Final = re.compile(r"[-+]?\.(inf|Inf|INF)|\.(nan|NaN|NAN)")
_NUMERIC: Final = re.compile(r"[-+0-9][-+.\w]*|\.\d[-+\w]*", re.ASCII)
_OCTAL: Final = re.compile(r"[-+]?0[0-7]+")
_TAG: Final = "tag:yaml.org,2002:"
_TYPES: Final[dict[str, set[type]]] = {
    f"{_TAG}bool": {bool},
    f"{_TAG}int": {int},
    f"{_TAG}float": {int, float},
    f"{_TAG}null": {type(None)},
}
_NOT_SPACE: Final = re.compile(r"\S")
_JSON_START: Final = re.compile(r"[ \t\r\n]*(?=\{)")
# Unlike YAML, kubectl allows a comment or any Unicode space directly after the dashes, and a byte order mark at the
# start of each document.
_SEPARATOR: Final = re.compile(r"^---[^\S\r\n]*(#.*)?\r*\n\ufeff?", re.MULTILINE)
_GLUED_SEPARATOR: Final = re.compile(r"^---[^ \t\r\n]", re.MULTILINE)
_ODD_SPACE: Final = re.compile(r"[\u00a0\u2000-\u200b\u202f\u205f\u3000]")
_INDENTATION: Final = re.compile(r"[- ]{0,1000}")  # bounded, because every scalar of a line may be tested
_COLON: Final = re.compile(r" *:")
_DASH_OR_KEY: Final = re.compile(r"[-./\w]+:|-")
_BASE64: Final = re.compile(r"([\w+/]{4})*+([\w+/]{2}==|[\w+/]{3}=)?", re.ASCII)
# The parts of a message in which PyYAML's pure Python parser quotes the file. Its C parser never does.
_QUOTATION: Final = re.compile(r""", but found .*|(?:(?<=character)|(?<=handle)) ['"].*['"]| 0x\w+""")


class Document(NamedTuple):
    """A document's value, and the number of the line on which it starts."""

    line: int
    value: Any


def load_all(data: bytes | str, text_keys: Container[str] = ()) -> list[Any]:
    """Return the non-empty documents of a YAML or JSON file as JSON values.

    An unquoted YAML scalar under one of `text_keys`, or in a list there, stays a string unless it is null.

    Raises:
        ValueError: The file cannot be parsed. The message gives the line number but not the line, which may contain
            a secret.
    """
    return list(_documents(data, text_keys))


def load(data: bytes | str, text_keys: Container[str] = ()) -> Any:
    """Return the first non-empty document, or None if there is none. Raise `ValueError` if it cannot be parsed.

    As in kubectl, the text after the `---` or `...` that ends this document need not be YAML.
    """
    return next(_documents(data, text_keys), None)


def _documents(data: bytes | str, text_keys: Container[str]) -> Iterator[Any]:
    text = _text(data).removeprefix("\ufeff")
    if text.lstrip().startswith("{"):
        with suppress(ValueError, RecursionError):  # A YAML flow mapping also starts with a brace.
            yield from list(_json_documents(text))  # Yield nothing unless the whole text is JSON.
            return

    events = _naming_odd_spaces(yaml.parse(text, Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader)), text)
    try:
        # Each builder consumes the events of one document from the shared stream.
        for root in (event for event in events if isinstance(event, yaml.NodeEvent)):
            document = _Builder(events, text_keys).value(root)
            # Wrong indentation can end a document early. Unless the end is an explicit `...`, read one more event,
            # which raises if neither `---` nor the end of the file follows.
            if not next(events).explicit:
                next(events)
            if document is not None:
                yield document
    except yaml.MarkedYAMLError as error:
        raise _syntax_error(error) from None
    except yaml.YAMLError:
        raise _control_character(text) from None


def load_stream(data: bytes | str) -> Iterator[Document]:
    """Yield the non-empty documents of a file of manifests. An alias yields the same Python object as its anchor.

    Raises:
        ValueError: The file cannot be parsed. The message gives the position and quotes nothing, and the error is not
            chained to the parser's exception, which contains the text.
    """
    text = _text(data).removeprefix("\ufeff")
    decoder = json.JSONDecoder(parse_constant=str)
    offset = 0
    line = 1
    while start := _JSON_START.match(text, offset):
        try:
            value, end = decoder.raw_decode(text, start.end())
        except ValueError, RecursionError:  # A YAML flow mapping also starts with a brace.
            break
        yield Document(line + start[0].count("\n"), value)
        line += text.count("\n", offset, end)
        offset = end
    if not text[offset:].strip():
        return

    # The rest is YAML. Blanks take the place of the JSON documents, so that the parser reports the true positions.
    column = offset - (text.rfind("\n", 0, offset) + 1)
    rest = "\n" * (line - 1) + " " * column + text[offset:]
    rest = rest.replace("\r\n", "\n")  # kubectl does this before it parses, so CR CR LF is a single line break.
    rest = rest.removesuffix("\n") + "\n"  # kubectl ends the last line too, which changes a block scalar there.
    rest = _SEPARATOR.sub("---\n", rest)
    # YAML would read `---apiVersion: v1` as a key, and so merge two documents. kubectl rejects it too.
    if glued := _GLUED_SEPARATOR.search(rest):
        line = rest.count("\n", 0, glued.start()) + 1
        raise ValueError(f"line {line}, column 4: the document separator --- must be followed by a line break")
    events = _events(rest)
    for event in events:
        if type(event).__name__ == "DocumentStartEvent":
            root = next(events)
            value = _ManifestBuilder(events, ()).value(root)
            if value is not None:
                yield Document(root.start_mark.line + 1, value)


def dump(*documents: Any) -> str:
    """Return JSON values as YAML that means the same to kubectl and to PyYAML."""

    class Dumper(yaml.SafeDumper):
        def represent_text(self, text: str) -> yaml.Node:
            return self.represent_scalar(f"{_TAG}str", text, None if _unquoted(text) == text else "'")

    Dumper.add_representer(str, Dumper.represent_text)
    return yaml.dump_all(documents, Dumper=Dumper, sort_keys=False, width=1 << 16, explicit_start=len(documents) > 1)


def _text(data: bytes | str) -> str:
    """Decode a file. Raise a `ValueError` that has the position of an invalid byte, and no reference to the content."""
    if isinstance(data, str):
        return data
    encoding = encoding_of(data)
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        valid = data[: error.start].decode(encoding).removeprefix("\ufeff")
    raise _error(_mark(valid, len(valid)), f"the text is not valid {encoding}; save the file as UTF-8")


def _json_documents(text: str) -> Iterator[Any]:
    decoder = json.JSONDecoder(parse_constant=str)
    end = 0
    while start := _NOT_SPACE.search(text, end):
        document, end = decoder.raw_decode(text, start.start())
        yield document


def _events(text: str) -> Iterator[Any]:
    """Yield the parser's events. Raise a `ValueError` that has a position, and no reference to the text."""
    # PyYAML makes the same check, but its error has no line number.
    if yaml.reader.Reader.NON_PRINTABLE.search(text):
        raise _control_character(text)
    parser: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)(text)
    try:
        yield from _naming_odd_spaces(iter(parser.get_event, None), text)
    except yaml.MarkedYAMLError as error:
        failure = _syntax_error(error)
    except ValueError, OverflowError:  # The pure Python parser passes an escape such as \UFFFFFFFF to chr().
        failure = _error(parser.get_mark(), "found a number that is out of range")
    else:
        return
    raise failure  # Inside the `except` block, even `from None` would keep the parser's error as `__context__`.


def _syntax_error(error: Any) -> ValueError:
    """Convert the parser's error into one that has the position and the likely cause, and quotes nothing."""
    problem = _QUOTATION.sub("", str(error.problem))
    if "cannot start any token" in problem:
        problem += "; indent with spaces instead of tabs, and quote a value that starts with punctuation"
    # The cause may be on an earlier line. For example, an unclosed quote is noticed at the end of the document.
    if error.context_mark and error.problem_mark and error.context_mark.line < error.problem_mark.line:
        problem += f" ({error.context} that starts on line {error.context_mark.line + 1})"
    return _error(error.problem_mark, problem)


def _naming_odd_spaces(events: Iterator[Any], text: str) -> Iterator[Any]:
    """Pass on the parser's events, but raise a parser error for a character that only looks like a space.

    Text from a web page or a chat is often indented with no-break spaces. To YAML they are letters, so it either reads
    them as the start of a key at another level, or fails with an error that does not mention them.
    """
    if not _ODD_SPACE.search(text):
        yield from events
        return
    parsed = 0
    try:
        for event in events:
            found = _odd_space_as_syntax(event, text) if isinstance(event, yaml.ScalarEvent) else None
            if found:
                break
            parsed = event.end_mark.index
            yield event
        else:
            return
    except yaml.MarkedYAMLError as error:
        found = _odd_space_behind(error.problem_mark, text, parsed)
        if not found:
            raise
    index = found.start()
    name = unicodedata.name(text[index]).lower()
    fix = "replace it with an ordinary space, or quote the text"
    problem = f"YAML does not read the {name} (U+{ord(text[index]):04X}) as a space; {fix}"
    raise yaml.MarkedYAMLError(problem=problem, problem_mark=_mark(text, index))


def _odd_space_as_syntax(scalar: Any, text: str) -> re.Match[str] | None:
    """Find an odd space that starts a line, or follows its dash or its key, and has thus become part of a scalar."""
    start = scalar.start_mark
    if scalar.style or not scalar.value or not _INDENTATION.fullmatch(text, start.index - start.column, start.index):
        return None
    syntax = _DASH_OR_KEY.match(text, start.index)
    is_item = text.endswith("- ", 0, start.index) and not _COLON.match(text, scalar.end_mark.index)
    if is_item and not syntax:
        return None  # like the value of a key, a string in a list may begin with any character
    return _ODD_SPACE.match(text, syntax.end() if syntax else start.index)


def _odd_space_behind(problem: Any, text: str, parsed: int) -> re.Match[str] | None:
    """Find an odd space between the last event and a syntax error, or else in the indentation of the error's line."""
    if found := _ODD_SPACE.search(text, parsed, problem.index + 1):
        return found
    indentation = _INDENTATION.match(text, problem.index - problem.column)
    return _ODD_SPACE.match(text, indentation.end()) if indentation else None


def _control_character(text: str) -> ValueError:
    """Return the error for the first character that YAML does not allow."""
    found = yaml.reader.Reader.NON_PRINTABLE.search(text)
    hint = "; if the file is UTF-16, save it as UTF-8" if found and found[0] == "\0" else ""
    return _error(_mark(text, found.start() if found else 0), f"control characters are not allowed in YAML{hint}")


def _mark(text: str, index: int) -> Any:
    """Return the position of a character, in the form that the parser reports."""
    return yaml.Mark("", index, text.count("\n", 0, index), index - text.rfind("\n", 0, index) - 1, None, 0)


@define
class _Builder:
    """Builds one document from the parser's events."""

    _events: Iterator[Any]
    _text_keys: Container[str]
    _anchors: dict[str, tuple[Any, int]] = Factory(dict)
    _size: int = 0
    _aliased: int = 0

    def value(self, event: Any, depth: int = 0, *, as_text: bool = False) -> Any:
        """Return the value that starts with this event."""
        if depth > MAX_DEPTH:
            raise _error(event.start_mark, f"nested more than {MAX_DEPTH} levels deep")
        before = self._size
        self._size += 1
        value: Any
        match type(event).__name__:
            case "AliasEvent":
                return self._alias(event)
            case "SequenceStartEvent":
                value = [self.value(item, depth + 1, as_text=as_text) for item in self._until_end()]
            case "MappingStartEvent":
                value = {}
                for key in self._until_end():
                    name = self._key(key, depth + 1)
                    is_text_key = isinstance(name, str) and name in self._text_keys
                    member = self.value(next(self._events), depth + 1, as_text=is_text_key)
                    value |= _members(key, name, member)
            case _:
                value = _scalar(event)
                self._size += len(event.value) // CHARACTERS_PER_VALUE
                if as_text and isinstance(value, int | float):
                    value = event.value
        if event.anchor:
            self._anchors[event.anchor] = value, self._size - before
        return value

    def _key(self, event: Any, depth: int) -> Any:
        return self.value(event, depth)

    def _until_end(self) -> Iterator[Any]:
        while not type(event := next(self._events)).__name__.endswith("EndEvent"):
            yield event

    def _alias(self, event: Any) -> Any:
        if event.anchor not in self._anchors:
            raise _error(event.start_mark, "an alias without an anchor before it; quote a value that starts with *")
        value, size = self._anchors[event.anchor]
        self._size += size
        self._aliased += size
        if self._aliased > MAX_ALIASED:
            raise _error(event.start_mark, f"aliases repeat more than {MAX_ALIASED:,} values, or too much text")
        return value


class _ManifestBuilder(_Builder):
    """Also follows kubectl in two details that only matter if the document is sent to an API server."""

    def value(self, event: Any, depth: int = 0, *, as_text: bool = False) -> Any:
        """Return the value that starts with this event. Reject invalid base64, instead of skipping its characters."""
        is_binary = type(event).__name__ == "ScalarEvent" and event.tag == f"{_TAG}binary"
        if is_binary and not _BASE64.fullmatch(re.sub(r"[\r\n]", "", event.value)):
            raise _error(event.start_mark, "a !!binary value must be valid base64")
        return super().value(event, depth, as_text=as_text)

    def _key(self, event: Any, depth: int) -> Any:
        key = super()._key(event, depth)
        if isinstance(key, str) or type(event).__name__ != "ScalarEvent":
            return key
        number = _number(event.value)
        return _float_key(number) if isinstance(number, float) else key


def _float_key(number: float) -> str:
    """Format a key as kubectl does: in Go's `%g`, with the fewest digits that identify the nearest 32-bit float."""
    single = _float32(number)
    if math.isinf(single):
        return ".inf" if single > 0 else "-.inf"
    digits = next(count for count in range(1, 10) if _float32(float(f"{single:.{count}g}")) == single)
    shortest = float(f"{single:.{digits}g}")
    if abs(shortest) >= 1e6:  # Go switches to an exponent earlier than `repr` does.
        return f"{shortest:.{digits - 1}e}"
    return repr(shortest).removesuffix(".0")


def _float32(number: float) -> float:
    try:
        return float(struct.unpack("<f", struct.pack("<f", number))[0])
    except OverflowError:
        return math.copysign(math.inf, number)


def _members(event: Any, key: Any, value: Any) -> dict[str, Any]:
    """Return what one entry adds to a mapping: its key and value, or for the merge key `<<` the merged fields."""
    if key == "<<" and not getattr(event, "style", None):
        merged = value if isinstance(value, list) else [value]
        if not all(isinstance(one, dict) for one in merged):
            raise _error(event.start_mark, "<< takes a mapping or a list of mappings")
        return {name: member for one in reversed(merged) for name, member in one.items()}
    if not isinstance(key, str | int | float):
        raise _error(event.start_mark, "a key must be a string, a number or a boolean; is this an unrendered template?")
    return {key if isinstance(key, str) else json.dumps(key): value}


def _scalar(event: Any) -> Any:
    if event.tag == f"{_TAG}binary":
        return base64.b64decode(event.value).decode(errors="replace")
    if (event.tag or event.style) and event.tag not in _TYPES:
        return event.value
    value = _unquoted(event.value)
    if event.tag and type(value) not in _TYPES[event.tag]:
        raise _error(event.start_mark, "the value does not have the type of its tag")
    if _NOT_FINITE.fullmatch(event.value):
        raise _error(event.start_mark, "JSON has no infinity and no NaN")
    return value


def _unquoted(word: str) -> Any:
    if word in _WORDS:
        return _WORDS[word]
    if _NOT_FINITE.fullmatch(word):
        return math.nan
    number = _number(word)
    if isinstance(number, float) and number.is_integer() and abs(number) < 1 << 53:
        return int(number)
    return word if number is None else number


def _number(word: str) -> int | float | None:
    if _NUMERIC.fullmatch(word):
        # After a leading dot, kubectl allows an underscore only between two digits, and so does `float`.
        digits = word if word.startswith(".") else word.replace("_", "")
        with suppress(ValueError):
            if -(1 << 63) <= (whole := int(digits, 8 if _OCTAL.fullmatch(digits) else 0)) < 1 << 64:
                return whole
        with suppress(ValueError):
            if math.isfinite(number := float(digits)):
                return number
    return None


def _error(mark: Any, problem: str | None) -> ValueError:
    return ValueError(f"line {mark.line + 1}, column {mark.column + 1}: {problem}")
