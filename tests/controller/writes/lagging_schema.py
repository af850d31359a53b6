"""Writes with a guessed key, to a CRD that lacks other fields. The fake server and a real one run the same checks.

Each check receives the context of a reconcile of the Gadget `a`, and the resource of that Gadget.
"""

import asyncio
from contextlib import asynccontextmanager

import pytest
from prometheus_client import CollectorRegistry

from informer import ApiError, InformerOptions
from informer.controller import Condition, Manager
from tests.controller.writes.guessed_keys import POD_TEMPLATES
from tests.models.reading import REQUIRED, make


def _object(**properties):
    return {"type": "object", "properties": properties}


_STRING = {"type": "string"}
_INTEGER = {"type": "integer"}
_CONDITION = _object(**dict.fromkeys(["type", "status", "reason", "message", "lastTransitionTime"], _STRING))
_MEMBER = _object(name=_STRING, nodeName=_STRING, podIP=_STRING)
_PART = _object(
    readyReplicas=_INTEGER,
    observedGeneration=_INTEGER,
    podIP=_STRING,
    text=_STRING,
    conditions={"type": "array", "items": _CONDITION},
    members={"type": "array", "items": _MEMBER},
    leader=_MEMBER,
    zones={"type": "object", "additionalProperties": _MEMBER},
)
SCHEMA = _object(spec=_PART, status=_PART)
GADGET = {"metadata": {"name": "a"}, "spec": {"members": []}}
READY = Condition("Ready", True, "Done")


def instance(**fields):
    """Return a dataclass with these attributes."""
    return make("dataclass", **dict.fromkeys(fields, (object, REQUIRED)))(**fields)


@asynccontextmanager
async def operating(api, resource, namespace, reconcile):
    """Run a controller that has a model, so that the keys of all classes are guessed."""
    options = InformerOptions(registry=CollectorRegistry())
    settings = {"leader_election": False, "port": None, "handle_signals": False, "options": options}
    async with Manager("gadgets", api=api, **settings) as manager:
        model = make("attrs", kind=(str, ""))
        manager.controller(manager.factory.informer(resource, namespace=namespace, model=model), reconcile)
        running = asyncio.create_task(manager.run())
        try:
            yield
        finally:
            await manager.stop()
            await running


@asynccontextmanager
async def reconciling(api, resource, namespace):
    """Yield the context of a reconcile that lasts as long as the block."""
    contexts, ended = asyncio.Queue(), asyncio.Event()

    async def reconcile(_, context):
        contexts.put_nowait(context)
        await ended.wait()

    async with operating(api, resource, namespace, reconcile):
        try:
            yield await asyncio.wait_for(contexts.get(), 60)
        finally:
            ended.set()


def _add(path, value):
    return {"op": "add", "path": path, "value": value}


def _writes(context, resource, part):
    """Return each write of a spec or status, with the name of its object and the field that it sets."""
    status = {"subresource": "status"}
    return [
        ("a", "spec", lambda: context.patch({"spec": part})),
        ("a", "spec", lambda: context.patch_object(resource, "a", {"spec": part})),
        ("a", "spec", lambda: context.json_patch(resource, "a", [_add("/spec", part)])),
        ("a", "status", lambda: context.patch_status(part)),
        ("a", "status", lambda: context.patch_status(part, replace=True)),
        ("a", "status", lambda: context.patch_object(resource, "a", {"status": part}, **status)),
        ("a", "status", lambda: context.json_patch(resource, "a", [_add("/status", part)], **status)),
        ("b", "spec", lambda: context.create(resource, {"metadata": {"name": "b"}, "spec": part}, owned=False)),
    ]


async def _check_stored(context, resource, part, expected):
    for name, field, write in _writes(context, resource, part):
        await write()
        assert (await context.get(resource, name))[field] == expected
        await context.patch({"spec": None})
        await context.patch_object(resource, "a", {"status": None}, subresource="status")


async def _check_nothing_stored(context, resource, writes):
    before = await context.get(resource, "a")
    for *_, write in writes:
        with pytest.raises(ApiError) as raised:
            await write()
        assert raised.value.status in {400, 422}
    assert (await context.get(resource, "a")).resource_version == before.resource_version
    assert await context.get(resource, "b") is None


async def check_status_with_a_condition(context, resource):
    """The status has `observedGeneration` as a guessed key, and only its conditions lack that field."""
    await context.patch_status(instance(ready_replicas=2, observed_generation=1), READY)
    status = (await context.get(resource, "a"))["status"]
    (condition,) = status.pop("conditions")
    assert status == {"readyReplicas": 2, "observedGeneration": 1}
    assert condition.keys() == _CONDITION["properties"].keys()


async def check_status_of_a_model(context, resource):
    """A later patch, of a status that was read, passes the stored conditions on."""
    item = make("attrs", type=(str, ""), last_transition_time=(str, ""), observed_generation=(int | None, None))
    status = make("attrs", ready_replicas=(int | None, None), conditions=(list[item] | None, None))
    model = make("attrs", status=(status | None, None))
    await context.get(resource, "a", model=model)
    await context.patch_status(status(), READY)
    read = (await context.get(resource, "a", model=model)).status
    read.ready_replicas = 2
    await context.patch_status(read, Condition("Available", True, "Done"))
    stored = (await context.get(resource, "a"))["status"]
    assert (stored["readyReplicas"], [one["type"] for one in stored["conditions"]]) == (2, ["Ready", "Available"])


async def check_conditions_that_are_not_sent(context, resource):
    """A `Condition` argument takes the place of the instance's own list, whose keys then do not count."""
    await context.patch_status(instance(ready_replicas=2, conditions=[instance(observed_generation=1)]), READY)
    assert (await context.get(resource, "a"))["status"]["conditions"][0]["type"] == "Ready"


async def check_other_unknown_fields(context, resource):
    """A single word, a key of a dict and a field that only contains a guessed key are pruned."""
    await context.patch({"spec": None})
    part = instance(ready_replicas=2, phase="Up", leader={"readyReplicas": 1}, network=instance(host_name="h"))
    await _check_stored(context, resource, part, {"readyReplicas": 2, "leader": {}})


async def check_attribute_that_is_none(context, resource):
    """In a list item, None is sent as null, which the server names although it is no value."""
    part = instance(members=[instance(node_name="n", pod_ip=None)])
    await _check_stored(context, resource, part, {"members": [{"nodeName": "n"}]})


async def check_large_object(context, resource):
    """The server names the unknown fields after it has quoted the object, and there may be many of them."""
    text = 'strict decoding error: unknown field "spec.readyReplicas"' * 6000
    part = instance(ready_replicas=2, text=text, members=[{"role": "r"}] * 100)
    await _check_stored(context, resource, part, {"readyReplicas": 2, "text": text, "members": [{}] * 100})


async def check_wrong_key_beside_other_fields(context, resource):
    wrong = instance(pod_ip="10.0.0.1")
    for part in (
        instance(alpha=1, pod_ip="10.0.0.1", zulu=1, text="x" * 300_000),
        instance(alpha=1, members=[instance(pod_ip=None), wrong]),
        instance(alpha=1, zones={'zürich.test/"a"[1]': wrong}),
        instance(alpha=1, zones={"1": wrong}),
    ):
        await _check_nothing_stored(context, resource, _writes(context, resource, part))
    await _check_nothing_stored(context, resource, [[lambda: context.patch_status(wrong, READY)]])


async def check_paths_of_a_json_patch(context, resource):
    wrong = instance(pod_ip="10.0.0.1", role="r")
    whole = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {"name": "a"}, "spec": wrong}
    for operations in (
        [_add("/spec/members/-", wrong)],
        [_add("/spec/members/0", wrong)],
        [_add("/spec/zones", {}), _add("/spec/zones/a.test~1b", wrong)],
        [_add("/spec/leader", wrong), {"op": "move", "from": "/spec/leader", "path": "/spec/members/-"}],
        [{"op": "replace", "path": "", "value": whole}],
    ):
        with pytest.raises(ApiError) as raised:
            await context.json_patch(resource, "a", operations)
        assert raised.value.status == 422
    result = await context.json_patch(resource, "a", [_add("/spec/members/-", instance(node_name="n", role="r"))])
    assert result["spec"] == {"members": [{"nodeName": "n"}]}


async def check_edit_stays_strict(context, resource):
    def edit(field, **options):
        return [lambda: context.edit(resource, "a", lambda obj: obj | {field: part}, **options)]

    part = instance(ready_replicas=2, phase="Up")
    await _check_nothing_stored(context, resource, [edit("spec"), edit("status", subresource="status")])


CHECKS = [check for name, check in [*globals().items()] if name.startswith("check_")]


async def prune_from_built_in_kind(context):
    """The server names only 100 unknown fields of a built-in kind, so a wrong key after them must fail too."""

    def create(name, unknown_fields, **fields):
        container = {"name": "c", "image": "none"} | {f"a{number}": 1 for number in range(unknown_fields)}
        spec = instance(containers=[container], **fields)
        return context.create(POD_TEMPLATES, {"metadata": {"name": name}, "template": {"spec": spec}}, owned=False)

    assert (await create("a", 99, host_network=True))["template"]["spec"]["hostNetwork"] is True
    patch = {"template": {"spec": instance(node_name="n", unknown=1)}}
    assert (await context.patch_object(POD_TEMPLATES, "a", patch))["template"]["spec"]["nodeName"] == "n"
    for unknown_fields in (1, 100):
        with pytest.raises(ApiError) as raised:
            await create("b", unknown_fields, host_pid=True)
        assert raised.value.status == 400
    assert await context.get(POD_TEMPLATES, "b") is None
