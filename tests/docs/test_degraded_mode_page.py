"""The programs of docs/degraded-mode.md do what the page says."""

from __future__ import annotations

import asyncio

import pytest

from informer import InformerFactory, InformerOptions
from informer.resources import CONFIG_MAPS
from informer.testing import FakeApiServer
from tests.docs.pages import blocks, program

PAGE = "degraded-mode"


async def test_changed_known_bad_keys_reach_the_handlers_and_the_log(
    capsys: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    """When the guide's `set_known_bad` adds a NodePool to the set of objects to quarantine and removes it again, the
    informer should call the handlers both times and log the lines that the guide quotes.
    """
    names = program("custom-sources", "node_pools")
    set_known_bad = program(PAGE, "set_known_bad")["set_known_bad"]
    resource, known_bad = names["NODEPOOLS"], set[str]()
    async with FakeApiServer([resource]) as server, server.api_client() as api:
        for name, timeout in {"pool-a": "1", "pool-b": "10m"}.items():
            pool = {"metadata": {"name": name, "namespace": "clusters"}, "spec": {"nodeDrainTimeout": timeout}}
            server.create(resource, pool)
        async with names["node_pools"](api, "clusters", known_bad) as pools:
            await pools.wait_for_sync(timeout=5)
            caplog.clear()
            await set_known_bad(pools, known_bad, {"clusters/pool-b"})
            await set_known_bad(pools, known_bad, set())
            await asyncio.sleep(1)
    printed = capsys.readouterr().out.splitlines()
    assert printed == ["quarantined pool-a", "serving pool-b", "quarantined pool-b", "serving pool-b"]
    logged = [
        f"{record.levelname} {record.getMessage()}" for record in caplog.records if "pool-b" in record.getMessage()
    ]
    assert logged == blocks(PAGE, "text")[1].splitlines()


async def test_quarantine_tracks_the_keys_in_a_config_map(caplog: pytest.LogCaptureFixture) -> None:
    """When a ConfigMap that lists objects as `namespace/name` is edited, emptied and deleted, the guide's
    `guarded_informer` should always quarantine exactly the listed objects.
    """
    resource = program("custom-sources", "node_pools")["NODEPOOLS"]
    async with FakeApiServer([resource, CONFIG_MAPS]) as server, server.api_client() as api:
        for name in "abc":
            server.create(resource, {"metadata": {"name": name, "namespace": "x"}})
        server.create(CONFIG_MAPS, {"metadata": {"name": "known-bad", "namespace": "ops"}, "data": {"keys": "x/a\n"}})
        async with InformerFactory(api) as factory:
            pools = await program(PAGE, "guarded_informer")["guarded_informer"](factory, resource, "ops")
            await pools.wait_for_sync(timeout=5)
            assert sorted(pools.lister) == ["x/b", "x/c"]
            for data, served in [({"keys": "x/b\r\n\nx/c "}, "a"), (None, "abc"), ({"keys": "x/c"}, "ab")]:
                server.patch(CONFIG_MAPS, "known-bad", {"data": data}, namespace="ops")
                await asyncio.sleep(30)
                assert sorted(pools.lister) == [f"x/{name}" for name in served]
            server.delete(CONFIG_MAPS, "known-bad", namespace="ops")
            await asyncio.sleep(30)
            assert len(pools.lister) == 3
    assert ("never match" in caplog.text, "handler" in caplog.text) == (False, False)


async def test_malformed_keys_log_the_documented_warning(caplog: pytest.LogCaptureFixture) -> None:
    """When an entry in the set of known-bad objects can never match, because it lacks a namespace or ends in a newline,
    the informer should log the warning that the guide quotes.
    """
    names = program("custom-sources", "node_pools")
    async with FakeApiServer([names["NODEPOOLS"]]) as server, server.api_client() as api:
        async with names["node_pools"](api, "clusters", {"pool-b", "clusters/pool-b\n"}) as pools:
            await pools.wait_for_sync(timeout=5)
    assert [f"WARNING {message}\n" for message in caplog.messages] == [blocks(PAGE, "text")[2]]


async def test_recovers_after_too_many_keys_are_corrected() -> None:
    """When a ConfigMap lists more objects to quarantine than `max_bad` allows, the informer should report "failing",
    and recover once the list is shortened.
    """
    resource = program("custom-sources", "node_pools")["NODEPOOLS"]
    async with FakeApiServer([resource, CONFIG_MAPS]) as server, server.api_client() as api:
        for name in "abc":
            server.create(resource, {"metadata": {"name": name, "namespace": "x"}})
        server.create(CONFIG_MAPS, {"metadata": {"name": "known-bad", "namespace": "ops"}})
        async with InformerFactory(api, options=InformerOptions(max_bad=1)) as factory:
            pools = await program(PAGE, "guarded_informer")["guarded_informer"](factory, resource, "ops")
            await pools.wait_for_sync(timeout=5)
            for keys, expected in [("x/a x/b", ("failing", 3)), ("x/a", ("live", 2))]:
                server.patch(CONFIG_MAPS, "known-bad", {"data": {"keys": keys}}, namespace="ops")
                await asyncio.sleep(120)
                assert (pools.health.state, len(pools.lister)) == expected
