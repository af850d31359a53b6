"""JSON merge patch (RFC 7396) and JSON patch (RFC 6902) on decoded objects."""

from __future__ import annotations

import copy
from collections.abc import Mapping
from typing import Any, TypeAlias

from informer.testing.apiserver.api_errors import StatusError
from informer.testing.apiserver.encoding import json_equal

Patch: TypeAlias = Mapping[str, Any] | list[dict[str, Any]]
"""A dict is a merge patch, a list a JSON patch."""


class PatchError(ValueError):
    """A JSON patch cannot be applied, for example because a `test` operation failed or a path does not exist."""


def patched(target: Any, patch: Patch) -> Any:
    """Return the result of a merge patch or a JSON patch. A JSON patch that cannot be applied raises a 422 error."""
    if not isinstance(patch, list):
        return merge_patch(target, patch)
    try:
        return json_patch(target, patch)
    except PatchError:
        message = "the server rejected our request due to an error in our request"
        raise StatusError(422, "Invalid", message, details={}) from None


def merge_patch(target: Any, patch: Any) -> Any:
    """Return the result of a merge patch, in which null removes a field and a list replaces the whole list."""
    if not isinstance(patch, dict):
        return copy.deepcopy(patch)
    result = dict(target) if isinstance(target, dict) else {}
    for name, value in patch.items():
        if value is None:
            result.pop(name, None)
        else:
            result[name] = merge_patch(result.get(name), value)
    return result


def json_patch(target: Any, operations: list[dict[str, Any]]) -> Any:
    """Return the result of a JSON patch. The target itself is not modified.

    Raises:
        PatchError: An operation failed. The message names the operation.
    """
    # Wrapping the root in a dict means that the empty JSON pointer needs no special case.
    document: Any = {"": copy.deepcopy(target)}
    for operation in operations:
        try:
            _apply(document, operation)
        except (KeyError, IndexError, TypeError, ValueError, AttributeError) as error:
            raise PatchError(f"{operation.get('op')} {operation.get('path')}: {error}") from None
    return document[""]


def _apply(document: Any, operation: dict[str, Any]) -> None:
    steps = _steps(operation["path"])
    match operation["op"]:
        case "add":
            _add(document, steps, copy.deepcopy(operation["value"]))
        case "remove":
            _pop(document, steps)
        case "replace":
            _pop(document, steps)
            _add(document, steps, copy.deepcopy(operation["value"]))
        case "move":
            _add(document, steps, _pop(document, _steps(operation["from"])))
        case "copy":
            _add(document, steps, copy.deepcopy(_get(document, _steps(operation["from"]))))
        case "test":
            if not json_equal(_get(document, steps), operation["value"]):
                raise PatchError("test failed: the value is another")
        case op:
            raise PatchError(f"unknown operation {op!r}")


def _steps(pointer: str) -> list[str]:
    if pointer and not pointer.startswith("/"):
        raise PatchError(f"the pointer {pointer!r} must begin with /")
    return [step.replace("~1", "/").replace("~0", "~") for step in pointer.split("/")]


def _index(step: str, size: int) -> int:
    if not step.isdecimal() or (len(step) > 1 and step[0] == "0") or int(step) >= size:
        raise PatchError(f"no index {step!r} in a list of {size}")
    return int(step)


def _get(document: Any, steps: list[str]) -> Any:
    for step in steps:
        document = document[_index(step, len(document))] if isinstance(document, list) else document[step]
    return document


def _add(document: Any, steps: list[str], value: Any) -> None:
    parent, last = _get(document, steps[:-1]), steps[-1]
    if isinstance(parent, list):
        parent.insert(len(parent) if last == "-" else _index(last, len(parent) + 1), value)
    elif isinstance(parent, dict):
        parent[last] = value
    else:
        raise PatchError("the parent is neither object nor list")


def _pop(document: Any, steps: list[str]) -> Any:
    parent, last = _get(document, steps[:-1]), steps[-1]
    return parent.pop(_index(last, len(parent)) if isinstance(parent, list) else last)
