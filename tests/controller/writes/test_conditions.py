"""How conditions are merged into a stored status."""

import pytest

from informer.controller import Condition
from tests.controller.operating import (
    WEBSITES,
    website,
)
from tests.controller.writes.stepping import stepping


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


LONG_AGO = "2001-01-01T00:00:00Z"


async def test_last_transition_time_changes_only_with_the_status(server):
    """When a condition is set again, lastTransitionTime should change only if the status does."""
    stored = [{"type": name, "status": "True", "lastTransitionTime": LONG_AGO} for name in "AB"]
    server.patch(WEBSITES, "a", {"status": {"conditions": stored}}, namespace="shop")
    async with stepping(server) as step:
        await step(lambda context: context.patch_status({}, Condition("A", True, "R"), Condition("B", False, "R")))
    conditions = server.objects(WEBSITES)[0]["status"]["conditions"]
    assert [one["lastTransitionTime"] == LONG_AGO for one in conditions] == [True, False]


async def test_duplicate_condition_that_ends_unchanged_keeps_its_transition_time(server):
    """When `Context.patch_status` is given two conditions of the same type, first False and then True, only the last
    should count. A condition that was already True should therefore keep its lastTransitionTime.
    """
    stored = [{"type": "A", "status": "True", "lastTransitionTime": LONG_AGO}]
    server.patch(WEBSITES, "a", {"status": {"conditions": stored}}, namespace="shop")
    async with stepping(server) as step:
        await step(lambda context: context.patch_status({}, Condition("A", False, "R"), Condition("A", True, "R")))
    [condition] = server.objects(WEBSITES)[0]["status"]["conditions"]
    assert (condition["status"], condition["lastTransitionTime"]) == ("True", LONG_AGO)


@pytest.mark.parametrize("message", [ValueError("no domain"), 5, b"no domain", ["no domain"]], ids=repr)
def test_message_must_be_a_string(message):
    """When a message is not a string, such as a caught exception, it should raise an error that names the argument."""
    with pytest.raises(TypeError, match=f"message of a Condition must be a string, not .*{type(message).__name__}"):
        Condition("Ready", False, "Failed", message)
