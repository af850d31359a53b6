from informer import KubeObject, SharedInformer


async def set_known_bad(
    pools: SharedInformer[KubeObject], known_bad: set[str], keys: set[str]
) -> None:
    known_bad.symmetric_difference_update(known_bad ^ keys)  # in place, in one step
    await pools.relist()
