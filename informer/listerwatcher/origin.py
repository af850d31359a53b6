"""The server and namespace that a source reads from. Only the library's own sources provide this information."""

from __future__ import annotations

from attrs import frozen


@frozen
class Origin:
    """The server that a source reads from, and the objects that it requests.

    Attributes:
        server: The API server's address, or an empty string if it is unknown.
        namespace: The single namespace that the source lists. It is empty if the source lists all namespaces, or if
            that is unknown.
        field_selector: The source's field selector. It is empty if there is none, or if that is unknown.
    """

    server: str = ""
    namespace: str = ""
    field_selector: str = ""


def origin_of(source: object) -> Origin:
    """Return the origin of a source, or an empty `Origin` if the source does not provide one."""
    origin = getattr(source, "_origin", None)
    return origin if isinstance(origin, Origin) else Origin()
