"""What every measured process needs. It imports neither asyncio nor the library, which would add to a peer's memory."""

import os
import resource
from collections.abc import Sequence
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

Bursts = Sequence[Sequence[int]]
"""The updates of a run, one burst after the other: how many a second, and how many in all."""


def cpu() -> float:
    """User and system seconds of this process so far."""
    used = resource.getrusage(resource.RUSAGE_SELF)
    return used.ru_utime + used.ru_stime


def cpu_of(pid: int) -> float:
    """Return the user and system seconds of another process, with all its threads."""
    after_name = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    user_ticks, system_ticks = map(int, after_name[11:13])
    return (user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK")


def resident() -> int:
    """Bytes in memory now."""
    return int(Path("/proc/self/statm").read_text().split()[1]) * resource.getpagesize()


def bring_updates(go: str, rate: int, count: int) -> None:
    """Ask the server for so many updates, at `rate` a second."""
    url = urlsplit(go)
    connection = HTTPConnection(url.netloc)  # urllib's openers cost as much as hundreds of events
    connection.request("GET", f"{url.path}?rate={rate}&count={count}")
    connection.getresponse().read()
    connection.close()
