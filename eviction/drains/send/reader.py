"""Read a node and its pods from the server, after the cordon, and decide when that has to be done again."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable
from typing import Final

from attrs import define, evolve, field

from eviction.decide.requeue import Requeue
from eviction.drains.decide.node_state import NodeState
from eviction.drains.objects import Node
from eviction.drains.progress import NO_SUCH_NODE, NodeProgress
from eviction.drains.send import requests
from eviction.drains.send.volumes import NodeVolumes
from informer.core.errors import ApiError, is_gone

_log = logging.getLogger("eviction.drain")

_SLOW_POLL_SECONDS: Final = 30.0
_CORDONS_PER_MINUTE: Final = 3


@define(eq=False)
class NodeReader:
    """Fills the state of one node. Only a read can call the node done; an informer may be behind.

    Attributes:
        state: Gets the node and its pods.
        volumes: None if they are not waited for.
        existed: The node was there when its drain began, so it may be deleted without failing that.
        stale: The next step has to read.
        failures: The reads that have failed since one succeeded.
        emptied_at: Since when the reads have found no pod that has to go; None if the last one found some.
        attached: The volumes that the node had then.
        volume_problem: Why they are not known for sure; empty if they are.
        detached: None of them is worth waiting for.
    """

    _client: requests.Client
    _before_cordon: Callable[[str], None]
    state: NodeState
    volumes: NodeVolumes | None = None
    existed: bool = False
    stale: bool = True
    failures: requests.Failures = field(factory=requests.Failures)
    emptied_at: float | None = None
    attached: tuple[str, ...] = ()
    volume_problem: str = ""
    detached: bool = False
    _read_at: float = -math.inf
    _watched: bool = False  # the informers were live when the last read began
    _cordoned_at: list[float] = field(factory=list)

    def due(self, *, watched: bool, nodes: int) -> float:
        """Return the time of the next read, given whether the informers are live and how many nodes are being drained."""
        state, now = self.state, _now()
        if self.failures.last:
            return self._read_at + self.failures.retry_in
        leaving = state.leaving(now)
        empty = not (leaving or state.pending() or state.unreadable)
        if self.stale or (empty and (self.emptied_at is None or self.detached)):
            return now
        since = min((pod.since for pod in leaving), default=self.emptied_at or now)
        if empty or not (self._watched and watched):
            # Poll: about ten nodes a second at most, and less often the longer a pod takes.
            due = self._read_at + min(max(1, nodes / 10, (self._read_at - since) / 10), _SLOW_POLL_SECONDS)
        elif leaving:
            # A watch can die in silence. An eviction that it has not shown after a few seconds is a sign of that.
            due = max(self._read_at, since) + (_SLOW_POLL_SECONDS if all(pod.ref.terminating for pod in leaving) else 5)
        else:
            due = self._read_at + _SLOW_POLL_SECONDS if state.unreadable else math.inf
        return min(due, max(map(state.waited_until, leaving), default=math.inf))

    async def read(self, *, watched: bool, may_cordon: bool) -> NodeProgress | None:
        """Cordon the node if need be, then list its pods. Returns the last report if there is no such node, or another of its name."""
        was_stale = self.stale
        self.stale, self.detached, self._watched = False, False, watched
        try:
            return await self._read(may_cordon=may_cordon)
        except ApiError as error:
            if is_gone(error, self.state.name) and not self.existed:
                return evolve(self.state.progress(_now()), failed=True, problem=NO_SUCH_NODE)
            self.failures.add(error)
            self.stale |= was_stale
            return None
        except asyncio.CancelledError:
            self.stale |= was_stale or self.emptied_at is None
            raise
        finally:
            self._read_at = _now()

    async def _read(self, *, may_cordon: bool) -> NodeProgress | None:
        state = self.state
        node, server_time = await self._read_node()
        if state.node is not None and node.metadata.uid not in (state.node.metadata.uid, ""):
            problem = "the node was replaced by a new one of the same name"
            return evolve(state.progress(_now()), failed=True, problem=problem, requeue=Requeue.after(1))
        if not node.spec.unschedulable:
            self.emptied_at = None
        if may_cordon and not node.spec.unschedulable:
            node, server_time = await self._cordon()
        server_ahead = server_time - _now()
        with state.listing():
            state.on_list(node, await requests.list_pods(self._client, state.name), _now(), server_ahead=server_ahead)
            progress = state.progress(_now())
        self.failures = requests.Failures()
        self.stale |= not node.spec.unschedulable
        if self.volumes is not None:
            self.volumes.on_node(node)
        if progress.blocked or state.pending() or not node.spec.unschedulable:
            self.emptied_at = None
        elif self.emptied_at is None:
            self.emptied_at = _now()
        return None

    async def _read_node(self) -> tuple[Node, float]:
        try:
            found = await requests.read_node(self._client, self.state.name)
        except ApiError as error:
            if not (self.existed and is_gone(error, self.state.name)):
                raise
            self.volumes, self.attached, self.volume_problem = None, (), ""  # they went with the machine
            return Node.deleted(self.state.name), -math.inf  # without the server's time, grace periods count from now
        self.existed = True
        return found

    async def read_volumes(self, seconds: float) -> None:
        """Find what is still attached, if the last read has found no pod that has to go."""
        node = self.state.node
        if node is None or self.emptied_at is None or self.failures.last:
            return
        self.detached = self.volumes is None or node.unreachable
        if self.volumes is None:
            return
        # What to report if the requests fail, or the deadline cuts them short.
        self.attached = self.attached or tuple(sorted(one.name for one in node.status.volumes_attached or ()))
        self.volume_problem = "volumes not checked: no answer"
        try:
            async with asyncio.timeout(seconds):
                found = await self.volumes.attached(node, self.state.staying_claims, self.state.going_claims)
        except ApiError as error:
            self.volume_problem = f"volumes not checked: {error}"
        except TimeoutError:
            pass
        else:
            self.attached, self.detached = found.names, self.detached or len(found.names) <= found.may_stay
            unsure = found.names and found.refusal
            self.volume_problem = f"cannot tell the volumes of the pods that stay: {found.refusal}" if unsure else ""
        finally:
            self._read_at = _now()

    async def _cordon(self) -> tuple[Node, float]:
        self._cordoned_at = [at for at in self._cordoned_at if at > _now() - 60]
        if len(self._cordoned_at) >= _CORDONS_PER_MINUTE:
            raise ApiError("another program keeps uncordoning the node", reason=requests.UNDONE)
        if self.state.node is not None:
            _log.warning("%s: was uncordoned during its drain; cordoning it again", self.state.name)
            self.state.node = None
        self.state.comebacks.forget(self.state.name)  # the pods that have come meanwhile came before this cordon
        self._before_cordon(self.state.name)
        answer = await requests.set_cordoned(self._client, self.state.name, cordoned=True)
        self._cordoned_at.append(_now())
        return answer


def _now() -> float:
    return asyncio.get_running_loop().time()
