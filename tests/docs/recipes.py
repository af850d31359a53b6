"""What each recipe of the manual must bring about. The same scenarios run on the fake server and on a real one."""

import base64
import sqlite3
from contextlib import closing
from datetime import datetime
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace

from attrs import frozen
from prometheus_client import CollectorRegistry

from informer import InformerOptions, Resource
from informer.controller import Manager
from informer.testing import now
from tests.controller.operating import CONFIG_MAPS, SECRETS
from tests.docs.manifests import apply_a_file
from tests.docs.pages import key_hash, program
from tests.real.clusters import Cluster, wait_until

DEPLOYMENTS = Resource("apps", "v1", "deployments", kind="Deployment")


@frozen
class Scene:
    """A cluster with a kind that stands for Website, and two namespaces."""

    cluster: Cluster
    websites: Resource
    namespace: str
    other_namespace: str
    directory: Path
    manager: Manager
    names: dict

    async def create(self, resource, name, *, labels=None, **content):
        metadata = {"name": name, "namespace": self.namespace, "labels": labels or {}}
        return await self.cluster.create(resource, {"metadata": metadata, **content})

    async def patch(self, resource, name, **content):
        await self.cluster.patch(resource, name, content, namespace=self.namespace)

    async def until(self, resource, holds, namespace=None):
        """Wait until the objects of a namespace, by name, satisfy a function."""

        async def ask():
            listed = await self.cluster.request("GET", resource.path(namespace or self.namespace))
            try:
                return holds({one["metadata"]["name"]: one for one in listed["items"]})
            except KeyError:
                return False

        await wait_until(ask)

    async def until_status(self, holds):
        await self.until(self.websites, lambda found: holds(found["shop"]["status"]))


async def run(recipe, cluster, websites, directory):
    page, _, function = recipe.partition(": ")
    names = program(page, function)
    names["WEBSITES"] = websites
    options = InformerOptions(registry=CollectorRegistry())
    manager = Manager(
        "recipe",
        api=cluster.client,
        leader_election=False,
        port=None,
        handle_signals=False,
        options=options,
        on_fatal=print,
    )
    scene = Scene(cluster, websites, await cluster.namespace(), await cluster.namespace(), directory, manager, names)
    await manager.start()
    try:
        await RECIPES[recipe](scene, names[function])
    finally:
        await manager.stop()


def user(name):
    return {"user": base64.b64encode(name.encode()).decode()}


async def read_a_secret(scene, register):
    await scene.create(SECRETS, "login", data=user("ada"))
    await scene.create(scene.websites, "shop", spec={"secret": "login"})
    await scene.create(scene.websites, "early", spec={"secret": "late"})
    await scene.create(SECRETS, "empty")
    await scene.create(scene.websites, "keyless", spec={"secret": "empty"})
    await scene.create(scene.websites, "elsewhere", spec={"secret": "kube-system/login"})
    register(scene.manager)
    await scene.until_status(lambda status: status["user"] == "ada")
    await scene.create(SECRETS, "late", data=user("grace"))
    await scene.patch(SECRETS, "empty", data=user("edsger"))
    users = {"shop": "ada", "early": "grace", "keyless": "edsger", "elsewhere": None}
    await scene.until(
        scene.websites, lambda found: {name: one.get("status", {}).get("user") for name, one in found.items()} == users
    )


async def call_a_driver(scene, register):
    scene.names["DATABASE"] = database = scene.directory / "websites.db"
    await scene.create(scene.websites, "shop", spec={"domain": "shop.test"})
    register(scene.manager)
    await scene.until_status(lambda status: status["domain"] == "shop.test")
    with closing(sqlite3.connect(database)) as connection:
        assert [*connection.execute("SELECT * FROM domains")] == [(f"{scene.namespace}/shop", "shop.test")]


async def poll_periodically(scene, register):
    scene.names["PERIOD_SECONDS"] = 2
    scene.names["datetime"] = SimpleNamespace(now=lambda _zone: now(), fromisoformat=datetime.fromisoformat)
    polls = []

    async def poll(_domain):
        polls.append(now())

    await scene.create(scene.websites, "shop", spec={"domain": "shop.test"})
    register(scene.manager, poll)
    await scene.until_status(lambda status: status["lastPoll"])
    await scene.patch(scene.websites, "shop", spec={"domain": "new.test"})
    await scene.until_status(lambda _status: len(polls) >= 3)
    assert all((later - earlier).total_seconds() >= 2 for earlier, later in pairwise(polls))


async def react_to_another_kind(scene, register):
    await scene.create(scene.websites, "shop", spec={"theme": "dark"})
    register(scene.manager)
    await scene.until_status(lambda status: status["conditions"][0]["reason"] == "ThemeMissing")
    await scene.create(CONFIG_MAPS, "dark", data={"colour": "black"})
    await scene.until_status(lambda status: status["colour"] == "black")
    await scene.patch(CONFIG_MAPS, "dark", data={"colour": "navy"})
    await scene.until_status(lambda status: status["colour"] == "navy")
    await scene.cluster.delete(CONFIG_MAPS, "dark", namespace=scene.namespace)
    await scene.until_status(lambda status: "colour" not in status)


async def write_to_another_namespace(scene, register):
    scene.names["GATEWAY"] = gateway = scene.other_namespace
    await scene.create(scene.websites, "shop", spec={"domain": "shop.test"})
    route = f"route-{key_hash(f'{scene.namespace}/shop')}"
    register(scene.manager)
    await scene.until(CONFIG_MAPS, lambda found: found[route]["data"] == {"domain": "shop.test"}, gateway)
    await scene.cluster.delete(CONFIG_MAPS, route, namespace=gateway)
    await scene.until(CONFIG_MAPS, lambda found: route in found, gateway)
    await scene.cluster.delete(scene.websites, "shop", namespace=scene.namespace)
    await scene.until(scene.websites, lambda found: not found)
    await scene.until(CONFIG_MAPS, lambda found: route not in found, gateway)


async def leave_replicas_to_an_autoscaler(scene, deploy):
    deployments = scene.manager.factory.informer(DEPLOYMENTS, namespace=scene.namespace)

    async def reconcile(website, context):
        labels = {"app": website.name}
        pod = {"containers": [{"name": "web", "image": website["spec"]["image"]}], "nodeSelector": {"no": "node"}}
        spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
        body = {"metadata": {"name": website.name}, "spec": spec}
        await deploy(context, deployments, body, website["spec"].get("replicas"))

    async def until_deployed(image, replicas):
        def holds(found):
            spec = found["shop"]["spec"]
            return (spec["template"]["spec"]["containers"][0]["image"], spec["replicas"]) == (image, replicas)

        await scene.until(DEPLOYMENTS, holds)

    await scene.create(scene.websites, "shop", spec={"image": "v1", "replicas": 5})
    scene.manager.controller(scene.manager.factory.informer(scene.websites), reconcile).owns(deployments)
    await until_deployed("v1", 5)
    await scene.patch(scene.websites, "shop", spec={"image": "v2", "replicas": None})
    await until_deployed("v2", 5)
    scale = {"spec": {"replicas": 7}}
    await scene.cluster.patch(DEPLOYMENTS, "shop", scale, namespace=scene.namespace, subresource="scale")
    await scene.patch(scene.websites, "shop", spec={"image": "v3"})
    await until_deployed("v3", 7)
    await scene.patch(scene.websites, "shop", spec={"replicas": 2})
    await until_deployed("v3", 2)
    await scene.cluster.delete(DEPLOYMENTS, "shop", namespace=scene.namespace)
    await until_deployed("v3", 2)


RECIPES = {
    "writes: deploy": leave_replicas_to_an_autoscaler,
    "controller: ask_the_server": read_a_secret,
    "writes: register": apply_a_file,
    "controller: store_domains": call_a_driver,
    "controller: poll_websites": poll_periodically,
    "controller: watch_themes": react_to_another_kind,
    "writes: add_route_controller": write_to_another_namespace,
}
