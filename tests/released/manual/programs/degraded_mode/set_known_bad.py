from informer import KubeObject, SharedInformer


async def set_known_bad(
    pools: SharedInformer[KubeObject], known_bad: set[str], keys: set[str]
) -> None:
    known_bad.update(keys)  # change the set in place: the check keeps a reference to it
    known_bad.intersection_update(keys)
    await pools.relist()
