"""Splits JSON by matching its brackets, for input that a JSON parser rejects.

A single item that contains `NaN` or a lone surrogate makes a parser reject the whole LIST response. Matching the
brackets outside strings still finds where each item begins and ends, so the other items remain usable.
"""

import json
import re
import sys
from collections.abc import Iterator
from itertools import accumulate

# Matches a whole string or one structural byte. The last alternative matches the quote of an unterminated string. The
# quantifiers are possessive because backtracking state would take 2 GB for a string of 16 million escapes.
_TOKEN = re.compile(rb'"[^"\\]*+(?:\\.[^"\\]*+)*+"|[{}\[\],:]|"', re.DOTALL)
_CLOSES = {ord("}"): ord("{"), ord("]"): ord("[")}
_REST_OF_STRING = rb'[^"\\]*+(?:\\.[^"\\]*+)*+'
_IN_STRING = re.compile(_REST_OF_STRING, re.DOTALL)
_IN_BRACKETS = re.compile(rb'[^"{}\[\]]*+(?:"%b"[^"{}\[\]]*+)*+' % _REST_OF_STRING, re.DOTALL)
_OUTSIDE = re.compile(rb'[^"{}\[\],]*+')
_OPENING = re.compile(rb"[{\[]++")
_BRACE = ord("{")
_NO_BRACE_OR_QUOTE = bytes(byte for byte in range(256) if byte not in b'{}"\\')
# As signed bytes: +1 for an opening bracket, -1 for a closing one.
_STEPS = bytes.maketrans(b"{[]}", b"\x01\x01\xff\xff")
_NO_STRUCTURE = bytes(byte for byte in range(256) if byte not in b'{[]}"')


class ScanError(ValueError):
    """The brackets do not match, or the input is not the expected JSON object or list."""


class Scanner:
    """Finds the end of one list element incrementally, in a buffer that starts with the element and is still growing.

    Attributes:
        at: The offset up to which the buffer has been scanned.
    """

    def __init__(self) -> None:
        self.at = 0
        self._open = bytearray()
        self._in_string = False

    def find_end(self, data: bytearray, until: int) -> bool:
        """Continue scanning up to offset `until`, and return whether `at` is now the comma or bracket after the
        element.

        Raises:
            ScanError: The brackets do not match.
        """
        until = min(until, len(data))
        while True:
            skip = _IN_STRING if self._in_string else _IN_BRACKETS if self._open else _OUTSIDE
            skipped = skip.match(data, self.at, until)
            assert skipped is not None
            self.at = skipped.end()
            if self.at == until or (byte := data[self.at]) == ord("\\"):  # The data may end inside an escape.
                return False
            if byte == ord('"'):
                self._in_string = not self._in_string
            elif opening := _OPENING.match(data, self.at, until):  # all at once, because there may be millions
                self._open += opening[0]
                self.at = opening.end() - 1
            elif not self._open:
                return True
            elif self._open.pop() != _CLOSES[byte]:
                raise ScanError(f"a bracket at byte {self.at} of an item closes nothing")
            self.at += 1


def deeper_than(limit: int, text: bytes, most_objects: int = sys.maxsize) -> bool:
    """Return whether JSON is nested more than `limit` levels deep.

    `most_objects` is an upper bound on how many of the levels can be objects, which lets most calls return early.
    """
    # Most inputs have fewer than `limit` opening brackets in total. For a pod, counting them with `replace` takes 2 µs,
    # and with `count` 9 µs.
    left = limit - len(text) + len(text.replace(b"[", b""))
    if left >= most_objects or (left >= 0 and _BRACE not in text.replace(b"{", b" ", left)):
        return False
    # Even in an input with many braces, most cannot add depth: they are empty, as in managedFields, or in a string.
    if text.translate(None, _NO_BRACE_OR_QUOTE).count(b'{"') < left:
        return False
    steps = _brackets_outside_strings(text).translate(_STEPS)
    return max(accumulate(memoryview(steps).cast("b")), default=0) > limit


def count_objects(text: bytes) -> int:
    """Return how many objects JSON has at any depth, including the outermost one."""
    return _brackets_outside_strings(text).count(b"{")


def _brackets_outside_strings(text: bytes) -> bytes:
    structure = text.replace(b"\\\\", b"").replace(b'\\"', b"").translate(None, _NO_STRUCTURE).replace(b'""', b"")
    return b"".join(structure.split(b'"')[::2])


def members(data: bytes | bytearray | memoryview) -> dict[str, memoryview]:
    """Return the undecoded fields of a JSON object. If a name occurs twice, the last value wins.

    Raises:
        ScanError: The brackets do not match, or the input is not an object.
    """
    found: dict[str, memoryview] = {}
    for part in _parts(data, b"{"):
        name = _TOKEN.match(part)
        if name is None or name.group()[:1] != b'"':
            raise ScanError("a member of an object has no name")
        rest = _strip(part[name.end() :])
        if bytes(rest[:1]) != b":":
            raise ScanError("a member of an object has no value")
        found[_unescape(name.group())] = _strip(rest[1:])
    return found


def elements(data: bytes | bytearray | memoryview) -> list[memoryview]:
    """Return the undecoded elements of a JSON list.

    Raises:
        ScanError: The brackets do not match, or the input is not a list.
    """
    return list(_parts(data, b"["))


def _parts(data: bytes | bytearray | memoryview, opener: bytes) -> Iterator[memoryview]:
    """Yield the comma-separated parts inside the outermost brackets, without surrounding whitespace."""
    view = memoryview(data)
    body = _strip(view)
    if bytes(body[:1]) != opener:
        raise ScanError(f"expected {opener.decode()!r} at the start")
    open_brackets = bytearray()
    start = 1
    end = 0
    for token in _TOKEN.finditer(body):
        first = body[token.start()]
        if first == ord('"'):
            if token.end() - token.start() == 1:
                raise ScanError(f"a string that begins at byte {token.start()} never ends")
        elif first in b"{[":
            open_brackets.append(first)
        elif first in b"}]":
            if not open_brackets or open_brackets.pop() != _CLOSES[first]:
                raise ScanError(f"a bracket at byte {token.start()} closes nothing")
            if not open_brackets:
                end = token.end()
                last = _strip(body[start : token.start()])
                if len(last):
                    yield last
                break
        elif first == ord(",") and len(open_brackets) == 1:
            yield _strip(body[start : token.start()])
            start = token.end()
    if not end or end != len(body):
        raise ScanError("the brackets do not match")


def _unescape(quoted: bytes) -> str:
    text = quoted.decode("utf-8", "replace")
    if "\\" in text:
        try:
            return str(json.loads(text, strict=False))
        except ValueError:
            pass  # The name has an invalid escape, so return it as written.
    return text[1:-1]


def _strip(view: memoryview) -> memoryview:
    start, end = 0, len(view)
    while start < end and view[start] in b" \t\r\n":
        start += 1
    while end > start and view[end - 1] in b" \t\r\n":
        end -= 1
    return view[start:end]
