import attrs

from informer import Resource
from informer.controller import Context

WEBSITES = Resource.parse("websites.v1.example.test")


@attrs.define
class Container:
    name: str
    image: str = ""


@attrs.define
class Spec:
    containers: list[Container] = attrs.Factory(list)


@attrs.define
class Site:
    spec: Spec = attrs.Factory(Spec)


async def set_image(context: Context, name: str, image: str) -> None:
    def change(site: Site) -> Site:
        for container in site.spec.containers:
            if container.name == "web":
                container.image = image
        return site

    await context.edit(WEBSITES, name, change, model=Site)
