"""The warning about a check whose path lacks `spec.` or `status.`."""

import pytest

from informer import DegradedListerWatcher, ListOptions, checks
from informer.testing import FakeListerWatcher
from tests.degraded.support import WIDGETS


async def list_twice(path, bodies):
    source = FakeListerWatcher(WIDGETS)
    for number, body in enumerate(bodies):
        source.cluster.create(WIDGETS, {"metadata": {"name": f"w{number:02}"}, **body})
    wrapper = DegradedListerWatcher(source, checks=[checks.duration(path)])
    for _ in range(2):
        await wrapper.list(ListOptions())
    assert not [*wrapper.quarantine]


@pytest.mark.parametrize("parent", ["spec", "status"])
@pytest.mark.parametrize(
    ("path", "content"), [("timeout", {"timeout": "1"}), ("groups[*].timeout", {"groups": [{}, {"timeout": "1"}]})]
)
async def test_path_without_its_prefix_causes_one_warning(caplog, parent, path, content):
    """When only the last of many objects has a check's path under `spec` or `status`, it should log the full path."""
    await list_twice(path, [*[{"spec": {}}] * 20, {parent: content}])
    (message,) = caplog.messages
    assert message.endswith(f"{path}, which a check looks at; check its spelling: there is '{parent}.{path}'")


@pytest.mark.parametrize(
    ("path", "bodies"),
    [
        ("timeout", [{"spec": {"other": "1"}, "status": "Ready"}]),
        ("timeout", [{"spec": {"timeout": "1"}}, {"timeout": "1s"}]),
        ("data.timeout", [{"spec": {"data": {"timeout": "1"}}, "data": {}}]),
        ("status.timeout", [{"spec": {"status": {"timeout": "1"}}}]),
    ],
)
async def test_path_that_may_be_right_is_silent(caplog, path, bodies):
    """When a check's field is merely absent, or its path starts with a top-level field, it should not warn."""
    await list_twice(path, bodies)
    assert not caplog.messages
