"""Kinds that are not installed, forbidden namespaces and lost labels, on a whole cluster."""

from collections.abc import Callable
from contextlib import nullcontext, suppress

import pytest
from attrs import evolve

from informer import (
    ApiError,
    ApiListerWatcher,
    IncompleteError,
    InformerFactory,
    ListOptions,
    NotFollowedError,
    Resource,
)
from informer._client.adapters.api_client import find_api_client
from informer._client.optional import OptionalListerWatcher
from informer._health.status import NOT_INSTALLED
from tests.controller.managing import Calls, managing, named
from tests.real.clusters import Cluster, may_read, wait_until

pytestmark = [pytest.mark.real, pytest.mark.one_client]

CRDS = Resource(
    "apiextensions.k8s.io", "v1", "customresourcedefinitions", kind="CustomResourceDefinition", namespaced=False
)
CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")
FINALIZER = "example.test/clean-up"


async def until(condition: Callable[[], object]) -> None:
    async def ask() -> bool:
        return bool(condition())

    await wait_until(ask)


async def test_optional_informer_tracks_crd_installation_and_removal(
    core: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a CRD is installed and later deleted, an informer with `optional=True` should detect both changes without
    permission to read CRDs. It should not mistake a 403 for a missing CRD.
    """
    monkeypatch.setattr("informer._client.optional.POLL_SECONDS", 1.5)
    widgets, namespace = await core.widgets(), await core.namespace()
    gadgets = evolve(widgets, plural="gadgets", kind="Gadget")
    spec = (await core.get(CRDS, f"widgets.{widgets.group}"))["spec"] | {
        "names": {"plural": "gadgets", "kind": "Gadget"}
    }
    async with InformerFactory(await core.api_client(kubeconfig=await core.account(may_read(gadgets)))) as factory:
        informer = factory.informer(gadgets, optional=True)
        forbidden = factory.informer(evolve(gadgets, plural="others"), optional=True)
        await until(lambda: informer.health.synced and "403" in str(forbidden.health.last_error))
        assert (informer.health.installed, forbidden.health.synced) == (False, False)
        await core.install({"metadata": {"name": f"gadgets.{gadgets.group}"}, "spec": spec}, gadgets)
        await core.create(gadgets, named(f"{namespace}/g"))
        await until(lambda: informer._runtime.size == 1 and informer.health.installed)
        await core.delete(CRDS, f"gadgets.{gadgets.group}")
        await until(lambda: not informer.health.installed)
        assert informer._runtime.size == 0


async def test_listing_an_optional_resource_detects_that_its_crd_was_deleted(core: Cluster) -> None:
    """When a CRD is deleted after its objects were listed, `OptionalListerWatcher.list` should eventually return a
    result marked `NOT_INSTALLED` instead of raising the server's 404 error.
    """
    widgets = await core.widgets()
    await core.create(widgets, named(f"{await core.namespace()}/w"))
    await core.discovered(widgets)
    source = OptionalListerWatcher(ApiListerWatcher(core.client, widgets), find_api_client(core.client))
    assert len((await source.list(ListOptions())).items) == 1
    await core.delete(CRDS, f"widgets.{widgets.group}")

    async def uninstalled() -> bool:
        with suppress(ApiError):  # while the server's parts disagree
            return (await source.list(ListOptions(limit=None))).resource_version == NOT_INSTALLED
        return False

    async def unserved() -> bool:
        try:
            await ApiListerWatcher(core.client, widgets).list(ListOptions())
        except ApiError as error:
            return error.status == 404
        return False

    await wait_until(unserved)  # an empty list before that would show the source that no objects are left
    await wait_until(uninstalled)


async def test_unserved_version_is_not_treated_as_an_uninstall(core: Cluster) -> None:
    """When a CRD stops serving the watched version, the informer should keep its cache and still report the CRD as
    installed.
    """
    widgets = await core.widgets()
    await core.create(widgets, named(f"{await core.namespace()}/w"))
    await core.discovered(widgets)
    async with InformerFactory(await core.api_client()) as factory:
        informer, name = factory.informer(widgets, optional=True), f"widgets.{widgets.group}"
        await until(lambda: informer._runtime.size)
        (old,) = (await core.get(CRDS, name))["spec"]["versions"]
        await core.patch(
            CRDS, name, {"spec": {"versions": [old | {"served": False}, old | {"name": "v2", "storage": False}]}}
        )
        await until(lambda: "only as v2" in str(informer.health.last_error))
        assert (informer._runtime.size, informer.health.installed) == (1, True)


async def test_forbidden_namespace_does_not_block_the_others(core: Cluster) -> None:
    """When an informer watches two namespaces and lacks RBAC permissions in one, the controller should reconcile the
    permitted namespace at once, and the other once its RoleBinding exists.
    """
    early, late, runs = await core.namespace(), await core.namespace(), Calls()
    kubeconfig = await core.account()
    user = await core.kubectl(f"--kubeconfig={kubeconfig}", "auth", "whoami", "-o=jsonpath={.status.userInfo.username}")

    async def allow(namespace: str) -> None:
        await core.create(CONFIG_MAPS, named(f"{namespace}/c"))
        await core.kubectl("-n", namespace, "create", "role", "read", "--verb=list,watch", "--resource=configmaps")
        await core.kubectl("-n", namespace, "create", "rolebinding", "read", "--role=read", f"--user={user}")

    await allow(early)
    async with managing(nullcontext(await core.api_client(kubeconfig=kubeconfig))) as manager:
        informer = manager.factory.informer(CONFIG_MAPS, namespace=[early, late])
        manager.controller(informer, runs)
        await until(lambda: f"{early}/c" in runs)
        assert not informer.health.namespaces[late].synced
        await allow(late)
        await until(lambda: f"{late}/c" in runs)


async def test_finalizing_objects_outside_the_label_selector_is_opt_in(core: Cluster) -> None:
    """When an object stops matching the informer's label selector and is later deleted, the controller should still run
    its finalizer, provided that the user opted in to this with `finalizer(..., unselected=True)`.
    """
    namespace, finalized = await core.namespace(), Calls()
    role = may_read(CONFIG_MAPS) | {"verbs": ["list", "watch", "patch"]}
    api = await core.api_client(kubeconfig=await core.account(role))

    async def operate(name: str, *, unselected: bool) -> None:
        runs = Calls()
        await core.create(CONFIG_MAPS, named(f"{namespace}/{name}", labels={"ours": "yes"}))
        async with managing(nullcontext(api)) as manager:
            informer = manager.factory.informer(CONFIG_MAPS, namespace=namespace, label_selector="ours")
            manager.controller(informer, runs).finalizer(FINALIZER, finalized, unselected=unselected)
            await until(lambda: runs)
            await core.patch(CONFIG_MAPS, name, {"metadata": {"labels": None}}, namespace=namespace)
            await until(lambda: not informer._runtime.size)
            assert not finalized
            if unselected:
                await core.kubectl(
                    "-n", namespace, "delete", "configmap", "before", "after"
                )  # waits until they are gone

    await operate("before", unselected=False)
    await operate("after", unselected=True)
    assert {*finalized} == {f"{namespace}/before", f"{namespace}/after"}


async def test_existing_objects_never_look_absent(core: Cluster) -> None:
    """When a Role lacks `watch`, a kind is served only in another version, or a cluster-scoped kind is declared as
    namespaced, it should find the object or raise, and never present the cache as complete.
    """
    widgets, namespace = await core.widgets(), await core.namespace()
    namespaces = Resource("", "v1", "namespaces", kind="Namespace", namespaced=True)
    account = await core.account(may_read(namespaces), may_read(widgets), may_read(CONFIG_MAPS) | {"verbs": ["list"]})
    async with InformerFactory(await core.api_client(kubeconfig=account)) as factory:
        unwatched = factory.informer(CONFIG_MAPS, namespace=namespace)
        other_version = factory.informer(evolve(widgets, version="v9"), optional=True)
        cluster_scoped = factory.informer(namespaces)
        await until(
            lambda: all(one._runtime.readable for one in factory.informers) and unwatched.health.state == "failing"
        )
        for informer, reason in ((unwatched, "403"), (other_version, "only in other API versions")):
            with pytest.raises(IncompleteError, match=reason):
                informer.lister.list(require_complete=True)
        assert cluster_scoped.lister.get(namespace, namespace="shop").name == namespace
        with pytest.raises(NotFollowedError):
            unwatched.lister.get("kube-system/extension-apiserver-authentication", None)
