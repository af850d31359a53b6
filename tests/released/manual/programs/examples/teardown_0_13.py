r"""A controller without a Manager that drains the nodes of terminating NodePools.

HyperShift keeps a NodePool's nodes and pods in a separate, hosted cluster, so it needs
`--hosted-kubeconfig FILE`. Without that flag, the NodePools' own cluster is drained.

Pods are evicted until the NodePool's `nodeDrainTimeout` has passed since their node's
drain began. An annotation on the node stores that time, so that it survives a restart.
The nodes of an invalid or known-bad NodePool are left alone. An unmanaged pod or an
`emptyDir` volume stops its node's drain, unless you let `pods_to_evict` accept it.
Another controller must hold each NodePool with a finalizer, and remove its machines.
Each eviction is logged at INFO.

Run `python teardown.py NAMESPACE [KNOWN_BAD_KEY ...]`, and stop it with Ctrl-C. It
needs the RBAC permissions `list` and `watch` on NodePools. In the nodes' cluster, it
needs `list` and `watch` on nodes and pods, `patch` on nodes, and `create` on
`pods/eviction`. Run one replica, as there is no leader election.

To try it, use a disposable cluster, because it cordons nodes and evicts pods in your
current kubeconfig context. In a checkout where the library is installed, open a new
terminal, and start a local control plane (see CONTRIBUTING.md for what it needs):

    demo=$(mktemp -d)
    export KUBECONFIG="$demo/kubeconfig" PATH="$demo/bin:$PATH"
    python -m tests.controlplane start "$demo"

Create three NodePools with four nodes, and delete the NodePools, which a finalizer
keeps in Terminating. If the cluster has HyperShift's CRD, nothing is changed:

    kubectl create -f docs/examples/demo_nodepools.crd.yaml &&
      kubectl wait --for=condition=Established crd/nodepools.hypershift.openshift.io &&
      kubectl create -f docs/examples/demo.objects.yaml &&
      kubectl -n teardown-demo rollout status statefulset --timeout=2m &&
      kubectl -n teardown-demo delete --all --wait=false \
        nodepools.hypershift.openshift.io

Start the controller:

    python docs/examples/teardown.py teardown-demo teardown-demo/demo-known-bad

It leaves the nodes of the invalid and the known-bad NodePool alone, drains demo-node-3,
and retries the eviction that a PodDisruptionBudget blocks every 30 seconds:

    INFO watching the NodePools in teardown-demo
    ERROR NodePool teardown-demo/demo-invalid is terminating, … spec.nodeDrainTimeout …
    ERROR NodePool teardown-demo/demo-known-bad is terminating, … known-bad keys. …
    INFO demo-node-3: evicted teardown-demo/web-0
    WARNING demo-node-4: 1 pod not evicted: teardown-demo/db-0 (disruption budget db …

Press Ctrl-C, remove the control plane, and close the terminal:

    python -m tests.controlplane stop "$demo" && rm -r "$demo"
"""

import argparse
import asyncio
import logging
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial

from kubernetes_asyncio.client import ApiClient, CoreV1Api

import eviction
import informer
from eviction import Deadline, EvictionThrottle, PassResults, Requeue
from informer import ApiListerWatcher, KubeObject, Lister, Resource, SharedInformer
from informer.resources import NODES, PODS

NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")
POOL = "hypershift.openshift.io/nodePool"
SINCE = "example.test/teardown-since"  # "<the NodePool's UID> <a time>"
IDLE_SECONDS = 10  # the longest pause between two passes
Drain = Callable[[KubeObject, Deadline], Awaitable[Requeue]]
log = logging.getLogger("teardown")
utc_now = partial(datetime.now, UTC)


@dataclass
class Spec:
    node_drain_timeout: timedelta = timedelta(0)  # zero means no limit


@dataclass
class NodePool:
    metadata: informer.Metadata
    spec: Spec


def drain_start(node: KubeObject, pool: NodePool) -> datetime | None:
    """Return when the node's drain began, ignoring a drain for an earlier NodePool."""
    uid, _, since = node.metadata.annotations.get(SINCE, "").partition(" ")
    return datetime.fromisoformat(since) if uid == pool.metadata.uid else None


async def one_pass(
    pools: Lister[NodePool],
    nodes: Lister[KubeObject],
    drain: Drain,
    now: Callable[[], datetime] = utc_now,
) -> Requeue:
    clock = asyncio.get_running_loop().time
    results = PassResults(floor=1.0, clock=clock)
    valid_pools = {pool.metadata.name: pool for pool in pools.list()}

    async def visit(node: KubeObject) -> None:
        with results.collect(node.name) as report:  # an error stops only this node
            pool = valid_pools.get(node.metadata.labels[POOL])
            if pool and pool.metadata.deletion_timestamp:
                started_at = drain_start(node, pool) or now()
                timeout = pool.spec.node_drain_timeout
                deadline = Deadline.since(started_at, timeout, now=now(), clock=clock)
                report(await drain(node, deadline))

    async with asyncio.TaskGroup() as visits:
        for node in nodes.list():
            # After a second, a slow node continues while the next one starts.
            await asyncio.wait([visits.create_task(visit(node))], timeout=1)
    results.add("new work", Requeue.after(IDLE_SECONDS))
    return results.requeue  # the earliest one


async def run(
    api: ApiClient,
    namespace: str,
    known_bad: set[str],
    now: Callable[[], datetime] = utc_now,
    *,
    hosted: ApiClient | None = None,
) -> None:
    hosted = hosted or api  # the cluster of the nodes and pods
    source = ApiListerWatcher(api, NODEPOOLS, namespace=namespace)
    checks = [informer.checks.known_bad(known_bad)]
    degraded = informer.DegradedListerWatcher(source, model=NodePool, checks=checks)
    pools = SharedInformer(degraded)
    nodes = SharedInformer(ApiListerWatcher(hosted, NODES, label_selector=POOL))
    pods = SharedInformer(ApiListerWatcher(hosted, PODS))
    by_node = pods.add_index("node", lambda pod: [pod["spec"].get("nodeName", "")])
    throttle = EvictionThrottle(clock=asyncio.get_running_loop().time)

    async def drain(node: KubeObject, deadline: Deadline) -> Requeue:
        pool = pools.lister.get(node.metadata.labels[POOL], namespace=namespace)
        if not pool.metadata.deletion_timestamp:
            return Requeue.DONE  # the NodePool has been recreated during this pass
        has_begun = drain_start(node, pool) is not None
        if not has_begun or not node.get("spec", {}).get("unschedulable"):
            await eviction.cordon(hosted, node.name)
            if not has_begun:
                since = {SINCE: f"{pool.metadata.uid} {now().isoformat()}"}
                patch = {"metadata": {"annotations": since}}
                await CoreV1Api(hosted).patch_node(
                    node.name, patch, _request_timeout=30
                )
            return Requeue.NOW  # cordon the other nodes before these pods move
        remaining = eviction.pods_to_evict(by_node[node.name])
        if remaining and throttle.timed_out(node.name, deadline):  # logs that once
            return Requeue.DONE
        result = await eviction.evict_node(
            hosted, node.name, remaining, throttle=throttle, deadline=deadline
        )
        for attempt in result.results:
            if attempt.outcome is eviction.Outcome.EVICTED:
                log.info("%s: evicted %s", node.name, attempt.pod.key)
        return result.requeue

    async with pools, nodes, pods:
        for each in (pools, nodes, pods):
            await each.wait_for_sync(timeout=60)
        if not nodes.lister.list():
            log.warning("no node has the label %s; check --hosted-kubeconfig", POOL)
        while True:
            requeue = await one_pass(pools.lister, nodes.lister, drain, now)
            delay = requeue.delay  # None means that no requeue was requested
            await asyncio.sleep(IDLE_SECONDS if delay is None else delay)


async def main(
    namespace: str, known_bad: set[str], hosted_kubeconfig: str | None = None
) -> None:
    async with informer.connect() as api:
        log.info("watching the NodePools in %s", namespace)
        if hosted_kubeconfig is None:
            await run(api, namespace, known_bad)
        else:
            async with informer.connect(hosted_kubeconfig) as hosted:
                await run(api, namespace, known_bad, hosted=hosted)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Drain terminating NodePools.")
    parser.add_argument("namespace", help="the namespace of the NodePools")
    parser.add_argument(
        "known_bad", nargs="*", default=[], help="NAMESPACE/NAME of a NodePool to skip"
    )
    parser.add_argument("--hosted-kubeconfig", help="the cluster of the nodes and pods")
    arguments = parser.parse_intermixed_args()
    if not arguments.namespace:
        parser.error("namespace must not be empty")
    for key in arguments.known_bad:  # a malformed key would leave its pool unprotected
        name = "[a-z0-9]([a-z0-9.-]*[a-z0-9])?"
        if not re.fullmatch(f"{re.escape(arguments.namespace)}/{name}", key):
            parser.error(f"each key must be {arguments.namespace}/NAME, not {key!r}")
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s")
    known_bad = set(arguments.known_bad)
    with suppress(KeyboardInterrupt):
        asyncio.run(main(arguments.namespace, known_bad, arguments.hosted_kubeconfig))
