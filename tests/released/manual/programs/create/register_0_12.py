import asyncio
from hashlib import sha256
from pathlib import Path
from string import Template
from typing import Any

from informer import ApiError, KubeObject, Resource, load_manifests
from informer.controller import Context, Manager

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
TEMPLATE = Path("site.yaml")
FIRST = {"Namespace", "CustomResourceDefinition"}


async def apply(manifest: dict[str, Any], context: Context) -> None:
    resource = await context.resource_for(manifest)
    metadata = manifest.get("metadata") or {}
    if not resource.namespaced:
        metadata.pop("namespace", None)  # some charts set it on every object
    namespace = metadata.get("namespace") or context.namespace
    owned = resource.namespaced and namespace == context.namespace
    await context.apply(resource, manifest, owned=owned)


def register(manager: Manager) -> None:
    template = Template(TEMPLATE.read_text(encoding="utf-8"))

    async def reconcile(website: KubeObject, context: Context) -> None:
        key_hash = sha256(website.key.encode()).hexdigest()[:32]
        text = template.safe_substitute(name=website.name, hash=key_hash)
        manifests = await asyncio.to_thread(load_manifests, text)
        manifests.sort(key=lambda manifest: manifest["kind"] not in FIRST)
        errors = []
        for manifest in manifests:
            try:
                await apply(manifest, context)
            except (ApiError, TypeError, ValueError) as error:  # go on with the others
                # The error can name other namespaces' objects, so it is only logged.
                message = f"a {manifest['kind']} was not applied"
                context.event("ApplyFailed", message, warning=True)
                errors.append(error)
        if errors:
            raise ExceptionGroup("some manifests were not applied", errors)

    manager.controller(manager.factory.informer(WEBSITES), reconcile)
