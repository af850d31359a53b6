"""A patch refuses an instance that may have been read, and a status patch refuses one whose meaning is unclear."""

import asyncio
from typing import Any, Literal

import pytest
from attrs import define, evolve
from kubernetes_asyncio.client import V1Node, V1NodeSpec

from informer.controller import Condition
from tests.controller.operating import NODES, WEBSITES, once, website, writes
from tests.controller.writes.concurrent_edits import INITIAL, site_model
from tests.controller.writes.stored_instances import WEB, create, create_status, replaced, with_containers
from tests.controller.writes.test_status import POOLS
from tests.models.reading import REQUIRED, each_library, make
from tests.models.writing import reconciled, reconciled_status, run, written_back, written_status

READY = Condition("Ready", True, "Published")


def operations(*steps):
    """Return a write that sends a JSON Patch whose values are the first container."""

    def write(site, context):
        listed = [{"op": op, "path": f"/spec/{path}", "value": site.spec.containers[0]} for op, path in steps]
        return context.json_patch(WEBSITES, "a", listed)

    return write


REFUSED = {
    "whole": lambda site, context: context.patch(site),
    "part": lambda site, context: context.patch({"spec": site.spec}),
    "exact": lambda site, context: context.patch({"spec": site.spec}, exact=True),
    "items": lambda site, context: context.patch_object(WEBSITES, "a", {"spec": {"containers": site.spec.containers}}),
    "scale": lambda site, context: context.patch_object(WEBSITES, "a", {"spec": site.spec}, subresource="scale"),
    "replace": operations(("replace", "containers/0")),
    "add to a map": operations(("add", "main")),
    "remove and add": operations(("remove", "containers/0"), ("add", "containers/-")),
}


@pytest.mark.quick_cases(1)
@each_library
@pytest.mark.parametrize("write", REFUSED.values(), ids=REFUSED)
async def test_instance_of_a_model_is_refused(server, library, write):
    """When a patch has an instance of a class in the resource's model, it should raise, and name `edit` and a dict."""
    with pytest.raises(TypeError, match=r"part of a model.*context\.edit.*dict"):
        await reconciled(server, with_containers(library, name=(str, ""))[0], {"containers": [WEB]}, write)
    assert writes(server) == []


async def test_instance_from_a_get_is_refused(server):
    """When only `context.get` has used a model, a patch with one of its classes or a subclass should raise."""
    create(server, INITIAL)

    async def act(_, context):
        spec = (await context.get(WEBSITES, "a", model=site_model("attrs"))).spec
        for value in (spec, define(type("Larger", (type(spec),), {}))()):
            with pytest.raises(TypeError, match="part of a model"):
                await context.patch({"spec": value})

    await once(server, act)


@pytest.mark.parametrize("index", ["-", "1"])
async def test_json_patch_may_extend_a_list_with_an_instance(server, index):
    """When a JSON Patch only inserts an instance of a model's class, it should be sent."""
    write = operations(("add", f"containers/{index}"))
    found = await reconciled(server, with_containers("attrs", name=(str, ""))[0], {"containers": [WEB]}, write)
    assert found["spec"]["containers"] == [WEB, {"name": "web", "image": "web:1"}]


async def test_instance_that_no_model_reads_is_sent(server):
    """When a patch is a client's instance, and no model of that resource has its class, it should set its fields."""
    server.add_resource(NODES)
    server.create(NODES, {"metadata": {"name": "n"}, "spec": {"podCIDR": "a"}})
    patch = V1Node(spec=V1NodeSpec(unschedulable=True))
    await reconciled(server, site_model("attrs"), {}, lambda _, context: context.patch_object(NODES, "n", patch))
    assert server.get(NODES, "n")["spec"] == {"podCIDR": "a", "unschedulable": True}


@each_library
async def test_item_of_another_class_must_not_erase_fields(server, library):
    """When an item whose class no model reads would erase a stored item's `args`, the patch should raise."""
    create(server, {"containers": [WEB]})
    item = with_containers(library, name=(str, REQUIRED))[1](name="web", image="web:2")
    with pytest.raises(ValueError, match=r"would erase args from an item of spec\.containers"):
        await once(server, lambda _, context: context.patch({"spec": {"containers": [item]}}))
    assert writes(server) == []


# ---------------------------------------------------------------------- the status


@pytest.mark.quick_cases(2)
@each_library
@pytest.mark.parametrize("empty", [None, ()])
@pytest.mark.parametrize("replace", [False, True])
@pytest.mark.parametrize("typed", [False, True])
async def test_empty_conditions_erase_nothing(server, library, empty, replace, typed):
    """When a new status instance has no conditions, the stored conditions should stay."""
    create_status(server, {"conditions": [{"type": "Other"}]})
    status = make(library, phase=(str, ""), conditions=(tuple[dict[str, Any], ...] | None, empty))

    def act(_, context):
        return context.patch_status(status(phase="Ready", conditions=empty), replace=replace)

    await (run(server, make(library, status=(status, REQUIRED)), act) if typed else once(server, act))
    assert server.objects(WEBSITES)[0]["status"] == {"phase": "Ready", "conditions": [{"type": "Other"}]}


@pytest.mark.parametrize("stored", [[], [{"type": "Other"}]])
async def test_first_status_has_its_empty_conditions(server, stored):
    """When no conditions are stored, an empty list should be written, unless another client has just set some."""
    status = make("attrs", conditions=(list[dict[str, Any]], REQUIRED))

    async def act(_, context):
        if stored:
            with server.drop_events():
                server.patch(WEBSITES, "a", {"status": {"conditions": stored}}, namespace="shop")
        await context.patch_status(status(conditions=[]))

    found = await reconciled(server, make("attrs", status=(status | None, None)), {}, act)
    assert found["status"] == {"conditions": stored}


@pytest.mark.quick_cases(1)
@each_library
@pytest.mark.parametrize("left", [{}, {"https": 443}])
async def test_deleted_map_key_needs_replace(server, library, left):
    """When a status instance lacks a map key that was read, it should raise, and `replace=True` should remove the key."""
    status = make(library, ports=(dict[str, int], REQUIRED))

    async def act(site, context):
        del site.status.ports["http"]
        with pytest.raises(ValueError, match=r"status\.ports\.http.*replace=True"):
            await context.patch_status(site.status)
        assert writes(server) == []
        await context.patch_status(site.status, replace=True)

    found = await reconciled_status(
        server, make(library, status=(status, REQUIRED)), {"ports": left | {"http": 80}}, act
    )
    assert found["status"] == {"ports": left}


async def test_map_key_that_was_not_read_is_kept(server):
    """When another client adds a map key after the read, a status instance that lacks it should leave it alone."""
    status = make("attrs", ports=(dict[str, int], REQUIRED), zones=(list[str], REQUIRED))

    async def act(site, context):
        server.patch(WEBSITES, "a", {"status": {"ports": {"other": 1}}}, namespace="shop")
        await context.patch_status({}, READY)
        await context.patch_status(evolve(site.status, ports={"http": 81}, zones=["a"]))

    stored = {"ports": {"http": 80}, "zones": []}
    found = await reconciled_status(server, make("attrs", status=(status, REQUIRED)), stored, act)
    assert found["status"]["ports"] == {"http": 81, "other": 1}


async def test_status_from_before_an_edit_is_refused(server):
    """When a status instance has the value from before an edit, it should raise, and `replace=True` should set it back."""

    async def act(site, context):
        await context.edit(WEBSITES, "a", lambda obj: obj | {"status": INITIAL | {"size": 2}}, subresource="status")
        with pytest.raises(ValueError, match=r"has edited status\.size.*replace=True"):
            await context.patch_status(site.status)
        await context.patch_status(site.status, replace=True)
        await context.patch_status(site.status)

    assert (await reconciled_status(server, site_model("attrs"), INITIAL, act))["status"] == INITIAL


@pytest.mark.quick_cases(1)
@each_library
@pytest.mark.parametrize("read", ["get", "list"])
@pytest.mark.parametrize("earlier", ["nothing", "a label", "a condition", "the weight"])
async def test_status_from_a_lister_keeps_a_later_change(server, library, read, earlier):
    """When another client changes a status after a lister has returned it, a patch with that instance should keep the
    change, and should still set back what the reconcile itself has written in between.
    """
    server.add_resource(POOLS)
    server.create(POOLS, website("b"))
    server.patch(POOLS, "b", {"status": INITIAL}, namespace="shop")
    create(server, {})
    informers = []

    async def act(_, context):
        lister = informers[0].lister
        pool = lister.get("shop/b") if read == "get" else lister.list()[0]
        server.patch(POOLS, "b", {"status": {"size": 2, "limit": 3}}, namespace="shop")
        await asyncio.sleep(1)
        match earlier:
            case "a label":
                await context.patch_object(POOLS, "b", {"metadata": {"labels": {"a": "b"}}})
            case "a condition":
                await context.patch_object(POOLS, "b", {}, READY, subresource="status")
            case "the weight":
                await context.patch_object(POOLS, "b", {"status": {"weight": 2}}, subresource="status")
        status = replaced(pool.status, ports=[1, 2])
        return await context.patch_object(POOLS, "b", {"status": status}, subresource="status")

    def setup(manager, _controller):
        informers.append(manager.factory.informer(POOLS, model=site_model(library)))

    status = (await once(server, act, setup))["status"]
    assert len(status.pop("conditions", [])) == (earlier == "a condition")
    assert status == {"size": 2, "limit": 3, "weight": 1, "ports": [1, 2]}


# ---------------------------------------------------------------------- unions


def union_of(library):
    options = (dict[str, int] | None, None)
    git = make(library, "Git", url=(str, REQUIRED), options=options)
    bucket = make(library, "Bucket", bucket=(str, REQUIRED), depth=(int, 1), options=options)
    return git, bucket


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("library", ["attrs", "dataclass", "pydantic"])
@pytest.mark.parametrize("options", [None, {"b": 2}])
async def test_switched_union_is_read_as_the_new_class(server, library, options):
    """When a status switches a union to another class, the old class's fields should go, and the new defaults be set."""
    git, bucket = union_of(library)
    status = make(library, source=(git | bucket, REQUIRED))
    stored = {"source": {"url": "u", "options": {"a": 1}}}
    found = await written_back(
        server, status, stored, lambda it: setattr(it, "source", bucket(bucket="b", options=options))
    )
    assert found == {"source": {"bucket": "b", "depth": 1} | ({"options": options} if options else {})}


async def test_status_that_is_itself_a_union_keeps_its_conditions(server):
    """When the whole status is switched to another class, its conditions and undeclared fields should stay."""
    conditions = (list[dict[str, Any]] | None, None)
    failed = make("attrs", phase=(Literal["Failed"], "Failed"), error=(str, ""), conditions=conditions)
    done = make("attrs", phase=(Literal["Done"], "Done"))
    others = {"conditions": [{"type": "Other"}], "note": 1}
    model = make("attrs", status=(failed | done, REQUIRED))
    found = await reconciled_status(server, model, others | {"phase": "Failed", "error": "e"}, written_status(done()))
    assert found["status"] == others | {"phase": "Done"}


@pytest.mark.parametrize("is_own", [True, False])
async def test_apply_switches_a_union_only_if_it_has_set_the_old_fields(server, is_own):
    """When an apply switches a union, it should raise if another field manager would keep the old class's fields."""
    git, bucket = union_of("attrs")
    spec = make("attrs", source=(git | bucket | None, None))
    old = {"source": {"url": "u"}}

    async def act(site, context):
        await context.apply(WEBSITES, {"metadata": {"name": "a"}, "spec": old if is_own else {"size": 1}})
        await context.patch({"spec": old})
        body = {"metadata": {"name": "a"}, "spec": replaced(site.spec, source=bucket(bucket="b"))}
        if is_own:
            await context.apply(WEBSITES, body)
            return
        with pytest.raises(ValueError, match=r"cannot remove spec\.source\.url.*context\.edit"):
            await context.apply(WEBSITES, body)

    found = await reconciled(server, make("attrs", spec=(spec, REQUIRED)), {"size": 1}, act)
    assert found["spec"]["source"] == ({"bucket": "b", "depth": 1} if is_own else {"url": "u"})
