"""`LabelSelector` beside an API server, which validates the selector of a PDB and lists objects by it."""

from typing import Any
from urllib.parse import quote

import pytest
from kubernetes_asyncio.client import ApiException

from informer.resources import CONFIG_MAPS, POD_DISRUPTION_BUDGETS
from tests.models.builders.test_label_selector import parse
from tests.models.selector_cases import INVALID, LABELS, VALID
from tests.real.clusters import Cluster

pytestmark = [pytest.mark.real, pytest.mark.one_client]


async def test_server_accepts_the_same_selectors(core: Cluster) -> None:
    """When a PodDisruptionBudget is created with strict validation, the server should reject exactly the selectors that
    make an object invalid.
    """
    path = f"{POD_DISRUPTION_BUDGETS.path(await core.namespace())}?dryRun=All&fieldValidation=Strict"

    async def accepts(selector: Any) -> bool:
        try:
            await core.request("POST", path, {"metadata": {"name": "a"}, "spec": {"selector": selector}})
        except ApiException as error:
            if error.status not in {400, 422}:
                raise
            return False
        return True

    assert [selector for selector, _ in VALID if not await accepts(selector)] == []
    assert [selector for selector, _ in INVALID if await accepts(selector)] == []


async def test_server_selects_the_same_objects(core: Cluster) -> None:
    """When the server lists objects by the string of a selector, it should return those that the selector matches."""
    namespace = await core.namespace()
    for name, labels in LABELS.items():
        await core.create(CONFIG_MAPS, {"metadata": {"name": name, "namespace": namespace, "labels": labels}})
    for selector, names in VALID:
        listed = await core.request("GET", f"{CONFIG_MAPS.path(namespace)}?labelSelector={quote(str(parse(selector)))}")
        assert {item["metadata"]["name"] for item in listed["items"]} & LABELS.keys() == names, selector
