from kubernetes.client import CoreV1Api, V1Pod
from kubernetes.config import load_config

from informer import blocking
from informer.resources import PODS


def print_nodes() -> None:
    load_config()
    with blocking.InformerFactory(CoreV1Api()) as factory:
        pods = factory.informer(PODS, namespace="shop", model=V1Pod)
        factory.wait_for_sync(timeout=30)  # raises SyncError, for example on a 403
        for pod in pods.lister.list():
            print(pod.metadata.name, pod.spec.node_name)
