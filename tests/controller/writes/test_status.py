"""Conditions in the status of any object, and the defaults of a status instance."""

import asyncio
from typing import Literal

import attrs
import msgspec
import pytest

from informer import ApiError, Duration, Resource
from informer.controller import Condition
from tests.controller.operating import WEBSITES, once, owning, website
from tests.controller.writes.stepping import before_writes, stepping, warnings
from tests.models.reading import make
from tests.models.writing import run

POOLS = Resource("example.test", "v1", "pools", kind="Pool")
READY = Condition("Ready", True, "Fine")
THEIRS = {"type": "Scaled", "status": "True", "reason": "Done"}


@pytest.fixture(autouse=True)
def objects(server):
    server.create(WEBSITES, website())
    server.add_resource(POOLS)
    status = {"conditions": [THEIRS], "zones": {"a": 1}}
    server.create(POOLS, {"metadata": {"name": "p", "namespace": "shop"}, "spec": {"size": 1}, "status": status})


def status_of(server, resource=POOLS):
    return server.objects(resource)[0].get("status")


def reporting(patch, *conditions, **options):
    return lambda context: context.patch_object(POOLS, "p", patch, *conditions, subresource="status", **options)


async def reading_and_reporting(context):
    await context.get(POOLS, "p")
    return await reporting({}, READY)(context)


# ---------------------------------------------------------------------- conditions on another object


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("setup", "first", "again"),
    [
        (owning(POOLS), "patch!", ""),
        (owning(POOLS, metadata_only=True), "list, patch!", "list"),
        (lambda *_: None, "get, patch!", "get"),
    ],
    ids=["cached", "metadata only", "no cache"],
)
async def test_conditions_are_merged_into_another_objects_status(server, setup, first, again):
    """When `patch_object` sets a condition on an object other than the one being reconciled, it should fill in
    lastTransitionTime, and keep the other conditions. Repeating the call should send no patch.
    """
    async with stepping(server, setup) as step:
        assert [await step.sends(reporting({"status": {"size": 1}}, READY)) for _ in range(2)] == [first, again]
    theirs, ours = status_of(server)["conditions"]
    assert (theirs, status_of(server)["size"], bool(ours.pop("lastTransitionTime"))) == (THEIRS, 1, True)
    assert ours == {"type": "Ready", "status": "True", "reason": "Fine", "message": ""}


async def test_condition_can_be_set_with_an_otherwise_empty_status_patch(server):
    """When `patch_object` is given an empty status patch and a Ready condition, it should add Ready to the patched
    object's existing conditions, even if the calling code is not reconciling any particular object.
    """

    async def report(context):
        await context.patch_object(POOLS, "p", {}, READY, namespace="shop", subresource="status")

    async with stepping(server, lambda manager, _: manager.singleton(report)):
        await asyncio.sleep(1)
    assert [one["type"] for one in status_of(server)["conditions"]] == ["Scaled", "Ready"]


@pytest.mark.parametrize("setup", [owning(POOLS), lambda *_: None], ids=["cached", "no cache"])
async def test_retry_keeps_new_conditions_and_the_observed_generation(server, setup):
    """When `Context.patch_object` sets a status condition and conflicts with another client's write, it should retry
    and keep that client's conditions. The new condition's observedGeneration should remain the generation from before
    the conflict.
    """
    change = {"spec": {"size": 2}, "status": {"conditions": [THEIRS, THEIRS | {"type": "New"}]}}
    before_writes(server, lambda: server.patch(POOLS, "p", change, namespace="shop"), name="p")
    async with stepping(server, setup) as step:
        result = await step(reading_and_reporting)
    conditions = result["status"]["conditions"]
    assert [one["type"] for one in conditions] == ["Scaled", "New", "Ready"]
    assert (result.metadata.generation, conditions[-1]["observedGeneration"]) == (2, 1)


async def test_observed_generation_argument_overrides_the_cache(server):
    """When `patch_object` sets a condition with `observed_generation=1`, the condition's observedGeneration should be
    1, although the cached object is at generation 2.
    """
    server.patch(POOLS, "p", {"spec": {"size": 2}}, namespace="shop")
    async with stepping(server, owning(POOLS)) as step:
        result = await step(reporting({}, READY, observed_generation=1))
    assert (result.metadata.generation, result["status"]["conditions"][-1]["observedGeneration"]) == (2, 1)


async def test_status_patch_with_replace_removes_omitted_map_keys(server):
    """When `patch_object(subresource="status", replace=True)` writes the map `status.zones`, stored keys that the new
    map omits should be removed. `{"status": None}` should clear the whole status.
    """
    async with stepping(server) as step:
        await step(reporting({"status": {"zones": {"b": 1}}}, replace=True))
        assert status_of(server) == {"conditions": [THEIRS], "zones": {"b": 1}}
        await step(reporting({"status": None}, replace=True))
    assert not status_of(server)


@pytest.mark.parametrize(
    ("replace", "steps"), [(False, {"dns": {"a": "done", "mx": "done"}, "tls": "done"}), (True, {"dns": {"a": "done"}})]
)
async def test_second_status_patch_of_a_reconcile_keeps_what_it_does_not_name(server, replace, steps):
    """When a reconcile patches its status twice, the second patch should keep the other members and conditions. It
    should merge the member that it names at any depth, unless it has `replace=True`.
    """
    stored = {"steps": {"dns": {"mx": "done"}, "tls": "done", "old": "done"}, "plan": "free"}
    server.patch(WEBSITES, "a", {"status": stored}, namespace="shop")

    async def fill(_, context):
        await context.patch_status({"steps": {"old": None}}, Condition("Resolved", True, "Found"))
        await context.patch_status({"steps": {"dns": {"a": "done"}}}, READY, replace=replace)

    await once(server, fill)
    status = status_of(server, WEBSITES)
    assert [one["type"] for one in status.pop("conditions")] == ["Resolved", "Ready"]
    assert status == {"steps": steps, "plan": "free"}


async def test_conditions_given_as_plain_dicts_replace_the_stored_list(server):
    """When a status patch has a list of conditions as plain dicts, that list should replace the stored one as it is."""
    conditions = [{"type": "Ready", "status": "False"}]
    async with stepping(server) as step:
        await step(reporting({"status": {"conditions": conditions}}))
    assert status_of(server) == {"conditions": conditions, "zones": {"a": 1}}


@pytest.mark.quick_cases(4)
@pytest.mark.parametrize(
    ("arguments", "options", "error", "message"),
    [
        (({}, READY), {}, ValueError, 'pass subresource="status"'),
        (({},), {"replace": True, "subresource": "scale"}, ValueError, 'pass subresource="status"'),
        (({"status": {}},), {"subresource": "status", "observed_generation": 1}, ValueError, "at least one Condition"),
        (({}, READY), {"subresource": "status", "observed_generation": "1"}, TypeError, "must be an int"),
        (({}, "shop"), {}, TypeError, "must be Conditions"),
        (({"size": 1}, READY), {"subresource": "status"}, ValueError, "must have the form"),
    ],
)
async def test_invalid_status_arguments_raise_before_any_request(server, arguments, options, error, message):
    """When `patch_object` gets invalid status arguments, such as a condition without `subresource="status"`, it should
    raise and send no request.
    """
    async with stepping(server) as step:
        with pytest.raises(error, match=message):
            await step(lambda context: context.patch_object(POOLS, "p", *arguments, **options))
    assert step.requests == ""


async def test_condition_on_a_missing_object_raises_404(server):
    """When `patch_object` sets a status condition on an object that does not exist, it should raise a 404 that names
    the object.
    """
    server.delete(POOLS, "p", namespace="shop")
    async with stepping(server) as step:
        with pytest.raises(ApiError, match="404.*shop/p not found"):
            await step(reporting({}, READY))


# ---------------------------------------------------------------------- defaults that an instance leaves unset


def status_class(library):
    if library == "pydantic":
        return make(
            "pydantic",
            "Status",
            phase=(str, ""),
            ready=(bool, False),
            url=(str | None, None),
            conditions=(list[dict], []),
        )
    fields = [("phase", str, ""), ("ready", bool, False), ("url", str | None, None), ("conditions", list[dict], [])]
    return msgspec.defstruct("Status", fields, omit_defaults=True)


async def write_status(server, cls, status, *, typed, through="patch_status", **options):
    async def act(_, context):
        for _ in range(2):
            if through == "patch_status":
                await context.patch_status(status, **options)
            else:
                await context.patch_object(WEBSITES, "a", {"status": status}, subresource="status", **options)

    library = "msgspec" if issubclass(cls, msgspec.Struct) else "pydantic"
    await (run(server, make(library, status=(cls | None, None)), act) if typed else once(server, act))


RUNNING = {"phase": "Running", "ready": True, "url": "https://a.test", "conditions": [THEIRS], "undeclared": 1}
libraries = pytest.mark.parametrize("library", ["pydantic", "msgspec"])
with_and_without_a_model = pytest.mark.parametrize("typed", [True, False])
both_methods = pytest.mark.parametrize("through", ["patch_status", "patch_object"])


@pytest.mark.quick_cases(2)
@libraries
@with_and_without_a_model
@both_methods
async def test_replacing_the_status_resets_fields_left_at_their_defaults(server, caplog, library, typed, through):
    """When a reconcile replaces the status with `Status(phase="Failed")`, a stored `ready: true` should be reset to its
    default if `Status` is a pydantic model, and removed if it is a msgspec Struct with `omit_defaults`.
    """
    server.patch(WEBSITES, "a", {"status": RUNNING}, namespace="shop")
    cls = status_class(library)
    await write_status(server, cls, cls(phase="Failed"), typed=typed, through=through, replace=True)
    default = {"ready": False} if library == "pydantic" else {}
    assert status_of(server, WEBSITES) == {"phase": "Failed", "conditions": [THEIRS], "undeclared": 1} | default
    assert warnings(caplog) == []


@pytest.mark.quick_cases(1)
@with_and_without_a_model
@both_methods
async def test_unset_pydantic_fields_keep_their_stored_values(server, typed, through):
    """When the status is patched with a pydantic model that leaves `ready` unset, a stored `ready: true` should remain."""
    server.patch(WEBSITES, "a", {"status": RUNNING}, namespace="shop")
    cls = status_class("pydantic")
    await write_status(server, cls, cls(phase="Failed"), typed=typed, through=through)
    assert status_of(server, WEBSITES) == RUNNING | {"phase": "Failed"}


@pytest.mark.quick_cases(1)
@with_and_without_a_model
@both_methods
async def test_unset_pydantic_field_that_keeps_its_value_is_logged_once(server, caplog, typed, through):
    """When unset fields keep other values than their defaults, it should warn once for each, except for conditions."""
    server.patch(WEBSITES, "a", {"status": RUNNING}, namespace="shop")
    cls = status_class("pydantic")
    await write_status(server, cls, cls(phase="Failed"), typed=typed, through=through)
    ready, url = warnings(caplog)
    assert "status.ready keeps its stored value, because this Status leaves it unset" in ready
    assert "replace=True" in ready
    assert "status.url keeps" in url
    assert "a.test" not in url


async def test_unset_field_in_a_map_of_instances_is_logged_once(server, caplog):
    """When instances of one class in a map leave a stored field unset, it should warn once for that class and field."""
    stored = {"name": "old", "ready": True}
    server.patch(WEBSITES, "a", {"status": {"zones": {"a": stored, "b": stored}}}, namespace="shop")
    zone = make("pydantic", "Zone", name=(str, ""), ready=(bool, False))
    cls = make("pydantic", "Status", zones=(dict[str, zone], {}))
    await write_status(server, cls, cls(zones={key: zone(name="new") for key in "ab"}), typed=True)
    (warning,) = warnings(caplog)
    assert "status.zones[*].ready keeps its stored value, because this Zone" in warning


@pytest.mark.parametrize(
    "status",
    [lambda read: read.model_copy(update={"phase": "Failed"}), lambda _: {"phase": "Failed"}],
    ids=["copy", "dict"],
)
async def test_no_warning_for_a_dict_or_a_copy(server, caplog, status):
    """When the status is patched with a dict, or with a copy of the status that was read, it should not warn."""
    server.patch(WEBSITES, "a", {"status": RUNNING}, namespace="shop")
    model = make("pydantic", status=(status_class("pydantic") | None, None))
    await run(server, model, lambda site, context: context.patch_status(status(site.status)))
    assert status_of(server, WEBSITES) == RUNNING | {"phase": "Failed"}
    assert warnings(caplog) == []


@pytest.mark.parametrize("in_place", [True, False])
async def test_no_warning_for_a_field_that_this_reconcile_has_written(server, caplog, in_place):
    """When the status that was read lacks a field that the reconcile has since patched, writing it should not warn."""
    server.patch(WEBSITES, "a", {"status": {"phase": "New"}}, namespace="shop")

    async def act(site, context):
        await context.patch_status({"ready": True})
        status = site.status if in_place else site.status.model_copy()
        status.phase = "Up"
        await context.patch_status(status)

    await run(server, make("pydantic", status=(status_class("pydantic") | None, None)), act)
    assert status_of(server, WEBSITES) == {"phase": "Up", "ready": True, "conditions": []}
    assert warnings(caplog) == []


async def test_no_warning_if_the_stored_value_is_another_form_of_the_default(server, caplog):
    """When an unset field is stored as `60s` and its default is one minute, it should not warn."""
    server.patch(WEBSITES, "a", {"status": {"period": "60s"}}, namespace="shop")
    cls = make("pydantic", "Status", phase=(str, ""), period=(Duration, Duration.parse("1m")))
    await write_status(server, cls, cls(phase="Failed"), typed=True)
    assert warnings(caplog) == []


async def test_no_warning_for_another_class_of_a_union(server, caplog):
    """When another class of a union replaces the stored one, it should not warn, because no field is kept."""
    server.patch(WEBSITES, "a", {"status": {"source": {"kind": "git", "ready": True}}}, namespace="shop")
    git = make("pydantic", "Git", kind=(Literal["git"], "git"), ready=(bool, False))
    image = make("pydantic", "Image", kind=(Literal["image"], "image"), ready=(bool, False))
    cls = make("pydantic", "Status", source=(git | image | None, None))
    await write_status(server, cls, cls(source=image()), typed=True)
    assert status_of(server, WEBSITES) == {"source": {"kind": "image", "ready": False}}
    assert warnings(caplog) == []


@with_and_without_a_model
@both_methods
async def test_omitted_default_that_differs_from_the_stored_value_is_refused(server, typed, through):
    """When a Struct omits a default although another value is stored, it should raise and name `replace=True`."""
    server.patch(WEBSITES, "a", {"status": RUNNING}, namespace="shop")
    cls = status_class("msgspec")
    with pytest.raises(ValueError, match=r"status\.ready.*replace=True"):
        await write_status(server, cls, cls(phase="Failed"), typed=typed, through=through)
    assert status_of(server, WEBSITES) == RUNNING


@libraries
async def test_no_warning_if_an_unset_status_field_already_has_its_default_value(server, caplog, library):
    """When `Context.patch_status` is given a typed object that leaves `ready` unset, it should log no warning if the
    value on the API server already equals that field's default.
    """
    server.patch(WEBSITES, "a", {"status": {"ready": False}}, namespace="shop")
    cls = status_class(library)
    await write_status(server, cls, cls(phase="Failed"), typed=True)
    assert warnings(caplog) == []


@pytest.mark.parametrize("replace", [True, False])
async def test_nested_unset_default_is_written_only_with_replace(server, replace):
    """When `status.dns.ready` is True on the API server and a nested pydantic model leaves it unset,
    `Context.patch_status` should reset the field to its default of False only with `replace=True`.
    """
    server.patch(WEBSITES, "a", {"status": {"dns": {"ready": True, "signed": True}}}, namespace="shop")
    dns = make("pydantic", "Dns", name=(str, ""), ready=(bool, False), signed=(bool, False))
    cls = make("pydantic", "Status", dns=(dns | None, None))
    await write_status(server, cls, cls(dns=dns(name="a")), typed=True, replace=replace)
    assert status_of(server, WEBSITES) == {"dns": {"name": "a", "ready": not replace, "signed": not replace}}


async def test_msgspec_unset_field_is_kept_even_with_replace(server, caplog):
    """When `Context.patch_status` gets a msgspec Struct in which a field is `msgspec.UNSET`, it should keep that
    field's stored value, even if told to overwrite instead of merge (`replace=True`).
    """
    server.patch(WEBSITES, "a", {"status": {"ready": True}}, namespace="shop")
    cls = msgspec.defstruct("Status", [("phase", str), ("ready", bool | msgspec.UnsetType, msgspec.UNSET)])
    await write_status(server, cls, cls("Failed"), typed=False, replace=True)
    assert status_of(server, WEBSITES) == {"phase": "Failed", "ready": True}


async def test_observed_generation_comes_from_the_patched_object(server):
    """When `patch_object` sets a condition, its observedGeneration should be the generation of the patched object, and
    not that of the object being reconciled.
    """
    server.patch(POOLS, "p", {"spec": {"size": 2}}, namespace="shop")
    async with stepping(server, owning(POOLS)) as step:
        assert (await step(reading_and_reporting))["status"]["conditions"][-1]["observedGeneration"] == 2


# ---------------------------------------------------------------------- a condition in place of the status

FLAT = {"type": "Ready", "status": True, "reason": "Fine", "message": ""}


@attrs.frozen
class Summary(Condition):
    url: str = "u"


@pytest.mark.parametrize("status", [attrs.make_class("Condition", [*FLAT])(**FLAT), FLAT], ids=["own class", "dict"])
async def test_status_that_only_looks_like_a_condition(server, status):
    """When a status has the fields of a condition but is no `Condition`, it should be written as it is."""
    async with stepping(server) as step:
        await step(lambda context: context.patch_status(status))
    assert status_of(server, WEBSITES) == FLAT


@pytest.mark.parametrize("status", [READY, Summary(**FLAT)], ids=["Condition", "subclass"])
async def test_condition_as_the_status_is_refused(server, status):
    """When a `Condition` is passed as the status, it should raise and show the right call."""
    async with stepping(server) as step:
        with pytest.raises(TypeError, match=r"status is a Condition.*patch_status\(\{\}, condition\)"):
            await step(lambda context: context.patch_status(status))
    assert step.requests == ""
