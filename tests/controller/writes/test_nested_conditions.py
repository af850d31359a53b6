"""A `Condition` inside a body is sent as it is, and causes one warning for each resource."""

import pytest

from informer.controller import Condition
from informer.testing import FakeApiServer
from tests.controller.operating import WEBSITES, website
from tests.controller.writes.stepping import stepping, warnings
from tests.crds import GADGETS
from tests.models.reading import make

READY = Condition("Ready", True, "Published")
UNCONVERTED = {"type": "Ready", "status": True, "reason": "Published", "message": ""}
STATUS = {"conditions": [READY]}
GADGET = {"metadata": {"name": "g"}, "spec": STATUS}


def adding(*changes):
    operations = [{"op": "add", "path": path, "value": value} for path, value in changes]
    return lambda context: context.json_patch(WEBSITES, "a", operations, subresource="status")


WRITES = {
    "patch_status": lambda context: context.patch_status(STATUS),
    "instance": lambda context: context.patch_status(make("attrs", conditions=(list, ()))(**STATUS)),
    "patch_object": lambda context: context.patch_object(WEBSITES, "a", {"status": STATUS}, subresource="status"),
    "json status": adding(("/status", STATUS)),
    "json list": adding(("/status/conditions", [READY])),
    "json item": adding(("/status/conditions", []), ("/status/conditions/-", READY)),
    "json several": adding(("/status", STATUS), ("/status/conditions", [READY])),
}


@pytest.fixture
async def step():
    async with FakeApiServer([WEBSITES, GADGETS]) as server:
        server.create(WEBSITES, website())
        server.patch(WEBSITES, "a", {"status": {"conditions": []}}, namespace="shop")
        async with stepping(server) as step:
            yield step


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
async def test_nested_condition_causes_one_warning(step, caplog, write):
    """When a body has a `Condition` in its list of conditions, it should write that as it is, and warn once."""
    await step(write)
    await step(write)
    assert step.server.objects(WEBSITES)[0]["status"] == {"conditions": [UNCONVERTED]}
    (line,) = warnings(caplog)
    assert "is a nested Condition" in line


async def test_each_resource_has_its_own_warning(step, caplog):
    """When different calls nest a `Condition` for two resources, it should warn twice, and name each path."""
    for write in [*WRITES.values(), lambda context: context.apply(GADGETS, GADGET)]:
        await step(write)
    first, second = warnings(caplog)
    assert f"{WEBSITES}, status.conditions[0] is a nested Condition" in first
    assert f"{GADGETS}, spec.conditions[0] is a nested Condition" in second


@pytest.mark.parametrize(("status", "count"), [(False, 1), (None, 1), ("True", 0)])
async def test_only_a_string_status_is_silent(step, caplog, status, count):
    """When a nested `Condition` has a status that is a string already, it should not warn."""
    await step(lambda context: context.patch_status({"conditions": [Condition("Ready", status, "Published")]}))
    assert len(warnings(caplog)) == count


async def test_other_uses_get_no_such_warning(step, caplog):
    """When a `Condition` is an argument, an ordinary field, the status or part of an edit, it should add no warning."""
    await step(lambda context: context.patch_status({"lastCheck": READY}, READY))
    with pytest.raises(TypeError, match="an edit cannot write a Condition"):
        await step(lambda context: context.edit(WEBSITES, "a", lambda site: site | {"spec": STATUS}))
    await step(lambda context: context.patch_status(READY))
    (line,) = warnings(caplog)
    assert "a Condition is given as the status" in line
