"""Handle the fields that a status instance leaves out of its merge patch, so that they keep their stored values.

pydantic records which fields the caller has set, and a patch has only those. That allows filling in a status step by
step. A msgspec Struct with `omit_defaults=True` omits its defaults, and a map lacks the keys that were deleted from it.
Neither shows whether the caller wants the stored value to stay.

With `replace=True`, `include_defaults` adds the omitted fields to the patch. Without it, `reject_unsent_removals` raises
where the caller's intent is unclear. An unset pydantic field is not rejected, because that is also how a deliberate
partial update looks, so `kept_fields` only finds the ones to warn about.
"""

from collections.abc import Collection, Iterator
from typing import Any

import msgspec

from informer._codec.json_equality import same_json
from informer._core.invalid.problems import Path, path_text
from informer._models.write.encoded import EncodedInstance
from informer._models.write.position import Position, is_comparable, key_in, with_stored_map_keys
from informer.controller._writes.conditions import CONDITIONS


def include_defaults(written: Any, path: Path = ("status",)) -> None:
    """Make every declared field part of the patch. Lists need no change, because a patch replaces them as a whole."""
    if not isinstance(written, dict):
        return
    if isinstance(written, EncodedInstance):
        written.unset = {key for key in written.unset if (*path, key) == CONDITIONS}
        for key in _omitted_by_msgspec(written):
            if (*path, key) != CONDITIONS:
                written[key] = None  # such a class represents a default by the absence of the field
    for key, value in written.items():
        include_defaults(value, (*path, key))


def reject_unsent_removals(at: Position, *, in_instance: bool = False) -> None:
    """Raise ValueError if an instance lacks a stored map key or an omitted default, which a merge patch would keep."""
    if not (isinstance(at.written, dict) and isinstance(at.stored, dict)):
        return
    if isinstance(at.read, EncodedInstance) and not is_comparable(at):
        at = at._replace(read=None)  # it has another class
    path, written, read, stored = with_stored_map_keys(at)
    read = read if isinstance(read, dict) else {}

    lacking: list[str] = []
    unset: Collection[str] = ()
    if isinstance(written, EncodedInstance):
        in_instance = True
        unset = written.unset
        lacking = _reset_defaults(written, read, stored)
    elif in_instance:
        lacking = [key for key in read if key not in written]
    for key in lacking:
        if stored.get(key) is not None and (*path, key) != CONDITIONS:
            raise unsent_removal((*path, key))
    for key in written.keys() - unset:
        field = Position((*path, key), written[key], read.get(key), stored.get(key_in(written, stored, key)))
        reject_unsent_removals(field, in_instance=in_instance)


def unsent_removal(path: Path) -> ValueError:
    """Return the error for a stored field that a merge patch would keep, although the caller may have cleared it."""
    return ValueError(
        f"this patch would keep the stored {path_text(path)}, although the instance lacks it."
        " To remove it, pass replace=True. To keep it, patch a dict of only the fields to set"
    )


def kept_fields(at: Position, switched: Collection[Path]) -> Iterator[tuple[type, tuple[str | None, ...]]]:
    """Yield the class and relative path of each unset pydantic field that keeps a stored value other than its default.

    None stands for the key of a map, which may be secret. Nothing is kept at the `switched` paths, where another class
    of a union replaces the stored one.
    """
    path, written, read, stored = at
    if not (isinstance(written, dict) and isinstance(stored, dict)) or path in switched:
        return
    read = read if isinstance(read, dict) else {}
    for key, value in written.items():
        field = Position((*path, key), value, read.get(key), stored.get(key_in(written, stored, key)))
        if field.stored is None or field.path == CONDITIONS:
            continue
        if not (isinstance(written, EncodedInstance) and key in written.unset):
            step = key if isinstance(written, EncodedInstance) else None
            yield from ((cls, (step, *rest)) for cls, rest in kept_fields(field, switched))
        elif not any(same_json(value, form) for form in (field.stored, read.get(key, field.stored))):
            yield type(written.instance), (key,)


def _reset_defaults(written: EncodedInstance, read: dict[str, Any], stored: dict[str, Any]) -> list[str]:
    """Return the keys that a Struct omits as defaults, although the stored object has other values."""
    defaults = _omitted_by_msgspec(written)
    if isinstance(read, EncodedInstance):
        return [key for key in defaults if key in read]
    # In a class that no model reads, a default of None is the usual way to leave a field out of a patch.
    return [key for key, value in defaults.items() if value is not None and not same_json(value, stored.get(key))]


def _omitted_by_msgspec(encoded: EncodedInstance) -> dict[str, Any]:
    """Return the defaults that a Struct has omitted, by key. For `msgspec.UNSET`, see `dropped_fields`."""
    struct = encoded.instance
    if not isinstance(struct, msgspec.Struct):
        return {}
    fields = zip(struct.__struct_encode_fields__, msgspec.structs.astuple(struct), strict=True)
    omitted = {key: value for key, value in fields if key in encoded.left_out and value is not msgspec.UNSET}
    return {key: msgspec.to_builtins(value, enc_hook=str) for key, value in omitted.items()}
