"""`python -m tests.bench.throttle`: the requests of a loop around `evict_node`, on a fake API server in virtual time.

The figures are counts and virtual seconds, so they are the same on every machine.
"""

import asyncio
import logging

import informer.testing
from eviction import EvictionThrottle, PassResults, Requeue, evict_node
from informer.resources import PODS
from informer.testing import faults, match
from tests.eviction.drains.simulation import Simulation

NODES = 100
PODS_PER_NODE = 2
STOPS_AFTER_SECONDS = 30
RETRY_AFTER_SECONDS = 60


async def drain(server: Simulation, *, is_list_fresh: bool, passes: int = 1000) -> float:
    """Fill the nodes, and make passes until they are empty. Return the duration of the longest pass."""
    nodes = server.nodes(NODES)
    for node in nodes * PODS_PER_NODE:
        server.pod(node, stops_after=STOPS_AFTER_SECONDS)
    clock = asyncio.get_running_loop().time
    throttle, pods, longest = EvictionThrottle(clock=clock), server.objects(PODS), 0.0
    async with server.api_client() as api:
        for _ in range(passes):
            if is_list_fresh:
                pods = server.objects(PODS)
            results, began = PassResults(floor=1.0, clock=clock), clock()
            for node in nodes:
                on_node = [pod for pod in pods if pod["spec"]["nodeName"] == node]
                results.add(node, (await evict_node(api, node, on_node, throttle=throttle)).requeue)
            longest = max(longest, clock() - began)
            if results.requeue == Requeue.DONE:
                break
            await asyncio.sleep(results.requeue.delay or 0)
    return longest


async def requests_per_pod() -> float:
    """Requests for each evicted pod, with a fresh list."""
    async with Simulation() as server:
        await drain(server, is_list_fresh=True)
        return len(server.requests) / len(server.evicted)


async def requests_during_retry_after() -> int:
    """Requests that start during the Retry-After of a lookup, with a fixed list."""
    async with Simulation() as server:
        overload = faults.status_answer(429, "TooManyRequests", "try later", retry_after=RETRY_AFTER_SECONDS)
        server.faults.add(match("list", PODS), overload)
        await drain(server, is_list_fresh=False)
        (began,) = (request.time for request in server.requests if request.status == 429)
        later = [request for request in server.requests if request.status != 429 and request.time >= began]
        return sum(request.time < began + RETRY_AFTER_SECONDS for request in later)


async def longest_pass_seconds() -> float:
    """Seconds of the longest pass if every lookup hangs, with a fixed list."""
    async with Simulation() as server:
        server.faults.add(match("list", PODS), faults.Delay(60), times=None)
        return await drain(server, is_list_fresh=False, passes=10)


if __name__ == "__main__":
    logging.disable(logging.WARNING)
    print(f"{NODES} nodes with {PODS_PER_NODE} pods each, which stop after {STOPS_AFTER_SECONDS} s")
    for scene in (requests_per_pod, requests_during_retry_after, longest_pass_seconds):
        print(f"{informer.testing.run(scene()):8.2f}  {scene.__doc__}")
