"""How requests are sent and counted, and which cache is asked for an object."""

import pytest
from prometheus_client import CollectorRegistry

from informer import InformerOptions, Resource
from tests.controller.operating import (
    CONFIG_MAPS,
    EVENTS,
    WEBSITES,
    config_map,
    website,
)
from tests.controller.writes.stepping import stepping


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


def applying(body=None, **options):
    return lambda context: context.apply(CONFIG_MAPS, body or config_map(), **options)


async def test_each_kind_of_write_is_counted_under_its_own_verb_label(server):
    """When a reconcile calls `Context.patch`, `Context.patch_status` and `Context.apply`, the metric
    `informer_writes_total` should count each under its own `verb` label.
    """
    registry = CollectorRegistry()

    async def act(context):
        context.event("Said", "hello")
        await context.patch({"spec": {"size": 1}})
        await context.patch_status({"a": 1})
        server.create(CONFIG_MAPS, config_map(namespace="shop"))
        await applying(adopt=True)(context)

    async with stepping(server, manager={"options": InformerOptions(registry=registry)}) as step:
        await step(act)
    samples = [one for family in registry.collect() for one in family.samples if one.name == "informer_writes_total"]
    assert {one.labels["verb"] for one in samples} == {"patch", "patch_status", "apply"}
    assert [one["type"] for one in server.objects(EVENTS)] == ["Normal"]
    assert {one.namespace for one in server.requests if "fieldSelector" in one.query and one.verb == "list"} == {"shop"}


UNCHANGED = {"data": {"a": "b"}}


@pytest.fixture
def child(server):
    return server.create(CONFIG_MAPS, config_map(namespace="shop"))


def patching(patch):
    return lambda context: context.patch_object(CONFIG_MAPS, "c", patch)


@pytest.mark.usefixtures("child")
async def test_noop_patch_is_skipped_when_informers_watch_different_namespaces(server):
    """When two ConfigMap informers watch different namespaces, `patch_object` should consult the one for the target's
    namespace, and skip a patch that would change nothing.
    """

    def setup(manager, _):
        for namespace in (["other", "third"], "shop"):
            manager.factory.informer(CONFIG_MAPS, namespace=namespace)

    async with stepping(server, setup) as step:
        assert await step.sends(patching(UNCHANGED)) == ""


async def test_cache_of_another_api_group_does_not_skip_a_patch(server):
    """When two API groups both have a Website named "a", a patch of one should not be skipped as a no-op just because
    the other, cached Website already has the patched value.
    """
    others = Resource("other.test", "v1", "websites", kind="Website")
    server.add_resource(others)
    server.create(others, website(domain="other"))
    async with stepping(server) as step:
        await step(lambda context: context.patch_object(others, "a", {"spec": {"domain": "a.test"}}))
    assert server.objects(others)[0]["spec"] == {"domain": "a.test"}
