"""Which volumes a drain waits for."""

from __future__ import annotations

from typing import Any

import pytest

from eviction import drain
from eviction.drains.send.volumes import CLAIMS
from informer.testing import faults, match

from .simulation import TOLERATES, Simulation


@pytest.mark.parametrize("deleted", [True, False], ids=["the claim is deleted", "a proxy has lost its route"])
async def test_only_the_api_servers_404_means_a_deleted_claim(server: Simulation, api: Any, deleted: bool) -> None:
    """When `drain` reads a PVC to work out which volumes must detach and gets a 404, it should treat the PVC as deleted
    only if the API server sent that response, not a proxy.
    """
    pod = server.pod(*server.nodes(1), "agent", owner="DaemonSet", detaches_after=1)
    if deleted:
        server.delete(CLAIMS, pod)
    else:
        server.faults.add(match("get", CLAIMS), faults.Answer(404, "default backend"), times=None)
    node = (await drain(api, "n0", volume_timeout=5)).nodes["n0"]
    assert (server.elapsed, "cannot tell the volumes" in node.problem) == ((5, False) if deleted else (0, True))


async def test_drain_does_not_wait_for_the_volume_of_a_pod_recreated_on_the_node(server: Simulation, api: Any) -> None:
    """When an evicted pod is recreated on the same node with the same PVC, `drain` should not wait for that volume to
    detach.
    """
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "disk"}}]
    server.pod(*server.nodes(1), comes_back=True, tolerations=TOLERATES, volumes=volumes)
    server.attach("n0", "disk", 0)
    node = (await drain(api, "n0")).nodes["n0"]
    assert (node.left, node.volumes, server.elapsed) == (("default/web-1",), (), 0.5)
