"""The pages about `scan --error` are true: their commands run as they stand there."""

from __future__ import annotations

import re

import pytest

from tests.docs.pages import README, blocks
from tests.docs.test_cli_page import Shell, shell

__all__ = ["shell"]

pytestmark = pytest.mark.real_time


async def test_from_an_error(shell: Shell) -> None:
    """When a controller's log is piped in as the README and the page for those on call say, it should print the README's lines."""
    (example,) = blocks(README, "console")
    command, *shown = example.splitlines()
    log = """echo 'failed to list *v1beta1.NodePool: time: missing unit in duration "1"'"""
    programs = f'kubectl() {{ {log}; }}\nalias kube-informer="python -m informer"\n'
    for line in (command.removeprefix("$ "), blocks("on-call", "sh")[0]):
        code, out, _ = await shell.run(programs + line)
        assert code == 1
        assert {*shown} <= {re.sub(r" -p '.*", " -p '…'", printed) for printed in out.splitlines()}
