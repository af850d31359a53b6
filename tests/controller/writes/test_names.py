"""A name often comes from a user's object, so it must select nothing but the object of that name."""

import pytest

from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, once, website, writes

CALLS = {
    "apply": lambda context, name: context.apply(CONFIG_MAPS, config_map(name)),
    "create": lambda context, name: context.create(CONFIG_MAPS, config_map(name)),
    "get_or_create": lambda context, name: context.get_or_create(CONFIG_MAPS, config_map(name)),
    "patch_object": lambda context, name: context.patch_object(CONFIG_MAPS, name, {"data": {}}),
    "json_patch": lambda context, name: context.json_patch(CONFIG_MAPS, name, [{"op": "remove", "path": "/data"}]),
    "delete": lambda context, name: context.delete(CONFIG_MAPS, name, foreign=True),
}


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize(
    ("name", "error", "message"),
    [("other/c", ValueError, "pass the namespace as namespace="), (["c"], TypeError, "name must be a string")],
    ids=["key", "list"],
)
async def test_write_rejects_what_is_not_a_name(server, call, name, error, message):
    """When a name is a key or not a string, a write should raise and send nothing."""
    server.create(WEBSITES, website())
    with pytest.raises(error, match=message):
        await once(server, lambda _, context: CALLS[call](context, name))
    assert writes(server) == []
