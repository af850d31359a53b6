"""Start and observe the processes of `handover_replica.py`, each on its own library."""

import asyncio
import os
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from attrs import frozen

from tests.docs.pages import ROOT
from tests.processes import within
from tests.real.clusters import GIVE_UP_SECONDS, wait_until
from tests.real.writing import Place


def journal(directory: Path) -> list[tuple[str, str, float]]:
    """Return the name, action and time of each complete entry, in the order in which the replicas wrote them."""
    lines = (directory / "journal").read_text().split("\n")[:-1]
    return [(name, how, float(when)) for name, how, when in map(str.split, lines)]


@frozen
class Replica:
    """A running replica. Each wait fails at once if its process has ended."""

    name: str
    process: asyncio.subprocess.Process
    directory: Path

    def log(self) -> str:
        return (self.directory / f"{self.name}.log").read_text()

    def times(self, how: str) -> list[float]:
        """Return when this replica has journaled an action."""
        return [when for name, action, when in journal(self.directory) if (name, action) == (self.name, how)]

    async def until(self, condition: Callable[[], object]) -> None:
        async def holds() -> bool:
            assert self.process.returncode is None, f"{self.name} has ended:\n{self.log()}"
            return bool(condition())

        await wait_until(holds)

    async def until_leading(self) -> None:
        await self.until(lambda: self.times("reconciled"))

    async def until_standing_by(self, leader: Replica) -> None:
        await self.until(lambda: f"{leader.name!r} holds it" in self.log())

    async def block(self) -> None:
        """Make the reconcile block the event loop, and wait until it does."""
        (self.directory / f"{self.name}.block").touch()
        await self.until(lambda: self.times("blocking"))

    async def stay_blocked(self, seconds: float) -> None:
        """Wait until the journal shows that the block has lasted for so much longer."""
        end = self.times("blocking")[-1] + seconds
        await self.until(lambda: self.times("blocking")[-1] > end)

    def unblock(self) -> None:
        (self.directory / f"{self.name}.block").unlink()


@asynccontextmanager
async def replica(place: Place, directory: Path, name: str, library: Path) -> AsyncIterator[Replica]:
    """Run a replica on the library in a directory, and kill it at the end of the block unless it has ended."""
    (directory / "journal").touch()
    with (directory / f"{name}.log").open("w") as log:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "tests.real.handover_replica"),
            *(place.cluster.kubeconfig, place.name, directory, name),
            cwd=library,  # which comes first in sys.path
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            stderr=log,
        )
    async with within(process, GIVE_UP_SECONDS):
        started = Replica(name, process, directory)
        await started.until(lambda: "running on" in started.log())
        assert f"running on {library / 'informer'}" in started.log()
        yield started
