"""The kubectl commands that the library prints change only what they should, whichever way the object was made."""

import json
import shlex
import sys
import uuid
from typing import Any

import pytest

from informer import ApiListerWatcher, Resource, checks, scan
from informer._core.invalid import fix_commands
from informer.controller._writes.record.fights import WriteFight
from informer.resources import NETWORK_POLICIES, PODS, ROLES
from tests.controller.operating import CONFIG_MAPS, NODES, SECRETS
from tests.real.clusters import CRDS, Cluster
from tests.real.writing import OWNERS, Place, during_a_run

pytestmark = [pytest.mark.real, pytest.mark.one_client]

CLI = f"{shlex.quote(sys.executable)} -m informer"

CONTAINER = {"name": "app", "image": "app"}
MAKERS = ["apply", "create", "create --save-config", "apply --server-side"]
CONTENTS = {
    SECRETS: {"data": {"password": "c2VjcmV0"}},
    NETWORK_POLICIES: {"spec": {"podSelector": {"matchLabels": {"app": "db"}}, "ingress": [{}]}},
}


@pytest.fixture
async def place(core: Cluster) -> Place:
    made = Place(core, await core.namespace())
    await made.create(OWNERS, "a", spec={})
    return made


async def make(core: Cluster, maker: str, resource: Resource, metadata: dict[str, Any], **content: Any) -> None:
    manifest = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **content}
    await core.kubectl(*maker.split(), "-f-", stdin=json.dumps(manifest))


async def content_of(core: Cluster, resource: Resource, name: str, namespace: str | None = None) -> dict[str, Any]:
    """Return an object without the fields that every write changes."""
    obj = await core.get(resource, name, namespace=namespace)
    for field in ("managedFields", "resourceVersion", "generation"):
        obj["metadata"].pop(field, None)
    return obj


@pytest.mark.parametrize("managed_fields", ["kept", "cleared"])
@pytest.mark.parametrize("maker", MAKERS)
async def test_hand_over_command_leaves_the_object_intact(core: Cluster, place: Place, maker, managed_fields):
    """When a person runs the command from the error about someone else's object, it should add one annotation and
    change nothing else, and the operator's next apply should succeed.
    """
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        for resource, content in CONTENTS.items():
            await make(core, maker, resource, {"name": "x", "namespace": place.name, "labels": {"a": "b"}}, **content)
            if managed_fields == "cleared":
                await core.patch(resource, "x", {"metadata": {"managedFields": [{}]}}, namespace=place.name)
            expected = await content_of(core, resource, "x", place.name)
            with pytest.raises(ValueError, match="run: kubectl") as refusal:
                await context.apply(resource, {"metadata": {"name": "x"}}, adopt=False)

            await core.shell(str(refusal.value).partition("run: ")[2])

            metadata = expected["metadata"]
            metadata.setdefault("annotations", {})["kube-informer/handed-over-to"] = f"shop/{metadata['uid']}"
            assert await content_of(core, resource, "x", place.name) == expected
            applied = await context.apply(resource, {"metadata": {"name": "x"}}, adopt=False)
            assert {name: applied[name] for name in content} == {name: expected[name] for name in content}


async def test_hand_over_command_does_not_pass_a_name_as_a_flag(core: Cluster, place: Place):
    """When the object is a Role named `--all`, it should print a command that annotates only that Role."""
    for name in ("--all", "other"):
        await make(core, "create", ROLES, {"name": name, "namespace": place.name, "labels": {"a": "b"}})
    other = await core.get(ROLES, "other", namespace=place.name)
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        with pytest.raises(ValueError, match="run: kubectl") as refusal:
            await context.apply(ROLES, {"metadata": {"name": "--all"}})
        await core.shell(str(refusal.value).partition("run: ")[2])
        await context.apply(ROLES, {"metadata": {"name": "--all"}})
    assert await core.get(ROLES, "other", namespace=place.name) == other


async def test_hand_over_command_does_not_hand_over_a_namesake(core: Cluster, place: Place):
    """When the command is run after the object was replaced by another of its name, it should hand nothing over."""
    await place.create(CONFIG_MAPS, "x", data={"a": "1"})
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        with pytest.raises(ValueError, match="run: kubectl") as refusal:
            await context.apply(CONFIG_MAPS, {"metadata": {"name": "x"}}, adopt=False)
    await core.delete(CONFIG_MAPS, "x", namespace=place.name)
    await place.create(CONFIG_MAPS, "x", data={"a": "2"})
    await core.shell(str(refusal.value).partition("run: ")[2])
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        with pytest.raises(ValueError, match="run: kubectl"):
            await context.apply(CONFIG_MAPS, {"metadata": {"name": "x"}}, adopt=False)


@pytest.mark.parametrize("maker", MAKERS)
async def test_fix_commands_change_only_the_invalid_value(core: Cluster, maker):
    """When a person runs the command from a log line or from `fix_commands`, it should change only the invalid value."""
    namespace = await core.namespace()
    for name in ("logged", "returned"):
        await make(core, maker, CONFIG_MAPS, {"name": name, "namespace": namespace}, data={"wait": "1", "other": "x"})
    source = ApiListerWatcher(core.client, CONFIG_MAPS, namespace=namespace)
    logged, returned = (await scan(source, checks=[checks.duration("data.wait")])).bad
    for entry, commands in ((logged, fix_commands.advice(logged).commands), (returned, returned.fix_commands())):
        expected = await content_of(core, CONFIG_MAPS, entry.name, namespace)
        expected["data"]["wait"] = "10m"
        (command,) = commands
        await core.shell(f"VALUE=10m; {command}")
        assert await content_of(core, CONFIG_MAPS, entry.name, namespace) == expected


@pytest.mark.parametrize("maker", MAKERS)
async def test_command_that_shows_a_fight_changes_nothing(core: Cluster, maker):
    """When a person runs the command from the warning about a write fight, it should only print the object."""
    namespace = await core.namespace()
    await make(core, maker, CONFIG_MAPS, {"name": "x", "namespace": namespace}, data={"a": "1"})
    before = await core.get(CONFIG_MAPS, "x", namespace=namespace)
    command = WriteFight.deleted_again(CONFIG_MAPS, f"{namespace}/x").description.partition("run: ")[2]
    assert "manager: kubectl" in await core.shell(command.replace(" --watch", ""))
    assert await core.get(CONFIG_MAPS, "x", namespace=namespace) == before


@pytest.mark.parametrize("maker", MAKERS)
async def test_command_after_a_failed_drain_only_lifts_the_cordon(core: Cluster, maker):
    """When a person runs the command that a failed drain prints, it should restore the node's spec and labels."""
    name = await core.namespace()
    spec = {"taints": [{"key": name, "effect": "NoSchedule"}]}
    await make(core, maker, NODES, {"name": name, "labels": {"drained-by": name}}, spec=spec)
    try:
        await Place(core, name).create(PODS, "unmanaged", spec={"nodeName": name, "containers": [CONTAINER]})
        said = await core.shell(f"{CLI} drain {name} 2>&1; test $? = 1")
        await core.shell(said.rpartition("run: ")[2])
        node = await core.get(NODES, name)
    finally:
        await core.kubectl("delete", "pod", "unmanaged", "-n", name, "--force", "--ignore-not-found")
        await core.delete(NODES, name)
    assert "unschedulable" not in node["spec"]
    assert spec["taints"][0] in node["spec"]["taints"]
    assert node["metadata"]["labels"]["drained-by"] == name


@pytest.mark.parametrize("maker", MAKERS)
async def test_command_that_adds_rules_changes_nothing_else_in_the_crd(core: Cluster, maker):
    """When a person runs the patch that `scan --print-rules` prints, it should only add the rule to the CRD."""
    widgets = Resource(f"g{uuid.uuid4().hex[:10]}.kube-informer.test", "v1", "widgets", kind="Widget")
    name = f"widgets.{widgets.group}"
    fields = {"type": "object", "properties": {"wait": {"type": "string"}, "other": {"type": "integer"}}}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": fields}}}
    spec = {
        "group": widgets.group,
        "scope": "Namespaced",
        "names": {"plural": "widgets", "kind": "Widget"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    await make(core, maker, CRDS, {"name": name}, spec=spec)
    try:
        await core.served(widgets)
        await core.discovered(widgets)
        before = await content_of(core, CRDS, name)
        printed = await core.shell(f"{CLI} scan {widgets} --check duration:spec.wait --print-rules")
        (command,) = [line.lstrip("# ") for line in printed.splitlines() if "kubectl patch crd" in line]
        await core.shell(command)
        after = await content_of(core, CRDS, name)
    finally:
        await core.delete(CRDS, name)
    stored = after["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]
    assert stored["properties"]["wait"].pop("x-kubernetes-validations")
    assert (after["metadata"], after["spec"]) == (before["metadata"], before["spec"])
