"""Which field the warning about a hot loop names."""

import asyncio
from itertools import count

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
