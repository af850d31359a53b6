"""With `metadata_only=True`, a model must not pass off a default as the stored value."""

from typing import Any

import pytest
from kubernetes_asyncio.client import V1Pod

from informer import ApiListerWatcher, InformerFactory, Metadata, scan
from informer.resources import PODS
from informer.testing import FakeApiServer
from tests.eviction.pods.test_pods import pod
from tests.models.reading import REQUIRED, each_library, make

METADATA = (Metadata, REQUIRED)


@pytest.fixture
async def api():
    async with FakeApiServer([PODS]) as server, server.api_client() as api:
        server.create(PODS, pod("web"))
        yield api


async def cached(api, model, *, metadata_only=True):
    async with InformerFactory(api) as factory:
        pods = factory.informer(PODS, model=model, metadata_only=metadata_only)
        await pods.wait_for_sync(timeout=10)
        return pods.lister["shop/web"]


@pytest.mark.quick_cases(1)
@each_library
@pytest.mark.parametrize("default", [False, 0, "", ()])
async def test_default_outside_the_metadata_is_refused(api, library, default):
    """When a field outside `metadata` has a default other than None, metadata-only informers and scans should raise."""
    model = make(library, metadata=METADATA, spec=(Any, default))
    assert (await cached(api, model, metadata_only=False)).spec
    with pytest.raises(ValueError, match=r"^Thing\.spec has a default, which with metadata_only=True"):
        await cached(api, model)
    with pytest.raises(ValueError, match=r"^Thing\.spec has a default"):
        await scan(ApiListerWatcher(api, PODS, metadata_only=True), model=model)


@each_library
async def test_field_that_defaults_to_none_is_none(api, library, caplog):
    """When a field outside `metadata` defaults to None, a metadata-only informer should serve None."""
    model = make(library, metadata=METADATA, spec=(dict | None, None), status=(dict | None, None))
    found = await cached(api, model)
    assert (found.spec, found.status, caplog.messages) == (None, None, [])


@each_library
async def test_error_does_not_advise_an_optional_field(api, library):
    """When a metadata-only model requires `spec`, it should advise only fixes that leave no default in its place."""
    with pytest.raises(ValueError, match=r"; remove metadata_only=True, or remove the field from the model$"):
        await cached(api, make(library, metadata=METADATA, spec=(dict, REQUIRED)))


@pytest.mark.quick_cases(1)
@each_library
async def test_available_fields_and_client_classes_are_accepted(api, library, caplog):
    """When a model declares only what a metadata-only object has, or is a client's class, it should be accepted."""
    model = make(library, metadata=METADATA, api_version=(str, ""), kind=(str, ""))
    assert ((await cached(api, model)).api_version, (await cached(api, V1Pod)).spec) == ("v1", None)
    assert caplog.messages == []


async def test_pydantic_aliases_of_metadata_are_accepted(api, caplog):
    """When a pydantic attribute has several keys, or a path into the metadata, it should be accepted."""
    pydantic = pytest.importorskip("pydantic")

    class Pod(pydantic.BaseModel, populate_by_name=True):
        api_version: str = pydantic.Field("", alias="apiVersion")
        name: str = pydantic.Field("", validation_alias=pydantic.AliasPath("metadata", "name"))

    assert (await cached(api, Pod), caplog.messages) == (Pod(api_version="v1", name="web"), [])
