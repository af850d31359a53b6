import asyncio

from informer import CallsApi, InformerFactory, KubeObject, conditions
from informer.resources import PODS


def is_active(pod: KubeObject) -> bool:
    has_ended = pod["status"].get("phase") in {"Succeeded", "Failed"}
    return not has_ended and pod.metadata.deletion_timestamp is None


async def wait_for_pods(api: CallsApi, selector: str, at_least: int = 1) -> list[str]:
    async with asyncio.timeout(300), InformerFactory(api) as factory:
        pods = factory.informer(PODS, namespace="shop", label_selector=selector)
        await factory.wait_for_sync()
        while True:
            active = [pod for pod in pods.lister.list() if is_active(pod)]
            ready = len(active) >= at_least and all(map(conditions.pod_ready, active))
            if ready and pods.lister.complete:  # `list` omits quarantined pods
                return sorted(pod.name for pod in active)
            await asyncio.sleep(1)  # reading the cache sends no request
