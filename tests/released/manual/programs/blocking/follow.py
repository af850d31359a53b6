import signal
import sys

from informer import Added, Removed, Updated, blocking
from informer.resources import PODS


def follow(client: blocking.Client) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # leaves the with blocks
    with blocking.InformerFactory(client) as factory:
        pods = factory.informer(PODS, namespace="shop")
        factory.wait_for_sync(timeout=30)
        with pods.changes() as changes:
            for change in changes:
                match change:
                    case Added(pod) | Updated(_, pod):
                        print(pod.name, pod.get("status", {}).get("phase"))
                    case Removed(pod):
                        print(pod.name, "was deleted")
