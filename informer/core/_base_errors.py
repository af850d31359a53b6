"""The exceptions that `quarantined` needs. Import them from `errors`, which stands above it for `QuarantinedError`."""

from __future__ import annotations

import copyreg
from typing import Any


class InformerError(Exception):
    """Base of everything this library raises on purpose, apart from ValueError and TypeError for misuse."""

    def __reduce__(self) -> tuple[Any, ...]:
        # An exception's own way would call `__init__` with the message, which several of these do not take.
        return copyreg.__newobj__, (type(self), *self.args), self.__dict__  # type: ignore[attr-defined]  # not in typeshed


class ContentNotKeptError(InformerError):
    """The bytes of a quarantined object are not in memory, so `to_dict()` has nothing to read; ask the server."""

    def __init__(self, key: str, *, sensitive: bool) -> None:
        why = "its resource is sensitive" if sensitive else "the quarantine is over its max_bytes"
        super().__init__(f"the content of {key} was not kept: {why}; read the object from the API server")
