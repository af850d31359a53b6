from informer import KubeObject
from informer.controller import Condition, Context, TerminalError
from informer.resources import CONFIG_MAPS


async def publish(website: KubeObject, context: Context) -> None:
    domain = website.get("spec", {}).get("domain")
    if not domain:
        raise TerminalError("spec.domain is not set")

    body = {"metadata": {"name": website.name}, "data": {"domain": domain}}
    await context.apply(CONFIG_MAPS, body)

    ready = Condition("Ready", True, "Published")
    await context.patch_status({"domain": domain}, ready)
