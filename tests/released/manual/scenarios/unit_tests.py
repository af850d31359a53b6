"""The released programs that are tests themselves. pytest runs each in a new process, as it does for a user."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from tests.released.manual.support import IMPORTS, scenario, source

UNIT_TESTS = [
    "custom_sources/test_a_known_bad_host_returns",
    "examples/test_teardown",
    "testing/test_a_budget_opens",
    "testing/test_a_pod_starts",
    "testing/test_an_outage_of_half_an_hour",
    "testing/test_pods_by_node",
    "testing/test_trouble",
    "throttle/test_a_blocked_node_is_retried_after_30_seconds",
    "tutorial/test_a_fixed_website_gets_its_config_map",
]


def run_pytest(name):
    for module, program in (IMPORTS.get(name, {}) | {"conftest": "testing/pytest_plugins", "test_it": name}).items():
        Path(f"{module}.py").write_text(source(program))
    command = [sys.executable, "-m", "pytest", "--asyncio-mode=auto", "test_it.py"]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr


def passes(name):
    @pytest.mark.long
    async def run(_names):
        await asyncio.to_thread(run_pytest, name)

    return run


for name in UNIT_TESTS:
    scenario(name)(passes(name))
scenario("testing/pytest_plugins")(passes("testing/test_an_outage_of_half_an_hour"))
