"""When the fake server gives a new object a status. tests/real/test_fake_new_objects_real.py checks the values."""

from __future__ import annotations

import pytest

from informer.resources import CONFIG_MAPS, JOBS, PODS
from informer.testing import FakeApiServer

NEW = {"metadata": {"name": "a"}}
PENDING = {"phase": "Pending", "qosClass": "BestEffort"}


@pytest.mark.parametrize(("options", "status"), [({}, None), ({"initial_status": True}, PENDING)])
async def test_async_server_adds_no_status_by_default(options, status):
    """When a server is started with `async with`, a new pod should get a status only on request."""
    async with FakeApiServer([PODS], **options) as server:
        assert server.create(PODS, NEW).get("status") == status


@pytest.mark.parametrize(("options", "status"), [({}, PENDING), ({"initial_status": False}, None)])
def test_threaded_server_adds_a_status_by_default(options, status):
    """When a server is started with `with`, a new pod should get a status unless that is turned off."""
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
    """When a test stores an object, its own status should be kept, and a malformed spec should be accepted."""
    assert FakeApiServer([resource], initial_status=True).create(resource, NEW | content).get("status") == status
