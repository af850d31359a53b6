"""Decide how long a drain waits for the volumes of an empty node, and whether it may then leave them attached."""

import math
from datetime import timedelta
from typing import Final

from attrs import frozen

from eviction._drains.decide.options import limit_seconds

STALLED_SECONDS: Final = 120.0
"""Without a deadline or a `volume_timeout`, an empty node fails if none of its volumes has detached for this long."""

OMITTED = sentinel("OMITTED")  # With `repr=`, Pyright would not accept it in the signatures that users see.
"""The default of `volume_timeout`. It cannot be None, which means "no limit"."""


@frozen
class VolumeWait:
    """What the caller has said about the wait for volumes.

    Attributes:
        limit_seconds: The caller's `volume_timeout`, infinity for no limit, or None if the caller has omitted it.
        accepts_attached: Whether a node counts as drained if a volume is still attached when the wait ends.
    """

    limit_seconds: float | None
    accepts_attached: bool

    @classmethod
    def from_argument(cls, volume_timeout: float | timedelta | OMITTED | None, *, strict: bool) -> VolumeWait:
        """Validate a `volume_timeout`."""
        if volume_timeout is OMITTED:
            return cls(None, accepts_attached=False)
        seconds = limit_seconds(volume_timeout, "volume_timeout")
        return cls(seconds or math.inf, accepts_attached=seconds is not None and not strict)

    def gives_up_at_once(self, *, has_deadline: bool, can_see_detach: bool) -> bool:
        """Return whether not to wait at all, because only a person can change the result and the wait might never end."""
        return not (has_deadline or can_see_detach or self.accepts_attached)

    def ends_at(self, emptied_at: float, progressed_at: float, *, has_deadline: bool, can_see_detach: bool) -> float:
        """Return when the wait ends, unless a deadline ends it earlier.

        The node has been empty since `emptied_at`, and the number of its volumes last fell at `progressed_at`.
        """
        if self.gives_up_at_once(has_deadline=has_deadline, can_see_detach=can_see_detach):
            return emptied_at
        if self.limit_seconds is not None:
            return emptied_at + self.limit_seconds
        return math.inf if has_deadline else progressed_at + STALLED_SECONDS
