from informer import Index, KubeObject, SharedInformer


def index_pods(pods: SharedInformer[KubeObject]) -> Index[KubeObject]:
    return pods.add_index("node", lambda pod: [pod["spec"].get("nodeName", "")])
