"""Apply a JSON Patch (RFC 6902) to a decoded object, with the result that the API server would have.

The write pipeline predicts a patch with this, and the fake API server performs it. The real server uses version 4 of
evanphx/json-patch, which differs from the RFC, so a library that follows the RFC would not do. We follow the server:

- A missing key reads as null. So `replace` adds it, `test` finds it equal to null, and `copy` copies a null.
- A list index may be negative, and then counts from the end. It may have a sign and leading zeros.
- Only `replace` and `test` accept the empty path, which stands for the whole object.
- The values that one patch copies may add up to 3 MiB of JSON. Without a limit, each `copy` could double the object.

We do not follow the server in one respect. Its `test` compares the JSON text of strings and numbers, so that the same
value fails if the client has escaped a character differently. Here, `test` compares values.
"""

import json
import re
from collections.abc import Mapping, Sequence
from typing import Any

from informer._codec.json_equality import json_equal

type Operation = Mapping[str, Any]
type Steps = tuple[str, ...]
"""The keys and list indexes in a JSON pointer, unescaped."""

_INDEX = re.compile(r"[+-]?[0-9]{1,18}")
_MAX_COPIED_BYTES = 3 * 1024 * 1024
"""The API server's `JSONPatchMaxCopyBytes`, which no flag changes."""
_ESCAPED_BY_GO = "<>&\u2028\u2029"


class PatchError(ValueError):
    """An operation cannot be applied. The message names paths but never values, which may be secret."""


def json_patch(target: Any, operations: Sequence[Operation]) -> Any:
    """Return the result of the operations. The target itself is not modified.

    Raises:
        PatchError: An operation failed. The message says which one, and why.
    """
    document = _deep_copy(target)
    copier = _Copier()
    for number, operation in enumerate(operations):
        try:
            document = _apply(document, operation, copier)
        except PatchError as error:
            name = f"{operation.get('op')} {operation.get('path')!r}"
            raise PatchError(f"operations[{number}] ({name}) fails, because {error}") from None
    return document


def steps_of(pointer: object) -> Steps:
    """Split a JSON pointer such as `/metadata/labels/example.com~1tier`. The empty pointer has no steps."""
    if not isinstance(pointer, str) or (pointer and "/" not in pointer):
        raise PatchError("a path must be a string that begins with /")
    return tuple(step.replace("~1", "/").replace("~0", "~") for step in pointer.split("/")[1:])


def _deep_copy(value: Any) -> Any:
    return json.loads(json.dumps(value))  # `copy.deepcopy` exceeds the recursion limit at 500 levels


class _Copier:
    """Copies values for the `copy` operations of one patch, up to the API server's limit."""

    def __init__(self) -> None:
        self._copied_bytes = 0

    def copy(self, value: Any) -> Any:
        if value is None:
            return None  # the server counts no bytes for a stored null or a missing key
        text = json.dumps(value, ensure_ascii=False, separators=(",", ":"))
        self._copied_bytes += _size_in_go(text)
        if self._copied_bytes > _MAX_COPIED_BYTES:
            raise PatchError("the copied values add up to more than the API server's limit of 3 MiB")
        return json.loads(text)  # many times faster than `copy.deepcopy`


def _size_in_go(text: str) -> int:
    """Return the bytes that the server counts for compact JSON, or fewer, so that we never fail where it succeeds.

    It counts more for a value from the patch itself if the client has escaped characters outside ASCII.
    """
    size = len(text.encode(errors="surrogatepass"))
    for character in _ESCAPED_BY_GO:
        size += text.count(character) * (len(r"\u0000") - len(character.encode()))
    return size - text.count("e-0")  # Python writes 1e-07 where Go writes 1e-7


def _apply(document: Any, operation: Operation, copier: _Copier) -> Any:
    """Perform one operation in place, and return the document, which is a new one if all of it was replaced."""
    path = steps_of(operation.get("path"))
    value = _deep_copy(operation.get("value"))
    match operation.get("op"):
        case "add":
            _add(document, path, value)
        case "remove":
            _pop(document, path)
        case "replace" if not path:
            if not isinstance(value, dict | list):
                raise PatchError("the value is not an object")
            return value
        case "replace":
            parent = _parent(document, path)
            parent[_key(parent, path[-1])] = value
        case "move":
            _add(document, path, _pop(document, steps_of(operation.get("from"))))
        case "copy":
            _add(document, path, copier.copy(_get(document, steps_of(operation.get("from")))))
        case "test":
            if not json_equal(_get(document, path) if path else document, value):
                raise PatchError("the object has a different value there")
        case _:
            raise PatchError("there is no such operation")
    return document


def _parent(document: Any, path: Steps) -> Any:
    """Return the map or list that holds the last step of a path."""
    if not path:
        raise PatchError("the path is empty")
    parent = document
    for step in path[:-1]:
        parent = _child(parent, step)
        if not isinstance(parent, dict | list):
            raise PatchError(f"there is no map or list at {step!r}")
    return parent


def _key(parent: Any, step: str) -> str | int:
    return _index(step, len(parent)) if isinstance(parent, list) else step


def _index(step: str, positions: int) -> int:
    if not _INDEX.fullmatch(step) or not -positions <= int(step) < positions:
        raise PatchError(f"the list has no index {step!r}")
    return int(step) % positions


def _child(parent: Any, step: str) -> Any:
    return parent[_index(step, len(parent))] if isinstance(parent, list) else parent.get(step)


def _get(document: Any, path: Steps) -> Any:
    return _child(_parent(document, path), path[-1])


def _add(document: Any, path: Steps, value: Any) -> None:
    parent = _parent(document, path)
    if isinstance(parent, dict):
        parent[path[-1]] = value
    elif path[-1] == "-":
        parent.append(value)
    else:
        parent.insert(_index(path[-1], len(parent) + 1), value)


def _pop(document: Any, path: Steps) -> Any:
    parent = _parent(document, path)
    if isinstance(parent, dict) and path[-1] not in parent:
        raise PatchError(f"there is no field {path[-1]!r}")
    return parent.pop(_key(parent, path[-1]))
