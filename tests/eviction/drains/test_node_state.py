"""How `NodeState` merges a list with watch events. It needs no loop and no server."""

from __future__ import annotations

import msgspec
import pytest

from eviction.drains.decide.node_state import NodeState
from eviction.drains.decide.options import DrainOptions
from eviction.drains.objects import Node, Pod, PodList

OPTIONS = DrainOptions.from_arguments(
    pod_selector="",
    last="",
    grace_period=None,
    skip_wait_for_delete_timeout=None,
    force=True,
    delete_emptydir_data=False,
    ignore_daemonsets=True,
    critical_last=True,
    keep_one_ready=False,
    disable_eviction=False,
    strict=False,
)


@pytest.mark.parametrize(
    ("listed", "event", "is_applied"),
    [("10", "9", False), ("10", "10", False), ("10", "11", True), ("10", "a9", True), ("a9", "10", True)],
)
def test_an_event_after_a_list(listed: str, event: str, is_applied: bool) -> None:
    """When an event follows a list, it should be ignored only if both versions are numbers and it is not newer."""
    state = NodeState("n0", OPTIONS)
    node = msgspec.convert({"metadata": {"name": "n0", "uid": "n0"}}, Node)
    state.on_list(node, PodList([], {}, listed), 0, server_ahead_seconds=0)
    metadata = {"name": "web", "namespace": "default", "uid": "web", "resourceVersion": event}
    state.on_event(msgspec.convert({"metadata": metadata, "spec": {"nodeName": "n0"}}, Pod), 1, deleted=False)
    assert bool(state.pending()) is is_applied
