import asyncio

from informer import InformerFactory, Resource, checks, connect

NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")


async def main() -> None:
    async with connect() as api, InformerFactory(api) as factory:
        pools = factory.informer(
            NODEPOOLS, checks=[checks.duration("spec.nodeDrainTimeout")]
        )
        pools.add_handler(
            on_add=lambda pool: print("serving", pool.key),
            on_quarantined=lambda _, entry: print("quarantined", entry.key),
        )
        await factory.wait_for_sync(timeout=60)
        await factory.stopped()  # runs until Ctrl-C


if __name__ == "__main__":
    asyncio.run(main())
