"""Runs each measurement in a process of its own, row after row and round after round, and takes medians and ratios."""

import json
import os
import statistics
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from urllib.request import urlopen

from attrs import frozen

from tests.bench import peers
from tests.bench.measure import COUNTING
from tests.bench.process import Bursts
from tests.bench.rows import Row

ROOT = Path(__file__).parents[2]
PEER = "INFORMER_BENCH_CLIENT_GO"
SECONDS = 600.0
"""For one run; a row that needs longer is left out."""
_IMPORT = """
import json, time
began = time.process_time()
import informer
print(json.dumps({"import informer": (time.process_time() - began) * 1e3}))
"""

Figures = dict[str, dict[str, float]]


class LeftOutError(Exception):
    """A row cannot be measured here; the text says why."""


@frozen
class Server:
    """The benchmark's server.

    Attributes:
        kubeconfig: leads to it.
        control: the URL of what brings updates.
        real: whether it is a real API server.
    """

    kubeconfig: str
    control: str
    real: bool = False


@contextmanager
def serving(objects: int, real: Sequence[str] = ()) -> Iterator[Server]:
    """The benchmark's server as a process of its own, or the `real` one with that kubeconfig and that URL of its etcd."""
    with TemporaryDirectory() as directory:
        module, kubeconfig = ("real", real[0]) if real else ("server", f"{directory}/kubeconfig")
        command = [sys.executable, "-m", f"tests.bench.{module}", f"{objects}", *(real or [directory])]
        with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as server:
            assert server.stdout is not None
            try:
                yield Server(kubeconfig, f"http://127.0.0.1:{int(server.stdout.readline())}", real=bool(real))
            finally:
                server.kill()


def once(spec: dict[str, Any], *, counting: bool = False) -> Any:
    """One run of `tests.bench.worker`, under callgrind if instructions are to be counted.

    Raises:
        LeftOutError: it failed or took too long.
    """
    command = [sys.executable, "-m", "tests.bench.worker", json.dumps(spec)]
    environment = dict(os.environ)
    if spec["row"] == "import":  # the worker has imported it before it can measure
        command[1:] = ["-c", _IMPORT]
    if spec["row"] == "in a thread":  # the worker's event loop and imports would add to the peers' memory
        command[2] = "tests.bench.in_thread"
    if spec["row"] == "kubernetes":
        command[0] = environment.get("INFORMER_BENCH_KUBERNETES", command[0])
    if spec["row"] == "client-go":
        command = [environment.get(PEER, ""), json.dumps(spec)]
        # It begins with a LIST, as we do. A stream is its default, and dearer.
        environment["KUBE_FEATURE_WatchListClient"] = "true" if spec.get("streamed") else "false"
    if counting:
        options = ["--tool=callgrind", "--instr-atstart=no", "--callgrind-out-file=/dev/null", "--quiet"]
        command = ["valgrind", *options, *command]
        environment |= {COUNTING: "1", "PYTHONHASHSEED": "0"}
    try:
        if not command[0]:
            if (prebuilt := peers.find()) is None:
                raise LeftOutError(f"build tests/bench/client-go, and name the program in {PEER}")
            return peers.client_go(prebuilt, spec, environment, SECONDS)
        done = subprocess.run(
            command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=SECONDS, check=True
        )
    except subprocess.TimeoutExpired:
        raise LeftOutError(f"took more than {SECONDS:.0f} s") from None
    except subprocess.CalledProcessError as error:
        raise LeftOutError((error.stderr.strip().splitlines() or ["failed"])[-1]) from None
    return json.loads(done.stdout.splitlines()[-1])


def measure(row: Row, server: Server, objects: int, bursts: Bursts, *, counting: bool = False) -> Figures:
    """One run of a row: the figures of its list as `objects`, and those of each burst under its rate."""
    go = f"{server.control}/{row.spec.get('resource', 'pods')}/go"
    more = {"kubeconfig": server.kubeconfig, "go": go, "objects": objects, "bursts": bursts}
    figures: dict[str, Any] = once({**row.spec, **more}, counting=counting)
    if server.real and bursts:
        rate, events = bursts[-1]
        # The client has exited, so this includes the time that the server needed to send any backlog.
        if (seconds := _get(server, "server-cpu")) is not None:
            figures[f"{rate}"]["server_cpu_us"] = seconds / events * 1e6
    written = _get(server, "written")
    for costs in figures.values():
        if len(handled := costs.pop("handled", {})) > 1:
            costs.update(delays(written, handled))
    return figures


def _get(server: Server, path: str) -> Any:
    with urlopen(f"{server.control}/{path}", timeout=SECONDS) as answer:
        return json.load(answer)


def delays(written: dict[str, float], handled: dict[str, float]) -> dict[str, float]:
    """The delay from write to handler, and the rate that was reached, from the times of each version.

    The rate counts from the first write to the last handler call, so it drops if the writer, the server or the client
    falls behind.
    """
    waited = [(at - written[version]) * 1e3 for version, at in handled.items()]
    percentiles = statistics.quantiles(waited, n=100, method="inclusive")
    seconds = max(handled.values()) - min(written[version] for version in handled)
    return {"median_ms": percentiles[49], "p99_ms": percentiles[98], "rate": (len(handled) - 1) / seconds}


def compare(
    rows: Sequence[Row], objects: int, bursts: Bursts, runs: int, real: Sequence[str] = ()
) -> list[dict[str, Any]]:
    """Run every row in turn, so often. A ratio is taken between a row and its peer of the same round."""
    found: dict[str, list[Figures]] = {row.name: [] for row in rows}
    notes: dict[str, str] = {}
    with serving(objects, real) as server:
        for row in (row for _ in range(runs) for row in rows if row.name not in notes):
            try:
                found[row.name].append(measure(row, server, objects, bursts))
            except LeftOutError as error:
                notes[row.name] = f"{error}"
            print(row.name, notes.get(row.name) or _short(found[row.name][-1]), file=sys.stderr, flush=True)
    return [
        {"row": row.name, "left_out": notes[row.name]}
        if row.name in notes
        else {"row": row.name, **_summary(found[row.name], found.get(row.peer, []))}
        for row in rows
    ]


def _summary(mine: list[Figures], peer: list[Figures]) -> dict[str, Any]:
    summary: dict[str, Any] = {}
    for part in mine[0]:
        summary[part] = {key: statistics.median(run[part][key] for run in mine) for key in mine[0][part]}
        if len(peer) == len(mine):
            ratios = [one[part]["cpu_us"] / two[part]["cpu_us"] for one, two in zip(mine, peer, strict=True)]
            summary[part]["x_peer"] = statistics.median(ratios)
    return summary


def _short(figures: Figures) -> str:
    return ", ".join(f"{part}: {costs['cpu_us']:.0f} µs" for part, costs in figures.items())
