import threading

from informer import KubeObject, blocking, readiness
from informer.resources import PODS


class Backends:
    def __init__(self, client: blocking.Client) -> None:
        self._lock = threading.Lock()
        self._addresses: dict[str, str] = {}
        self._factory = blocking.InformerFactory(client)
        self._factory.start()
        pods = self._factory.informer(PODS, label_selector="app=web")
        pods.add_handler(
            on_add=self._put,
            on_update=lambda _old, new: self._put(new),
            on_delete=self._remove,
        )

    def _put(self, pod: KubeObject) -> None:
        with self._lock:
            self._addresses[pod.key] = pod.get("status", {}).get("podIP", "")

    def _remove(self, pod: KubeObject) -> None:
        with self._lock:
            del self._addresses[pod.key]

    def addresses(self) -> list[str]:
        with self._lock:
            return sorted(filter(None, self._addresses.values()))

    def ready(self) -> tuple[int, str]:
        return readiness(*self._factory.informers)  # an HTTP status and a body

    def close(self) -> None:
        self._factory.stop()
