"""Tools for testing an operator without a cluster.

- `FakeApiServer` is an in-process API server that speaks real HTTP. The module `faults` injects failures into it.
- `FakeDeployment` runs several replicas of an operator against that server.
- `FakeListerWatcher` is an in-memory source for unit tests that need no HTTP.
- `VirtualTimeLoop` is an event loop that skips waiting, so minutes of backoff pass in milliseconds.

Your program does not load this package unless it imports it.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any, Final

from informer.testing._virtual import DeadlockError, VirtualClock, VirtualTimeLoop, now, run

if TYPE_CHECKING:
    from informer.testing import faults
    from informer.testing._apiserver.api_errors import StatusError
    from informer.testing._apiserver.exchange import End
    from informer.testing._apiserver.requests import RecordedRequest
    from informer.testing._cluster import FakeCluster
    from informer.testing._deployment import FakeDeployment
    from informer.testing._memory import FakeListerWatcher
    from informer.testing._server import FakeApiServer, SubresourceCall, SubresourceHandler
    from informer.testing.faults import Faults, Match, Rule, match

__all__ = [
    "DeadlockError",
    "End",
    "FakeApiServer",
    "FakeCluster",
    "FakeDeployment",
    "FakeListerWatcher",
    "Faults",
    "Match",
    "RecordedRequest",
    "Rule",
    "StatusError",
    "SubresourceCall",
    "SubresourceHandler",
    "VirtualClock",
    "VirtualTimeLoop",
    "faults",
    "match",
    "now",
    "run",
]

# These names are imported on first use, so that a test that needs only the virtual loop does not import aiohttp.
_LAZY: Final = {
    "End": "_apiserver.exchange",
    "FakeApiServer": "_server",
    "FakeCluster": "_cluster",
    "FakeDeployment": "_deployment",
    "FakeListerWatcher": "_memory",
    "Faults": "faults",
    "Match": "faults",
    "RecordedRequest": "_apiserver.requests",
    "Rule": "faults",
    "StatusError": "_apiserver.api_errors",
    "SubresourceCall": "_server",
    "SubresourceHandler": "_server",
    "match": "faults",
}


def __getattr__(name: str) -> Any:
    if name == "faults":
        return importlib.import_module("informer.testing.faults")
    if name in _LAZY:
        return getattr(importlib.import_module(f"informer.testing.{_LAZY[name]}"), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
