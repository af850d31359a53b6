from typing import Any

from informer import KubeObject, SharedInformer
from informer.controller import Context
from informer.resources import DEPLOYMENTS


async def deploy(
    context: Context,
    deployments: SharedInformer[KubeObject],
    body: dict[str, Any],  # The Deployment, without spec.replicas.
    replicas: int | None,  # None while an autoscaler is in charge.
) -> None:
    name = body["metadata"]["name"]
    stored = deployments.lister.get(f"{context.namespace}/{name}", None)
    owners = stored.metadata.owner_references if stored else ()
    is_ours = any(one.controller and one.uid == context.object.uid for one in owners)
    if replicas is not None and is_ours:
        scale = {"metadata": {"name": name}, "spec": {"replicas": replicas}}
        await context.apply(DEPLOYMENTS, scale, shared=True, adopt=False)
    await context.apply(DEPLOYMENTS, body)
