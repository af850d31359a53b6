"""Find the fields of an instance that a patch leaves out although the object now has another value.

Leaving them out is right if the caller only passes them on. It is wrong if the caller wants to undo a write that is not
in the baseline, such as the cordon of a drain. Both callers pass equal values, so we can only warn.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from informer.codec.json_equality import same_json
from informer.core.problems import Path
from informer.models.encoded import EncodedInstance
from informer.models.write_back import key_in


def unsent_fields(written: dict[str, Any], sent: Any, read: Any, newest: Any, path: Path = ()) -> Iterator[Path]:
    """Yield each field that the patch `sent` lacks, and whose value in `written` is that of `read` but not of `newest`.

    `read` and `newest` are states of the object after a round trip through the model.
    """
    sent, read, newest = (value if isinstance(value, dict) else {} for value in (sent, read, newest))
    for key, value in written.items():
        if isinstance(written, EncodedInstance) and key in written.unset:
            continue  # the caller has not asked for this default
        sent_key = key_in(written, sent, key)
        if isinstance(value, dict):
            yield from unsent_fields(value, sent.get(sent_key), read.get(key), newest.get(key), (*path, key))
        elif sent_key is None and same_json(value, read.get(key)) and not same_json(value, newest.get(key)):
            yield (*path, key)
