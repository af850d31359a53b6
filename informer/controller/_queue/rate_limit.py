"""Limit how often one key is reconciled, so that a hot loop cannot flood the API server."""

import asyncio
import math
from collections import OrderedDict

RECONCILES_PER_SECOND = 20
# With exactly 1 / 20 s, a reconcile at each end of a second would make 21 in that second.
_SPACING_SECONDS = 1.01 / RECONCILES_PER_SECOND


class RateLimit:
    """Spaces out the reconciles of each key, so that no second has more than `RECONCILES_PER_SECOND` of them."""

    def __init__(self) -> None:
        self._not_before: OrderedDict[str, float] = OrderedDict()  # only keys that were reconciled a moment ago

    def start(self, key: str) -> None:
        """Note that a reconcile of a key begins now."""
        now = asyncio.get_running_loop().time()
        while self._not_before and next(iter(self._not_before.values())) <= now:
            self._not_before.popitem(last=False)
        self._not_before[key] = now + _SPACING_SECONDS
        self._not_before.move_to_end(key)

    def wait_seconds(self, key: str) -> float:
        """Return how long the next reconcile of a key must wait."""
        return max(0.0, self._not_before.get(key, -math.inf) - asyncio.get_running_loop().time())
