"""The operator of docs/controller.md, deployed as docs/deploy.md describes."""

import asyncio
import json
from datetime import datetime
from functools import partial
from pathlib import Path

import pytest
import yaml
from prometheus_client import CollectorRegistry

from informer import InformerOptions, Resource
from informer.controller import Manager
from informer.resources import CONFIG_MAPS, EVENTS, LEASES, PODS
from informer.testing import FakeApiServer, run
from tests.docs.pages import DOCS, blocks, program
from tests.nodes.scene import KILLED, Object, Scene, eventually, terminations

pytestmark = pytest.mark.real

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
BLOCKING_OPERATOR = Path(__file__).with_name("blocking_operator.py").read_text()


@pytest.fixture(scope="module")
def generated_rules() -> list[Object]:
    """The RBAC rules that the fake server generates for the operator."""

    async def generate() -> str:
        async with FakeApiServer([WEBSITES, CONFIG_MAPS, LEASES, EVENTS]) as server, server.api_client() as api:
            names = program("controller", "operate")
            options = InformerOptions(registry=CollectorRegistry())
            names["Manager"] = partial(Manager, api=api, port=None, handle_signals=False, options=options)
            operating = asyncio.create_task(names["operate"]())
            server.create(WEBSITES, {"metadata": {"name": "shop"}, "spec": {"domain": "shop.example"}})
            await asyncio.sleep(60)
            assert len(server.objects(CONFIG_MAPS)) == 1
            operating.cancel()
            await asyncio.wait([operating])
            return server.role("operator")

    return yaml.safe_load(run(generate()))["rules"]


@pytest.fixture
async def manifest(scene: Scene, generated_rules: list[Object]) -> list[Object]:
    """The page's manifest with the test's image and the generated rules. The CRD is installed."""
    await scene.cluster.install(yaml.safe_load((DOCS / "examples/websites.crd.yaml").read_text()), WEBSITES)
    text = blocks("deploy", "yaml")[0].replace("registry.example.com/my-operator:1.0", scene.image)
    objects = list(yaml.safe_load_all(text.replace("my-operator", scene.namespace)))
    (role,) = [obj for obj in objects if obj["kind"] == "ClusterRole"]
    role["rules"] = generated_rules
    return objects


async def deploy_two_replicas(scene: Scene, manifest: list[Object]) -> list[Object]:
    """Install the manifest with the page's settings for two replicas, and return the pods once both are ready."""
    *others, deployment = manifest
    settings = blocks("deploy", "yaml")[1].replace("my-operator", scene.namespace)
    merge = ["patch", "--local", "--filename=-", "--output=json", f"--patch={settings}"]
    await scene.install([*others, json.loads(await scene.kubectl(*merge, stdin=json.dumps(deployment)))])
    return await scene.ready_pods(scene.namespace, 2)


async def leases(scene: Scene) -> list[Object]:
    return (await scene.cluster.request("GET", LEASES.path(scene.namespace)))["items"]


def holder(lease: Object) -> str:
    """Return the name of the pod that holds a Lease, or an empty string if the Lease was released."""
    return lease["spec"].get("holderIdentity", "").partition("_")[0]


async def reconciles(scene: Scene, website: str) -> None:
    """Create a Website, and wait until the operator has written its ConfigMap."""
    await scene.create(WEBSITES, website, spec={"domain": f"{website}.example"})
    await wait_for_config_map(scene, website)


async def wait_for_config_map(scene: Scene, website: str) -> None:
    async def written() -> bool:
        found = (await scene.cluster.request("GET", CONFIG_MAPS.path(scene.namespace)))["items"]
        return any(config_map.get("data", {}).get("domain") == f"{website}.example" for config_map in found)

    await eventually(written)


async def test_rollout_releases_the_lease_and_exits_cleanly(scene: Scene, manifest: list[Object]) -> None:
    """When an operator's two-replica Deployment gets a `kubectl rollout restart`, the leader should release its Lease,
    both old pods should exit with code 0, and reconciling should resume.
    """

    async def reported() -> bool:
        return "invalid" in await scene.kubectl("get", "events", "--field-selector=reason=Unreadable")

    old_pods = await deploy_two_replicas(scene, manifest)
    await scene.create(WEBSITES, "invalid", spec={"domain": "invalid.example", "refresh": "1"})
    await reconciles(scene, "before")
    await eventually(reported)
    probe = "import os; print(os.getuid(), bool(os.statvfs('/').f_flag & os.ST_RDONLY))"
    assert await scene.kubectl("exec", old_pods[0]["metadata"]["name"], "--", "python", "-c", probe) == "65534 True\n"

    async with scene.recording(PODS) as pod_events, scene.recording(LEASES) as lease_events:
        await scene.kubectl("rollout", "restart", f"deployment/{scene.namespace}")
        assert [(await terminations(pod_events, pod))["operator"]["exitCode"] for pod in old_pods] == [0, 0]
        await reconciles(scene, "after")
    assert "" in [holder(event["object"]) for event in lease_events]

    new_pods = await scene.ready_pods(scene.namespace, 2)
    assert len({pod["spec"]["nodeName"] for pod in new_pods}) == 2
    for pod in new_pods:
        assert pod["status"]["containerStatuses"][0]["restartCount"] == 0
        log = await scene.kubectl("logs", pod["metadata"]["name"])
        assert "forbidden" not in log.lower()
        assert "Traceback" not in log


async def test_standby_takes_over_when_the_leaders_node_fails(scene: Scene, manifest: list[Object]) -> None:
    """When the leader's node loses power, the standby replica should take over and reconcile."""
    pods = await deploy_two_replicas(scene, manifest)
    await reconciles(scene, "before")
    (lease,) = await leases(scene)
    (leader,) = [pod for pod in pods if pod["metadata"]["name"] == holder(lease)]
    (standby,) = [pod for pod in pods if pod["spec"]["nodeName"] != leader["spec"]["nodeName"]]

    async def taken_over() -> bool:
        return [holder(lease) for lease in await leases(scene)] == [standby["metadata"]["name"]]

    async with scene.recording(LEASES) as events, scene.powered_off(leader["spec"]["nodeName"]):
        await eventually(taken_over)
        await reconciles(scene, "after")
    assert "" not in [holder(event["object"]) for event in events], "the leader had time to release the Lease"


async def test_pod_deleted_during_startup_exits_without_taking_the_lease(scene: Scene, manifest: list[Object]) -> None:
    """When an operator's pod is deleted while Python is still importing modules, the process should exit without
    needing SIGKILL and without acquiring the leader election Lease.
    """
    # The program waits for the stop signal as a slow import would. It continues after 15 s of the 30 s grace period.
    slow_start = "import time; print('importing', flush=True); time.sleep(15); exec(open('/main.py').read())"
    manifest[-1]["spec"]["template"]["spec"]["containers"][0]["command"] = ["python", "-c", slow_start]
    await scene.install(manifest)

    async def running() -> list[Object]:
        return [pod for pod in await scene.pods() if pod["status"]["phase"] == "Running"]

    (pod,) = await eventually(running)
    await scene.wait_for_log(pod, "importing")
    async with scene.recording(PODS) as events:
        await scene.kubectl("scale", f"deployment/{scene.namespace}", "--replicas=0")
        exit_code = (await terminations(events, pod))["operator"]["exitCode"]
    assert exit_code != KILLED
    assert await leases(scene) == []


async def deploy_blocking_operator(scene: Scene, manifest: list[Object]) -> Object:
    """Run two replicas of `blocking_operator.py` on a tenth of a core each, and return the leader's pod."""
    (role,) = [obj for obj in manifest if obj["kind"] == "ClusterRole"]
    policies = {"apiGroups": ["networking.k8s.io"], "resources": ["networkpolicies"], "verbs": ["*"]}
    role["rules"] = [*role["rules"], policies]
    container = manifest[-1]["spec"]["template"]["spec"]["containers"][0]
    container["command"] = ["python", "-c", BLOCKING_OPERATOR, scene.namespace]
    container["resources"]["limits"]["cpu"] = "100m"
    pods = await deploy_two_replicas(scene, manifest)
    await reconciles(scene, "before")
    (lease,) = await leases(scene)
    (leader,) = [pod for pod in pods if pod["metadata"]["name"] == holder(lease)]
    return leader


@pytest.mark.parametrize("how", ["sleeps", "computes", "applies"])
async def test_blocking_object_restarts_no_pod(scene: Scene, manifest: list[Object], how: str) -> None:
    """When one object blocks a throttled leader for 100 s, or makes it apply four huge objects, no pod should restart,
    the leader should stay the same, and the next object should be reconciled afterwards.
    """
    leader = await deploy_blocking_operator(scene, manifest)
    async with scene.recording(LEASES) as events:
        await scene.create(WEBSITES, how, spec={"domain": f"{how}.example"})
        await scene.wait_for_log(leader, f"{how} begins")
        await scene.create(WEBSITES, "waiting", spec={"domain": "waiting.example"})
        await scene.wait_for_log(leader, f"{how} ends")
        await wait_for_config_map(scene, "waiting")
        await reconciles(scene, "after")
    assert {holder(event["object"]) for event in events} == {leader["metadata"]["name"]}
    assert [pod["status"]["containerStatuses"][0]["restartCount"] for pod in await scene.pods()] == [0, 0]
    if how != "applies":
        log = await scene.kubectl("logs", leader["metadata"]["name"])
        assert log.count(f"by the task 'reconcile {scene.namespace}/{how}', in reconcile (") == 2


async def test_object_that_blocks_for_ever_ends_the_leader(scene: Scene, manifest: list[Object]) -> None:
    """When one object blocks the leader for ever, the leader should end itself before the liveness probe kills it and
    before the standby takes over.
    """
    leader = await deploy_blocking_operator(scene, manifest)
    name = leader["metadata"]["name"]

    async def exit_of_the_leader() -> Object | None:
        (pod,) = [pod for pod in await scene.pods() if pod["metadata"]["name"] == name]
        return pod["status"]["containerStatuses"][0]["lastState"].get("terminated")

    async def next_terms() -> list[Object]:
        return [lease["spec"] for lease in await leases(scene) if lease["spec"]["leaseTransitions"]]

    await scene.create(WEBSITES, "hangs", spec={"domain": "hangs.example"})
    await asyncio.sleep(100)
    assert await next_terms() == []
    ended = await eventually(exit_of_the_leader)
    (term,) = await eventually(next_terms)
    assert ended["exitCode"] == 1
    assert datetime.fromisoformat(ended["finishedAt"]) < datetime.fromisoformat(term["acquireTime"])
    last_line = (await scene.kubectl("logs", name, "--previous")).splitlines()[-1]
    assert f"reconcile {scene.namespace}/hangs" in last_line
    assert "this process ends" in last_line
