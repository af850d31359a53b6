"""`LogSchedule`: chooses the quarantined objects that the log names next, within a limit of lines per interval.

An object has *news* if its quarantine or its termination has not been logged yet. Any other line is a reminder.

1. `choose` serves terminating objects before all others, except that the news of another object precedes their
   reminders (`_news_before_reminder`). Each of the two groups has its own `_Queue`.
2. Within a group, news normally precedes reminders (`_Queue.news_first`).
3. Once the limit is reached, the log is *behind* until nothing is due. A stream of short-lived invalid objects could then
   take every line, so news alternates with the object that has waited longest (`_Queue.alternating`).

A new object thus does not wait for the reminders of all old ones, and a lasting object is named within the bound that
`Quarantine` states. Its reminder is due after one interval, and the limit can stay used up for a second interval. After
that, half of the lines go to the objects that have waited longest. Only objects that have stayed quarantined for the
whole first interval can have waited longer than this one.
"""

from collections import deque
from collections.abc import Iterator
from heapq import nsmallest
from itertools import chain, islice

from attrs import define, field

AT_ONCE = float("-inf")
"""The time at which news is due."""


class LogSchedule:
    """The quarantined objects that wait for a log line. All times are seconds on one monotonic clock.

    Args:
        interval: The period of the limit, in seconds.
        lines: The maximum number of lines in any period of that length.
    """

    def __init__(self, interval: float, lines: int) -> None:
        self._interval = interval
        self._line_times = deque([AT_ONCE] * lines, lines)
        self._queues = {True: _Queue(), False: _Queue()}  # by whether the objects are terminating, in order of priority
        self._is_behind = False

    def put(self, key: str, due_at: float, *, terminating: bool) -> None:
        """Schedule an object's next line. An object that is already waiting in the same group keeps its place."""
        self._queues[not terminating].remove(key)
        self._queues[terminating].put(key, due_at)

    def remove(self, key: str) -> None:
        """Drop an object's next line, and its place in the queue."""
        for queue in self._queues.values():
            queue.remove(key)

    def choose(self, now: float, *, reminders: bool, at_most: int) -> Iterator[str]:
        """Yield the keys to log now. Each one counts towards the limit, and is unscheduled until the next `put`.

        Args:
            now: The current time.
            reminders: If False, stop once no news is left, and include reminders only while the log is behind.
            at_most: The maximum number of keys.
        """
        count = min(self._free_lines(now), at_most)
        if self._is_behind:
            # News takes up to two lines in its queue. Without this cap, one new object could make all reminders of
            # terminating objects go out at once, and leave no line for itself.
            per_queue = count if reminders else min(count, 2 * self._count_news())
            orders = [queue.alternating(now, per_queue) for queue in self._queues.values()]
        else:
            orders = [queue.news_first(now if reminders else AT_ONCE, count) for queue in self._queues.values()]
        keys = chain(*orders)  # lazy, so a queue is scanned only if a line is free for it
        for _ in range(count):
            if not (reminders or self._count_news()):
                return
            key = self._news_before_reminder(now) or next(keys, None)
            if key is None:  # a line is free, and nothing is due
                self._is_behind = False
                return
            self.remove(key)
            self._line_times.append(now)
            self._is_behind |= self._is_at_limit(now)
            yield key

    def _news_before_reminder(self, now: float) -> str | None:
        """Return the oldest news of the other objects, if the next line would be a reminder of a terminating one."""
        terminating, others = self._queues[True], self._queues[False]
        if terminating.news or not others.news or not terminating.has_due(now):
            return None
        if self._is_behind:  # a stream of news must leave every second line to the terminating objects
            if terminating.oldest_was_skipped:
                return None
            terminating.oldest_was_skipped = True
        return next(key for key in others.due_at if key in others.news)

    def holds_back_news(self, now: float) -> bool:
        """Return whether an object has news that the limit keeps out of the log."""
        return self._count_news() > 0 and self._is_at_limit(now)

    def _count_news(self) -> int:
        return sum(len(queue.news) for queue in self._queues.values())

    def _free_lines(self, now: float) -> int:
        return sum(time <= now - self._interval for time in self._line_times)

    def _is_at_limit(self, now: float) -> bool:
        return self._line_times[0] > now - self._interval


@define
class _Queue:
    """The objects of one group, and the two orders in which they can be logged.

    Attributes:
        due_at: The earliest time for each object's next line. The keys are in the order in which the objects began to
            wait, which is at their previous line, or when they joined the group.
        news: The keys whose line is due `AT_ONCE`.
        oldest_was_skipped: Whether the previous line, while the log was behind, bypassed the object that had waited longest.
    """

    due_at: dict[str, float] = field(factory=dict)
    news: set[str] = field(factory=set)
    oldest_was_skipped: bool = False

    def put(self, key: str, due_at: float) -> None:
        self.due_at[key] = due_at
        if due_at == AT_ONCE:
            self.news.add(key)

    def remove(self, key: str) -> None:
        self.due_at.pop(key, None)
        self.news.discard(key)

    def has_due(self, now: float) -> bool:
        return any(time <= now for time in self.due_at.values())

    def news_first(self, due_by: float, count: int) -> Iterator[str]:
        """Yield up to `count` keys that are due by the given time: all news, and then the most overdue reminders."""
        due = ((time, key) for key, time in self.due_at.items() if time <= due_by)
        for _, key in nsmallest(count, due):
            yield key

    def alternating(self, now: float, count: int) -> Iterator[str]:
        """Yield up to `count` keys that are due, and never skip the one that has waited longest twice in a row."""
        news = nsmallest(count, self.news)
        oldest = list(islice((key for key, time in self.due_at.items() if time <= now), count))
        while oldest:
            key = news[0] if news and not self.oldest_was_skipped else oldest[0]
            self.oldest_was_skipped = key != oldest[0]
            for keys in (news, oldest):
                if key in keys:
                    keys.remove(key)
            yield key
