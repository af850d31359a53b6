from collections.abc import Iterator

from informer import Index, KubeObject, SharedInformer


def node_name(pod: KubeObject) -> list[str]:
    return [pod["spec"].get("nodeName", "")]


def owner_uids(pod: KubeObject) -> list[str]:
    return [owner.uid for owner in pod.metadata.owner_references]


def images(pod: KubeObject) -> Iterator[str]:
    for container in pod["spec"].get("containers", []):
        yield container.get("image", "")


def index_pods(
    pods: SharedInformer[KubeObject],
) -> tuple[Index[KubeObject], Index[KubeObject]]:
    by_node = pods.add_index("node", node_name)
    by_owner = pods.add_index("owner", owner_uids)
    pods.add_index("image", images)
    return by_node, by_owner
