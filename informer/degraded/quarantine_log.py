"""Logs bad objects, often enough not to be missed and seldom enough to be read.

Each object has a line at first sight, another when it begins to terminate, and then one per interval; and one line when it is
no longer bad. Each record is one printable line of less than 4 KiB.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Mapping
from heapq import nsmallest
from typing import Any

from attrs import Factory, define, evolve, field

from informer.core import fix_commands
from informer.core.errors import AllObjectsBadError, InformerError
from informer.core.problems import excerpt
from informer.core.quarantined import QuarantinedObject

# No interval has more lines than this that say of an object that it is bad, however many are.
LINES = 100

_AT_ONCE = float("-inf")
_LINE = 3900
_KEY = 530  # a namespace of 253 characters, a slash, a name of 253
_SUMMARY = 1500
_PATHS = 20


@define
class _History:
    """The lines about one object so far, and when the next one may be written.

    Attributes:
        uid: the object's; another object of the same name gets a new history.
        terminating: it goes first.
        reported_bad: the last line about it says that it is bad.
        next_line: when to say again that it is bad.
        next_end: when to say again that it is good or gone. An end before that time is held back: so an object that turns good
            and bad again and again does not fill the log, and the last line about a bad object never says that it is good.
    """

    uid: str
    terminating: bool = False
    reported_bad: bool = False
    next_line: float = _AT_ONCE
    next_end: float = _AT_ONCE


@define
class QuarantineLog:
    """Writes the lines about the entries of a quarantine. Times are seconds of one monotonic clock.

    Besides the line, each record about an object has the attributes `resource`, `namespace`, `object_name`, `uid`,
    `resource_version`, `paths`, `terminating`, `times_seen` and `quarantine_event`.

    Attributes:
        entries: the bad objects, by key.
        logger: where the lines go.
        interval: seconds between two lines that say of the same object that it is bad.
        lines: how many such lines all objects may have within any stretch of that length.
    """

    entries: Mapping[str, QuarantinedObject]
    logger: logging.Logger
    interval: float
    lines: int = LINES
    _histories: dict[str, _History] = field(factory=dict, init=False)
    # Objects that are no longer bad, without their bytes, and whether they have recovered. Each stays until its `next_end`.
    _ended: dict[str, tuple[QuarantinedObject, bool]] = field(factory=dict, init=False)
    _line_times: deque[float] = field(
        default=Factory(lambda self: deque([_AT_ONCE] * self.lines, self.lines), takes_self=True), init=False
    )
    _next_summary: dict[str, float] = field(factory=dict, init=False)

    @property
    def pause(self) -> float:
        """Seconds until `log_due` should be called again, so that reminders are spread over the interval."""
        return self.interval / self.lines if self._histories else self.interval

    def add(self, entry: QuarantinedObject) -> None:
        """The object is bad, or bad in another way than before."""
        self._ended.pop(entry.key, None)
        history = self._histories.get(entry.key)
        if history is None or history.uid != entry.uid:
            history = self._histories[entry.key] = _History(entry.uid)
        if entry.terminating and not history.terminating:
            history.terminating, history.next_line = True, _AT_ONCE

    def end(self, entry: QuarantinedObject, now: float, *, recovered: bool) -> None:
        """The object is no longer bad, or no longer there."""
        self._ended[entry.key] = evolve(entry, raw=None), recovered
        self._log_end(entry.key, now)

    def log_due(
        self, now: float, failure: InformerError | None, *, reminders: bool = False, at_most: int = LINES
    ) -> None:
        """Log what is due, terminating objects first.

        Args:
            now: the moment.
            failure: the quarantine's.
            reminders: name objects again. Without it: new ones, those that have begun to terminate, and ends.
            at_most: name no more bad objects than this.
        """
        for key in tuple(self._ended):
            self._log_end(key, now)
        budget = sum(time <= now - self.interval for time in self._line_times)
        if budget:  # mostly there is none when there are many entries to look through
            latest = now if reminders else _AT_ONCE
            due = (
                (not history.terminating, history.next_line, key)
                for key, history in self._histories.items()
                if history.next_line <= latest and key not in self._ended
            )
            for _, _, key in nsmallest(min(budget, at_most), due):
                self._log_bad(self.entries[key], now)
        self._log_summaries(now, failure)

    def _log_bad(self, entry: QuarantinedObject, now: float) -> None:
        """An ERROR with what is wrong with an object and the command that helps."""
        history = self._histories[entry.key]
        first = not history.reported_bad
        still = "" if first else " still"  # or a reminder would read like a second incident
        history.reported_bad, history.next_line = True, now + self.interval
        self._line_times.append(now)
        state = f" {entry.termination}: it" if entry.terminating else ""
        head = f"{_who(entry)}{state}{still} cannot be read and is withheld: {excerpt(entry.summary, _SUMMARY)}"
        self.logger.error(
            "%s. %s", head, _help(entry, _LINE - len(head)), extra=_extra(entry, "first" if first else "reminder")
        )

    def _log_end(self, key: str, now: float) -> None:
        """A WARNING, so that a reader who saw the ERROR at the usual level sees its end too."""
        history = self._histories[key]
        if history.next_end > now:
            return
        if not history.reported_bad:
            del self._histories[key], self._ended[key]
            return
        history.reported_bad, history.next_line, history.next_end = False, _AT_ONCE, now + self.interval
        entry, recovered = self._ended[key]
        what = "has recovered and is no longer withheld" if recovered else "is gone: deleted or left the selection"
        self.logger.warning("%s %s", _who(entry), what, extra=_extra(entry, "recovered" if recovered else "deleted"))

    def _log_summaries(self, now: float, failure: InformerError | None) -> None:
        """A WARNING when there are no good objects, an ERROR for those that have no line of their own."""
        if isinstance(failure, AllObjectsBadError) and self._summary_due("all", now):
            resource = next(iter(self.entries.values())).resource
            self.logger.warning("%s", failure, extra={"resource": str(resource), "quarantine_event": "all"})
        if len(self.entries) > self.lines and self._summary_due("summary", now):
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
        """True once per interval."""
        if self._next_summary.get(event, _AT_ONCE) > now:
            return False
        self._next_summary[event] = now + self.interval
        return True


def _who(entry: QuarantinedObject) -> str:
    return f"{entry.resource.kind or entry.resource} {excerpt(entry.key, _KEY)}"


def _help(entry: QuarantinedObject, room: int) -> str:
    parts = []
    if advice := fix_commands.advice(entry).sentence():
        parts.append(advice)
    if gap := fix_commands.gap(entry):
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
