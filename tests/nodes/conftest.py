"""Tests on a disposable cluster with real kubelets: `nox -s nodes`, or `pytest tests/nodes`.

The cluster needs two schedulable nodes and Kubernetes 1.29 or later, and kubectl must be on PATH. The tests cordon and
power off nodes, so they run one at a time. These environment variables describe the cluster:

INFORMER_TEST_NODES_KUBECONFIG
    The kubeconfig of a cluster administrator.
INFORMER_TEST_NODES_IMAGE
    An image that both nodes have or can pull, built from the directory that `python -m tests.nodes.image DIR` writes.
INFORMER_TEST_NODES_POWER_OFF, INFORMER_TEST_NODES_POWER_ON
    Shell commands that cut and restore the power of the node `{node}`. Its pods must get no chance to shut down.
INFORMER_TEST_NODES_IN_MANIFESTS
    A command prefix that runs a program, with its standard input, in the static pod directory of the node `{node}`.

The three commands are optional. A test that needs a missing command is skipped.

The tests take about a quarter of an hour, and have been run on two kubelets of 1.34 with containerd. This setup with Docker and
kind is an untested example:

    kind create cluster --config - <<END
    {apiVersion: kind.x-k8s.io/v1alpha4, kind: Cluster, nodes: [{role: control-plane}, {role: worker}, {role: worker}]}
    END
    .venv/bin/python -m tests.nodes.image /tmp/context
    docker build --tag operator:test /tmp/context
    kind load docker-image operator:test
    kind get kubeconfig > /tmp/kubeconfig

    export INFORMER_TEST_NODES_KUBECONFIG=/tmp/kubeconfig INFORMER_TEST_NODES_IMAGE=operator:test
    export INFORMER_TEST_NODES_POWER_OFF='docker pause {node}' INFORMER_TEST_NODES_POWER_ON='docker unpause {node}'
    export INFORMER_TEST_NODES_IN_MANIFESTS='docker exec -i -w /etc/kubernetes/manifests {node}'
"""

import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.nodes.scene import PREFIX, Scene, usable_nodes
from tests.real.clusters import cluster_of

HERE = Path(__file__).resolve().parent


def pytest_ignore_collect(config: pytest.Config) -> bool | None:
    """Collect these tests only if the command line names this directory or a file in it."""
    paths = [(config.invocation_params.dir / argument.partition("::")[0]).resolve() for argument in config.args]
    return None if any(path.is_relative_to(HERE) for path in paths) else True


@pytest.fixture
async def scene() -> AsyncIterator[Scene]:
    """A new namespace on the cluster. Its pods are removed and the nodes are uncordoned after the test."""
    for name in ("KUBECONFIG", "IMAGE"):
        if not os.environ.get(PREFIX + name):
            pytest.exit(f"{PREFIX}{name} is not set; tests/nodes/conftest.py describes it", pytest.ExitCode.USAGE_ERROR)
    kubeconfig = Path(os.environ[f"{PREFIX}KUBECONFIG"])
    async with cluster_of(kubeconfig, core=True, package="kubernetes_asyncio") as cluster:
        nodes = await usable_nodes(cluster)
        if len(nodes) < 2:
            pytest.fail(f"these tests need two nodes that are ready and have no taint, and found {nodes}")
        made = Scene(cluster, await cluster.namespace(), nodes[:2], os.environ[f"{PREFIX}IMAGE"])
        try:
            yield made
        finally:
            await made.clean_up()
