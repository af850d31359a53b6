"""Diagnosing rejected writes: a proxy's 404, a defaulted field, and an object without managedFields."""

import asyncio

import pytest

from informer import ApiError
from informer.testing import faults, match
from tests.controller.operating import CACHES, CONFIG_MAPS, WEBSITES, config_map, reference, website
from tests.controller.writes.stepping import is_write, stepping, warnings

PROXY_404 = faults.Answer(404, "<html><h1>404 Not Found</h1></html>", content_type="text/html")
FIRST = ["before-first-apply"]


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


async def test_proxy_404_does_not_count_as_a_successful_delete(server):
    """When a finalizer function deletes a ConfigMap and gets a 404 from a proxy instead of the API server, the delete
    should be retried before the finalizer is removed.
    """
    server.create(CONFIG_MAPS, config_map(namespace="shop"))
    server.faults.add(match("delete", CONFIG_MAPS), PROXY_404)

    async def finalize(_, context):
        await context.delete(CONFIG_MAPS, "c", foreign=True)

    async with stepping(server, lambda _, controller: controller.finalizer("a.test/f", finalize)):
        await asyncio.sleep(1)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(5)
    assert [one.status for one in server.requests if one.verb == "delete"] == [404, 200]
    assert (server.objects(CONFIG_MAPS), server.objects(WEBSITES)) == ([], [])


async def test_proxy_404_on_a_status_patch_does_not_blame_the_crd(server):
    """When `Context.patch_status` on a custom resource gets a 404 from a proxy, the error should not claim that the
    resource's CRD lacks the status subresource.
    """
    server.faults.add(match(subresource="status"), PROXY_404)
    async with stepping(server) as step:
        with pytest.raises(ApiError, match="404") as caught:
            await step(lambda context: context.patch_status({"a": 1}))
    assert "CRD" not in str(caught.value)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("field", "reason", "strategy", "has_advice"),
    [
        ("spec.strategy.rollingUpdate", "FieldValueForbidden", {"type": "Recreate"}, True),
        ("spec.strategy.rollingUpdate", "FieldValueForbidden", {"type": "Recreate", "rollingUpdate": {}}, False),
        ("spec.strategy.rollingUpdate", "FieldValueInvalid", {"type": "Recreate"}, False),
        ("spec.containers[0].probe.exec", "FieldValueForbidden", {"type": "Recreate"}, False),
        ("spec.strategy.type.Update", "FieldValueForbidden", {"type": "Recreate"}, False),
        ("spec.strategy.other", "FieldValueForbidden", {"type": "Recreate"}, False),
        ("spec.strategy.rollingUpdate", "FieldValueForbidden", {}, False),
    ],
)
async def test_error_suggests_removing_a_forbidden_defaulted_field(server, field, reason, strategy, has_advice):
    """When an apply is rejected because of a leftover server default, such as `rollingUpdate` after a switch to the
    Recreate strategy, the error should show the patch that removes that field.
    """
    entry = {"manager": "websites", "operation": "Apply", "fieldsV1": {"f:spec": {}}}
    metadata = {"name": "b", "namespace": "shop", "managedFields": [entry]}
    live = {"metadata": metadata, "spec": {"strategy": {"type": "RollingUpdate", "rollingUpdate": {}}}}
    causes = [
        {"field": "spec.size", "reason": "FieldValueInvalid"},
        {"field": field, "reason": reason, "message": "may not be specified"},
    ]
    server.faults.add(match(name="b", when=is_write), faults.status_answer(422, "Invalid", "invalid", causes=causes))
    server.faults.add(match(name="b"), faults.Answer(200, live))
    body = {"metadata": {"name": "b"}, "spec": {"strategy": strategy}}
    async with stepping(server) as step:
        with pytest.raises(ApiError) as caught:
            await step(lambda context: context.apply(WEBSITES, body, owned=False, adopt=True))
    advice = 'context.patch_object() with {"spec": {"strategy": {"type": …, "rollingUpdate": None}}}'
    assert caught.value.message.endswith(advice if has_advice else "invalid")


@pytest.mark.parametrize(
    ("message", "has_advice"),
    [("only allowed for updateStrategy 'RollingUpdate'", True), ("must be greater than minReadySeconds", False)],
)
async def test_error_suggests_removal_only_if_the_field_must_be_absent(server, message, has_advice):
    """When a leftover field on the live object makes an apply fail with 422, the error should suggest removing that
    field, unless the API server objects only to the field's value.
    """
    entry = {"manager": "websites", "operation": "Apply", "fieldsV1": {"f:spec": {}}}
    live = {"metadata": {"name": "b", "namespace": "shop", "managedFields": [entry]}, "spec": {"kept": 1}}
    causes = [{"field": "spec.kept", "reason": "FieldValueInvalid", "message": message}]
    server.faults.add(match(name="b", when=is_write), faults.status_answer(422, "Invalid", "invalid", causes=causes))
    server.faults.add(match(name="b"), faults.Answer(200, live))
    async with stepping(server) as step:
        with pytest.raises(ApiError) as caught:
            await step(
                lambda context: context.apply(
                    WEBSITES, {"metadata": {"name": "b"}, "spec": {"type": "x"}}, owned=False, adopt=True
                )
            )
    assert ('"kept": None' in caught.value.message) == has_advice


@pytest.fixture
def untracked(server):
    server.create(CONFIG_MAPS, {"metadata": {"name": "c", "namespace": "shop"}, "data": {"old": "1"}})
    assert not server.objects(CONFIG_MAPS)[0]["metadata"].get("managedFields")


@pytest.mark.quick_cases(1)
@pytest.mark.usefixtures("untracked")
@pytest.mark.parametrize("setup", CACHES.values(), ids=CACHES)
async def test_apply_can_remove_old_fields_from_an_object_without_managed_fields(server, setup, caplog):
    """When an object has no managedFields and `Context.apply` is asked to take over its existing fields, a single apply
    should remove the fields that are not in the applied manifest.
    """
    async with stepping(server, setup) as step:
        result = await step(lambda context: context.apply(CONFIG_MAPS, config_map(), adopt=True, take_fields_of=FIRST))
    assert step.requests.endswith("peek!, patch!, apply!")
    assert step.requests.count("apply!") - step.requests.count("apply! 409") == 1
    assert (result["data"], [one["manager"] for one in result["metadata"]["managedFields"]]) == (
        {"a": "b"},
        ["websites"],
    )
    assert warnings(caplog) == []


@pytest.mark.usefixtures("untracked")
async def test_another_controllers_object_is_protected_even_without_managed_fields(server):
    """When a ConfigMap's ownerReferences name another controller, `Context.apply` should raise ValueError instead of
    taking over the ConfigMap's fields, even if no field manager owns them.
    """
    owner = reference(server.create(WEBSITES, website("b")), controller=True)
    server.patch(CONFIG_MAPS, "c", {"metadata": {"ownerReferences": [owner], "managedFields": [{}]}}, namespace="shop")
    async with stepping(server) as step:
        with pytest.raises(ValueError, match="another controller"):
            await step(lambda context: context.apply(CONFIG_MAPS, config_map(), owned=False, take_fields_of=FIRST))
    assert server.objects(CONFIG_MAPS)[0]["data"] == {"old": "1"}


@pytest.mark.usefixtures("untracked")
async def test_422_for_a_field_without_a_manager_suggests_taking_it_over(server):
    """When an apply gets a 422 because of an existing field that no field manager owns, the error should tell the
    caller which argument to pass to take over that field.
    """
    rejection = faults.status_answer(422, "Invalid", "invalid", causes=[{"field": "data.old"}])
    server.faults.add(match(name="c", when=is_write), rejection)
    async with stepping(server) as step:
        with pytest.raises(ApiError, match=r"take_fields_of=\['before-first-apply'\]"):
            await step(lambda context: context.apply(CONFIG_MAPS, config_map(), owned=False, adopt=True))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("field", "message", "dry_runs"),
    [
        ("spec.size", "must be positive", 0),
        ("spec.same[0].name", "may not be empty", 0),
        ("spec.changed[0].name", "may not be empty", 1),
        ("spec.probe.exec", "may not specify more than 1 handler type", 1),
        ("spec.probe.exec", "is invalid", 0),
    ],
)
async def test_422_is_diagnosed_by_dry_run_only_if_a_stored_field_may_clash(server, field, message, dry_runs):
    """When `Context.apply` gets a 422, it should investigate with a dry run only if a leftover field may be the cause,
    such as an old `httpGet` in a probe that now uses `exec`.
    """
    stored = website("b", size=1, same=[{"name": ""}], changed=[{"name": "a", "value": "1"}], probe={"httpGet": {}})
    body = website("b", size=-1, same=[{"name": ""}], changed=[{"name": "a"}], probe={"exec": {}})
    server.create(WEBSITES, stored)
    rejection = faults.status_answer(422, "Invalid", "invalid", causes=[{"field": field, "message": message}])
    server.faults.add(match(name="b", when=is_write), rejection)
    async with stepping(server) as step:
        with pytest.raises(ApiError, match="invalid"):
            await step(lambda context: context.apply(WEBSITES, body, owned=False, adopt=True))
    managers = [one.query["fieldManager"] for one in server.requests if one.name == "b"]
    assert managers == ["websites", "websites", *["websites/dry-run"] * dry_runs]


async def test_422_for_a_shared_apply_suggests_an_edit(server):
    """When a shared apply gets a 422 because of another manager's field, the error should name `edit`, because
    `take_fields_of` cannot be combined with `shared=True`.
    """
    server.create(CONFIG_MAPS, {"metadata": {"name": "c", "namespace": "shop"}})
    server.patch(CONFIG_MAPS, "c", {"data": {"old": "1"}}, namespace="shop")
    rejection = faults.status_answer(422, "Invalid", "invalid", causes=[{"field": "data.old"}])
    server.faults.add(match(name="c", when=is_write), rejection)
    async with stepping(server) as step:
        with pytest.raises(ApiError, match=r"To remove them, call context\.edit\(\)"):
            await step(lambda context: context.apply(CONFIG_MAPS, config_map(), shared=True))
