from informer import InformerFactory, KubeObject, SharedInformer
from informer.resources import PODS


async def pods_of(
    factory: InformerFactory, namespaces: list[str]
) -> SharedInformer[KubeObject]:
    pods = factory.informer(PODS, namespace=namespaces)
    pods.add_handler(on_add=lambda pod: print("new", pod.key))
    await pods.wait_for_sync(timeout=60)
    print(len(pods.lister), "in", namespaces)
    return pods
