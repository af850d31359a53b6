from hashlib import sha256

from informer import KubeObject, QuarantinedObject, Resource
from informer.controller import Context, Manager
from informer.resources import CONFIG_MAPS

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
GATEWAY = "gateway"
WEBSITE_KEY = "example.test/website"


def route_name(website_key: str) -> str:
    return f"route-{sha256(website_key.encode()).hexdigest()[:32]}"


async def reconcile(website: KubeObject, context: Context) -> None:
    route = {
        "metadata": {
            "name": route_name(website.key),
            "namespace": GATEWAY,
            "annotations": {WEBSITE_KEY: website.key},
        },
        "data": {"domain": website["spec"]["domain"]},
    }
    await context.apply(CONFIG_MAPS, route, owned=False)


async def clean_up(website: KubeObject | QuarantinedObject, context: Context) -> None:
    name = route_name(website.key)
    await context.delete(CONFIG_MAPS, name, namespace=GATEWAY, foreign=False)


def website_keys(route: KubeObject) -> list[str]:
    key = route.metadata.annotations.get(WEBSITE_KEY)
    return [key] if key else []


def add_route_controller(manager: Manager) -> None:
    routes = manager.factory.informer(CONFIG_MAPS, namespace=GATEWAY)
    controller = manager.controller(manager.factory.informer(WEBSITES), reconcile)
    controller.watches(routes, website_keys)
    controller.finalizer("example.test/route", clean_up)
