from eviction import CallsApi, EvictionThrottle, Requeue, evict_node
from informer import KubeObject

throttle = EvictionThrottle()  # one for each cluster


async def evict_once(api: CallsApi, node: str, pods: list[KubeObject]) -> Requeue:
    result = await evict_node(api, node, pods, throttle=throttle)
    if result.message:
        print(result.message)  # the pods that hold up the node, and why
    return result.requeue  # when to call this function again
