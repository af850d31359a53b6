import asyncio

from informer import KubeObject, SharedInformer


def selected(namespaces: SharedInformer[KubeObject]) -> set[str]:
    # A quarantined Namespace still exists, and so do its pods.
    quarantined = {entry.name for entry in namespaces.lister.withheld()}
    return set(namespaces.lister) | quarantined


def unsynced(
    pods: SharedInformer[KubeObject], namespaces: SharedInformer[KubeObject]
) -> set[str]:
    """Return the selected namespaces whose objects the cache of `pods` may lack."""
    health = pods.health.namespaces
    # Do not test `synced`, which stays true after a namespace loses its RoleBinding.
    live = {name for name in health if health[name].state == "live"}
    return selected(namespaces) - live


async def follow(
    pods: SharedInformer[KubeObject], namespaces: SharedInformer[KubeObject]
) -> None:
    """Make `pods` watch exactly the namespaces that `namespaces` selects."""
    await namespaces.wait_for_sync()
    while True:
        wanted = selected(namespaces)
        watched = set(pods.health.namespaces)
        for name in watched - wanted:
            await pods.remove_namespace(name)
        # Adding a namespace fails if its RoleBinding does not exist yet.
        # The informer logs the failure, and the next iteration tries again.
        adding = [pods.add_namespace(name, timeout=60) for name in wanted - watched]
        await asyncio.gather(*adding, return_exceptions=True)
        await asyncio.sleep(10)
