from datetime import timedelta

import attrs

from informer import InformerFactory, Metadata, Quantity, Resource, SharedInformer

NODE_POOLS = Resource.parse("nodepools.v1beta1.hypershift.openshift.io")


@attrs.frozen
class Spec:
    replicas: int = 0
    node_drain_timeout: timedelta | None = None
    limits: dict[str, Quantity] = attrs.Factory(dict)


@attrs.frozen
class NodePool:
    metadata: Metadata
    spec: Spec


def node_pools(factory: InformerFactory) -> SharedInformer[NodePool]:
    return factory.informer(NODE_POOLS, model=NodePool)
