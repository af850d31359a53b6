from collections.abc import Awaitable, Callable
from datetime import UTC, datetime

from informer import KubeObject, Resource
from informer.controller import Context, Manager, Requeue

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
PERIOD_SECONDS = 300


def poll_websites(manager: Manager, poll: Callable[[str], Awaitable[None]]) -> None:
    async def reconcile(website: KubeObject, context: Context) -> Requeue:
        if last_poll := website.get("status", {}).get("lastPoll"):
            elapsed = datetime.now(UTC) - datetime.fromisoformat(last_poll)
            seconds_left = PERIOD_SECONDS - elapsed.total_seconds()
            if seconds_left > 0:
                return Requeue.after(seconds_left)
        await poll(website["spec"]["domain"])
        await context.patch_status({"lastPoll": datetime.now(UTC).isoformat()})
        return Requeue.after(PERIOD_SECONDS)

    manager.controller(manager.factory.informer(WEBSITES), reconcile)
