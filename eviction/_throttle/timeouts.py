"""Remember which deadlines `EvictionThrottle.timed_out` has reported, so that it reports each only once."""

import math
import threading
from collections import OrderedDict
from collections.abc import Hashable
from typing import Final

_MAX_KEYS: Final = 10_000
"""Bounds the records of nodes that were deleted after their timeout. Kubernetes supports 5,000 nodes."""
_SAME_DEADLINE_SECONDS: Final = 1.0
"""A deadline that each pass creates anew from the wall clock differs slightly each time on the monotonic clock."""


class Timeouts:
    """The latest expired deadline of each key. Tasks and threads can share an instance.

    The throttle's `forget` and `prune` do not affect it, because a caller forgets a node that has timed out, and then
    meets the same deadline again in its next pass.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._expired_at: OrderedDict[Hashable, float] = OrderedDict()  # The least recently seen key comes first.

    def add(self, key: Hashable, expired_at: float) -> bool:
        """Record an expired deadline, and return whether it is later than the key's previous ones."""
        with self._lock:
            previous = self._expired_at.pop(key, -math.inf)
            self._expired_at[key] = max(expired_at, previous)
            if len(self._expired_at) > _MAX_KEYS:
                self._expired_at.popitem(last=False)
        return expired_at > previous + _SAME_DEADLINE_SECONDS
