"""The `drain` command, a thin layer over `eviction.drain`.

1. Find the nodes by their labels (`_selected`), or check that all named nodes exist (`_all_exist`).
2. Drain them, and show the progress (`_drain`).
3. Print the result and how to undo the command's own cordons, even after Ctrl-C or SIGTERM (`_finish`).
"""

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
from typing import Final

from attrs import evolve

from eviction._drains.decide.options import node_names
from eviction._drains.decide.volume_wait import OMITTED
from eviction._drains.drain import drain
from eviction._drains.dry_run import UNREACHABLE
from eviction._drains.objects import NODES, Node
from eviction._drains.progress import NO_SUCH_NODE, BlockReason, DrainError, NodeProgress, timed_out
from eviction._drains.send.requests import REQUESTS_AT_ONCE, Client, list_objects, read_node, run_all
from informer._cli.drain_display import Lines, LiveLines, total, with_flags
from informer._cli.errors import CommandError, explain, one_line
from informer._cli.render import count
from informer._cli.target import cluster_name
from informer._client.connection import open_sender
from informer._core.errors import ApiError, is_gone

_TERMINATED: Final = 128 + signal.SIGTERM
_LAST_LOOK_SECONDS: Final = 3.0


async def run(options: argparse.Namespace) -> int:
    """Run the command, and return its exit code."""
    with _cancelled_by_sigterm() as terminated:
        try:
            return await _run(options)
        except asyncio.CancelledError:
            if terminated:
                return _TERMINATED
            raise


async def _run(options: argparse.Namespace) -> int:
    try:
        nodes = node_names(options.nodes)
    except ValueError as error:
        raise CommandError(one_line(error)) from None
    async with open_sender(options.kubeconfig, options.context) as api:
        client = Client(api, request_seconds=options.request_timeout or None)
        cluster = cluster_name(api)
        if options.selector is not None:
            nodes = await _selected(client, options.selector, cluster)
        _announce(nodes, cluster, options)
        display = _display(options, nodes)
        our_cordons: set[str] = set()
        try:
            with _warnings_on(display, enabled=not options.verbose):
                await _drain(client, nodes, options, display, our_cordons)
        except asyncio.CancelledError:
            await _finish(client, nodes, options, display, our_cordons, interrupted=True)
            raise
        return await _finish(client, nodes, options, display, our_cordons, interrupted=False)


def _announce(nodes: list[str], cluster: str, options: argparse.Namespace) -> None:
    """Name the cluster before anything changes, so that the user can still interrupt a drain of the wrong one."""
    if nodes:
        action = "dry run on" if options.dry_run else "draining"
        print(f"{action} {count(len(nodes), 'node')} of {cluster}", file=sys.stderr)
    else:
        print(f"no node of {cluster} has these labels; nothing is drained", file=sys.stderr)
    if options.namespace:
        print("warning: -n changes nothing; a drain takes the pods of all namespaces", file=sys.stderr)


async def _drain(
    client: Client, nodes: list[str], options: argparse.Namespace, display: Lines, our_cordons: set[str]
) -> None:
    """Call `eviction.drain` with the command's options. The results are left in `display`."""
    clock = asyncio.get_running_loop().time
    ends_at = clock() + options.timeout if options.timeout else None
    # kubectl's --dry-run=server retries rejected evictions until its timeout and then fails, as `strict` does.
    # Such a dry run must not get the other effects of `strict`, which the real drain would not have.
    is_strict_for_retries = options.dry_run == "server" and ends_at is not None and not options.strict

    def on_progress(state: NodeProgress) -> None:
        # kubectl's --dry-run=client does not check PDBs, so existing scripts do not expect a PDB to make it fail.
        ignores_budgets = options.dry_run == "client" and not options.strict
        if ignores_budgets and state.timed_out:
            state = evolve(state, failed=False, timed_out=False)
        accepts_unconfirmed = is_strict_for_retries and options.skip_wait_for_delete_timeout > 0
        if accepts_unconfirmed and state.problem.startswith(UNREACHABLE):
            is_blocked = any(reason is not BlockReason.TERMINATING for reason in state.reasons.values())
            state = evolve(state, failed=is_blocked, problem="")
        display.update(state)

    # With a single name, the drain's own check is enough: it cannot cordon one node before it finds another one
    # missing.
    has_several_names = options.selector is None and len(nodes) > 1
    try:
        if has_several_names and not await _all_exist(client, nodes, display, ends_at):
            return
        with suppress(DrainError):  # `_finish` reports the failure from the states in the display
            await drain(
                client.api.as_argument(),
                nodes,
                timeout=None if ends_at is None else max(ends_at - clock(), 1e-3),  # 0 would mean no limit
                force=options.force,
                delete_emptydir_data=options.delete_emptydir_data,
                ignore_daemonsets=options.ignore_daemonsets,
                pod_selector=options.pod_selector,
                grace_period=None if options.grace_period < 0 else options.grace_period,
                last=options.last,
                wait_for_volumes=options.wait_for_volumes and not is_strict_for_retries,
                volume_timeout=OMITTED if options.volume_timeout is None else options.volume_timeout,
                dry_run=bool(options.dry_run),
                on_progress=on_progress,
                on_cordon=our_cordons.add,
                strict=options.strict or is_strict_for_retries,
                parallel=options.parallel,
                critical_last=options.critical_last,
                keep_one_ready=options.keep_one_ready,
                disable_eviction=options.disable_eviction,
                skip_wait_for_delete_timeout=max(options.skip_wait_for_delete_timeout, 0),
                request_timeout=options.request_timeout,
            )
    finally:
        display.close()


async def _all_exist(client: Client, nodes: list[str], display: Lines, ends_at: float | None) -> bool:
    """Return whether the drain may begin, and mark each node that does not exist as failed in the display.

    As in kubectl, a wrong name must be found before any node is cordoned. It can be a mistyped flag value: in
    `--force false`, the word `false` is a node name, and `--force` is switched on.
    """
    try:
        async with asyncio.timeout_at(ends_at):
            found = await _read_nodes(client, nodes, {})
    except TimeoutError:
        failed = [timed_out(NodeProgress(name, problem="not begun")) for name in nodes]
    else:  # errors other than NotFound are left to the drain, which retries them
        failed = [NodeProgress(name, failed=True, problem=NO_SUCH_NODE) for name in found if found[name] is None]
    for progress in failed:
        display.update(progress)
    return not failed


async def _read_nodes(client: Client, names: Sequence[str], found: dict[str, Node | None]) -> dict[str, Node | None]:
    """Read nodes into `found`, and return it. A missing node is stored as None, and a failed read stores nothing.

    The caller passes the dict in, so that it keeps the partial results if it cancels this call.
    """
    slots = asyncio.Semaphore(REQUESTS_AT_ONCE)

    async def read_one(name: str) -> None:
        try:
            async with slots:
                found[name], _ = await read_node(client, name)
        except ApiError as error:
            if is_gone(error, name):
                found[name] = None

    await run_all(map(read_one, names))
    return found


async def _selected(client: Client, selector: str, cluster: str) -> list[str]:
    """Return the names of the nodes that match a label selector."""
    try:
        return [node.name async for node in list_objects(client, NODES, label_selector=selector)]
    except ApiError as error:
        if error.status == 403:
            raise CommandError(f"{one_line(error)}; ask for the right to list nodes, or name them") from None
        raise CommandError(explain(error, cluster)) from None


def _display(options: argparse.Namespace, nodes: list[str]) -> Lines:
    if options.output == "json":
        return Lines(sys.stderr, nodes)  # stdout is reserved for the JSON document
    if options.verbose or options.dry_run:
        return Lines(sys.stdout, nodes)  # log lines would corrupt a live display, and a dry run has no progress to show
    is_terminal = sys.stdout.isatty() and os.environ.get("TERM") != "dumb"
    return LiveLines(sys.stdout, nodes) if is_terminal else Lines(sys.stdout, nodes)


async def _finish(
    client: Client,
    nodes: list[str],
    options: argparse.Namespace,
    display: Lines,
    our_cordons: set[str],
    *,
    interrupted: bool,
) -> int:
    """Print which nodes were not drained and which remain cordoned, and return the exit code."""
    states = display.states
    done = all(state.done for state in states)
    if options.output == "json":
        print(json.dumps({"drained": done and bool(nodes), "nodes": [*map(_document, states)]}, indent=2), flush=True)
    if options.dry_run:
        for state in states:
            if state.failed and not state.dry_run:  # it failed before the dry run, so the display has not shown it
                display.say(f"error: {state}", sys.stderr)
    else:
        for state in states:
            if not state.done:
                display.say(f"{'interrupted' if interrupted else 'error'}: {state}", sys.stderr)
        if len(nodes) > 1:
            display.say(total(states), sys.stderr)
        if not done:
            for line in await _what_stays_cordoned(client, nodes, our_cordons, options):
                display.say(line, sys.stderr)
    return int(any(state.failed for state in states))


async def _what_stays_cordoned(
    client: Client, nodes: Sequence[str], our_cordons: set[str], options: argparse.Namespace
) -> list[str]:
    """Return the lines that say which nodes stay cordoned, and how to undo the cordons that this drain has set.

    The nodes are read again, because a cordon request may have been in flight when the drain ended.
    """
    found: dict[str, Node | None] = {}
    with suppress(TimeoutError):
        async with asyncio.timeout(_LAST_LOOK_SECONDS):
            await _read_nodes(client, nodes, found)
    unknown = set(nodes) - found.keys()
    cordoned = {name for name, node in found.items() if node is not None and node.spec.unschedulable}
    if not cordoned and not unknown:
        return ["no node is cordoned"]

    lines = []
    # Someone else's cordon may be there for a reason, such as a failing disk, so the command must not lift it.
    foreign = [name for name in nodes if name in cordoned and name not in our_cordons]
    if foreign:
        lines.append(
            f"{count(len(foreign), 'node')} had already been cordoned, not by this drain: {', '.join(foreign)}"
        )
    ours = [name for name in nodes if name in our_cordons and (name in cordoned or name in unknown)]
    if not ours:
        return lines or ["no node is cordoned by this drain"]
    verb = "stay" if len(ours) > 1 else "stays"
    if unknown & our_cordons:
        verb = "may be"
    cluster = [f"--{flag}={getattr(options, flag)}" for flag in ("kubeconfig", "context") if getattr(options, flag)]
    command = shlex.join(["kubectl", "uncordon", *cluster, *ours])
    scope = "in addition, " if foreign else ""
    return [*lines, f"{scope}{count(len(ours), 'node')} {verb} cordoned. To undo that, run: {command}"]


def _document(state: NodeProgress) -> dict[str, object]:
    """Return a node's entry in the output of `-o json`."""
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
        "skipped": state.skipped,
        "volumes": state.volumes,
    }


@contextmanager
def _warnings_on(display: Lines, *, enabled: bool) -> Iterator[None]:
    """Print the drain's logged warnings, such as a missing RBAC permission, through the display."""

    class Handler(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            display.say(f"warning: {record.getMessage()}", sys.stderr)

    logger = logging.getLogger("eviction.drain")
    handler = Handler(logging.WARNING)
    if enabled:
        logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)


@contextmanager
def _cancelled_by_sigterm() -> Iterator[list[int]]:
    """Make SIGTERM cancel the current task as Ctrl-C does, and yield a list that collects the received signals.

    The `timeout` utility and CI systems stop a command with SIGTERM, and the user still needs to learn which nodes
    are cordoned.
    """
    loop = asyncio.get_running_loop()
    task = asyncio.current_task()
    assert task is not None
    received: list[int] = []

    def on_signal(number: int, _frame: object) -> None:
        received.append(number)
        loop.call_soon_threadsafe(task.cancel)

    if threading.current_thread() is not threading.main_thread():
        yield received  # Python allows signal handlers only in the main thread
        return
    before = signal.signal(signal.SIGTERM, on_signal)
    try:
        yield received
    finally:
        signal.signal(signal.SIGTERM, before)
