"""On a real API server, a write does not undo another client's change."""

import asyncio
import json
from contextlib import nullcontext

import pytest

from informer import ApiError
from informer.resources import SECRETS
from tests.controller.managing import managing
from tests.controller.writes.concurrent_edits import ConcurrentEdits
from tests.controller.writes.generated_edits import GeneratedEdits, each_form
from tests.models.reading import each_library
from tests.real.clusters import Cluster
from tests.sending import request

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@each_library
async def test_generated_reconciles_keep_the_other_clients_edits(core: Cluster, library):
    """When a reconcile's writes are randomly interleaved with another client's edits of the same object, each field
    should keep the value from whoever changed it last.
    """
    widgets = await core.widgets()
    for seed in range(2):
        edits = ConcurrentEdits(core.client, widgets, await core.namespace(), library, seed)
        await edits.play(30)
        assert edits.successes


@each_form
async def test_generated_edits(core: Cluster, form):
    """When random edits race with another client, each should change the server's newest object exactly once."""
    widgets = await core.widgets()
    for seed in range(2):
        await GeneratedEdits(core.client, widgets, await core.namespace(), form, seed).play(15)


@pytest.mark.parametrize("kind", ["Secret", "Widget"])
async def test_edit_of_a_field_that_would_be_pruned(core: Cluster, kind):
    """When an edit adds a field that is not in the schema, it should raise, and quote none of a Secret's values."""
    version = json.loads(await request(core.client, "GET", "/version", timeout=60))
    resource = SECRETS if kind == "Secret" else await core.widgets()
    namespace = await core.namespace()
    content = {"data" if kind == "Secret" else "spec": {"password": "aHVudGVy" * 1000}}
    body = {"apiVersion": resource.api_version, "kind": kind, "metadata": {"name": "a"}} | content
    await request(core.client, "POST", resource.path(namespace), body=body, timeout=60)
    results, kinds = asyncio.Queue(), []

    def change(obj):
        kinds.append(obj["kind"])
        return obj | {"typo": 1}

    async def reconcile(_, context):
        results.put_nowait(await asyncio.gather(context.edit(resource, "a", change), return_exceptions=True))

    async with managing(nullcontext(core.client)) as manager:
        manager.controller(manager.factory.informer(resource, namespace=namespace), reconcile)
        (result,) = await results.get()
    assert kinds[0] == kind
    if int(version["minor"].rstrip("+")) < 25:  # such a server ignores fieldValidation
        assert result.get("typo") is None
        return
    assert isinstance(result, ApiError)
    assert "aHVudGVy" not in str(result) if kind == "Secret" else 'unknown field "typo"' in str(result)
