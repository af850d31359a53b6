"""The outcome of a reconcile that exceeds its timeout."""

import asyncio
import gc

import pytest

from informer import KubeObject, Resource
from informer.controller import Context, Manager
from informer.resources import CONFIG_MAPS, SECRETS
from informer.testing import FakeApiServer, run


@pytest.mark.parametrize("resource", [SECRETS, CONFIG_MAPS], ids=str)
def test_error_after_a_timeout_is_redacted_only_for_secrets(
    resource: Resource, caplog: pytest.LogCaptureFixture
) -> None:
    """When a reconcile is cancelled by its timeout and raises an exception in its `finally` block, the controller
    should log that exception's message, unless the reconciled object is a Secret.
    """
    content = "hunter2"

    async def reconcile(_obj: KubeObject, _context: Context) -> None:
        try:
            await asyncio.sleep(60)
        finally:
            raise ValueError(content)

    async def main() -> None:
        async with FakeApiServer([resource]) as server, server.api_client() as api:
            server.create(resource, {"metadata": {"name": "a"}})
            manager = Manager("test", leader_election=False, api=api, port=None, handle_signals=False)
            await manager.start()
            manager.controller(manager.factory.informer(resource), reconcile, timeout=1)
            await asyncio.sleep(2)
            await manager.stop()

    run(main())
    gc.collect()
    assert "RunTimeoutError" in caplog.text
    assert "never retrieved" not in caplog.text
    assert (content in caplog.text) == (resource is CONFIG_MAPS)
