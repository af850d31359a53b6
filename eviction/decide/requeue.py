"""The time of the next pass: none, now, or after some seconds. Of many answers the earliest counts.

>>> from eviction.decide.requeue import Requeue, soonest
>>> soonest(Requeue.after(30), None, Requeue.after(2))
Requeue(delay=2.0)
>>> Requeue.after(-5) == Requeue.NOW, Requeue.NOW == Requeue.DONE
(True, False)
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta
from typing import ClassVar

from attrs import field, frozen

from eviction.decide.seconds import at_least, seconds


def _delay(value: float | None) -> float | None:
    return None if value is None else at_least(0.0, value, "Requeue.delay")


@frozen(order=False)
class Requeue:
    """The time to look at something again: `DONE`, `NOW` or `after(seconds)`.

    controller-runtime writes "not at all" and "now" both as zero, so a computed delay that reached zero loses its wake-up
    (metal3-io/baremetal-operator#3617). Here zero always means now, and None means not at all.

    Attributes:
        delay: Seconds until the next pass. 0.0 is now, None is not at all.
        deadline_in: Seconds until the nearest deadline that `Deadline.clamp` shortened this to. Not part of equality.
        overdue: Seconds since the latest such deadline that has passed. `PassResults` needs both, so that its floor
            never delays the pass that notices a deadline. Not part of equality.
    """

    delay: float | None = field(converter=_delay)
    deadline_in: float | None = field(default=None, kw_only=True, eq=False, repr=False)
    overdue: float | None = field(default=None, kw_only=True, eq=False, repr=False)

    DONE: ClassVar[Requeue]
    NOW: ClassVar[Requeue]

    @classmethod
    def after(cls, delay: float | timedelta, /) -> Requeue:
        """Look again after this many seconds. Zero or less is `NOW`, never `DONE`.

        Raises:
            ValueError: The delay is NaN, infinite, text or a bool. For "never", use `DONE`.
        """
        wanted = seconds(delay, "the delay of Requeue.after")
        return cls(wanted) if wanted > 0 else cls.NOW

    @classmethod
    def from_result(cls, *, requeue_after: float, requeue: bool = False) -> Requeue:
        """Convert controller-runtime's `Result{Requeue, RequeueAfter}`, where a zero `RequeueAfter` means none.

        A positive `requeue_after` wins over `requeue`, as it does there. A negative one is `NOW`: it is always a computed
        delay that has passed. controller-runtime drops it.

        Raises:
            ValueError: As `after`.
        """
        wanted = seconds(requeue_after, "requeue_after")
        if wanted == 0:
            return cls.NOW if requeue else cls.DONE
        return cls.after(wanted)


Requeue.DONE = Requeue(None)
Requeue.NOW = Requeue(0.0)


def soonest(*items: Requeue | None) -> Requeue:
    """Return the earliest of several answers, whatever their order; None and `DONE` do not count.

    For answers of one moment. Over a pass that takes time, use `PassResults`: its delays get shorter while the pass runs.

    Raises:
        TypeError: An item is neither a Requeue nor None.
    """
    given = [item for item in items if item is not None]
    for item in given:
        if not isinstance(item, Requeue):
            raise TypeError(
                f"soonest() takes Requeue values and None, not {item!r}; a number goes through Requeue.after"
            )
    return Requeue(
        _lowest(item.delay for item in given),
        deadline_in=_lowest(item.deadline_in for item in given),
        overdue=_lowest(item.overdue for item in given),
    )


def _lowest(values: Iterable[float | None]) -> float | None:
    return min((value for value in values if value is not None), default=None)
