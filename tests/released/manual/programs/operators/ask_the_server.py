import attrs

from informer import KubeObject, Resource
from informer.controller import Context, Manager, RetryError
from informer.resources import SECRETS

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")


@attrs.frozen
class Secret:
    # repr=False keeps the values out of your logs.
    data: dict[str, bytes] = attrs.field(factory=dict, repr=False)


def ask_the_server(manager: Manager) -> None:
    async def reconcile(website: KubeObject, context: Context) -> None:
        secret = await context.get(SECRETS, website["spec"]["secret"], model=Secret)
        if secret is None or "user" not in secret.data:
            problem = "its Secret is missing, or has no key 'user'"
            context.event("SecretUnusable", problem, warning=True)
            raise RetryError(problem)
        await context.patch_status({"user": secret.data["user"].decode()})

    manager.controller(manager.factory.informer(WEBSITES), reconcile)
