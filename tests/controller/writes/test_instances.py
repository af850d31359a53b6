"""Writing a model instance changes only the fields that the caller has set."""

import asyncio
import dataclasses
import logging
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Address
from typing import Annotated, Any, Literal

import attrs
import pytest

from informer import Metadata
from tests.controller.operating import CONFIG_MAPS, WEBSITES, once, website, writes
from tests.controller.writes.stored_instances import OWNER, WEB, create, create_status, replaced, with_containers
from tests.models.reading import REQUIRED, each_library, make
from tests.models.writing import run

KEPT = {"finalizers": ["a.test/f"], "annotations": {"a": "b"}, "ownerReferences": [OWNER]}
PROXY = {"name": "proxy", "image": "proxy:1", "args": ["--proxy"]}


@pytest.fixture
def pydantic() -> Any:
    return pytest.importorskip("pydantic")


def warnings(caplog) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno == logging.WARNING]


def whole(library: str, **more: Any) -> tuple[type, type]:
    """A model with a class of its own for the metadata."""
    nothing = (dict[str, str] | None, None)
    lists = {"finalizers": (tuple[str, ...], ()), "ownerReferences": (list[dict[str, Any]] | None, None)}
    meta = make(library, "Meta", labels=nothing, annotations=nothing, **lists, **more)
    return make(library, metadata=(meta, REQUIRED), spec=(dict[str, Any] | None, None)), meta


# ---------------------------------------------------------------------- None and defaults


@each_library
async def test_defaults_of_a_new_instance_remove_nothing(server, library):
    """When `Context.patch` gets a newly constructed instance that sets only a label, the instance's empty
    defaults should not remove the stored spec, finalizers or annotations.
    """
    create(server, {"size": 1}, **KEPT)
    model, meta = whole(library)

    async def act(_, context):
        await context.patch(model(metadata=meta(labels={"new": "1"})))

    await once(server, act)
    (found,) = server.objects(WEBSITES)
    assert found["metadata"].items() >= (KEPT | {"labels": {"new": "1"}}).items()
    assert found["spec"] == {"size": 1}


async def test_none_removes_a_field_in_a_patch_and_sets_no_value_in_an_apply(server):
    """When an attribute is None, a patch should remove its field, and an apply should give it no value."""

    @attrs.frozen
    class Status:
        last_error: str | None = attrs.field(metadata={"json": "lastError"})
        checked_at: datetime = attrs.field(metadata={"json": "checkedAt"})

    @dataclasses.dataclass
    class ConfigMap:
        metadata: Metadata
        data: dict[str, str]
        immutable: bool | None = None

    async def act(_, context):
        await context.patch_status(Status(None, datetime(2027, 1, 1, tzinfo=UTC)))
        return await context.apply(CONFIG_MAPS, ConfigMap(Metadata(name="c"), {"a": "b"}))

    server.create(WEBSITES, website() | {"status": {"lastError": "old", "other": "stays"}})
    applied = await once(server, act)
    status = server.objects(WEBSITES)[0]["status"]
    assert status.keys() == {"checkedAt", "other"}
    assert datetime.fromisoformat(status["checkedAt"]) == datetime(2027, 1, 1, tzinfo=UTC)
    assert (applied["data"], applied.get("immutable")) == ({"a": "b"}, None)


async def test_unset_pydantic_fields_keep_their_stored_values(server, pydantic):
    """When `Context.patch_status` is given a pydantic model, it should write the fields that the caller set or mutated,
    and keep the stored values of the other fields.
    """

    class Status(pydantic.BaseModel):
        phase: str | None = None
        error: str | None = None
        since: str | None = None
        ready: int = 0
        zones: list[str] = []  # noqa: RUF012
        type: Literal["site"] = "site"

    server.create(WEBSITES, website())
    server.patch(WEBSITES, "a", {"status": {"error": "old", "since": "then", "ready": 3}}, namespace="shop")
    status = Status(phase="Ready", error=None)
    status.zones.append("a")
    await once(server, lambda _, context: context.patch_status(status))
    expected = {"phase": "Ready", "since": "then", "ready": 3, "zones": ["a"], "type": "site"}
    assert server.objects(WEBSITES)[0]["status"] == expected


@each_library
async def test_first_status_is_written_with_its_defaults(server, library):
    """When an object has no status yet and a reconcile passes `Context.patch_status` a typed object such as a
    dataclass, its default values, such as `phase="Pending"`, should be written.
    """
    server.create(WEBSITES, website())
    status = make(library, phase=(str, "Pending"), error=(str | None, None))
    found = await run(server, make(library, status=(status | None, None)), lambda _, c: c.patch_status(status()))
    assert found["status"] == {"phase": "Pending"}


@each_library
async def test_patching_with_a_whole_typed_status_keeps_a_concurrent_edit(server, library):
    """When a reconcile changes only `image` in a typed status and passes the whole status to `Context.patch_status`, another
    client's concurrent change to `size` should be kept.
    """
    create_status(server, {"size": 1, "image": "old"})
    status = make(library, size=(int, 0), image=(str, ""), zone=(str | None, None))

    async def act(site, context):
        server.patch(WEBSITES, "a", {"status": {"size": 2, "zone": "z"}}, namespace="shop")
        await asyncio.sleep(1)
        await context.patch_status(replaced(site.status, image="new"))

    found = await run(server, make(library, status=(status, REQUIRED)), act)
    assert found["status"] == {"size": 2, "zone": "z", "image": "new"}


@pytest.mark.parametrize("other_client", [False, "just now", "later"])
async def test_writing_the_original_status_undoes_the_reconciles_earlier_patch(server, other_client):
    """When a reconcile changes `status.size` on the API server and then writes back the typed status that it originally
    read, `Context.patch_status` should restore the original size.
    """
    create_status(server, {"size": 1})

    async def act(site, context):
        if other_client:
            context.wrote(WEBSITES, server.patch(WEBSITES, "a", {"status": {"size": 2}}, namespace="shop"))
            await asyncio.sleep(other_client == "later")
        else:
            await context.patch_status({"size": 2})
        await context.patch_status(site.status)

    found = await run(server, make("attrs", status=(make("attrs", size=(int, 0)), REQUIRED)), act)
    assert found["status"] == {"size": 1}


# ---------------------------------------------------------------------- pydantic's JSON


@pytest.mark.parametrize("call", ["patch", "apply"])
async def test_pydantic_serializers_and_secret_values_are_used(server, pydantic, call, caplog):
    """When `Context.patch` or `Context.apply` is given a pydantic model, it should use the model's serializers and
    aliases, and send the real value of each `SecretStr` instead of asterisks.
    """

    class Spec(pydantic.BaseModel):
        key: pydantic.Base64Bytes
        wait: Annotated[timedelta, pydantic.PlainSerializer(lambda value: value.seconds, when_used="json")]
        address: IPv4Address
        passwords: dict[str, pydantic.SecretStr]
        text: bytes
        node_name: str = pydantic.Field(validation_alias="nodeName")
        zone: str = pydantic.Field(validation_alias=pydantic.AliasPath("where", "zone"))

    given = {"key": "YWJj", "wait": 600, "address": "10.0.0.1", "passwords": {"a": "secret"}, "nodeName": "n"}
    given["where"] = {"zone": "z"}
    body = {"metadata": {"name": "a"}, "spec": Spec(**given, text=b"abc")}
    create(server, {})
    await once(server, lambda _, context: getattr(context, call)(*[WEBSITES] * (call == "apply"), body))
    assert server.objects(WEBSITES)[0]["spec"] == given | {"text": "YWJj"}
    assert warnings(caplog) == []


async def test_binary_data_in_pydantic_is_base64_encoded(server, pydantic):
    """When a patch contains a pydantic model with bytes that are not UTF-8, `Context.patch` should write them as
    base64, even if no informer parses objects with that class.
    """
    model = pydantic.create_model("Spec", data=(dict[str, bytes], ...), key=(pydantic.Base64Bytes, ...))
    create(server, {})
    await once(server, lambda _, context: context.patch({"spec": model(data={"a": b"\xff"}, key="YWJj")}))
    assert server.objects(WEBSITES)[0]["spec"] == {"data": {"a": "/w=="}, "key": "YWJj"}


async def test_secret_serialized_as_asterisks_is_rejected(server, pydantic):
    """When a custom pydantic serializer turns a SecretStr into asterisks, `Context.patch` should raise TypeError
    instead of storing the asterisks.
    """

    class Spec(pydantic.BaseModel):
        password: Annotated[pydantic.SecretStr, pydantic.PlainSerializer(lambda one: f"admin:{one}", when_used="json")]

    create(server, {})
    with pytest.raises(TypeError, match="Spec serializes a secret as asterisks"):
        await once(server, lambda _, context: context.patch({"spec": Spec(password="secret")}))
    assert writes(server) == []


# ---------------------------------------------------------------------- what the model does not declare


@each_library
async def test_list_items_keep_undeclared_fields(server, library, caplog):
    """When a reconcile edits, reorders and extends a list of typed containers and applies it, each existing
    container should keep the stored fields that its class does not declare, such as `args`.
    """
    create(server, {"containers": [WEB, PROXY]})
    model, container = with_containers(library, name=(str, REQUIRED), pull=(str | None, None))

    async def act(site, context):
        web, proxy = site.spec.containers
        spec = replaced(site.spec, containers=[container(name="new", image="1"), proxy, replaced(web, image="web:2")])
        await context.apply(WEBSITES, {"metadata": {"name": "a"}, "spec": spec}, adopt=True)

    found = await run(server, model, act)
    assert found["spec"]["containers"] == [{"name": "new", "image": "1"}, PROXY, WEB | {"image": "web:2"}]
    assert warnings(caplog) == []


async def test_sorted_list_items_keep_their_own_undeclared_fields(server):
    """When a user's attrs class sorts a status's containers and does not declare their `args`, patching with that status
    should still leave each container with its own args.
    """
    create_status(server, {"containers": [WEB, PROXY]})
    container = make("attrs", name=(str, REQUIRED), image=(str, REQUIRED))
    status = attrs.make_class("Spec", {"containers": attrs.field(converter=lambda all_: sorted(all_, key=repr))})
    status.__annotations__ = {"containers": list[container]}

    async def act(site, context):
        site.status.containers[1].image = "web:2"
        await context.patch_status(site.status)

    found = await run(server, make("attrs", status=(status, REQUIRED)), act)
    assert found["status"]["containers"] == [PROXY, WEB | {"image": "web:2"}]


async def test_list_of_plain_dicts_replaces_the_stored_items_completely(server):
    """When a patch lists containers as plain dicts instead of class instances, `Context.patch` should replace the
    stored containers completely, dropping any fields that the dicts omit.
    """
    create(server, {"containers": [WEB]})
    patch = {"metadata": Metadata(labels={"a": "b"}), "spec": {"containers": [{"name": "web", "image": "web:1"}]}}
    found = await run(server, with_containers("attrs")[0], lambda _, context: context.patch(patch))
    assert found["spec"] == patch["spec"]


async def test_owner_references_copied_from_metadata_are_complete(server):
    """When a reconcile copies owner references from an object decoded into an attrs class to a new ConfigMap,
    `Context.apply` should write each reference with its apiVersion, kind, name and uid.
    """
    create(server, {}, ownerReferences=[OWNER])

    async def act(site, context):
        metadata = Metadata(name="c", owner_references=site.metadata.owner_references)
        await context.apply(CONFIG_MAPS, {"metadata": metadata})

    await run(server, make("attrs", metadata=(Metadata, REQUIRED)), act)
    assert server.objects(CONFIG_MAPS)[0]["metadata"]["ownerReferences"] == [OWNER | {"controller": False}]


async def test_timestamp_keeps_the_stored_microsecond_format(server):
    """When a stored timestamp has six fractional digits, as a MicroTime does, patching it with a datetime on a whole
    second should write ".000000".
    """
    create_status(server, {"at": "2030-01-02T03:04:05.000001Z"})
    status = make("attrs", at=(datetime, REQUIRED))
    patch = status(at=datetime(2031, 1, 1, tzinfo=UTC))
    found = await run(server, make("attrs", status=(status, REQUIRED)), lambda _, context: context.patch_status(patch))
    assert found["status"] == {"at": "2031-01-01T00:00:00.000000+00:00"}


# ---------------------------------------------------------------------- spelling


@pytest.mark.parametrize(
    ("had", "stored", "is_guess"),
    [
        ({"maxReplicas": 1}, "maxReplicas", False),
        ({"max_replicas": 1}, "max_replicas", False),
        ({}, "maxReplicas", True),
    ],
)
async def test_key_spelling_of_another_object_is_not_copied(server, had, stored, is_guess, caplog):
    """When `Context.patch_status` converts a dataclass attribute `max_replicas` to a JSON key, it should use the spelling
    already in the patched object, or else `maxReplicas`. How other objects spell the key should not affect the choice.
    """
    server.create(WEBSITES, {"metadata": {"name": "0", "namespace": "shop"}, "status": {"MaxReplicas": 9}})
    create_status(server, had)
    status = make("dataclass", "Spec", max_replicas=(int, 0))
    model = make("dataclass", status=(status | None, None))
    found = await run(server, model, lambda _, context: context.patch_status(status(max_replicas=2)))
    assert found["status"] == {stored: 2}
    guess = "status.maxReplicas is a guess at the key of Spec.max_replicas, and other objects have 'MaxReplicas'"
    assert [guess in text for text in warnings(caplog)] == [True] * is_guess
