"""Decides, without any I/O, whether the reflector's next list is a streaming list."""

from attrs import define

from informer._core.errors import ApiError, InformerError, TooManyBadObjectsError

STREAM_ATTEMPTS = 3
"""The number of consecutive failed streams after which an ordinary list is tried."""


@define
class StreamingLists:
    """Decides whether to use a streaming list or to fall back to an ordinary list.

    One stream causes a fallback if the server rejects it (see `on_error` for the statuses) or never marks the end of
    its initial events. So do two streams that end early, or three that fail in any way. If the ordinary list then
    succeeds, streaming is disabled permanently. If it fails too, the server was unavailable, so streaming is tried
    again. It is also tried again if the third failure itself shows an outage, which may have ended just before the
    ordinary list, or if that stream was complete but exceeded `max_bad`.

    A gateway that fails every stream looks like such an outage. So that it does not delay every relist, one stream that
    fails in this way is enough for a fallback if the previous list was a fallback too.

    Attributes:
        enabled: Whether streaming lists are configured and have not been disabled by a successful fallback.
        problem: The reason for disabling streaming if the next ordinary list succeeds, or an empty string.
        sensitive: Whether `problem` omits the message of an exception from outside this library, which may quote an
            object.
    """

    enabled: bool
    problem: str = ""
    sensitive: bool = False
    _failed: int = 0
    _unfinished: int = 0
    _last_list_was_fallback: bool = False

    @property
    def usable(self) -> bool:
        """Whether the next complete list should be a streaming list."""
        return self.enabled and not self.problem and self._failed < STREAM_ATTEMPTS

    def on_opened(self) -> None:
        """Record that the server accepted a stream. The stream counts as unfinished until its list is complete."""
        self._unfinished += 1

    def repeats_fallback(self, error: Exception) -> bool:
        """Return whether this error of a stream causes a fallback because the previous list needed one too."""
        return self._last_list_was_fallback and _is_outage(error)

    def on_error(self, error: Exception) -> bool:
        """Record that a stream failed.

        Return True if the server cannot stream lists, so the fallback needs no backoff.
        """
        if self.repeats_fallback(error):
            self._failed = STREAM_ATTEMPTS
            return not (isinstance(error, ApiError) and error.retry_after)
        self._failed += 1
        status, reason = (error.status, error.reason) if isinstance(error, ApiError) else (0, "")
        if status in {400, 405, 422}:
            self.problem = f"the server refuses streaming lists: {error}"
        elif reason == "UnmarkedList":
            self.problem = str(error)
        elif isinstance(error, TooManyBadObjectsError):  # raised only at the end of a complete list
            self._unfinished = 0
        elif self._unfinished >= 2:
            self.problem = "two streams ended before their list was complete"
        elif (self._failed >= STREAM_ATTEMPTS and not _is_outage(error)) or status in {403, 404, 500, 501}:
            # RBAC may allow list but not watch, a gateway may not support watches, and a server may have a bug that
            # affects only streaming lists.
            may_quote_secret = self.sensitive and not isinstance(error, InformerError)
            self.problem = f"streaming lists fail: {type(error).__name__ if may_quote_secret else error}"
        return status in {400, 405, 422} or reason == "UnmarkedList"

    def on_list(self) -> None:
        """Record that a list of either kind has succeeded."""
        self._last_list_was_fallback = not self.usable
        self.reset()

    def reset(self) -> None:
        """Clear the failure counts and the reason for a fallback."""
        self.problem = ""
        self._failed = self._unfinished = 0


def _is_outage(error: Exception) -> bool:
    """Return whether the server was unreachable or overloaded, which says nothing about its support for streaming.

    A timeout does not count. Behind a proxy that buffers responses, every stream times out, and trying again would
    delay each later list by minutes.
    """
    if isinstance(error, ApiError):
        return error.reason == "ConnectionError" or error.status in {429, 502, 503}
    return isinstance(error, OSError) and not isinstance(error, TimeoutError)
