"""The informer of the official `kubernetes` package (37 and later), which lists and watches in a thread."""

import asyncio
import threading
from typing import Any

from kubernetes.client import CoreV1Api
from kubernetes.config import new_client_from_config
from kubernetes.informer import ADDED, MODIFIED, SharedInformer

from tests.bench.measure import begin
from tests.bench.objects import FIRST_VERSION
from tests.bench.process import Bursts, bring_updates


async def measure(kubeconfig: str, go: str, objects: int, bursts: Bursts) -> dict[str, Any]:
    """Costs per object until handled, and per event. It has no paging."""
    listed, caught_up = threading.Event(), threading.Event()
    seen, last = [0], FIRST_VERSION + objects

    def added(_: Any) -> None:
        seen[0] += 1
        if seen[0] == objects:
            listed.set()

    def modified(pod: Any) -> None:
        if pod.metadata.resource_version == f"{last}":
            caught_up.set()

    pods = CoreV1Api(new_client_from_config(kubeconfig))
    informer = SharedInformer(pods.list_pod_for_all_namespaces)
    informer.add_event_handler(ADDED, added)
    informer.add_event_handler(MODIFIED, modified)
    span = await begin()
    informer.start()
    await asyncio.to_thread(listed.wait)
    result = {"objects": span.costs(objects)}
    for rate, events in bursts:
        last += events
        caught_up.clear()
        span = await begin(turns=False)
        await asyncio.to_thread(bring_updates, go, rate, events)
        await asyncio.to_thread(caught_up.wait)
        result[f"{rate}"] = span.costs(events)
    informer.stop()
    return result
