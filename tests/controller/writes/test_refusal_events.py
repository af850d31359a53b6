"""What the Event `ReconcileFailed` says about a write that the library has refused."""

import asyncio

import pytest

from tests.controller.operating import CONFIG_MAPS, EVENTS, WEBSITES, config_map, once, operating, reference, website
from tests.controller.writes.test_someone_elses_objects import for_sibling


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


async def cause_in_event(server, act):
    """Return how the Event of the Website `a` describes the exception of a reconcile that keeps failing."""

    async def reconcile(obj, context):
        if obj.name == "a":
            await act(context)

    async with operating(server, reconcile):
        await asyncio.sleep(80)
    [event] = server.objects(EVENTS)
    assert event["reason"] == "ReconcileFailed"
    return event["message"].partition("last failed with ")[2].removesuffix("; see its log")


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("namespace", "subject"), [("shop", "configmaps.v1 c"), ("bank", "one of the configmaps.v1")])
async def test_refused_delete(server, namespace, subject):
    """When a delete is refused, it should give the reason, and the name only within the Event's namespace."""
    server.create(CONFIG_MAPS, config_map(namespace=namespace))
    cause = await cause_in_event(server, lambda context: context.delete(CONFIG_MAPS, "c", namespace=namespace))
    assert cause == f"ValueError ({subject} belongs to someone else)"


async def test_refused_get_or_create(server):
    """When `get_or_create` finds another parent's child, it should give the reason without naming that parent."""
    other = reference(server.create(WEBSITES, website("other")), controller=True)
    server.create(CONFIG_MAPS, config_map(namespace="shop", ownerReferences=[other]))
    cause = await cause_in_event(server, lambda context: context.get_or_create(CONFIG_MAPS, config_map()))
    assert cause == "ValueError (configmaps.v1 c belongs to another controller)"


async def test_wrapped_refusal_is_not_quoted(server):
    """When the program raises its own ValueError from a refusal, it should name only the type."""
    server.create(CONFIG_MAPS, config_map(namespace="shop"))

    async def wrap(context):
        try:
            await context.delete(CONFIG_MAPS, "c")
        except ValueError as error:
            raise ValueError(*error.args) from error

    assert await cause_in_event(server, wrap) == "ValueError"


async def test_refusal_is_a_plain_value_error(server):
    """When a write is refused, it should raise exactly ValueError, whose name logs and alerts match."""
    server.create(CONFIG_MAPS, config_map(namespace="shop"))
    with pytest.raises(ValueError, match="someone else") as caught:
        await once(server, lambda _, context: context.delete(CONFIG_MAPS, "c"))
    assert caught.type is ValueError


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("maker", "options", "phrase"),
    [
        (None, {}, "belongs to someone else"),
        (None, {"shared": True}, "has a field that someone else has set"),
        ({}, {"owned": False}, "was applied for another object"),
        ({}, {"shared": True}, "has a field that someone else has set"),
        ({"shared": True}, {}, "is shared by other objects"),
    ],
    ids=str,
)
async def test_refused_apply(server, maker, options, phrase):
    """When an apply meets what a user or another parent has made, it should give the reason without naming them."""
    theirs = config_map(namespace="shop") | {"data": {"a": "theirs"}}
    if maker is None:
        server.create(CONFIG_MAPS, theirs)
    else:
        await for_sibling(server, lambda context: context.apply(CONFIG_MAPS, theirs, **maker))
    cause = await cause_in_event(server, lambda context: context.apply(CONFIG_MAPS, config_map(), **options))
    assert cause == f"ValueError (configmaps.v1 c {phrase})"
