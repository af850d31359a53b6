"""Runs the `main` of docs/informer.md on a port of its own, because the replicas of a test share one host.

`python -m tests.real.machines_replica PORT DIRECTORY NAMESPACE...`
"""

import asyncio
import sys
from functools import partial
from pathlib import Path

from tests.docs.pages import DOCS, program


async def switch_off(key):
    print("switched off", key, flush=True)


if __name__ == "__main__":
    port, directory, *namespaces = sys.argv[1:]
    sys.path.append(str(DOCS / "examples"))
    names = program("informer", "run")
    names["Manager"] = partial(names["Manager"], host="127.0.0.1", port=int(port))
    asyncio.run(names["run"](namespaces, Path(directory), switch_off))
