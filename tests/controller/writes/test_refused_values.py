"""Values, keys and responses that a write refuses, and objects that are nested as deeply as is allowed."""

import json
from datetime import datetime, timedelta
from typing import Annotated, Any

import msgspec
import pytest

from informer import ApiError
from informer._codec.raw_json import MAX_DEPTH
from informer.resources import CUSTOM_RESOURCE_DEFINITIONS
from informer.testing import match
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, once, website, writes
from tests.controller.writes import guessed_keys
from tests.controller.writes.stepping import is_write, stepping
from tests.controller.writes.stored_instances import create
from tests.crds import GADGETS, crd, knows_built_in_fields
from tests.models.editing import edited, setting
from tests.models.reading import REQUIRED, make
from tests.models.writing import run, written_back

NAIVE = datetime(2030, 1, 2)  # noqa: DTZ001
WRITES = {
    "apply": lambda context, spec: context.apply(WEBSITES, {"metadata": {"name": "b"}, "spec": spec}),
    "create": lambda context, spec: context.create(WEBSITES, {"metadata": {"name": "b"}, "spec": spec}),
    "get_or_create": lambda context, spec: context.get_or_create(WEBSITES, {"metadata": {"name": "b"}, "spec": spec}),
    "patch": lambda context, spec: context.patch({"spec": spec}),
    "patch_status": lambda context, spec: context.patch_status(spec),
    "json_patch": lambda context, spec: context.json_patch(
        WEBSITES, "a", [{"op": "add", "path": "/spec", "value": spec}]
    ),
    "edit": lambda context, spec: context.edit(WEBSITES, "a", lambda site: site | {"spec": spec}),
}
each_write = pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)


@pytest.mark.quick_cases(4)
@each_write
@pytest.mark.parametrize("library", ["dict", "attrs", "msgspec", "pydantic"])
async def test_value_that_go_cannot_read(server, write, library):
    """When a body has a timedelta, NaN or a datetime without a zone, it should raise, name the field and write nothing."""
    create(server, {})
    async with stepping(server) as step:
        for value, mistake in [
            (timedelta(minutes=10), "a timedelta"),
            (float("nan"), "NaN"),
            (NAIVE, "a datetime without"),
        ]:
            spec = (dict if library == "dict" else make(library, it=(Any, None)))(it=value)
            with pytest.raises(TypeError, match=rf"\.it is {mistake}"):
                await step(lambda context, spec=spec: write(context, spec))
    assert writes(server) == []


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("library", ["msgspec", "pydantic"])
@pytest.mark.parametrize("call", ["patch_status", "apply"])
async def test_model_that_reads_iso_durations_writes_them(server, library, call):
    """When a model reads a timedelta as `PT1S`, it should write it in that format."""
    spec = make(library, wait=(timedelta, REQUIRED))
    stored = await written_back(server, spec, {"wait": "PT1S"}, lambda it: setattr(it, "wait", 2 * it.wait), call)
    assert stored == {"wait": "PT2S"}


async def test_edit_beside_a_time_without_a_zone(server):
    """When a model has read a datetime without a zone, an edit of another field should keep it."""
    spec = make("attrs", at=(Annotated[datetime, msgspec.Meta(tz=False)], REQUIRED), size=(int, 0))
    assert await edited(server, spec, {"at": NAIVE.isoformat()}, setting(size=1)) == {
        "at": NAIVE.isoformat(),
        "size": 1,
    }


# ---------------------------------------------------------------------- keys


@pytest.mark.quick_cases(2)
@each_write
@pytest.mark.parametrize("library", ["attrs", "dataclass"])
async def test_attribute_with_two_possible_keys(server, write, library):
    """When no model decides between `node_name` and `nodeName`, the write should raise and show how to name the key."""
    create(server, {})
    spec = make(library, "Spec", node_name=(str, "n"))()
    with pytest.raises(TypeError, match=r"Spec\.node_name its key, such as metadata=\{'json': 'nodeName'\}"):
        await once(server, lambda _, context: write(context, spec))
    assert writes(server) == []


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("verb", ["create", "patch", "patch_status", "json_patch"])
@pytest.mark.parametrize(
    ("spec", "validation"),
    [
        (make("dataclass", pod_ip=(str, "a"))(), "Strict"),
        (make("dataclass", ip=(str, "a"))(), None),
        ({"podIp": "a"}, None),
    ],
    ids=["guessed", "one word", "dict"],
)
async def test_guessed_key_is_validated_strictly(server, verb, spec, validation):
    """When the library has chosen a key, it should ask the server to reject that key instead of pruning it."""
    create(server, {})
    await run(server, make("attrs", kind=(str, "")), lambda _, context: WRITES[verb](context, spec))
    assert [request.query.get("fieldValidation") for request in server.requests if is_write(request)] == [validation]


@knows_built_in_fields
async def test_guessed_key_of_a_built_in_kind(server):
    """When a built-in kind spells a key differently from the library's guess, each write should raise, unlike a dict's."""
    create(server, {})
    server.add_resource(guessed_keys.POD_TEMPLATES)
    await once(server, lambda _, context: guessed_keys.check_built_in_kind(context, WEBSITES))


async def test_guessed_key_of_a_custom_resource(server):
    """When a CRD spells a key differently from the library's guess, each write should raise, unlike a dict's."""
    create(server, {})
    server.add_resource(GADGETS)
    server.add_resource(CUSTOM_RESOURCE_DEFINITIONS)
    server.create(CUSTOM_RESOURCE_DEFINITIONS, crd(schema=guessed_keys.SCHEMA))
    await once(server, lambda _, context: guessed_keys.check_custom_resource(context, GADGETS, WEBSITES))


# ---------------------------------------------------------------------- responses


async def deleting(context, _):
    await context.delete(WEBSITES, "a")


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("write", [*WRITES.values(), deleting], ids=[*WRITES, "delete"])
@pytest.mark.parametrize("body", [b"<html>Log in</html>", b"", b"[]", b'{"error": "hunter2"}'])
async def test_success_without_an_object(server, write, body):
    """When a write gets a 2xx whose body is not an object, it should raise an ApiError that quotes no JSON."""
    create(server, {})

    async def fault(exchange, _proceed):
        await exchange.answer(200, body)

    server.faults.add(match(when=is_write), fault, times=None)
    with pytest.raises(ApiError, match="unreadable answer") as raised:
        await once(server, lambda _, context: write(context, {"size": 2}))
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize("resource", [WEBSITES, CONFIG_MAPS], ids=["list", "get"])
async def test_read_of_an_edit_without_an_object(server, resource):
    """When the read of an edit gets a 200 that is not JSON, it should raise an ApiError."""
    create(server, {})
    server.create(CONFIG_MAPS, config_map("a", namespace="shop"))

    async def fault(exchange, _proceed):
        await exchange.answer(200, b"<html>")

    async def act(_, context):
        server.faults.add(match(when=lambda request: request.verb in {"get", "list"}), fault)
        await context.edit(resource, "a", dict)

    with pytest.raises(ApiError, match="unreadable answer"):
        await once(server, act)


# ---------------------------------------------------------------------- depth


def scaled(site):
    spec = site["spec"] if isinstance(site, dict) else site.spec
    spec["replicas"] += 1
    return site


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("brackets", [('{"a":', "}"), ("[", "]")], ids=["maps", "lists"])
@pytest.mark.parametrize("way", ["edit", "attrs", "msgspec", "json_patch", "patch"])
async def test_write_beside_the_deepest_field(server, brackets, way):
    """When an object is nested as deeply as is allowed, a write of another field should keep the deep one."""
    levels = MAX_DEPTH - 2
    deep = brackets[0] * levels + "1" + brackets[1] * levels
    server.create(WEBSITES, website(replicas=1, deep=json.loads(deep)))

    async def act(_, context):
        if way == "json_patch":
            return await context.json_patch(WEBSITES, "a", [{"op": "replace", "path": "/spec/replicas", "value": 2}])
        if way == "patch":
            return await context.patch({"spec": {"replicas": 2}})
        model = None if way == "edit" else make(way, spec=(dict[str, Any], REQUIRED))
        return await context.edit(WEBSITES, "a", scaled, model=model)

    found = await once(server, act)
    assert (found["spec"]["replicas"], deep.encode() in found.raw) == (2, True)
