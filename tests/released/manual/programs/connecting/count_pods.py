from kubernetes_asyncio.client import CoreV1Api

import informer


async def count_pods() -> int:
    # To choose a cluster: informer.connect("staging.yaml", context="viewer")
    async with informer.connect() as api:
        pods = await CoreV1Api(api).list_namespaced_pod(api.namespace)
        return len(pods.items)
