"""Logs quarantined objects, with rate limits that keep them visible without flooding the log.

An object is logged when it is quarantined, when it starts terminating, and then once per interval, up to a total of
`LINES` such lines per interval, which a `LogSchedule` shares among the objects. If an object was logged, one more line
reports its recovery or deletion. Each record is a single printable line of less than 4 KiB.
"""

import logging
from collections.abc import Mapping
from typing import Any

from attrs import Factory, define, evolve, field

from informer._core.errors import AllObjectsBadError, InformerError, TooManyBadObjectsError
from informer._core.invalid import fix_commands
from informer._core.invalid.problems import HIDDEN_KEY, excerpt
from informer._core.invalid.quarantined import QuarantinedObject
from informer._degraded.log_schedule import AT_ONCE, LogSchedule

# The maximum number of ERROR lines about individual objects per interval, however many objects are quarantined.
LINES = 100

_LINE = 3900
_KEY = 530  # room for a namespace and a name of 253 characters each
_SUMMARY = 1500
_PATHS = 20
_STILL_SERVED = "Lists are rejected while too many objects are invalid, so its previous state may still be served. "


@define
class _History:
    """The logging state of one object.

    Attributes:
        uid: The object's UID. A recreated object with the same name gets a new history.
        terminating: Whether the object is terminating. Terminating objects are logged before all others.
        reported_bad: Whether the latest line about the object said that it is invalid.
        next_line: The earliest time for the next line that reports the object as invalid.
        next_end: The earliest time for the next line that reports a recovery or deletion. Such a line is delayed
            until then. That keeps a flapping object from flooding the log, and ensures that the latest line about an
            invalid object never says that it has recovered.
    """

    uid: str
    terminating: bool = False
    reported_bad: bool = False
    next_line: float = AT_ONCE
    next_end: float = AT_ONCE


@define
class QuarantineLog:
    """Writes the log lines about the entries of one quarantine. All times are seconds on one monotonic clock.

    Each log record about an object also has the attributes `resource`, `namespace`, `object_name`, `uid`,
    `resource_version`, `paths`, `terminating`, `times_seen` and `quarantine_event`.

    Attributes:
        entries: The quarantined objects, by key.
        logger: The logger to write to.
        interval: The number of seconds between two reminders about the same object.
        lines: The maximum number of ERROR lines about individual objects in any period of that length.
    """

    entries: Mapping[str, QuarantinedObject]
    logger: logging.Logger
    interval: float
    lines: int = LINES
    _histories: dict[str, _History] = field(factory=dict, init=False)
    # The entries that have left the quarantine, without their JSON, each with True if it recovered and False if it was
    # deleted. An entry stays here until its `next_end`.
    _ended: dict[str, tuple[QuarantinedObject, bool]] = field(factory=dict, init=False)
    _schedule: LogSchedule = field(
        default=Factory(lambda self: LogSchedule(self.interval, self.lines), takes_self=True), init=False
    )
    _next_summary: dict[str, float] = field(factory=dict, init=False)

    @property
    def pause(self) -> float:
        """The number of seconds until `log_due` should be called again, so that reminders are
        spread over the interval.
        """
        return self.interval / self.lines if self._histories else self.interval

    def add(self, entry: QuarantinedObject) -> None:
        """Record that an object was quarantined or that its entry was updated, so that `log_due` can report it."""
        self._ended.pop(entry.key, None)
        history = self._histories.get(entry.key)
        if history is None or history.uid != entry.uid:
            history = self._histories[entry.key] = _History(entry.uid)
        if entry.terminating and not history.terminating:
            history.terminating, history.next_line = True, AT_ONCE
        self._schedule.put(entry.key, history.next_line, terminating=history.terminating)

    def end(self, entry: QuarantinedObject, now: float, *, recovered: bool) -> None:
        """Record that an object has recovered or was deleted, and log that unless the rate limit delays it."""
        self._ended[entry.key] = evolve(entry, raw=None), recovered
        self._schedule.remove(entry.key)
        self._log_end(entry.key, now)

    def log_due(
        self, now: float, failure: InformerError | None, *, reminders: bool = False, at_most: int = LINES
    ) -> None:
        """Write the log lines that are due, starting with terminating objects.

        Args:
            now: The current time.
            failure: The current `Quarantine._failure`.
            reminders: Whether to repeat objects that were logged before. If False, only objects that are newly
                quarantined, terminating, recovered or deleted are logged, unless the `LogSchedule` is behind.
            at_most: The maximum number of invalid objects to log in this call.
        """
        for key in tuple(self._ended):
            self._log_end(key, now)
        for key in self._schedule.choose(now, reminders=reminders, at_most=at_most):
            self._log_bad(self.entries[key], now, failure)
        self._log_summaries(now, failure)

    def _log_bad(self, entry: QuarantinedObject, now: float, failure: InformerError | None) -> None:
        """Log an ERROR with an object's problems and the command that fixes them."""
        history = self._histories[entry.key]
        first = not history.reported_bad
        still = "" if first else " still"  # otherwise a reminder would look like a second incident
        history.reported_bad, history.next_line = True, now + self.interval
        self._schedule.put(entry.key, history.next_line, terminating=history.terminating)
        state = f" {entry.termination}: it" if entry.terminating else ""
        head = f"{_who(entry)}{state}{still} cannot be read and is withheld: {excerpt(entry.summary, _SUMMARY)}"
        # The note precedes the fix command, which people and scripts copy up to the end of the line.
        note = _STILL_SERVED if isinstance(failure, TooManyBadObjectsError) else ""
        tail = note + _help(entry, _LINE - len(head) - len(note))
        self.logger.error("%s. %s", head, tail, extra=_extra(entry, "first" if first else "reminder"))

    def _log_end(self, key: str, now: float) -> None:
        """Log a recovery or deletion once it is due.

        It is a WARNING, so that it is visible at the default log level.
        """
        history = self._histories[key]
        if history.next_end > now:
            return
        if not history.reported_bad:
            del self._histories[key], self._ended[key]
            return
        history.reported_bad, history.next_line, history.next_end = False, AT_ONCE, now + self.interval
        entry, recovered = self._ended[key]
        what = "has recovered and is no longer withheld" if recovered else "is gone: deleted or left the selection"
        self.logger.warning("%s %s", _who(entry), what, extra=_extra(entry, "recovered" if recovered else "deleted"))

    def _log_summaries(self, now: float, failure: InformerError | None) -> None:
        """Log a WARNING if every object is invalid, and an ERROR with the total if there are too many to log
        individually, or if the limit holds back the news of a quarantine or a termination.
        """
        if isinstance(failure, AllObjectsBadError) and self._summary_due("all", now):
            resource = next(iter(self.entries.values())).resource
            self.logger.warning("%s", failure, extra={"resource": str(resource), "quarantine_event": "all"})
        too_many = len(self.entries) > self.lines or self._schedule.holds_back_news(now)
        if too_many and self._summary_due("summary", now):
            resource = next(iter(self.entries.values())).resource
            count, terminating = len(self.entries), sum(entry.terminating for entry in self.entries.values())
            self.logger.error(
                "%d objects of %s cannot be read and are withheld, %d of them terminating; at most %d lines in %g s name one",
                count,
                resource,
                terminating,
                self.lines,
                self.interval,
                extra={
                    "resource": str(resource),
                    "count": count,
                    "terminating": terminating,
                    "quarantine_event": "summary",
                },
            )

    def _summary_due(self, event: str, now: float) -> bool:
        """Return True at most once per interval for each kind of summary."""
        if self._next_summary.get(event, AT_ONCE) > now:
            return False
        self._next_summary[event] = now + self.interval
        return True


def _who(entry: QuarantinedObject) -> str:
    return f"{entry.resource.kind or entry.resource} {excerpt(entry.key, _KEY)}"


def _help(entry: QuarantinedObject, room: int) -> str:
    parts = []
    if advice := fix_commands.advice(entry).sentence():
        parts.append(advice)
    gap = fix_commands.gap(entry)
    if gap and not gap.endswith(HIDDEN_KEY):  # the advice covers such a field
        parts.append(f"({gap})")
    text = " ".join(parts)
    return (
        text if len(text) <= room else "The command to fix it is too long for the log: see fix_commands() of the entry"
    )


def _extra(entry: QuarantinedObject, event: str) -> dict[str, Any]:
    return {
        "resource": str(entry.resource),
        "namespace": excerpt(entry.namespace, _KEY),
        "object_name": excerpt(entry.name, _KEY),
        "uid": excerpt(entry.uid),
        "resource_version": excerpt(entry.resource_version),
        "paths": tuple(excerpt(problem.path_text) for problem in entry.problems[:_PATHS]),
        "terminating": entry.terminating,
        "times_seen": entry.times_seen,
        "quarantine_event": event,
    }
