"""One model, declared in the idiom of each library, from the API server to an informer and back."""

import dataclasses
from datetime import timedelta

import attrs
import msgspec
import pytest

from informer import Duration, InformerFactory, Metadata, Quantity, QuarantinedError
from tests.controller.operating import WEBSITES
from tests.models.reading import REQUIRED, make
from tests.models.writing import reconciled

SPEC = {"podIP": "10.0.0.1", "refreshPeriod": "90m", "memory": "1Gi", "replicas": 2, "unknown": True}


def of_attrs():
    @attrs.frozen
    class Spec:
        pod_ip: str
        refresh_period: timedelta
        memory: Quantity
        replicas: int = 1
        note: str | None = None

    return make("attrs", "Website", metadata=(Metadata, REQUIRED), spec=(Spec, REQUIRED))


def of_dataclasses():
    @dataclasses.dataclass
    class Spec:
        pod_ip: str = dataclasses.field(metadata={"json": "podIP"})
        refresh_period: Duration
        memory: Quantity
        replicas: int = 1
        note: str | None = None

    return dataclasses.make_dataclass("Website", [("metadata", Metadata), ("spec", Spec)])


def of_msgspec():
    class Spec(msgspec.Struct, rename="camel", kw_only=True):
        pod_ip: str = msgspec.field(name="podIP")
        refresh_period: Duration
        memory: Quantity
        replicas: int = 1
        note: str | None = None

    return msgspec.defstruct("Website", [("metadata", Metadata), ("spec", Spec)])


def of_pydantic():
    pydantic = pytest.importorskip("pydantic")

    class Spec(pydantic.BaseModel):
        pod_ip: str = pydantic.Field(alias="podIP")
        refresh_period: Duration = pydantic.Field(alias="refreshPeriod")
        memory: Quantity
        replicas: int = 1
        note: str | None = None

    return pydantic.create_model("Website", metadata=(Metadata, ...), spec=(Spec, ...))


each_library = pytest.mark.parametrize("model", [of_attrs, of_dataclasses, of_msgspec, of_pydantic])


@pytest.mark.quick_cases(1)
@each_library
async def test_informer_serves_what_fits_and_quarantines_the_rest(server, model):
    """When one object fits the class and others do not, it should serve an instance and name the others' fields."""
    faults = {"good": {}, "unit": {"refreshPeriod": "1"}, "text": {"replicas": "5"}}
    for name, fault in faults.items():
        server.create(WEBSITES, {"metadata": {"name": name, "labels": {"team": "web"}}, "spec": SPEC | fault})
    async with server.api_client() as api, InformerFactory(api) as factory:
        sites = factory.informer(WEBSITES, model=model())
        await factory.wait_for_sync(timeout=30)
        (site,) = sites.lister.list()
        assert (site.metadata.key, site.metadata.labels) == ("default/good", {"team": "web"})
        spec = site.spec
        assert (spec.pod_ip, spec.replicas, spec.note) == ("10.0.0.1", 2, None)
        assert (spec.refresh_period, spec.memory) == (timedelta(minutes=90), Quantity("1024Mi"))
        for name, field in (("unit", "refreshPeriod"), ("text", "replicas")):
            with pytest.raises(QuarantinedError) as raised:
                sites.lister.get(name, namespace="default")
            assert [problem.path for problem in raised.value.entry.problems] == [("spec", field)]


@pytest.mark.quick_cases(1)
@each_library
async def test_part_is_written_with_the_keys_that_it_was_read_from(server, model):
    """When a part that was read is written, it should have the keys that it was read from, and Go's formats."""
    found = await reconciled(server, model(), SPEC, lambda site, context: context.patch_status({"served": site.spec}))
    assert found["status"]["served"] == {
        "podIP": "10.0.0.1",
        "refreshPeriod": "1h30m0s",
        "memory": "1Gi",
        "replicas": 2,
    }
