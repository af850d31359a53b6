"""An object that a finalizer creates during a foreground deletion is collected with its owner, even after a restart."""

import asyncio
import json

import pytest

from eviction import Requeue
from informer import Resource
from informer.controller import Condition
from informer.testing import faults, match
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, once, operating, owners, owning, website
from tests.controller.writes.collector import Collector
from tests.controller.writes.stepping import warnings

MAKERS = {
    "apply": lambda context: context.apply(CONFIG_MAPS, config_map()),
    "apply of only a name": lambda context: context.apply(CONFIG_MAPS, {"metadata": {"name": "c"}}),
    "get_or_create": lambda context: context.get_or_create(CONFIG_MAPS, config_map()),
    "create": lambda context: context.create(CONFIG_MAPS, {"metadata": {"generateName": "c-"}}),
}


@pytest.fixture
def collector(server):
    return Collector(server, WEBSITES, CONFIG_MAPS)


@pytest.fixture(autouse=True)
async def _terminating(server, collector):
    server.create(WEBSITES, {"metadata": website()["metadata"] | {"finalizers": ["a.test/f"]}})
    server.delete(WEBSITES, "a", namespace="shop", propagation="Foreground")


async def run_finalizer(server, *acts, result=None):
    """Run an operator whose finalizer makes these calls, and stop it."""

    async def finalize(_, context):
        for act in acts:
            await act(context)
        return result

    async def reconcile(_obj, _context):
        """Do nothing."""

    def setup(manager, controller):
        owning()(manager, controller.finalizer("a.test/f", finalize))

    async with operating(server, reconcile, setup):
        await asyncio.sleep(5)


def first_time(act):
    """Return a function that makes a call only once, as a finalizer does that looks for its object first."""
    pending = [act]
    return lambda context: pending.pop()(context) if pending else asyncio.sleep(0)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("maker", MAKERS)
@pytest.mark.parametrize("repeats", [True, False], ids=["made again", "not made again"])
@pytest.mark.parametrize("foreground_ends", [True, False])
async def test_object_is_collected_after_a_restart(server, collector, caplog, maker, repeats, foreground_ends):
    """When the operator restarts between creating the object and finishing the cleanup, it should still be collected."""
    await run_finalizer(server, first_time(MAKERS[maker]), result=Requeue.after(60))
    if foreground_ends:
        collector.settle()
    assert len(server.objects(CONFIG_MAPS)) == 1
    await run_finalizer(server, *[MAKERS[maker]] * repeats)
    collector.settle()
    assert (server.objects(WEBSITES), server.objects(CONFIG_MAPS), warnings(caplog)) == ([], [], [])


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("maker", ["apply", "get_or_create"])
async def test_unowned_apply_keeps_the_object_after_all(server, collector, maker):
    """When the finalizer later applies its object with `owned=False`, the object should outlive the owner."""
    await run_finalizer(server, MAKERS[maker], result=Requeue.after(60))
    keep = first_time(lambda context: context.apply(CONFIG_MAPS, config_map(), owned=False))
    await run_finalizer(server, keep, result=Requeue.after(60))
    await run_finalizer(server)
    collector.settle()
    assert (server.objects(WEBSITES), len(server.objects(CONFIG_MAPS))) == ([], 1)


async def test_finalizer_can_still_write_its_own_object(server, caplog):
    """When a finalizer creates an object and then writes its status and labels, those writes should not conflict."""
    await run_finalizer(
        server,
        MAKERS["apply"],
        lambda context: context.patch_status({}, Condition("Ready", False, "Leaving")),
        lambda context: context.patch({"metadata": {"labels": {"a": "b"}}}),
    )
    assert [one.status for one in server.requests if one.status == 409] == []
    assert (server.objects(WEBSITES)[0]["metadata"]["finalizers"], warnings(caplog)) == (["foregroundDeletion"], [])


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("victim", ["a user's", "an older one of the operator", "not JSON"])
async def test_edited_annotation_gets_no_other_object_deleted(server, collector, victim):
    """When a user edits the list in the annotation, no object that the finalizer has not created should be deleted."""
    await run_finalizer(server, MAKERS["apply"], result=Requeue.after(60))
    other = config_map("other", namespace="shop")
    if victim == "a user's":
        server.create(CONFIG_MAPS, other)
    else:
        server.create(WEBSITES, website("b"))
        await once(server, lambda _, context: context.apply(CONFIG_MAPS, other, owned=False))
        old = server.get(CONFIG_MAPS, "other", namespace="shop")
        old["metadata"]["creationTimestamp"] = "2000-01-01T00:00:00Z"
        server.put_raw(CONFIG_MAPS, "other", lambda _version: json.dumps(old).encode(), namespace="shop")
    uid = server.get(CONFIG_MAPS, "other", namespace="shop")["metadata"]["uid"]
    ((name, text),) = server.get(WEBSITES, "a", namespace="shop")["metadata"]["annotations"].items()
    forged = "[" if victim == "not JSON" else json.dumps([json.loads(text)[0] | {"key": "shop/other", "uid": uid}])
    server.patch(WEBSITES, "a", {"metadata": {"annotations": {name: forged}}}, namespace="shop")
    await run_finalizer(server)
    collector.settle()
    assert "a" not in [one["metadata"]["name"] for one in server.objects(WEBSITES)]
    assert "other" in [one["metadata"]["name"] for one in server.objects(CONFIG_MAPS)]


# ---------------------------------------------------------------------- a kind that is no longer served

BACKUPS = Resource("backups.test", "v1", "backups", kind="Backup")


def make_backup(context):
    return context.apply(BACKUPS, {"metadata": {"name": "last"}, "spec": {"full": True}})


@pytest.fixture
async def _backup(server, _terminating):
    """An earlier process has created a Backup in the finalizer, and has listed it in the annotation."""
    server.add_resource(BACKUPS)
    await run_finalizer(server, make_backup, result=Requeue.after(60))


def is_finalized(server):
    return "a.test/f" not in server.get(WEBSITES, "a", namespace="shop")["metadata"]["finalizers"]


@pytest.mark.usefixtures("_backup")
@pytest.mark.parametrize("foreground_ends", [True, False])
async def test_entry_of_a_removed_kind_is_dropped(server, collector, caplog, foreground_ends):
    """When the annotation names a kind that is no longer served, the finalizer should be removed, with a warning."""
    server.remove_resource(BACKUPS)
    if foreground_ends:
        collector.settle()
    await run_finalizer(server)
    collector.settle()
    assert server.objects(WEBSITES) == []
    (warning,) = warnings(caplog)
    assert "backups.v1.backups.test shop/last gets no owner, because the server no longer serves its kind" in warning


async def test_finalizer_may_uninstall_a_kind_that_it_has_used(server):
    """When a finalizer creates an object and then its kind is uninstalled, that process should remove the finalizer."""
    server.add_resource(BACKUPS)

    async def uninstall(_context):
        server.remove_resource(BACKUPS)

    await run_finalizer(server, first_time(make_backup), first_time(uninstall))
    assert is_finalized(server)


@pytest.mark.quick_cases(1)
@pytest.mark.usefixtures("_backup")
@pytest.mark.parametrize(
    ("path", "status"),
    [("/apis", 403), ("/apis", 404), ("/apis", 503), ("/apis/backups.test/v1", 503), ("/readyz", 500)],
)
async def test_failed_discovery_keeps_the_entry(server, path, status):
    """When a proxy responds with 404 and discovery fails, the finalizer should stay until the object has its owner."""
    rules = [
        server.faults.add(match(resource=BACKUPS), faults.Answer(404, "no route"), times=None),
        server.faults.add(match(when=lambda request: request.path == path), faults.Answer(status), times=None),
    ]
    await run_finalizer(server)
    assert all(rule.hits for rule in rules)
    assert not is_finalized(server)
    server.faults.clear()
    await run_finalizer(server)
    assert (is_finalized(server), owners(server.objects(BACKUPS)[0])) == (True, ["a"])


@pytest.mark.usefixtures("_backup")
async def test_404_for_a_served_kind_keeps_the_entry(server):
    """When a proxy responds with 404 for a kind that discovery lists, the object should get its owner in a retry."""
    server.faults.add(match(resource=BACKUPS), faults.Answer(404, "no route"))
    await run_finalizer(server)
    assert (is_finalized(server), owners(server.objects(BACKUPS)[0])) == (True, ["a"])


@pytest.mark.usefixtures("_backup")
async def test_object_gets_its_owner_in_the_version_that_is_served(server, caplog):
    """When the kind is now served only in another version, the object should get its owner through that version."""
    (backup,) = server.objects(BACKUPS)
    newer = Resource("backups.test", "v2", "backups", kind="Backup")
    server.remove_resource(BACKUPS)
    server.add_resource(newer)
    stored = json.dumps(backup).replace("backups.test/v1", "backups.test/v2").encode()
    server.put_raw(newer, "last", lambda _version: stored, namespace="shop")
    await run_finalizer(server)
    assert (is_finalized(server), owners(server.objects(newer)[0]), warnings(caplog)) == (True, ["a"], [])
