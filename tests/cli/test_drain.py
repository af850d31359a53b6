"""`python -m informer drain`: kubectl's flags, what is printed, and the exit code."""

import asyncio
import json
import os
import pty
import signal
import sys
import termios
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from eviction import NodeProgress
from eviction._drains.send.volumes import ATTACHMENTS, CLAIMS
from informer._cli.drain_display import frame
from informer._cli.parser import parse
from informer.testing import faults, match
from informer.testing.eviction import BUDGETS, NODES
from tests.cli.conftest import Cli
from tests.cli.test_main import start
from tests.eviction.drains.simulation import EVICTION, GRACE, TOLERATES, Simulation
from tests.processes import finished

pytestmark = pytest.mark.usefixtures("kubeconfig")


@pytest.fixture
async def server() -> AsyncIterator[Simulation]:
    async with Simulation() as running:
        running.nodes(3)
        yield running


@pytest.mark.long
async def test_kubectl_flags_are_honoured(server: Simulation, cli: Cli) -> None:
    """When `drain` gets flags of `kubectl drain`, such as `--force`, `--grace-period` and `--pod-selector`, it should
    honour them and print its progress as plain lines.
    """
    server.pod("n0", owner="", volumes=[{"emptyDir": {}}])
    stay = [server.pod("n0", "agent", owner="DaemonSet"), server.pod("n1", "db")]
    flags = "--force node/n1 --delete-emptydir-data=true --ignore-daemonsets --grace-period 7 --pod-selector=app!=db"
    outcome = await cli("drain", "n0", *flags.split(), "--timeout=5m", "--dry-run=none")
    assert (outcome.code, outcome.err.splitlines()) == (
        0,
        [f"draining 2 nodes of {server.url} (context fake)", "2 of 2 nodes drained; 1 pod evicted"],
    )
    assert sorted(outcome.out.splitlines()) == [
        "n0: 1 pod not gone yet: default/web-0 (terminating)",
        "n0: drained",
        "n1: drained",
    ]
    assert server.on("n0") + server.on("n1") == stay
    assert [
        json.loads(one.body)["deleteOptions"]["gracePeriodSeconds"] for one in server.requests if EVICTION(one)
    ] == [7]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    "line",
    [
        # kubespray's upgrade, its second attempt, and its fallback
        "--kubeconfig FILE drain --force --ignore-daemonsets --grace-period 300 --timeout 360s --delete-emptydir-data n0",
        (
            "--kubeconfig FILE drain --force --ignore-daemonsets --grace-period 0 --timeout 360s --delete-emptydir-data n0"
            " --pod-selector app!=db"
        ),
        (
            "--kubeconfig FILE drain --force --ignore-daemonsets --grace-period 300 --timeout 360s --delete-emptydir-data n0"
            " --disable-eviction"
        ),
        # minikube's `node delete`
        (
            "drain n0 --force --grace-period=1 --skip-wait-for-delete-timeout=1 --disable-eviction --ignore-daemonsets"
            " --delete-emptydir-data"
        ),
        # the shutdown script of terraform-google-kubernetes-engine
        "--kubeconfig=FILE drain --force=true --ignore-daemonsets=true --delete-local-data n0",
        # the other ways in which kubectl takes its flags
        "drain n0 --ignore-daemonsets --delete-emptydir-data --disable-eviction=false -n prod",
        "--context fake -v 3 -nprod drain n0 --ignore-daemonsets --delete-emptydir-data",
        "-v=2 --request-timeout 30 drain --ignore-daemonsets --delete-emptydir-data -v2 n0 --v 0",
        "drain n0 --ignore-daemonsets --delete-emptydir-data --request-timeout=0 --v=4 --chunk-size=0 --selector=",
        "--cache-dir drain drain -v n0 --ignore-daemonsets --delete-emptydir-data --skip-wait-for-delete-timeout -1",
    ],
)
async def test_kubectl_command_lines_of_public_scripts_work(
    server: Simulation, cli: Cli, kubeconfig: Path, line: str
) -> None:
    """When `drain` is run with the arguments of `kubectl drain` calls from public scripts, it should drain the named
    node and no other.
    """
    server.pod("n0", volumes=[{"emptyDir": {}}])
    agent, other = server.pod("n0", "agent", owner="DaemonSet"), server.pod("n1")
    outcome = await cli(*(word.replace("FILE", str(kubeconfig)) for word in line.split()))
    assert (outcome.code, server.on("n0"), server.on("n1")) == (0, [agent], [other]), outcome.err
    assert ("-n changes nothing" in outcome.err) is ("prod" in line)


@pytest.mark.parametrize(("flag", "verbose"), [("-v", True), ("-v=2", True), ("--v 10", True), ("-v 0", False)])
def test_verbosity_level_is_not_parsed_as_a_node(flag: str, verbose: bool) -> None:
    """When `drain` gets a kubectl verbosity level, as in `--v 10 n0`, it should not treat the number as a node name,
    and should enable verbose logging unless the level is 0.
    """
    options = parse(["drain", *flag.split(), "n0"])
    assert (options.verbose, options.nodes) == (verbose, ["n0"])


async def test_unsupported_leading_flag_is_named_without_its_value(server: Simulation, cli: Cli) -> None:
    """When an unsupported flag precedes the subcommand, as in `--token s3cret drain n0`, the CLI should print an error
    that names the flag but not its value.
    """
    error = (await cli("--token", "s3cret", "drain", "n0")).error
    assert ("does not take --token" in error, "s3cret" in error, server.requests) == (True, False, []), error


@pytest.mark.long
async def test_disable_eviction_bypasses_pdbs_with_a_warning(server: Simulation, cli: Cli) -> None:
    """When the `drain` command is run with `--disable-eviction`, it should delete a pod that a PDB protects, and warn
    that PDBs are bypassed.
    """
    server.budget("web", 0)
    server.pod("n0")
    assert ((await cli("drain", "n0", "--timeout=5m")).code, server.evicted) == (1, [])
    server.asked.clear()
    outcome = await cli("drain", "n0", "--disable-eviction")
    assert (outcome.code, server.on("n0"), server.asked, "bypass" in outcome.err) == (0, [], [], True)


@pytest.mark.long
async def test_strict_fails_on_attached_volumes_and_recreated_pods(server: Simulation, cli: Cli) -> None:
    """When a volume stays attached to a node or an evicted pod is recreated on it, `drain --strict` should exit with 1
    and name that volume or pod.
    """
    server.pod("n0", "db", detaches_after=900)
    server.pod("n1", comes_back=True, tolerations=TOLERATES)
    outcome = await cli("drain", "n0", "n1", "n2", "--strict", "-o", "json")
    document: Any = outcome.json
    assert (outcome.code, document["drained"]) == (1, False)
    assert [(one["drained"], one["volumes"], one["left"]) for one in document["nodes"]] == [
        (False, ["db-0"], []),
        (False, [], ["default/web-2"]),
        (True, [], []),
    ]


async def test_skip_wait_for_delete_timeout_skips_a_stuck_pod(server: Simulation, cli: Cli) -> None:
    """When a pod is still terminating 60 s after its grace period, `drain --skip-wait-for-delete-timeout=60` should
    stop waiting, list the pod as skipped and succeed.
    """
    server.pod("n0", stops_after=None)
    outcome = await cli("drain", "n0", "--skip-wait-for-delete-timeout=60", "--timeout=10m", "-o", "json")
    document: Any = outcome.json
    assert (outcome.code, document["nodes"][0]["skipped"]) == (0, ["default/web-0"])
    assert GRACE + 59 <= server.elapsed <= GRACE + 62


async def test_hung_request_is_retried_after_the_request_timeout(server: Simulation, cli: Cli) -> None:
    """When the API server does not respond to a GET of a node, `kube-informer drain` should retry after
    `--request-timeout` and complete the drain.
    """
    server.faults.add(match("get", NODES), faults.NoAnswer(), times=3)
    assert ((await cli("drain", "n0", "n1", "--request-timeout=2")).code, server.elapsed < 10) == (0, True)


@pytest.mark.long
@pytest.mark.parametrize(
    ("flags", "rounds"),
    [
        ([], [0, 0, 10]),
        (["--parallel=1"], [0, 10, 20]),
        (["--critical-last=false"], [0, 0, 0]),
    ],
)
async def test_parallel_and_critical_last_control_the_eviction_order(
    server: Simulation, cli: Cli, flags: list[str], rounds: list[int]
) -> None:
    """When `drain` gets `--parallel=1`, it should drain one node at a time. With `--critical-last=false`, it should
    evict system-critical pods together with the other pods instead of after them.
    """
    server.pod("n0", "web", stops_after=10)
    server.pod("n0", "dns", stops_after=10, priorityClassName="system-cluster-critical")
    server.pod("n1", "db", stops_after=10)
    assert (await cli("drain", "n0", "n1", *flags)).code == 0
    assert [round(time, -1) for time, _, _ in server.evicted] == rounds


@pytest.mark.long
@pytest.mark.parametrize(("flags", "together"), [([], False), (["--keep-one-ready=false"], True)])
async def test_replicas_are_evicted_together_only_without_keep_one_ready(
    server: Simulation, cli: Cli, flags: list[str], together: bool
) -> None:
    """When the `drain` command evicts both replicas of a workload that has no PDB, it should evict them one after the
    other. With `--keep-one-ready=false`, it should evict both at once.
    """
    for node in ("n0", "n1"):
        server.pod(node, stops_after=10)
    assert (await cli("drain", "n0", "n1", *flags)).code == 0
    (first, *_), (second, *_) = server.evicted
    assert (first == second) is together


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize(
    ("flags", "code"),
    [("--dry-run=server", 1), ("--dry-run=server --timeout=1m", 1), ("--dry-run=client", 0), ("--dry-run", 0)],
)
async def test_blocking_pdb_fails_only_a_server_dry_run(server: Simulation, cli: Cli, flags: str, code: int) -> None:
    """When a PDB can never allow a disruption, `drain --dry-run=server` should exit with 1 and `--dry-run=client` with
    0, as in kubectl. Both should name the PDB.
    """
    server.budget("web", 0)
    server.pod("n0")
    outcome = await cli("drain", "n0", *flags.split(), "-o", "json")
    document: Any = outcome.json
    assert (outcome.code, document["nodes"][0]["failed"], "budget web" in outcome.err) == (code, bool(code), True)


async def test_early_interrupt_reports_evictions_in_progress(
    server: Simulation, cli: Cli, capsys: pytest.CaptureFixture[str]
) -> None:
    """When `drain` is interrupted just after its first eviction, its final report should list the pod as terminating
    instead of describing the drain as "not begun".
    """
    server.pod("n0", stops_after=None)
    server.pod("n0", "db")
    server.faults.add(EVICTION, faults.NoAnswer())
    draining = asyncio.create_task(cli("drain", "n0"))
    await asyncio.sleep(0.1)
    draining.cancel()
    await asyncio.wait([draining])
    said = capsys.readouterr().err
    assert (len(server.evicted), "not begun" in said, "(terminating)" in said) == (1, False, True), said


async def test_interrupt_suggests_uncordon_if_the_server_does_not_respond(server, cli):
    """When `drain` is interrupted and its last read of the nodes times out, it should still say how to uncordon them."""
    server.pod("n0", stops_after=None)
    server.later(1, lambda: server.faults.add(match(), faults.NoAnswer(), times=None))
    server.later(2, signal.raise_signal, signal.SIGTERM)
    outcome = await asyncio.create_task(cli("drain", "n0"))
    assert outcome.err.splitlines()[-1] == "1 node may be cordoned. To undo that, run: kubectl uncordon n0"
    assert outcome.code == 143


async def test_sigterm_before_the_drain_changes_nothing(server: Simulation, cli: Cli) -> None:
    """When the `drain` command receives SIGTERM while it is still listing the nodes, it should exit with 143 and change
    nothing in the cluster.
    """
    server.faults.add(match("list", NODES), faults.NoAnswer())
    server.later(1, signal.raise_signal, signal.SIGTERM)
    version = server.resource_version
    assert ((await asyncio.create_task(cli("drain", "-l", "pool"))).code, server.resource_version) == (143, version)


def test_progress_of_many_nodes_fits_the_terminal() -> None:
    """When 30 nodes with long names are being drained, the progress display should fit an 80-column terminal by
    grouping the nodes that are blocked for the same reason.
    """
    closed = "disruption budget web allows no disruption even with all its pods ready: add a replica or lower its minAvailable"
    names = [f"ip-10-0-{number}-142.eu-central-1.compute.internal" for number in range(30)]
    states = [NodeProgress(names[0], done=True, evicted=("shop/db-0",))]
    states += [
        NodeProgress(name, blocked={f"shop/{name}": closed, f"db/{name}": "terminating"}) for name in names[1:-1]
    ]
    states += [NodeProgress(names[-1], failed=True, blocked={"shop/debug": "no controller: force=True evicts it"})]
    lines = frame(states, 79, 23)
    assert max(map(len, lines)) <= 79
    assert "\n".join(lines).replace("\n  ", " ").splitlines() == [
        "1 of 30 nodes drained, 1 failed; 1 pod evicted, 57 still there",
        f"FAILED: 1 pod on {names[-1]}: no controller: --force evicts it",
        f"28 pods on {names[1]} and 27 other nodes: {closed}",
        f"28 pods on {names[1]} and 27 other nodes: terminating",
    ]
    assert frame(states, 79, 5)[3:] == ["and 2 other reasons"]
    assert len(frame(states, 2, 1)) == 1


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("flag", "pod"),
    [
        ("--force", {"owner": ""}),
        ("--delete-emptydir-data", {"volumes": [{"emptyDir": {}}]}),
        ("--ignore-daemonsets", {"owner": "DaemonSet"}),
    ],
)
async def test_missing_flag_is_named_and_nothing_is_evicted(server: Simulation, cli: Cli, flag: str, pod: Any) -> None:
    """When evicting a pod requires a flag that is off, such as `--force` for an unmanaged pod, `drain` should evict
    nothing, name the flag, and print the command that uncordons the node.
    """
    server.pod("n0", **pod)
    outcome = await cli("drain", "n0", f"{flag}=false", "--context", "fake")
    _, first, last = outcome.err.splitlines()
    assert (outcome.code, server.asked, f": {flag} " in first) == (1, [], True)
    assert last == "1 node stays cordoned. To undo that, run: kubectl uncordon --context=fake n0"


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("words", "advice"),
    [
        (["n0", "n1"], ["in addition, 1 node stays cordoned. To undo that, run: kubectl uncordon n0"]),
        (["-l", "pool"], ["in addition, 1 node stays cordoned. To undo that, run: kubectl uncordon n0"]),
        (["n1"], []),
        (["n0", "n1", "n9"], []),
    ],
)
async def test_previously_cordoned_node_gets_no_uncordon_advice(
    server: Simulation, cli: Cli, words: list[str], advice: list[str]
) -> None:
    """When the `drain` command fails, it should suggest `kubectl uncordon` only for the nodes that it cordoned itself,
    and not for a node that was already cordoned.
    """
    for node in ("n0", "n1"):
        server.patch(NODES, node, {"metadata": {"labels": {"pool": "old"}}, "spec": {"unschedulable": node == "n1"}})
        server.pod(node, owner="")
    lines = (await cli("drain", *words)).err.splitlines()
    assert lines[-1 - len(advice) :] == ["1 node had already been cordoned, not by this drain: n1", *advice]


@pytest.mark.parametrize(
    ("verb", "last"),
    [
        ("patch", "1 node may be cordoned. To undo that, run: kubectl uncordon n0"),
        ("get", "no node is cordoned by this drain"),
    ],
)
async def test_timeout_suggests_uncordon_only_if_a_cordon_was_sent(
    server: Simulation, cli: Cli, verb: str, last: str
) -> None:
    """When the API server stops responding and `drain` times out, it should suggest `kubectl uncordon` only if it had
    already sent a cordon request, which may have taken effect.
    """
    server.faults.add(match(verb, NODES), faults.NoAnswer(), times=None)
    server.later(1, lambda: server.faults.add(match(), faults.NoAnswer(), times=None))
    assert (await cli("drain", "n0", "--timeout=5s")).err.splitlines()[-1] == last


@pytest.mark.parametrize("words", [["n9"], ["--force", "false"], ["--delete-emptydir-data", "0"]])
async def test_unknown_node_fails_before_any_change(server: Simulation, cli: Cli, words: list[str]) -> None:
    """When one of the named nodes does not exist, `drain` should fail without changing anything, like kubectl. This
    includes `--force false`, where `false` is parsed as a node name.
    """
    server.pod("n0", owner="", volumes=[{"emptyDir": {}}])
    version = server.resource_version
    outcome = await cli("drain", "n0", *words)
    assert (outcome.code, server.resource_version) == (1, version)
    assert outcome.err.splitlines()[1:] == [
        "error: n0: not begun",
        f"error: {words[-1]}: the node does not exist",
        "0 of 2 nodes drained, 1 failed; 0 pods evicted",
        "no node is cordoned",
    ]


async def test_timeout_covers_the_node_lookup(server: Simulation, cli: Cli) -> None:
    """When the initial GET requests for the nodes hang, `drain --timeout=5s` should still exit with an error after 5 s."""
    server.faults.add(match("get", NODES), faults.NoAnswer(), times=2)
    outcome = await cli("drain", "n0", "n1", "--timeout=5s")
    assert (outcome.code, server.elapsed, server.cordoned("n0")) == (1, 5, False)
    assert "error: n0: time is up" in outcome.err


@pytest.mark.long
@pytest.mark.parametrize("flag", ["--skip-wait-for-delete-timeout", "--volume-timeout"])
async def test_leftover_fails_the_command_unless_a_flag_accepts_it(server: Simulation, cli: Cli, flag: str) -> None:
    """When a pod may still be running or a volume stays attached, it should exit with 1 and name the flag that accepts it."""
    if flag == "--volume-timeout":
        server.pod("n0", detaches_after=900)
    else:
        server.pod("n0", stops_after=None)
        server.report("n0", "Unknown")
    outcome = await cli("drain", "n0")
    assert (outcome.code, f"{flag} accepts that" in outcome.err) == (1, True)
    assert (await cli("drain", "n0", flag, "1s" if flag == "--volume-timeout" else "1")).code == 0


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("mode", ["--dry-run=client", "--dry-run=server", "--dry-run=server --timeout=1m"])
async def test_dry_run_of_an_unreachable_node(server: Simulation, cli: Cli, mode: str) -> None:
    """When an unreachable node has a pod, a dry run should exit with the code that the real drain would have."""
    server.pod("n0")
    server.report("n0", "Unknown")
    skip = "--skip-wait-for-delete-timeout=1"
    codes = [(await cli("drain", "n0", *mode.split(), *flags)).code for flags in ([], [skip], [skip, "--strict"])]
    assert codes == [1, 0, 1]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    "mode", ["--dry-run=client", "--dry-run=server", "--dry-run=server --timeout=1m", "--timeout=1m"]
)
async def test_only_strict_needs_more_permissions_than_kubectl(server: Simulation, cli: Cli, mode: str) -> None:
    """When the user may not read claims or VolumeAttachments, it should fail only with `--strict`, and not cordon then."""
    server.pod("n0")
    server.pod("n0", "agent", owner="DaemonSet", detaches_after=1)
    server.forbid(ATTACHMENTS)
    server.forbid(CLAIMS)
    command = ["drain", "n0", "--ignore-daemonsets", *mode.split()]
    strict = await cli(*command, "--strict")
    assert (strict.code, server.cordoned("n0"), server.evicted) == (1, False, [])
    assert "needs permission to list volumeattachments" in strict.out + strict.err
    assert (await cli(*command)).code == 0


@pytest.mark.parametrize("mode", ["--dry-run=client", "--dry-run=server"])
async def test_dry_run_fails_for_the_volume_of_an_unreachable_node(server: Simulation, cli: Cli, mode: str) -> None:
    """When an unreachable node has a volume of no pod, it should exit with 1 unless a flag accepts that volume."""
    server.pod("n0")
    server.attach("n0", "data", 1)
    server.report("n0", "Unknown")
    command = ["drain", "n0", mode, "--skip-wait-for-delete-timeout=1"]
    outcome = await cli(*command)
    assert (outcome.code, "--volume-timeout accepts that" in outcome.out) == (1, True)
    assert (await cli(*command, "--volume-timeout=1s")).code == 0


async def test_uncordoned_node_fails_the_command(server: Simulation, cli: Cli) -> None:
    """When someone uncordons a drained node while the command waits for another node, it should exit with 1."""
    server.pod("n1", stops_after=9)
    server.later(3, server.patch, NODES, "n0", {"spec": {"unschedulable": None}})
    outcome = await cli("drain", "n0", "n1")
    assert (outcome.code, "error: n0: another client uncordoned the node" in outcome.err) == (1, True)


@pytest.mark.long
async def test_flags_control_eviction_order_and_the_wait_for_volumes(server: Simulation, cli: Cli) -> None:
    """When the `drain` command is run with `--last app=storage --volume-timeout=9s`, it should evict the storage pod
    last. If that pod's volume is still attached after 9 s, the command should succeed with a warning.
    """
    storage, web = server.pod("n0", "storage", detaches_after=900), server.pod("n0")
    outcome = await cli("drain", "n0", "--last", "app=storage", "--volume-timeout=9s")
    assert (outcome.code, server.asked, server.elapsed) == (0, [(0, web), (0.5, storage)], 10)
    assert outcome.err.endswith("warning: n0: drained; 1 volume still attached: storage-0\n")
    assert (await cli("drain", "n0", "--wait-for-volumes=false")).out == "n0: drained\n"


@pytest.mark.parametrize("flag", ["--dry-run", "--dry-run=client", "--dry-run=server"])
async def test_dry_run_changes_nothing(server: Simulation, cli: Cli, flag: str) -> None:
    """When the `drain` command is run with `--dry-run`, it should print the pods that it would evict and change
    nothing. It should exit with 1 if a pod would need `--force`.
    """
    server.pod("n0")
    server.pod("n1", owner="")
    version = server.resource_version
    good, bad = await cli("drain", flag, "n0"), await cli("drain", flag, "n1")
    assert (good.code, good.out, bad.code) == (0, "n0: 1 pod would be evicted: default/web-0\n", 1)
    assert server.resource_version == version


@pytest.mark.long
async def test_json_output_covers_the_selected_nodes(server: Simulation, cli: Cli) -> None:
    """When `drain -l SELECTOR -o json` drains one matching node and times out on another, it should print one JSON
    document with the result for each of those two nodes, and exit with 1.
    """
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
    assert [(one["failed"], one["timedOut"]) for one in document["nodes"]] == [(False, False), (True, True)]


async def test_json_output_of_a_drained_node_has_stable_keys(server: Simulation, cli: Cli) -> None:
    """When a node is drained, `-o json` should print the keys that scripts read, and exit with 0."""
    server.pod("n0")
    server.pod("n0", "agent", owner="DaemonSet")
    outcome = await cli("drain", "n0", "--ignore-daemonsets", "-o", "json")
    document: Any = outcome.json
    assert (outcome.code, document["drained"]) == (0, True)
    assert document["nodes"] == [
        {
            "name": "n0",
            "drained": True,
            "failed": False,
            "timedOut": False,
            "dryRun": False,
            "problem": "",
            "blocked": {},
            "evicted": ["default/web-0"],
            "left": [],
            "unconfirmed": [],
            "skipped": [],
            "volumes": [],
        }
    ]


async def test_selector_that_matches_no_node_exits_with_0(server: Simulation, cli: Cli) -> None:
    """When the label selector of `drain -l` matches no node, the command should say so, change nothing and exit with 0,
    like kubectl.
    """
    version = server.resource_version
    outcome = await cli("drain", "-l", "pool=none")
    assert (outcome.code, outcome.out, server.resource_version) == (0, "", version)
    assert "nothing is drained" in outcome.err
    server.forbid(NODES, "list")
    assert "or name them" in (await cli("drain", "-l", "pool=none")).error


@pytest.mark.quick_cases(15)
@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        (["n0", "--token=s3cret"], "does not take --token; put that setting"),
        (["n0", "-shttps://s3cret"], "does not take -s"),
        (["n0", "--insecure-skip-tls-verify"], "does not take --insecure-skip-tls-verify"),
        (["n0", "--v=high"], "does not take --v"),
        (["n0", "--parallel=-1"], "a number of nodes"),
        (["n0", "--forc"], "does not take --forc"),
        (["n0", "--force=no"], "--force"),
        (["n0", "--dry-run=maybe"], "--dry-run"),
        (["n0", "--timeout=300"], "such as 90s"),
        (["n0", "--pod-selector=a b"], "--pod-selector"),
        (["n0", "pod/web"], "'pod/web' is not a valid node name"),
        (["n0", ""], "'' is not a valid node name"),
        (["n0", "-l", "a=b"], "either"),
        ([], "either"),
        (["-l", ""], "would select every node"),
        (["--selector= "], "would select every node"),
        (["-l", ","], "argument -l"),
    ],
)
async def test_invalid_arguments_are_rejected_before_any_request(
    server: Simulation, cli: Cli, arguments: list[str], named: str
) -> None:
    """When `drain` gets an invalid argument or an unsupported kubectl flag such as `--token=...`, it should name the
    argument, print no secret value, and send no request.
    """
    error = (await cli("drain", *arguments)).error
    assert (named in error, "s3cret" in error, server.requests) == (True, False, []), error


async def test_blocked_drain_explains_itself_without_raw_escape_codes(server: Simulation, cli: Cli) -> None:
    """When a webhook denies an eviction with a message that contains terminal escape codes, `kube-informer drain`
    should print the message without letting those codes reach the terminal.
    """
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
async def test_help_uses_the_invoked_program_name(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], called: str, name: str, command: list[str]
) -> None:
    """When the CLI is invoked as `kube-informer` or as `python -m informer`, `--help` should use that same name. It
    should also say that `drain` changes a cluster.
    """
    monkeypatch.setattr(sys, "argv", [called, *command, "--help"])
    with pytest.raises(SystemExit):
        parse(None)
    text = capsys.readouterr().out
    assert text.count(name) >= 2
    assert ("python -m informer" in text) is (name == "python -m informer")
    assert ("changes a cluster" in text) is (command != ["scan"])


@pytest.mark.long
@pytest.mark.real_time
@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
async def test_interrupt_restores_the_terminal_and_lists_cordoned_nodes(
    server: Simulation, number: int, code: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When `drain` receives SIGINT or SIGTERM, it should erase its progress display, turn terminal echo back on, and
    print the `kubectl uncordon` command for the nodes that stay cordoned.
    """
    monkeypatch.setenv("TERM", "xterm")
    server.budget("web", 1, replaced_after=None)
    for node in ("n0", "n0", "n1"):
        server.pod(node)
    screen, seen = bytearray(), asyncio.Event()
    ours, theirs = pty.openpty()

    def on_output() -> None:
        screen.extend(os.read(ours, 65536))
        if b"1 of 3 nodes drained; 1 pod evicted, 2 still there" in screen:
            seen.set()

    asyncio.get_running_loop().add_reader(ours, on_output)
    try:
        process = await start("drain", "n0", "n1", "n2", stdout=theirs)
        await asyncio.wait_for(seen.wait(), 120)
        echoes = [termios.tcgetattr(theirs)[3] & termios.ECHO]
        process.send_signal(number)
        _, errors = await finished(process)
        echoes += [termios.tcgetattr(theirs)[3] & termios.ECHO]
        await asyncio.sleep(0.1)
    finally:
        asyncio.get_running_loop().remove_reader(ours)
        os.close(ours)
        os.close(theirs)
    assert echoes == [0, termios.ECHO]  # or else Enter would leave old lines behind
    assert (process.returncode, screen.endswith(b"A\r \x1b[J\r")) == (code, True)
    assert errors.decode().splitlines()[-1] == "3 nodes stay cordoned. To undo that, run: kubectl uncordon n0 n1 n2"


async def test_dry_run_names_a_missing_node(server: Simulation, cli: Cli) -> None:
    """When `drain --dry-run=server` is given two nodes and one does not exist, the command should name the missing node
    in an error and exit with 1.
    """
    outcome = await cli("drain", "n0", "n9", "--dry-run=server")
    assert (outcome.code, outcome.err.count("error: n9: the node does not exist")) == (1, 1)


@pytest.mark.parametrize(("mode", "code"), [("server", 1), ("client", 0)])
async def test_failing_evictions_fail_a_server_dry_run(server: Simulation, cli: Cli, mode: str, code: int) -> None:
    """When the API server responds to evictions with a 500, `kube-informer drain --dry-run=server` should print the
    error and exit with 1. With `--dry-run=client`, it should exit with 0, as kubectl does.
    """
    server.pod("n0")
    server.faults.add(EVICTION, faults.status_answer(500, "InternalError", "etcd is away"), times=None)
    outcome = await cli("drain", "n0", f"--dry-run={mode}")
    assert (outcome.code, "etcd is away" in outcome.out) == (code, True)
