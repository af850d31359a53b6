"""Show the progress of a drain: live lines at a terminal, and elsewhere a plain line for each change."""

from __future__ import annotations

import asyncio
import os
import sys
from collections import Counter
from collections.abc import Sequence
from typing import Final, TextIO

from eviction.drains.progress import NodeProgress
from informer.core.problems import excerpt

_FLAGS: Final = {
    "force=True": "--force",
    "delete_emptydir_data=True": "--delete-emptydir-data",
    "ignore_daemonsets=True": "--ignore-daemonsets",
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

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self.latest: dict[str, NodeProgress] = {}

    def update(self, progress: NodeProgress) -> None:
        """Show the new state of a node. That of a failed one is left to the error."""
        before, self.latest[progress.node] = self.latest.get(progress.node), progress
        if progress.done or progress.dry_run:
            self.say(str(progress))
        elif not progress.failed and (before is None or before.message != progress.message):
            self._changed(progress)

    def say(self, line: str, stream: TextIO | None = None) -> None:
        """Print a line that stays."""
        print(printable(line), file=stream or self._stream, flush=True)

    def close(self) -> None:
        """Stop showing progress."""

    def _changed(self, progress: NodeProgress) -> None:
        self.say(progress.message)


class LiveLines(Lines):
    """Keeps one line for each unfinished node at the bottom of a terminal."""

    def __init__(self, stream: TextIO, nodes: Sequence[str]) -> None:
        super().__init__(stream)
        self._nodes = nodes
        self._drawn: list[str] = []
        self._draw()

    def say(self, line: str, stream: TextIO | None = None) -> None:
        """Print a line above the live ones."""
        self._replace([])
        super().say(line, stream)

    def close(self) -> None:
        """Remove the live lines."""
        self._timer.cancel()
        self._replace([])

    def _changed(self, progress: NodeProgress) -> None:
        """The next frame shows it."""

    def _draw(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(_FRAME_SECONDS, self._draw)
        columns, rows = self._size()
        nodes = [node for node in self._nodes if not (node in self.latest and self.latest[node].done)]
        shown = nodes if len(nodes) < rows else nodes[: max(0, rows - 2)]
        width = max(map(len, shown), default=0)
        lines = [printable(f"{node:{width}}  {_summary(self.latest.get(node))}") for node in shown]
        lines += [f"and {len(nodes) - len(shown)} more nodes"] if len(shown) < len(nodes) else []
        self._replace([line if len(line) < columns else f"{line[: max(0, columns - 4)]}..." for line in lines])

    def _replace(self, lines: list[str]) -> None:
        if lines != self._drawn:
            # The cursor rests on the first line. From the last one it would not find back once a resize has wrapped them.
            up = f"\x1b[{len(lines)}A" if lines else ""
            # Erasing from the second column keeps tmux from saving a full screen to its history each time.
            self._stream.write("\r \x1b[J\r" + "".join(f"{line}\n" for line in lines) + up)
            self._stream.flush()
            self._drawn = lines

    def _size(self) -> tuple[int, int]:
        try:
            columns, rows = os.get_terminal_size(self._stream.fileno())
        except OSError:
            columns = rows = 0
        return columns or 80, rows or 24


def _summary(progress: NodeProgress | None) -> str:
    if progress is None:
        return "starting"
    reasons = Counter(progress.blocked.values())
    left = len(progress.blocked)
    # The end of the line may be cut off, and the short reasons are the harmless ones, such as "terminating".
    ordered = sorted(reasons, key=len, reverse=True)
    waits = "; ".join(f"{why} ({reasons[why]})" if len(reasons) > 1 else why for why in ordered)
    parts = (
        "FAILED" if progress.failed else "",
        progress.problem,
        f"{left} pod{'s' * (left > 1)} left: {waits}" if left else "",
        f"waits for volumes to detach: {', '.join(progress.volumes)}" if progress.volumes else "",
    )
    return "; ".join(filter(None, parts)) or "no pod left"
