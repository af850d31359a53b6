from kubernetes.client import CoreV1Api

from informer import KubeObject, blocking

Informer = blocking.SharedInformer[KubeObject]


def set_leader(api: CoreV1Api, config_maps: Informer, leader: str) -> None:
    body = {"data": {"leader": leader}}
    written = api.patch_namespaced_config_map("election", "shop", body)
    config_maps.wait_for_version(written.metadata.resource_version, timeout=10)
    print(config_maps.lister["shop/election"]["data"])  # this write, or a later one


def end_election(api: CoreV1Api, config_maps: Informer) -> None:
    old = config_maps.lister["shop/election"]
    options = {"preconditions": {"uid": old.uid}}  # the cache may be outdated
    api.delete_namespaced_config_map("election", "shop", body=options)
    config_maps.wait_until(
        old.key, lambda new: new is None or new.uid != old.uid, timeout=10
    )
