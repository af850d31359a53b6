"""Which 404 responses mean that an object is gone."""

import asyncio
import pickle

import pytest

from informer import ApiError, KubeObject, QuarantinedObject
from informer._core.errors import is_gone, not_served
from informer.controller import Context
from informer.resources import CLUSTER_ROLES
from informer.testing import FakeApiServer, faults, match
from informer.testing._apiserver.api_errors import status_body
from tests.controller.operating import CONFIG_MAPS, WEBSITES, operating, website
from tests.sending import request


def status(message: str, **details: str) -> faults.Answer:
    """Return a 404 whose body is a Status."""
    return faults.Answer(404, status_body(404, "NotFound", message, details=details))


NOT_ABOUT_THE_OBJECT = {
    "HTML page": faults.Answer(404, "<html>404 Not Found</html>", content_type="text/html"),
    "page that quotes the name": faults.Answer(404, 'route "a" not found', content_type="text/plain"),
    "empty body": faults.Answer(404),
    "JSON of a gateway": faults.Answer(404, {"message": "no Route matched with those values"}),
    "Go's default handler": faults.Answer(404, "404 page not found", content_type="text/plain"),
    "unknown path": status("the server could not find the requested resource"),
    "unknown path, forwarded": status("the server could not find the requested resource (get configmaps a)", name="a"),
    "unknown cluster": status('clusters.example.test "c-1" not found', name="c-1"),
    "unknown cluster, no details": status('Kubernetes cluster "c-1" not found'),
}
ABOUT_THE_OBJECT = {
    "the API server's own": faults.Pass(),
    "its namespace": status('namespaces "shop" not found', name="shop"),
    "injected with its name": faults.status_answer(404, "NotFound", 'configmaps "a" not found'),
    "injected without a name": faults.status_answer(404, "NotFound", "gone"),
}


async def error_of(server: FakeApiServer, path: str, fault: faults.Fault) -> ApiError:
    """Return the error of a GET that meets a fault."""
    server.faults.add(match("get"), fault)
    async with server.api_client() as api:
        with pytest.raises(ApiError) as raised:
            await request(api, "GET", path, timeout=5)
    assert raised.value.status == 404
    return raised.value


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("case", NOT_ABOUT_THE_OBJECT | ABOUT_THE_OBJECT)
async def test_404_means_gone_only_if_its_status_says_so(server: FakeApiServer, case: str) -> None:
    """When a request gets a 404, `is_gone` should be true only if the response is a Kubernetes Status about the object,
    and not, for example, a proxy's error page. Pickling the error should not change the result.
    """
    error = await error_of(server, CONFIG_MAPS.path("shop", "a"), (NOT_ABOUT_THE_OBJECT | ABOUT_THE_OBJECT)[case])
    assert is_gone(error) == is_gone(pickle.loads(pickle.dumps(error))) == (case in ABOUT_THE_OBJECT)
    assert is_gone(error, "a") == (case in {"the API server's own", "injected with its name"})


@pytest.mark.parametrize("name", ["system:a", 'a "b"  c', "ä"])
async def test_missing_object_is_recognized_if_its_name_has_special_characters(
    server: FakeApiServer, name: str
) -> None:
    """When the API server returns 404 for an object with special characters in its name, such as "system:a", `is_gone`
    should still conclude from the error that the object does not exist.
    """
    server.add_resource(CLUSTER_ROLES)
    error = await error_of(server, CLUSTER_ROLES.path(None, name), faults.Pass())
    assert is_gone(error)
    assert is_gone(error, name)


def test_404_error_created_in_code_counts_as_a_deleted_object() -> None:
    """When code creates a plain `ApiError(status=404)` without any HTTP response, `is_gone` should take that error to
    mean that the object was deleted.
    """
    assert is_gone(ApiError("x", status=404))
    assert not is_gone(ApiError('pods "a" not found', status=500))
    assert not is_gone(not_served("the server has no widgets"))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("case", NOT_ABOUT_THE_OBJECT)
async def test_a_finalizer_retries_its_delete(server: FakeApiServer, case: str) -> None:
    """When a finalizer's cleanup function tries to delete a ConfigMap and gets a 404 from a proxy, the controller
    should retry until the ConfigMap is deleted. Such a 404 does not prove that the ConfigMap is gone.
    """
    server.create(WEBSITES, website())
    server.create(CONFIG_MAPS, {"metadata": {"name": "a", "namespace": "shop"}})

    async def reconcile(_obj: KubeObject, _context: Context) -> None:
        """Do nothing."""

    async def finalize(_obj: KubeObject | QuarantinedObject, context: Context) -> None:
        await context.delete(CONFIG_MAPS, "a", foreign=True)

    async with operating(server, reconcile, lambda _manager, made: made.finalizer("example.test/dns", finalize)):
        await asyncio.sleep(1)
        server.faults.add(match("delete", CONFIG_MAPS), NOT_ABOUT_THE_OBJECT[case])
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(5)
    assert (server.objects(WEBSITES), server.objects(CONFIG_MAPS)) == ([], [])
