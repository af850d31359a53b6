"""`python -m informer drain`: kubectl's flags, what is printed, and the exit code."""

from __future__ import annotations

import asyncio
import json
import os
import pty
import signal
import sys
from collections.abc import AsyncIterator
from typing import Any

import pytest

from informer.cli.parser import parse
from informer.testing import faults, match
from informer.testing.eviction import BUDGETS, NODES
from tests.cli.conftest import Cli
from tests.cli.test_main import start
from tests.eviction.drains.simulation import EVICTION, Simulation
from tests.processes import finished

pytestmark = pytest.mark.usefixtures("kubeconfig")


@pytest.fixture
async def server() -> AsyncIterator[Simulation]:
    async with Simulation() as running:
        running.nodes(3)
        yield running


async def test_as_in_a_script(server: Simulation, cli: Cli) -> None:
    """When a script's line for kubectl is run, it should drain with those options, and print plain lines."""
    server.pod("n0", owner="", volumes=[{"emptyDir": {}}])
    stay = [server.pod("n0", "agent", owner="DaemonSet"), server.pod("n1", "db")]
    flags = "--force node/n1 --delete-emptydir-data=true --ignore-daemonsets --grace-period 7 --pod-selector=app!=db"
    outcome = await cli("drain", "n0", *flags.split(), "--timeout=5m", "--dry-run=none")
    assert (outcome.code, outcome.err) == (0, f"draining 2 nodes of {server.url} (context fake)\n")
    assert sorted(outcome.out.splitlines()) == [
        "n0: 1 pod not gone yet: default/web-0 (terminating)",
        "n0: drained",
        "n1: drained",
    ]
    assert server.on("n0") + server.on("n1") == stay
    assert [
        json.loads(one.body)["deleteOptions"]["gracePeriodSeconds"] for one in server.requests if EVICTION(one)
    ] == [7]


@pytest.mark.parametrize(
    ("flag", "pod"),
    [
        ("--force", {"owner": ""}),
        ("--delete-emptydir-data", {"volumes": [{"emptyDir": {}}]}),
        ("--ignore-daemonsets", {"owner": "DaemonSet"}),
    ],
)
async def test_a_missing_flag(server: Simulation, cli: Cli, flag: str, pod: Any) -> None:
    """When a pod needs a flag that is off, it should evict nothing, name the flag, and say what stays cordoned."""
    server.pod("n0", **pod)
    outcome = await cli("drain", "n0", f"{flag}=false", "--context", "fake")
    _, first, last = outcome.err.splitlines()
    assert (outcome.code, server.asked, f": {flag} " in first) == (1, [], True)
    assert last == "1 node stays cordoned. To undo that, run: kubectl uncordon --context=fake n0"


@pytest.mark.parametrize("words", [["n9"], ["--force", "false"], ["--delete-emptydir-data", "0"]])
async def test_a_node_that_does_not_exist(server: Simulation, cli: Cli, words: list[str]) -> None:
    """When one name is no node's, such as a word that was meant for a flag, it should change nothing, as kubectl does."""
    server.pod("n0", owner="", volumes=[{"emptyDir": {}}])
    version = server.resource_version
    outcome = await cli("drain", "n0", *words)
    assert (outcome.code, server.resource_version) == (1, version)
    assert outcome.err.splitlines()[1:] == [
        "error: n0: not begun",
        f"error: {words[-1]}: the node does not exist",
        "no node is cordoned",
    ]


async def test_nodes_that_cannot_be_read(server: Simulation, cli: Cli) -> None:
    """When the server does not say whether the nodes exist, the timeout should hold for the whole command."""
    server.faults.add(match("get", NODES), faults.NoAnswer(), times=2)
    outcome = await cli("drain", "n0", "n1", "--timeout=5s")
    assert (outcome.code, server.elapsed, server.cordoned("n0")) == (1, 5, False)
    assert "error: n0: time is up" in outcome.err


async def test_the_new_flags(server: Simulation, cli: Cli) -> None:
    """When pods are to go last and volumes have a limit, it should do so, and warn of the volume."""
    storage, web = server.pod("n0", "storage", detaches_after=900), server.pod("n0")
    outcome = await cli("drain", "n0", "--last", "app=storage", "--volume-timeout=9s")
    assert (outcome.code, server.asked, server.elapsed) == (0, [(0, web), (0.5, storage)], 10)
    assert outcome.err.endswith("warning: n0: drained; 1 volume still attached: storage-0\n")
    assert (await cli("drain", "n0", "--wait-for-volumes=false")).out == "n0: drained\n"


@pytest.mark.parametrize("flag", ["--dry-run", "--dry-run=client", "--dry-run=server"])
async def test_a_dry_run(server: Simulation, cli: Cli, flag: str) -> None:
    """When it is a dry run, it should change nothing, and fail only if the drain would need a person."""
    server.pod("n0")
    server.pod("n1", owner="")
    version = server.resource_version
    good, bad = await cli("drain", flag, "n0"), await cli("drain", flag, "n1")
    assert (good.code, good.out, bad.code) == (0, "n0: 1 pod would be evicted: default/web-0\n", 1)
    assert server.resource_version == version


async def test_a_selector_and_json(server: Simulation, cli: Cli) -> None:
    """When nodes are selected by label and time is up for one, stdout should be one document about those nodes."""
    for node in ("n0", "n2"):
        server.patch(NODES, node, {"metadata": {"labels": {"pool": "old"}}})
    server.pod("n2", stops_after=None)
    outcome = await cli("drain", "-l", "pool in (old)", "--timeout", "1m30s", "-o", "json")
    document: Any = outcome.json
    assert (outcome.code, server.elapsed, document["drained"], server.cordoned("n1")) == (1, 90, False, False)
    assert [(one["name"], one["drained"], one["problem"], one["blocked"]) for one in document["nodes"]] == [
        ("n0", True, "", {}),
        ("n2", False, "time is up", {"default/web-0": "terminating"}),
    ]


async def test_a_selector_that_matches_nothing(server: Simulation, cli: Cli) -> None:
    """When no node has the labels, it should say so and change nothing, with the exit code of kubectl."""
    version = server.resource_version
    outcome = await cli("drain", "-l", "pool=none")
    assert (outcome.code, outcome.out, server.resource_version) == (0, "", version)
    assert "nothing is drained" in outcome.err
    server.forbid(NODES, "list")
    assert "or name them" in (await cli("drain", "-l", "pool=none")).error


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        (["n0", "--disable-eviction"], "does not take --disable-eviction: pods are always evicted"),
        (["--skip-wait-for-delete-timeout", "60", "n0"], "does not take --skip-wait-for-delete-timeout"),
        (["n0", "--token=s3cret"], "does not take --token: put it"),
        (["n0", "-shttps://s3cret"], "does not take -s"),
        (["n0", "--insecure-skip-tls-verify"], "does not take --insecure-skip-tls-verify"),
        (["n0", "--v=6"], "does not take --v"),
        (["n0", "-v", "6"], "-v takes no level"),
        (["n0", "--forc"], "does not take --forc"),
        (["n0", "--force=no"], "--force"),
        (["n0", "--dry-run=maybe"], "--dry-run"),
        (["n0", "--timeout=300"], "such as 90s"),
        (["n0", "--pod-selector=a b"], "--pod-selector"),
        (["n0", "pod/web"], "'pod/web' is not the name of a node"),
        (["n0", ""], "'' is not the name of a node"),
        (["n0", "-l", "a=b"], "either"),
        ([], "either"),
        (["-l", ""], "would select every node"),
        (["--selector= "], "would select every node"),
        (["-l", ","], "argument -l"),
    ],
)
async def test_refused(server: Simulation, cli: Cli, arguments: list[str], named: str) -> None:
    """When a flag is not honoured or an argument is wrong, it should be named, without a secret, before any request."""
    error = (await cli("drain", *arguments)).error
    assert (named in error, "s3cret" in error, server.requests) == (True, False, []), error


async def test_texts_from_the_cluster(server: Simulation, cli: Cli) -> None:
    """When a webhook's text has control characters, none should reach the terminal; a missing right should be shown."""
    server.pod("n0")
    server.evictions.deny("\x1b[2Jwait")
    server.forbid(BUDGETS)
    outcome = await cli("drain", "n0", "--timeout=5s")
    assert ("wait" in outcome.out, "\x1b" in outcome.out + outcome.err) == (True, False)
    assert "warning: with the right to list and watch poddisruptionbudgets" in outcome.err


@pytest.mark.parametrize(
    ("called", "name"), [("/bin/kube-informer", "kube-informer"), ("informer/__main__.py", "python -m informer")]
)
@pytest.mark.parametrize("command", [[], ["scan"], ["drain"]])
async def test_help(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], called: str, name: str, command: list[str]
) -> None:
    """When help is shown, it should use the name by which the program was called, and say which command changes a cluster."""
    monkeypatch.setattr(sys, "argv", [called, *command, "--help"])
    with pytest.raises(SystemExit):
        parse(None)
    text = capsys.readouterr().out
    assert text.count(name) >= 2
    assert ("python -m informer" in text) is (name == "python -m informer")
    assert ("changes a cluster" in text) is (command != ["scan"])


@pytest.mark.real_time
@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
async def test_interrupted_at_a_terminal(
    server: Simulation, number: int, code: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a drain is interrupted, its live lines should be removed, and it should say what stays cordoned."""
    monkeypatch.setenv("TERM", "xterm")
    server.budget("web", 1, replaced_after=None)
    for node in ("n0", "n0", "n1"):
        server.pod(node)
    screen, seen = bytearray(), asyncio.Event()
    ours, theirs = pty.openpty()

    def on_output() -> None:
        screen.extend(os.read(ours, 65536))
        if (
            b"n1  1 pod left: disruption budget web allows no disruption on this node" in screen
            and b"n0  1 pod left" in screen
        ):
            seen.set()

    asyncio.get_running_loop().add_reader(ours, on_output)
    try:
        process = await start("drain", "n0", "n1", "n2", stdout=theirs)
        await asyncio.wait_for(seen.wait(), 120)
        process.send_signal(number)
        _, errors = await finished(process)
        await asyncio.sleep(0.1)
    finally:
        asyncio.get_running_loop().remove_reader(ours)
        os.close(ours)
        os.close(theirs)
    assert (process.returncode, screen.endswith(b"A\r \x1b[J\r")) == (code, True)
    assert errors.decode().splitlines()[-1] == "3 nodes stay cordoned. To undo that, run: kubectl uncordon n0 n1 n2"
