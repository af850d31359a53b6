import asyncio
import socket

from informer import KubeObject, Resource
from informer.controller import Condition, Context, Manager, Requeue

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")


async def resolves(domain: str) -> bool:
    try:
        return bool(await asyncio.get_running_loop().getaddrinfo(domain, 443))
    except (socket.gaierror, UnicodeError):  # the latter for a name such as "a..test"
        return False


async def reconcile(website: KubeObject, context: Context) -> Requeue:
    is_found = await resolves(website["spec"]["domain"])
    await context.patch_status({}, Condition("Resolves", is_found, "Checked"))
    return Requeue.after(300)


def check_domains(manager: Manager) -> None:
    manager.controller(manager.factory.informer(WEBSITES), reconcile)
