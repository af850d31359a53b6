"""JSON merge patch (RFC 7396) and JSON patch (RFC 6902) on decoded objects."""

import copy
from collections.abc import Iterator, Mapping
from typing import Any, Final

from informer._codec.json_patch import PatchError, json_patch
from informer.testing._apiserver.api_errors import StatusError

type Patch = Mapping[str, Any] | list[dict[str, Any]]
"""A dict is a merge patch, a list a JSON patch."""

_DIRECTIVES: Final = ("$patch", "$retainKeys", "$deleteFromPrimitiveList/", "$setElementOrder/")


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
    if not isinstance(patch, Mapping):
        return copy.deepcopy(patch)
    result = dict(target) if isinstance(target, dict) else {}
    for name, value in patch.items():
        if value is None:
            result.pop(name, None)
        else:
            result[name] = merge_patch(result.get(name), value)
    return result


def without_directives(patch: Any) -> Any:
    """Return a strategic merge patch without its directives. A list item with `$patch` is a directive as a whole."""
    if isinstance(patch, list):
        return [without_directives(item) for item in patch if not (isinstance(item, dict) and "$patch" in item)]
    if isinstance(patch, dict):
        return {key: without_directives(value) for key, value in patch.items() if not key.startswith(_DIRECTIVES)}
    return patch


def directives(patch: object) -> Iterator[str]:
    """Yield the key of each directive in a strategic merge patch."""
    if isinstance(patch, list):
        for item in patch:
            yield from directives(item)
    elif isinstance(patch, dict):
        for key, value in patch.items():
            yield from [key] if key.startswith(_DIRECTIVES) else directives(value)
