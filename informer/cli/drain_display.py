"""Show the progress of a drain: live lines at a terminal, and elsewhere a plain line for each change."""

from __future__ import annotations

import asyncio
import os
import sys
import textwrap
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Final, TextIO

from eviction import NodeProgress
from informer.cli.render import count
from informer.core.problems import excerpt

_FLAGS: Final = {
    "force=True": "--force",
    "delete_emptydir_data=True": "--delete-emptydir-data",
    "ignore_daemonsets=True": "--ignore-daemonsets",
    "disable_eviction=True": "--disable-eviction",
    "strict=True": "--strict",
}
_FRAME_SECONDS: Final = 0.1


def with_flags(text: str) -> str:
    """Return a report with the flags of the command in the place of the arguments of `drain`."""
    for argument, flag in _FLAGS.items():
        text = text.replace(argument, flag)
    return text


def printable(text: str) -> str:
    """Return a report as one line that no terminal acts on. Webhooks choose parts of it."""
    return excerpt(with_flags(text), sys.maxsize)


class Lines:
    """Prints a line for each change."""

    def __init__(self, stream: TextIO, nodes: Sequence[str]) -> None:
        self._stream = stream
        self._states = {node: NodeProgress(node, problem="not begun") for node in nodes}

    @property
    def states(self) -> list[NodeProgress]:
        """The last state of each node."""
        return list(self._states.values())

    def update(self, progress: NodeProgress) -> None:
        """Show the new state of a node. That of a failed one is left to the error."""
        before, self._states[progress.node] = self._states[progress.node], progress
        if progress.done or progress.dry_run:
            if str(before) != str(progress):
                self.say(str(progress))
        elif not progress.failed and before.message != progress.message:
            self._changed(progress)

    def say(self, line: str, stream: TextIO | None = None) -> None:
        """Print a line that stays."""
        print(printable(line), file=stream or self._stream, flush=True)

    def close(self) -> None:
        """Stop showing progress."""

    def _changed(self, progress: NodeProgress) -> None:
        self.say(progress.message)


class LiveLines(Lines):
    """Keeps the total, and what the drain waits for, at the bottom of a terminal."""

    def __init__(self, stream: TextIO, nodes: Sequence[str]) -> None:
        super().__init__(stream, nodes)
        self._drawn: list[str] = []
        self._terminal = ExitStack()
        self._terminal.enter_context(_without_echo(stream))
        self._draw()

    def say(self, line: str, stream: TextIO | None = None) -> None:
        """Print a line above the live ones."""
        self._replace([])
        super().say(line, stream)

    def close(self) -> None:
        """Remove the live lines."""
        with self._terminal:
            self._timer.cancel()
            self._replace([])

    def _changed(self, progress: NodeProgress) -> None:
        """The next frame shows it."""

    def _draw(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(_FRAME_SECONDS, self._draw)
        columns = rows = 0
        with suppress(OSError):
            columns, rows = os.get_terminal_size(self._stream.fileno())
        # The last column and the last row stay free, so that the terminal neither wraps nor scrolls.
        self._replace(frame(self.states, (columns or 80) - 1, (rows or 24) - 1))

    def _replace(self, lines: list[str]) -> None:
        if lines != self._drawn:
            # The cursor rests on the first line. From the last one it would not find back once a resize has wrapped them.
            up = f"\x1b[{len(lines)}A" if lines else ""
            # Erasing from the second column keeps tmux from saving a full screen to its history each time.
            self._stream.write("\r \x1b[J\r" + "".join(f"{line}\n" for line in lines) + up)
            self._stream.flush()
            self._drawn = lines


def total(states: Sequence[NodeProgress]) -> str:
    """Return one line about all nodes."""
    failed, to_go = sum(state.failed for state in states), sum(len(state.blocked) for state in states)
    nodes = f"{sum(state.done for state in states)} of {count(len(states), 'node')} drained"
    pods = f"{count(sum(len(state.evicted) for state in states), 'pod')} evicted"
    return nodes + f", {failed} failed" * bool(failed) + f"; {pods}" + f", {to_go} still there" * bool(to_go)


def frame(states: Sequence[NodeProgress], columns: int, rows: int) -> list[str]:
    """Return the live lines: the total, and each reason in full with its nodes. Many nodes have few reasons."""
    reasons: defaultdict[tuple[bool, str, str], Counter[str]] = defaultdict(Counter)
    for state in states:
        for noun, why in () if state.done else _waits(state):
            reasons[state.failed, noun, why][state.node] += 1

    def wrapped(text: str) -> list[str]:
        return textwrap.wrap(printable(text), max(columns, 3), subsequent_indent="  ", break_on_hyphens=False)

    lines = wrapped(total(states))
    # Failures first. Of the others, the short ones are harmless, such as "terminating".
    ordered = sorted(reasons, key=lambda reason: (not reason[0], -len(reason[2]), reason))
    for shown, (failed, noun, why) in enumerate(ordered):
        nodes = reasons[failed, noun, why]
        more = f" and {count(len(nodes) - 1, 'other node')}" if len(nodes) > 1 else ""
        what = f"{count(nodes.total(), noun)} on " if noun else ""
        entry = wrapped(f"{'FAILED: ' * failed}{what}{next(iter(nodes))}{more}: {why}")
        if shown and len(lines) + len(entry) + (shown + 1 < len(ordered)) > rows:
            lines += wrapped(f"and {count(len(ordered) - shown, 'other reason')}")
            break
        lines += entry
    return lines[:rows]


def _waits(state: NodeProgress) -> Iterator[tuple[str, str]]:
    """Yield what is in the way on a node, as a noun and a reason. The noun of the node's own problem is empty."""
    if state.problem:
        yield "", state.problem
    yield from (("pod", why) for why in state.blocked.values())
    yield from (("volume", "not detached yet") for _ in state.volumes)


@contextmanager
def _without_echo(terminal: TextIO) -> Iterator[None]:
    """Keep typed keys off the screen. Enter would move the cursor, and leave old live lines behind."""
    was_on = _set_echo(terminal, on=False)
    try:
        yield
    finally:
        if was_on:
            _set_echo(terminal, on=True)


def _set_echo(terminal: TextIO, *, on: bool) -> bool:
    """Return whether that was a change."""
    if sys.platform == "win32":  # its console shows keys only while a program reads them
        return False
    import termios  # noqa: PLC0415 - not on Windows

    with suppress(OSError):  # it is not the terminal that controls this process
        if os.tcgetpgrp(terminal.fileno()) != os.getpgrp():  # a job in the background would be stopped
            return False
    with suppress(termios.error):
        modes = termios.tcgetattr(terminal)
        if bool(modes[3] & termios.ECHO) != on:
            modes[3] ^= termios.ECHO
            termios.tcsetattr(terminal, termios.TCSANOW, modes)
            return True
    return False
