from informer import InformerFactory, KubeObject, SharedInformer
from informer.resources import PODS


async def no_pods_yet(factory: InformerFactory) -> SharedInformer[KubeObject]:
    pods = factory.informer(PODS, namespace=["placeholder"])
    await pods.remove_namespace("placeholder")
    return pods
