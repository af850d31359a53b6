"""The notes about writes that a real API server would handle differently."""

import subprocess
import sys

import pytest

from informer.resources import PODS, SECRETS

APP = {"name": "app", "image": "app:1", "args": ["a"], "env": [{"name": "A"}, {"name": "B"}]}
SIDECAR = {"name": "sidecar", "image": "sidecar:1"}


@pytest.mark.parametrize("kind", ["strategic-merge", "merge"])
@pytest.mark.parametrize(
    ("containers", "loses_data"),
    [
        ([APP], True),
        ([{"name": "app", "image": "app:2"}, SIDECAR], True),
        ([APP | {"env": [{"name": "A"}]}, SIDECAR], True),
        (["malformed"], True),
        ([SIDECAR, APP | {"image": "app:2", "args": ["b"]}], False),
    ],
)
async def test_patch_of_a_list(server, http, capsys, kind, containers, loses_data):
    """When a patch replaces a list, it should cause a note only if a real server would have kept more of that list."""
    server.create(PODS, {"metadata": {"name": "a"}, "spec": {"containers": [APP, SIDECAR]}})
    patch = {"spec": {"containers": containers}}
    _, pod = await http("PATCH", "/api/v1/namespaces/default/pods/a", patch, kind=f"application/{kind}-patch+json")
    assert pod["spec"] == patch["spec"] | {"dnsPolicy": "ClusterFirst"}
    assert ("replaced Pod spec.containers" in capsys.readouterr().err) == (loses_data and kind == "strategic-merge")


@pytest.mark.parametrize(
    ("directive", "patch"),
    [
        ("$patch", {"metadata": {"labels": {"$patch": "replace", "a": "b"}}}),
        ("$patch", {"spec": {"volumes": [{"name": "old", "$patch": "delete"}]}}),
        ("$deleteFromPrimitiveList/finalizers", {"metadata": {"$deleteFromPrimitiveList/finalizers": ["a.test/a"]}}),
    ],
)
async def test_directive_of_a_strategic_patch(server, http, capsys, directive, patch):
    """When a strategic merge patch has a directive, it should cause a note, and store neither it nor a deleted item."""
    server.create(PODS, {"metadata": {"name": "a"}})
    kind = "application/strategic-merge-patch+json"
    status, pod = await http("PATCH", "/api/v1/namespaces/default/pods/a", patch, kind=kind)
    assert (status, "$" in str(pod), "old" in str(pod)) == (200, False, False)
    assert f"has {directive}, which only" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("value", "code"), [("hunter2", 400), ("a-b_", 400), (7, 400), ("YW\nI=", 201), ("", 201), (None, 201)]
)
async def test_secret_data(server, http, value, code):
    """When a Secret's data is not base64, it should be rejected."""
    server.add_resource(SECRETS)
    secret = {"metadata": {"name": "a"}, "data": {"key": value}, "stringData": {"plain": "text!"}}
    status, _ = await http("POST", "/api/v1/namespaces/default/secrets", secret)
    assert (status, len(server.objects(SECRETS))) == (code, code == 201)


STRICT_TEST = """
import json
from urllib.request import Request, urlopen

from informer.resources import PODS

def test_patch(blocking_api_server, caplog):
    blocking_api_server.add_resource(PODS)
    blocking_api_server.create(PODS, {"metadata": {"name": "a"}, "spec": {"containers": [{"name": "a"}]}})
    url = f"{blocking_api_server.url}/api/v1/namespaces/default/pods/a"
    patch = json.dumps({"spec": {"containers": [{"name": "b"}]}}).encode()
    urlopen(Request(url, patch, {"Content-Type": "application/strategic-merge-patch+json"}, method="PATCH")).close()
    assert not caplog.records
"""


@pytest.mark.long
def test_note_is_shown_without_failing_a_strict_test(tmp_path):
    """When a test that forbids warnings and log records causes a note, it should pass, and pytest should show the note."""
    (tmp_path / "test_strict.py").write_text(STRICT_TEST)
    (tmp_path / "pytest.ini").write_text("[pytest]\nasyncio_default_fixture_loop_scope = function\n")
    (tmp_path / "conftest.py").write_text('pytest_plugins = ["informer.testing.pytest_plugin"]')
    command = [sys.executable, "-m", "pytest", "-W", "error"]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    assert "merges item by item (test_strict.py::test_patch)" in result.stdout
