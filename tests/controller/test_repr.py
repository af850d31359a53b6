"""What a program sees if it prints a part of its operator."""

import pytest

from tests.controller.managing import Calls, managing
from tests.controller.operating import WEBSITES, once, website


@pytest.mark.long
async def test_parts_of_an_operator_have_a_readable_repr(server):
    """When a program prints its manager, controller, singleton or context, it should see a name and no module path."""

    async def show(_obj, context):
        return repr(context)

    async def one_pass(_context):
        pass

    server.create(WEBSITES, website())
    assert await once(server, show) == "Context('shop/a')"
    async with managing(server.api_client()) as manager:
        parts = manager, manager.controller(manager.factory.informer(WEBSITES), Calls()), manager.singleton(one_pass)
        assert repr(parts) == "(Manager('test'), Controller('websites'), Singleton('one_pass'))"
