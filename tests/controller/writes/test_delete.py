"""The name and the `resource_version` precondition of `Context.delete`."""

import pytest

from informer import ApiError
from informer.testing import faults, match
from tests.controller.operating import CACHES, CONFIG_MAPS, WEBSITES, config_map, once, website, writes
from tests.controller.writes.stepping import before_writes, touch


@pytest.fixture(autouse=True)
def site(server):
    server.create(WEBSITES, website())


async def expire(site, context):
    await context.delete(WEBSITES, site.name, resource_version=site.resource_version)


async def test_changed_object(server):
    """When the object has changed since the given version, it should raise 409, and succeed with the new version."""
    before_writes(server, lambda: touch(server, WEBSITES, "a"))
    with pytest.raises(ApiError, match="409"):
        await once(server, expire)
    assert server.objects(WEBSITES)
    await once(server, expire)
    assert not server.objects(WEBSITES)


@pytest.mark.parametrize(
    "why",
    [
        "the ResourceVersion in the precondition (1) does not match the ResourceVersion in record (2)",
        "Precondition failed: ResourceVersion in precondition: 1, ResourceVersion in object meta: 2",
    ],
)
async def test_uid_in_the_kind(server, why):
    """When the message about a changed version happens to contain "UID", it should still raise 409."""
    message = f'Operation cannot be fulfilled on UIDRange "a": {why}'
    server.faults.add(match("delete"), faults.status_answer(409, "Conflict", message))
    with pytest.raises(ApiError, match="409"):
        await once(server, expire)


@pytest.mark.parametrize("version", [None, 0, 7])
async def test_version_of_another_type(server, version):
    """When the version is not a string, it should raise instead of deleting without a precondition."""
    with pytest.raises(TypeError, match="resource_version must be a string"):
        await once(server, lambda _, context: context.delete(WEBSITES, "a", resource_version=version))
    assert writes(server) == []


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize("setup", CACHES.values(), ids=CACHES)
@pytest.mark.parametrize("name", ["", ".", ".."])
async def test_name_of_no_object(server, setup, name):
    """When the name cannot be that of an object, it should raise, whether or not an informer has the kind."""
    with pytest.raises(ValueError, match="is not a valid object name"):
        await once(server, lambda _, context: context.delete(CONFIG_MAPS, name), setup)


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("setup", CACHES.values(), ids=CACHES)
@pytest.mark.parametrize("name", ["missing", "system:missing", "a.b"])
async def test_name_of_a_missing_object(server, setup, name):
    """When no object has a name, it should succeed and delete nothing."""
    other = server.create(CONFIG_MAPS, config_map(namespace="shop"))
    await once(server, lambda _, context: context.delete(CONFIG_MAPS, name), setup)
    assert server.objects(CONFIG_MAPS) == [other]
