"""`python -m tests.bench.commands [--part PART] [--out docs]`: `scan`, `watch` and `drain` beside kubectl.

Each figure is that of a whole process, including its startup. Each part starts a control plane of its own, and uses the
kubectl that comes with it.
"""

import argparse
import asyncio
import json
import os
import platform
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import IO, Any

from attrs import frozen

import informer
from tests import controlplane
from tests.bench.objects import namespace
from tests.bench.process import bring_updates
from tests.bench.report import describe_runs, processor, put_into, table
from tests.bench.runs import ROOT, Server, serving
from tests.real.clusters import Cluster, cluster_of
from tests.real.draining import Pool

Figures = dict[str, float]
Results = dict[str, Any]

OURS = (sys.executable, "-m", "informer")
OBJECTS = 5_000
SCOPES = {
    50: ("-n", namespace(0)),
    500: ("-A", "-l", f"team in ({','.join(map(namespace, range(10)))})"),
    OBJECTS: ("-A",),
}
"""The flags that select so many of the cluster's objects."""
CHANGES_PER_SECOND = 100
"""At several times this rate, kubectl can fall so far behind that its watch ends."""
FLEETS = ((1, 3), (1, 30), (10, 300))
"""The nodes and the pods of each drain."""
_BLOCKING_DRAIN = """
import sys
from eviction.blocking import drain
from informer.blocking import connect
with connect() as client:
    drain(client, sys.argv[1:])
"""
DRAINS = {
    "ours": (*OURS, "drain"),
    "blocking": (sys.executable, "-c", _BLOCKING_DRAIN),
    "kubectl": ("kubectl", "drain"),
}


@contextmanager
def timing(command: Sequence[str], figures: Figures, *, exit_codes: Sequence[int] = (0,)) -> Iterator[subprocess.Popen]:
    """Yield a running command whose stdout is a pipe. After the block, wait for its exit and fill in `figures`.

    Raises:
        RuntimeError: The command ended with another exit code, so its figures mean nothing.
    """
    with TemporaryDirectory() as directory, Path(directory, "stderr").open("w+") as stderr:
        file = Path(directory, "figures.json")
        timed = [sys.executable, "-S", Path(__file__).with_name("timed.py"), file, *command]
        with subprocess.Popen(timed, cwd=ROOT, stdout=subprocess.PIPE, stderr=stderr, process_group=0) as process:
            try:
                yield process
                while process.stdout.read(1 << 16):
                    pass
            except BaseException:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                raise
        if process.returncode not in exit_codes:
            stderr.seek(0)
            raise RuntimeError(f"{' '.join(command)} exited with {process.returncode}: {stderr.read()}")
        figures |= json.loads(file.read_text())


def to_the_end(command: Sequence[str], *, exit_code: int = 0) -> Figures:
    """Measure a command that ends by itself."""
    figures: Figures = {}
    with timing(command, figures, exit_codes=[exit_code]):
        pass
    return figures


@frozen
class Scan:
    """`scan` with one check, beside the kubectl command whose output one would pipe into `jq`."""

    name: str
    objects: int
    check: str = "duration:spec.nodeDrainTimeout"
    exit_code: int = 0
    flags: Sequence[str] = ()

    def ours(self, _server: Server) -> Figures:
        command = [*OURS, "scan", "workloads", *SCOPES[self.objects], "--check", self.check, *self.flags]
        return to_the_end(command, exit_code=self.exit_code)

    def kubectl(self, _server: Server) -> Figures:
        return to_the_end(["kubectl", "get", "workloads", *SCOPES[self.objects], "-o", "json"])


@frozen
class Watch:
    """`watch` beside `kubectl get --watch`, until each has listed the pods and printed a line for each change."""

    name: str
    objects: int
    changes: int = 0

    def ours(self, server: Server) -> Figures:
        return self._follow(server, [*OURS, "watch"], b"synced: ", 1)

    def kubectl(self, server: Server) -> Figures:
        return self._follow(server, ["kubectl", "get", "--watch", "--output-watch-events"], b"ADDED", self.objects)

    def _follow(self, server: Server, command: list[str], listed: bytes, lines: int) -> Figures:
        figures: Figures = {}
        interrupted = [128 + signal.SIGINT, 256 - signal.SIGINT, 1]  # kubectl's code depends on when the signal comes
        with timing([*command, "pods", *SCOPES[self.objects]], figures, exit_codes=interrupted) as process:
            read_lines(process.stdout, listed, lines)
            if self.changes:
                bring_updates(f"{server.control}/pods/go", CHANGES_PER_SECOND, self.changes)
                read_lines(process.stdout, b"MODIFIED", self.changes)
            os.killpg(process.pid, signal.SIGINT)
        return figures


def read_lines(output: IO[bytes], word: bytes, count: int) -> None:
    """Read until so many lines have contained a word."""
    while count:
        line = output.readline()
        if not line:
            raise RuntimeError(f"the command ended while {count} lines with {word.decode()!r} were still expected")
        count -= word in line


READS = (
    Scan("`scan`, 50 custom resources", 50),
    Scan("… 500", 500),
    Scan("… 5,000", OBJECTS),
    Scan("… 5,000, all invalid", OBJECTS, "integer:spec.nodeDrainTimeout", exit_code=1),
    Watch("`watch`, 50 pods", 50),
    Watch("… 500", 500),
    Watch("… 5,000", OBJECTS),
    Watch("… 5,000, and 1,000 changes in 10 s", OBJECTS, 10 * CHANGES_PER_SECOND),
)


def reads(directory: Path, runs: int) -> list[Results]:
    """Measure `scan` and `watch`, each directly before its peer."""
    kubeconfig = controlplane.start(directory, controllers=False)
    etcd = f"http://127.0.0.1:{int((directory / 'etcd.port').read_text())}"
    rows = [{"row": one.name, "ours": [], "kubectl": []} for one in READS]
    with serving(OBJECTS, [f"{kubeconfig}", etcd]) as server:
        READS[0].ours(server)  # fills the bytecode cache
        READS[0].kubectl(server)  # fills kubectl's cache of discovery
        for _ in range(runs):
            for one, row in zip(READS, rows, strict=True):
                row["ours"].append(one.ours(server))
                row["kubectl"].append(one.kubectl(server))
                print(one.name, row["ours"][-1], row["kubectl"][-1], file=sys.stderr, flush=True)
    return rows


def drains(directory: Path, runs: int) -> list[Results]:
    """Measure the three ways to drain, each with new nodes and pods."""

    async def measure(kubeconfig: Path) -> list[Results]:
        rows = []
        async with cluster_of(kubeconfig, core=True, package="kubernetes_asyncio") as cluster:
            for command in DRAINS.values():
                await _drain(cluster, command, 1, 1)  # fills the caches of bytecode and discovery
            for nodes, pods in FLEETS:
                row: Results = {"row": f"{nodes} node{'s' * (nodes > 1)}, {pods} pods"}
                for _ in range(runs):
                    for name, command in DRAINS.items():
                        row.setdefault(name, []).append(await _drain(cluster, command, nodes, pods))
                        print(row["row"], name, row[name][-1], file=sys.stderr, flush=True)
                rows.append(row)
        return rows

    return asyncio.run(measure(controlplane.start(directory)))


async def _drain(cluster: Cluster, command: Sequence[str], nodes: int, pods: int) -> Figures:
    pool = Pool(cluster, await cluster.namespace())
    names = await pool.nodes(nodes)
    await pool.app("web", pods)
    await pool.nodes(pods // 200 + 1)  # for the replacements
    figures = await asyncio.to_thread(to_the_end, [*command, *names])
    assert not await pool.pods(*names)
    return figures


@frozen
class Part:
    """One table of the manual.

    Attributes:
        measure: Starts a control plane in a directory, and returns the rows with so many runs of each program.
        runs: The default number of runs.
        place: The name of the table's place on the page.
        programs: The heading for each program, by its key in a row.
    """

    measure: Callable[[Path, int], list[Results]]
    runs: int
    place: str
    programs: dict[str, str]


PARTS = {
    "reads": Part(reads, 3, "scans and watches", {"ours": "kube-informer", "kubectl": "kubectl"}),
    "drains": Part(
        drains, 1, "drain commands", {"ours": "`drain`", "blocking": "`eviction.blocking`", "kubectl": "kubectl"}
    ),
}
_COLUMNS = (("Time, s", "seconds", 2), ("CPU time, s", "cpu_seconds", 2), ("Peak memory, MB", "megabytes", 0))


def page_tables(results: Results) -> dict[str, str]:
    """Return the manual's tables for which there are results, by the name of their place on the page."""
    return {part.place: _table(results[name], part.programs) for name, part in PARTS.items() if name in results}


def _table(found: Results, programs: dict[str, str]) -> str:
    def cell(row: Results, key: str, digits: int) -> str:
        return " / ".join(f"{median(run[key] for run in row[program]):.{digits}f}" for program in programs)

    heads = [" / ".join(programs.values()), *(head for head, _, _ in _COLUMNS)]
    lines = [[row["row"], *(cell(row, key, digits) for _, key, digits in _COLUMNS)] for row in found["rows"]]
    return table(heads, lines, f"{describe_runs(found['runs'])}; {found['machine']}.")


def _measure(part: Part, runs: int) -> Results:
    load = os.getloadavg()[0]
    with controlplane.scratch_directory() as directory:
        os.environ["PATH"] = f"{directory / 'bin'}{os.pathsep}{os.environ['PATH']}"
        os.environ["KUBECONFIG"] = f"{directory / 'kubeconfig'}"
        os.environ["KUBECACHEDIR"] = f"{directory / 'cache'}"
        rows = part.measure(directory, runs)
        versions = json.loads(subprocess.check_output(["kubectl", "version", "-o", "json"]))
    machine = (
        f"{processor()}, load average {load:.1f} at the start; kube-informer {informer.__version__},"
        f" Python {platform.python_version()}, kubectl {versions['clientVersion']['gitVersion']}, {time.strftime('%Y-%m-%d')}"
    )
    return {"machine": machine, "runs": runs, "rows": rows}


def run(out: Path, parts: Sequence[str], runs: int | None) -> None:
    """Measure, and write the figures into a directory, and into its page if it has one."""
    file, page = out / "performance-commands.json", out / "performance.md"
    results = json.loads(file.read_text()) if file.exists() else {}
    out.mkdir(parents=True, exist_ok=True)
    for name in parts:
        results[name] = _measure(PARTS[name], runs or PARTS[name].runs)
        file.write_text(json.dumps(results, indent=1) + "\n")
    for place, text in page_tables(results).items():
        if page.exists():
            page.write_text(put_into(page.read_text(), text, place))
        print(text, end="\n\n")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.bench.commands", description=__doc__)
    parser.add_argument("--part", action="append", choices=PARTS, help="default: both")
    parser.add_argument("--runs", type=int, help="of each program; default: 3 for reads, and 1 for drains")
    parser.add_argument("--out", type=Path, default=Path("build/bench"), help="docs for the page")
    parser.add_argument("--if-possible", action="store_true", help="exit with 0 if no cluster can be started")
    options = parser.parse_args()
    try:
        controlplane.find_programs()
    except controlplane.MissingProgramError as why:
        parser.exit(0 if options.if_possible else 2, f"The commands are not measured: {why}.\n")
    run(options.out, options.part or [*PARTS], options.runs)
