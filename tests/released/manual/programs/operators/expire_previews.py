from datetime import UTC, datetime

from informer import KubeObject, Resource
from informer.controller import Context, Manager, Requeue

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")


def expire_previews(manager: Manager) -> None:
    async def reconcile(website: KubeObject, context: Context) -> Requeue | None:
        lifetime = website.get("spec", {}).get("lifetime")
        if lifetime is None:
            return None  # not a preview
        created = datetime.fromisoformat(website["metadata"]["creationTimestamp"])
        seconds_left = lifetime - (datetime.now(UTC) - created).total_seconds()
        if seconds_left > 0:
            return Requeue.after(seconds_left)
        await context.delete(
            WEBSITES, website.name, resource_version=website.resource_version
        )
        return None

    manager.controller(manager.factory.informer(WEBSITES), reconcile)
