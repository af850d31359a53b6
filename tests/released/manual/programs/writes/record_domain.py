from typing import Any

from informer import KubeObject, Resource
from informer.controller import Context

WEBSITES = Resource.parse("websites.v1.example.test")


def with_domain(site: dict[str, Any]) -> dict[str, Any]:
    if domain := site.get("spec", {}).get("domain"):
        domains = site.setdefault("status", {}).setdefault("domains", [])
        if domain not in domains:
            domains.append(domain)
    return site


async def record_domain(website: KubeObject, context: Context) -> None:
    await context.edit(WEBSITES, website.name, with_domain, subresource="status")
