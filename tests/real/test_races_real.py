"""On a real API server, no write loses what another client has stored at the worst moment."""

import pytest

from tests.controller.writes.racing import Scene
from tests.controller.writes.test_races import (  # noqa: F401 - pytest runs them here with the `scene` below
    test_apply_does_not_wait_for_an_edit,
    test_apply_gives_up_on_a_busy_object,
    test_apply_keeps_a_new_child_of_another_parent,
    test_busy_child_is_updated,
    test_childs_controller_keeps_the_parents_fields,
    test_common_change_keeps_an_edit,
    test_common_value_keeps_an_edited_owner,
    test_intended_index_is_removed,
    test_key_of_a_busy_object_is_restored,
    test_new_empty_object_is_not_claimed,
    test_only_contributor_keeps_a_new_list,
    test_only_one_parent_adopts_an_orphaned_child,
    test_restore_keeps_a_new_item,
    test_restore_keeps_an_edit_of_a_key_that_the_user_had_set,
    test_shifted_index_conflicts,
    test_stored_insertion_is_not_repeated,
    test_unowned_apply_keeps_a_namesake,
    test_unowned_apply_keeps_a_new_controller,
    test_unowned_apply_keeps_a_users_first_key,
)
from tests.real.clusters import Cluster

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@pytest.fixture
async def scene(core: Cluster) -> Scene:
    return await Scene(core.client, await core.widgets(), await core.namespace()).create_parents()
