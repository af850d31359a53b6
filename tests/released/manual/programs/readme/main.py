import asyncio

from informer import (
    ApiListerWatcher,
    DegradedListerWatcher,
    Resource,
    SharedInformer,
    checks,
    connect,
)

NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")


async def main() -> None:
    async with connect() as api:
        source = DegradedListerWatcher(
            ApiListerWatcher(api, NODEPOOLS),
            checks=[
                checks.duration("spec.nodeDrainTimeout"),
                checks.duration("spec.nodeVolumeDetachTimeout"),
                checks.known_bad({"clusters/pool-b"}),
            ],
        )
        async with SharedInformer(source) as pools:
            await pools.wait_for_sync(timeout=30)
            print("valid:", [pool.name for pool in pools.lister.list()])
            print("quarantined:", [entry.name for entry in pools.lister.withheld()])


if __name__ == "__main__":
    asyncio.run(main())
