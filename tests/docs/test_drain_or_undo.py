"""What `drain_or_undo` from docs/scripts.md reports if it cannot undo a cordon."""

import pytest

from eviction import DrainError
from informer import blocking
from informer.resources import NODES, PODS
from informer.testing import FakeApiServer, faults, match
from tests.docs.pages import program


def test_failed_uncordon_does_not_hide_why_the_drain_failed(tmp_path, monkeypatch, caplog):
    """When the connection of an uncordon is reset, it should log that, uncordon the other node, and raise the drain's
    error.
    """
    names = program("scripts", "drain_or_undo")
    drain = names["drain"]

    def drain_and_then_reset(*arguments, **options):
        try:
            drain(*arguments, **options)
        finally:
            server.faults.add(match("patch", NODES, name="one"), faults.NoAnswer(faults.End.RESET), times=None)

    names["drain"] = drain_and_then_reset
    with FakeApiServer([PODS, NODES]) as server:
        monkeypatch.setenv("KUBECONFIG", str(server.kubeconfig(tmp_path / "kubeconfig")))
        for node in ("one", "two"):
            server.create(NODES, {"metadata": {"name": node}, "spec": {}})
        server.create(PODS, {"metadata": {"name": "unmanaged"}, "spec": {"nodeName": "one"}})
        with blocking.connect() as client, pytest.raises(DrainError, match="default/unmanaged"):
            names["drain_or_undo"](client, ["one", "two"])
        assert [bool(node["spec"].get("unschedulable")) for node in server.objects(NODES)] == [True, False]
    assert "one may still be cordoned" in caplog.text
