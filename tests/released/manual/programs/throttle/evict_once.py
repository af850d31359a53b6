from eviction import CallsApi, EvictionThrottle, Requeue, evict_node, pods_to_evict
from informer import KubeObject

throttle = EvictionThrottle()  # one for each cluster


async def evict_once(api: CallsApi, node: str, pods: list[KubeObject]) -> Requeue:
    result = await evict_node(api, node, pods_to_evict(pods), throttle=throttle)
    if result.message:
        print(result.message)  # the pods that were not evicted, and why
    return result.requeue  # when to call this function again
