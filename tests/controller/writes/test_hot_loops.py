"""When the warning about a hot loop is logged, and which field it names."""

import asyncio
from itertools import count

import pytest

from informer.controller import RetryError
from tests.controller.operating import WEBSITES, operating, website
from tests.controller.writes.stepping import warnings


async def test_hot_loop_warning_names_the_nested_field(server, caplog):
    """When every reconcile triggers the next by changing `status.sync.step`, the warning about the loop should give
    that full path, and not just `status` or `status.sync`.
    """
    server.create(WEBSITES, website())
    steps = count()

    async def reconcile(_, context):
        await context.patch_status({"sync": {"step": next(steps)}})

    async with operating(server, reconcile):
        await asyncio.sleep(1.5)
    (text,) = warnings(caplog)
    assert "a new value to 'status.sync.step' of" in text


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("changed", [None, lambda site: site["spec"]], ids=["any change", "changed="])
async def test_changed_stops_two_failing_controllers(server, caplog, changed):
    """When two failing controllers of one kind each write their error into the status, they should trigger each other
    without a warning about a loop, unless both have `changed=`.
    """
    server.create(WEBSITES, website())
    numbers = count()

    async def reconcile(_, context):
        await asyncio.sleep(0.1)
        error = RetryError(f"attempt {next(numbers)} has failed")
        await context.patch_status({"error": str(error)})
        raise error

    def add_second(manager, controller):
        manager.controller(controller.informer, reconcile, name="second", changed=changed)

    async with operating(server, reconcile, add_second, changed=changed):
        await asyncio.sleep(10)
    assert next(numbers) < 30 if changed else next(numbers) > 60
    assert not [text for text in warnings(caplog) if "changed=" in text]
