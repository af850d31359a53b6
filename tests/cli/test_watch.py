"""`python -m informer watch`: what is printed while things happen."""

import asyncio
import io
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from informer._cli.main import execute
from informer._cli.parser import parse
from informer._cli.render import Style
from informer.testing import FakeApiServer, faults, match
from tests.cli.conftest import NODEPOOLS, Cli, pool

CHECK = ("--check", "duration:spec.nodeDrainTimeout")

pytestmark = pytest.mark.usefixtures("kubeconfig")


class Screen:
    """What a running watch has printed."""

    def __init__(self, capsys: pytest.CaptureFixture[str], server: FakeApiServer) -> None:
        self._capsys = capsys
        self._server = server

    async def lines(self) -> list[str]:
        """New lines, without the time of day."""
        await asyncio.sleep(1)  # of the virtual clock
        return [line[9:] if line[2:3] == ":" else line for line in self._capsys.readouterr().out.splitlines()]


@asynccontextmanager
async def watching(server: FakeApiServer, capsys: pytest.CaptureFixture[str], *options: str) -> AsyncIterator[Screen]:
    arguments = ["watch", "nodepools", "-n", "clusters", *CHECK, "--seconds", "3000", *options]
    task = asyncio.create_task(execute(parse(arguments)))
    await server.wait_until(lambda: server.open_watches(NODEPOOLS) == 1)
    try:
        yield Screen(capsys, server)
    finally:
        task.cancel()
        await asyncio.wait([task])


async def test_each_change_is_printed(server: FakeApiServer, capsys: pytest.CaptureFixture[str]) -> None:
    """When objects are added, modified or deleted, the `watch` command should print a line for each change. It should
    print QUARANTINED when an object becomes invalid, and RECOVERED when the object is fixed.
    """
    server.create(NODEPOOLS, pool("old"))
    server.create(NODEPOOLS, pool("bad", "1"))
    async with watching(server, capsys) as screen:
        first = await screen.lines()
        assert first[0] == (
            "synced: 1 object of nodepools.v1beta1.hypershift.openshift.io in namespace clusters, 1 quarantined; "
            "following changes"
        )
        assert first[1].startswith('QUARANTINED clusters/bad  spec.nodeDrainTimeout is "1": not a duration')
        assert first[2].strip().startswith("$ kubectl patch nodepools")
        assert first[3:] == ["HEALTH      live"]

        server.create(NODEPOOLS, pool("new"))
        assert await screen.lines() == ["ADDED       clusters/new"]
        server.patch(NODEPOOLS, "new", {"spec": {"replicas": 2}}, namespace="clusters")
        assert await screen.lines() == ["MODIFIED    clusters/new"]
        server.delete(NODEPOOLS, "new", namespace="clusters")
        assert await screen.lines() == ["DELETED     clusters/new"]
        server.patch(NODEPOOLS, "bad", {"spec": {"nodeDrainTimeout": "10m"}}, namespace="clusters")
        assert await screen.lines() == ["RECOVERED   clusters/bad"]
        server.patch(NODEPOOLS, "old", {"spec": {"nodeDrainTimeout": "x"}}, namespace="clusters")
        assert [line.split()[:2] for line in await screen.lines()] == [
            ["QUARANTINED", "clusters/old"],
            ["$", "kubectl"],
        ]


@pytest.mark.parametrize("once_good", [False, True])
async def test_deletion_of_a_quarantined_object_is_printed_once(
    server: FakeApiServer, capsys: pytest.CaptureFixture[str], once_good: bool
) -> None:
    """When a quarantined (invalid) object is deleted, the `watch` command should print one DELETED line, whether or not
    the object was ever valid.
    """
    server.create(NODEPOOLS, pool("a", "1m" if once_good else "1", finalizers=["x/y"]))
    async with watching(server, capsys) as screen:
        server.patch(NODEPOOLS, "a", {"spec": {"nodeDrainTimeout": "1"}}, namespace="clusters")
        await screen.lines()
        server.delete(NODEPOOLS, "a", namespace="clusters")
        (line, _) = await screen.lines()
        assert line.startswith(
            "QUARANTINED clusters/a  is terminating, and its finalizers wait (x/y); spec.nodeDrainTimeout"
        )
        server.patch(NODEPOOLS, "a", {"metadata": {"finalizers": None}}, namespace="clusters")
        assert await screen.lines() == ["DELETED     clusters/a  it was quarantined"]
        server.create(NODEPOOLS, pool("a"))
        assert await screen.lines() == ["ADDED       clusters/a"]
        server.delete(NODEPOOLS, "a", namespace="clusters")
        assert await screen.lines() == ["DELETED     clusters/a"]


@pytest.mark.parametrize("once_good", [False, True])
async def test_deletion_of_a_newly_invalid_object_is_printed_once(
    server: FakeApiServer, capsys: pytest.CaptureFixture[str], once_good: bool
) -> None:
    """When an object fails validation and is deleted right away, `kube-informer watch` should print one QUARANTINED
    line for the validation failure and then one DELETED line.
    """
    async with watching(server, capsys) as screen:
        await screen.lines()
        server.create(NODEPOOLS, pool("a", "1m" if once_good else "1"))
        server.patch(NODEPOOLS, "a", {"spec": {"nodeDrainTimeout": "1"}}, namespace="clusters")
        server.delete(NODEPOOLS, "a", namespace="clusters")
        labels = [line.split()[0] for line in await screen.lines()]
        assert labels == ["ADDED"] * once_good + ["QUARANTINED", "$", "DELETED"]
        server.create(NODEPOOLS, pool("a"))
        assert await screen.lines() == ["ADDED       clusters/a"]


@pytest.mark.long
async def test_outage_and_recovery_are_printed(server: FakeApiServer, capsys: pytest.CaptureFixture[str]) -> None:
    """When the API server goes down, the `watch` command should print one "failing" line with the cause, and then a
    "live" line once the server is back.
    """
    async with watching(server, capsys) as screen:
        await screen.lines()
        await server.stop()
        await asyncio.sleep(60)
        (line,) = await screen.lines()
        assert line.startswith("HEALTH      failing  ")
        assert "watch nodepools" in line
        await server.start()
        await asyncio.sleep(60)
        assert await screen.lines() == ["HEALTH      live"]


@pytest.mark.long
async def test_new_cause_of_an_outage_is_printed_once(
    server: FakeApiServer, capsys: pytest.CaptureFixture[str]
) -> None:
    """When the `watch` command's requests fail first with connection errors and then with 403, the command should print
    each cause once, not on every retry.
    """
    async with watching(server, capsys) as screen:
        await screen.lines()
        await server.stop()
        await asyncio.sleep(200)
        (line,) = await screen.lines()
        assert line.startswith("HEALTH      failing  ConnectionError")
        server.forbid(NODEPOOLS)
        await server.start()
        await asyncio.sleep(200)
        (line,) = await screen.lines()
        assert line.startswith("HEALTH      failing  403 Forbidden: ")
        server.allow(NODEPOOLS)
        await asyncio.sleep(200)
        assert await screen.lines() == ["HEALTH      live"]


async def test_watch_command_survives_a_token_rotation(
    server: FakeApiServer, capsys: pytest.CaptureFixture[str], tmp_path: object
) -> None:
    """When the kubeconfig's token is rotated while `kube-informer watch` is running, the command should reconnect with
    the new token and keep printing events.
    """
    import os
    from pathlib import Path

    path = Path(os.environ["KUBECONFIG"])
    server.kubeconfig(path, token="t1")
    server.tokens = {"t1"}
    async with watching(server, capsys) as screen:
        await screen.lines()
        server.kubeconfig(path, token="t2")
        server.tokens = {"t2"}
        server.end_watches(NODEPOOLS)
        await asyncio.sleep(60)
        server.create(NODEPOOLS, pool("a"))
        assert "ADDED       clusters/a" in await screen.lines()


async def test_watch_ends_with_a_summary_after_the_given_seconds(server: FakeApiServer, cli: Cli) -> None:
    """When the `watch` command is run with `--seconds 10`, it should print a summary line after that time and exit with
    0.
    """
    server.create(NODEPOOLS, pool("a"))
    found = await cli("watch", "nodepools", "-A", "--seconds", "10")
    assert found.code == 0
    assert found.out.splitlines()[-1] == "1 object, 0 quarantined, health live"


async def test_failed_initial_list_exits_with_2(server: FakeApiServer, cli: Cli) -> None:
    """When the `watch` command's initial LIST is forbidden or gets no response in time, the command should print the
    cause and exit with 2.
    """
    server.forbid(NODEPOOLS, "list")
    found = await cli("watch", "nodepools")
    assert found.code == 2
    assert found.err.startswith("error: 403 Forbidden: list nodepools")
    assert found.err.count("\n") == 1
    server.allow(NODEPOOLS)
    server.faults.add(match("list", NODEPOOLS), faults.NoAnswer(), times=None)
    found = await cli("watch", "nodepools", "--seconds", "5")
    assert found.code == 2
    assert "no answer from the server yet after 5 s; give it more time" in found.err


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(
    ("stream", "variables", "colours"),
    [
        (Terminal(), {}, True),
        (io.StringIO(), {}, False),
        (Terminal(), {"NO_COLOR": "1"}, False),
        (Terminal(), {"TERM": "dumb"}, False),
    ],
    ids=["terminal", "pipe", "NO_COLOR", "dumb"],
)
def test_colours_are_used_only_on_a_capable_terminal(
    stream: io.StringIO, variables: dict[str, str], colours: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When the CLI writes to a pipe or a dumb terminal, or NO_COLOR is set, the output should have no colours. On an
    ordinary terminal, the output should be coloured.
    """
    monkeypatch.setenv("TERM", "xterm")
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    style = Style.of(stream)
    assert style.colours is colours
    assert ("\x1b[" in style("bad", "text")) is colours
