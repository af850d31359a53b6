from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from machines import MACHINES, SwitchOff, manage_machines
from prometheus_client import REGISTRY

from informer import InformerFactory, InformerOptions, connect
from informer.controller import Manager


async def run(namespaces: list[str], directory: Path, switch_off: SwitchOff) -> None:
    async def add_cluster(namespace: str) -> None:
        api = await stack.enter_async_context(connect(directory / namespace))
        options = InformerOptions(name=namespace, registry=REGISTRY)
        workload = InformerFactory(api, options=options)
        await workload.start()
        stack.push_async_callback(workload.stop)
        manage_machines(manager, namespace, workload, switch_off)

    manager = Manager("machines", leader_election=True)
    async with manager, AsyncExitStack() as stack:
        # A standby runs no tasks, and would never be ready without an informer.
        empty = manager.factory.informer(MACHINES, namespace=["placeholder"])
        await empty.remove_namespace("placeholder")
        for namespace in namespaces:
            manager.task(partial(add_cluster, namespace), name=namespace)
        await manager.run()
