"""Leases, as a leader election needs them."""

import pytest

from informer._core.resource import Resource
from informer.testing import FakeApiServer

from .conftest import Http

LEASES = Resource("coordination.k8s.io", "v1", "leases", kind="Lease")
PATH = "/apis/coordination.k8s.io/v1/namespaces/team-a/leases"
MERGE = "application/merge-patch+json"


def lease(name: str = "a", *, version: str = "", **spec: object) -> dict:
    meta = {"name": name} | ({"resourceVersion": version} if version else {})
    return {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": meta, "spec": spec}


@pytest.fixture(autouse=True)
def _leases(server: FakeApiServer) -> None:
    server.add_resource(LEASES)


async def test_one_of_two_candidates_wins(http: Http):
    """When two leader election candidates update a Lease from the same resourceVersion, the second should get a 409,
    whether it uses PUT or PATCH.
    """
    assert (await http("GET", f"{PATH}/a"))[0] == 404
    status, made = await http("POST", PATH, lease(holderIdentity="one", leaseTransitions=0))
    assert status == 201
    assert (await http("POST", PATH, lease(holderIdentity="two")))[0] == 409
    version = made["metadata"]["resourceVersion"]
    status, renewed = await http("PUT", f"{PATH}/a", lease(version=version, holderIdentity="one", leaseTransitions=1))
    assert (status, renewed["spec"]) == (200, {"holderIdentity": "one", "leaseTransitions": 1})
    status, refused = await http("PUT", f"{PATH}/a", lease(version=version, holderIdentity="two"))
    assert (status, refused["reason"]) == (409, "Conflict")
    stale = {"metadata": {"resourceVersion": version}, "spec": {"holderIdentity": "two"}}
    assert (await http("PATCH", f"{PATH}/a", stale, kind=MERGE))[0] == 409
    assert (await http("GET", f"{PATH}/a"))[1] == renewed


async def test_put_without_a_version_only_creates(http: Http):
    """When a PUT has no resourceVersion, it should create a missing Lease, but be rejected for an existing one."""
    status, made = await http("PUT", f"{PATH}/a", lease(holderIdentity="one"))
    assert (status, made["spec"]) == (201, {"holderIdentity": "one"})
    status, refused = await http("PUT", f"{PATH}/a", lease(holderIdentity="two"))
    assert (status, refused["details"]["causes"][0]["field"]) == (422, "metadata.resourceVersion")


@pytest.mark.parametrize(
    "time", ["2026-01-01T00:00:00Z", "2026-01-01T00:00:00.123Z", "2026-01-01T00:00:00.000000", "soon", 1]
)
async def test_times_need_microseconds(http: Http, time: object):
    """When a Lease's `renewTime` is not a timestamp with six fractional digits and a time zone, the fake API server
    should reject the Lease with 400.
    """
    assert (await http("POST", PATH, lease(renewTime=time)))[0] == 400


async def test_times_come_back_in_utc(http: Http):
    """When a Lease is created with a time zone offset in `renewTime`, the fake API server should return that time in
    UTC.
    """
    _, made = await http("POST", PATH, lease(renewTime="2026-01-01T02:00:00.000000+02:00"))
    assert made["spec"]["renewTime"] == "2026-01-01T00:00:00.000000Z"


@pytest.mark.parametrize("spec", [{"leaseDurationSeconds": 0}, {"leaseTransitions": -1}])
async def test_out_of_range_numbers_are_rejected(http: Http, spec: dict[str, int]):
    """When a Lease has `leaseDurationSeconds: 0` or a negative `leaseTransitions`, the fake API server should reject it
    with a 422 that names the field.
    """
    status, refused = await http("POST", PATH, lease(**spec))
    assert (status, refused["details"]["causes"][0]["field"]) == (422, f"spec.{next(iter(spec))}")
