"""Finds the distinct decoding errors in a log of any size, in bounded memory."""

import codecs
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import BinaryIO, NamedTuple

from attrs import define, evolve, field

from informer._cli.diagnosis import decoders
from informer._cli.diagnosis.clues import Clues
from informer._codec.text import encoding_of

MAX_LINE = 1 << 20
MAX_ERRORS = 50
_MAX_LINES = 40  # The most lines that one wrapped error may span.
_BLOCK = 1 << 16
_REMEMBERED = 4096
_MAX_MENTIONS = 200  # Distinct sets of words kept for one error.

# Matches the first line of a log record, which starts with a timestamp, a level or a pod name. A log tool may have
# added its own prefix before a timestamp.
_BEGINNING = re.compile(
    rb'(?:[^"]{0,250}?[ :\[])??(?:[IWEF][0-9]{4} [0-9]|[0-9]{4}[-/][0-9]{2}[-/][0-9]{2}[T ][0-9:.,Z+-]{8,30}[\s\]]'
    rb'|[A-Z][a-z]{2} [ 0-9]?[0-9] [0-9:]{8}|\{"(?:level|log|ts|@?time\w*|severity|msg|message)":|(?:time|ts|level)=)'
    rb"|(?:\xe2\x94\x82 )?(?:\[?(?:INFO|WARN|ERROR|DEBUG)\b"
    rb"|(?:[a-z0-9-]{1,63} )?\[?[a-z][a-z0-9./-]{0,250}-(?:[b-df-hj-np-tv-z2-9]{5}|[0-9]{1,3})(?:[ \[\]]|/[a-z]|\.log))"
)
_TIME = re.compile(r"[0-9]{2}:[0-9]{2}:[0-9]{2}[.,][0-9]+")
_FRAME = re.compile(r"^│ |(?<! ) *│\r?$", re.MULTILINE)  # The border that k9s draws around logs.
_COLOUR = re.compile(rb"\x1b\[[0-9;]*[mK]")
_LONE_RETURN = re.compile(rb"\r(?=[^\r\n])")
_LIST_KIND = re.compile(rb'"kind\\*": ?\\*"([A-Z]\w{0,62}List)\\*"')
_SPACE = " \t\r\n│".encode()
_NO_BREAK_SPACE = "\N{NO-BREAK SPACE}".encode()
_KEYWORDS = [word.encode() for word in decoders.KEYWORDS]
_KEYWORD = max(map(len, _KEYWORDS))
_CHAIN, _LOCATION = b"referencechain", b"at[Source"
_JACKSON = [word.encode() for word in decoders.JACKSON_KEYWORDS]


class _Record(NamedTuple):
    """A log record that may contain an error.

    Attributes:
        text: Its lines.
        list_kind: The kind of a LIST response that was logged just before the error, as kube-rs does. May be empty.
    """

    text: bytes
    list_kind: str

    @classmethod
    def of(cls, lines: Sequence[bytes], keyword_line: int, line_before: bytes) -> _Record:
        """Join the lines of a record whose error is in line number `keyword_line`, counted from 1."""
        kinds = _LIST_KIND.findall(b"".join([line_before, *lines[:keyword_line]]))
        return cls(b"".join(lines), kinds[-1].decode() if kinds else "")


@define
class Log:
    """The decoding errors in a log.

    Attributes:
        errors: The distinct errors, at most `MAX_ERRORS`.
        more: Whether the log has more distinct errors than that.
        skipped: The number of lines that were skipped for being longer than `MAX_LINE` bytes.
    """

    errors: list[Clues] = field(factory=list)
    more: bool = False
    skipped: int = 0

    @classmethod
    def read(cls, stream: BinaryIO) -> Log:
        """Read a log to its end, one record at a time."""
        log = cls()
        seen: set[int] = set()  # Skip repeated records, because a controller logs its error every few seconds.
        for record in _with_locations(log._records(stream)):
            text = _FRAME.sub("", record.text.decode("utf-8", "replace"))
            if (digest := hash((_TIME.sub("", text), record.list_kind))) not in seen:
                if len(seen) >= _REMEMBERED:
                    seen.clear()
                if clues := decoders.read(text):
                    log._add(_with_list_kind(clues, record.list_kind))
                # The digest ignores times of day, so it cannot tell apart errors whose invalid value looks like one.
                if not (clues and _TIME.search(clues.value or "")):
                    seen.add(digest)
        return log

    def _add(self, clues: Clues) -> None:
        if any(known.covers(clues) for known in self.errors):
            self.errors = [_with_mentions_of(known, clues) for known in self.errors]
            return
        for known in self.errors:
            clues = _with_mentions_of(clues, known)
        self.errors = [known for known in self.errors if not clues.covers(known)]
        if len(self.errors) < MAX_ERRORS:
            self.errors.append(clues)
        else:
            self.more = True

    def _records(self, stream: BinaryIO) -> Iterator[_Record]:
        """Yield each line that contains an error keyword, together with the adjacent lines that may be part of it."""
        lines: list[bytes] = []
        size, tail = 0, b""
        told = 0  # The number of lines up to and including the one with the error keyword, or 0 if there is none yet.
        line_before = b""  # The last line of the previous record, unless that record had an error of its own.
        for line, keywords in self._lines(stream):
            if _BEGINNING.match(line) or (told and (len(lines) >= _MAX_LINES or size > MAX_LINE)):
                if told:
                    yield _Record.of(lines, told, line_before)
                line_before = lines[-1] if lines and not told else b""
                lines, size, tail, told = [], 0, b"", 0
            flat = tail + line.translate(None, _SPACE)
            found = [word for word in keywords if word in flat]
            if told and found and (found != [_CHAIN] or not _lacks_chain(b"".join(lines))):
                yield _Record.of(lines, told, line_before)
                line_before = b""
                del lines[:told]  # Keep the lines in between, which may belong to either error.
                size = sum(map(len, lines))
            lines.append(line)
            size, tail, told = size + len(line), b"" if found else flat[-_KEYWORD:], len(lines) if found else told
            while not told and (len(lines) > _MAX_LINES // 2 or size > MAX_LINE + 1):
                size -= len(lines.pop(0))
        if told:
            yield _Record.of(lines, told, line_before)

    def _lines(self, stream: BinaryIO) -> Iterator[tuple[bytes, Sequence[bytes]]]:
        """Yield each line with the error keywords that occur in its block of input.

        A block usually has at most one keyword, so searching each line only for those halves the time.
        """
        rest, tail, too_long = b"", b"", False
        blocks = _as_utf8(stream)
        while block := next(blocks, b"") or (rest and b"\n"):
            if too_long:
                _, end, block = block.partition(b"\n")
                too_long = not end
            whole, end, rest = (rest + block).rpartition(b"\n")
            whole = _LONE_RETURN.sub(b"\n", _COLOUR.sub(b"", whole))
            if _NO_BREAK_SPACE in whole:
                whole = b"\n".join(map(_with_plain_spaces, whole.split(b"\n")))
            flat = tail + whole.translate(None, _SPACE)
            keywords, tail = [word for word in _KEYWORDS if word in flat], flat[-_KEYWORD:]
            for line in whole.split(b"\n") if end else ():
                if len(line) > MAX_LINE:
                    self.skipped += 1
                else:
                    yield line + b"\n", keywords
            if len(rest) > MAX_LINE:
                self.skipped += 1
                rest, too_long = b"", True


def _with_plain_spaces(line: bytes) -> bytes:
    """Restore the spaces that became no-break spaces when a line was copied from a browser or a chat.

    Such a line has no plain space left, or has a no-break space inside an error's keyword. Any other line is returned
    unchanged, because its no-break space may be the very character that makes a value invalid.
    """
    restored = line.replace(_NO_BREAK_SPACE, b" ")
    if b" " not in line:
        return restored
    before = line.translate(None, _SPACE)
    after = restored.translate(None, _SPACE)
    return restored if any(word in after and word not in before for word in _KEYWORDS) else line


def _with_list_kind(clues: Clues, list_kind: str) -> Clues:
    if not list_kind or clues.kind or clues.controller:
        return clues
    return evolve(clues, mentions=(frozenset([list_kind]).union(*clues.mentions),))


def _with_mentions_of(clues: Clues, other: Clues) -> Clues:
    """Add the mentions of another record if it has the same error, because that record may be about another kind."""
    if not other.mentions or evolve(clues, kind="", version="", group="") != other:
        return clues
    return evolve(clues, mentions=tuple(dict.fromkeys(clues.mentions + other.mentions))[:_MAX_MENTIONS])


def _lacks_chain(record: bytes) -> bool:
    """Return whether a record has a Jackson error but not its reference chain, which gives the field path."""
    flat = record.translate(None, _SPACE)
    return _CHAIN not in flat and any(word in flat for word in _JACKSON)


def _with_locations(records: Iterable[_Record]) -> Iterator[_Record]:
    """Rejoin the two lines of a Jackson error if a tool has made separate records of them by adding timestamps."""
    waiting = None
    for record in records:
        flat = record.text.translate(None, _SPACE)
        if waiting and _LOCATION in flat and [word for word in _KEYWORDS if word in flat] == [_CHAIN]:
            yield _Record(waiting.text + record.text, waiting.list_kind)
            waiting = None
            continue
        if waiting:
            yield waiting
        waiting = record if _lacks_chain(record.text) and _LOCATION not in flat else None
        if not waiting:
            yield record
    if waiting:
        yield waiting


def _as_utf8(stream: BinaryIO) -> Iterator[bytes]:
    """Yield the stream in non-empty blocks. UTF-16 is converted to UTF-8."""
    block = stream.read(_BLOCK)
    wide = encoding_of(block) == "UTF-16"
    decoder = codecs.getincrementaldecoder("utf-16")("replace")
    while block:
        if converted := decoder.decode(block).encode() if wide else block:
            yield converted
        block = stream.read(_BLOCK)
