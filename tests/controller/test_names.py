"""Validation of operator names. `tests/real/test_leaderelection_real.py` tries the same names on a real server."""

import pytest

from informer.controller import LeaderElector, Manager
from informer.testing import FakeApiServer

VALID = ["a", "1", "websites.example.test", "a--b", "a" * 128]
NO_LEASE = ["website_operator", "Websites", "my operator", "a/b", "a..b", "a.-b", "-a", "a.", "网站", "é" * 64]
NO_FIELD_MANAGER = ["a" * 129, "é" * 65, "websites\n", "a\tb", "a\u00a0b"]


@pytest.mark.parametrize(
    ("name", "elects"),
    [*((name, True) for name in NO_LEASE + NO_FIELD_MANAGER), *((name, False) for name in NO_FIELD_MANAGER)],
)
def test_invalid_name_is_rejected_with_a_valid_suggestion(name: str, elects: bool) -> None:
    """When an operator's name is not valid as a field manager or, with leader election, as a Lease name, `Manager()`
    should raise a ValueError that suggests a valid name.
    """
    with pytest.raises(ValueError, match="; try '") as caught:
        Manager(name, leader_election=elects)
    assert repr(name) in str(caught.value)
    Manager(str(caught.value).split("'")[-2], leader_election=True)


async def test_free_form_operator_name_is_accepted_if_no_lease_is_named_after_it(server: FakeApiServer) -> None:
    """When leader election is off or uses a separately named Lease, `Manager` should accept an operator name such as
    "my operator", which would be invalid as a Lease name.
    """
    for name in VALID:
        Manager(name, leader_election=True)
    async with server.api_client() as api:
        for name in NO_LEASE:
            Manager(name, leader_election=False)
            Manager(name, leader_election=LeaderElector(api, "a" * 253))
