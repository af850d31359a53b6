"""Tell the running drains of this process which nodes the program itself has uncordoned.

A node that is uncordoned before `drain` returns is not drained. That is a failure if another client has done it, but not
if the program has finished its work on the node and called `uncordon`, for example from `on_progress`. That call can
use another client and another thread, so the two meet in this module.
"""

import threading
from collections.abc import Iterable
from typing import Final

from attrs import define


@define
class Uncordon:
    """One call of `uncordon`.

    Attributes:
        uid: The UID of the node, which tells it from a node of the same name in another cluster. None until the response
            has arrived. A drain can see the effect of the request before that.
    """

    uid: str | None = None


class OwnUncordons:
    """The calls of `uncordon` for the nodes of one drain. A `with` block records the calls that begin during it."""

    def __init__(self, nodes: Iterable[str]) -> None:
        self._calls: dict[str, list[Uncordon]] = {node: [] for node in nodes}

    def __enter__(self) -> None:
        with _lock:
            _recording.add(self)

    def __exit__(self, *_exception: object) -> None:
        with _lock:
            _recording.remove(self)

    def includes(self, node: str, uid: str) -> bool:
        """Return whether `uncordon` has been called for a node."""
        with _lock:
            return any(call.uid in (None, uid) for call in self._calls[node])

    def forget_completed(self, node: str) -> None:
        """Forget the completed calls for a node, because the drain is going to cordon it again."""
        with _lock:
            self._calls[node] = [call for call in self._calls[node] if call.uid is None]

    def _add(self, node: str, call: Uncordon) -> None:
        if node in self._calls:
            self._calls[node].append(call)


_lock: Final = threading.Lock()
_recording: Final[set[OwnUncordons]] = set()


def announce_uncordon(node: str) -> Uncordon:
    """Record a call of `uncordon` in every running drain of the node, before its request is sent."""
    call = Uncordon()
    with _lock:
        for uncordons in _recording:
            uncordons._add(node, call)
    return call
