"""One measurement of a program without an event loop: `python -m tests.bench.in_thread '{"way": "watch", ...}'`.

The program caches all pods in a background thread, while its main thread sleeps or computes.
It imports only what its way needs, so that the memory of the process can be compared.
"""

import gc
import json
import os
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from tests.bench.process import Bursts, bring_updates, cpu, resident

TIMEOUT_SECONDS = 300


class Handler:
    """Records when the cache had synced, when every pod had been added, and when each update arrived."""

    def __init__(self, objects: int) -> None:
        self.synced_at = self.added_at = 0.0
        self.updated_at: dict[str, float] = {}
        self.remaining, self.finished = objects, threading.Event()

    def synced(self) -> None:
        self.synced_at = self.synced_at or time.perf_counter()

    def added(self, _pod: object) -> None:
        self.added_at = time.perf_counter()
        self._count()

    def updated(self, version: str) -> None:
        self.updated_at[version] = time.time()
        self._count()

    def expect(self, calls: int) -> None:
        self.remaining, self.updated_at = calls, {}
        self.finished.clear()

    def wait(self) -> None:
        if not self.finished.wait(TIMEOUT_SECONDS):
            raise TimeoutError(f"the handler still expects {self.remaining} calls")

    def _count(self) -> None:
        self.remaining -= 1
        if not self.remaining:
            self.finished.set()


Start = Callable[[Handler], None]


def _official_client(kubeconfig: str) -> Any:
    from kubernetes.client import CoreV1Api
    from kubernetes.config import new_client_from_config

    return CoreV1Api(new_client_from_config(kubeconfig))


def _watch(kubeconfig: str) -> Start:
    """The usual loop: one list, then `Watch`, and a dict as the cache."""
    from kubernetes.watch import Watch

    list_pods = _official_client(kubeconfig).list_pod_for_all_namespaces

    def run(handler: Handler) -> None:
        listed = list_pods()
        cache = {(pod.metadata.namespace, pod.metadata.name): pod for pod in listed.items}
        handler.synced()
        for pod in cache.values():
            handler.added(pod)
        for event in Watch().stream(list_pods, resource_version=listed.metadata.resource_version):
            metadata = event["object"].metadata
            cache[metadata.namespace, metadata.name] = event["object"]
            handler.updated(metadata.resource_version)

    return lambda handler: threading.Thread(target=run, args=[handler], daemon=True).start()


def _official_informer(kubeconfig: str) -> Start:
    from kubernetes.informer import ADDED, MODIFIED, SharedInformer

    list_pods = _official_client(kubeconfig).list_pod_for_all_namespaces

    def start(handler: Handler) -> None:
        pods = SharedInformer(list_pods)
        # It has no way to wait for the sync, but it fills its cache just before it calls the first handler.
        pods.add_event_handler(ADDED, lambda _: handler.synced())
        pods.add_event_handler(ADDED, handler.added)
        pods.add_event_handler(MODIFIED, lambda pod: handler.updated(pod.metadata.resource_version))
        pods.start()

    return start


def _blocking_alone(kubeconfig: str) -> Start:
    from informer.blocking import connect

    return _blocking(connect(kubeconfig))


def _blocking_with_a_model(kubeconfig: str) -> Start:
    from kubernetes.client import V1Pod

    return _blocking(_official_client(kubeconfig), V1Pod)


def _blocking(client: Any, model: type | None = None) -> Start:
    import aiohttp  # noqa: F401 - `start` would import it, and no way is timed with its imports

    from informer import Resource
    from informer.blocking import InformerFactory

    def start(handler: Handler) -> None:
        factory = InformerFactory(client)
        started.append(factory)
        factory.start()
        pods = factory.informer(Resource.parse("pods.v1"), model=model)
        pods.add_handler(
            on_add=handler.added,
            on_update=lambda _, pod: handler.updated((pod.metadata if model else pod).resource_version),
        )
        factory.wait_for_sync(timeout=TIMEOUT_SECONDS)
        handler.synced()

    started: list[InformerFactory] = []  # keeps the factory alive
    return start


WAYS: dict[str, Callable[[str], Start]] = {
    "watch": _watch,
    "official informer": _official_informer,
    "blocking alone": _blocking_alone,
    "blocking": lambda kubeconfig: _blocking(_official_client(kubeconfig)),
    "blocking with a model": _blocking_with_a_model,
}
"""Each function imports what its way needs, reads the kubeconfig, and returns the function that starts it."""


def _observe(start: Start, go: str, objects: int, bursts: Bursts) -> dict[str, Any]:
    handler = Handler(objects)
    began, cpu_before = time.perf_counter(), cpu()
    start(handler)
    handler.wait()
    figures: dict[str, Any] = {
        "objects": {
            "cpu_us": (cpu() - cpu_before) / objects * 1e6,
            "sync_seconds": handler.synced_at - began,
            "added_seconds": handler.added_at - began,
            "process_cpu_seconds": cpu(),
            "process_megabytes": resident() / 1e6,
        }
    }
    for rate, events in bursts:
        time.sleep(0.3)  # until the watch is open
        handler.expect(events)
        cpu_before = cpu()
        bring_updates(go, rate, events)
        handler.wait()
        figures[f"{rate}"] = {"cpu_us": (cpu() - cpu_before) / events * 1e6, "handled": handler.updated_at}
    return figures


def measure(
    way: str,
    kubeconfig: str,
    go: str,
    objects: int,
    bursts: Bursts,
    *,
    busy: bool = False,
    switch_seconds: float | None = None,
) -> dict[str, Any]:
    """Return the costs of the first list, and of each burst. If `busy`, the main thread runs Python code throughout."""
    if switch_seconds is not None:
        sys.setswitchinterval(switch_seconds)
    start = WAYS[way](kubeconfig)
    gc.collect()
    with ThreadPoolExecutor(1) as observer:
        figures = observer.submit(_observe, start, go, objects, bursts)
        while busy and not figures.done():
            for _ in range(10_000):
                pass
        return figures.result()


if __name__ == "__main__":
    spec = json.loads(sys.argv[1])
    del spec["row"]
    print(json.dumps(measure(**spec)), flush=True)
    os._exit(0)  # A normal exit aborts if the official client's thread is still inside pydantic.
