"""The `watch` command, which prints one line for each change of a resource."""

import argparse
import asyncio
import errno
import select
import sys
from collections.abc import Coroutine
from datetime import datetime
from typing import Any, TextIO

from attrs import define, field

from informer._cli import render
from informer._cli.errors import CommandError, explain, one_line
from informer._cli.target import ScanScope, kubectl_hint, open_scope
from informer._core.changes import Added, Change, Quarantined, Removed, Updated
from informer._core.concurrency.tasks import TaskGroup
from informer._core.errors import ApiError, SyncError
from informer._core.invalid import fix_commands
from informer._core.invalid.problems import excerpt
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._degraded.lister_watcher import DegradedListerWatcher
from informer._degraded.quarantine import Quarantine
from informer._degraded.transitions import QuarantineChange, Transition
from informer._health.status import Health
from informer._informers.options import InformerOptions
from informer._informers.shared_informer import SharedInformer, runtime_of

_PERIOD = 0.5


async def run(options: argparse.Namespace) -> int:
    """Print the changes of a resource until the user interrupts or `--seconds` elapse, and return the exit code.

    Raises:
        CommandError: The informer failed permanently, or had not synced when the time ran out.
    """
    async with open_scope(options, verb="watch") as scope:
        lines = Lines(render.Style.of(sys.stdout), kubectl_hint(options))
        settings = InformerOptions(request_timeout=options.request_timeout, page_size=options.chunk_size)
        return await _follow(scope, lines, options.seconds, settings)


async def _follow(scope: ScanScope, lines: Lines, seconds: float | None, options: InformerOptions) -> int:
    quarantine = Quarantine()
    watched = DegradedListerWatcher(scope.source, checks=scope.checks, quarantine=quarantine)
    async with SharedInformer(watched, options=options) as informer:
        try:
            async with asyncio.timeout(seconds):
                with quarantine.subscribe(lines.transition):
                    await _first(
                        _print_changes(informer, scope, lines),
                        _print_health(informer, lines),
                        _until_output_is_closed(sys.stdout),
                    )
        except TimeoutError:
            pass
        health = informer.health
        if not health.synced:
            raise CommandError(
                f"{one_line(runtime_of(informer).sync_error_text())} after {seconds:g} s; give it more time, or check the server"
            )
        print(
            f"{render.count(len(informer.lister), 'object')}, {health.quarantined} quarantined, health {health.state}"
        )
    return 0


async def _print_changes(informer: SharedInformer[KubeObject], scope: ScanScope, lines: Lines) -> None:
    await _until_synced(informer, scope)
    scope.announce()
    if not (len(informer.lister) or informer.health.quarantined):
        await scope.explain_nothing()
    # Do not await before the stream is open. A change in between would be neither counted nor printed.
    found = f"{render.count(len(informer.lister), 'object')} of {scope.resource} in {scope.where}"
    print(f"synced: {found}, {informer.health.quarantined} quarantined; following changes", flush=True)
    async with informer.changes() as stream:
        async for change in stream:
            lines.change(change)


async def _until_synced(informer: SharedInformer[KubeObject], scope: ScanScope) -> None:
    try:
        await informer.wait_for_sync()
    except SyncError as error:
        cause = error.__cause__
        message = explain(cause, scope.cluster) if isinstance(cause, ApiError) else one_line(error)
        raise CommandError(message) from None


async def _first(*parts: Coroutine[Any, Any, None]) -> None:
    """Run coroutines concurrently until the first one ends, then cancel the others. Raise the first exception, if any."""
    try:
        async with TaskGroup() as group:
            tasks = [group.create_task(part) for part in parts]
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                task.cancel()
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None


async def _print_health(informer: SharedInformer[KubeObject], lines: Lines) -> None:
    """Poll the informer's health twice a second, and print a line when its state or type of error changes."""
    shown = "starting", ""
    while True:
        now = informer.health
        # Compare only the type of error before the colon, such as `403 Forbidden`. The rest differs on every attempt.
        kind = (now.last_error or "").partition(":")[0] if now.state == "failing" else ""
        if (now.state, kind) != shown:
            shown = now.state, kind
            lines.health(now)
        await asyncio.sleep(_PERIOD)


async def _until_output_is_closed(stream: TextIO) -> None:
    """Wait until the reader of the output pipe exits, so that `watch | head` ends without waiting for the next change.

    Raises:
        BrokenPipeError: The reader has closed the pipe.
    """
    while True:
        if _is_closed(stream):
            raise BrokenPipeError(errno.EPIPE, "the reader of the output has gone")
        await asyncio.sleep(_PERIOD)


def _is_closed(stream: TextIO) -> bool:
    try:
        poll = select.poll()
        poll.register(stream.fileno(), 0)
        return any(events & (select.POLLERR | select.POLLHUP) for _, events in poll.poll(0))
    except AttributeError, OSError, ValueError:
        return False  # Windows has no poll(), or the stream has no file descriptor. The next write will fail instead.


@define
class Lines:
    """Prints one line per event, labelled like kubectl's watch events (ADDED, MODIFIED, DELETED) where possible."""

    _style: render.Style
    _hint: str = ""
    _bad: set[str] = field(factory=set, init=False)
    _ended: set[str] = field(factory=set, init=False)
    # The quarantine can report a deletion before the stream of changes has delivered the object.
    _deleted_early: set[tuple[str, str]] = field(factory=set, init=False)

    def change(self, change: Change[KubeObject]) -> None:
        """Print a change of the cache."""
        match change:
            case Added(obj, initial):
                recovered = obj.key in self._bad
                self._bad.discard(obj.key)
                self._ended.discard(obj.key)
                if not initial or recovered:  # The initial objects were already counted in the "synced" line.
                    self._say("good", "RECOVERED" if recovered else "ADDED", obj.key)
            case Updated(_, new):
                self._say("changed", "MODIFIED", new.key)
            case Removed(obj):
                if obj.key in self._ended:
                    self._ended.discard(obj.key)
                else:
                    self._say("changed", "DELETED", obj.key)
            case Quarantined(_, entry):
                self._quarantined(entry)

    def transition(self, change: QuarantineChange) -> None:
        """Print the deletion of a quarantined object. The cache reports none if the object was never valid."""
        if change.transition is not Transition.DELETED:
            return
        if change.entry.key in self._bad:
            self._deleted(change.entry.key)
        else:
            self._deleted_early.add((change.entry.key, change.entry.resource_version))

    def health(self, health: Health) -> None:
        """Print a change of the informer's health."""
        role = {"live": "good", "starting": "dim"}.get(health.state, "bad")
        why = one_line(health.last_error) if health.state == "failing" and health.last_error else ""
        self._say(role, "HEALTH", health.state, why)

    def _quarantined(self, entry: QuarantinedObject) -> None:
        self._bad.add(entry.key)
        state = f"{entry.termination}; " if entry.terminating else ""
        self._say("bad", "QUARANTINED", entry.key, state + entry.summary)
        commands = fix_commands.advice(entry).commands
        if commands and self._hint:
            print(f"         {self._style('dim', self._hint)}", flush=True)
        for command in commands:
            print(f"         {self._style('dim', f'$ {command}')}", flush=True)
        if (version := (entry.key, entry.resource_version)) in self._deleted_early:
            self._deleted_early.remove(version)
            self._deleted(entry.key)

    def _deleted(self, key: str) -> None:
        self._bad.discard(key)
        self._ended.add(key)
        self._say("changed", "DELETED", key, "it was quarantined")

    def _say(self, role: str, label: str, what: str, more: str = "") -> None:
        now = datetime.now().astimezone().strftime("%H:%M:%S")
        text = f"{excerpt(what, 530)}" + (f"  {more}" if more else "")
        print(f"{now} {self._style(role, f'{label:11}')} {text}", flush=True)
