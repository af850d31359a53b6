"""Combines `follow`, the placeholder and `list_domains`, as docs/informer.md prescribes."""

import asyncio
import re

from informer import checks
from informer.resources import NAMESPACES
from tests.docs.pages import blocks, defined, program, prose

PAGE = "informer"


def adapted_list_domains():
    """Return the source of `list_domains` with the two changes that the page names."""
    (text,) = [text for text in blocks("controller") if defined(text) == "list_domains"]
    (call,) = re.findall(r"`(domains, requeue = .*?)`", prose(PAGE))
    for pattern, replacement in ((r"(?s)# A quarantined.*?\] = domain", call), (r"Requeue.after\(600\)", "requeue")):
        text, count = re.subn(pattern, replacement, text)
        assert count == 1, pattern
    return text


async def publish_domains(manager, resource, label):
    """Run an operator that publishes the domains of all Websites in the namespaces that have a label."""
    websites = manager.factory.informer(resource, namespace=["placeholder"], checks=[checks.duration("spec.refresh")])
    await websites.remove_namespace("placeholder")
    namespaces = manager.factory.informer(NAMESPACES, label_selector=label)
    names = program(PAGE, "follow") | program(PAGE, "next_domains") | {"namespaces": namespaces}
    exec(adapted_list_domains(), names)
    names["list_domains"](manager, websites)
    async with asyncio.TaskGroup() as tasks:
        following = tasks.create_task(names["follow"](websites, namespaces))
        await manager.run()
        following.cancel()
