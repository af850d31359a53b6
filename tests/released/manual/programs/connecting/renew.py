from kubernetes_asyncio.client import ApiClient
from kubernetes_asyncio.client.rest import RESTClientObject
from kubernetes_asyncio.config import load_kube_config


async def renew(api: ApiClient, kubeconfig: str | None = None) -> None:
    """Reload the kubeconfig and its certificate files for all new requests."""
    await load_kube_config(
        kubeconfig, client_configuration=api.configuration, persist_config=False
    )
    old, api.rest_client = api.rest_client, RESTClientObject(api.configuration)
    await old.close()
