"""When the fake server gives a new object a status. tests/real/test_fake_new_objects_real.py checks the values."""

from __future__ import annotations

import pytest

from informer.resources import CONFIG_MAPS, JOBS, PODS
from informer.testing import FakeApiServer

NEW = {"metadata": {"name": "a"}}
PENDING = {"phase": "Pending", "qosClass": "BestEffort"}


@pytest.mark.parametrize(("options", "status"), [({}, None), ({"initial_status": True}, PENDING)])
async def test_async_server_adds_no_status_by_default(options, status):
    """When `FakeApiServer` is started with `async with`, a new pod should get a Pending status only with
    `initial_status=True`.
    """
    async with FakeApiServer([PODS], **options) as server:
        assert server.create(PODS, NEW).get("status") == status


@pytest.mark.parametrize(("options", "status"), [({}, PENDING), ({"initial_status": False}, None)])
def test_threaded_server_adds_a_status_by_default(options, status):
    """When `FakeApiServer` is started with a plain `with`, a new pod should get a Pending status unless
    `initial_status=False` is given.
    """
    with FakeApiServer([PODS], **options) as server:
        assert server.create(PODS, NEW).get("status") == status


@pytest.mark.parametrize(
    ("resource", "content", "status"),
    [
        (JOBS, {}, {}),
        (CONFIG_MAPS, {}, None),
        (PODS, {"status": {"phase": "Running"}}, {"phase": "Running"}),
        (PODS, {"spec": "text"}, {"phase": "Pending"}),
        (PODS, {"spec": {"containers": [{"resources": {"limits": {"cpu": "much"}}}]}}, {"phase": "Pending"}),
    ],
)
def test_direct_create_keeps_its_status_and_accepts_a_malformed_spec(resource, content, status):
    """When the fake API server gives new objects a default status (`initial_status=True`), `server.create` should keep
    a status that the caller supplies. A pod's default status is computed from its spec, but a malformed spec should
    still result in the phase Pending.
    """
    assert FakeApiServer([resource], initial_status=True).create(resource, NEW | content).get("status") == status
