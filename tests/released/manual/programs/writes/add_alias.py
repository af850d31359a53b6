from typing import Any

from informer import KubeObject, Resource
from informer.controller import Context

WEBSITES = Resource.parse("websites.v1.example.test")


def with_alias(site: dict[str, Any]) -> dict[str, Any]:
    aliases = site.setdefault("spec", {}).setdefault("aliases", [])
    if "www" not in aliases:
        aliases.append("www")
    return site


async def add_alias(website: KubeObject, context: Context) -> None:
    await context.edit(WEBSITES, website.name, with_alias)
