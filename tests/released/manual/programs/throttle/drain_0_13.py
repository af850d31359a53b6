import sys
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import partial

from kubernetes import config
from kubernetes.client import ApiException, CoreV1Api, V1Pod
from prometheus_client import REGISTRY
from urllib3.exceptions import HTTPError

from eviction import (
    Deadline,
    EvictionThrottle,
    PassResults,
    Refusal,
    Requeue,
    classify_refusal,
    pods_to_evict,
)


def pods_on(core: CoreV1Api, node: str) -> list[V1Pod]:
    pods = core.list_pod_for_all_namespaces(
        field_selector=f"spec.nodeName={node}", _request_timeout=30
    )
    return list(pods.items)


def evict(core: CoreV1Api, node: str) -> Iterator[Refusal]:
    pods = pods_on(core, node)
    specs = {pod.metadata.uid: pod.spec for pod in pods}
    for pod in pods_to_evict(pods):
        if pod.terminating:
            continue
        # Never evict a new pod that has the same name.
        options: dict[str, object] = {"preconditions": {"uid": pod.uid}}
        if specs[pod.uid].termination_grace_period_seconds == 0:
            # With 0, the pod would be deleted before its containers have stopped.
            options["gracePeriodSeconds"] = 1
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": pod.name, "namespace": pod.namespace},
            "deleteOptions": options,
        }
        try:
            core.create_namespaced_pod_eviction(
                pod.name, pod.namespace, eviction, _request_timeout=30
            )
        except (ApiException, HTTPError) as error:  # HTTPError: a reset or a timeout
            yield classify_refusal(error, pod)


def drain(core: CoreV1Api, nodes: list[str], timeout: float | None = None) -> set[str]:
    """Cordon and drain the nodes, and return those that were not empty in time."""
    throttle = EvictionThrottle(registry=REGISTRY)
    deadline = Deadline.since(datetime.now(UTC), timeout)
    for node in nodes:
        core.patch_node(node, {"spec": {"unschedulable": True}}, _request_timeout=30)
    remaining = set(nodes)
    while True:
        results = PassResults(floor=1.0)
        is_late = deadline.expired  # the last pass only looks for empty nodes
        for node in sorted(remaining):
            with results.collect(node, deadline=deadline) as report:
                if not pods_to_evict(pods_on(core, node)):
                    remaining.remove(node)
                elif not is_late:
                    report(throttle.attempt(node, partial(evict, core)))
                    report(Requeue.after(5))  # evicted pods take time to stop
        if is_late or not remaining:
            return {node for node in remaining if throttle.timed_out(node, deadline)}
        time.sleep(results.requeue.delay or 0)


if __name__ == "__main__":
    config.load_kube_config()
    if late := drain(CoreV1Api(), sys.argv[1:], timeout=600):
        sys.exit(f"not drained: {', '.join(sorted(late))}")
