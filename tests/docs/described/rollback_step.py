"""The wait for one step of a rollback that the docstring of `conditions.rolled_out` describes."""

from informer import CallsApi, InformerFactory, KubeObject, conditions, wait_for
from informer.resources import PODS, STATEFUL_SETS


def is_observed(obj: KubeObject) -> bool:
    return bool(obj["status"].get("observedGeneration") == obj.metadata.generation)


async def wait_for_step(api: CallsApi, namespace: str, name: str, ordinal: int) -> None:
    stateful_set = await wait_for(api, STATEFUL_SETS, name, is_observed, namespace=namespace, timeout=60)
    revision = stateful_set["status"]["updateRevision"]

    def is_restored(pod: KubeObject | None) -> bool:
        if pod is None:
            return False
        label = pod.metadata.labels.get("controller-revision-hash")
        return label == revision and conditions.pod_ready(pod)

    # Use an informer, because `wait_for` would fail when the old pod is deleted.
    async with InformerFactory(api) as factory:
        pods = factory.informer(PODS, namespace=namespace)
        await factory.wait_for_sync(timeout=60)
        await pods.wait_until(f"{namespace}/{name}-{ordinal}", is_restored, timeout=600)
