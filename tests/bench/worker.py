"""One measurement in a fresh process: `python -m tests.bench.worker '{"row": "floor", "url": ..., "objects": 10000, ...}'`."""

import importlib
import json
import os
import sys
import time

from tests.bench.measure import COUNTING, run

# Imported only when asked for: what a row does not need must not weigh on it.
ROWS = {
    "floor": "tests.bench.floor",
    "bare reader": "tests.bench.bare_reader",
    "informer": "tests.bench.ours",
    "kubernetes-asyncio": "tests.bench.theirs",
    "kubernetes": "tests.bench.official",
    "calls": "tests.bench.reads",
}


def main(spec: dict[str, object]) -> None:
    """Measure and print one line of JSON."""
    row, uvloop = str(spec.pop("row")), bool(spec.pop("uvloop", False))
    if COUNTING in os.environ:  # a clock that stands still: under callgrind a time slice would end after each object
        time.perf_counter = float
    print(json.dumps(run(importlib.import_module(ROWS[row]).measure(**spec), uvloop=uvloop)))


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
