from collections.abc import Iterator

from attrs import evolve
from kubernetes.client import ApiException, CoreV1Api
from urllib3.exceptions import HTTPError

from eviction import Refusal, classify_refusal, pods_to_evict


def evict(core: CoreV1Api, node: str) -> Iterator[Refusal]:
    pods = core.list_pod_for_all_namespaces(
        field_selector=f"spec.nodeName={node}", _request_timeout=30
    )
    for pod in pods_to_evict(pods.items):
        if pod.terminating:
            continue
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": pod.name, "namespace": pod.namespace},
            # Never evict a new pod that has the same name.
            "deleteOptions": {"preconditions": {"uid": pod.uid}},
        }
        try:
            core.create_namespaced_pod_eviction(
                pod.name, pod.namespace, eviction, _request_timeout=30
            )
        except (ApiException, HTTPError) as error:  # HTTPError: a reset or a timeout
            refusal = classify_refusal(error)
            yield evolve(refusal, message=f"{pod.key}: {refusal.message}")
