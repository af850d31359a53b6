"""On a real API server, a write does not undo another client's change."""

from __future__ import annotations

import pytest

from tests.controller.writes.concurrent_edits import ConcurrentEdits
from tests.models.reading import each_library
from tests.real.clusters import Cluster

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@each_library
async def test_generated_reconciles_keep_the_other_clients_edits(core: Cluster, library):
    """When a reconcile's writes are randomly interleaved with another client's edits of the same object, each field
    should keep the value from whoever changed it last.
    """
    widgets = await core.widgets()
    for seed in range(2):
        edits = ConcurrentEdits(core.client, widgets, await core.namespace(), library, seed)
        await edits.play(30)
        assert edits.successes
