"""The reads of a lister whose `decode` returns something other than a `KubeObject`. Only their versions are known."""

from collections.abc import Iterable

from attrs import define

from informer._core.objects import KubeObject
from informer._core.versions import is_older


@define(eq=False)
class OpaqueRead:
    """One version of an object that the caller has read, in a form that the library cannot look into.

    Attributes:
        uid: The uid of the cache entry.
        resource_version: The resourceVersion of the cache entry.
        state: The whole object in that version, or else in the newest known version before it. None if there is neither.
    """

    uid: str
    resource_version: str
    state: KubeObject | None = None

    def learn_from(self, states: Iterable[KubeObject]) -> None:
        """Keep the state that comes closest to the read without being newer."""
        for state in states:
            version = state.resource_version
            is_closer = self.state is None or is_older(self.state.resource_version, version)
            is_before = is_closer and is_older(version, self.resource_version)
            if state.uid == self.uid and (version == self.resource_version or is_before):
                self.state = state
