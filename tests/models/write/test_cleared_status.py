"""A status field that is cleared in a way that drops it from the instance's JSON does not silently stay stored."""

import copy
import dataclasses
import sys
from collections import Counter
from typing import Any, NamedTuple, TypedDict

import msgspec
import pytest

from informer._models.introspection.classes import camel
from tests.controller.operating import WEBSITES
from tests.models.reading import REQUIRED, make
from tests.models.writing import reconciled_status

pydantic = pytest.importorskip("pydantic")

FAILED = {"phase": "Failed", "lastError": "timeout"}
STAYS = r"would keep the stored status\.lastError.* pass replace=True.* patch a dict"


def is_empty(value):
    return not value


class Camel(pydantic.BaseModel, alias_generator=camel, validate_by_name=True):
    pass


class WithExcludeIf(Camel):
    phase: str = ""
    last_error: str | None = pydantic.Field(None, exclude_if=lambda value: value is None)


class WithSerializer(Camel):
    phase: str = ""
    last_error: str | None = None

    @pydantic.model_serializer(mode="wrap")
    def _without_none(self, write):
        return {key: value for key, value in write(self).items() if value is not None}


@pydantic.dataclasses.dataclass
class PydanticDataclass:
    phase: str = ""
    last_error: str = pydantic.Field("", validation_alias="lastError", exclude_if=is_empty)


class WithMissing(Camel):
    phase: str = ""
    last_error: str | pydantic.MISSING = pydantic.MISSING


class Kind(NamedTuple):
    """A status class, and the value that drops its `last_error`."""

    cls: Any
    nothing: Any


SERIALIZED = {
    "exclude_if": Kind(WithExcludeIf, None),
    "serializer": Kind(WithSerializer, None),
    "pydantic dataclass": Kind(PydanticDataclass, ""),
}
SENTINELS = {
    "MISSING": Kind(WithMissing, pydantic.MISSING),
    **{
        f"UNSET in {library}": Kind(
            make(library, "Status", phase=(str, ""), last_error=(str | msgspec.UnsetType, msgspec.UNSET)), msgspec.UNSET
        )
        for library in ("msgspec", "attrs", "dataclass")
    },
}
KINDS = SERIALIZED | SENTINELS
each_kind = pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)


def site_with(status):
    return make("attrs", "Site", status=(status, REQUIRED))


async def status_after(server, cls, stored, act):
    return (await reconciled_status(server, site_with(cls), stored, act))["status"]


async def clear_error(kind, status, context):
    """Clear the error, check that the patch is refused, and follow the advice to pass `replace=True`."""
    status.phase = "Ready"
    status.last_error = kind.nothing
    with pytest.raises(ValueError, match=STAYS):
        await context.patch_status(status)
    await context.patch_status(status, replace=True)


@pytest.mark.quick_cases(1)
@each_kind
async def test_cleared_field_is_refused_or_removed(server, kind):
    """When a reconcile clears a field in its status, it should raise, and `replace=True` should remove only that field."""
    act = lambda site, context: clear_error(kind, site.status, context)
    assert await status_after(server, kind.cls, FAILED | {"other": 1}, act) == {"phase": "Ready", "other": 1}


@pytest.mark.quick_cases(2)
@each_kind
async def test_dict_keeps_a_cleared_field(server, kind):
    """When a reconcile follows the advice to patch a dict, the field should stay."""

    async def act(site, context):
        site.status.last_error = kind.nothing
        await context.patch_status({"phase": "Ready"})

    assert await status_after(server, kind.cls, FAILED, act) == FAILED | {"phase": "Ready"}


@pytest.mark.quick_cases(1)
@each_kind
async def test_field_that_is_written_and_then_cleared(server, kind):
    """When a reconcile writes a field that it did not receive and then clears it, it should count as cleared."""

    async def act(site, context):
        site.status.last_error = "timeout"
        await context.patch_status(site.status)
        await context.patch_status(kind.cls(phase="Retrying"))
        await clear_error(kind, site.status, context)

    assert await status_after(server, kind.cls, {"phase": "New"}, act) == {"phase": "Ready"}


@pytest.mark.quick_cases(2)
@each_kind
async def test_field_that_only_a_dict_has_written(server, kind):
    """When a dict has written a field that the received status never had, that status should leave the field alone."""

    async def act(site, context):
        await context.patch_status({"lastError": "timeout"})
        site.status.phase = "Failed"
        await context.patch_status(site.status)

    assert await status_after(server, kind.cls, {"phase": "New"}, act) == FAILED


@pytest.mark.quick_cases(1)
@each_kind
async def test_status_from_get(server, kind):
    """When a reconcile clears a field in an instance that `get` has returned, it should count as cleared."""

    async def act(site, context):
        await clear_error(kind, (await context.get(WEBSITES, "a", model=type(site))).status, context)

    assert await status_after(server, kind.cls, FAILED, act) == {"phase": "Ready"}


@pytest.mark.quick_cases(1)
@each_kind
async def test_field_that_is_cleared_after_a_write_by_another_client(server, kind):
    """When a reconcile has reported a write of unknown fields, its status should still count as received."""

    async def act(site, context):
        context.wrote(WEBSITES, server.patch(WEBSITES, "a", {"metadata": {"labels": {"a": "b"}}}, namespace="shop"))
        await clear_error(kind, site.status, context)

    assert await status_after(server, kind.cls, FAILED, act) == {"phase": "Ready"}


@pytest.mark.quick_cases(1)
@each_kind
async def test_status_of_a_typed_dict(server, kind):
    """When the model is a TypedDict, its `status` should count as received."""
    model = TypedDict("model", {"status": kind.cls})  # noqa: UP013
    act = lambda site, context: clear_error(kind, site["status"], context)
    assert (await reconciled_status(server, model, FAILED, act))["status"] == {"phase": "Ready"}


async def test_stored_key_in_another_style(server):
    """When the object spells a cleared field in its own way, `replace=True` should remove that key."""

    async def act(site, context):
        site.status.last_error = msgspec.UNSET
        await context.patch_status(site.status, replace=True)

    stored = {"phase": "Failed", "last_error": "timeout"}
    assert await status_after(server, KINDS["UNSET in attrs"].cls, stored, act) == {"phase": "Failed"}


@pytest.mark.quick_cases(1)
@each_kind
async def test_field_that_is_cleared_in_a_nested_part(server, kind):
    """When a reconcile clears a field inside a map of its status, it should raise, and `replace=True` should remove it."""

    async def act(site, context):
        site.status.nodes["b"].last_error = kind.nothing
        with pytest.raises(ValueError, match=r"the stored status\.nodes\.b\.lastError"):
            await context.patch_status(site.status)
        await context.patch_status(site.status, replace=True)

    cls = make("attrs", nodes=(dict[str, kind.cls], REQUIRED))
    stored = await status_after(server, cls, {"nodes": {"a": FAILED, "b": FAILED}}, act)
    assert stored == {"nodes": {"a": FAILED, "b": {"phase": "Failed"}}}


@pytest.mark.quick_cases(1)
@each_kind
@pytest.mark.parametrize("source", ["new", "assigned", "copy"])
async def test_other_instances_leave_the_field_alone(server, caplog, kind, source):
    """When a new instance or a copy has no value for a field, it should keep that field, and neither raise nor warn."""

    async def act(site, context):
        status = copy.copy(site.status) if source == "copy" else kind.cls()
        status.phase = "Ready"
        status.last_error = kind.nothing  # as a function does that takes None for "no change"
        if source == "assigned":
            site.status = status
        await context.patch_status(status)

    assert await status_after(server, kind.cls, FAILED, act) == FAILED | {"phase": "Ready"}
    assert not [record for record in caplog.records if record.levelname == "WARNING"]


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize("name", KINDS)
async def test_replace_with_a_new_instance(server, name):
    """When a new instance replaces the status, it should remove what a serializer drops, but not what a sentinel does."""
    act = lambda _, context: context.patch_status(KINDS[name].cls(phase="Failed"), replace=True)
    expected = FAILED if name in SENTINELS else {"phase": "Failed"}
    assert await status_after(server, KINDS[name].cls, FAILED, act) == expected


async def test_replace_with_a_class_that_no_model_reads(server):
    """When an instance of another class replaces the status, it should remove what its `exclude_if` drops."""
    act = lambda _, context: context.patch_status(WithExcludeIf(phase="Ready"), replace=True)
    assert await status_after(server, dict[str, Any], FAILED, act) == {"phase": "Ready"}


class Sparse(pydantic.BaseModel):
    phase: str = ""
    count: int | None = pydantic.Field(0, exclude_if=is_empty)
    zones: tuple[str, ...] = pydantic.Field((), exclude_if=is_empty)
    conditions: list[dict[str, str]] = pydantic.Field([], exclude_if=is_empty)
    token: str | None = pydantic.Field(None, exclude=True)
    foreign: str | None = pydantic.Field(None, exclude_if=lambda _: True)


@pytest.mark.parametrize("replace", [False, True])
async def test_fields_that_stay(server, replace):
    """When a status has a stored 0, no conditions, and fields that it never writes, it should leave them as they are."""
    stored = {"count": 0, "zones": [], "conditions": [{"type": "Ready"}], "token": "t", "foreign": "f"}

    async def act(site, context):
        site.status.phase = "Ready"
        site.status.count = 0
        site.status.conditions = []
        site.status.token = site.status.foreign = None
        await context.patch_status(site.status, replace=replace)

    assert await status_after(server, Sparse, stored, act) == stored | {"phase": "Ready"}


@pytest.mark.parametrize(("stored", "value"), [(3, 0), (0, None)])
async def test_number_that_is_changed_to_a_dropped_value(server, stored, value):
    """When a number changes to another value that `exclude_if` drops, it should count as cleared."""

    async def act(site, context):
        site.status.count = value
        with pytest.raises(ValueError, match=r"the stored status\.count"):
            await context.patch_status(site.status)
        await context.patch_status(site.status, replace=True)

    assert await status_after(server, Sparse, {"phase": "Ready", "count": stored}, act) == {"phase": "Ready"}


async def test_property_named_status_may_raise(server):
    """When a model has a property `status` that raises, it should still be reconciled."""

    @dataclasses.dataclass
    class Site:
        state: WithExcludeIf = dataclasses.field(metadata={"json": "status"})

        @property
        def status(self):
            raise KeyError("status")

    act = lambda site, context: clear_error(KINDS["exclude_if"], site.state, context)
    assert (await reconciled_status(server, Site, FAILED, act))["status"] == {"phase": "Ready"}


async def test_work_is_linear_in_the_size_of_the_status(server):
    """When each of 1,000 nodes in a status lacks a stored field, it should cost ten times the calls for 100 nodes."""
    node = KINDS["UNSET in msgspec"].cls
    cls = make("attrs", nodes=(dict[str, node], REQUIRED))
    calls = Counter()

    async def act(site, context):
        for size in (100, 1000):
            await context.patch_status({"nodes": {f"n{n}": FAILED for n in range(size)}})
            site.status.nodes = {f"n{n}": node(phase="Ready") for n in range(size)}
            sys.setprofile(lambda *_, size=size: calls.update([size]))
            try:
                await context.patch_status(site.status)
            finally:
                sys.setprofile(None)

    stored = await status_after(server, cls, {"nodes": {}}, act)
    assert stored["nodes"]["n999"] == FAILED | {"phase": "Ready"}
    assert calls[1000] < 12 * calls[100]
