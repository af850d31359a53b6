"""The reports of a drain: about one node, about all of them, and the error that carries one."""

from __future__ import annotations

import logging
from collections.abc import Collection, Mapping

from attrs import asdict, evolve, field, frozen

from eviction.decide.pods import SHOWN_PODS
from eviction.decide.requeue import Requeue
from informer.core.errors import InformerError

_log = logging.getLogger("eviction.drain")

TERMINATING = "terminating"
NO_SUCH_NODE = "the node does not exist"


@frozen
class NodeProgress:
    """The state of one node's drain. Pods are given as `namespace/name`.

    Attributes:
        node: Its name.
        done: It is cordoned, and nothing more is waited for. Without `strict`, it may still have what `left`, `unconfirmed`,
            `skipped` and `volumes` name. Never true in a dry run.
        failed: Waiting does not help: time is up, or a person has to act.
        problem: The trouble of the node as a whole, such as "time is up" or a failed request; empty if there is none.
        blocked: The pods in the way, terminating ones included, each with the reason.
        evicted: The pods that this drain has evicted; in a dry run, those that it would evict.
        left: The pods that replace evicted ones and tolerate the cordon. They stay, since they would come back again.
        unconfirmed: The pods of an unreachable node whose grace period is over. They may still be running.
        dry_run: Nothing was changed.
        requeue: When to call `Drainer.step` again, unless `wake` comes first. Not part of equality.
        volumes: The volumes that are still attached once the pods are gone. If it is `done`, they are no longer waited for.
        detaching: The pods are gone, and only volumes are waited for.
        timed_out: It has failed because time is up; in a dry run, only because of pods that it would wait for in vain.
        skipped: The terminating pods that `skip_wait_for_delete_timeout` gave up on. They may still be running.
    """

    node: str
    done: bool = False
    failed: bool = False
    problem: str = ""
    blocked: Mapping[str, str] = field(factory=dict, hash=False)
    evicted: tuple[str, ...] = ()
    left: tuple[str, ...] = ()
    unconfirmed: tuple[str, ...] = ()
    dry_run: bool = False
    requeue: Requeue = field(default=Requeue.DONE, eq=False)
    volumes: tuple[str, ...] = ()
    detaching: bool = False
    timed_out: bool = field(default=False, eq=False)
    skipped: tuple[str, ...] = ()

    def __getstate__(self) -> Mapping[str, object]:
        return asdict(self, recurse=False)

    def __setstate__(self, state: Mapping[str, object]) -> None:
        later = {"volumes": (), "detaching": False, "timed_out": False, "skipped": ()}  # than the first pickles
        for name, value in {**later, **state}.items():
            object.__setattr__(self, name, value)

    @property
    def message(self) -> str:
        """One line for a status condition, which stays the same while nothing changes. It shortens long lists; `str()` does not."""
        return self._text(SHOWN_PODS)

    def __str__(self) -> str:
        return self._text(None)

    def _text(self, limit: int | None) -> str:
        def listed(names: Collection[str], what: str, noun: str = "pod") -> str:
            shown = sorted(names)[:limit]
            more = f", and {len(names) - len(shown)} more" if len(shown) < len(names) else ""
            return f"{len(names)} {noun}{'s' * (len(names) > 1)} {what}: {', '.join(shown)}{more}" if names else ""

        def blocked(*, leaving: bool) -> list[str]:
            return [f"{pod} ({why})" for pod, why in self.blocked.items() if why.startswith(TERMINATING) == leaving]

        parts = (
            "drained" if self.done else "",
            self.problem,
            listed(self.evicted if self.dry_run else (), "would be evicted"),
            listed(blocked(leaving=False), "not evicted"),
            listed(blocked(leaving=True), "not gone yet"),
            listed(self.left, "left, which came after the cordon and would come back"),
            listed(self.unconfirmed, "unconfirmed, since the node is unreachable"),
            listed(self.skipped, "skipped, still terminating long after the grace period"),
            listed(self.volumes, "not detached yet" if self.detaching else "still attached", "volume"),
        )
        return f"{self.node}: {'; '.join(filter(None, parts)) or 'no pod to evict'}"


def drained(progress: NodeProgress, *, strict: bool, warn: bool = True) -> NodeProgress:
    """Return the last report of a node that has nothing more to wait for. What it leaves behind is a warning, or a failure."""
    progress = evolve(progress, done=True, failed=False, detaching=False, requeue=Requeue.DONE)
    if not (progress.unconfirmed or progress.skipped or progress.left or progress.volumes or progress.problem):
        return progress
    if strict:
        problem = "; ".join(filter(None, ("not safe to switch off", progress.problem)))
        return evolve(progress, done=False, failed=True, problem=problem)
    if warn:
        _log.warning("%s", progress.message)
    return progress


def timed_out(progress: NodeProgress, *, strict: bool = False) -> NodeProgress:
    """Return the report for a drain whose deadline found it in this state."""
    if progress.detaching and not strict:
        return drained(progress, strict=False)
    problem = "; ".join(filter(None, ("time is up", progress.problem)))
    return evolve(progress, failed=True, timed_out=True, detaching=False, problem=problem, requeue=Requeue.DONE)


@frozen
class DrainResult:
    """The result of `drain`. `str()` has one line for each node.

    Attributes:
        nodes: The last state of each node, by name.
    """

    nodes: Mapping[str, NodeProgress]

    @property
    def done(self) -> bool:
        """True if every node is drained."""
        return all(node.done for node in self.nodes.values())

    def __str__(self) -> str:
        return "\n".join(map(str, self.nodes.values()))


class DrainError(InformerError):
    """Not every node was drained. The message names each node and pod in the way, and why. Nodes stay cordoned.

    Attributes:
        result: The state of all nodes, the drained ones included.
    """

    def __init__(self, result: DrainResult) -> None:
        lines = [str(node) for node in result.nodes.values() if not node.done]
        head = [f"{len(lines)} of {len(result.nodes)} nodes not drained"] if len(result.nodes) > 1 else []
        super().__init__("\n".join(head + lines))
        self.result = result
