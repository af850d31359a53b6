"""A script that repairs objects by running what `fix_commands()` returns in a shell."""

import asyncio
import dataclasses
import os
import shutil
import subprocess
from typing import Literal

import pytest

from informer import Duration, InformerFactory, Quantity
from informer.testing import FakeApiServer
from tests.processes import CHILD_SECONDS
from tests.support import WIDGETS

pytestmark = [
    pytest.mark.real_time,
    pytest.mark.long,
    pytest.mark.skipif(not shutil.which("kubectl"), reason="kubectl is not installed"),
]


@pytest.fixture
async def server():
    async with FakeApiServer([WIDGETS]) as server:
        yield server


@pytest.mark.parametrize(
    ("hint", "invalid", "typed", "stored"),
    [
        (Duration, "1", "10m", "10m"),
        (Quantity, "1 GB", "1Gi", "1Gi"),
        (Literal["Fast", "Safe"], "Slow", "Safe", "Safe"),
        (int | str, 1.5, "25%", "25%"),
        (int | str, 1.5, "3", 3),
        (str, 1, 'say "hi"', 'say "hi"'),
        (int, "ten", "10", 10),
    ],
)
async def test_script_stores_the_value_with_its_type(server, tmp_path, hint, invalid, typed, stored):
    """When a script runs the commands, they should change nothing without VALUE, and store that value with it."""
    spec = dataclasses.make_dataclass("Spec", [("field", hint)])
    model = dataclasses.make_dataclass("Widget", [("spec", spec)])
    server.create(WIDGETS, {"metadata": {"name": "a"}, "spec": {"field": invalid, "other": 1}})
    async with server.api_client() as api, InformerFactory(api) as factory:
        widgets = factory.informer(WIDGETS, model=model)
        await factory.wait_for_sync(timeout=30)
        (entry,) = widgets.lister.withheld()
    script = "\n".join(entry.fix_commands())
    kubeconfig = server.kubeconfig(tmp_path / "config")

    async def run(**variables):
        environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "KUBECONFIG": str(kubeconfig), **variables}
        command = ["sh", "-ec", script]
        return await asyncio.to_thread(
            subprocess.run, command, env=environment, capture_output=True, timeout=CHILD_SECONDS
        )

    assert (await run()).returncode != 0
    assert server.get(WIDGETS, "a")["spec"]["field"] == invalid
    done = await run(VALUE=typed)
    assert done.returncode == 0, done.stderr
    assert server.get(WIDGETS, "a")["spec"] == {"field": stored, "other": 1}
