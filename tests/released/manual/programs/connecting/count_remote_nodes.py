import base64
import logging

from kubernetes_asyncio.client import ApiClient, CoreV1Api

import informer

# At DEBUG, this logger prints every response, including the Secret.
logging.getLogger("kubernetes_asyncio.client.rest").setLevel(logging.INFO)


async def count_remote_nodes(api: ApiClient, namespace: str, name: str) -> int:
    secret = await CoreV1Api(api).read_namespaced_secret(name, namespace)
    kubeconfig = base64.b64decode(secret.data["value"])
    async with informer.connect_from_data(kubeconfig) as remote:
        nodes = await CoreV1Api(remote).list_node()
        return len(nodes.items)
