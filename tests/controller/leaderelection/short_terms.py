"""Elections in real time, with short durations, for the tests that block the event loop or one of its threads."""

import threading
import time

from informer.controller import LeaderElector
from tests.controller.operating import LEASES

LEASE_DURATION, RENEW_DEADLINE, RETRY_PERIOD = 7, 4.5, 0.2
LONG_BLOCK = LEASE_DURATION + 0.5
"""A standby would take over in this time."""


class Fatal:
    """An `on_fatal` that notes its calls, and lets blocked code continue."""

    def __init__(self):
        self.reasons = []
        self.called = threading.Event()
        self.at = None

    def __call__(self, reason):
        self.reasons.append(reason)
        self.at = time.monotonic()
        self.called.set()

    def wait(self):
        """Block until the process would have been terminated."""
        assert self.called.wait(60)


def elector(api, fatal, **settings):
    durations = {"lease_duration": LEASE_DURATION, "renew_deadline": RENEW_DEADLINE, "retry_period": RETRY_PERIOD}
    return LeaderElector(api, "operator", identity="me", on_fatal=fatal, **durations | settings)


def record(server):
    return server.get(LEASES, "operator", namespace="default")["spec"]


def lease_requests(server):
    return [request for request in [*server.requests] if request.plural == "leases"]
