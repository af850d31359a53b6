"""The exceptions that `quarantined.py` needs. They live here to avoid an import cycle; import them from `errors.py`."""

import copyreg
from typing import Any


class InformerError(Exception):
    """The base class of the errors that informers, clients and leader election raise.

    Invalid arguments raise the built-in `ValueError` or `TypeError` instead.
    """

    def __reduce__(self) -> tuple[Any, ...]:
        # By default, unpickling calls `__init__` with the message, but several subclasses take other arguments.
        return copyreg.__newobj__, (type(self), *self.args), self.__dict__  # type: ignore[attr-defined]  # not in typeshed


class ContentNotKeptError(InformerError):
    """The content of a quarantined object was not kept in memory, so `to_dict()` cannot return it.

    This happens if the resource is sensitive, or if the quarantine has exceeded `max_bytes`. Read the object from
    the API server instead.
    """

    def __init__(self, key: str, *, sensitive: bool) -> None:
        why = "its resource is sensitive" if sensitive else "the quarantine is over its max_bytes"
        super().__init__(f"the content of {key} was not kept: {why}; read the object from the API server")
