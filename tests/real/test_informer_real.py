"""The informer on real API servers: invalid NodePools, their fix commands, and RBAC permissions."""

import asyncio
import re
from collections.abc import Mapping
from typing import Any

import pytest

from informer import (
    Added,
    ApiListerWatcher,
    Change,
    InformerFactory,
    InformerOptions,
    KubeObject,
    Removed,
    Resource,
    SharedInformer,
    SyncError,
    checks,
)
from tests.processes import finished
from tests.real.clusters import GIVE_UP_SECONDS, NAMESPACES, Cluster, may_read, shared_files
from tests.real.watching import Counting, until

pytestmark = pytest.mark.real

DURATIONS = (checks.duration("spec.nodeDrainTimeout"), checks.duration("spec.nodeVolumeDetachTimeout"))


def node_pool(name: str, namespace: str, **spec: Any) -> dict[str, Any]:
    return {
        "metadata": {"name": name, "namespace": namespace},
        "spec": {
            "clusterName": namespace,
            "replicas": 2,
            "management": {"upgradeType": "Replace"},
            "platform": {"type": "None"},
            "release": {"image": "registry.test/release:4.19"},
            **spec,
        },
    }


async def fleet(core: Cluster, bad: Mapping[int, dict[str, Any]], *, count: int = 200) -> tuple[Resource, str]:
    """So many NodePools in five namespaces; returns the resource and the namespaces' common prefix."""
    resource = await core.nodepools()
    await core.discovered(resource)
    prefix = await core.namespace()
    for number in range(5):
        await core.own(NAMESPACES, {"metadata": {"name": f"{prefix}-{number}"}})
    await asyncio.gather(
        *(
            core.create(
                resource, node_pool(f"pool-{n:03}", f"{prefix}-{n % 5}", **bad.get(n, {"nodeDrainTimeout": "10m"}))
            )
            for n in range(count)
        )
    )
    return resource, prefix


BAD = {
    17: {"nodeDrainTimeout": "1"},
    58: {"nodeVolumeDetachTimeout": "1d"},
    199: {"nodeDrainTimeout": "ten minutes", "nodeVolumeDetachTimeout": ""},
}


def filled_in(command: str) -> str:
    """What an administrator makes of the command: a value for each field in front of it."""
    values = {"duration": "15m", "quantity": "2Gi"}
    needed = re.findall(r"\$\{(VALUE[0-9]*):\?a (\w+)", command)
    assert needed
    return "".join(f"{name}={values[what]}; " for name, what in needed) + command


@pytest.mark.parametrize("initial_list", ["list", "stream"])
@pytest.mark.one_client
async def test_invalid_nodepools_are_quarantined_until_fixed(
    core: Cluster, initial_list: Any, caplog: pytest.LogCaptureFixture
) -> None:
    """When 3 of 200 NodePools are invalid, the informer should sync with 197 and log a kubectl command for each of the
    3. Running a command should fix that NodePool and bring it into the cache.
    """
    if initial_list == "stream":
        await core.require_streaming_lists()
    resource, prefix = await fleet(core, BAD)
    api = Counting(core.client)
    changes: list[Change[KubeObject]] = []
    async with InformerFactory(api, options=InformerOptions(initial_list=initial_list)) as factory:
        pools = factory.informer(resource, checks=DURATIONS)
        pools.add_handler(on_change=changes.append)
        await factory.wait_for_sync(timeout=GIVE_UP_SECONDS)
        assert len(pools.lister) == 197
        found = {
            (entry.key, problem.path, problem.value) for entry in factory.quarantined() for problem in entry.problems
        }
        assert found == {
            (f"{prefix}-2/pool-017", ("spec", "nodeDrainTimeout"), '"1"'),
            (f"{prefix}-3/pool-058", ("spec", "nodeVolumeDetachTimeout"), '"1d"'),
            (f"{prefix}-4/pool-199", ("spec", "nodeDrainTimeout"), "*** (11 characters)"),
            (f"{prefix}-4/pool-199", ("spec", "nodeVolumeDetachTimeout"), '""'),
        }
        commands = {entry.key: entry.fix_commands() for entry in factory.quarantined()}
        errors = [record.getMessage() for record in caplog.records if record.levelname == "ERROR"]
        assert len(errors) == 3
        for key, (command,) in commands.items():
            assert sum(command in line for line in errors) == 1, "the log has the very command"
            await core.shell(filled_in(command))
            await until(
                lambda key=key: any(isinstance(c, Added) and not c.initial and c.object.key == key for c in changes)
            )
        assert len(pools.lister) == 200
        assert pools.lister.complete
        assert not factory.quarantined()
        healed = pools.lister.get("pool-199", namespace=f"{prefix}-4")["spec"]
        assert (healed["nodeDrainTimeout"], healed["nodeVolumeDetachTimeout"]) == ("15m", "15m")
        assert api.verbs == ({"list": 1, "watch": 1} if initial_list == "list" else {"watch": 1})
        assert not any(isinstance(change, Removed) for change in changes)


@pytest.mark.one_client
async def test_printed_command_fixes_fields_in_lists_and_maps(core: Cluster) -> None:
    """When an invalid value is inside a list or a map, as in `spec.groups[1].size`, the kubectl command that the
    informer suggests should fix it.
    """
    widgets, namespace = await core.widgets(), await core.namespace()
    await core.create(widgets, {"metadata": {"name": "w", "namespace": namespace}, "spec": {"drainTimeout": "1"}})
    deep = {"groups": [{"size": "1Gi"}, {"size": "1GB"}], "limits": {"example.test/gpu": "two", "cpu": "1"}}
    await core.create(widgets, {"metadata": {"name": "deep", "namespace": namespace}, "spec": deep})
    judged = (
        checks.duration("spec.drainTimeout"),
        checks.quantity("spec.groups[*].size"),
        checks.quantity("spec.limits[*]"),
    )
    await core.discovered(widgets)
    async with InformerFactory(core.client) as factory:
        informer = factory.informer(widgets, checks=judged)
        await factory.wait_for_sync(timeout=GIVE_UP_SECONDS)
        assert len(factory.quarantined()) == 2
        for entry in factory.quarantined():
            for command in entry.fix_commands():
                with pytest.raises(AssertionError, match="VALUE[12]?: a (duration|quantity) such as"):
                    await core.shell(command)
                await core.shell(filled_in(command))
        await until(lambda: informer.lister.complete)
        spec = informer.lister.get("deep", namespace=namespace)["spec"]
        assert spec == {
            "groups": [{"size": "1Gi"}, {"size": "2Gi"}],
            "limits": {"example.test/gpu": "2Gi", "cpu": "1"},
        }


@pytest.mark.one_client
async def test_informer_syncs_where_client_go_cannot(core: Cluster) -> None:
    """When one of 20 NodePools has a malformed duration, this library's informer should sync and cache the other 19.
    For comparison, the test confirms that the same object stops a client-go informer from syncing.
    """
    peer = shared_files() / "peers" / "peer"
    if not peer.exists():
        pytest.skip(f"{peer} is not there")
    resource, prefix = await fleet(core, {3: {"nodeDrainTimeout": "1"}}, count=20)
    async with InformerFactory(core.client) as factory:
        pools = factory.informer(resource, checks=DURATIONS)
        await factory.wait_for_sync(timeout=GIVE_UP_SECONDS)
        for seconds in (6, 60):  # the second time for a machine on which it has not even listed in the first
            process = await asyncio.create_subprocess_exec(
                str(peer), "client-go-nodepools", "-kubeconfig", str(core.kubeconfig), "-secs", str(seconds),
                stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT,
            )  # fmt: skip
            output, _ = await finished(process, GIVE_UP_SECONDS)
            text = output.decode()
            if "missing unit in duration" in text:
                break
        assert pools.health.state == "live"
        assert {o.key for o in pools.lister.list()} == {f"{prefix}-{n % 5}/pool-{n:03}" for n in range(20) if n != 3}
    assert "missing unit in duration" in text, text
    assert re.search(r"synced[=: ]+false|not synced|never synced", text, re.IGNORECASE), text


async def test_wait_for_sync_raises_if_listing_is_forbidden(core: Cluster) -> None:
    """When listing is forbidden, `wait_for_sync` should raise with the server's reason, with or without a timeout."""
    viewer = await core.api_client(kubeconfig=await core.account())
    async with SharedInformer(ApiListerWatcher(viewer, Resource.parse("pods.v1"))) as informer:
        await until(lambda: informer.health.state == "failing")
        with pytest.raises(SyncError, match=r"403 Forbidden: list pods\.v1: .*serviceaccount.*cannot list"):
            await informer.wait_for_sync(timeout=0.5)
        health = informer.health
        assert (health.state, health.synced) == ("failing", False)
        assert "403 Forbidden" in str(health.last_error)
        with pytest.raises(SyncError, match="403 Forbidden"):  # without a timeout: no hope, no hang
            async with asyncio.timeout(GIVE_UP_SECONDS):
                await informer.wait_for_sync()


async def test_informer_syncs_with_a_bearer_token(core: Cluster) -> None:
    """When the kubeconfig has a bearer token instead of a client certificate, the informer should authenticate and sync
    its cache.
    """
    widgets, namespace = await core.widgets(), await core.namespace()
    await core.create(widgets, {"metadata": {"name": "w", "namespace": namespace}, "spec": {}})
    api = await core.api_client(kubeconfig=await core.account(may_read(widgets)))
    async with SharedInformer(ApiListerWatcher(api, widgets)) as informer:
        await informer.wait_for_sync(timeout=GIVE_UP_SECONDS)
        assert [obj.key for obj in informer.lister.list()] == [f"{namespace}/w"]
