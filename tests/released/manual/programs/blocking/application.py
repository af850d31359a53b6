import functools
from wsgiref.types import StartResponse, WSGIEnvironment

from informer import KubeObject, Lister, blocking
from informer.resources import NAMESPACES


@functools.cache
def namespaces() -> Lister[KubeObject]:
    factory = blocking.InformerFactory(blocking.connect())
    factory.start()
    informer = factory.informer(NAMESPACES)
    factory.wait_for_sync(timeout=20)  # less than gunicorn's --timeout
    return informer.lister


def post_worker_init(_worker: object) -> None:
    namespaces()


def application(_: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [f"{name}\n".encode() for name in sorted(namespaces())]
