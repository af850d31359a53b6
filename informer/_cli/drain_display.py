"""Show the progress of a drain: as a live summary on a terminal, and otherwise as one plain line for each change."""

import asyncio
import os
import sys
import textwrap
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Final, NamedTuple, TextIO
lazy import termios

from eviction import NodeProgress
from informer._cli.render import count
from informer._core.invalid.problems import excerpt

_FLAGS: Final = {
    "force=True": "--force",
    "delete_emptydir_data=True": "--delete-emptydir-data",
    "ignore_daemonsets=True": "--ignore-daemonsets",
    "disable_eviction=True": "--disable-eviction",
    "strict=True": "--strict",
    "skip_wait_for_delete_timeout=": "--skip-wait-for-delete-timeout",
    "volume_timeout=": "--volume-timeout",
}
_FRAME_SECONDS: Final = 0.1


def with_flags(text: str) -> str:
    """Replace the Python arguments that a report mentions, such as `force=True`, with the command's flags."""
    for argument, flag in _FLAGS.items():
        text = text.replace(argument, flag)
    return text


def printable(text: str) -> str:
    """Return a report as one line without control characters. An admission webhook can put any text into a report."""
    return excerpt(with_flags(text), sys.maxsize)


class Lines:
    """A display that prints one line for each change of a node's state."""

    def __init__(self, stream: TextIO, nodes: Sequence[str]) -> None:
        self._stream = stream
        self._states = {node: NodeProgress(node, problem="not begun") for node in nodes}

    @property
    def states(self) -> list[NodeProgress]:
        """The latest state of each node."""
        return list(self._states.values())

    def update(self, progress: NodeProgress) -> None:
        """Record and show a node's new state. A failure is not shown here, because it is printed as an error at the
        end.
        """
        before = self._states[progress.node]
        self._states[progress.node] = progress
        if progress.done or progress.dry_run:
            if str(before) != str(progress):
                self.say(str(progress))
        elif not progress.failed and before.message != progress.message:
            self._changed(progress)

    def say(self, line: str, stream: TextIO | None = None) -> None:
        """Print a permanent line, by default to the display's own stream."""
        print(printable(line), file=stream or self._stream, flush=True)

    def close(self) -> None:
        """Stop showing progress."""

    def _changed(self, progress: NodeProgress) -> None:
        self.say(progress.message)


class LiveLines(Lines):
    """A display that keeps redrawing the totals, and what the drain is waiting for, at the bottom of a terminal."""

    def __init__(self, stream: TextIO, nodes: Sequence[str]) -> None:
        super().__init__(stream, nodes)
        self._drawn: list[str] = []
        self._terminal = ExitStack()
        self._terminal.enter_context(_without_echo(stream))
        self._draw()

    def say(self, line: str, stream: TextIO | None = None) -> None:
        """Print a permanent line above the live summary."""
        self._replace([])
        super().say(line, stream)

    def close(self) -> None:
        """Erase the live summary, and restore the terminal's settings."""
        with self._terminal:
            self._timer.cancel()
            self._replace([])

    def _changed(self, progress: NodeProgress) -> None:
        """Print nothing, because the next redraw shows the change."""

    def _draw(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(_FRAME_SECONDS, self._draw)
        columns = rows = 0
        with suppress(OSError):
            columns, rows = os.get_terminal_size(self._stream.fileno())
        # The last column and the last row stay free, so that the terminal neither wraps nor scrolls.
        self._replace(frame(self.states, (columns or 80) - 1, (rows or 24) - 1))

    def _replace(self, lines: list[str]) -> None:
        if lines != self._drawn:
            # Leave the cursor on the first line of the summary. If it stayed on the last line and a resize rewrapped
            # the text, the number of lines to move back up would be unknown.
            up = f"\x1b[{len(lines)}A" if lines else ""
            # Write a space before erasing. If the erase began in the top left corner, tmux would save the whole screen
            # to its scrollback on every redraw.
            self._stream.write("\r \x1b[J\r" + "".join(f"{line}\n" for line in lines) + up)
            self._stream.flush()
            self._drawn = lines


def total(states: Sequence[NodeProgress]) -> str:
    """Return a line that counts the drained nodes and the evicted pods."""
    line = f"{sum(state.done for state in states)} of {count(len(states), 'node')} drained"
    if failed := sum(state.failed for state in states):
        line += f", {failed} failed"
    line += f"; {count(sum(len(state.evicted) for state in states), 'pod')} evicted"
    if remaining := sum(len(state.blocked) for state in states):
        line += f", {remaining} still there"
    return line


class _Reason(NamedTuple):
    """Something that keeps nodes from being drained.

    Attributes:
        failed: Whether it belongs to nodes that have failed.
        noun: "pod" or "volume", or empty for a problem of the node itself.
        text: The reason, as the node's report words it.
    """

    failed: bool
    noun: str
    text: str


def frame(states: Sequence[NodeProgress], columns: int, rows: int) -> list[str]:
    """Return the lines of the live display: the total, and then each distinct reason with the nodes that it affects.

    Grouping by reason lets even a large drain fit on the screen, because many nodes usually wait for the same few
    reasons.
    """
    nodes_by_reason: defaultdict[_Reason, Counter[str]] = defaultdict(Counter)
    for state in states:
        for reason in _reasons(state):
            nodes_by_reason[reason][state.node] += 1

    def wrapped(text: str) -> list[str]:
        return textwrap.wrap(printable(text), max(columns, 3), subsequent_indent="  ", break_on_hyphens=False)

    lines = wrapped(total(states))
    # Show failures first and then longer reasons, because short ones such as "terminating" tend to be harmless.
    ordered = sorted(nodes_by_reason, key=lambda reason: (not reason.failed, -len(reason.text), reason))
    for shown, reason in enumerate(ordered):
        entry = wrapped(_describe(reason, nodes_by_reason[reason]))
        summary_rows = 1 if shown + 1 < len(ordered) else 0  # keep a row free for "and N other reasons"
        fits = len(lines) + len(entry) + summary_rows <= rows
        if shown and not fits:  # the first reason is always shown, even if it is cut off
            lines += wrapped(f"and {count(len(ordered) - shown, 'other reason')}")
            break
        lines += entry
    return lines[:rows]


def _reasons(state: NodeProgress) -> Iterator[_Reason]:
    """Yield a reason for each pod, volume or problem that keeps a node from being drained."""
    if state.done:
        return
    if state.problem:
        yield _Reason(state.failed, "", state.problem)
    for text in state.blocked.values():
        yield _Reason(state.failed, "pod", text)
    for _ in state.volumes:
        yield _Reason(state.failed, "volume", "not detached yet")


def _describe(reason: _Reason, nodes: Counter[str]) -> str:
    """Return a line such as "3 pods on node-1 and 1 other node: terminating"."""
    line = "FAILED: " if reason.failed else ""
    if reason.noun:
        line += f"{count(nodes.total(), reason.noun)} on "
    line += next(iter(nodes))
    if len(nodes) > 1:
        line += f" and {count(len(nodes) - 1, 'other node')}"
    return f"{line}: {reason.text}"


@contextmanager
def _without_echo(terminal: TextIO) -> Iterator[None]:
    """Turn off the terminal's echo. Otherwise pressing Enter would move the cursor and leave stale lines behind."""
    was_on = _set_echo(terminal, on=False)
    try:
        yield
    finally:
        if was_on:
            _set_echo(terminal, on=True)


def _set_echo(terminal: TextIO, *, on: bool) -> bool:
    """Turn the terminal's echo on or off if that is possible, and return whether the setting was changed."""
    if sys.platform == "win32":  # the Windows console echoes keys only while a program reads input
        return False

    with suppress(OSError):  # raised if this is not the process's controlling terminal
        # Changing the terminal's settings from a background job would stop the job with SIGTTOU.
        if os.tcgetpgrp(terminal.fileno()) != os.getpgrp():
            return False
    with suppress(termios.error):
        modes = termios.tcgetattr(terminal)
        if bool(modes[3] & termios.ECHO) != on:
            modes[3] ^= termios.ECHO
            termios.tcsetattr(terminal, termios.TCSANOW, modes)
            return True
    return False
