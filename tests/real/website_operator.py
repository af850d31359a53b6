"""An operator of the tutorial's kind as a process, with functions that hang and raise; `test_operator_real` starts several.

`python -m tests.real.website_operator PACKAGE KUBECONFIG GROUP NAMESPACE NAME`
"""

import asyncio
import sys
import time

from eviction import Requeue
from informer import KubeObject, QuarantinedObject, Resource, checks
from informer.controller import Condition, Context, LeaderElector, Manager
from tests.clients import open_configured

CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")
FINALIZER = "kube-informer.test/cleanup"


async def main(package: str, kubeconfig: str, group: str, namespace: str, name: str) -> None:
    """Keep a ConfigMap for each widget, which says who wrote it last, and when that run began."""

    async def reconcile(widget: KubeObject, context: Context) -> Requeue:
        begun = time.monotonic()  # the same clock in all processes
        match widget["spec"].get("trouble"):
            case "raises":
                raise OSError("no such host")
            case "hangs":
                await asyncio.Event().wait()
        data = {"writer": name, "begun": str(begun)}
        await context.apply(CONFIG_MAPS, {"metadata": {"name": widget.name}, "data": data})
        await context.patch_status({}, Condition("Ready", True, "Published"))
        context.event("Published", "it has a ConfigMap")
        return Requeue.after(0.3)

    async def clean_up(widget: KubeObject | QuarantinedObject, context: Context) -> None:
        await context.delete(CONFIG_MAPS, widget.name)

    api = await open_configured(package, kubeconfig)
    async with api:
        elector = LeaderElector(
            api, "widgets", namespace=namespace, identity=name, lease_duration=10, renew_deadline=8.0, retry_period=0.5
        )
        async with Manager("widgets", api=api, leader_election=elector, port=None, grace_period=3.0) as manager:
            strict = [checks.duration("spec.timeout")]
            widgets = manager.factory.informer(
                Resource(group, "v1", "widgets", kind="Widget"), namespace=namespace, checks=strict
            )
            controller = manager.controller(widgets, reconcile, timeout=2.0, workers=2)
            controller.owns(manager.factory.informer(CONFIG_MAPS, namespace=namespace)).finalizer(FINALIZER, clean_up)
            await manager.run()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
