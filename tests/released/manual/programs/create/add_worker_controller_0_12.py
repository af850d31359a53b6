from hashlib import sha256

from informer import KubeObject, Resource
from informer.controller import Context, Manager
from informer.resources import PODS

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
LABEL = "example.test/worker-of"


def add_worker_controller(manager: Manager) -> None:
    pods = manager.factory.informer(PODS, label_selector=LABEL)

    async def reconcile(website: KubeObject, context: Context) -> None:
        label = sha256(website.key.encode()).hexdigest()[:32]
        workers = []
        for pod in pods.lister.list(
            namespace=website.namespace,
            label_selector=f"{LABEL}={label}",
            require_complete=True,
        ):
            if pod.metadata.deletion_timestamp:
                continue
            has_ended = pod.get("status", {}).get("phase") in {"Succeeded", "Failed"}
            owners = {owner.uid for owner in pod.metadata.owner_references}
            if has_ended or website.uid not in owners:  # a restored pod has no owner
                await context.delete(PODS, pod.name)
            else:
                workers.append(pod.name)

        wanted = website["spec"].get("workers", 1)
        if wanted < 0:
            raise ValueError(f"spec.workers must not be negative, but is {wanted}")
        body = {
            "metadata": {
                "generateName": f"{website.name}-worker-",
                "labels": {LABEL: label},
            },
            "spec": {
                "restartPolicy": "Never",
                "containers": [{"name": "worker", "image": "example.test/worker"}],
            },
        }
        for _ in range(wanted - len(workers)):
            await context.create(PODS, body)
        for name in sorted(workers)[wanted:]:
            await context.delete(PODS, name)

    manager.controller(manager.factory.informer(WEBSITES), reconcile).owns(pods)
