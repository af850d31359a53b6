"""`drain`: a thin layer over `eviction.drain`."""

from __future__ import annotations

import argparse
import asyncio
import json
import logging
import os
import shlex
import signal
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final

from eviction.drains.decide.rules import node_names
from eviction.drains.drain import drain
from eviction.drains.objects import NODES, Node
from eviction.drains.progress import NO_SUCH_NODE, DrainError, NodeProgress, timed_out
from eviction.drains.send.requests import REQUESTS_AT_ONCE, Client, is_missing, list_objects, read_node, run_all
from informer.cli.drain_display import Lines, LiveLines, with_flags
from informer.cli.errors import CommandError, explain, one_line
from informer.client.connection import connect
from informer.core.errors import ApiError

_TERMINATED: Final = 128 + signal.SIGTERM
_LAST_LOOK_SECONDS: Final = 3.0


async def run(options: argparse.Namespace) -> int:
    """Drain the nodes; returns the exit code."""
    try:
        nodes = node_names(options.nodes)
    except ValueError as error:
        raise CommandError(one_line(error)) from None
    async with connect(options.kubeconfig, options.context) as api:
        user = f"context {api.context}" if api.context else "the account of this pod"
        cluster = one_line(f"{api.configuration.host} ({user})")
        if options.selector is not None:
            nodes = await _selected(api, options.selector, cluster)
        what = "dry run on" if options.dry_run else "draining"
        count = f"{len(nodes)} node{'s' * (len(nodes) != 1)}"
        note = f"{what} {count} of {cluster}" if nodes else f"no node of {cluster} has these labels; nothing is drained"
        print(note, file=sys.stderr, flush=True)
        display = _display(options, nodes)
        try:
            with _warnings_on(display, enabled=not options.verbose), _cancelled_by_sigterm() as terminated:
                await _drain(api, nodes, options, display)
        except asyncio.CancelledError:
            await _finish(api, nodes, options, display, interrupted=True)
            if terminated:
                return _TERMINATED
            raise
        return await _finish(api, nodes, options, display, interrupted=False)


async def _drain(api: Any, nodes: list[str], options: argparse.Namespace, display: Lines) -> None:
    clock = asyncio.get_running_loop().time
    ends_at = clock() + options.timeout if options.timeout else None
    try:
        if options.selector is None and len(nodes) > 1 and not await _all_exist(api, nodes, display, ends_at):
            return
        with suppress(DrainError):  # the display has the last state of each node
            await drain(
                api,
                nodes,
                timeout=None if ends_at is None else max(ends_at - clock(), 1e-3),  # 0 would be no limit
                force=options.force,
                delete_emptydir_data=options.delete_emptydir_data,
                ignore_daemonsets=options.ignore_daemonsets,
                pod_selector=options.pod_selector,
                grace_period=None if options.grace_period < 0 else options.grace_period,
                last=options.last,
                wait_for_volumes=options.wait_for_volumes,
                volume_timeout=options.volume_timeout,
                dry_run=options.dry_run,
                on_progress=display.update,
            )
    finally:
        display.close()


async def _all_exist(api: Any, nodes: list[str], display: Lines, ends_at: float | None) -> bool:
    """Report wrong names before anything changes, as kubectl does. In `--force false`, the second word is such a name."""
    try:
        async with asyncio.timeout_at(ends_at):
            found = await _read_nodes(api, nodes, {})
    except TimeoutError:
        failed = [timed_out(NodeProgress(name, problem="not begun")) for name in nodes]
    else:  # other errors are left to the drain, which tries again
        failed = [NodeProgress(name, failed=True, problem=NO_SUCH_NODE) for name in found if found[name] is None]
    for progress in failed:
        display.update(progress)
    return not failed


async def _read_nodes(api: Any, names: Sequence[str], found: dict[str, Node | None]) -> dict[str, Node | None]:
    """Add each node to `found` as its answer comes: None if it does not exist, and nothing after another error."""
    slots = asyncio.Semaphore(REQUESTS_AT_ONCE)

    async def look(name: str) -> None:
        try:
            async with slots:
                found[name], _ = await read_node(Client(api), name)
        except ApiError as error:
            if is_missing(name, error):
                found[name] = None

    await run_all(map(look, names))
    return found


async def _selected(api: Any, selector: str, cluster: str) -> list[str]:
    try:
        return [node.name async for node in list_objects(Client(api), NODES, label_selector=selector)]
    except ApiError as error:
        if error.status == 403:
            raise CommandError(f"{one_line(error)}; ask for the right to list nodes, or name them") from None
        raise CommandError(explain(error, cluster)) from None


def _display(options: argparse.Namespace, nodes: list[str]) -> Lines:
    if options.output == "json":
        return Lines(sys.stderr)
    live = sys.stdout.isatty() and os.environ.get("TERM") != "dumb" and not (options.verbose or options.dry_run)
    return LiveLines(sys.stdout, nodes) if live else Lines(sys.stdout)


async def _finish(api: Any, nodes: list[str], options: argparse.Namespace, display: Lines, *, interrupted: bool) -> int:
    """Say what is not drained and what stays cordoned; returns the exit code."""
    states = [display.latest.get(node, NodeProgress(node, problem="not begun")) for node in nodes]
    done = all(state.done for state in states)
    if not (done or options.dry_run):
        for state in states:
            if not state.done:
                display.say(f"{'interrupted' if interrupted else 'error'}: {state}", sys.stderr)
        display.say(await _what_stays_cordoned(api, nodes, options), sys.stderr)
    if options.output == "json":
        print(json.dumps({"drained": done and bool(nodes), "nodes": [*map(_document, states)]}, indent=2))
    return int(any(state.failed for state in states))


async def _what_stays_cordoned(api: Any, nodes: Sequence[str], options: argparse.Namespace) -> str:
    """Ask the server, since a cordon may have been under way."""
    found: dict[str, Node | None] = {}
    with suppress(TimeoutError):
        async with asyncio.timeout(_LAST_LOOK_SECONDS):
            await _read_nodes(api, nodes, found)
    cordoned = dict.fromkeys(nodes) | {name: bool(node and node.spec.unschedulable) for name, node in found.items()}
    if not (names := [name for name in nodes if cordoned[name] is not False]):
        return "no node is cordoned"
    cluster = [f"--{flag}={value}" for flag in ("kubeconfig", "context") if (value := getattr(options, flag))]
    count = f"{len(names)} node{'s' * (len(names) > 1)}"
    verb = "may be" if None in cordoned.values() else "stay" if len(names) > 1 else "stays"
    return f"{count} {verb} cordoned. To undo that, run: {shlex.join(['kubectl', 'uncordon', *cluster, *names])}"


def _document(state: NodeProgress) -> dict[str, object]:
    return {
        "name": state.node,
        "drained": state.done,
        "failed": state.failed,
        "timedOut": state.timed_out,
        "dryRun": state.dry_run,
        "problem": state.problem,
        "blocked": {pod: with_flags(why) for pod, why in state.blocked.items()},
        "evicted": state.evicted,
        "left": state.left,
        "unconfirmed": state.unconfirmed,
        "volumes": state.volumes,
    }


@contextmanager
def _warnings_on(display: Lines, *, enabled: bool) -> Iterator[None]:
    """Show the warnings of a drain, such as about a missing right."""

    class Handler(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            display.say(f"warning: {record.getMessage()}", sys.stderr)

    logger, handler = logging.getLogger("eviction.drain"), Handler(logging.WARNING)
    if enabled:
        logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)


@contextmanager
def _cancelled_by_sigterm() -> Iterator[list[int]]:
    """Let SIGTERM, as from `timeout` or a CI job, end the drain as Ctrl-C does. Yields the signals that have come."""
    loop, task, came = asyncio.get_running_loop(), asyncio.current_task(), list[int]()
    assert task is not None

    def on_signal(number: int, _frame: object) -> None:
        came.append(number)
        loop.call_soon_threadsafe(task.cancel)

    if threading.current_thread() is not threading.main_thread():
        yield came
        return
    before = signal.signal(signal.SIGTERM, on_signal)
    try:
        yield came
    finally:
        signal.signal(signal.SIGTERM, before)
