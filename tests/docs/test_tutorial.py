"""The tutorial is true: its blocks are the program, the program does what the page says, and so do the commands."""

import asyncio
import os
import re
import shutil
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from informer import Resource
from informer.controller import Manager
from informer.testing import FakeApiServer
from tests.docs.pages import DOCS, ROOT, blocks
from tests.processes import CHILD_SECONDS, finished

EXAMPLE = DOCS / "examples" / "tutorial.py"
WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")
EVENTS = Resource("", "v1", "events", kind="Event")
*PROGRAM, TEST = blocks("tutorial")
BACK = r"has recovered and is no longer withheld"


def website(name: str, refresh: str) -> dict[str, Any]:
    return {
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"domain": f"{name}.example", "refresh": refresh},
    }


def test_code_blocks_add_up_to_the_example_file() -> None:
    """When the operator's code blocks in docs/tutorial.md are concatenated, they should equal docs/examples/tutorial.py
    without its module docstring.
    """
    docstring, _, rest = EXAMPLE.read_text().partition("\n\n")
    assert docstring.startswith('"""')
    assert rest == "\n\n".join(PROGRAM)


@pytest.mark.long
def test_documented_test_passes(tmp_path: Path) -> None:
    """When a reader copies the test at the end of docs/tutorial.md and runs it with the command given there, it should
    pass.
    """
    (tmp_path / "tutorial.py").symlink_to(EXAMPLE)
    (tmp_path / "test_tutorial.py").write_text(TEST)
    command = [sys.executable, *blocks("tutorial", "sh")[-1].partition("\npython")[2].split()]
    environment = {"PYTHONPATH": str(ROOT), "HOME": str(tmp_path)}
    done = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False, timeout=300
    )
    assert (done.returncode, "1 passed" in done.stdout) == (0, True), done.stdout + done.stderr


@pytest.fixture
async def running(_examples: None) -> AsyncIterator[FakeApiServer]:
    """The page's two websites, and the operator at work."""
    from tutorial import run  # type: ignore[import-not-found]  # on the path by the fixture above

    async with FakeApiServer([WEBSITES, CONFIG_MAPS, EVENTS]) as server, server.api_client() as api:
        server.create(WEBSITES, website("shop", "10m"))
        server.create(WEBSITES, website("blog", "1"))
        manager = Manager("websites", api=api, leader_election=False, port=None)
        task = asyncio.create_task(run(manager))
        await server.wait_until(lambda: len(server.objects(CONFIG_MAPS)) == 1)
        yield server
        await manager.stop()
        await task


def names(server: FakeApiServer) -> list[str]:
    return [obj["metadata"]["name"] for obj in server.objects(CONFIG_MAPS)]


@pytest.mark.usefixtures("running")
async def test_startup_logs_the_documented_line(caplog: pytest.LogCaptureFixture) -> None:
    """When the tutorial's operator starts, it should log exactly the line shown in docs/tutorial.md."""
    logged = [f"{one.levelname} {one.name}: {one.getMessage()}" for one in caplog.get_records("setup")]
    (shown,) = blocks("tutorial", "text")[0].splitlines()
    assert [re.sub(r"(kubectl patch) .*", r"\1 …", line) for line in logged] == [shown]


async def test_invalid_website_is_not_ready_until_it_is_fixed(running: FakeApiServer) -> None:
    """When a Website is invalid, the tutorial's operator should set the page's condition, and replace it after the fix."""

    def ready() -> dict[str, Any]:
        (condition,) = running.get(WEBSITES, "blog", namespace="default")["status"]["conditions"]
        return condition

    await asyncio.sleep(1)
    assert f"blog   {ready()['status']}   {ready()['message']}\n" in blocks("tutorial", "text")[1]
    running.patch(WEBSITES, "blog", {"spec": {"refresh": "1h"}}, namespace="default")
    await asyncio.sleep(1)
    assert (ready()["status"], ready()["message"]) == ("True", "")


async def test_deleted_config_map_comes_back(running: FakeApiServer) -> None:
    """When someone deletes a ConfigMap that the tutorial's operator created, the operator should recreate it."""
    running.delete(CONFIG_MAPS, "shop-site", namespace="default")
    await running.wait_until(lambda: names(running) == ["shop-site"])


async def test_deleted_website_is_finalized_with_an_event(running: FakeApiServer) -> None:
    """When a Website custom resource is deleted, the tutorial's operator should record an Event and remove its
    finalizer, even if the Website is invalid.
    """
    for name in ("shop", "blog"):
        running.patch(WEBSITES, name, {"metadata": {"finalizers": ["example.test/domain"]}}, namespace="default")
        running.delete(WEBSITES, name, namespace="default")
    await running.wait_until(lambda: running.objects(WEBSITES) == [])
    await asyncio.sleep(5)
    closed = [event["message"] for event in running.objects(EVENTS) if event["reason"] == "Closed"]
    assert sorted(closed) == [f"default/{name} is closed, and its domain is free" for name in ("blog", "shop")]


async def test_config_map_is_kept_if_its_website_becomes_invalid(running: FakeApiServer) -> None:
    """When a Website custom resource becomes invalid, the tutorial's operator should leave that Website's ConfigMap
    unchanged.
    """
    before = running.objects(CONFIG_MAPS)
    running.patch(WEBSITES, "shop", {"spec": {"refresh": "1"}}, namespace="default")
    await asyncio.sleep(100)
    assert running.objects(CONFIG_MAPS) == before


@pytest.mark.long
@pytest.mark.real_time
@pytest.mark.skipif(shutil.which("kubectl") is None, reason="kubectl is not installed")
async def test_shell_commands_work_as_documented(tmp_path: Path) -> None:
    """When the shell commands in docs/tutorial.md create one valid and one invalid custom resource, the tutorial's
    operator should report the invalid one. Once a later command corrects it, the operator should have created a
    ConfigMap for each.
    """
    _, cluster, export, _crd, create, start, show, play, _ = blocks("tutorial", "sh")
    (tmp_path / "docs").symlink_to(DOCS)
    (tmp_path / "tutorial.py").symlink_to(EXAMPLE)
    (tmp_path / "python").symlink_to(sys.executable)
    kubeconfig = str(tmp_path / "kubeconfig")
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = {"PATH": path, "PYTHONPATH": str(ROOT), "HOME": str(tmp_path), "KUBECONFIG": kubeconfig}

    async def shell(text: str) -> asyncio.subprocess.Process:
        # exec, so that ending the shell ends the program
        text = f"exec {text}" if text.startswith("python") else f"set -e\n{text}"
        pipes = {"stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.STDOUT}
        return await asyncio.create_subprocess_exec("sh", "-c", text, cwd=tmp_path, env=environment, **pipes)

    async def run(text: str) -> str:
        out, _ = await finished(await shell(text))
        return out.decode()

    async def until(process: asyncio.subprocess.Process, pattern: str) -> str:
        assert process.stdout is not None
        seen = ""
        async with asyncio.timeout(CHILD_SECONDS):
            while not re.search(pattern, seen):
                line = await process.stdout.readline()
                assert line, seen
                seen += line.decode()
        return seen

    server = await shell(cluster)
    await until(server, "serving on")
    operator = None
    try:
        assert "website.example.test/blog created" in await run(export + create)
        operator = await shell(start)
        await until(operator, "blog cannot be read")
        await run("until kubectl get configmap shop-site; do sleep 0.2; done")
        await run("until kubectl get website blog -o yaml | grep Invalid; do sleep 0.2; done")
        await run("until kubectl get website shop -o yaml | grep Published; do sleep 0.2; done")
        assert [line.rstrip() for line in (await run(show)).splitlines()] == blocks("tutorial", "text")[1].splitlines()
        await run(play)
        await until(operator, BACK)
        await run("until kubectl get configmap shop-site blog-site; do sleep 0.2; done")
    finally:
        for process in (operator, server):
            if process is not None:
                process.terminate()
                await finished(process)
