"""The programs of docs/degraded-mode.md do what the page says."""

from __future__ import annotations

import asyncio

import pytest

from informer import InformerFactory, InformerOptions
from informer.resources import CONFIG_MAPS
from informer.testing import FakeApiServer
from tests.docs.pages import blocks, program

PAGE = "degraded-mode"


async def test_denylist_changes_reach_the_handlers_and_the_log(
    capsys: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    """When the `set_known_bad` example in docs/degraded-mode.md adds a NodePool to a denylist and then removes it, the
    informer should notify its handlers both times. The log should match the lines on that page.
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


async def test_informer_hides_the_objects_listed_in_a_config_map(caplog: pytest.LogCaptureFixture) -> None:
    """When a ConfigMap holds a denylist of objects, the example informer in docs/degraded-mode.md should hide exactly
    those objects from its lister. This should remain true as the ConfigMap is edited, emptied and deleted.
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
    """When an informer's denylist of `namespace/name` strings has entries that lack a namespace or end in a newline,
    the informer should log the warning shown in docs/degraded-mode.md. Such entries can never match.
    """
    names = program("custom-sources", "node_pools")
    async with FakeApiServer([names["NODEPOOLS"]]) as server, server.api_client() as api:
        async with names["node_pools"](api, "clusters", {"pool-b", "clusters/pool-b\n"}) as pools:
            await pools.wait_for_sync(timeout=5)
    assert [f"WARNING {message}\n" for message in caplog.messages] == [blocks(PAGE, "text")[2]]


async def test_informer_recovers_once_few_enough_objects_are_marked_invalid() -> None:
    """When a user's denylist declares two objects invalid but the informer tolerates only one invalid object, the
    informer's `health.state` should be "failing" until the user removes one from the denylist.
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
