"""`Context.get`."""

import asyncio
import base64
import logging
import traceback

import attrs
import pytest
import yaml
from kubernetes_asyncio.client import V1ConfigMap

from informer import ApiError, Metadata, QuarantinedError, Resource
from informer.testing import faults, match
from tests.controller.operating import CONFIG_MAPS, NODES, SECRETS, WEBSITES, config_map, operating, owning, website
from tests.controller.writes.stepping import stepping

pydantic = pytest.importorskip("pydantic")

WIDGETS = Resource("example.test", "v1", "widgets", kind="Widget")
VAULTS = Resource("example.test", "v1", "vaults", kind="Vault", sensitive=True)
PASSWORD = "hunter2-hunter2"


@attrs.frozen
class Texts:
    metadata: Metadata
    data: dict[str, str]


@attrs.frozen
class Numbers:
    data: dict[str, int]


class PydanticNumbers(pydantic.BaseModel):
    data: dict[str, int]


@attrs.frozen
class Validated:
    data: dict[str, str]

    def __attrs_post_init__(self):
        raise ValueError(f"weak: {self.data}")


@attrs.define
class Part:
    name: str
    size: int


@attrs.define
class Spec:
    parts: list[Part]


@attrs.define
class Widget:
    spec: Spec


@pytest.fixture(autouse=True)
def _objects(server):
    for resource in (SECRETS, NODES, WIDGETS, VAULTS):
        server.add_resource(resource)
    server.create(WEBSITES, website())
    server.create(CONFIG_MAPS, config_map(namespace="shop"))


async def test_get_sends_one_request_even_for_a_cached_object(server):
    """When `Context.get` reads an object, it should send one GET even if the object is cached. The operator therefore
    needs the RBAC verb `get` for that resource.
    """
    async with stepping(server, owning()) as step:
        found = await step(lambda context: context.get(CONFIG_MAPS, "c"))
        assert (found.to_dict(), step.requests) == (server.get(CONFIG_MAPS, "c", namespace="shop"), "get")
        assert await step(lambda context: context.get(SECRETS, "missing", model=Texts)) is None
    verbs = {name: rule["verbs"] for rule in yaml.safe_load(server.role("r"))["rules"] for name in rule["resources"]}
    assert (verbs["secrets"], verbs["configmaps"]) == (["get"], ["get", "list", "watch"])


async def test_get_reads_other_namespaces_and_cluster_scoped_objects(server):
    """When `Context.get` is asked for a ConfigMap in another namespace or for a cluster-scoped Node, it should return
    that object.
    """
    server.create(CONFIG_MAPS, config_map(namespace="other"))
    server.create(NODES, {"metadata": {"name": "n"}})
    async with stepping(server) as step:
        assert (await step(lambda context: context.get(CONFIG_MAPS, "c", namespace="other"))).key == "other/c"
        assert (await step(lambda context: context.get(NODES, "n"))).key == "n"


@pytest.mark.parametrize("model", [Texts, V1ConfigMap])
async def test_get_returns_an_instance_of_the_model(server, model):
    """When `Context.get` is given a class as `model=`, such as V1ConfigMap, it should return the object as an instance
    of that class.
    """
    async with stepping(server) as step:
        found = await step(lambda context: context.get(CONFIG_MAPS, "c", model=model))
    assert (type(found), found.metadata.name, found.data) == (model, "c", {"a": "b"})


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(
    "answer",
    [
        faults.Answer(404, "<html>no route</html>", content_type="text/html"),
        faults.status_answer(404, "NotFound", "the server could not find the requested resource"),
        faults.status_answer(404, "NotFound", 'clusters "east" not found'),
        faults.status_answer(403, "Forbidden", "no"),
        faults.Answer(200, "<html>Log in</html>", content_type="text/html"),
        faults.Answer(200, b""),
        faults.Answer(200, config_map("another", namespace="shop")),
        faults.NoAnswer(),
    ],
)
async def test_inconclusive_response_raises_instead_of_returning_none(server, answer):
    """When a response neither contains the object nor proves that it is missing, such as a proxy's HTML 404 page,
    `Context.get` should raise ApiError instead of returning None.
    """
    server.faults.add(match("get", CONFIG_MAPS), answer)
    async with stepping(server) as step:
        with pytest.raises(ApiError, match="GET /api/v1/namespaces/shop/configmaps/c"):
            await step(lambda context: context.get(CONFIG_MAPS, "c"))


async def test_invalid_object_raises_quarantined_error(server):
    """When an object does not fit the class in `Context.get(model=...)`, the call should raise a QuarantinedError that
    names the invalid field and offers a `kubectl patch` command.
    """
    async with stepping(server) as step:
        with pytest.raises(QuarantinedError, match=r'shop/c exists but is quarantined: data\.a is "b"') as caught:
            await step(lambda context: context.get(CONFIG_MAPS, "c", model=Numbers))
    assert "kubectl patch" in caught.value.entry.fix_commands()[0]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("resource", [SECRETS, VAULTS], ids=str)
@pytest.mark.parametrize("model", [Numbers, PydanticNumbers, Validated, "corrupt", "error page"], ids=str)
async def test_errors_contain_no_sensitive_values(server, caplog, resource, model):
    """When `Context.get` fails for a Secret or another resource marked as sensitive, neither the exception nor the log
    should contain the object's data.
    """
    caplog.set_level(logging.DEBUG)
    encoded = base64.b64encode(PASSWORD.encode()).decode()
    metadata = {"name": "s", "namespace": "shop", "annotations": {"last-applied": PASSWORD}}
    server.create(resource, {"metadata": metadata, "data": {"password": encoded}})
    if model == "corrupt":
        raw = f'{{"metadata": {{"name": "s", "namespace": "shop"}}, "data": {PASSWORD}}}'
        server.put_raw(resource, "s", raw.encode(), namespace="shop")
    if model == "error page":
        server.faults.add(match("get", resource), faults.Answer(502, encoded), times=None)
    errors = []

    async def reconcile(_, context):
        try:
            await context.get(resource, "s", model=None if isinstance(model, str) else model)
        except Exception as error:
            errors.append(error)
            raise

    async with operating(server, reconcile):
        await asyncio.sleep(1)
    assert type(errors[0]) is (ApiError if model == "error page" else QuarantinedError)
    assert "shop/a failed" in caplog.text
    problems = getattr(getattr(errors[0], "entry", None), "problems", ())
    shown = f"{caplog.text} {traceback.format_exception(errors[0])} {vars(errors[0])} {problems}"
    assert PASSWORD not in shown
    assert encoded not in shown


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize(
    ("resource", "name", "options", "error", "message"),
    [
        (SECRETS, "", {}, ValueError, "not a valid object name"),
        (SECRETS, "..", {}, ValueError, "not a valid object name"),
        (SECRETS, "other/s", {}, ValueError, "pass the namespace as namespace="),
        (SECRETS, None, {}, TypeError, "must be a string, not NoneType"),
        (SECRETS, "s", {"namespace": "a/b"}, ValueError, "not a valid namespace name"),
        (NODES, "n", {"namespace": "shop"}, ValueError, "cluster-scoped"),
        ("secrets", "s", {}, TypeError, "resource must be a Resource"),
        (SECRETS, "s", {"model": int}, TypeError, "int"),
    ],
)
async def test_invalid_argument_raises_without_a_request(server, resource, name, options, error, message):
    """When `Context.get` has an invalid argument, such as an empty name or a namespace for a Node, it should raise an
    error that explains the mistake, and send no request.
    """
    async with stepping(server) as step:
        with pytest.raises(error, match=message):
            await step(lambda context: context.get(resource, name, **options))
        assert step.requests == ""


async def test_earlier_get_does_not_make_a_patch_a_noop(server):
    """When another client changes a value after `Context.get` has read it, a patch that restores the old value should
    be sent, and not skipped as a no-op.
    """

    async def restore(context):
        await context.get(CONFIG_MAPS, "c")
        server.patch(CONFIG_MAPS, "c", {"data": {"a": "changed"}}, namespace="shop")
        await context.patch_object(CONFIG_MAPS, "c", {"data": {"a": "b"}})

    async with stepping(server) as step:
        await step(restore)
    assert server.get(CONFIG_MAPS, "c", namespace="shop")["data"] == {"a": "b"}


async def test_get_does_not_refresh_the_precondition_of_an_exact_patch(server):
    """When another client edits the object being reconciled, `Context.patch(exact=True)` (optimistic concurrency)
    should fail with 409, even if the reconcile has since read the edit with `Context.get`.
    """

    async def patch(context):
        server.patch(WEBSITES, "a", {"spec": {"domain": "new.test"}}, namespace="shop")
        assert (await context.get(WEBSITES, "a"))["spec"] == {"domain": "new.test"}
        await context.patch({"spec": {"aliases": []}}, exact=True)

    async with stepping(server) as step:
        with pytest.raises(ApiError, match="409"):
            await step(patch)
