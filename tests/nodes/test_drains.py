"""Drains of nodes whose pods run real processes. `kubectl drain` is the reference wherever both should behave alike."""

import json
from datetime import datetime
from typing import Any

import pytest
import yaml

from informer.resources import JOBS, NODES, POD_DISRUPTION_BUDGETS, PODS, REPLICA_SETS
from tests.docs.pages import blocks
from tests.nodes.scene import KILLED, PROGRAMS, Object, Scene, eventually, terminations

pytestmark = pytest.mark.real

TIMEOUT = "--timeout=2m"
OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"

# Shell scripts for containers. Each creates /tmp/ready after it has set up its signal handling.
STOPS = "trap 'exit 0' TERM INT; touch /tmp/ready; sleep 3600 & wait"
STOPS_SLOWLY = "trap 'sleep 3; exit 0' TERM INT; touch /tmp/ready; sleep 3600 & wait"
IGNORES_SIGNALS = "trap '' TERM INT; touch /tmp/ready; sleep 3600 & wait"
STOPS_AFTER_HOOK = "trap 'test -e /tmp/hook; exit $?' TERM INT; touch /tmp/ready; sleep 3600 & wait"


def container(scene: Scene, script: str, name: str = "main", **fields: Any) -> Object:
    probe = {"exec": {"command": ["test", "-e", "/tmp/ready"]}, "periodSeconds": 2, "timeoutSeconds": 10}
    return {"name": name, "image": scene.image, "command": ["sh", "-c", script], "readinessProbe": probe, **fields}


def template(scene: Scene, app: str, main: Object, **spec: Any) -> Object:
    """Return a pod template for the scene's first node. Replacement pods stay Pending while that node is cordoned."""
    on_node = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [scene.nodes[0]]}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [on_node]}}}
    labels = {"app": app, "scene": scene.namespace}
    return {"metadata": {"labels": labels}, "spec": {"containers": [main], "affinity": affinity, **spec}}


async def replica_set(scene: Scene, app: str, main: Object, *, replicas: int = 1, **spec: Any) -> None:
    selector = {"matchLabels": {"app": app}}
    pods = template(scene, app, main, **spec)
    await scene.create(REPLICA_SETS, app, spec={"replicas": replicas, "selector": selector, "template": pods})


async def budget(scene: Scene, app: str, **spec: Any) -> None:
    await scene.create(POD_DISRUPTION_BUDGETS, app, spec={"selector": {"matchLabels": {"app": app}}, **spec})


async def budget_counts(scene: Scene, app: str, *, healthy: int, expected: int) -> None:
    """Wait until the disruption controller has counted these pods."""

    async def counted() -> bool:
        found = await scene.cluster.get(POD_DISRUPTION_BUDGETS, app, namespace=scene.namespace)
        status = found["status"]
        counts = (status.get("observedGeneration"), status["currentHealthy"], status["expectedPods"])
        return counts == (found["metadata"]["generation"], healthy, expected)

    await eventually(counted)


async def apps_on_the_node(scene: Scene) -> list[str]:
    pods = [pod for pod in await scene.pods() if pod["spec"].get("nodeName") == scene.nodes[0]]
    return sorted(pod["metadata"]["labels"]["app"] for pod in pods)


@pytest.mark.parametrize("program", PROGRAMS)
async def test_drain_waits_for_graceful_termination(scene: Scene, program: str) -> None:
    """When a node is drained, the drain should let its pods terminate gracefully and return only after all are gone. A
    Job's pod and pods with a preStop hook or sidecar should exit with 0, and only a pod that ignores the stop signal
    should be killed.
    """
    hook = {"preStop": {"exec": {"command": ["sh", "-c", "sleep 3; touch /tmp/hook"]}}}
    await replica_set(scene, "hook", container(scene, STOPS_AFTER_HOOK, lifecycle=hook))
    await replica_set(scene, "stubborn", container(scene, IGNORES_SIGNALS), terminationGracePeriodSeconds=8)
    sidecar = container(scene, STOPS, "sidecar", restartPolicy="Always")
    await replica_set(scene, "meshed", container(scene, STOPS_SLOWLY), initContainers=[sidecar])
    job = template(scene, "job", container(scene, STOPS), restartPolicy="Never")
    await scene.create(JOBS, "job", spec={"template": job})
    pods = {app: (await scene.ready_pods(app))[0] for app in ("hook", "stubborn", "meshed", "job")}

    async with scene.recording(PODS) as events:
        outcome = await scene.drain(program, scene.nodes[0], TIMEOUT)
        assert (outcome.code, await apps_on_the_node(scene)) == (0, []), outcome
        ended = {app: await terminations(events, pod) for app, pod in pods.items()}

    exit_codes = {app: containers["main"]["exitCode"] for app, containers in ended.items()}
    assert exit_codes == {"hook": 0, "stubborn": KILLED, "meshed": 0, "job": 0}
    finished_at = {name: datetime.fromisoformat(state["finishedAt"]) for name, state in ended["meshed"].items()}
    assert ended["meshed"]["sidecar"]["exitCode"] == 0
    assert finished_at["sidecar"] >= finished_at["main"]


async def test_static_pod_keeps_running(scene: Scene) -> None:
    """When a node has a static pod, the drain should succeed and leave the pod running, as kubectl does."""
    pod = {"apiVersion": "v1", "kind": "Pod", **template(scene, "static", container(scene, STOPS), affinity=None)}
    pod["metadata"] |= {"name": "static", "namespace": scene.namespace}
    async with scene.static_pod(scene.nodes[0], pod):
        (before,) = await scene.ready_pods("static")
        for program in PROGRAMS:
            outcome = await scene.drain(program, scene.nodes[0], TIMEOUT)
            (after,) = await scene.pods("static")
            assert (outcome.code, after["metadata"]) == (0, before["metadata"]), outcome


async def test_pdb_blocks_a_dead_node_until_unhealthy_pods_may_be_evicted(scene: Scene) -> None:
    """When all pods of a PDB are on a powered-off node, the drain should be blocked until the PDB sets
    `unhealthyPodEvictionPolicy: AlwaysAllow`. No kubelet can confirm that the evicted pods have stopped, so like
    kubectl it should then succeed only with `--skip-wait-for-delete-timeout`. Unlike kubectl's, its dry run should
    predict that.
    """
    node = scene.nodes[0]
    await replica_set(scene, "web", container(scene, STOPS), replicas=2, terminationGracePeriodSeconds=2)
    await budget(scene, "web", maxUnavailable=1)
    pods = sorted(f"{scene.namespace}/{pod['metadata']['name']}" for pod in await scene.ready_pods("web", 2))
    await budget_counts(scene, "web", healthy=2, expected=2)

    async with scene.powered_off(node):
        await budget_counts(scene, "web", healthy=0, expected=2)
        for program in PROGRAMS:
            outcome = await scene.drain(program, node, "--timeout=6s")
            assert (outcome.code, "disruption budget" in outcome.stderr) == (1, True), outcome
        assert "unhealthyPodEvictionPolicy: AlwaysAllow" in outcome.stderr
        assert not any("deletionTimestamp" in pod["metadata"] for pod in await scene.pods())

        always_allow = {"spec": {"unhealthyPodEvictionPolicy": "AlwaysAllow"}}
        await scene.cluster.patch(POD_DISRUPTION_BUDGETS, "web", always_allow, namespace=scene.namespace)
        outcome = await scene.drain("kubectl", node, "--dry-run=server")
        assert outcome.code == 0, outcome
        outcome = await scene.drain("kube-informer", node, "--dry-run=server")
        assert (outcome.code, "the node is unreachable" in outcome.stdout) == (1, True), outcome
        outcome = await scene.drain("kube-informer", node, "--dry-run=server", "--skip-wait-for-delete-timeout=1")
        assert outcome.code == 0, outcome
        assert not any("deletionTimestamp" in pod["metadata"] for pod in await scene.pods())

        outcome = await scene.drain("kube-informer", node, "--output=json")
        assert (outcome.code, sorted(json.loads(outcome.stdout)["nodes"][0]["unconfirmed"])) == (1, pods), outcome
        for program in PROGRAMS:
            outcome = await scene.drain(program, node, "--timeout=6s")
            assert outcome.code == 1, outcome
            outcome = await scene.drain(program, node, TIMEOUT, "--skip-wait-for-delete-timeout=1")
            assert outcome.code == 0, outcome
        outcome = await scene.drain("kube-informer", node, TIMEOUT, "--skip-wait-for-delete-timeout=1", "--strict")
        assert outcome.code == 1, outcome
        assert await apps_on_the_node(scene) == ["web", "web"]


async def test_dead_node_is_drained_once_it_is_out_of_service(scene: Scene) -> None:
    """When a powered-off node gets the taint `out-of-service`, a strict drain without a timeout and its dry run should
    pass, because the control plane removes the pods. Without the taint, the dry run should fail.
    """
    node = scene.nodes[0]
    # The taint does not evict a pod that tolerates it, so that pod leaves only if the drain evicts it.
    tolerations = [{"key": OUT_OF_SERVICE, "operator": "Exists"}]
    main = container(scene, STOPS)
    await replica_set(scene, "web", main, terminationGracePeriodSeconds=1)
    await replica_set(scene, "tolerant", main, terminationGracePeriodSeconds=1, tolerations=tolerations)
    for app in ("web", "tolerant"):
        await scene.ready_pods(app)

    async with scene.powered_off(node):
        await scene.kubectl("wait", f"node/{node}", "--for=condition=Ready=Unknown", TIMEOUT)
        outcome = await scene.drain("kube-informer", node, "--strict", "--dry-run=server")
        assert (outcome.code, "the node is unreachable" in outcome.stdout) == (1, True), outcome

        await scene.kubectl("taint", "node", node, f"{OUT_OF_SERVICE}:NoExecute")
        try:
            outcome = await scene.drain("kube-informer", node, "--strict", "--dry-run=server")
            assert (outcome.code, "tolerant" in await apps_on_the_node(scene)) == (0, True), outcome
            outcome = await scene.drain("kube-informer", node, "--strict")
            assert (outcome.code, await apps_on_the_node(scene)) == (0, []), outcome
        finally:
            await scene.kubectl("taint", "node", node, f"{OUT_OF_SERVICE}-")


async def test_drain_times_out_on_a_pod_already_in_a_long_grace_period(scene: Scene) -> None:
    """When a pod ignores SIGTERM and is already terminating with a 600 s grace period, `kube-informer drain
    --grace-period=2` should time out and explain that the kubelet does not shorten that period.
    """
    node, cordoned_before = scene.nodes
    script = "trap 'echo signalled' TERM INT; touch /tmp/ready; while [ ! -e /tmp/stop ]; do sleep 1; done"
    await replica_set(scene, "stubborn", container(scene, script), terminationGracePeriodSeconds=600)
    (pod,) = await scene.ready_pods("stubborn")
    await scene.kubectl("cordon", cordoned_before)
    await scene.kubectl("delete", "replicaset", "stubborn")
    await scene.wait_for_log(pod, "signalled")
    try:
        outcome = await scene.drain("kube-informer", node, cordoned_before, "--grace-period=2", "--timeout=15s")
        assert (outcome.code, await apps_on_the_node(scene)) == (1, ["stubborn"]), outcome
    finally:
        await scene.kubectl("exec", pod["metadata"]["name"], "--", "touch", "/tmp/stop")
    assert "grace period of 600 s, which the kubelet does not shorten" in outcome.stderr
    assert outcome.stderr.splitlines()[-1].endswith(f"--kubeconfig={scene.cluster.kubeconfig} {node}")


async def test_eviction_policy_is_suggested_for_crash_looping_pods(scene: Scene) -> None:
    """When a PDB blocks one ready and two crash-looping pods, the drain should suggest the `unhealthyPodEvictionPolicy`
    that allows evicting the crash-looping pods.
    """
    await replica_set(scene, "web", container(scene, STOPS))
    (ready,) = await scene.ready_pods("web")
    crashing = {"spec": {"replicas": 3, "template": template(scene, "web", container(scene, "exit 1"))}}
    await scene.cluster.patch(REPLICA_SETS, "web", crashing, namespace=scene.namespace)
    await budget(scene, "web", maxUnavailable="20%")

    async def restarted() -> bool:
        statuses = [status for pod in await scene.pods() for status in pod["status"].get("containerStatuses", [])]
        return sum(status["restartCount"] > 0 for status in statuses) == 2

    await eventually(restarted)
    await budget_counts(scene, "web", healthy=1, expected=3)
    outcome = await scene.drain("kube-informer", scene.nodes[0], "--timeout=6s", "--output=json")
    blocked = json.loads(outcome.stdout)["nodes"][0]["blocked"]
    advised = {pod: "unhealthyPodEvictionPolicy: AlwaysAllow" in reason for pod, reason in blocked.items()}
    assert advised.pop(f"{scene.namespace}/{ready['metadata']['name']}") is False
    assert list(advised.values()) == [True, True]


@pytest.mark.parametrize(("flag", "condition"), [("--pod-selector", "Complete"), ("--last", "Failed")])
async def test_job_draining_its_own_node_completes_only_if_it_excludes_its_pod(
    scene: Scene, flag: str, condition: str
) -> None:
    """When the example Job in docs/deploy.md drains the node it runs on, it should complete, because
    `--pod-selector` excludes its own pod. If configured to evict its own pod last instead, the Job should fail.
    """
    await replica_set(scene, "web", container(scene, STOPS))
    await scene.ready_pods("web")
    (manifest,) = [block for block in blocks("deploy", "yaml") if "kind: Job" in block]
    # The label `scene` keeps the drain away from the cluster's own pods.
    selectors = {
        "--pod-selector": f"--pod-selector=app!=drainer,scene={scene.namespace}",
        "--last": f"--pod-selector=scene={scene.namespace}\n            - --last=app=drainer",
    }
    for placeholder, value in {
        "registry.example.com/my-operator:1.0": scene.image,
        "node-maintenance": scene.namespace,
        "node-1": scene.nodes[0],
        "{app: drainer}": f"{{app: drainer, scene: {scene.namespace}}}",
        "--pod-selector=app!=drainer": selectors[flag],
    }.items():
        assert placeholder in manifest
        manifest = manifest.replace(placeholder, value)
    await scene.install(list(yaml.safe_load_all(manifest)))

    async def ended() -> set[str]:
        status = (await scene.cluster.get(JOBS, "drain", namespace=scene.namespace))["status"]
        return {condition["type"] for condition in status.get("conditions", [])} & {"Complete", "Failed"}

    assert await eventually(ended) == {condition}
    assert "web" not in await apps_on_the_node(scene)
    assert (await scene.cluster.get(NODES, scene.nodes[0]))["spec"]["unschedulable"]
    if condition == "Complete":
        log = await scene.kubectl("logs", "job/drain")
        assert f"{scene.nodes[0]}: drained" in log
        assert "warning" not in log  # a missing permission would cause one
