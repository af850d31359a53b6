"""On a real API server, an apply keeps what other reconciles of the operator have written, and stops no pod."""

import pytest

from tests.controller.writes.racing import Scene
from tests.controller.writes.test_other_reconciles import (  # noqa: F401 - pytest runs them here with the `scene` below
    tenant,
    test_all_parents_can_change_a_common_value,
    test_annotated_namespace_stays_ours,
    test_apply_can_move_to_another_controller,
    test_child_can_begin_with_a_shared_apply_for_its_parent,
    test_child_keeps_its_content_beside_a_copied_owner,
    test_child_keeps_the_marker_of_another_operator,
    test_child_of_another_kind_is_not_reused,
    test_controller_can_withdraw_a_default,
    test_earlier_object_is_marked_once,
    test_earlier_placeholder_is_handed_over,
    test_filled_placeholder_stays_ours,
    test_held_key_of_a_child_is_restored_until_its_parent_applies_it,
    test_label_does_not_make_a_users_object_ours,
    test_labelled_namespace_is_ours_only_if_adopted,
    test_namesake_in_another_namespace_is_no_predecessor,
    test_namesake_of_another_kind_keeps_its_shared_fields,
    test_namespace_of_a_predecessor_is_taken_over,
    test_namespaced_child_of_a_predecessor_is_awaited,
    test_new_value_replaces_an_edit_of_a_held_key,
    test_object_can_pass_to_another_selector,
    test_object_with_an_unreconciled_controller_is_no_child,
    test_one_controller_can_change_its_labels,
    test_orphaned_placeholder_stays_ours,
    test_own_list_can_become_shared,
    test_parent_that_loses_the_race_for_a_common_value_needs_no_force,
    test_shared_apply_awaits_the_child_of_a_predecessor,
    test_shared_apply_keeps_a_child_that_is_adopted_meanwhile,
    test_shared_apply_keeps_a_value_that_was_patched,
    test_shared_apply_keeps_a_value_without_a_manager,
    test_shared_apply_keeps_the_fields_of_another_parents_child,
    test_shared_apply_keeps_the_items_of_the_parent,
    test_two_controllers_can_write_a_whole_table,
    test_two_controllers_keep_their_fields_of_the_reconciled_object,
    test_two_controllers_keep_their_finalizers,
    test_two_controllers_keep_their_labels,
    test_two_operators_agree_on_the_marker,
    test_two_reconciles_can_apply_the_same_body,
    test_unowned_object_keeps_its_content,
    test_usable_child_is_returned_without_managed_fields,
)
from tests.controller.writes.test_replicas import (  # noqa: F401
    test_common_replicas_can_be_released,
    test_concurrent_releases_stop_no_pod,
    test_finalizer_can_release_replicas,
    test_omitted_replicas_stop_no_pod,
    test_one_replica_can_be_asked_for,
    test_replicas_can_be_omitted,
    test_shared_apply_can_copy_replicas,
    test_shared_apply_stops_no_pod,
    test_suspended_workload_can_be_released,
    test_taken_replicas_stop_no_pod,
)
from tests.real.clusters import Cluster

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@pytest.fixture
async def scene(core: Cluster) -> Scene:
    return await Scene(core.client, await core.widgets(), await core.namespace()).create_parents()
