"""The throttle's response to a key that has to wait."""

from collections.abc import Hashable
from typing import TYPE_CHECKING, Literal

from attrs import frozen

from eviction._refusals.refusal import Refusal
from eviction._requeues.requeue import Requeue

type Reason = Literal["interval", "in flight", "retry-after", "overload"]


@frozen
class Denied:
    """The throttle's response when a key has to wait before its evictions are tried again.

    A `Denied` is always falsy, so that `if permit:` works on the result of `acquire`. For the same reason, test the
    result of `peek` with `is not None`.

    Attributes:
        key: The key that was requested.
        reason: Why the key has to wait. "interval": its last attempt was rejected recently. "in flight": another
            caller holds a permit for it. "retry-after": the API server asked for this delay. "overload": the API
            server is overloaded, so every key waits.
        retry_in: Seconds until the key should be requested again.
        refusal: The key's most recent rejection. Use it to keep a status condition stable between two attempts.
            During an overload, a key without a rejection of its own shows the rejection that caused the pause.
        blocked_for: Seconds since the first of the key's consecutive rejections.
    """

    key: Hashable
    reason: Reason
    retry_in: float
    refusal: Refusal | None
    blocked_for: float = 0.0

    def __bool__(self) -> Literal[False]:
        return False

    @property
    def requeue(self) -> Requeue:
        """`retry_in` as a `Requeue`."""
        return Requeue.after(self.retry_in)

    if not TYPE_CHECKING:  # Type checkers must not see these methods, or they would accept `with` on a Denied.

        def __enter__(self) -> None:
            raise TypeError(
                f"`with` requires a Permit, but acquire() returned a Denied because {self.key!r} has to wait;"
                " check `if permit:` before `with permit:`"
            )

        def __exit__(self, *_exc_info: object) -> None:
            """Do nothing. Python calls `__enter__` only if this method exists too."""
