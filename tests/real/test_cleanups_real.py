"""Deletions among the claims that the real StatefulSet controller creates, and beside a user's real writes."""

import json

import pytest

from informer.controller._writes.send.writer import Writer
from informer.resources import STATEFUL_SETS
from tests.controller.operating import CONFIG_MAPS
from tests.real.clusters import Cluster
from tests.real.writing import CLAIMS, OWNERS, Place, during_a_run

pytestmark = [pytest.mark.real, pytest.mark.one_client]

CLAIM = "data-db-0"
CLAIM_SPEC = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


@pytest.fixture
async def place(core: Cluster) -> Place:
    made = Place(core, await core.namespace())
    await made.create(OWNERS, "a", spec={})
    return made


def database(**spec):
    labels = {"app": "db"}
    pod = {"containers": [{"name": "db", "image": "db"}], "nodeSelector": {"no": "node"}}
    spec |= {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    claims = [{"metadata": {"name": "data"}, "spec": CLAIM_SPEC}]
    return {"metadata": {"name": "db"}, "spec": spec | {"volumeClaimTemplates": claims}}


@pytest.mark.parametrize("foreign", [None, False])
@pytest.mark.parametrize("remedy", ["retention policy", "foreign=True", "command", "nobody"])
async def test_each_remedy_for_a_stateful_sets_claim_works(core: Cluster, place: Place, remedy, foreign):
    """When a delete refuses a StatefulSet's claim, each remedy in its error should have the effect that it states."""
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        await context.apply(STATEFUL_SETS, database())
        await place.until(CLAIMS, lambda found: CLAIM in found)
        with pytest.raises(ValueError, match="created it for a StatefulSet") as refusal:
            await context.delete(CLAIMS, CLAIM, foreign=foreign)
        command = str(refusal.value).partition("run: ")[2]
        if remedy == "retention policy":
            await context.apply(STATEFUL_SETS, database(persistentVolumeClaimRetentionPolicy={"whenDeleted": "Delete"}))
            await place.until(CLAIMS, lambda found: found[CLAIM]["metadata"].get("ownerReferences"))
        elif remedy != "foreign=True":
            await core.shell(command if remedy == "command" else f"{command.rpartition('=')[0]}=nobody")
        await context.delete(STATEFUL_SETS, "db")
        if remedy != "retention policy":
            await context.delete(CLAIMS, CLAIM, foreign=remedy == "foreign=True" or foreign)
    if remedy == "nobody":
        assert "deletionTimestamp" not in (await place.objects(CLAIMS))[CLAIM]["metadata"]
    else:
        await place.until(CLAIMS, lambda found: not found)


async def test_claim_that_a_user_has_provided_is_left(core: Cluster, place: Place):
    """When a StatefulSet uses a claim that a user has created, `foreign=False` should leave it without an error."""
    await place.create(CLAIMS, CLAIM, spec=CLAIM_SPEC)
    async with during_a_run(core.client, OWNERS, place.name) as (context, _):
        await context.apply(STATEFUL_SETS, database())
        await place.until(STATEFUL_SETS, lambda found: found["db"]["status"]["replicas"])
        await context.delete(CLAIMS, CLAIM, foreign=False)
    assert "deletionTimestamp" not in (await place.objects(CLAIMS))[CLAIM]["metadata"]


@pytest.mark.parametrize(("writer", "is_kept"), [("user", True), ("shop/websites/shop/b", False)])
async def test_write_just_before_the_delete(core: Cluster, place: Place, monkeypatch, writer, is_kept):
    """When an object with only the operator's fields changes just before the DELETE, only a user's data should keep it."""

    async def apply_as(manager: str, key: str) -> None:
        manifest = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {key: "1"}}
        options = ["--server-side", f"--field-manager={manager}", "-n", place.name]
        await core.kubectl("apply", *options, "-f-", stdin=json.dumps(manifest))

    send = Writer.send

    async def write_first(self, resource, key, request):
        if request.method == "DELETE":
            await apply_as(writer, "late")
        return await send(self, resource, key, request)

    await apply_as("shop/websites/shop/a", "early")
    monkeypatch.setattr(Writer, "send", write_first)
    async with during_a_run(core.client, OWNERS, place.name, CONFIG_MAPS) as (context, _):
        await context.delete(CONFIG_MAPS, "c", foreign=False)
    assert ("c" in await place.objects(CONFIG_MAPS)) == is_kept
