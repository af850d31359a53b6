from informer import KubeObject, QuarantinedObject, Resource
from informer.controller import Context, Manager

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")

records: dict[str, str] = {}  # Stands in for a DNS provider.


async def reconcile(website: KubeObject, context: Context) -> None:
    context.check_leader()
    records[context.key] = website["spec"]["domain"]


async def clean_up(website: KubeObject | QuarantinedObject, context: Context) -> None:
    context.check_leader()
    records.pop(context.key, None)


def manage_records(manager: Manager) -> None:
    controller = manager.controller(manager.factory.informer(WEBSITES), reconcile)
    controller.finalizer("example.test/dns", clean_up)
