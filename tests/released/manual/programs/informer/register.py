from informer import KubeObject, QuarantinedObject, SharedInformer


def register(pods: SharedInformer[KubeObject]) -> None:
    async def added(pod: KubeObject) -> None:
        print("added", pod.key)

    def updated(old: KubeObject, new: KubeObject) -> None:
        print("updated", new.key, old.resource_version, "to", new.resource_version)

    def deleted(last: KubeObject) -> None:
        print("deleted", last.key)

    def quarantined(old: KubeObject | None, entry: QuarantinedObject) -> None:
        print("invalid", entry.key, entry.summary)

    pods.add_handler(
        on_add=added, on_update=updated, on_delete=deleted, on_quarantined=quarantined
    )
