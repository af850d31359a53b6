"""The programs of docs/scripts.md. Its WSGI application also runs in tests/real."""

import signal
from unittest.mock import Mock

import pytest

from eviction import DrainError
from informer import blocking
from informer.resources import CONFIG_MAPS, NAMESPACES
from informer.testing import FakeApiServer, faults, match
from informer.testing.eviction import NODES, PODS
from tests.blocking.support import eventually, no_thread_left
from tests.blocking.support import program as running
from tests.docs.pages import blocks, program


def pod(name, address):
    metadata = {"name": name, "namespace": "shop", "labels": {"app": "web"}}
    spec = {"nodeName": "one", "containers": [{"name": "main"}]}
    return {"metadata": metadata, "spec": spec, "status": {"phase": "Running", "podIP": address}}


@pytest.fixture
def server(tmp_path, monkeypatch):
    with no_thread_left(), FakeApiServer([PODS, NODES, NAMESPACES]) as server:
        monkeypatch.setenv("KUBECONFIG", str(server.kubeconfig(tmp_path / "kubeconfig")))
        server.create(PODS, pod("web-1", "10.0.0.1"))
        yield server


@pytest.fixture
def client(server):
    with blocking.connect() as client:
        yield client


def source(page, function, call):
    (text,) = [text for text in blocks(page) if f"def {function}(" in text]
    return f"{text}\n{call}"


PRINT_NEW_PODS = """
from informer import Added, blocking
from informer.resources import PODS


def print_new_pods() -> None:
    with blocking.connect() as client, blocking.InformerFactory(client) as factory:
        pods = factory.informer(PODS, namespace="shop")
        factory.wait_for_sync(timeout=30)
        print(len(pods.lister), "pods")
        with pods.changes() as changes:
            for change in changes:
                if isinstance(change, Added):
                    print("added:", change.object.key)


try:
    print_new_pods()
except KeyboardInterrupt:
    pass
"""


@pytest.mark.long
def test_change_loop_prints_pods_until_ctrl_c(server):
    """When a user's script prints a pod informer's events in an ordinary `for` loop, without asyncio, it should see
    existing pods first, then newly created ones, and stop on Ctrl-C.
    """
    with running(PRINT_NEW_PODS) as process:
        assert process.stdout.readline() == "1 pods\n"
        assert process.stdout.readline() == "added: shop/web-1\n"
        server.create(PODS, pod("web-2", ""))
        assert process.stdout.readline() == "added: shop/web-2\n"
        process.send_signal(signal.SIGINT)


@pytest.mark.long
def test_first_program_prints_the_node_of_each_pod(server):
    """When `print_nodes` from docs/scripts.md runs, it should print the name and the node of each pod."""
    pytest.importorskip("kubernetes")
    with running(source("scripts", "print_nodes", "print_nodes()")) as process:
        assert process.stdout.read() == "web-1 one\n"


@pytest.mark.long
def test_watch_loop_reports_a_missed_deletion(server):
    """When the example watch loop in docs/scripts.md misses a pod's DELETED event and its resourceVersion then
    expires, it should still print that the pod was deleted.
    """
    with running(source("scripts", "follow", "with blocking.connect() as client:\n    follow(client)")) as process:
        assert process.stdout.readline() == "web-1 Running\n"
        eventually(server.open_watches)
        with server.drop_events():
            server.delete(PODS, "web-1", namespace="shop")
        server.expire_watches()
        assert process.stdout.readline() == "web-1 was deleted\n"
        process.terminate()


@pytest.mark.long
def test_program_reads_its_own_writes_despite_a_slow_watch(tmp_path, capsys):
    """When the examples in docs/scripts.md patch and then delete a ConfigMap, they should wait until the informer's
    cache shows each change, even if watch events arrive late.
    """
    official = pytest.importorskip("kubernetes")
    names = program("scripts", "end_election")
    with FakeApiServer([CONFIG_MAPS]) as server:
        server.create(CONFIG_MAPS, {"metadata": {"name": "election", "namespace": "shop"}, "data": {"leader": "a"}})
        server.faults.add(match("watch"), faults.Drip(bytes_per_second=4000, chunk=100), times=None)
        client = official.config.new_client_from_config(str(server.kubeconfig(tmp_path / "kubeconfig")))
        with client, blocking.InformerFactory(client) as factory:
            api, config_maps = official.client.CoreV1Api(client), factory.informer(CONFIG_MAPS)
            factory.wait_for_sync()
            names["set_leader"](api, config_maps, "b")
            assert "'leader': 'b'" in capsys.readouterr().out
            names["end_election"](api, config_maps)
            assert len(config_maps.lister) == 0


@pytest.mark.long
def test_end_election_spares_a_newer_config_map(server, tmp_path):
    """When the cache still shows a ConfigMap that has been replaced, `end_election` should not delete the new one."""
    official = pytest.importorskip("kubernetes")
    server.add_resource(CONFIG_MAPS)
    server.create(CONFIG_MAPS, {"metadata": {"name": "election", "namespace": "shop"}})
    outdated = Mock(lister={"shop/election": Mock(uid="an-earlier-uid")})
    client = official.config.new_client_from_config(str(tmp_path / "kubeconfig"))
    with client, pytest.raises(official.client.ApiException, match="409"):
        program("scripts", "end_election")["end_election"](official.client.CoreV1Api(client), outdated)
    assert len(server.objects(CONFIG_MAPS)) == 1


def test_successful_drain_keeps_its_cordon(server, client):
    """When the drain in `drain_or_undo` from docs/scripts.md succeeds, the node should stay cordoned."""
    server.create(NODES, {"metadata": {"name": "two"}, "spec": {}})
    program("scripts", "drain_or_undo")["drain_or_undo"](client, ["two"])
    assert server.get(NODES, "two")["spec"] == {"unschedulable": True}


def test_failed_drain_undoes_only_its_own_cordon(server, client):
    """When the drain in `drain_or_undo` from docs/scripts.md fails, the function should uncordon the node that it
    cordoned, but not a node that was already cordoned.
    """
    server.create(NODES, {"metadata": {"name": "one"}, "spec": {}})
    server.create(NODES, {"metadata": {"name": "two"}, "spec": {"unschedulable": True}})
    with pytest.raises(DrainError, match="web-1"):
        program("scripts", "drain_or_undo")["drain_or_undo"](client, ["one", "two"])
    assert [bool(node["spec"].get("unschedulable")) for node in server.objects(NODES)] == [False, True]


def test_wsgi_application_responds_from_the_cache(server, client, monkeypatch):
    """When gunicorn's `post_worker_init` hook has started the informer, the WSGI application in docs/scripts.md should
    respond from the cache without another LIST.
    """
    server.create(NAMESPACES, {"metadata": {"name": "shop"}})
    monkeypatch.setattr(blocking, "connect", lambda: client)
    names = program("scripts", "application")
    names["post_worker_init"](None)
    assert names["application"]({}, lambda *_: None) == [b"shop\n"]
    assert len(server._list_requests(NAMESPACES)) == 1
