"""The warning about a model's fields that `metadata_only=True` leaves at their defaults."""

import pytest
from kubernetes_asyncio.client import V1Pod

from informer import ApiListerWatcher, InformerFactory, Metadata, scan
from informer.resources import PODS
from informer.testing import FakeApiServer
from tests.eviction.test_pods import pod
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


@each_library
async def test_optional_field_causes_one_warning(api, library, caplog):
    """When metadata-only informers and scans use a model with an optional `spec`, it should warn once for each model."""
    for _ in range(2):
        caplog.clear()
        model = make(library, metadata=METADATA, spec=(dict | None, None), status=(dict | None, None))
        assert (await cached(api, model, metadata_only=False)).spec
        assert caplog.messages == []
        assert (await cached(api, model)).spec is None
        (message,) = caplog.messages
        assert message.startswith("Thing declares spec, status, but with metadata_only=True every object gets the")
        await scan(ApiListerWatcher(api, PODS, metadata_only=True), model=model)
        assert caplog.messages == [message]


@each_library
async def test_error_does_not_advise_an_optional_field(api, library):
    """When a metadata-only model requires `spec`, it should advise only fixes that leave no default in its place."""
    with pytest.raises(ValueError, match=r"; remove metadata_only=True, or remove the field from the model$"):
        await cached(api, make(library, metadata=METADATA, spec=(dict, REQUIRED)))


@each_library
async def test_available_fields_and_client_classes_are_silent(api, library, caplog):
    """When a model declares only what a metadata-only object has, or is a client's class, it should not warn."""
    model = make(library, metadata=METADATA, api_version=(str, ""), kind=(str, ""))
    assert ((await cached(api, model)).api_version, (await cached(api, V1Pod)).spec) == ("v1", None)
    assert caplog.messages == []


async def test_pydantic_aliases_of_metadata_are_silent(api, caplog):
    """When a pydantic attribute has several keys, or a path into the metadata, it should not warn."""
    pydantic = pytest.importorskip("pydantic")

    class Pod(pydantic.BaseModel, populate_by_name=True):
        api_version: str = pydantic.Field("", alias="apiVersion")
        name: str = pydantic.Field("", validation_alias=pydantic.AliasPath("metadata", "name"))

    assert (await cached(api, Pod), caplog.messages) == (Pod(api_version="v1", name="web"), [])
