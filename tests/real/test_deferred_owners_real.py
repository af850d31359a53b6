"""A finalizer has created an object whose kind a real API server then stops serving."""

import asyncio

import pytest
from attrs import evolve

from eviction import Requeue
from informer import Resource
from tests.controller.operating import owners
from tests.real.clusters import CRDS, wait_until
from tests.real.servers import own_server
from tests.real.writing import OWNERS, Place, operator

pytestmark = [pytest.mark.real, pytest.mark.one_client]

API_SERVICES = Resource("apiregistration.k8s.io", "v1", "apiservices", kind="APIService", namespaced=False)
FINALIZER = "kube-informer.test/backup"


@pytest.fixture(scope="module")
def server():
    """A server of its own, because an aggregated API that is down keeps all namespaces from being deleted."""
    with own_server("cluster", controllers=False) as made:
        yield made


@pytest.fixture
async def place(server):
    async with server.cluster() as cluster:
        yield Place(cluster, await cluster.namespace())


def finalizing(place):
    return operator(place.cluster.client, OWNERS, place.name, lambda _obj, _context: asyncio.sleep(0))


@pytest.fixture
async def widgets(place):
    """The kind of an object that an earlier process has created in its finalizer, and has listed in the annotation."""
    resource = await place.cluster.widgets()
    await place.cluster.discovered(resource)
    await place.create(OWNERS, "a", spec={})
    await place.patch(OWNERS, "a", {"metadata": {"finalizers": [FINALIZER]}})
    await place.delete(OWNERS, "a", "Foreground")

    async def finalize(_, context):
        await context.apply(resource, {"metadata": {"name": "last"}, "spec": {"full": True}})
        return Requeue.after(60)

    async with finalizing(place) as (_, controller):
        controller.finalizer(FINALIZER, finalize)
        await place.until(OWNERS, lambda found: "annotations" in found["a"]["metadata"])
    return resource


async def until_status(place, path, status):
    async def has_status():
        try:
            await place.cluster.request("GET", path)
        except Exception as error:
            return getattr(error, "status", None) == status
        return False

    await wait_until(has_status)


async def uninstall(place, widgets):
    await place.cluster.delete(CRDS, f"widgets.{widgets.group}")
    await until_status(place, widgets.path(), 404)


async def finish_cleanup(place):
    async with finalizing(place) as (_, controller):
        controller.finalizer(FINALIZER, lambda _obj, _context: asyncio.sleep(0))
        await place.until(OWNERS, lambda found: FINALIZER not in found["a"]["metadata"]["finalizers"])


async def test_finalizer_is_removed_after_the_crd(place, widgets, caplog):
    """When the CRD of an object in the annotation has been deleted, the next process should remove its finalizer."""
    await uninstall(place, widgets)
    await finish_cleanup(place)
    assert "no longer serves its kind" in caplog.text


async def test_object_gets_its_owner_in_another_version(place, widgets):
    """When the CRD now serves only another version, the object should get its owner."""
    name = f"widgets.{widgets.group}"
    (old,) = (await place.cluster.get(CRDS, name))["spec"]["versions"]
    versions = [old | {"served": False, "storage": False}, old | {"name": "v2"}]
    await place.cluster.patch(CRDS, name, {"spec": {"versions": versions}})
    await until_status(place, widgets.path(), 404)
    await finish_cleanup(place)
    assert owners((await place.objects(evolve(widgets, version="v2")))["last"]) == ["a"]


@pytest.mark.parametrize("version", ["v1", "v2"], ids=["the same version", "another version"])
async def test_finalizer_waits_for_an_aggregated_api(place, widgets, version):
    """When the kind's group has an aggregated API that is down, the finalizer should stay until that API is removed."""
    cluster, name = place.cluster, f"{version}.{widgets.group}"
    await uninstall(place, widgets)
    await until_status(place, API_SERVICES.path(None, f"v1.{widgets.group}"), 404)
    spec = {"group": widgets.group, "version": version, "groupPriorityMinimum": 100, "versionPriority": 1}
    missing = {"namespace": place.name, "name": "missing"}
    await cluster.own(API_SERVICES, {"metadata": {"name": name}, "spec": spec | {"service": missing}})
    await until_status(place, f"/apis/{widgets.group}/{version}", 503)

    failures = []

    async def finalize(_, context):
        failures.append(context.failures)

    async with finalizing(place) as (_, controller):
        controller.finalizer(FINALIZER, finalize)
        await place.until(OWNERS, lambda _: 3 in failures)
        assert FINALIZER in (await place.objects(OWNERS))["a"]["metadata"]["finalizers"]
    await cluster.delete(API_SERVICES, name)
    await finish_cleanup(place)
