"""When the fake server gives a new object a status. tests/real/test_fake_new_objects_real.py checks the values."""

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
    """When `FakeApiServer` runs in a background thread for a synchronous test, it should give each new pod a Pending
    status, unless the test passes `initial_status=False`.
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
def test_default_status_is_added_only_if_the_test_supplies_none(resource, content, status):
    """When a test creates a pod in a `FakeApiServer(initial_status=True)`, the server should default the status to
    Pending only if the test supplied none. A malformed pod spec should not break this.
    """
    assert FakeApiServer([resource], initial_status=True).create(resource, NEW | content).get("status") == status
