from informer import KubeObject, Lister
from informer.controller import Requeue


def next_domains(
    websites: Lister[KubeObject], missing: set[str], published: dict[str, str]
) -> tuple[dict[str, str], Requeue]:
    """Return the domains by `namespace/uid`, and when to compute them again."""
    quarantined = {entry.uid for entry in websites.withheld()}
    domains = {}
    for key in published:
        namespace, uid = key.split("/")
        if namespace in missing or uid in quarantined:
            domains[key] = published[key]
    for website in websites.list():
        if domain := website.get("spec", {}).get("domain"):
            domains[f"{website.namespace}/{website.uid}"] = domain
    return domains, Requeue.after(10 if missing else 600)
