"""A WSGI application with a cache of ConfigMaps. It is also gunicorn's configuration if START is `in-worker`."""

import json
import os

if os.environ.get("PATCH_FIRST"):
    from gevent import monkey

    monkey.patch_all()

from kubernetes.config import new_client_from_config

from informer import InformerError, blocking
from informer.resources import CONFIG_MAPS

client = new_client_from_config()
factory = blocking.InformerFactory(client)
handled = []


def post_worker_init(_worker):
    factory.start()
    config_maps = factory.informer(CONFIG_MAPS, namespace=os.environ["NAMESPACE"])
    config_maps.add_handler(on_add=lambda obj: handled.append(obj.name))
    factory.wait_for_sync(timeout=120)


def worker_exit(_server, _worker):
    factory.stop()


def application(environ, start_response):
    (config_maps,) = factory.informers
    answer = {"state": config_maps.health.state, "handled": handled}
    try:
        answer["cached"] = [obj.name for obj in config_maps.lister.list()]
        if environ["PATH_INFO"] == "/second-loop":
            blocking.connect().close()
    except InformerError as error:
        answer["error"] = str(error)
    start_response("200 OK", [("Content-Type", "application/json")])
    return [json.dumps(answer).encode()]


if os.environ["START"] == "on-import":
    post_worker_init(None)
