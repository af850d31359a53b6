"""BudgetIndex: waking nodes whose PDBs are replaced, deleted or given other selectors while they wait."""

from unittest.mock import Mock, patch

import pytest

from eviction import PodRef
from tests.eviction.budgets.test_budgets import DB, IndexHarness, budget, pod

WEB_AND_DB = {"matchExpressions": [{"key": "app", "operator": "In", "values": ["web", "db"]}]}


@pytest.fixture
def world():
    return IndexHarness()


def block(world, *nodes, app="web"):
    for node in nodes:
        world.block(node, pod(f"{app}-{node}", {"app": app}))


def test_pdb_that_replaces_overlapping_pdbs_wakes_the_nodes_in_order(world):
    """When a new PDB replaces two overlapping ones, it should wake the oldest node for each disruption that it allows."""
    world.index.set(budget("a"))
    world.index.set(budget("b"))
    block(world, "n3", "n1", "n2")
    world.index.set(budget("c"))
    world.index.drop(budget("a"))
    world.index.drop(budget("b"))
    assert world.take_woken() == []
    world.index.set(budget("c", allowed=2))
    assert world.take_woken() == ["n3", "n1"]


@pytest.mark.parametrize("ending", ["deleted", "deselected"])
def test_end_of_an_overlap_that_began_later_wakes_the_node(world, ending):
    """When a second PDB selects a waiting pod and the first one opens, it should wake the node once the overlap ends."""
    world.index.set(budget("a"))
    block(world, "n1")
    world.index.set(budget("b"))
    world.index.set(budget("a", allowed=1))
    assert world.take_woken() == []
    if ending == "deleted":
        world.index.drop(budget("b"))
    else:
        world.index.set(budget("b", DB))
    assert world.take_woken() == ["n1"]


@pytest.mark.parametrize("ending", ["opened", "deleted"])
def test_pdb_whose_new_selector_takes_over_the_pod_wakes_the_node(world, ending):
    """When two PDBs swap their selectors, it should wake the node once the PDB that now selects its pod stops blocking."""
    world.index.set(budget("a"))
    world.index.set(budget("b", DB))
    block(world, "n1")
    world.index.set(budget("b"))
    world.index.set(budget("a", DB, allowed=1))
    assert world.take_woken() == []
    if ending == "opened":
        world.index.set(budget("b", allowed=1))
    else:
        world.index.drop(budget("b"))
    assert world.take_woken() == ["n1"]


def test_pdb_that_arrives_late_and_is_deleted_wakes_the_node(world):
    """When the index learns of the blocking PDB only after the rejection, it should wake the node on that PDB's deletion."""
    block(world, "n1")
    world.index.set(budget())
    assert world.take_woken() == []
    world.index.drop(budget())
    assert world.take_woken() == ["n1"]


@pytest.mark.parametrize("allowed_at_once", [0, 2])
def test_nodes_of_two_pdbs_keep_their_order_under_one(world, allowed_at_once):
    """When a PDB's selector is widened to another PDB's pods, it should wake the nodes of both in their original order."""
    world.index.set(budget("a"))
    for node, app in [("n1", "db"), ("n2", "web"), ("n3", "db"), ("n4", "web")]:
        block(world, node, app=app)
    world.index.set(budget("a", WEB_AND_DB, allowed=allowed_at_once))
    if not allowed_at_once:
        world.index.set(budget("a", WEB_AND_DB, allowed=2))
    assert world.take_woken() == ["n1", "n2"]


@pytest.mark.parametrize("is_recreated", [False, True])
def test_former_pdb_does_not_wake_nodes_beyond_the_allowed_disruptions(world, is_recreated):
    """When a PDB no longer selects the waiting pods, its updates should not wake a node that has no reservation."""
    world.index.set(budget("a"))
    block(world, "n1", "n2")
    world.index.set(budget("b"))
    if is_recreated:
        world.index.drop(budget("a"))
    else:
        world.index.set(budget("a", DB))
    world.index.set(budget("b", allowed=1))
    world.index.set(budget("a", DB, allowed=1))
    assert world.take_woken() == ["n1"]


@pytest.mark.parametrize(("app", "woken"), [("web", ["n2"]), ("db", []), ("other", [])])
def test_reservation_moves_on_if_another_pdb_selects_its_pod(world, app, woken):
    """When a new PDB overlaps the pod for which a disruption is reserved, it should give that disruption to the next node."""
    world.index.set(budget("a", WEB_AND_DB))
    block(world, "n1")
    block(world, "n2", "n3", app="db")
    world.index.set(budget("a", WEB_AND_DB, allowed=1))
    assert world.take_woken() == ["n1"]
    world.index.set(budget("b", {"matchLabels": {"app": app}}))
    assert world.take_woken() == woken


def test_pdb_in_another_namespace_ends_no_reservation(world):
    """When a new PDB in another namespace matches the labels of a pod with a reservation, it should wake no other node."""
    world.index.set(budget("a"))
    block(world, "n1", "n2")
    world.index.set(budget("a", allowed=1))
    elsewhere = budget("b")
    elsewhere["metadata"]["namespace"] = "other"
    world.index.set(elsewhere)
    assert world.take_woken() == ["n1"]


def test_pod_with_unknown_labels_waits_for_a_new_pdb_too(world):
    """When the PDB of a pod with unknown labels is replaced, it should wake the node once the new PDB opens."""
    world.index.set(budget("a"))
    world.block("n1", PodRef(name="web-0", namespace="default", uid="u"))
    world.index.set(budget("b"))
    world.index.drop(budget("a"))
    assert world.take_woken() == []
    world.index.set(budget("b", allowed=1))
    assert world.take_woken() == ["n1"]


def test_selector_that_is_edited_in_place_counts_as_changed(world):
    """When a caller edits a PDB's selector in place and passes the same dict to `set`, it should notice the change."""
    pdb = budget("a", {"matchLabels": {"app": "db"}})
    world.index.set(pdb)
    block(world, "n1")
    pdb["spec"]["selector"]["matchLabels"]["app"] = "web"
    pdb["status"]["disruptionsAllowed"] = 1
    world.index.set(pdb)
    assert world.take_woken() == ["n1"]


class Plain:
    """An object whose `repr` and equality ignore its contents."""

    def __init__(self, **fields):
        vars(self).update(fields)


@pytest.mark.parametrize("double", [Plain, Mock])
@pytest.mark.parametrize("part", ["labels", "values", "operator"])
def test_selector_object_that_is_edited_in_place_counts_as_changed(world, double, part):
    """When a selector is a mock or a plain object, and an edit in place makes it select a waiting pod, it should wake
    the node.
    """
    labels = {"app": "db" if part == "labels" else "web"}
    values = ["db" if part == "values" else "web"]
    expression = double(key="app", operator="NotIn" if part == "operator" else "In", values=values)
    pdb = budget("a", double(match_labels=labels, match_expressions=[expression]))
    world.index.set(pdb)
    block(world, "n1")
    labels["app"] = values[0] = "web"
    expression.operator = "In"
    pdb["status"]["disruptionsAllowed"] = 1
    world.index.set(pdb)
    assert world.take_woken() == ["n1"]


@pytest.mark.parametrize("double", [dict, Plain, Mock])
def test_selector_with_equal_contents_counts_as_unchanged(world, double):
    """When a PDB is set again during an eviction, with a new selector object that has the same labels in another order,
    it should not wake the node of a pod that it has never selected.
    """
    world.index.set(budget("a", double(matchLabels={"app": "db", "tier": "1"})))
    mark = world.throttle.mark()
    world.index.set(budget("a", double(matchLabels={"tier": "1", "app": "db"})))
    world.index.waiting("n1", pod("p", {"app": "web"}), since=mark)
    assert world.take_woken() == []


def test_pod_that_is_registered_again_is_matched_by_its_new_labels(world):
    """When a relabelled pod is registered again without `forget`, it should match new selectors against the new labels."""
    world.index.set(budget("a", DB))
    world.block("n1", pod("p", {"app": "cache"}))
    world.index.waiting("n1", pod("p", {"app": "db"}))
    world.index.set(budget("a", WEB_AND_DB))
    assert world.take_woken() == []
    world.index.set(budget("a", WEB_AND_DB, allowed=1))
    assert world.take_woken() == ["n1"]


@pytest.mark.parametrize(
    ("method", "changed", "ending"),
    [("set", budget("a", DB), "set"), ("drop", budget("a"), "set"), ("set", budget("a", allowed=1), "drop")],
)
def test_end_of_a_quarantine_wakes_a_node_that_was_freed_meanwhile(world, method, changed, ending):
    """When a pod's PDB is deleted or deselects it while another PDB is invalid, it should wake the node once that PDB
    is repaired. The deletion of the invalid PDB should wake the node after any change.
    """
    invalid = budget("invalid", DB)
    world.index.set(budget("a"))
    block(world, "n1")
    world.index.quarantined(None, invalid)
    getattr(world.index, method)(changed)
    assert world.take_woken() == []
    getattr(world.index, ending)(invalid)
    assert world.take_woken() == ["n1"]


def test_change_of_status_examines_only_the_pdbs_own_nodes(world):
    """When only a PDB's status changes, it should not examine the nodes that wait for other PDBs, known or unknown."""
    world.index.set(budget("a"))
    world.index.set(budget("b", DB))
    block(world, "n1")
    block(world, "n2", app="db")
    block(world, "n3", app="other")
    with patch.object(world.throttle, "peek", wraps=world.throttle.peek) as peek:
        world.index.set(budget("a", currentHealthy=1))
    assert [call.args for call in peek.call_args_list] == [("n1",)]


@pytest.mark.parametrize(("is_forgotten", "woken"), [(False, ["n1"]), (True, ["n2"])])
def test_abandoned_node_gets_no_reservation_once_the_throttle_forgets_it(world, is_forgotten, woken):
    """When the caller gives up the oldest waiting node, `throttle.forget` should leave the disruption to the next node."""
    world.index.set(budget())
    block(world, "n1", "n2")
    if is_forgotten:
        world.throttle.forget("n1")
    world.index.set(budget(allowed=1))
    assert world.take_woken() == woken
