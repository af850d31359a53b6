"""Decides, without any I/O, when the reflector checks whether the server was restored from a backup.

A restored server accepts our `resourceVersion`, which lies in its future, and then stays silent for hours
(kubernetes#107457). After a long silence, the reflector therefore compares the server's version with ours.
"""

from attrs import define, field

SILENT_SECONDS = 299.0
"""If a server that has sent bookmarks before sends nothing for this long, its `resourceVersion` is compared with ours.

The time adds up over consecutive watches. The value is just under the length of the shortest default watch.
"""


@define
class RestoreCheck:
    """Measures how long watches have been silent.

    Attributes:
        sends_bookmarks: Whether the server has ever sent a bookmark. If not, its silence means nothing.
        ended_cleanly: Whether the latest watch ended in a way that confirms the cache, unless the server was restored.
    """

    sends_bookmarks: bool = field(default=False, init=False)
    ended_cleanly: bool = field(default=False, init=False)
    _silent_seconds: float = field(default=0.0, init=False)

    @property
    def due(self) -> bool:
        """Whether watches have been silent for so long that the server's version must be compared with ours."""
        return self.sends_bookmarks and self._silent_seconds >= SILENT_SECONDS

    def on_bookmark(self) -> None:
        """Record a bookmark from the server."""
        self.sends_bookmarks = True

    def on_watch_end(self, seconds: float, *, heard: bool, cleanly: bool) -> None:
        """Record the end of a watch that lasted `seconds`. `heard` says whether it delivered any event."""
        self._silent_seconds = 0.0 if heard else self._silent_seconds + seconds
        self.ended_cleanly = cleanly

    def reset(self) -> None:
        """Start measuring again, because a list has succeeded or the check has been attempted."""
        self._silent_seconds = 0.0
