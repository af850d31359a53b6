"""On a real API server, each remedy that a refused write names does what the error says."""

import pytest

from tests.controller.writes.racing import Scene
from tests.controller.writes.test_remedies import (  # noqa: F401 - pytest runs them here with the `scene` below
    test_remedy_for_a_delete,
    test_remedy_for_a_generated_name,
    test_remedy_for_a_shared_apply_that_claims_the_object,
    test_remedy_for_an_apply,
    test_remedy_for_an_atomic_list,
    test_remedy_for_an_owner_out_of_scope,
    test_remedy_for_reusing_another_parents_child,
    test_remedy_for_taking_fields_in_a_shared_apply,
)
from tests.real.clusters import Cluster

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@pytest.fixture
async def scene(core: Cluster) -> Scene:
    return await Scene(core.client, await core.widgets(), await core.namespace()).create_parents()
