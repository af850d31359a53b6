"""`drain`, `cordon` and `uncordon`: kubectl's commands of those names, for scripts."""

from __future__ import annotations

import asyncio
import inspect
import logging
import math
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from datetime import timedelta
from typing import Any, Final, TypeVar

from attrs import define, evolve, field

from eviction._seconds import at_least
from eviction.deadline import Deadline
from eviction.drains import cluster
from eviction.drains.cluster import REQUESTS_AT_ONCE, Client, run_all
from eviction.drains.drainer import Drainer, node_names, volume_seconds
from eviction.drains.node_state import NodeState, PodState, Rules, require_flags
from eviction.drains.progress import NO_SUCH_NODE, DrainError, DrainResult, NodeProgress, timed_out
from eviction.evict import CallsApi, evict
from eviction.metrics import EvictionMetrics
from eviction.requeue import Requeue
from eviction.throttle import EvictionThrottle
from informer.client.http.api_client import find_api_client
from informer.core.errors import ApiError
from informer.informers.factory import InformerFactory

_log = logging.getLogger("eviction.drain")

T = TypeVar("T")

_REMIND_SECONDS: Final = 60.0
_CORDON_SECONDS: Final = 15.0
"""How long all nodes wait for one whose cordon fails although the server answers."""


async def cordon(api_client: CallsApi, node: str, /) -> None:
    """Keep new pods off a node. Safe to repeat.

    Raises:
        ApiError: The server refused or did not answer; 404 if there is no such node.
    """
    await cluster.set_cordoned(Client(find_api_client(api_client)), node, cordoned=True)


async def uncordon(api_client: CallsApi, node: str, /) -> None:
    """Let new pods onto a node again. Safe to repeat.

    Raises:
        ApiError: As `cordon`.
    """
    await cluster.set_cordoned(Client(find_api_client(api_client)), node, cordoned=False)


async def drain(
    api_client: CallsApi,
    nodes: str | Iterable[str],
    /,
    *,
    timeout: float | timedelta | None = None,  # noqa: ASYNC109 - the error says what was in the way
    force: bool = False,
    delete_emptydir_data: bool = False,
    pod_selector: str = "",
    grace_period: int | None = None,
    last: str = "",
    ignore_daemonsets: bool = True,
    wait_for_volumes: bool = True,
    volume_timeout: float | timedelta | None = 120.0,
    dry_run: bool = False,
    on_progress: Callable[[NodeProgress], object] | None = None,
    throttle: EvictionThrottle | None = None,
    metrics: EvictionMetrics | None = None,
) -> DrainResult:
    """Cordon nodes, evict their pods, and return once those are gone and their volumes detached.

    Pods of DaemonSets and static pods stay.

    Args:
        api_client: An ApiClient, such as that of `informer.connect()`.
        nodes: One name or several. All are cordoned first, then drained side by side. At a budget they take turns in this order.
        timeout: Seconds for the whole call. None or 0 for no limit, as in kubectl.
        force: Also evict pods without a controller. Nothing creates them again.
        delete_emptydir_data: Also evict pods with an emptyDir volume. Its data is lost.
        pod_selector: Evict only pods with these labels, as in `kubectl -l`.
        grace_period: Seconds for each pod to end, by default its own. 0 counts as 1, since it would delete by force.
        last: See `Drainer`.
        ignore_daemonsets: See `Drainer`.
        wait_for_volumes: See `Drainer`.
        volume_timeout: See `Drainer`. If `timeout` ends this wait, the node is drained as well.
        dry_run: Change nothing, and return what would be evicted and what is in the way. Raises no `DrainError`.
        on_progress: Called, or awaited, when a node's state changes; what it raises ends the drain. By default the state is
            logged at INFO, and again every minute.
        throttle: See `Drainer`.
        metrics: Where to count.

    Raises:
        DrainError: Time is up, or a node needs a person. The other nodes are drained first.
        TypeError: An argument is of the wrong kind. Nothing was sent.
        ValueError: A node's name, a timeout, a selector or the grace period is not valid. Nothing was sent.
    """
    api, names = find_api_client(api_client), node_names(nodes)
    options: dict[str, Any] = {
        "force": force,
        "delete_emptydir_data": delete_emptydir_data,
        "pod_selector": pod_selector,
        "grace_period": grace_period,
        "last": last,
        "ignore_daemonsets": ignore_daemonsets,
    }
    rules = Rules.of(**options)
    require_flags(dry_run=dry_run, wait_for_volumes=wait_for_volumes)
    volume_seconds(volume_timeout)
    options |= {"wait_for_volumes": wait_for_volumes, "volume_timeout": volume_timeout}
    if not (on_progress is None or callable(on_progress)):
        raise TypeError(f"on_progress is a function that takes a NodeProgress, not {on_progress!r}")
    clock = asyncio.get_running_loop().time
    seconds = None if timeout is None else at_least(0.0, timeout, "timeout") or None
    run = _Run(Client(api), Deadline(seconds, clock(), clock), on_progress)
    if dry_run:
        await run_all(run.dry_run(name, rules) for name in names)
    else:
        woken = {name: asyncio.Event() for name in names}
        async with InformerFactory(api) as factory:
            drainer = Drainer(
                factory, wake=lambda name: woken[name].set(), nodes=names, throttle=throttle, metrics=metrics, **options
            )
            await run_all(map(run.cordon, names))
            await run_all(run.drain_node(drainer, name, woken[name]) for name in names if name in run.cordoned)
    result = DrainResult({name: run.latest[name] for name in names})
    if not (result.done or dry_run):
        raise DrainError(result)
    return result


@define
class _Run:
    """One call of `drain`."""

    client: Client
    deadline: Deadline
    on_progress: Callable[[NodeProgress], object] | None
    latest: dict[str, NodeProgress] = field(factory=dict)
    cordoned: set[str] = field(factory=set)
    _logged_at: dict[str, float] = field(factory=dict)
    _slots: asyncio.Semaphore = field(factory=lambda: asyncio.Semaphore(REQUESTS_AT_ONCE))

    async def drain_node(self, drainer: Drainer, name: str, woken: asyncio.Event) -> None:
        """Run steps until the node is done or has failed."""
        progress = NodeProgress(name)
        try:
            while not self.deadline.expired:
                woken.clear()
                progress = await drainer.step(name, deadline=self.deadline)
                await self._report(progress)
                if progress.done or progress.failed:
                    return
                with suppress(TimeoutError):
                    async with asyncio.timeout(min(progress.requeue.delay or 0, self._remind_in(name))):
                        await woken.wait()
            await self._report(timed_out(progress))
        finally:
            drainer.forget(name)

    async def cordon(self, name: str) -> None:
        """Add a node to `cordoned`, or report it as failed."""
        failures, give_up_at, clock = cluster.Failures(), math.inf, asyncio.get_running_loop().time
        while error := await self._attempt(self._cordon_once, name):
            failures.add(error)
            # An outage is waited for until the deadline, if there is one.
            outage = self.deadline.remaining() is not None and not await self._server_answers()
            give_up_at = math.inf if outage else min(give_up_at, clock() + _CORDON_SECONDS)
            missing = cluster.is_missing(name, error)
            failed = missing or failures.needs_human or clock() >= give_up_at
            progress = NodeProgress(name, failed=failed, problem=NO_SUCH_NODE if missing else f"not cordoned: {error}")
            await self._report(progress)
            if failed:
                return
            await asyncio.sleep(self.deadline.clamp(Requeue.after(failures.retry_in)).delay or 0)
            if self.deadline.expired:
                await self._report(timed_out(progress))
                return
        self.cordoned.add(name)

    async def _cordon_once(self, name: str) -> None:
        node, _ = await cluster.read_node(self.client, name)
        if not node.spec.unschedulable:
            await cluster.set_cordoned(self.client, name, cordoned=True)

    async def _server_answers(self) -> bool:
        return bool(self.cordoned) and await self._attempt(self._cordon_once, min(self.cordoned)) is None

    async def dry_run(self, name: str, rules: Rules) -> None:
        """Report what the server answers to a dry run of the cordon and of each eviction."""
        state = NodeState(name, rules)

        async def read(name: str) -> None:
            node, server_time = await cluster.read_node(self.client, name)
            state.on_list(node, await cluster.list_pods(self.client, name), 0, server_ahead=server_time)
            if not node.spec.unschedulable:
                await cluster.set_cordoned(self.client, name, cordoned=True, dry_run=True)

        async def ask(pod: PodState) -> None:
            pod.refusal = (await evict(self.client.api, pod.ref, dry_run=True, grace_period=rules.grace_period)).refusal
            if pod.refusal is None:
                allowed.add(pod.ref.key)

        allowed: set[str] = set()
        errors = [await self._attempt(read, name)]
        errors += await run_all(self._attempt(ask, pod) for pod in state.pending() if not pod.objection)
        progress = state.progress(0)
        reasons = {**progress.blocked, **{pod.ref.key: pod.reason for pod in state.pending()}}
        error = next(filter(None, errors), None)
        await self._report(
            evolve(
                progress,
                failed=progress.failed or bool(state.unreadable) or error is not None,
                problem="" if error is None else NO_SUCH_NODE if cluster.is_missing(name, error) else str(error),
                blocked={key: why for key, why in reasons.items() if key not in allowed},
                evicted=tuple(sorted(allowed)),
                dry_run=True,
            )
        )

    async def _attempt(self, request: Callable[[T], Awaitable[None]], argument: T) -> ApiError | None:
        """Run a request before the deadline, and return its error."""
        try:
            async with asyncio.timeout(self.deadline.remaining()), self._slots:
                await request(argument)
        except TimeoutError:
            return ApiError("no answer before the drain's timeout")
        except ApiError as error:
            return error
        return None

    async def _report(self, progress: NodeProgress) -> None:
        name = progress.node
        before, self.latest[name] = self.latest.get(name), progress
        if self.on_progress is None:
            if before is None or before.message != progress.message or self._remind_in(name) < 0.001:
                self._logged_at[name] = asyncio.get_running_loop().time()
                _log.info("%s", progress.message)
        elif before != progress and inspect.isawaitable(returned := self.on_progress(progress)):
            await returned

    def _remind_in(self, name: str) -> float:
        now = asyncio.get_running_loop().time()
        return self._logged_at.get(name, now) + _REMIND_SECONDS - now
