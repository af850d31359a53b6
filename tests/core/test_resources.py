"""The constants of `informer.resources`. `tests/real/test_resources_real.py` compares them with a server's discovery."""

import importlib.util
import re
from pathlib import Path

import pytest

from informer import InformerFactory, Resource, resources
from informer._core.resource import built_in_kind
from informer.testing import FakeApiServer
from tests.docs.pages import page, tables

CONSTANTS = {name: value for name, value in vars(resources).items() if isinstance(value, Resource)}


def test_constants_are_exported_and_named_after_their_plural() -> None:
    """When `informer.resources` defines a constant such as PODS, it should be in `__all__` and be named after the
    resource's plural.
    """
    assert sorted(resources.__all__) == sorted(CONSTANTS)
    odd = [name for name, resource in CONSTANTS.items() if name.replace("_", "").lower() != resource.plural]
    assert odd == ["EVENTS_K8S_IO"]


def test_constants_equal_constructed_resources() -> None:
    """When a built-in resource is constructed or parsed, as in `Resource.parse("pods.v1")`, it should equal its
    constant (`resources.PODS`) and have the same hash.
    """
    for constant in CONSTANTS.values():
        parts = (constant.group, constant.version, constant.plural)
        written = {
            Resource(*parts, namespaced=constant.namespaced),
            Resource(*parts, namespaced=constant.namespaced, kind=constant.kind),
            Resource.parse(str(constant)),
        }
        assert written == {constant}
        assert constant.kind == built_in_kind(constant)


def test_only_secrets_are_sensitive() -> None:
    """When the constants of `informer.resources` are inspected, only SECRETS should be marked sensitive, which keeps
    values out of logs.
    """
    assert [name for name, resource in CONSTANTS.items() if resource.sensitive] == ["SECRETS"]


async def test_constant_and_equal_resource_share_an_informer() -> None:
    """When a factory is asked for `resources.PODS` and for `Resource("", "v1", "pods")`, it should return the same
    informer.
    """
    async with FakeApiServer() as server, server.api_client() as api, InformerFactory(api) as factory:
        assert factory.informer(resources.PODS) is factory.informer(Resource("", "v1", "pods"))


def test_the_official_client_has_the_same_paths() -> None:
    """When kubernetes_asyncio has a list method for a GA resource, `informer.resources` should have a constant with the
    same URL path, except for autoscaling/v1.
    """
    package = importlib.util.find_spec("kubernetes_asyncio")
    listed = set()
    for file in Path(package.origin).parent.glob("client/api/*_v[12]_api.py"):
        for method in file.read_text().split("    def ")[1:]:
            path = re.search(r"""['"](/apis?/[^'"]+)['"]""", method)
            if path and method.startswith(("list_", "_list_")):
                listed.add(path[1].replace("{namespace}", "a"))
    if not listed:
        pytest.fail("the layout of the generated client has changed")
    known = {resource.path() for resource in CONSTANTS.values()}
    known |= {resource.path("a") for resource in CONSTANTS.values() if resource.namespaced}
    assert {path for path in listed - known if not path.startswith("/apis/autoscaling/v1/")} == set()


def test_reference_page_lists_every_constant() -> None:
    """When `informer.resources` defines a constant, the API reference should list it once."""
    rows = tables(page("reference"))["Built-in resources"]
    assert sorted(name for _, names in rows for name in re.findall(r"`(\w+)`", names)) == sorted(CONSTANTS)
