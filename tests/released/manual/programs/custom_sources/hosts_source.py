from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Any, Protocol

from informer import ApiError, ListOptions, ListWatch, Resource, WatchOptions

HOSTS = Resource("inventory.example.com", "v1", "hosts", namespaced=False)
Json = dict[str, Any]


class Inventory(Protocol):  # your own client
    oldest_revision: int

    async def snapshot(self) -> tuple[list[Json], int]: ...
    def changes(
        self, after: int, seconds: float
    ) -> AsyncGenerator[list[Json], None]: ...


def hosts_source(inventory: Inventory) -> ListWatch:
    async def list_hosts(options: ListOptions) -> Json:
        rows, revision = await inventory.snapshot()
        return {"items": rows, "metadata": {"resourceVersion": revision}}

    async def watch_hosts(options: WatchOptions) -> AsyncIterator[Json]:
        after = int(options.resource_version)
        if after < inventory.oldest_revision:
            raise ApiError("the revision is too old", status=410)
        async with aclosing(inventory.changes(after, options.timeout)) as transactions:
            async for transaction in transactions:
                for row in transaction:  # do not await anything in this loop
                    event_type = "DELETED" if row.get("gone") else "MODIFIED"
                    yield {"type": event_type, "object": row}

    def metadata(row: Json) -> Json:
        uid = str(row["id"])  # assumes that an ID is never reused
        return {"name": row["id"], "uid": uid, "resourceVersion": row["revision"]}

    return ListWatch(
        HOSTS, list_hosts, watch_hosts, metadata=metadata, partial_deletes=True
    )
