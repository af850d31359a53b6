"""A cleanup neither leaks an object silently, nor deletes data that a user has just added."""

import asyncio
import logging

import pytest

from eviction import Requeue
from informer import ApiError, Resource
from informer.testing import match
from tests.controller.operating import CACHES, CONFIG_MAPS, EVENTS, WEBSITES, config_map, owning, reference, website
from tests.controller.writes.stepping import CONFLICT, before_writes, stepping, touch

CLAIMS = Resource("", "v1", "persistentvolumeclaims", kind="PersistentVolumeClaim")
HAND_OVER = "kube-informer/handed-over-to"
KUBERNETES = "kube-controller-manager"
HOLD = ["a.test/hold"]
CHECKED_ONCE = "delete 409, list, delete"
"""The requests for an unowned object that keeps changing. The one read shows that no person has handed it over."""

every_cache = pytest.mark.parametrize("setup", CACHES.values(), ids=CACHES)


@pytest.fixture(autouse=True)
def site(server):
    server.add_resource(CLAIMS)
    return server.create(WEBSITES, website())


def deleting(resource=CONFIG_MAPS, name="c", **options):
    return lambda context: context.delete(resource, name, **options)


def entry(manager, operation, fields):
    """Return an entry of `managedFields`."""
    return {
        "manager": manager,
        "operation": operation,
        "apiVersion": "v1",
        "fieldsType": "FieldsV1",
        "fieldsV1": fields,
    }


def credit(server, resource, obj, written):
    """Replace the entry that the test's own write has left in an object's `managedFields`."""
    others = [one for one in obj["metadata"]["managedFields"] if one["manager"] not in {"test", written["manager"]}]
    server.update(resource, obj | {"metadata": obj["metadata"] | {"managedFields": [*others, written]}})


def warnings(caplog):
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]


async def finalize(server, act):
    """Delete the Website, whose finalizer calls a function three times and then finishes."""
    results = [Requeue.DONE, Requeue.after(100), Requeue.after(1)]

    async def clean_up(_, context):
        await act(context)
        return results.pop()

    async with stepping(server, lambda _, controller: controller.finalizer("a.test/f", clean_up)):
        await asyncio.sleep(1)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(200)


# ---------------------------------------------------------------------- the claims of a StatefulSet


def create_claim(server, manager=KUBERNETES, **metadata):
    metadata["managedFields"] = [entry(manager, "Update", {"f:spec": {"f:accessModes": {}}})]
    body = {"metadata": {"name": "data-db-1", "namespace": "shop", **metadata}, "spec": {"accessModes": ["RWO"]}}
    return server.create(CLAIMS, body)


def deleting_claim(**options):
    return deleting(CLAIMS, "data-db-1", **options)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("foreign", [None, False])
@pytest.mark.parametrize("manager", [KUBERNETES, "k3s", "kubelite"])
@pytest.mark.parametrize("options", [{}, {"managed_fields": False}, {"metadata_only": True}, {"label_selector": "a"}])
async def test_claim_of_a_stateful_set_is_refused(server, options, manager, foreign):
    """When Kubernetes has created a claim that has no owner, it should raise and not advise `foreign=False`."""
    claim = create_claim(server, manager)
    async with stepping(server, owning(CLAIMS, **options)) as step:
        with pytest.raises(
            ValueError, match="RetentionPolicy.*scaled away.*foreign=True.*nobody.*kubectl annotate"
        ) as refusal:
            await step(deleting_claim(foreign=foreign))
    assert "foreign=False" not in str(refusal.value)
    assert server.objects(CLAIMS) == [claim]


@pytest.mark.parametrize("kind", ["terminating", "owned", "provided"])
async def test_other_claim_is_left_without_an_error(server, site, kind):
    """When a claim is terminating, has an owner or comes from a user, `foreign=False` should leave it."""
    if kind == "terminating":
        create_claim(server, finalizers=HOLD)
        server.delete(CLAIMS, "data-db-1", namespace="shop")
    elif kind == "owned":
        create_claim(server, ownerReferences=[reference(server.create(CONFIG_MAPS, config_map(namespace="shop")))])
    else:
        create_claim(server, "kubectl-create")
        bound = server.patch(CLAIMS, "data-db-1", {"spec": {"volumeName": "v"}}, namespace="shop")
        credit(server, CLAIMS, bound, entry(KUBERNETES, "Update", {"f:spec": {"f:volumeName": {}}}))
    before = server.objects(CLAIMS)
    async with stepping(server) as step:
        await step(deleting_claim(foreign=False))
    assert server.objects(CLAIMS) == before


@pytest.mark.parametrize("choice", ["listing", "uid", "foreign"])
async def test_chosen_claim_is_deleted(server, choice):
    """When the caller has listed a StatefulSet's claim, or passes its uid or `foreign=True`, it should delete it."""
    uid = create_claim(server)["metadata"]["uid"]
    async with stepping(server, owning(CLAIMS)) as step:

        async def act(context):
            if choice == "listing":
                step.manager.factory.informer(CLAIMS).lister.list()
            await deleting_claim(**{"uid": {"uid": uid}, "foreign": {"foreign": True}}.get(choice, {}))(context)

        assert await step.sends(act) == "delete"
    assert server.objects(CLAIMS) == []


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("foreign", [None, False])
@pytest.mark.parametrize(
    ("value", "claims", "websites"), [("websites/{uid}", 0, 0), ("nobody", 1, 0), ("websites/restored", 1, 1)]
)
async def test_person_decides_about_a_claim(server, value, claims, websites, foreign):
    """When a person has handed this very claim to the operator or to nobody, it should let the cleanup finish."""
    annotations = {HAND_OVER: value.format(uid=create_claim(server)["metadata"]["uid"])}
    server.patch(CLAIMS, "data-db-1", {"metadata": {"annotations": annotations}}, namespace="shop")
    await finalize(server, deleting_claim(foreign=foreign))
    assert (len(server.objects(CLAIMS)), len(server.objects(WEBSITES))) == (claims, websites)
    causes = [event["message"].partition("failed with ")[2] for event in server.objects(EVENTS)]
    cause = "ValueError (persistentvolumeclaims.v1 data-db-1 was created for a StatefulSet and has no owner)"
    assert causes == [f"{cause}; see its log"] * websites


# ---------------------------------------------------------------------- objects that a cleanup leaves


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("namespace", "subject"), [("shop", "configmaps.v1 c"), ("bank", "one of the configmaps.v1")])
async def test_finalizer_warns_once_about_an_object_that_it_leaves(server, caplog, namespace, subject):
    """When a finalizer leaves an object several times, it should warn once, and name no other namespace in the Event."""
    server.create(CONFIG_MAPS, config_map(namespace=namespace))
    await finalize(server, deleting(namespace=namespace, foreign=False))
    [warning], [event] = warnings(caplog), server.objects(EVENTS)
    assert f"does not delete configmaps.v1 {namespace}/c" in warning
    assert (event["type"], event["reason"], event["count"]) == ("Warning", "NotDeleted", 1)
    assert event["message"] == f"{subject} belongs to someone else, so it is not deleted"
    assert server.objects(WEBSITES) == []


async def test_finalizer_warns_about_each_object(server, caplog):
    """When a finalizer leaves two objects, it should warn about both."""
    for name in "cd":
        server.create(CONFIG_MAPS, config_map(name, namespace="shop"))
    await finalize(server, lambda context: asyncio.gather(*(deleting(name=n, foreign=False)(context) for n in "cd")))
    assert len(warnings(caplog)) == len(server.objects(EVENTS)) == 2


async def test_warnings_of_the_program_do_not_suppress_the_event(server):
    """When the program has used up an object's allowance of Warning Events, it should still record `NotDeleted`."""
    server.create(CONFIG_MAPS, config_map(namespace="shop"))

    async def act(context):
        for _ in range(30):
            context.event("ApplyFailed", "the name is taken", warning=True)
        await deleting(foreign=False)(context)

    await finalize(server, act)
    assert sorted(event["reason"] for event in server.objects(EVENTS)) == ["ApplyFailed", "NotDeleted"]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("case", ["ordinary reconcile", "terminating", "kept by a person"])
async def test_object_that_cannot_leak_causes_no_warning(server, caplog, case):
    """When another reconcile follows, or the object is terminating or kept on purpose, it should not warn."""
    annotations = {HAND_OVER: "nobody"} if case == "kept by a person" else {}
    server.create(CONFIG_MAPS, config_map(namespace="shop", finalizers=HOLD, annotations=annotations))
    if case == "terminating":
        server.delete(CONFIG_MAPS, "c", namespace="shop")
    before = server.objects(CONFIG_MAPS)
    if case == "ordinary reconcile":
        async with stepping(server) as step:
            await step(deleting(foreign=False))
    else:
        await finalize(server, deleting(foreign=False))
    assert (warnings(caplog), server.objects(EVENTS), server.objects(CONFIG_MAPS)) == ([], [], before)


# ---------------------------------------------------------------------- objects that have no other field manager


def add_data(server, manager, value="1"):
    """Let a field manager apply a key that has its own name."""
    key = manager.replace("/", "-")
    changed = server.patch(CONFIG_MAPS, "c", {"data": {key: value}}, namespace="shop")
    credit(server, CONFIG_MAPS, changed, entry(manager, "Apply", {"f:data": {f"f:{key}": {}}}))


@pytest.fixture
def unmarked(server):
    """Create an object that has nothing but a shared apply of the operator, as an early release has left it."""
    entries = [entry("websites/websites/shop/a", "Apply", {"f:data": {"f:a": {}}})]
    server.create(CONFIG_MAPS, config_map(namespace="shop", managedFields=entries))


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.usefixtures("unmarked")
@pytest.mark.parametrize("moment", ["before the read", "before the request"])
async def test_data_that_a_user_has_just_added_is_kept(server, setup, moment):
    """When a user adds data to an object that had only the operator's fields, it should not delete the object."""

    async def act(context):
        if moment == "before the read":
            add_data(server, "user")  # no cache has this yet
        else:
            before_writes(server, lambda: add_data(server, "user"), name="c")
        await context.delete(CONFIG_MAPS, "c")

    async with stepping(server, setup) as step:
        with pytest.raises(ValueError, match="someone else"):
            await step(act)
    assert "user" in server.get(CONFIG_MAPS, "c", namespace="shop")["data"]


async def test_content_that_a_user_has_just_added_beside_our_label_is_kept(server):
    """When a user fills an object of a reconciled kind that had only the operator's label, it should not delete it."""
    entries = [entry("websites", "Apply", {"f:metadata": {"f:labels": {"f:a": {}}}})]
    metadata = {"name": "b", "namespace": "shop", "labels": {"a": "b"}, "managedFields": entries}
    server.create(WEBSITES, {"metadata": metadata})
    before_writes(server, lambda: server.patch(WEBSITES, "b", {"spec": {"a": "b"}}, namespace="shop"), name="b")
    async with stepping(server) as step:
        with pytest.raises(ValueError, match="someone else"):
            await step(deleting(WEBSITES, "b"))
    assert server.get(WEBSITES, "b", namespace="shop")["spec"] == {"a": "b"}


@pytest.mark.quick_cases(2)
@every_cache
@pytest.mark.usefixtures("unmarked")
@pytest.mark.parametrize("count", [0, 1, 8])
async def test_shared_apply_of_another_parent_causes_a_retry(server, setup, count):
    """When other parents apply to the object between the check and the DELETE, it should check again and delete it."""
    values = iter(range(count))
    if count:
        before_writes(server, lambda: add_data(server, "websites/websites/shop/b", str(next(values))), count, name="c")
    async with stepping(server, setup) as step:
        assert len((await step.sends(deleting())).split(", ")) <= 2 * (count + 1)
    assert server.objects(CONFIG_MAPS) == []


@pytest.mark.usefixtures("unmarked")
async def test_object_that_never_rests_is_not_deleted(server):
    """When the object changes before every DELETE, it should fail at the time limit rather than drop the precondition."""
    values = iter(range(1000))
    before_writes(server, lambda: add_data(server, "websites/websites/shop/b", str(next(values))), None, name="c")
    async with stepping(server) as step:
        with pytest.raises(ApiError, match="conflict.s. with other changes"):
            await step(deleting())
    assert next(values) < 60
    assert server.objects(CONFIG_MAPS)


@pytest.mark.usefixtures("unmarked")
@pytest.mark.parametrize("cause", ["the caller's version", "admission"])
async def test_other_conflict_is_not_retried(server, cause):
    """When a conflict does not come from the library's own precondition, it should raise that conflict at once."""
    version = server.get(CONFIG_MAPS, "c", namespace="shop")["metadata"]["resourceVersion"]
    add_data(server, "websites/websites/shop/b")
    if cause == "admission":
        version = ""
        server.faults.add(match("delete"), CONFLICT)
    async with stepping(server) as step:
        with pytest.raises(ApiError, match="409"):
            await step(deleting(resource_version=version))
    assert sum(request.verb == "delete" for request in server.requests) == 1


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("options", [{}, {"owned": False}, {"shared": True}], ids=["child", "unowned", "shared"])
async def test_child_or_marked_object_is_deleted_while_it_changes(server, options):
    """When a cached object stays ours whatever a user adds, a child should need no read, and any other object one."""
    async with stepping(server, owning()) as step:
        await step(lambda context: context.apply(CONFIG_MAPS, config_map(), **options))
        before_writes(server, lambda: add_data(server, "user", server.resource_version), times=None, name="c")
        assert await step.sends(deleting()) == (CHECKED_ONCE if options else "delete")
    assert server.objects(CONFIG_MAPS) == []


@pytest.mark.parametrize("verb", ["create", "get_or_create"])
async def test_created_object_stays_ours_after_its_reconcile_has_labelled_it(server, verb):
    """When the operator has created an object of a reconciled kind and applied a label, changes should not delay its deletion."""
    label = entry("websites", "Apply", {"f:metadata": {"f:labels": {"f:a": {}}}})
    async with stepping(server) as step:
        await step(lambda context: getattr(context, verb)(WEBSITES, website("b"), owned=False))
        labelled = server.patch(WEBSITES, "b", {"metadata": {"labels": {"a": "b"}}}, namespace="shop")
        credit(server, WEBSITES, labelled, label)
        before_writes(server, lambda: touch(server, WEBSITES, "b"), times=None, name="b")
        assert await step.sends(deleting(WEBSITES, "b")) == CHECKED_ONCE
    assert len(server.objects(WEBSITES)) == 1


# ---------------------------------------------------------------------- get_or_create without an owner


@pytest.mark.quick_cases(1)
@every_cache
@pytest.mark.parametrize("namespace", ["shop", "bank"])
@pytest.mark.parametrize("content", [{}, {"data": {"a": "b"}}], ids=["only a name", "data"])
async def test_object_of_an_unowned_get_or_create_can_be_deleted(server, setup, content, namespace):
    """When `get_or_create` gets `owned=False`, it should create an object without an owner that stays the operator's."""
    body = {"metadata": {"name": "c", "namespace": namespace}, **content}
    async with stepping(server, setup) as step:
        created = await step(lambda context: context.get_or_create(CONFIG_MAPS, body, owned=False))
        server.patch(CONFIG_MAPS, "c", {"data": {"a": "edited"}}, namespace=namespace)
        found = await step(lambda context: context.get_or_create(CONFIG_MAPS, body, owned=False))
    assert (found.uid, found["data"], found.metadata.owner_references) == (created.uid, {"a": "edited"}, ())
    async with stepping(server, setup) as step:
        await step(deleting(namespace=namespace))
    assert server.objects(CONFIG_MAPS) == []
