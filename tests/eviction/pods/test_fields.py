"""Models of pods and PDBs give the results of their JSON, however they represent absent fields and enumerations."""

import random
from enum import Enum, StrEnum
from itertools import product
from types import SimpleNamespace

import attrs
import msgspec
import pytest
from msgspec import UNSET, UnsetType

from eviction import BudgetIndex, EvictionThrottle, PodRef, evict_node, pods_to_evict
from informer.resources import PODS
from tests.eviction.drains.simulation import Simulation
from tests.eviction.pods.test_pods import MIRROR, pod
from tests.models.reading import LIBRARIES, REQUIRED, make, read

PHASES = ["Pending", "Running", "Succeeded", "Failed"]
OWNERS = ["ReplicaSet", "DaemonSet"]
SECRET = {"secret": {"secretName": "token"}}
POLICIES = ["AlwaysAllow", "IfHealthyBudget"]
VERSIONS = ["policy/v1", "policy/v1beta1"]


class StringEnum(str, Enum):  # noqa: UP042 - unlike a StrEnum, it does not print as its value
    pass


def models(library, absent, enum):
    """Return classes for a pod and a PDB. An absent string is `absent`, and each enumeration is an `enum` or a `str`."""

    def part(**hints):
        if absent is UNSET:
            return make(library, **{name: (hint | UnsetType, UNSET) for name, hint in hints.items()})
        return make(library, **{name: (hint | None, absent if hint is str else None) for name, hint in hints.items()})

    def one_of(*values):
        return enum("Choice", {f"choice_{n}": value for n, value in enumerate(values)}) if enum else str

    owners = list[part(kind=one_of(*OWNERS), controller=bool)]
    strings = dict.fromkeys(["name", "namespace", "uid", "deletion_timestamp"], str)
    metadata = part(**strings, labels=dict, annotations=dict, owner_references=owners)
    condition = part(type=one_of("Ready"), status=one_of("True", "False"))
    expression = part(key=str, operator=one_of("In", "NotIn", "Exists", "DoesNotExist"), values=list[str])
    selector = part(match_labels=dict, match_expressions=list[expression])
    pod_class = part(
        kind=one_of("Pod", "Thing"),
        metadata=metadata,
        spec=part(volumes=list[part(empty_dir=dict)]),
        status=part(phase=one_of(*PHASES), conditions=list[condition]),
    )
    budget_class = part(
        api_version=one_of(*VERSIONS, "example.test/v1"),
        metadata=metadata,
        spec=part(selector=selector, unhealthy_pod_eviction_policy=one_of(*POLICIES)),
        status=part(disruptions_allowed=int, current_healthy=int, desired_healthy=int),
    )
    return pod_class, budget_class


def some(rng, chance, **fields):
    return {name: value for name, value in fields.items() if rng.random() < chance}


def random_pod(rng):
    metadata = some(rng, 0.15, deletionTimestamp="2030-01-01T00:00:00Z", annotations=MIRROR)
    metadata |= some(rng, 0.8, labels={"app": rng.choice(["web", "db"])})
    metadata |= some(rng, 0.8, ownerReferences=[{"kind": rng.choice(OWNERS), **some(rng, 0.8, controller=True)}])
    ready = {"type": "Ready", "status": rng.choice(["True", "False"])}
    return {
        "kind": "Pod",
        "metadata": {"name": "web", "namespace": "shop", "uid": "1", **metadata},
        "spec": {"dnsPolicy": "Default"}
        | some(rng, 0.8, volumes=[some(rng, 0.2, emptyDir={}) or SECRET for _ in range(2)]),
        **some(rng, 0.9, status=some(rng, 0.8, phase=rng.choice(PHASES), conditions=[ready])),
    }


def random_budget(rng):
    operator = rng.choice(["In", "NotIn", "Exists", "DoesNotExist"])
    expression = {"key": "app", "operator": operator} | ({"values": ["web"]} if "In" in operator else {})
    selector = some(rng, 0.5, matchLabels={"app": "web"}, matchExpressions=[expression])
    status = some(rng, 0.9, disruptionsAllowed=rng.randrange(2), currentHealthy=rng.randrange(3), desiredHealthy=2)
    return {
        "apiVersion": rng.choice(VERSIONS),
        "metadata": {"name": "web", "namespace": "shop"},
        "spec": some(rng, 0.8, selector=selector, unhealthyPodEvictionPolicy=rng.choice(POLICIES)),
        **some(rng, 0.9, status=status),
    }


def results(one):
    found = [attrs.asdict(PodRef.of(one))]
    for force, delete in product([False, True], repeat=2):
        try:
            found.append(pods_to_evict([one], force=force, delete_emptydir_data=delete))
        except ValueError as error:
            found.append(str(error))
    return found


def verdicts(budget, pods):
    index = BudgetIndex(EvictionThrottle(), wake=lambda _: None)
    index.set(budget)
    return [index.verdict(one) for one in pods]


every_default = pytest.mark.parametrize(("library", "absent"), [("msgspec", UNSET), *product(LIBRARIES, ["", None])])
every_enum = pytest.mark.parametrize("enum", [None, Enum, StringEnum])


@pytest.mark.long
@every_default
@every_enum
def test_pod_model_gives_the_results_of_its_json(library, absent, enum, caplog):
    """When a pod is read into a complete model, it should be described, selected and rejected as its JSON is."""
    model, _ = models(library, absent, enum)
    rng = random.Random(1)
    for _ in range(50):
        body = random_pod(rng)
        assert results(read(model, body)) == results(body), body
    assert caplog.messages == []


@pytest.mark.long
@every_default
@every_enum
def test_budget_model_gives_the_verdicts_of_its_json(library, absent, enum):
    """When a PDB is read into a complete model, it should predict the same evictions as its JSON does."""
    _, model = models(library, absent, enum)
    rng = random.Random(1)
    pods = [PodRef.of(random_pod(rng)) for _ in range(30)]
    seen = set()
    for _ in range(50):
        body = random_budget(rng)
        expected = verdicts(body, pods)
        assert verdicts(read(model, body), pods) == expected, body
        seen.update(expected)
    assert seen == {"allowed", "blocked", "unknown"}


@pytest.mark.parametrize("absent", ["", UNSET])
async def test_pod_without_a_deletion_timestamp_is_evicted(absent):
    """When a model has a placeholder for an absent `deletionTimestamp`, `evict_node` should evict the pod."""
    model, _ = models("msgspec", absent, None)
    async with Simulation() as server, server.api_client() as api:
        server.pod(*server.nodes(1))
        await evict_node(api, "n0", [read(model, one) for one in server.objects(PODS)], throttle=EvictionThrottle())
        assert len(server.evicted) == 1


def struct(*names):
    return msgspec.defstruct("Part", [(name, object, UNSET) for name in names])


def dataclass(*names):
    return make("dataclass", **dict.fromkeys(names, (object, UNSET)))


@pytest.mark.parametrize("define", [struct, dataclass])
def test_volume_with_the_wrong_key_is_still_refused(define):
    """When msgspec looks for `empty_dir` instead of `emptyDir`, it should not take `UNSET` for an absent volume."""
    hidden = msgspec.convert({"emptyDir": {}}, define("empty_dir"))
    with pytest.raises(ValueError, match="with an emptyDir volume"):
        pods_to_evict([pod("cache") | {"spec": {"volumes": [hidden]}}])


@pytest.mark.parametrize("define", [struct, dataclass])
def test_volume_with_the_right_key_needs_no_rename(define):
    """When an attribute is spelled `emptyDir`, it should take `UNSET` for an absent volume."""
    assert len(pods_to_evict([pod("web") | {"spec": {"volumes": [define("emptyDir")()]}}])) == 1


@pytest.mark.parametrize("define", [struct, dataclass])
def test_selector_with_the_wrong_keys_stays_unknown(define):
    """When msgspec looks for `match_labels`, it should not take the selector for an empty one that selects every pod."""
    selector = msgspec.convert({"matchLabels": {"app": "db"}}, define("match_labels", "match_expressions"))
    budget = {"metadata": pod("db")["metadata"], "spec": {"selector": selector}, "status": {"disruptionsAllowed": 0}}
    assert verdicts(budget, [pod("web")]) == ["unknown"]


def test_selector_with_one_unset_field():
    """When only `match_expressions` is `UNSET`, it should trust the labels unless the class is known to hide that field."""
    for model, verdict in (
        (struct("matchLabels", "match_expressions"), "unknown"),
        (dataclass("match_labels", "match_expressions"), "blocked"),
    ):
        spec = {"selector": read(model, {"matchLabels": {"app": "web"}})}
        budget = {"metadata": pod("web")["metadata"], "spec": spec, "status": {"disruptionsAllowed": 0}}
        assert verdicts(budget, [pod("web", labels={"app": "web"})]) == [verdict]


def test_unset_spec_is_refused():
    """When a pod's `spec` is `UNSET`, it should refuse the pod, because its emptyDir volumes cannot be seen."""
    with pytest.raises(ValueError, match="cannot show"):
        pods_to_evict([struct("metadata", "spec")(pod("web")["metadata"])])


@pytest.mark.parametrize("value", ["Pod", "pod", 1])
def test_enum_as_kind_does_not_raise(value):
    """When a pod's `kind` is a member of the program's own enum, it should accept the pod whatever the value is."""
    assert PodRef.of(SimpleNamespace(kind=Enum("Kind", {"POD": value}).POD, **pod("web"))).name == "web"


def test_phase_stays_a_member_of_its_string_enum():
    """When a pod's phase is a `StrEnum`, it should keep the member."""
    running = StrEnum("Phase", {"RUNNING": "Running"}).RUNNING
    assert PodRef.of(pod("web", phase=running)).phase is running


@pytest.mark.parametrize("value", ["daemonsets", 1])
def test_owner_that_prints_as_a_daemon_set_stays_one(value):
    """When an owner's kind only prints as `DaemonSet`, it should skip the pod."""

    class Kind(Enum):
        DaemonSet = value

        def __str__(self):
            return self.name

    assert pods_to_evict([pod("agent", Kind.DaemonSet)]) == []


@pytest.fixture
def missing():
    return pytest.importorskip("pydantic_core").MISSING


@pytest.fixture
def model_with_missing(missing):
    """A pydantic pod whose absent `deletionTimestamp` and `controller` are `MISSING`."""
    owner = make("pydantic", kind=(str, ""), controller=(bool | missing, missing))
    metadata = make(
        "pydantic",
        **dict.fromkeys(["name", "namespace", "uid"], (str, "")),
        **dict.fromkeys(["labels", "annotations"], (dict | None, None)),
        deletion_timestamp=(str | missing, missing),
        owner_references=(list[owner] | None, None),
    )
    return make("pydantic", metadata=(metadata, REQUIRED), spec=(dict, REQUIRED), status=(dict | None, None))


async def test_pod_with_a_missing_deletion_timestamp_is_evicted(model_with_missing):
    """When an absent `deletionTimestamp` is pydantic's `MISSING`, `evict_node` should evict the pod."""
    async with Simulation() as server, server.api_client() as api:
        server.pod(*server.nodes(1))
        pods = [read(model_with_missing, one) for one in server.objects(PODS)]
        await evict_node(api, "n0", pods, throttle=EvictionThrottle())
        assert len(server.evicted) == 1


def test_owner_with_a_missing_controller_manages_nothing(model_with_missing):
    """When the only owner has `controller=MISSING`, it should reject the pod as unmanaged."""
    with pytest.raises(ValueError, match="without a controller"):
        pods_to_evict([read(model_with_missing, pod("web", ownerReferences=[{"kind": "ConfigMap"}]))])


@pytest.mark.long
def test_model_with_missing_gives_the_results_of_its_json(model_with_missing):
    """When a model uses `MISSING` in the two supported fields, it should be treated as its JSON is."""
    rng = random.Random(1)
    for _ in range(100):
        body = random_pod(rng)
        assert results(read(model_with_missing, body)) == results(body), body


def test_owner_references_without_their_alias_are_not_absent(missing):
    """When `owner_references` is `MISSING` for lack of an alias, it should not select a DaemonSet's pod by force."""
    identity = dict.fromkeys(["name", "namespace", "uid"], (str, ""))
    metadata = pytest.importorskip("pydantic").create_model("Meta", **identity, owner_references=(list, missing))
    body = pod("agent", "DaemonSet")
    with pytest.raises(TypeError, match="not iterable"):
        pods_to_evict([body | {"metadata": metadata.model_validate(body["metadata"])}], force=True)


def verdict_of_selector(selector, **defaults):
    """Return the verdict for a pod `app=web`, if a blocking PDB's selector is read into a Struct with these fields."""
    model = make("msgspec", **{name: (object, default) for name, default in defaults.items()})
    spec = {"selector": msgspec.convert(selector, model)}
    budget = {"metadata": pod("db")["metadata"], "spec": spec, "status": {"disruptionsAllowed": 0}}
    return verdicts(budget, [pod("web", labels={"app": "web"})])[0]


@pytest.mark.parametrize(
    ("declared", "selector"),
    [
        ("match_labels", {"matchExpressions": [{"key": "app", "operator": "In", "values": ["db"]}]}),
        ("matchLabels", {"matchExpressions": [{"key": "db", "operator": "Exists"}]}),
        ("match_expressions", {"matchLabels": {"app": "db"}}),
    ],
)
def test_partial_selector_that_looks_empty_is_unknown(declared, selector):
    """When the only field that a selector's class declares is `UNSET`, it should not select every pod."""
    assert verdict_of_selector(selector, **{declared: UNSET}) == "unknown"


@pytest.mark.parametrize(("app", "verdict"), [("web", "blocked"), ("db", "allowed")])
def test_partial_selector_with_labels_is_used(app, verdict):
    """When the only field that a selector's class declares has a value, it should match pods by that value."""
    assert verdict_of_selector({"matchLabels": {"app": app}}, match_labels=UNSET) == verdict


@pytest.mark.parametrize("selector", [{}, {"matchLabels": {}}, {"matchExpressions": []}])
@pytest.mark.parametrize(("labels", "expressions"), [*product([UNSET, None], repeat=2)])
def test_empty_selector_of_a_complete_class_blocks(selector, labels, expressions):
    """When a selector is empty and its class declares both fields, it should select every pod."""
    assert verdict_of_selector(selector, match_labels=labels, match_expressions=expressions) == "blocked"


BLOCKING = {
    "metadata": {"name": "web", "namespace": "shop"},
    "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}},
    "status": {"disruptionsAllowed": 0, "expectedPods": 1},
}


@pytest.mark.parametrize(
    "budget",
    [
        pytest.param(struct("metadata", "status")(BLOCKING["metadata"], {"disruptionsAllowed": 0}), id="class"),
        pytest.param(BLOCKING | {"spec": struct("minAvailable")(1), "status": {}}, id="class of the spec"),
        pytest.param(BLOCKING | {"spec": {"selector": struct("matchExpressions")(None)}}, id="class of the selector"),
        pytest.param({"metadata": BLOCKING["metadata"], "status": {"disruptionsAllowed": 0}}, id="dict"),
        pytest.param(BLOCKING | {"spec": {"minAvailable": 1}}, id="dict of the spec"),
    ],
)
def test_budget_that_cannot_show_its_selector_is_unknown(budget):
    """When a model omits a PDB's selector, it should not predict that the PDB selects no pod, or every pod."""
    assert verdicts(budget, [pod("web", labels={"app": "web"})]) == ["unknown"]


def test_pod_that_cannot_show_its_labels_is_unknown():
    """When a pod's class omits its labels, it should not predict that no PDB selects the pod."""
    metadata = struct("name", "namespace", "uid")("web", "shop", "1")
    assert verdicts(BLOCKING, [{"metadata": metadata}]) == ["unknown"]
