"""`python -m tests.bench [--part PART ...] [--out DIRECTORY]`: measures, and writes a table and a JSON file with everything."""

import argparse
import json
import os
import platform
import shutil
import statistics
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from importlib.metadata import version
from pathlib import Path
from typing import Any

import informer
from tests import controlplane
from tests.bench import chart, models, report
from tests.bench.process import Bursts
from tests.bench.rows import (
    CLUSTER,
    COUNTED,
    IN_THREAD,
    KEYS,
    LARGE_OBJECTS,
    MANY_OBJECTS,
    ONE_POD_RUNS,
    OTHERS,
    PAIRS,
    QUARANTINED,
    QUIET,
    RATES,
    READS,
    SUSTAINED,
    TABLE,
    Row,
    busy,
    switching,
)
from tests.bench.runs import LeftOutError, compare, measure, once, serving

JSON, PAGE, CHART = "performance-results.json", "performance.md", "performance.svg"


def main() -> None:
    """Read the options, measure the parts, write each when it is there."""
    options = _options()
    file = options.out / JSON
    results: dict[str, Any] = json.loads(file.read_text()) if file.exists() else {}
    for part in options.part or ["table"]:
        before = _machine()
        found = PARTS[part](options)
        results[part] = {"machine": before | {"load_after": round(os.getloadavg()[0], 1)}, **found}
        options.out.mkdir(parents=True, exist_ok=True)
        file.write_text(json.dumps(results, indent=1) + "\n")
    page = options.out / PAGE
    if page.exists():
        for name, table in report.page_tables(results).items():
            page.write_text(report.put_into(page.read_text(), table, name))
    if results.keys() & {"real", "table"}:
        (options.out / CHART).write_text(chart.draw(results))
    print(report.document(results))


def _part(rows: Sequence[Row], objects: int, bursts: Bursts, runs: int, real: Sequence[str] = ()) -> dict[str, Any]:
    return {"objects": objects, "bursts": bursts, "runs": runs, "rows": compare(rows, objects, bursts, runs, real)}


def _bursts(options: argparse.Namespace, *rates: int) -> Bursts:
    return [[rate, round(rate * options.seconds)] for rate in rates]


def _real(options: argparse.Namespace) -> dict[str, Any]:
    # The busy burst is longer, so that a backlog shows, and the server's garbage collections average out.
    bursts = [*_bursts(options, QUIET), [options.rate, round(options.rate * options.seconds * 5)]]
    with ExitStack() as stack:
        if not (cluster := options.real):
            directory = stack.enter_context(controlplane.scratch_directory())
            kubeconfig = controlplane.start(directory, controllers=False)
            cluster = [f"{kubeconfig}", f"http://127.0.0.1:{int((directory / 'etcd.port').read_text())}"]
        return _part(PAIRS, options.objects or 5_000, bursts, options.runs, cluster)


def _blocking(options: argparse.Namespace) -> dict[str, Any]:
    # With one pod, the memory and the CPU time of a process are those of its imports and its connection. These runs
    # come first, because they also fill the bytecode cache, and their medians ignore the run that does so.
    one_pod = compare(IN_THREAD, 1, [], ONE_POD_RUNS)
    rows = [*IN_THREAD, *map(busy, IN_THREAD), *map(switching, IN_THREAD)]
    part = _part(rows, options.objects or 5_000, [[QUIET, QUIET]], options.runs)  # one second of events
    return part | {"one_pod": one_pod, "kubernetes": version("kubernetes")}


def _instructions(_: argparse.Namespace) -> dict[str, Any]:
    size: dict[str, Any] = {"objects": 1_000, "bursts": [[RATES[-1], 1_000]]}
    rows: list[dict[str, Any]] = []
    if shutil.which("valgrind") is None:
        return {**size, "rows": rows, "left_out": "valgrind is not installed"}
    with serving(size["objects"]) as server:
        for row in COUNTED:
            try:
                rows.append({"row": row.name, **measure(row, server, **size, counting=True)})
            except LeftOutError as error:
                rows.append({"row": row.name, "left_out": f"{error}"})
    return {**size, "rows": rows}


def _calls(options: argparse.Namespace) -> dict[str, Any]:
    def each(what: str, counts: tuple[int, ...]) -> dict[str, Any]:
        return {f"{count:,}": once({"row": "calls", "what": what, "count": count}) for count in counts}

    imported = [once({"row": "import"})["import informer"] for _ in range(options.runs)]
    return {
        "reads": each("reads", READS),
        "quarantined": each("quarantined", QUARANTINED),
        "eviction": each("evictions", KEYS),
        "controller": each("controller", READS),
        "import": statistics.median(imported),
    }


PARTS: dict[str, Callable[[argparse.Namespace], dict[str, Any]]] = {
    "real": _real,
    "blocking": _blocking,
    "models": lambda options: models.measure(options.objects or 100),
    "table": lambda options: _part(TABLE, options.objects or 10_000, _bursts(options, *RATES), options.runs),
    "instructions": _instructions,
    "others": lambda options: _part(OTHERS, options.objects or 10_000, _bursts(options, RATES[0]), 1),
    "calls": _calls,
    "large": lambda options: _part(LARGE_OBJECTS, options.objects or 1_000, [], options.runs),
    "many": lambda options: _part(MANY_OBJECTS, options.objects or 100_000, [], options.runs),
    "cluster": lambda options: _part(CLUSTER, options.cluster, [], options.runs),
}


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.bench", description="What an informer costs, beside its peers: a table and a JSON file."
    )
    parser.add_argument(
        "--part",
        action="append",
        choices=PARTS,
        help="may be repeated: a real server; programs without an event loop; models; all rows on a generated server (the default);"
        " their instructions; other rows; single calls; the peak of large objects, and of many; a large cluster, which takes 3 GB",
    )
    parser.add_argument(
        "--real",
        nargs=2,
        metavar=("KUBECONFIG", "ETCD_URL"),
        help="an empty cluster that you throw away afterwards; default: a new one",
    )
    parser.add_argument("--objects", type=int, help="default: a number that suits each part")
    parser.add_argument("--seconds", type=float, default=3.0, help="of events at each rate; default: 3")
    parser.add_argument(
        "--rate",
        type=int,
        default=SUSTAINED,
        help="events per second of the busy watch on the real server, which lasts five times --seconds; default: %(default)s",
    )
    parser.add_argument("--runs", type=int, default=3, help="of each row; default: 3")
    parser.add_argument("--cluster", type=int, default=500_000, help="objects of the large cluster; default: 500,000")
    parser.add_argument(
        "--out", type=Path, default=Path("build/bench"), help="keeps the parts of earlier runs; docs for the page"
    )
    options = parser.parse_args()
    if options.real and "real" not in (options.part or ()):
        parser.error("--real is for --part real")
    if options.rate <= QUIET:
        parser.error(f"--rate must be above {QUIET}, which is always measured")
    return options


def _machine() -> dict[str, Any]:
    packages = ("kubernetes-asyncio", "aiohttp", "msgspec", "attrs")
    return {
        "release": informer.__version__,
        "processor": report.processor(),
        "cores": os.cpu_count(),
        "python": platform.python_version(),
        "versions": ", ".join(f"{package} {version(package)}" for package in packages),
        "date": time.strftime("%Y-%m-%d"),
        "load_before": round(os.getloadavg()[0], 1),
    }


if __name__ == "__main__":
    main()
