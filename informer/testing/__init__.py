"""Tools for testing an operator without a cluster.

- `FakeApiServer` is an in-process API server that speaks real HTTP. The module `faults` injects failures into it.
- `FakeDeployment` runs several replicas of an operator against that server.
- `FakeListerWatcher` is an in-memory source for unit tests that need no HTTP.
- `VirtualTimeLoop` is an event loop that skips waiting, so minutes of backoff pass in milliseconds.

Your program does not load this package unless it imports it.
"""

from informer.testing._virtual import DeadlockError, VirtualClock, VirtualTimeLoop, now, run

# A test that needs only the virtual loop does not pay for aiohttp.
lazy from informer.testing import faults
lazy from informer.testing._apiserver.api_errors import StatusError
lazy from informer.testing._apiserver.exchange import End
lazy from informer.testing._apiserver.requests import RecordedRequest
lazy from informer.testing._cluster import FakeCluster
lazy from informer.testing._deployment import FakeDeployment
lazy from informer.testing._memory import FakeListerWatcher
lazy from informer.testing._server import FakeApiServer, SubresourceCall, SubresourceHandler
lazy from informer.testing.faults import Faults, Match, Rule, match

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
