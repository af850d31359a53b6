"""The recipes of writes.md leak nothing after a restore from a backup, which changes every UID."""

import json
from contextlib import asynccontextmanager

import pytest
from prometheus_client import CollectorRegistry

from informer import InformerOptions, Resource
from informer.controller import Manager
from informer.resources import CONFIG_MAPS, PODS, SERVICE_ACCOUNTS
from tests.controller.operating import owners
from tests.docs.pages import program
from tests.real.clusters import Cluster
from tests.real.writing import Place

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@asynccontextmanager
async def running(core: Cluster, recipe: str, **names):
    """Run a recipe, with other values for some of its global names."""
    defined = program("writes", recipe)
    defined.update(names)
    quiet = {"leader_election": False, "port": None, "handle_signals": False, "on_fatal": print}
    manager = Manager("recipe", api=core.client, options=InformerOptions(registry=CollectorRegistry()), **quiet)
    await manager.start()
    try:
        defined[recipe](manager)
        yield
    finally:
        await manager.stop()


async def lose_and_restore(place: Place, websites: Resource, children: Resource, names: set[str]) -> None:
    """Delete the Website `w` and its objects, and restore them by the steps of the manual."""
    core = place.cluster
    targets = [*(f"{children.plural}/{name}" for name in names), f"{websites}/w"]
    backup = json.loads(await core.kubectl("get", *targets, "-n", place.name, "-ojson", "--show-managed-fields"))
    await place.patch(websites, "w", {"metadata": {"finalizers": None}})
    await core.kubectl("delete", *targets, "-n", place.name)
    for item in backup["items"]:
        for field in ("uid", "resourceVersion", "ownerReferences"):
            item["metadata"].pop(field, None)
    for verb in ("create", "replace"):
        await core.kubectl(verb, "-f-", stdin=json.dumps(backup))


async def test_restored_route_is_updated_and_deleted(core: Cluster):
    """When a Website and its route have been restored, it should update that route, and delete it with the Website."""
    place, websites = Place(core, await core.namespace()), await core.widgets()
    await place.create(websites, "w", spec={"domain": "old.test"})

    def routes(found):
        return {name: one["data"]["domain"] for name, one in found.items() if name.startswith("route-")}

    async with running(core, "add_route_controller", WEBSITES=websites, GATEWAY=place.name):
        await place.until(CONFIG_MAPS, routes)
    (route,) = routes(await place.objects(CONFIG_MAPS))
    await lose_and_restore(place, websites, CONFIG_MAPS, {route})
    await place.patch(websites, "w", {"spec": {"domain": "new.test"}})
    async with running(core, "add_route_controller", WEBSITES=websites, GATEWAY=place.name):
        await place.until(CONFIG_MAPS, lambda found: routes(found) == {route: "new.test"})
        await place.delete(websites, "w")
        await place.until(websites, lambda found: not found)
    assert routes(await place.objects(CONFIG_MAPS)) == {}


async def test_restored_workers_are_replaced(core: Cluster):
    """When a Website and its workers have been restored, it should replace those pods, which have lost their owner."""
    place, websites = Place(core, await core.namespace()), await core.widgets()
    await place.until(SERVICE_ACCOUNTS, lambda found: "default" in found)
    await place.create(websites, "w", spec={"workers": 2})
    async with running(core, "add_worker_controller", WEBSITES=websites):
        await place.until(PODS, lambda found: len(found) == 2)
    await lose_and_restore(place, websites, PODS, set(await place.objects(PODS)))
    async with running(core, "add_worker_controller", WEBSITES=websites):
        await place.until(PODS, lambda found: [owners(pod) for pod in found.values()] == [["w"], ["w"]])
