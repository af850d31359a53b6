"""`SourceInfo`: what the library knows about a source besides its three required members.

`SourceInfo.of` is the only code that looks for a source's optional attributes. The library's own sources keep the facts
that have no public member in the attribute `_info`, which a user's wrapper passes on if it defines `__getattr__`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from attrs import evolve, frozen

if TYPE_CHECKING:
    from informer._client.shard import Shard
    from informer._degraded.quarantine import Quarantine


@frozen
class Origin:
    """The server that a source reads from, and the objects that it requests.

    Attributes:
        server: The API server's address, or an empty string if it is unknown.
        namespace: The single namespace that the source lists. It is empty if the source lists all namespaces, or if
            that is unknown.
        field_selector: The source's field selector. It is empty if there is none, or if that is unknown.
        label_selector: The same for its label selector.
    """

    server: str = ""
    namespace: str = ""
    field_selector: str = ""
    label_selector: str = ""


def _cannot_tell(_namespace: str, _labels: Mapping[str, str], _uid: str, /) -> None:
    return None


@frozen(kw_only=True, eq=False)
class SourceInfo:
    """The optional abilities and properties of one source. The defaults describe a source that has none.

    Attributes:
        selects: Returns whether the source would serve an object with a namespace, labels and UID, or None if it
            cannot tell.
        shard: The shard that the source is limited to.
        metadata_only: Whether the objects have only their metadata.
        suggest_kubectl: Whether kubectl can fix the source's objects.
        origin: The server and the selection behind the source.
        quarantine: The quarantine that the source fills.
        yields_instances: Whether the source delivers the instances of a model without their objects.
    """

    selects: Callable[[str, Mapping[str, str], str], bool | None] = _cannot_tell
    shard: Shard | None = None
    metadata_only: bool = False
    suggest_kubectl: bool = True
    origin: Origin = Origin()
    quarantine: Quarantine | None = None
    yields_instances: bool = False

    @classmethod
    def of(cls, source: object) -> SourceInfo:
        """Read a source's optional members. A public member overrides what `_info` says, as in a subclass."""
        known = getattr(source, "_info", None)
        if not isinstance(known, SourceInfo):  # a user's source may have an attribute with that name
            known = cls()
        quarantine = getattr(source, "quarantine", None)
        is_quarantine = hasattr(type(quarantine), "_limit_entries")  # this layer may not import `Quarantine`
        return evolve(
            known,
            selects=getattr(source, "selects", None) or _cannot_tell,
            shard=getattr(source, "shard", known.shard),
            metadata_only=getattr(source, "metadata_only", known.metadata_only),
            suggest_kubectl=getattr(source, "suggest_kubectl", known.suggest_kubectl),
            quarantine=quarantine if is_quarantine else known.quarantine,
        )

    def around(self, inner: SourceInfo) -> SourceInfo:
        """Complete a wrapper's info with the facts of the source that it wraps.

        `selects` is not passed on, because the wrapper may filter.
        """
        return evolve(self, origin=inner.origin, shard=inner.shard or self.shard)
