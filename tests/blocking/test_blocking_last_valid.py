"""`Lister.last_valid` in a blocking program."""

import pytest

from informer import InformerError, Problem
from informer.resources import PODS
from tests.blocking.support import eventually, touch
from tests.blocking.test_members import Pod


@pytest.mark.long
def test_last_valid_returns_the_previous_instance(server, factory):
    """When a pod is quarantined, `last_valid` should return its previous instance until the informer is removed."""

    def untouched(obj):
        return [Problem((), "", "it was touched")] if "n" in obj.metadata.labels else []

    pods = factory.informer(PODS, model=Pod, checks=[untouched])
    pods.wait_for_sync()
    before = pods.lister["default/a"]
    touch(server, "a", 1)
    eventually(pods.lister.withheld)
    assert pods.lister.last_valid("default/a") is before
    factory.remove_informer(pods)
    with pytest.raises(InformerError):
        pods.lister.last_valid("default/a")
