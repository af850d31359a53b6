from informer import KubeObject, QuarantinedObject
from informer.controller import Context
from informer.resources import CONFIG_MAPS


async def add_entry(website: KubeObject, context: Context) -> None:
    data = {website.name: website["spec"]["domain"]}
    body = {"metadata": {"name": "index"}, "data": data}
    await context.apply(CONFIG_MAPS, body, shared=True)


async def remove_entry(
    website: KubeObject | QuarantinedObject, context: Context
) -> None:
    await context.apply(CONFIG_MAPS, {"metadata": {"name": "index"}}, shared=True)
