"""What `register` of docs/writes.md must bring about, on the fake server and on a real one."""

import uuid

import yaml

from informer import Resource
from informer.resources import CLUSTER_ROLES, CONFIG_MAPS, EVENTS
from tests.crds import crd
from tests.docs.pages import blocks, key_hash
from tests.real.clusters import CRDS

GROUP_SUFFIX = ".kube-informer.test"
TYPED_LIST = """\
apiVersion: v1
kind: ConfigMapList
items:
- metadata:
    name: $name-unquoted
  data:
    operator: =
    time: 22:30
    since: 2024-01-01T00:00:00Z
    script: echo $$$$
"""


def config_map(name, **metadata):
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, **metadata}}


def failures(events):
    """Return what the Events `ApplyFailed` say besides their fixed words."""
    messages = {event["message"] for event in events.values() if event["reason"] == "ApplyFailed"}
    return {message.removeprefix("a ").removesuffix(" was not applied") for message in messages}


async def apply_a_file(scene, register):
    """Apply the page's file, plus a new kind, an invalid object, a kind that comes late and an object of someone else."""
    new, late = (Resource(f"g{uuid.uuid4().hex[:10]}{GROUP_SUFFIX}", "v1", "gadgets", kind="Gadget") for _ in range(2))
    definition = crd(group=new.group)
    definition["metadata"]["namespace"] = "set-by-a-chart"
    more = [
        config_map("Invalid Name"),
        config_map("taken") | {"data": {"by": "operator"}},
        {"apiVersion": "v1", "kind": "ConfigMap"},
        None,
        *({"apiVersion": one.api_version, "kind": "Gadget", "metadata": {"name": "$name"}} for one in (late, new)),
        definition,
        config_map("$name-route", namespace=scene.other_namespace),
    ]
    file = scene.names["TEMPLATE"] = scene.directory / "site.yaml"
    file.write_text("---\n".join([blocks("writes", "yaml")[0], TYPED_LIST, yaml.safe_dump_all(more)]))
    await scene.create(CONFIG_MAPS, "taken", data={"by": "user"})
    names = {"shop", "blog", "wiki"}
    roles = [f"website-{key_hash(f'{scene.namespace}/{name}')}" for name in names]
    for name in names:
        await scene.create(scene.websites, name, spec={})
    register(scene.manager)
    try:
        routes = {f"{name}-route" for name in names}
        await scene.until(CONFIG_MAPS, lambda found: routes <= found.keys(), scene.other_namespace)
        await scene.until(new, lambda found: found.keys() == names)
        settings = await scene.cluster.get(CONFIG_MAPS, "shop-settings", namespace=scene.namespace)
        assert (settings["data"], settings["metadata"]["ownerReferences"][0]["name"]) == ({"theme": "dark"}, "shop")
        assert (await scene.cluster.get(CONFIG_MAPS, "taken", namespace=scene.namespace))["data"] == {"by": "user"}
        unquoted = await scene.cluster.get(CONFIG_MAPS, "shop-unquoted", namespace=scene.namespace)
        assert unquoted["data"] == {
            "operator": "=",
            "time": "22:30",
            "since": "2024-01-01T00:00:00Z",
            "script": "echo $$",
        }
        for role in roles:
            assert "ownerReferences" not in (await scene.cluster.get(CLUSTER_ROLES, role))["metadata"]
        await scene.cluster.install(crd(group=late.group), late)
        await scene.until(late, lambda found: found.keys() == names)
        await scene.until(EVENTS, lambda found: failures(found) == {"ConfigMap", "Gadget"})
    finally:
        await scene.manager.stop()
        await scene.cluster.delete(CRDS, definition["metadata"]["name"])
        for role in roles:
            await scene.cluster.delete(CLUSTER_ROLES, role)
