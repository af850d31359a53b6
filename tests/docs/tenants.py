"""An operator that adds namespaces with `follow`, and keeps the entries of unsynced ones, as docs/informer.md prescribes."""

import asyncio
import json

from informer import checks
from informer.controller import Requeue
from informer.resources import CONFIG_MAPS, NAMESPACES
from tests.docs.pages import program

BY_UID = "example.test/domains-by-uid"


def next_domains(websites, missing, published):
    """Return the domains by `namespace/uid`."""
    quarantined = {entry.uid for entry in websites.withheld()}
    domains = {}
    for key in published:
        namespace, uid = key.split("/")
        if namespace in missing or uid in quarantined:
            domains[key] = published[key]
    for website in websites.list():
        if domain := website.get("spec", {}).get("domain"):
            domains[f"{website.namespace}/{website.uid}"] = domain
    return domains


async def publish_domains(manager, resource, label):
    """Run an operator that publishes the domains of all Websites in the namespaces that have a label."""
    websites = manager.factory.informer(resource, namespace=["placeholder"], checks=[checks.duration("spec.refresh")])
    await websites.remove_namespace("placeholder")
    namespaces = manager.factory.informer(NAMESPACES, label_selector=label)
    names = program("informer", "follow")

    async def publish(context):
        stored = await context.get(CONFIG_MAPS, "domains", namespace="ops")
        annotations = stored.metadata.annotations if stored else {}
        missing = names["unsynced"](websites, namespaces)
        domains = next_domains(websites.lister, missing, json.loads(annotations.get(BY_UID, "{}")))
        metadata = {"name": "domains", "namespace": "ops", "annotations": {BY_UID: json.dumps(domains, sort_keys=True)}}
        await context.apply(CONFIG_MAPS, {"metadata": metadata, "data": {"all": " ".join(sorted(domains.values()))}})
        return Requeue.after(10 if missing else 600)

    manager.singleton(publish).watches(websites, changed=lambda website: website.get("spec"))
    async with asyncio.TaskGroup() as tasks:
        following = tasks.create_task(names["follow"](websites, namespaces))
        await manager.run()
        following.cancel()
