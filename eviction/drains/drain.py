"""`drain`, `cordon` and `uncordon`: kubectl's commands of those names, for scripts."""

from __future__ import annotations

import asyncio
import inspect
import itertools
import logging
import math
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import Any, Final

from attrs import define, evolve, field

from eviction.decide.deadline import Deadline
from eviction.decide.requeue import Requeue
from eviction.decide.throttle import EvictionThrottle
from eviction.drains.decide.node_state import NodeState
from eviction.drains.decide.rules import Rules, limit_seconds, node_names, require_flags
from eviction.drains.drainer import BYPASSED, Drainer
from eviction.drains.dry_run import KUBECTL_RETRY_SECONDS, DryRun
from eviction.drains.progress import NO_SUCH_NODE, DrainError, DrainResult, NodeProgress, timed_out
from eviction.drains.send import requests
from eviction.drains.send.requests import REQUESTS_AT_ONCE, Client, run_all
from eviction.metrics import EvictionMetrics
from eviction.send.evict import CallsApi
from informer.client.http.api_client import find_api_client
from informer.core.errors import ApiError, is_gone
from informer.core.functions import is_asynchronous
from informer.core.timers import EARLY
from informer.informers.factory import InformerFactory

_log = logging.getLogger("eviction.drain")

_REMIND_SECONDS: Final = 60.0
_LAST_LOOKS: Final = 3
_CORDON_SECONDS: Final = 15.0
"""How long all nodes wait for one whose cordon fails although the server answers."""


async def cordon(api_client: CallsApi, node: str, /) -> None:
    """Keep new pods off a node. Safe to repeat.

    Raises:
        ApiError: The server refused or did not answer; 404 if there is no such node.
    """
    await requests.set_cordoned(Client(find_api_client(api_client)), node, cordoned=True)


async def uncordon(api_client: CallsApi, node: str, /) -> None:
    """Let new pods onto a node again. Safe to repeat.

    Raises:
        ApiError: As `cordon`.
    """
    await requests.set_cordoned(Client(find_api_client(api_client)), node, cordoned=False)


async def drain(
    api_client: CallsApi,
    nodes: str | Iterable[str],
    /,
    *,
    timeout: float | timedelta | None = None,  # noqa: ASYNC109 - the error says what was in the way
    parallel: int | None = None,
    force: bool = False,
    delete_emptydir_data: bool = False,
    pod_selector: str = "",
    grace_period: int | None = None,
    last: str = "",
    critical_last: bool = True,
    keep_one_ready: bool = True,
    ignore_daemonsets: bool = True,
    wait_for_volumes: bool = True,
    volume_timeout: float | timedelta | None = 120.0,
    strict: bool = False,
    disable_eviction: bool = False,
    skip_wait_for_delete_timeout: float | timedelta | None = None,
    request_timeout: float | timedelta | None = None,
    retry_interval: float | timedelta | None = None,
    dry_run: bool = False,
    on_progress: Callable[[NodeProgress], object] | None = None,
    on_cordon: Callable[[str], object] | None = None,
    throttle: EvictionThrottle | None = None,
    metrics: EvictionMetrics | None = None,
) -> DrainResult:
    """Cordon nodes, evict their pods, and wait until those are gone and their volumes detached.

    Pods of DaemonSets and static pods stay. What else a drained node may still have is in its report; `strict` forbids it.

    Args:
        api_client: An ApiClient, such as that of `informer.connect()`.
        nodes: One name or several. All are cordoned first, then drained side by side. At a budget they take turns in this order.
        timeout: Seconds for the whole call. None or 0 for no limit, as in kubectl.
        parallel: Nodes at a time. None or 0 for all.
        force: Also evict pods without a controller. Nothing creates them again.
        delete_emptydir_data: Also evict pods with an emptyDir volume. Its data is lost.
        pod_selector: Evict only pods with these labels, as in `kubectl -l`.
        grace_period: Seconds for each pod to end, by default its own. 0 counts as 1, since it would delete by force.
        last: See `Drainer`.
        critical_last: See `Drainer`.
        keep_one_ready: See `Drainer`.
        ignore_daemonsets: See `Drainer`.
        wait_for_volumes: See `Drainer`.
        volume_timeout: See `Drainer`. If `timeout` ends this wait, the node is drained as well, unless `strict`.
        strict: See `Drainer`. In a dry run, refused pods are asked again until `timeout`, and then fail their node.
        disable_eviction: See `Drainer`.
        skip_wait_for_delete_timeout: See `Drainer`.
        request_timeout: See `Drainer`.
        retry_interval: See `Drainer`. Without `throttle` and `metrics` it is 5 s, as in kubectl.
        dry_run: Change nothing, and return what would be evicted and what is in the way. Raises no `DrainError`. A node is
            `failed` if a drain would need a person, also for a budget that cannot open by itself or may not be read.
        on_progress: Called, or awaited, when a node's state changes; what it raises ends the drain. By default the state is
            logged at INFO, and again every minute.
        on_cordon: A plain function that is called once with the name of each node that this call cordons, just before the
            request is sent. It is not called for a node that was already cordoned, or in a dry run.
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
        "critical_last": critical_last,
        "keep_one_ready": keep_one_ready,
        "ignore_daemonsets": ignore_daemonsets,
        "strict": strict,
        "disable_eviction": disable_eviction,
        "skip_wait_for_delete_timeout": skip_wait_for_delete_timeout,
    }
    rules = Rules.of(**options)
    require_flags(dry_run=dry_run, wait_for_volumes=wait_for_volumes)
    if retry_interval is None and throttle is None and metrics is None:
        retry_interval = KUBECTL_RETRY_SECONDS
    limits = {"volume_timeout": volume_timeout, "request_timeout": request_timeout, "retry_interval": retry_interval}
    options |= {name: limit_seconds(limit, name) for name, limit in limits.items()}
    options |= {"wait_for_volumes": wait_for_volumes, "throttle": throttle, "metrics": metrics}
    if not (parallel is None or (type(parallel) is int and parallel >= 0)):
        raise ValueError(f"parallel is a number of nodes, or None for all, not {parallel!r}")
    if not (on_progress is None or callable(on_progress)):
        raise TypeError(f"on_progress is a function that takes a NodeProgress, not {on_progress!r}")
    if not (on_cordon is None or (callable(on_cordon) and not is_asynchronous(on_cordon))):
        raise TypeError(f"on_cordon is a plain function that takes a node's name, not {on_cordon!r}")
    clock = asyncio.get_running_loop().time
    deadline = Deadline(limit_seconds(timeout, "timeout"), clock(), clock)
    run = _Run(Client(api, None, options["request_timeout"]), rules, deadline, on_progress, on_cordon)
    await (run.dry_run(names) if dry_run else run.drain(names, parallel or len(names), options))
    result = DrainResult({name: run.latest[name] for name in names})
    if not (result.done or dry_run):
        raise DrainError(result)
    return result


@define
class _Run:
    """One call of `drain`."""

    client: Client
    rules: Rules
    deadline: Deadline
    on_progress: Callable[[NodeProgress], object] | None
    on_cordon: Callable[[str], object] | None
    latest: dict[str, NodeProgress] = field(factory=dict)
    cordoned: set[str] = field(factory=set)
    _announced: set[str] = field(factory=set)
    _woken: defaultdict[str, asyncio.Event] = field(factory=lambda: defaultdict(asyncio.Event))
    _logged_at: dict[str, float] = field(factory=dict)
    _slots: asyncio.Semaphore = field(factory=lambda: asyncio.Semaphore(REQUESTS_AT_ONCE))

    async def dry_run(self, names: list[str]) -> None:
        """Report what a drain of each node would do."""
        if self.rules.disable_eviction:
            _log.warning(BYPASSED)
        dry_run = DryRun(self.client, self.rules, self.deadline, self._attempt)

        async def one(name: str) -> None:
            await self._report(await dry_run.report(name))

        await run_all(map(one, names))

    async def drain(self, names: list[str], parallel: int, options: dict[str, Any]) -> None:
        """Cordon all nodes, and drain them. A pod may land on one that is done early, so those are looked at again."""
        async with InformerFactory(self.client.api) as factory:
            drainer = Drainer(factory, wake=lambda name: self._woken[name].set(), nodes=names, **options)
            drainer._before_cordon = self._announce_cordon  # noqa: SLF001 - not for users
            await run_all(map(self._cordon, names))
            drainer._existed |= self.cordoned  # noqa: SLF001 - not for users
            todo, turns = [name for name in names if name in self.cordoned], asyncio.Semaphore(parallel)
            try:
                for looks_left in range(_LAST_LOOKS, -1, -1):
                    ended: list[str] = []
                    await run_all(self._drain_in_turn(drainer, name, turns, ended) for name in todo)
                    if not (looks_left and ended):
                        break
                    done = [name for name in names if self.latest[name].done and name != ended[-1]]
                    changed = await run_all(map(self._has_changed, done))
                    todo = list(itertools.compress(done, changed))
            finally:
                for name in names:
                    drainer.forget(name)

    async def _drain_in_turn(self, drainer: Drainer, name: str, turns: asyncio.Semaphore, ended: list[str]) -> None:
        before = self.latest.get(name, NodeProgress(name))
        progress = NodeProgress(name, evicted=before.evicted)
        if turns.locked():
            await self._report(progress := evolve(progress, problem="cordoned, waits for its turn"))
        async with turns:
            await self._drain_node(drainer, progress)
        if not self.latest[name].done:
            drainer.forget(name)  # its turns go to the others
        ended.append(name)

    async def _drain_node(self, drainer: Drainer, progress: NodeProgress) -> None:
        """Run steps until the node is done or has failed."""
        name, earlier, woken = progress.node, progress.evicted, self._woken[progress.node]

        def with_earlier(report: NodeProgress) -> NodeProgress:
            return evolve(report, evicted=(*(key for key in earlier if key not in report.evicted), *report.evicted))

        while not self.deadline.expired:
            woken.clear()
            try:
                progress = with_earlier(await drainer.step(name, deadline=self.deadline))
            except asyncio.CancelledError:
                if unreported := drainer._interrupted(name):  # noqa: SLF001 - not for users
                    await self._report(with_earlier(unreported))
                raise
            await self._report(progress)
            if progress.done or progress.failed:
                return
            with suppress(TimeoutError):
                async with asyncio.timeout(min(progress.requeue.delay or 0, self._remind_in(name))):
                    await woken.wait()
        await self._report(timed_out(progress, strict=self.rules.strict))

    async def _has_changed(self, name: str) -> bool:
        """Return whether a node that is done has a pod now that its report does not name."""
        state, known = NodeState(name, self.rules), self.latest[name]

        async def read() -> None:
            node, server_time = await requests.read_node(self.client, name)
            if node.spec.unschedulable:  # else the caller has put it back to use, and it must not be cordoned again
                state.on_list(node, await requests.list_pods(self.client, name), 0, server_ahead=server_time)

        await self._attempt(read)
        found = {pod.ref.key for pod in state.pending() + state.leaving(0)} | state.unreadable.keys()
        return not found <= {*known.left, *known.unconfirmed, *known.skipped}

    async def _cordon(self, name: str) -> None:
        """Add a node to `cordoned`, or report it as failed."""
        failures, give_up_at, clock = requests.Failures(), math.inf, asyncio.get_running_loop().time
        while error := await self._attempt(partial(self._cordon_once, name)):
            failures.add(error)
            # An outage is waited for until the deadline, if there is one.
            outage = self.deadline.remaining() is not None and not await self._server_answers()
            give_up_at = math.inf if outage else min(give_up_at, clock() + _CORDON_SECONDS)
            missing = is_gone(error, name)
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
        node, _ = await requests.read_node(self.client, name)
        if not node.spec.unschedulable:
            self._announce_cordon(name)
            await requests.set_cordoned(self.client, name, cordoned=True)

    def _announce_cordon(self, name: str) -> None:
        if self.on_cordon is not None and name not in self._announced:
            self._announced.add(name)
            self.on_cordon(name)

    async def _server_answers(self) -> bool:
        return bool(self.cordoned) and await self._attempt(partial(self._cordon_once, min(self.cordoned))) is None

    async def _attempt(self, request: Callable[[], Awaitable[None]]) -> ApiError | None:
        """Run a request before the deadline, and return its error."""
        try:
            async with asyncio.timeout(self.deadline.remaining()), self._slots:
                await request()
        except TimeoutError:
            return ApiError("no answer before the drain's timeout")
        except ApiError as error:
            return error
        return None

    async def _report(self, progress: NodeProgress) -> None:
        name = progress.node
        before, self.latest[name] = self.latest.get(name), progress
        if self.on_progress is None:
            if before is None or before.message != progress.message or self._remind_in(name) < EARLY:
                self._logged_at[name] = asyncio.get_running_loop().time()
                _log.info("%s", progress.message)
        elif before != progress and inspect.isawaitable(returned := self.on_progress(progress)):
            await returned

    def _remind_in(self, name: str) -> float:
        now = asyncio.get_running_loop().time()
        return self._logged_at.get(name, now) + _REMIND_SECONDS - now
