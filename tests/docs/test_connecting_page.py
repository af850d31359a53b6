"""The program of `connecting.md` that connects from a Secret."""

import base64
import logging
from pathlib import Path

from informer.resources import NODES, SECRETS
from informer.testing import FakeApiServer
from tests.docs.pages import program


async def test_program_connects_with_a_kubeconfig_from_a_secret(tmp_path: Path, caplog) -> None:
    """When a Secret holds the kubeconfig of another cluster, the `count_remote_nodes` example in docs/connecting.md
    should connect to that cluster and count its nodes, without logging the kubeconfig at DEBUG.
    """
    caplog.set_level(logging.NOTSET, "kubernetes_asyncio.client.rest")  # restores that logger's level after the test
    caplog.set_level(logging.DEBUG)
    async with FakeApiServer([SECRETS]) as local, FakeApiServer([NODES]) as remote, local.api_client() as api:
        remote.tokens = {"remote-token"}
        remote.create(NODES, {"metadata": {"name": "node-1"}})
        value = base64.b64encode(remote.kubeconfig(tmp_path / "config", token="remote-token").read_bytes()).decode()
        local.create(SECRETS, {"metadata": {"name": "workload", "namespace": "fleet"}, "data": {"value": value}})
        assert await program("connecting", "count_remote_nodes")["count_remote_nodes"](api, "fleet", "workload") == 1
    assert value not in caplog.text
    assert "remote-token" not in caplog.text
