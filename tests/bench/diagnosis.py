"""`python -m tests.bench.diagnosis`: `scan --error` beside a scan with one check, and what a large log costs."""

import argparse
import json
import os
import platform
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from typing import Any

from tests.bench.runs import ROOT, serving

_LIST = "failed to list *v1.Workload: "
_GO = _LIST + "json: cannot unmarshal {} into Go struct field Container.items.spec.containers.{} of type {}"
_VALUE = _LIST + 'time: unknown unit "hr" in duration "1hr"'
QUESTIONS = {
    "`--check`": ["faulty.v1.bench.example.com", "-A", "--check", "duration:spec.nodeDrainTimeout"],
    "`--error` with a value": ["--error", _VALUE],
    "with a trail": ["--error", _GO.format("string", "ports.containerPort", "int32")],
    "with a trail that fits a map in each object": ["--error", _GO.format("object", "resources.limits", "string")],
}
# The command line, which says at its end what the process has used.
_PROGRAM = (
    "import sys; from informer._cli.main import main; from tests.bench import measure;"
    "main(sys.argv[1:]); print(measure.cpu(), measure.peak(), file=sys.stderr)"
)


def _scan(kubeconfig: str, arguments: list[str], log: Iterable[bytes] = ()) -> dict[str, Any]:
    command = [sys.executable, "-c", _PROGRAM, "scan", "--kubeconfig", kubeconfig, "-o", "json", *arguments]
    began, pipe = time.perf_counter(), subprocess.PIPE
    with subprocess.Popen(command, cwd=ROOT, stdin=pipe, stdout=pipe, stderr=pipe) as process:
        assert process.stdin is not None
        process.stdin.writelines(log)
        output, errors = process.communicate()
    report = json.loads(output)
    assert len(report["bad"]) == 1, (arguments, report)
    cpu, peak = errors.split()[-2:]
    return {"seconds": time.perf_counter() - began, "cpu": float(cpu), "mb": int(peak) / 1e6, "report": report}


def _log(megabytes: int) -> Iterator[bytes]:
    """Lines of 200 bytes, of which each hundredth is the error; and one of 2 MB."""
    usual = {"msg": "Reconciling", "controller": "workload", "name": "checkout-5f7d9c6b88", "id": "0c5e2d1a" * 6}
    yield b"x" * 2_000_000 + b"\n"
    left = megabytes * 1_000_000
    while left > 0:
        stamp = {"level": "info", "ts": f"2030-01-31T12:00:00.{left}Z"}
        lines = (json.dumps(stamp | usual) + "\n") * 99 + json.dumps(stamp | {"error": _VALUE}) + "\n"
        left -= len(lines)
        yield lines.encode()


def measure(objects: int, megabytes: int) -> str:
    """The table."""
    lines = ["|  | seconds | CPU, s | peak, MB |", "| --- | --: | --: | --: |"]
    with serving(objects) as server:
        runs = {name: _scan(server.kubeconfig, arguments) for name, arguments in QUESTIONS.items()}
    peer = runs["`--check`"]
    for name, run in runs.items():
        assert run["report"]["checked"] == objects
        cells = [
            f"{run[key]:.1f}" + f" ({run[key] / peer[key]:.2f} ×)" * (run is not peer) for key in ("seconds", "cpu")
        ]
        lines.append(f"| {f'{objects:,} objects, ' * (run is peer)}{name} | {' | '.join(cells)} | {run['mb']:.0f} |")
    with serving(10) as server:
        for size in (max(1, megabytes // 100), megabytes):
            run = _scan(server.kubeconfig, ["--error", "-"], _log(size))
            assert run["report"]["skippedLines"] == 1
            lines.append(f"| a log of {size:,} MB | {run['seconds']:.1f} | {run['cpu']:.1f} | {run['mb']:.0f} |")
    machine = f"{os.cpu_count()} cores, load average {os.getloadavg()[0]:.1f}; Python {platform.python_version()}"
    return "\n".join(
        [*lines, "", f"One run of the whole command on the generated server. {machine}; {time.strftime('%F')}."]
    )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.bench.diagnosis", description=__doc__)
    parser.add_argument("--objects", type=int, default=100_000, help="default: 100,000")
    parser.add_argument("--megabytes", type=int, default=1000, help="of the log; default: 1,000")
    options = parser.parse_args()
    print(measure(options.objects, options.megabytes))
