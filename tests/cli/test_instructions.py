"""The output tells the user what to do next."""

import pytest

from informer.testing import FakeApiServer
from tests.cli.conftest import CRDS, NODEPOOLS, Cli, nodepools_crd, pool

pytestmark = pytest.mark.usefixtures("kubeconfig")

CHECK = "--check=duration:spec.nodeDrainTimeout"


@pytest.mark.long
@pytest.mark.parametrize(
    "command",
    [
        ["scan", CHECK],
        ["scan", CHECK, "--print-rules"],
        ["scan", "--error", 'time: missing unit in duration "1"'],
        ["watch", CHECK, "--seconds=5"],
    ],
)
async def test_user_is_told_to_add_context_to_suggested_kubectl_commands(
    server: FakeApiServer, cli: Cli, command: list[str]
) -> None:
    """When the CLI is run with `--context` and suggests `kubectl patch` commands to fix invalid objects, it should
    first remind the user to pass the same `--context` to kubectl.
    """
    server.create(CRDS, nodepools_crd(nodeDrainTimeout={"type": "string"}))
    server.create(NODEPOOLS, pool("a", "1"))
    out = (await cli(*command, "nodepools", "-A", "--context", "fake")).out
    assert out.index("add these flags to each command: --context=fake\n") < out.index("kubectl patch")
    assert "these flags" not in (await cli(*command, "nodepools", "-A")).out
