"""`SourceInfo`: what the library knows about a source besides its three required members.

`SourceInfo.of` looks for a source's optional attributes, so that the code behind it does not probe.
"""

from collections.abc import Callable, Mapping
from typing import Protocol

from attrs import evolve, frozen

from informer._listerwatcher.shard import Shard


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
        yields_instances: Whether the source delivers the instances of a model without their objects.
    """

    selects: Callable[[str, Mapping[str, str], str], bool | None] = _cannot_tell
    shard: Shard | None = None
    metadata_only: bool = False
    suggest_kubectl: bool = True
    origin: Origin = Origin()
    yields_instances: bool = False

    @classmethod
    def of(cls, source: object) -> SourceInfo:
        """Read a source's optional members. A public member overrides what `_info` says, as in a subclass."""
        known = getattr(source, "_info", None)
        if not isinstance(known, SourceInfo):  # a user's source may have an attribute with that name
            known = cls()
        return evolve(
            known,
            selects=getattr(source, "selects", None) or _cannot_tell,
            shard=getattr(source, "shard", known.shard),
            metadata_only=getattr(source, "metadata_only", known.metadata_only),
            suggest_kubectl=getattr(source, "suggest_kubectl", known.suggest_kubectl),
        )


class Described(Protocol):
    """One of the library's own sources.

    It keeps the facts that have no public member in `_info`, which a user's wrapper passes on if it defines
    `__getattr__`.
    """

    _info: SourceInfo


def inherit(wrapper: Described, inner: object) -> None:
    """Complete a wrapper's info with the facts of a source inside it, which a user's wrapper between them may hide.

    `selects` is not passed on, because that wrapper may filter.
    """
    facts = SourceInfo.of(inner)
    wrapper._info = evolve(wrapper._info, origin=facts.origin, shard=facts.shard or wrapper._info.shard)
