from informer import (
    ApiListerWatcher,
    CallsApi,
    DegradedListerWatcher,
    KubeObject,
    Resource,
    SharedInformer,
    checks,
)

NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")


def node_pools(
    api: CallsApi, namespace: str, known_bad: set[str]
) -> SharedInformer[KubeObject]:
    source = ApiListerWatcher(api, NODEPOOLS, namespace=namespace)
    validated = DegradedListerWatcher(
        source,
        checks=[checks.duration("spec.nodeDrainTimeout"), checks.known_bad(known_bad)],
    )
    pools = SharedInformer(validated)
    pools.add_handler(
        on_add=lambda pool: print("serving", pool.name),
        on_quarantined=lambda _, entry: print("quarantined", entry.name),
    )
    return pools
