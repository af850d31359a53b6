import pytest

from informer.testing import FakeApiServer
from tests.controller.leaderelection.short_terms import Fatal
from tests.controller.operating import CONFIG_MAPS, EVENTS, LEASES, WEBSITES


@pytest.fixture
def threaded_server():
    """A server in a thread of its own, which answers while the test's event loop is blocked."""
    with FakeApiServer([WEBSITES, CONFIG_MAPS, EVENTS, LEASES]) as server:
        yield server


@pytest.fixture
def fatal():
    return Fatal()
