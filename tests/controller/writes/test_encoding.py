"""Special cases in encoding instances: timestamps, durations, None, metadata, and the spelling of keys."""

import asyncio
import dataclasses
import json
from datetime import UTC, datetime
from typing import Any

import attrs
import msgspec
import pytest

from informer import Duration, Metadata, checks
from tests.controller.operating import CONFIG_MAPS, EVENTS, LEASES, WEBSITES, once, website
from tests.controller.writes.stepping import is_write, stepping, warnings
from tests.controller.writes.stored_instances import OWNER, create, create_status
from tests.models.reading import REQUIRED, make
from tests.models.writing import run
from tests.support import PODS

NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)
EVENT = {"involvedObject": {"namespace": "shop"}, "action": "A", "reason": "R"}
EVENT |= {"reportingComponent": "a.test/c", "reportingInstance": "i"}


def last_body(server):
    return json.loads([one for one in server.requests if is_write(one) or one.plural == "events"][-1].body)


@pytest.mark.parametrize(
    ("resource", "content", "expected"),
    [
        (LEASES, {"spec": {"renewTime": NOON}}, {"spec": {"renewTime": "2030-01-01T12:00:00.000000Z"}}),
        (EVENTS, EVENT | {"eventTime": NOON}, EVENT | {"eventTime": "2030-01-01T12:00:00.000000Z"}),
    ],
)
async def test_micro_time_is_sent_with_six_fractional_digits(server, resource, content, expected):
    """When `Context.apply` writes a datetime to a MicroTime field, such as a Lease's `renewTime`, it should send six
    fractional digits even for a whole second. MicroTime fields that the manifest omits should not be added to the
    request.
    """
    create(server, {})
    await once(server, lambda _, context: context.apply(resource, {"metadata": {"name": "x"}} | content))
    assert {
        name: value for name, value in last_body(server).items() if name not in {"apiVersion", "kind", "metadata"}
    } == expected


@pytest.mark.parametrize("has_model", [True, False])
async def test_none_in_an_applied_struct_is_omitted_only_by_a_typed_controller(server, has_model):
    """When `Context.apply` is given a msgspec Struct with a None field, it should omit that field if the controller's
    informer decodes objects into a user's class, and send null otherwise.
    """
    create(server, {})
    body = {"metadata": {"name": "c"}, "data": make("msgspec", a=(str | None, None))()}

    def act(_, context):
        return context.apply(CONFIG_MAPS, body)

    await (run(server, make("attrs", spec=(dict[str, Any], REQUIRED)), act) if has_model else once(server, act))
    assert last_body(server)["data"] == ({} if has_model else {"a": None})


async def test_empty_fields_of_nested_metadata_are_not_written(server):
    """When a patch has a pod template with `Metadata`, its empty `finalizers` and other defaults should not be written."""
    create(server, {})
    patch = {"spec": {"template": {"metadata": Metadata(name="t")}}}
    found = await once(server, lambda _, context: context.patch(patch))
    assert found["spec"] == {"template": {"metadata": {"name": "t"}}}


async def test_private_non_init_attribute_is_written_only_with_a_json_key(server):
    """When an attrs class in a patch has a private attribute with `init=False`, such as `_cache`, that attribute should
    be written only if it declares a JSON key with `metadata={"json": ...}`.
    """
    create(server, {})

    @attrs.define
    class Spec:
        _argument: int = 1
        computed: int = attrs.field(default=2, init=False)
        _cache: int = attrs.field(default=3, init=False)
        _named: int = attrs.field(default=4, init=False, metadata={"json": "named"})

    model = make("attrs", spec=(dict[str, Any], REQUIRED))
    found = await run(server, model, lambda _, context: context.patch({"spec": Spec()}))
    assert sorted(found["spec"].values()) == [1, 2, 4]


async def test_explicit_json_key_is_never_respelled(server):
    """When a dataclass field declares the JSON key `podIP`, a patch should use exactly that key, even if the stored
    object has `PodIP`.
    """
    create_status(server, {"PodIP": "old"})
    status = dataclasses.make_dataclass(
        "Spec", [("ip", str, dataclasses.field(default="", metadata={"json": "podIP"}))]
    )
    found = await run(server, make("dataclass", kind=(str, "")), lambda _, c: c.patch_status(status("new")))
    assert found["status"] == {"PodIP": "old", "podIP": "new"}


async def test_singleton_patch_changes_only_the_field_that_was_set(server):
    """When a standalone reconcile loop (`Manager.singleton`) patches a custom resource with a typed object that sets
    just one spec field, the resource should keep its other spec fields and its finalizers.
    """
    create(server, {"size": 1}, finalizers=["a.test/f"])
    spec = make("attrs", replicas=(int, 0))
    model = make("attrs", metadata=(Metadata, REQUIRED), spec=(spec, REQUIRED))

    async def scale(context):
        patch = model(metadata=Metadata(), spec=spec(replicas=2))
        await context.patch_object(WEBSITES, "a", patch, namespace="shop")

    def setup(manager, _):
        manager.singleton(scale)

    await once(server, lambda *_: _nothing(), setup)
    found = server.get(WEBSITES, "a", namespace="shop")
    assert (found["spec"], found["metadata"]["finalizers"]) == ({"size": 1, "replicas": 2}, ["a.test/f"])


async def _nothing():
    pass


async def test_key_spelling_is_learned_from_a_built_in_kind(server, caplog):
    """When an informer has parsed a Pod's `hostPID` into the attribute `host_pid` of an attrs class, later patches that
    use this class should spell the key `hostPID`, not `hostPid`.
    """
    create(server, {})
    server.add_resource(PODS)
    server.create(PODS, {"metadata": {"name": "p", "namespace": "shop"}, "spec": {"hostPID": True}})
    spec = make("attrs", host_pid=(bool, False))

    def setup(manager, _):
        manager.factory.informer(PODS, model=make("attrs", spec=(spec, REQUIRED)))

    await once(server, lambda _, context: context.patch({"spec": spec(host_pid=True)}), setup)
    assert (last_body(server)["spec"], warnings(caplog)) == ({"hostPID": True}, [])


async def test_key_spelling_is_not_learned_from_another_custom_object(server):
    """When `Context.apply` writes an attrs attribute `max_replicas`, it should use the JSON key `maxReplicas`, even if
    another object of the reconciled kind spells the key `MaxReplicas`. One user's typo must not spread to other
    objects.
    """
    create(server, {})
    server.create(WEBSITES, website("b", MaxReplicas="9"))
    spec = make("attrs", max_replicas=(str, ""))
    body = {"metadata": {"name": "c"}, "data": spec(max_replicas="2")}
    await run(server, make("attrs", spec=(spec, REQUIRED)), lambda _, context: context.apply(CONFIG_MAPS, body))
    assert server.objects(CONFIG_MAPS)[0]["data"] == {"maxReplicas": "2"}


async def test_unset_attribute_is_omitted(server):
    """When a patch contains a dataclass with one attribute set to `msgspec.UNSET`, `Context.patch` should leave that
    attribute out and write the others.
    """
    create(server, {})
    spec = make("dataclass", first=(Any, None), second=(int, 2))(first=msgspec.UNSET)
    await once(server, lambda _, context: context.patch({"spec": spec}))
    assert server.objects(WEBSITES)[0]["spec"] == {"second": 2}


async def test_mixed_owner_references_all_get_an_api_version(server):
    """When a manifest's ownerReferences mix a plain dict with a typed `OwnerReference` copied from the object being
    reconciled, `Context.apply` should write both with their original apiVersion.
    """
    create(server, {}, ownerReferences=[OWNER])
    first = OWNER | {"name": "m", "uid": "2"}

    async def act(site, context):
        references = [first, *site.metadata.owner_references]
        await context.apply(CONFIG_MAPS, {"metadata": {"name": "c", "ownerReferences": references}})

    await run(server, make("attrs", metadata=(Metadata, REQUIRED)), act)
    assert [one["apiVersion"] for one in server.objects(CONFIG_MAPS)[0]["metadata"]["ownerReferences"]] == ["v1", "v1"]


async def test_array_like_struct_is_written_as_a_list(server):
    """When a patch contains an untagged msgspec Struct with `array_like=True`, `Context.patch` should write it as a
    JSON array of its values.
    """
    create(server, {})
    pair = msgspec.defstruct("Pair", [("a", int), ("b", int)], array_like=True)(1, 2)
    await once(server, lambda _, context: context.patch({"spec": {"pair": pair}}))
    assert server.objects(WEBSITES)[0]["spec"] == {"pair": [1, 2]}


async def test_unknown_type_falls_back_to_the_client_serializer(server):
    """When `Context.patch` does not know how to serialize a value, it should try the Kubernetes client's
    `sanitize_for_serialization`, and raise TypeError if that does not convert the value either.
    """
    create(server, {})
    known, unknown = object(), object()

    def setup(manager, _):
        original = manager.api.sanitize_for_serialization
        converted = {id(known): "text", id(unknown): unknown}
        manager.api.sanitize_for_serialization = lambda value: converted.get(id(value)) or original(value)

    await once(server, lambda _, context: context.patch({"spec": {"a": known}}), setup)
    assert server.objects(WEBSITES)[0]["spec"] == {"a": "text"}
    with pytest.raises(TypeError, match="spec.a is a object"):
        await once(server, lambda _, context: context.patch({"spec": {"a": unknown}}), setup)


async def test_pydantic_defaults_do_not_overwrite_data_if_only_metadata_is_cached(server):
    """When a ConfigMap is patched with a pydantic model, fields that the caller did not set should keep their values on
    the server, even if the informer caches only metadata.
    """
    create(server, {})
    server.create(CONFIG_MAPS, {"metadata": {"name": "c", "namespace": "shop"}, "data": {"a": "theirs"}})
    data = make("pydantic", a=(str, "default"), b=(str, ""))(b="ours")

    def setup(manager, _):
        manager.factory.informer(CONFIG_MAPS, metadata_only=True)

    await once(server, lambda _, context: context.patch_object(CONFIG_MAPS, "c", {"data": data}), setup)
    assert server.objects(CONFIG_MAPS)[0]["data"] == {"a": "theirs", "b": "ours"}


async def test_apply_of_a_new_instance_sends_its_defaults(server):
    """When `Context.apply` writes a newly constructed model instance to an existing ConfigMap, it should also send the
    fields that were left at their defaults.
    """
    create(server, {})
    server.create(CONFIG_MAPS, {"metadata": {"name": "c", "namespace": "shop"}, "data": {"b": "1"}})
    data = make("attrs", a=(str, "default"), b=(str, ""))

    def setup(manager, _):
        manager.factory.informer(CONFIG_MAPS, model=make("attrs", data=(data, REQUIRED)))

    body = {"metadata": {"name": "c"}, "data": data(b="1")}
    await once(server, lambda _, context: context.apply(CONFIG_MAPS, body, owned=False, adopt=True), setup)
    assert server.objects(CONFIG_MAPS)[0]["data"] == {"a": "default", "b": "1"}


def watching(resource, model):
    return lambda manager, _: manager.factory.informer(resource, model=model)


async def test_default_stored_in_another_format_logs_no_warning(server, caplog):
    """When `Context.patch_status` is given a pydantic model whose duration field defaults to one minute, it should
    treat the server's "60s" as the same value, and neither rewrite it nor warn of a mismatch.
    """
    status = make("pydantic", wait=(Duration, Duration(minutes=1)), phase=(str, ""))
    create(server, {})
    server.patch(WEBSITES, "a", {"status": {"wait": "60s"}}, namespace="shop")
    model = make("attrs", status=(status, REQUIRED))
    found = await run(server, model, lambda _, context: context.patch_status(status(phase="Done")))
    assert (found["status"], warnings(caplog)) == ({"wait": "60s", "phase": "Done"}, [])


async def test_dict_owner_reference_without_api_version_is_rejected(server):
    """When a manifest has an owner reference written as a plain dict without apiVersion, `Context.apply` should raise
    ValueError instead of filling in the apiVersion.
    """
    create(server, {}, ownerReferences=[OWNER])
    body = {"metadata": {"name": "c", "ownerReferences": [{key: OWNER[key] for key in ("kind", "name", "uid")}]}}
    with pytest.raises(ValueError, match="an owner reference must be a dict with apiVersion"):
        await once(server, lambda _, context: context.apply(CONFIG_MAPS, body))


async def test_instance_is_written_to_the_status_of_an_uncached_object(server):
    """When `patch_object` is given an attrs instance as the status of an object that is not cached yet, it should still
    write that status.
    """
    create(server, {})
    patch = {"status": make("attrs", phase=(str, ""))(phase="Done")}

    async def act(_, context):
        with server.drop_events():
            server.create(WEBSITES, website("b"))
        await context.patch_object(WEBSITES, "b", patch, subresource="status")

    await once(server, act)
    assert server.get(WEBSITES, "b", namespace="shop")["status"] == {"phase": "Done"}


async def test_patch_can_mix_a_plain_dict_with_an_attrs_object(server):
    """When a patch gives `metadata` as a plain dict and `spec` as an attrs object, `Context.patch` should write both."""
    create(server, {"size": 1})
    spec = make("attrs", size=(int, 0))
    patch = {"metadata": {"labels": {"a": "b"}}, "spec": spec(size=2)}
    found = await once(server, lambda _, context: context.patch(patch))
    assert (found["metadata"]["labels"], found["spec"]) == ({"a": "b"}, {"size": 2})


async def test_cleanup_of_an_invalid_object_writes_attributes_in_camel_case(server):
    """When a finalizer applies a ConfigMap whose data is an attrs object, `max_replicas` should be written as
    `maxReplicas` as usual, even if the object being finalized fails the informer's validation.
    """
    create(server, {"wait": "x"}, finalizers=["a.test/f"])
    server.delete(WEBSITES, "a", namespace="shop")
    server.create(WEBSITES, website("b", MaxReplicas="9"))
    data = make("attrs", max_replicas=(str, ""))

    async def finalize(_, context):
        await context.apply(CONFIG_MAPS, {"metadata": {"name": "c"}, "data": data(max_replicas="2")}, owned=False)

    def setup(manager, controller):
        manager.factory.informer(WEBSITES, namespace="shop", model=make("attrs", spec=(data, REQUIRED)))
        controller.finalizer("a.test/f", finalize)

    async with stepping(server, setup, checks=[checks.duration("spec.wait")]):
        await asyncio.sleep(1)
    assert [one["data"] for one in server.objects(CONFIG_MAPS)] == [{"maxReplicas": "2"}]


async def test_applying_an_edited_copy_in_another_namespace_adds_no_class_defaults(server):
    """When a ConfigMap in another namespace is cached as an attrs object, and a reconcile applies an edited copy that
    includes the ConfigMap's UID, `Context.apply` should write the changed value without adding the class's default
    values.
    """
    create(server, {})
    stored = server.create(CONFIG_MAPS, {"metadata": {"name": "c", "namespace": "other"}, "data": {"b": "1"}})
    data = make("attrs", a=(str, "default"), b=(str, ""))
    body = {"metadata": {key: stored["metadata"][key] for key in ("name", "namespace", "uid")}, "data": data(b="2")}
    setup = watching(CONFIG_MAPS, make("attrs", data=(data, REQUIRED)))
    await once(server, lambda _, context: context.apply(CONFIG_MAPS, body, owned=False, adopt=True), setup)
    assert server.objects(CONFIG_MAPS)[0]["data"] == {"b": "2"}
