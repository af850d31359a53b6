"""`scan --model`, and `scan(model=)`."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from informer import ApiListerWatcher, scan
from informer._cli.model import find_model
from informer.testing import FakeApiServer
from tests.cli.conftest import NODEPOOLS, Cli, pool

PROGRAM = """
import attrs, datetime, msgspec

@attrs.frozen
class Spec:
    node_drain_timeout: datetime.timedelta

@attrs.frozen
class NodePool:
    spec: Spec

class Snake(msgspec.Struct):
    class Spec(msgspec.Struct):
        node_drain_timeout: str = ""
    spec: Spec

@attrs.frozen
class Broken:
    spec: complex
"""

pytestmark = pytest.mark.usefixtures("kubeconfig")


@pytest.fixture(autouse=True)
def _program(server: FakeApiServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    (tmp_path / "my_pools.py").write_text(PROGRAM)
    (tmp_path / "my_script.py").write_text("raise SystemExit('no arguments')")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    server.create(NODEPOOLS, pool("good"))
    server.create(NODEPOOLS, pool("bad", "1"))
    yield
    sys.modules.pop("my_pools", None)


async def test_scan_reports_objects_that_the_model_rejects(server: FakeApiServer, cli: Cli) -> None:
    """When `scan --model my_pools:NodePool` or `scan(model=...)` is given a Python class, it should report the objects
    that cannot be decoded into that class.
    """
    found = await cli("scan", "nodepools", "-A", "--model", "my_pools:NodePool")
    by_check = await cli("scan", "nodepools", "-A", "--check", "duration:spec.nodeDrainTimeout")
    assert (found.code, found.out, found.err) == (1, by_check.out, by_check.err)
    async with server.api_client() as api:
        source, model = ApiListerWatcher(api, NODEPOOLS), find_model("my_pools:NodePool")
        report = await scan(source, model=model)
        with pytest.raises(TypeError, match="not both"):
            await scan(source, model=model, decode=dict)
    assert (report.checked, [entry.name for entry in report.bad]) == (2, ["bad"])


async def test_misspelled_model_field_makes_the_objects_invalid(cli: Cli) -> None:
    """When the class given to `scan --model` reads `node_drain_timeout` but the objects have `nodeDrainTimeout`, the
    command should name both keys and exit with 1.
    """
    found = await cli("scan", "nodepools", "-A", "--model", "my_pools:Snake")
    assert found.code == 1
    assert "Spec.node_drain_timeout reads the key 'node_drain_timeout', but the object has 'nodeD" in found.out


@pytest.mark.quick_cases(6)
@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("my_pools.NodePool", "--model must have the form package.module:Class"),
        ("src/my_pools.py:NodePool", "--model must have the form package.module:Class"),
        ("", "--model must have the form package.module:Class"),
        ("nowhere:NodePool", "No module named 'nowhere'"),
        ("my_pools:Pool", "has no attribute 'Pool'"),
        ("my_script:Pool", "SystemExit: no arguments"),
        ("my_pools:attrs", "model must be an attrs class"),
        ("my_pools:__doc__", "is None"),
        ("my_pools:Broken", "Broken.spec cannot be read from JSON"),
    ],
)
async def test_unusable_model_is_a_one_line_error(cli: Cli, text: str, error: str) -> None:
    """When the class named by `scan --model` cannot be imported or is not supported, the command should print a
    one-line error with the reason.
    """
    assert error in (await cli("scan", "nodepools", "-A", "--model", text)).error
