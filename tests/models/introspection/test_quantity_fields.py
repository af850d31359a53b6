"""Quantities that a custom resource stores as numbers, in the classes of the Kubernetes clients."""

import copy
import random
from dataclasses import replace

import pytest

from informer import KubeObject, Metadata
from informer._models.read.reader import Reader
from tests.controller.operating import WEBSITES
from tests.models.read.test_client_classes import client_of, deserialize, state
from tests.models.reading import REQUIRED, THINGS, make, named, problems, read
from tests.models.writing import reconciled


@pytest.fixture(params=["kubernetes", "kubernetes_asyncio"])
def package(request):
    return request.param


@pytest.fixture
def client(package):
    return client_of(package)


def pod_spec(quantity):
    container = {
        "name": "main",
        "env": [{"name": "CPU", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu", "divisor": quantity}}}],
        "resources": {"limits": {"cpu": quantity, "memory": "1Gi"}, "requests": {"nvidia.com/gpu": quantity}},
    }
    volume = {"name": "scratch", "emptyDir": {"sizeLimit": quantity}}
    return {"containers": [container], "overhead": {"cpu": quantity}, "volumes": [volume]}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("library", ["attrs", "dataclass", "msgspec"])
@pytest.mark.parametrize("number", [0, 1, -1, 0.5, 2**70])
def test_numeric_quantity_is_read_as_its_text(package, client, library, number):
    """When a model embeds a client's class and the quantities are numbers, it should read what the client itself reads
    from the same quantities as strings.
    """
    instance = read(make(library, spec=(client.V1PodSpec, REQUIRED)), {"spec": pod_spec(number)})
    assert state(instance.spec) == state(deserialize(package, "V1PodSpec", pod_spec(str(number))))


@pytest.mark.parametrize("literal", ["0.10", "1e3", "1E+21", "0.1234567890123456789012", "1e999"])
def test_number_is_not_rounded_or_reformatted(client, literal):
    """When a quantity is a number that a float would change, it should keep its literal."""
    obj = KubeObject(b'{"limits": {"cpu": %b }}' % literal.encode(), "a", "shop")
    assert Reader(client.V1ResourceRequirements, THINGS).read(obj).limits == {"cpu": literal}


def test_strings_and_null_are_not_validated(client):
    """When a quantity is null or any string, it should be read unchanged, even beside a number."""
    limits = {"a": None, "b": "", "c": "lots", "d": '"é"'}
    assert read(client.V1ResourceRequirements, {"limits": limits}).limits == limits
    assert read(client.V1ResourceRequirements, {"limits": limits | {"e": 1}}).limits == limits | {"e": "1"}


@pytest.mark.parametrize("value", [True, [1], {"a": 1}])
def test_other_types_have_the_problem_of_any_string(client, value):
    """When a quantity is neither a string nor a number, it should have the same problem as an ordinary string field."""
    ordinary = make("attrs", limits=(dict[str, str | None], REQUIRED))
    resources = {"limits": {"cpu": value}}
    assert problems(client.V1ResourceRequirements, resources) == problems(ordinary, resources)


@pytest.mark.long
def test_number_in_another_string_is_invalid(client):
    """When a label or an environment variable is a number, it should be reported, and numeric quantities should not."""
    template = {"metadata": {"labels": {"version": 1}}, "spec": pod_spec(1)}
    template["spec"]["containers"][0]["env"] = [{"name": "A", "value": 2}]
    expected = [("metadata.labels.version", "1"), ("spec.containers[0].env[0].value", "2")]
    assert named(client.V1PodTemplateSpec, template) == expected


@pytest.mark.parametrize("version", ["V1", "V1beta1", "V1beta2"])
def test_list_of_quantities_is_read_in_every_api_version(client, version):
    """When a list of quantities has numbers, each API version of its class should read them."""
    cls = getattr(client, f"{version}CapacityRequestPolicy", None)
    if cls is None:
        pytest.skip("this client is older than Kubernetes 1.34")
    assert read(cls, {"validValues": [1, "2Gi", 0.5]}).valid_values == ["1", "2Gi", "0.5"]


def test_subclass_reads_numeric_quantities(client):
    """When the model is a subclass of a client's class, it should read numbers as its base class does."""

    class Resources(client.V1ResourceRequirements):
        pass

    assert read(Resources, {"limits": {"cpu": 1}}).limits == {"cpu": "1"}


def test_union_with_a_dict_yields_the_class(client):
    """When a union has a client's class and a dict, a numeric quantity should select the class."""
    model = make("attrs", resources=(client.V1ResourceRequirements | dict, REQUIRED))
    assert read(model, {"resources": {"limits": {"cpu": 1}}}).resources.limits == {"cpu": "1"}


def test_pydantic_model_rejects_a_numeric_quantity():
    """When a pydantic model encloses the client's class, a number should be invalid, as the reference says."""
    resources = client_of("kubernetes").V1ResourceRequirements
    if not hasattr(resources, "model_construct"):
        pytest.skip("the official client's classes are pydantic models from version 37 on")
    model = make("pydantic", resources=(resources, REQUIRED))
    assert named(model, {"resources": {"limits": {"cpu": 1}}}) == [("resources.limits.cpu", "1")]


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("call", ["edit", "apply"])
@pytest.mark.parametrize("seed", range(5))
async def test_write_of_another_field_keeps_the_stored_numbers(server, client, call, seed):
    """When one quantity in a list of unnamed items is changed, all others should stay numbers or strings as they were
    stored, and in an edit each item should keep its undeclared field.
    """
    rng = random.Random(seed)

    def limits():
        return {
            name: rng.choice([1, "1", 0.5, "0.5"]) for name in rng.sample(["cpu", "gpu", "disk"], rng.randint(1, 3))
        }

    stored = {"workers": [{"limits": limits()} | ({"undeclared": n} if call == "edit" else {}) for n in range(4)]}
    changed = rng.randrange(4)
    spec = make("dataclass", workers=(list[client.V1ResourceRequirements], REQUIRED))
    model = make("dataclass", metadata=(Metadata, REQUIRED), spec=(spec, REQUIRED))

    def change(site):
        site.spec.workers[changed].limits["memory"] = "1Gi"
        return site

    async def act(site, context):
        if call == "edit":
            await context.edit(WEBSITES, "a", change, model=model)
        else:
            await context.apply(WEBSITES, replace(change(site), metadata=Metadata(name="a")), adopt=True)

    expected = copy.deepcopy(stored)
    expected["workers"][changed]["limits"]["memory"] = "1Gi"
    assert (await reconciled(server, model, stored, act))["spec"] == expected
