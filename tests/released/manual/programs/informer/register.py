from informer import KubeObject, SharedInformer


def register(pods: SharedInformer[KubeObject]) -> None:
    pods.add_handler(
        on_add=lambda pod: print("added", pod.key),
        on_update=lambda old, new: print("updated", new.key),
        on_delete=lambda last: print("deleted", last.key),
        on_quarantined=lambda old, entry: print("invalid", entry.key, entry.summary),
    )
