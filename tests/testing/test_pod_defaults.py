"""The fake server defaults a pod's `dnsPolicy`. tests/real/test_fake_new_objects_real.py compares with a real server."""

import pytest

from eviction import pods_to_evict
from informer.resources import NODES, PODS
from informer.testing import FakeApiServer
from tests.eviction.pods.test_pods import pod

NEW = {"metadata": {"name": "a"}}


def test_stored_pod_without_volumes_can_be_evicted():
    """When a test passes the server's dicts to `pods_to_evict`, it should select a pod that has no volumes."""
    server = FakeApiServer([PODS])
    server.create(PODS, pod("web") | {"spec": {"nodeName": "node-1"}})
    assert [ref.name for ref in pods_to_evict(server.objects(PODS))] == ["web"]


@pytest.mark.parametrize("spec", [{}, {"dnsPolicy": None}, {"dnsPolicy": ""}], ids=str)
def test_unset_policy_is_defaulted_in_a_copy(spec):
    """When a pod sets no `dnsPolicy`, it should be stored with `ClusterFirst`, and the test's dict should not change."""
    given = dict(spec)
    assert FakeApiServer([PODS]).create(PODS, NEW | {"spec": given})["spec"] == {"dnsPolicy": "ClusterFirst"}
    assert given == spec


@pytest.mark.parametrize(
    "spec", [{"dnsPolicy": "None"}, {"dnsPolicy": "Default"}, {"dnsPolicy": 0}, None, "text", []], ids=repr
)
def test_given_policy_and_malformed_spec_are_kept(spec):
    """When a pod has a `dnsPolicy`, or a `spec` that is not an object, it should be stored as it was given."""
    assert FakeApiServer([PODS]).create(PODS, NEW | {"spec": spec}).get("spec") == spec


def test_nothing_else_gets_a_policy():
    """When a pod has no `spec`, or an object is not a pod, it should get no `dnsPolicy`."""
    server = FakeApiServer([PODS, NODES])
    assert "spec" not in server.create(PODS, NEW)
    assert server.create(NODES, NEW | {"spec": {"podCIDR": "10.0.0.0/24"}})["spec"] == {"podCIDR": "10.0.0.0/24"}


def test_write_that_omits_the_default_is_a_no_op():
    """When an update omits the defaulted `dnsPolicy` or a patch removes it, it should leave the pod unchanged."""
    server, body = FakeApiServer([PODS]), NEW | {"spec": {"nodeName": "node-1"}}
    created = server.create(PODS, body)
    assert server.update(PODS, body) == server.patch(PODS, "a", {"spec": {"dnsPolicy": None}}) == created
