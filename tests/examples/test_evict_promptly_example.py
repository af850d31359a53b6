"""docs/examples/evict_promptly.py, with the official client and a fake clock."""

import re
import threading
from functools import partial
from types import SimpleNamespace

import pytest
from attrs import evolve

from eviction import BudgetIndex, EvictionThrottle, PassResults, Refusal, RefusalKind
from informer.resources import PODS
from informer.testing import FakeApiServer
from informer.testing.eviction import BUDGETS, FakeEvictions, budget
from tests.blocking.support import eventually
from tests.clients import needs_official, official_client
from tests.docs.pages import load
from tests.docs.test_programs import pod

BLOCKED = Refusal(RefusalKind.BUDGET, "no disruption is allowed")


class OwnClient:
    """Runs `evict_promptly` on a fake clock, for two pods on one node under a PDB that allows no disruption.

    The PDB begins to allow one disruption at the time `opens_at`, or just before the response to the rejected request
    number `opens_during` arrives. It is deleted when the node is tried again, so that the program can finish.
    """

    def __init__(self, *, opens_at=None, opens_during=None):
        self.opens_at, self.opens_during = opens_at, opens_during
        self.now = 0.0
        self.attempts = []
        self.rejections = 0

    def run(self):
        """Return the time of each attempt."""
        from kubernetes.client import CoreV1Api

        names = load("examples/evict_promptly.py")
        names["EvictionThrottle"] = partial(EvictionThrottle, clock=lambda: self.now)
        names["PassResults"] = partial(PassResults, clock=lambda: self.now)
        names["BudgetIndex"] = self.create_index
        self.woken = threading.Event()
        self.woken.wait = self.wait
        names["threading"] = SimpleNamespace(Event=lambda: self.woken)
        with FakeApiServer([PODS, BUDGETS]) as self.server, official_client(self.server.url) as client:
            evictions = FakeEvictions(self.server)
            status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
            for name in "ab":
                self.server.create(PODS, pod(name, "node-1") | {"status": status})
            self.server.create(BUDGETS, budget("web", {"app": "web"}, namespace="shop", allowed=0))
            self.core = CoreV1Api(client)
            names["evict_promptly"](self.core, ["node-1"], self.evict)
        assert evictions.evicted == ["shop/a", "shop/b"]
        return self.attempts

    def create_index(self, throttle, wake):
        self.index = BudgetIndex(throttle, wake=wake)
        self.index.set = partial(self.set_and_record, self.index.set)
        self.updates = 0
        return self.index

    def set_and_record(self, set_budget, *arguments, **options):
        set_budget(*arguments, **options)
        self.updates += 1

    def open_budget(self):
        self.server.patch(BUDGETS, "web", {"status": {"disruptionsAllowed": 1}}, namespace="shop")
        eventually(lambda: self.updates == 2)

    def evict(self, node):
        self.attempts.append(self.now)
        eventually(lambda: self.updates)
        if self.updates == 2:
            self.server.delete(BUDGETS, "web", namespace="shop")
        responses = [
            *load("throttle: drain")["evict"](self.core, node)
        ]  # both are rejected, however early the PDB opens
        for refusal in responses:
            self.rejections += 1
            if self.rejections == self.opens_during:
                self.open_budget()
            yield refusal

    def wait(self, timeout):
        assert self.now < 600, "the program does not finish"
        if self.woken.is_set():
            return
        if self.opens_at is not None and self.now < self.opens_at < self.now + timeout:
            timeout -= self.opens_at - self.now
            self.now = self.opens_at
            self.open_budget()
        if not self.woken.is_set():
            self.now += timeout


@pytest.mark.long
@needs_official
@pytest.mark.parametrize(("request_number", "attempts"), [(1, [0, 1]), (2, [0, 1]), (3, [0, 30, 31]), (4, [0, 30, 31])])
def test_own_client_notices_a_pdb_that_opens_during_a_request(request_number, attempts):
    """When a PDB rejects two pods of a node and begins to allow a disruption during either request, `evict_promptly`
    should try the node again after one second. That should also hold in a later attempt.
    """
    assert OwnClient(opens_during=request_number).run() == attempts


@needs_official
def test_own_client_is_throttled_until_the_pdb_opens():
    """When a PDB blocks a node for over two minutes, `evict_promptly` should try the node every
    30 seconds, and then as soon as the PDB allows it.
    """
    assert OwnClient(opens_at=125).run() == [0, 30, 60, 90, 120, 125]


@needs_official
def test_own_client_resumes_when_an_overlapping_pdb_is_deleted():
    """When two PDBs select a node's pods and one is deleted, `evict_promptly` should try the node
    again at once, instead of after the throttle's five minutes.
    """

    class Overlapping(OwnClient):
        def evict(self, node):
            if not self.attempts:
                self.server.create(BUDGETS, budget("other", {"app": "web"}, namespace="shop", allowed=2))
                eventually(lambda: self.updates == 2)
            self.attempts.append(self.now)
            return load("throttle: drain")["evict"](self.core, node)

        def open_budget(self):
            self.server.delete(BUDGETS, "web", namespace="shop")
            eventually(self.woken.is_set)

    assert Overlapping(opens_at=3).run() == [0, 3]


@needs_official
def test_own_client_resumes_after_a_refusal_that_names_no_pdb():
    """When `evict` yields a `Refusal` of the kind `BUDGET` without a PDB's name, `evict_promptly`
    should still try the node again as soon as the PDB allows it.
    """

    class Nameless(OwnClient):
        def evict(self, node):
            return [evolve(BLOCKED, pod=refusal.pod) for refusal in super().evict(node)]

    assert Nameless(opens_at=3).run() == [0, 3]


@needs_official
def test_evict_promptly_logs_each_rejected_pod_once(caplog):
    """When a PDB blocks two pods, `evict_promptly` should log one line that names each pod once."""
    OwnClient(opens_at=3).run()
    lines = [record.message for record in caplog.records if record.name == "eviction.drain"]
    assert [re.findall(r"shop/\w+", line) for line in lines] == [["shop/a", "shop/b"]]


@needs_official
def test_evict_promptly_logs_the_type_of_an_error(caplog):
    """When `evict` raises an exception that has no text, `evict_promptly` should name its type, and try again."""

    class TimingOut(OwnClient):
        def evict(self, node):
            if self.now == 0:
                raise TimeoutError
            return super().evict(node)

    assert TimingOut(opens_at=33).run() == [30, 33]
    assert "node-1: TimeoutError (" in caplog.text
