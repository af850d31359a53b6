"""An operator that calls a condition instead of waiting for it, as docs/scripts.md advises."""

from informer import KubeObject, Resource, WaitError, conditions
from informer.controller import Condition, Context, Manager, Requeue
from informer.resources import DEPLOYMENTS

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")


async def reconcile(website: KubeObject, context: Context) -> Requeue | None:
    labels = {"website": website.name}
    pod = {"containers": [{"name": "web", "image": website["spec"]["image"]}]}
    spec = {
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    }
    body = {"metadata": {"name": website.name}, "spec": spec}
    deployment = await context.apply(DEPLOYMENTS, body)

    try:
        if conditions.rolled_out(deployment):
            ready = Condition("Ready", True, "RolledOut")
        else:
            ready = Condition("Ready", False, "RollingOut")
    except WaitError as error:
        ready = Condition("Ready", False, error.reason, str(error))
    await context.patch_status({}, ready)
    return None if ready.status else Requeue.after(300)


def add_website_controller(manager: Manager) -> None:
    websites = manager.factory.informer(WEBSITES)
    manager.controller(websites, reconcile).owns(manager.factory.informer(DEPLOYMENTS))
