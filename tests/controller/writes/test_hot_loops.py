"""Which field the warning about a hot loop names."""

from __future__ import annotations

import asyncio
from itertools import count

from tests.controller.operating import WEBSITES, operating, website
from tests.controller.writes.stepping import warnings


async def test_hot_loop_warning_names_the_nested_field(server, caplog):
    """When a nested field changes in every reconcile, the warning should name that field and none of its parents."""
    server.create(WEBSITES, website())
    steps = count()

    async def reconcile(_, context):
        await context.patch_status({"sync": {"step": next(steps)}})

    async with operating(server, reconcile):
        await asyncio.sleep(1.5)
    (text,) = warnings(caplog)
    assert "a new value to 'status.sync.step' of" in text
