"""A `Condition` inside a body would replace the other conditions, so it is refused."""

import pytest

from informer.controller import Condition
from informer.testing import FakeApiServer
from tests.controller.operating import WEBSITES, website, writes
from tests.controller.writes.stepping import stepping
from tests.crds import GADGETS
from tests.models.reading import make

READY = Condition("Ready", True, "Published")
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
    "string status": lambda context: context.patch_status({"conditions": [Condition("Ready", "True", "Published")]}),
    "apply": lambda context: context.apply(GADGETS, GADGET),
    "create": lambda context: context.create(GADGETS, GADGET),
    "edit": lambda context: context.edit(WEBSITES, "a", lambda site: site | {"spec": STATUS}),
    "json several": adding(("/status", STATUS), ("/status/conditions", [READY])),
}


@pytest.fixture
async def step():
    async with FakeApiServer([WEBSITES, GADGETS]) as server:
        server.create(WEBSITES, website())
        server.patch(WEBSITES, "a", {"status": {"conditions": []}}, namespace="shop")
        async with stepping(server) as step:
            yield step


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
async def test_nested_condition_is_refused(step, write):
    """When a body has a `Condition` in its list of conditions, it should raise, show the right call, and write nothing."""
    with pytest.raises(TypeError, match=r"is a Condition.*patch_status\(\{\}, condition\)"):
        await step(write)
    assert writes(step.server) == []


@pytest.mark.parametrize("status", [0, 1, "", "true", "Ready", []])
def test_status_that_kubernetes_does_not_know_is_refused(status):
    """When the status of a `Condition` would not be stored as True, False or Unknown, it should raise."""
    with pytest.raises(TypeError, match="must be True, False, or None"):
        Condition("Ready", status, "Published")


@pytest.mark.parametrize("status", ["True", "False", "Unknown"])
async def test_status_may_be_a_string(step, status):
    """When the status of a `Condition` is one of the three strings, it should be stored as it is."""
    await step(lambda context: context.patch_status({}, Condition("Ready", status, "Published")))
    assert step.server.objects(WEBSITES)[0]["status"]["conditions"][0]["status"] == status
