"""Where the objects of a source come from. Our own sources tell it; it is no part of the protocol."""

from __future__ import annotations

from attrs import frozen


@frozen
class Origin:
    """Each attribute is empty if it is not known.

    Attributes:
        server: Its address.
        namespace: The only one that is listed.
    """

    server: str = ""
    namespace: str = ""


def origin_of(source: object) -> Origin:
    """Return the origin of any source."""
    origin = getattr(source, "_origin", None)
    return origin if isinstance(origin, Origin) else Origin()
