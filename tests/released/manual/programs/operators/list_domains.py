import json

from informer import KubeObject, SharedInformer
from informer.controller import Context, Manager, Requeue
from informer.resources import CONFIG_MAPS

BY_UID = "example.test/domains-by-uid"


def list_domains(manager: Manager, websites: SharedInformer[KubeObject]) -> None:
    async def publish_domains(context: Context) -> Requeue:
        stored = await context.get(CONFIG_MAPS, "domains", namespace="ops")
        annotations = stored.metadata.annotations if stored else {}
        published = json.loads(annotations.get(BY_UID, "{}"))

        # A quarantined Website is still live, so it keeps its published domain.
        quarantined = {entry.uid for entry in websites.lister.withheld()}
        domains = {uid: published[uid] for uid in published if uid in quarantined}
        for website in websites.lister.list():
            if domain := website.get("spec", {}).get("domain"):
                domains[website.uid] = domain

        body = {
            "metadata": {
                "name": "domains",
                "namespace": "ops",
                "annotations": {BY_UID: json.dumps(domains, sort_keys=True)},
            },
            "data": {"all": " ".join(sorted(domains.values()))},
        }
        await context.apply(CONFIG_MAPS, body)
        return Requeue.after(600)

    singleton = manager.singleton(publish_domains)
    singleton.watches(websites, changed=lambda website: website.get("spec"))
