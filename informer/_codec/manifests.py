"""Turns a file of manifests into the objects that kubectl would send to the API server.

1. `kube_yaml.load_stream` parses the documents.
2. `_Copier` expands their aliases, and rounds their numbers as kubectl's conversion to JSON does.
3. `_objects` replaces a list with its items, and checks that each object names its type.
"""

import math
from collections.abc import Iterator
from decimal import Decimal
from typing import Any, Final

from attrs import define

lazy from informer._codec import kube_yaml

_GO_WRITES_EXPONENT_FROM: Final = 1e21


def load_manifests(text: str | bytes) -> list[dict[str, Any]]:
    """Parse YAML or JSON manifests into the objects that `kubectl apply -f` would send.

    Use this function instead of `yaml.safe_load_all`, which reads some unquoted values differently. To kubectl, `=`,
    `22:30` and `2024-01-01` are strings, `1e3` is a number, `y` is true, and every key is a string. If a key occurs
    twice, the last value wins.

    Empty documents are skipped. A list, such as a `List` or a `ConfigMapList`, is replaced with its items, and an item
    that has neither `apiVersion` nor `kind` gets them from a typed list. As in kubectl, every document with a top-level
    field `items` counts as a list. Objects are not validated against a schema, and no namespace is filled in.

    The parser, libyaml, rejects two forms that kubectl accepts: a backslash before an apostrophe in a double-quoted
    string, and an unquoted item that ends with a colon, as in `[ls, remote:, -v]`. Remove the backslash, or quote the
    item. This function also rejects two mistakes that kubectl lets pass: a byte that is invalid in the file's encoding,
    and a no-break space in a line's indentation or after its key.

    Parsing blocks, so in a coroutine pass a large file to `asyncio.to_thread`.

    Args:
        text: The content of a file, which may have several documents. Bytes must be UTF-8, or UTF-16 with a byte order
            mark.

    Returns:
        The objects in the order of the file. They share no dict or list, even if the file uses aliases, so you can
        modify each one.

    Raises:
        TypeError: `text` is not a string or bytes.
        ValueError: The text is not valid YAML or JSON, a document or item is not an object with `apiVersion` and
            `kind`, or a list contains another list. It is also raised if values are nested more than 200 levels deep,
            or if aliases add more than about a million values or 100 MB of text. The message gives the position and
            never quotes the text, which may contain a Secret.
    """
    if not isinstance(text, str | bytes):
        raise TypeError(f"text must be str or bytes, not {type(text).__name__}; for a file, pass path.read_bytes()")
    # Without aliases, a file cannot have more values than characters.
    copier = _Copier(values_left=len(text) + kube_yaml.MAX_ALIASED)
    manifests: list[dict[str, Any]] = []
    for line, document in kube_yaml.load_stream(text):
        manifests += _objects(copier.copy(document, line), line)
    return manifests


@define
class _Copier:
    """Copies the documents of one file. Its limit covers all of them, because each could be a small alias bomb."""

    _values_left: int

    def copy(self, value: Any, line: int, depth: int = 0) -> Any:
        """Return a deep copy of a value from the document that starts on this line."""
        self._values_left -= 1 + _own_characters(value) // kube_yaml.CHARACTERS_PER_VALUE
        if self._values_left < 0:
            raise _error(line, f"aliases repeat more than {kube_yaml.MAX_ALIASED:,} values, or too much text")
        if depth > kube_yaml.MAX_DEPTH:
            raise _error(line, f"the document is nested more than {kube_yaml.MAX_DEPTH} levels deep")
        if isinstance(value, dict):
            return {key: self.copy(member, line, depth + 1) for key, member in value.items()}
        if isinstance(value, list):
            return [self.copy(item, line, depth + 1) for item in value]
        if isinstance(value, int | float):
            return _number_as_sent(value, line)
        return value


def _own_characters(value: Any) -> int:
    """Return the length of a string, or the total length of a mapping's keys."""
    if isinstance(value, dict):
        return sum(map(len, value))
    return len(value) if isinstance(value, str) else 0


def _number_as_sent(number: float, line: int) -> float:
    """Round a number as kubectl does, which holds it in an int64 or a float64, and writes `1.0` as `1`."""
    if isinstance(number, int) and -(1 << 63) <= number < 1 << 63:
        return number
    rounded = float(str(number))  # For a huge integer, `float(number)` would raise OverflowError.
    if math.isinf(rounded):
        raise _error(line, "the document has a number that is too large for a 64-bit float; quote it")
    if rounded.is_integer() and abs(rounded) < _GO_WRITES_EXPONENT_FROM:
        return int(Decimal(repr(rounded)))
    return rounded


def _objects(document: Any, line: int) -> Iterator[dict[str, Any]]:
    """Yield the items of a document that is a list, and otherwise the document itself."""
    if not isinstance(document, dict) or "items" not in document:
        _require_object(document, "the document", line)
        yield document
        return
    kind = document.get("kind")
    if not kind or not isinstance(kind, str):
        raise _error(line, "the document must have a string in its field kind")
    if not isinstance(document["items"], list | None):
        raise _error(line, f"the field items must be a list, not {type(document['items']).__name__}")
    for index, item in enumerate(document["items"] or ()):
        subject = f"items[{index}] of the document"
        # The API server omits both fields from the items of a typed list.
        if isinstance(item, dict) and not item.get("apiVersion") and not item.get("kind"):
            item.update(apiVersion=document.get("apiVersion"), kind=kind.removesuffix("List"))
        _require_object(item, subject, line)
        if isinstance(item.get("items"), list):
            raise _error(line, f"{subject} is itself a list; move its items to the outer list")
        yield item


def _require_object(value: Any, subject: str, line: int) -> None:
    if not isinstance(value, dict):
        raise _error(line, f"{subject} must be an object with apiVersion and kind, not {type(value).__name__}")
    for field in ("kind", "apiVersion"):
        if not value.get(field) or not isinstance(value[field], str):
            raise _error(line, f"{subject} must have a string in its field {field}")


def _error(line: int, problem: str) -> ValueError:
    return ValueError(f"line {line}: {problem}")
