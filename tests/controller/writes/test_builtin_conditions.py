"""Conditions of built-in kinds, which the API server stores in a form of its own."""

import pytest

from informer.controller import Condition
from informer.controller._writes.conditions import merge_conditions

STORED = {"type": "Drained", "status": "True", "reason": "Drained", "lastTransitionTime": "2026-01-01T00:00:00Z"}


@pytest.mark.parametrize("fields", [{}, {"lastHeartbeatTime": None}, {"message": "", "lastProbeTime": None}])
def test_unchanged_condition_keeps_its_stored_form(fields):
    """When the server has only added a null or omitted an empty message, it should leave the condition as it is."""
    stored = [STORED | fields]
    assert merge_conditions(stored, [Condition("Drained", True, "Drained")], 0) == stored


def test_stored_message_is_cleared():
    """When the stored condition has a message and the new one has none, it should replace the condition."""
    stored = [STORED | {"message": "earlier", "lastHeartbeatTime": None}]
    assert merge_conditions(stored, [Condition("Drained", True, "Drained")], 0) == [STORED | {"message": ""}]
