import asyncio
import sqlite3
from contextlib import closing

from informer import KubeObject, Resource
from informer.controller import Context, Manager

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
DATABASE = "websites.db"


def store_domain(key: str, domain: str) -> None:
    with closing(sqlite3.connect(DATABASE, timeout=20)) as db, db:
        db.execute("CREATE TABLE IF NOT EXISTS domains (website PRIMARY KEY, domain)")
        db.execute("INSERT OR REPLACE INTO domains VALUES (?, ?)", (key, domain))


async def reconcile(website: KubeObject, context: Context) -> None:
    domain = website["spec"]["domain"]
    context.check_leader()
    await asyncio.to_thread(store_domain, website.key, domain)
    await context.patch_status({"domain": domain})


def store_domains(manager: Manager) -> None:
    manager.controller(manager.factory.informer(WEBSITES), reconcile)
