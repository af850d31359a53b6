"""`eviction.blocking`: the drain of a program without an event loop."""

import asyncio
import signal
import threading

import pytest

import eviction
from eviction import DrainError, blocking
from informer import ApiError
from informer.testing import FakeApiServer, faults, match
from informer.testing.eviction import BUDGETS, NODES, PODS, FakeEvictions, budget
from tests.blocking.support import eventually, no_thread_left, open_client, wait_for_ctrl_c
from tests.processes import interruptible

OPTIONS = {"force": True, "wait_for_volumes": False}


@pytest.fixture
def server():
    with no_thread_left(), FakeApiServer([NODES, PODS, BUDGETS]) as server:
        for name in ("one", "two"):
            server.create(NODES, {"metadata": {"name": name}, "spec": {}})
            metadata = {"name": f"on-{name}", "namespace": "default", "labels": {"app": name}}
            server.create(PODS, {"metadata": metadata, "spec": {"nodeName": name}, "status": {"phase": "Running"}})
        yield server


@pytest.fixture
def evictions(server):
    return FakeEvictions(server)


@pytest.fixture(params=["connection", "official"])
def client(request, server, evictions, tmp_path):
    with open_client(request.param, server.kubeconfig(tmp_path / "kubeconfig")) as client:
        yield client


def is_cordoned(server, node):
    return bool(server.get(NODES, node)["spec"].get("unschedulable"))


def test_cordon_and_uncordon_patch_the_node(server, client):
    """When `blocking.cordon` or `blocking.uncordon` is called, it should update the node's `spec.unschedulable`.
    Cordoning a node that does not exist should raise a 404 `ApiError`.
    """
    blocking.cordon(client, "one")
    assert is_cordoned(server, "one")
    blocking.uncordon(client, "one")
    assert not is_cordoned(server, "one")
    with pytest.raises(ApiError, match="404"):
        blocking.cordon(client, "three")


@pytest.mark.long
def test_callbacks_run_in_the_calling_thread(server, evictions, client):
    """When `blocking.drain` is given `on_cordon` and `on_progress` callbacks, it should run them in the caller's
    thread. It should cordon a node only after `on_cordon` has returned.
    """
    threads, cordoned_before = set(), {}

    def on_cordon(node):
        threads.add(threading.current_thread())
        blocking.uncordon(client, node)  # this would hang or fail on the loop
        cordoned_before[node] = is_cordoned(server, node)

    def names():
        threads.add(threading.current_thread())
        yield from ("one", "two")

    result = blocking.drain(
        client, names(), on_cordon=on_cordon, on_progress=lambda _: threads.add(threading.current_thread()), **OPTIONS
    )
    assert result.done
    assert sorted(evictions.evicted) == ["default/on-one", "default/on-two"]
    assert threads == {threading.current_thread()}
    assert cordoned_before == {"one": False, "two": False}
    assert is_cordoned(server, "one")


@pytest.mark.quick_cases(1)
def test_failures_raise_as_in_asyncio(server, evictions, client):
    """When a node cannot be drained or a callback raises, `blocking.drain` should raise the same exception as the
    asynchronous `drain`.
    """
    with pytest.raises(ZeroDivisionError):
        blocking.drain(client, "one", on_cordon=lambda _: 1 / 0, **OPTIONS)
    assert not is_cordoned(server, "one")
    with pytest.raises(DrainError, match="on-one"):
        blocking.drain(client, "one")
    for name in ("on_progress", "on_cordon"):
        with pytest.raises(TypeError, match=f"{name} must be a synchronous function"):
            blocking.drain(client, "one", **{name: asyncio.sleep})
    assert evictions.evicted == []


def test_defaults_are_those_of_the_asynchronous_drain():
    """When an argument of `blocking.drain` is omitted, it should have the same default as in `eviction.drain`."""
    assert blocking.drain.__kwdefaults__ == eviction.drain.__kwdefaults__


def test_arguments_are_forwarded(client, monkeypatch):
    """When `blocking.drain` is called, it should forward every keyword argument to the asynchronous `drain`."""
    options = {name: name for name in eviction.drain.__kwdefaults__} | {"on_progress": None, "on_cordon": None}

    async def report(_api, _nodes, **arguments):
        return arguments

    monkeypatch.setattr("eviction._drains.drain.drain", report)
    assert blocking.drain(client, "one", **options) == options


@pytest.mark.long
def test_ctrl_c_stops_watches_and_evictions(server, evictions, client):
    """When Ctrl-C interrupts `blocking.drain` while a PDB blocks a pod, the drain should close its watches. The pod
    should not be evicted later, even if the PDB is deleted.
    """
    server.create(BUDGETS, budget("one", {"app": "one"}, allowed=0))
    reports = []

    def on_progress(progress):
        reports.append(progress)
        if len(reports) == 1:
            eventually(lambda: server.open_watches(BUDGETS))
            signal.raise_signal(signal.SIGINT)

    with interruptible(), pytest.raises(KeyboardInterrupt):
        blocking.drain(client, "one", on_progress=on_progress, retry_interval=0.01, **OPTIONS)
    server.delete(BUDGETS, "one", namespace="default")
    eventually(lambda: not server.open_watches())
    assert blocking.drain(client, "two", **OPTIONS).done
    assert evictions.evicted == ["default/on-two"]


@pytest.mark.quick_cases(1)
def test_ctrl_c_reports_the_eviction_in_flight(server, client):
    """When Ctrl-C interrupts `blocking.drain` during an eviction request, the last `on_progress` report should say that
    the pod may have been evicted.
    """
    reports = []
    server.add_subresource(PODS, "eviction", wait_for_ctrl_c)
    with interruptible(), pytest.raises(KeyboardInterrupt):
        blocking.drain(client, "one", on_progress=reports.append, **OPTIONS)
    assert "default/on-one (asked, and may be on its way out)" in reports[-1].message


@pytest.mark.long
def test_gateways_json_is_no_eviction(server, evictions, client):
    """When a gateway answers an eviction with 200 and an error, `blocking.drain` should retry that eviction."""
    answer = faults.Answer(200, b'{"error": "login required"}')
    server.faults.add(match("create", PODS, subresource="eviction"), answer)
    reports = []
    blocking.drain(client, "one", timeout=60, on_progress=reports.append, **OPTIONS)
    assert any("does not confirm the eviction" in report.message for report in reports)
    assert evictions.evicted == ["default/on-one"]


def test_string_is_no_consent(server, client):
    """When `blocking.drain` gets the string "false" as a flag, it should raise before it cordons the node."""
    with pytest.raises(TypeError, match="delete_emptydir_data must be True or False"):
        blocking.drain(client, "one", delete_emptydir_data="false")
    assert not is_cordoned(server, "one")


@pytest.mark.long
def test_strict_drain_checks_its_permission_before_the_cordon(server, client):
    """When a strict `blocking.drain` may not list VolumeAttachments, it should fail without cordoning the node."""
    forbidden = faults.status_answer(403, "Forbidden", "volumeattachments is forbidden")
    server.faults.add(lambda request: request.path.endswith("/volumeattachments"), forbidden, times=None)
    with pytest.raises(DrainError, match="needs permission to list volumeattachments"):
        blocking.drain(client, "one", force=True, strict=True)
    assert not is_cordoned(server, "one")
