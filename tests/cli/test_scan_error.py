"""`scan --error`: finding the objects that caused a decode error, as confirmed or possible matches."""

import io
import json
import random
import shlex
from pathlib import Path
from typing import Any

import pytest

from informer import Resource
from informer._cli.diagnosis import survey
from informer._cli.diagnosis.log import MAX_ERRORS
from informer.testing import FakeApiServer, faults, match
from tests.cli.conftest import CRDS, NODEPOOLS, Cli, nodepools_crd, pool
from tests.support import PODS

pytestmark = pytest.mark.usefixtures("kubeconfig")

SHOPS = Resource("shop.test", "v1", "shops", kind="Shop")
LIST = "failed to list *v1beta1.NodePool: "
WEEK = 'time: unknown unit "w" in duration "1w"'
ITER, NO_INTEGER = "v1beta1.NodePool.Spec: v1beta1.NodePoolSpec.", "readUint32: unexpected character: ?, error fou"
QUANTITY = "quantities must match the regular expression"
OFFSET = 'parsing time "2021-03-04T10:15:30+0000" as "2006-01-02T15:04:05Z07:00": cannot parse "+0000" as "Z07:00"'
OLD_GO = LIST + "json: cannot unmarshal string into Go struct field ServicePort.port of type int32"
SERDE_NULL = 'controller.name="nodepool.hypershift.openshift.io" error=invalid type: null, expected a string at line 1'
TEXT, ANY = {"type": "string"}, {"type": "object", "x-kubernetes-preserve-unknown-fields": True}


def go(found: str, trail: str, wanted: str) -> str:
    return f"{LIST}json: cannot unmarshal {found} into Go struct field Inner.items.{trail} of type {wanted}"


def java(error: str, *links: str) -> str:
    return f'{error} (through reference chain: a.NodePool["spec"]{"".join(f"->a.B[{link}]" for link in links)})'


def create(server: FakeApiServer, name: str, spec: Any, resource: Resource = NODEPOOLS) -> None:
    repeated = {"kubectl.kubernetes.io/last-applied-configuration": json.dumps({"spec": spec})}
    server.create(resource, pool(name, labels={"keep": "1w"}, annotations=repeated) | {"spec": spec})


def fields(entries: list[dict[str, Any]]) -> list[str]:
    return [f"{entry['name']} {problem['field']}" for entry in entries for problem in entry["problems"]]


# The line, the schema of `spec`, good specs, the bad one, its field, and the check that is printed.
CASES: dict[str, tuple[str, dict[str, Any] | None, list[Any], Any, str, str]] = {
    "a word beside durations": (
        LIST + WEEK, None, [{"keep": "1h"}, {"keep": "Never", "env": [{"value": "1w"}], "labels": {"ttl": "1w"}}],
        {"keep": "1w"}, "spec.keep", "duration:spec.keep --allow=Never",
    ),
    "a word that only the schema has": (
        LIST + WEEK, {"after": TEXT | {"pattern": "^([0-9]+)|(Never)$"}}, [],
        {"after": "1w"}, "spec.after", "duration:spec.after --allow=Never",
    ),
    "an empty default": (
        LIST + WEEK, {"timeout": TEXT | {"default": ""}}, [{"timeout": ""}, {"timeout": ""}, {"timeout": "1h"}],
        {"timeout": "1w"}, "spec.timeout", "duration:spec.timeout --allow=",
    ),
    "a default in the parent's default": (
        LIST + WEEK, {"steps": {"type": "array", "items": ANY, "default": [{"timeout": "-1"}, {"timeout": "1h"}]}}, [],
        {"steps": [{"timeout": "1w"}]}, "spec.steps[0].timeout", "duration:spec.steps[*].timeout --allow=-1",
    ),
    "a default that causes the error": (
        LIST + WEEK, {"timeout": TEXT | {"default": "1w"}}, [{"timeout": "1h"}],
        {"timeout": "1w"}, "spec.timeout", "duration:spec.timeout",
    ),
    "a field whose pattern asks for weeks": (
        WEEK, {"ttl": TEXT | {"description": "A time.Duration."}, "retention": TEXT | {"pattern": "^[0-9]+[hdw]$"}}, [{"retention": "1w"}],
        {"ttl": "1w"}, "spec.ttl", "duration:spec.ttl",
    ),
    "a quantity without a value": (
        LIST + QUANTITY, None, [{"version": "1.2.3", "size": "large"}, {"version": "1.2", "size": "small"}],
        {"pods": [{"resources": {"requests": {"storage": "10GB"}}}]},
        "spec.pods[0].resources.requests.storage", "quantity:spec.pods[*].resources.requests.storage",
    ),
    "lists and embedded structs": (
        go("string", "spec.Common.zones.size", "int32"), None, [{"size": "large", "zones": [{"size": 1, "disk": {"size": "1Gi"}}]}] * 2,
        {"zones": [{"size": 1}, {"size": "2"}]}, "spec.zones[1].size", "int32:spec.zones[*].size",
    ),
    "a key of a map": (
        go("bool", "spec.template.labels", "string"), None, [{"paused": True, "template": {"paused": True}}],
        {"template": {"labels": {"a.b/c": True}}}, 'spec.template.labels["a.b/c"]', "string:spec.template.labels[*]",
    ),
    "a map is no bad string": (
        go("object", "spec.selector", "string"), None, [{"selector": {"a": "b"}}, {"selector": {"c": "d"}}],
        {"selector": {"match": {"a": "b"}}}, "spec.selector.match", "string:spec.selector[*]",
    ),
    "the items of a list are no bad lists": (
        go("string", "spec.hosts", "[]string"), None, [{"hosts": ["a"]}, {"hosts": ["b", "c"]}],
        {"hosts": "a"}, "spec.hosts", "array:spec.hosts",
    ),
    "a map for a list, and no other object": (
        go("object", "spec.tolerations", "[]v1.Toleration"), None, [],
        {"tolerations": {"key": "a"}}, "spec.tolerations", "array:spec.tolerations",
    ),
    "a type of the program's own": (
        go("string", "spec.env", "v1.EnvVar"), None, [{"env": [{"name": "a", "value": "b"}]}] * 2,
        {"env": [{"name": "a"}, "b=c"]}, "spec.env[1]", "object:spec.env[*]",
    ),
    "a number that is too large": (
        "v1beta1.NodePool.Spec: v1beta1.NodePoolSpec.Other: Size: readUint32: overflow",
        {"size": {"type": "integer", "format": "int32"}, "disk": {"type": "object", "properties": {"size": {"type": "integer", "format": "int64"}}}},
        [{"size": 1, "disk": {"size": 2**40}}], {"size": 2**40}, "spec.size", "int32:spec.size",
    ),
    "jsoniter's excerpt": (
        ('v1beta1.NodePool.Spec: v1beta1.NodePoolSpec.Keys: decode base64: illegal base64 data at input byte 4, error found in'
        ' #10 byte of ...|"nobase64!"}}|..., bigger'), None, [{"name": "no base64"}],
        {"keys": {"a": "nobase64!"}}, "spec.keys.a", "base64:spec.keys[*]",
    ),
    "an integer or a string": (
        go("number 0.5", "spec.surge", "int32"), None, [{"surge": "25%"}, {"surge": 1}],
        {"surge": 0.5}, "spec.surge", "int-or-string:spec.surge",
    ),
    "all of jsoniter's names": (
        "v1beta1.NodePool.Spec: v1beta1.NodePoolSpec.Inputs: v1.Inputs.Items: []v1.Item: decode slice: expect [ or n, but",
        None, [{"inputs": {"items": [{"a": "b"}]}, "outputs": {"items": {"a": "b"}}}, {"outputs": {"items": []}}],
        {"inputs": {"items": "a"}}, "spec.inputs.items", "array:spec.inputs.items",
    ),
    "an excerpt speaks for its own value alone": (
        'v1beta1.NodePool.Spec: v1.Expose.Port: readUint32: unexpected character: ?, error found in #10 byte of ...|:{"port":"80"}}}|...',
        None, [{"service": {"port": 80}, "probe": {"port": 80}}],
        {"probe": {"port": "http"}, "service": {"port": "80"}}, "spec.service.port", "int32:spec.service.port",
    ),
    "no trail, and a schema that has changed": (
        "json: cannot unmarshal number into Go value of type string", {"version": TEXT, "size": {"type": "integer"}},
        [{"version": "5", "size": 5}], {"version": 5, "size": 5}, "spec.version", "string:spec.version",
    ),
    "Jackson's enum": (
        java('Cannot deserialize value of type `a.M` from String "on": not one of the values accepted for Enum class: [On, Off]', '"modes"', "0"),
        None, [{"modes": ["On"], "other": ["on"]}], {"modes": ["on"]}, "spec.modes[0]", "enum:spec.modes[*] --allow=On --allow=Off",
    ),
    "an unknown field": (
        java('Unrecognized field "colour"', '"disk"', '"colour"'), None, [{"colour": "red", "disk": {}}],
        {"disk": {"colour": "red"}}, "spec.disk.colour", "absent:spec.disk.colour",
    ),
    "serde's missing field": (
        "missing field `host` at line 1 column 9",
        {"routes": {"type": "array", "items": {"type": "object", "required": ["host"], "properties": {"host": TEXT}}}},
        [{"routes": [{"host": "a"}]}, {}], {"routes": [{"host": "a"}, {}]}, "spec.routes[1].host", "required:spec.routes[*].host",
    ),
    "serde's null in a list": (
        SERDE_NULL, None, [{"hosts": ["a"], "note": None}, {"hosts": ["b"], "note": "c"}, {}],
        {"hosts": ["a", None]}, "spec.hosts[1]", "",
    ),
    "serde's null in a field that all others fill": (
        SERDE_NULL, None, [{"image": "a", "note": None}, {"image": "b", "note": None}],
        {"image": None}, "spec.image", "",
    ),
    "serde's null with a path": (
        SERDE_NULL.replace("invalid", "spec.image: invalid"), {"image": TEXT | {"nullable": True}}, [{"note": None}],
        {"image": None}, "spec.image", "",
    ),
    "an object for a quantity": (
        LIST + QUANTITY, None, [{"resources": {"limits": {"cpu": "1"}}, "storage": {"size": "1Gi"}, "memory": {"min": 1}}],
        {"resources": {"limits": {"limits": {"cpu": "1"}}}}, "spec.resources.limits.limits", "quantity:spec.resources.limits.limits",
    ),
    "an object where the others have quantities": (
        LIST + QUANTITY, None, [{"storage": {"size": "1Gi"}}],
        {"storage": {"size": {"value": 1}}}, "spec.storage.size", "quantity:spec.storage.size",
    ),
    "a number for a duration": (
        LIST + 'time: missing unit in duration "30"', None, [{"timeout": "1s", "replicas": 30, "delay": 30}],
        {"timeout": 30}, "spec.timeout", "duration:spec.timeout",
    ),
    "a time as Java writes it, in every object": (
        LIST + OFFSET, None, [{"since": "2021-03-04T10:00:07+0000"}] * 2,
        {"since": "2021-03-04T10:15:30+0000"}, "spec.since", "timestamp:spec.since",
    ),
    "the time of a condition, without a kind": (
        OFFSET, None, [], {"conditions": [{"lastTransitionTime": "2021-03-04T10:15:30+0000"}]},
        "spec.conditions[0].lastTransitionTime", "timestamp:spec.conditions[*].lastTransitionTime",
    ),
    "old Go's struct and field": (
        OLD_GO, None, [{"ports": [{"port": 80}], "probe": {"port": "http"}}, {"probe": {"port": 80}}],
        {"ports": [{"port": "80"}]}, "spec.ports[0].port", "int32:spec.ports[*].port",
    ),
    "Jackson's two lines with a blank one": (
        java('Unrecognized field "shade" (class a.B), not marked as ignorable\n\n at [Source: UNKNOWN]', '"shade"'),
        None, [{"disk": {"shade": "red"}}], {"shade": "red"}, "spec.shade", "absent:spec.shade",
    ),
    "an escaped emoji": (
        json.dumps({"error": LIST + 'time: invalid duration "\U0001f600"'}), None, [],
        {"timeout": "\U0001f600"}, "spec.timeout", "duration:spec.timeout",
    ),
    "a value made to break out": (
        LIST + r'time: invalid duration "$(id) \" .* \x1b[2J"', None, [{"timeout": "1s", "title": "$(id)"}],
        {"timeout": '$(id) " .* \x1b[2J'}, "spec.timeout", "duration:spec.timeout",
    ),
}  # fmt: skip


@pytest.mark.long
@pytest.mark.parametrize("name", CASES)
async def test_only_the_object_that_caused_the_error_is_reported(server: FakeApiServer, cli: Cli, name: str) -> None:
    """When a user pastes a decode error from a controller's log into `kube-informer scan --error`, the command should
    find the object and field that caused it, and report no other object as invalid.
    """
    line, schema, good, bad, field, check = CASES[name]
    if schema:
        server.create(CRDS, nodepools_crd(**schema))
    for number, spec in enumerate(good):
        create(server, f"good-{number}", spec)
    create(server, "bad", bad)
    found = await cli("scan", "--error", line, "-o", "json")
    assert (found.code, fields(found.json["bad"])) == (1, [f"bad {field}"])
    assert len(found.json["bad"][0]["commands"]) == (not check.startswith("absent"))
    assert found.json["checks"] == [{"resource": str(NODEPOOLS), "arguments": ["--check", *check.split()]}] * bool(
        check
    )

    printed = (await cli("scan", "--error", line)).out
    assert printed.replace("\n", "").isprintable()
    if check:  # no check refuses null alone
        (again,) = [shlex.split(one) for one in printed.splitlines() if one.startswith("  kube-informer ")]
        assert f"bad {field}" in (found_again := fields((await cli(*again[1:], "-o", "json")).json["bad"]))
        assert len(found_again) == 1 or "in every object" in name

    server.delete(NODEPOOLS, "bad", namespace="clusters")
    after = await cli("scan", "--error", line, "-o", "json")
    assert (after.code, after.json["bad"]) == (0, [])


async def test_json_report_has_stable_keys(server: FakeApiServer, cli: Cli) -> None:
    """When an error fits one object, `-o json` should print the keys that scripts read, and exit with 1."""
    server.create(CRDS, nodepools_crd(nodeDrainTimeout=TEXT))
    server.create(NODEPOOLS, pool("good"))
    server.create(NODEPOOLS, pool("bad", "1w"))
    found = await cli("scan", "--error", LIST + WEEK, "-o", "json")
    report, resource = json.loads(found.out), "nodepools.v1beta1.hypershift.openshift.io"
    summary = {"resource": resource, "kind": "NodePool", "checked": 2, "possible": [], "skippedLines": 0}
    assert found.code == 1
    assert report.items() >= summary.items()
    assert (bool(report["notListed"]), report["moreErrors"], len(report["errors"])) == (False, False, 1)
    (bad,) = report["bad"]
    assert bad.items() >= {"resource": resource, "namespace": "clusters", "name": "bad"}.items()
    assert bad["commands"][0].startswith(f"kubectl patch {resource} bad -n clusters ")


@pytest.mark.long
async def test_valid_objects_are_not_blamed_for_a_decode_error(server: FakeApiServer, cli: Cli) -> None:
    """When a user asks the CLI which object caused a controller's decode error, but every object in the cluster is
    valid, the CLI should report none as invalid.
    """
    chance = random.Random(7)
    server.add_resource(SHOPS)
    specs = [spec for _, _, good, *_ in CASES.values() for spec in good if "size" not in spec]
    for number, spec in enumerate(specs * 3):
        create(server, f"good-{number}", spec, chance.choice([NODEPOOLS, SHOPS]))
    for line, *_ in CASES.values():
        assert (await cli("scan", "--error", line, "-o", "json")).json["bad"] == [], line


@pytest.mark.quick_cases(12)
@pytest.mark.parametrize(
    ("line", "specs", "possible"),
    [
        (WEEK, [{"keep": "1w"}, {"keep": "1h"}], "spec.keep"),
        (LIST + WEEK, [{"keep": "1w"}], "spec.keep"),
        (WEEK, [{"timeout": "1w"}, {"timeout": "1h"}, {"timeout": "5m"}], "spec.timeout"),
        (
            f"{ITER}Quota: v1.Quota.Limits: {NO_INTEGER}",
            [{"limits": {"cpu": "100m"}}, {"limits": {"cpu": 1}}],
            "spec.limits.cpu",
        ),
        (f"{ITER}Service: v1.Service.Port: {NO_INTEGER}", [{"port": "http"}], "spec.port"),
        (f"{ITER}Limits: Cpu: {NO_INTEGER}", [{"limits": {"cpu": "100m"}}], "spec.limits.cpu"),
        (f"{ITER}Port: {NO_INTEGER}", [{"probe": {"port": "http"}}, {"probe": {"port": 80}}], "spec.probe.port"),
        (go("object", "spec.name", "string"), [{"name": {"a": "b"}}], "spec.name"),
        (
            LIST + "json: cannot unmarshal string into Go value of type int",
            [{"port": "http"}, {"port": 80}],
            "spec.port",
        ),
        (OLD_GO, [{"probe": {"port": "http"}}, {"probe": {"port": 80}}], "spec.probe.port"),
        (OLD_GO, [{"ports": [{"port": "http"}]}, {"ports": [{"port": 80}]}], "spec.ports[0].port"),
        (
            go("string", "spec.count", "int"),
            [{"scale": {"count": "auto"}}, {"scale": {"count": 1}}],
            "spec.scale.count",
        ),
        (LIST + QUANTITY, [{"memory": "4g"}, {"memory": "512m"}], "spec.memory"),
        (
            OLD_GO.replace("string", "object").replace("ServicePort.port", "Job.spec").replace("int32", "[]v1.Step"),
            [{"a": 1}],
            "spec",
        ),
        (OFFSET, [{"since": "2021-03-04T10:15:30+0000"}], "spec.since"),
        (SERDE_NULL, [{"note": None}, {"note": "a"}, {"note": "b"}, {}], "spec.note"),
        ("missing field `host`", [{"route": {}}, {"route": {"host": "a"}}], "spec.route.host"),
    ],
)
async def test_inconclusive_match_is_reported_as_possible(
    server: FakeApiServer, cli: Cli, line: str, specs: list[Any], possible: str
) -> None:
    """When a user asks the CLI which object caused a controller's decode error and the evidence is inconclusive, the
    CLI should list the suspect only as a possible cause, without suggesting a fix.
    """
    for number, spec in enumerate(specs):
        create(server, f"p{number}", spec)
    found = await cli("scan", "--error", line, "-o", "json")
    assert (found.code, found.json["bad"], fields(found.json["possible"])) == (0, [], [f"p0 {possible}"])
    assert found.json["possible"][0]["commands"] == []
    printed = (await cli("scan", "--error", line)).out
    assert ("kubectl patch" in printed, "To decide:\n  " in printed) == (False, True)
    assert printed.endswith(": none confirmed as invalid, 1 possible\n")


async def test_error_without_an_exact_field_yields_only_a_possible_cause(server: FakeApiServer, cli: Cli) -> None:
    """When the CLI is asked to diagnose a Go unmarshal error about a number somewhere in `spec`, it should report an
    object with a numeric `spec.tag` as a possible cause, not a certain one.
    """
    for number in range(3):
        create(server, f"good-{number}", {"profile": "demo"})
    create(server, "tagged", {"profile": "demo", "tag": 1.6})
    line = go("number", "spec", "string").replace("Inner", "NodePool")
    found = await cli("scan", "--error", line, "-o", "json")
    assert (found.code, found.json["bad"], fields(found.json["possible"])) == (0, [], ["tagged spec.tag"])
    printed = (await cli("scan", "--error", line)).out
    assert ("--check" in printed, "The error names only spec" in printed) == (False, True)


@pytest.mark.parametrize(
    ("sibling", "key", "is_map_key"),
    [("Launcher", "Worker", True), ("launcher", "worker", False), ("env", "TLS", False)],
)
async def test_capitalized_properties_count_as_map_keys(server, cli, sibling, key, is_map_key):
    """When Go's path omits a property that the CRD declares, `scan` should look below that property only if it and its
    siblings are capitalized, as the keys of a Go map often are.
    """
    server.create(CRDS, nodepools_crd(replicaSpecs={"type": "object", "properties": {sibling: ANY, key: ANY}}))
    for name, value in {"good": "true", "bad": True}.items():
        create(server, name, {"replicaSpecs": {key: {"env": [{"value": "a"}, {"value": value}]}}})
    found = await cli("scan", "--error", go("bool", "spec.replicaSpecs.env.value", "string"), "-o", "json")
    expected = ["bad spec.replicaSpecs.Worker.env[1].value"] if is_map_key else []
    assert (fields(found.json["bad"]), found.json["possible"]) == (expected, [])


@pytest.mark.parametrize("sibling", [TEXT, {"type": "integer"}, {"type": "array", "items": TEXT}])
async def test_capitalized_fields_of_a_struct_are_not_map_keys(server, cli, sibling):
    """When all of a struct's fields are capitalized but one is not an object, `scan` should not look below the others."""
    app = {"type": "object", "properties": {"Name": sibling, "Config": ANY}}
    server.create(CRDS, nodepools_crd(App=app))
    create(server, "good", {"App": {"Config": {"port": "8080"}}})
    create(server, "other", {"App": {"Config": {"port": 8080}}})
    found = await cli("scan", "--error", go("string", "spec.App.Port", "int32"), "-o", "json")
    assert (found.code, found.json["bad"], found.json["possible"]) == (0, [], [])


@pytest.mark.parametrize(
    "replica", [{"properties": {"replicas": {"type": "integer"}}}, {"x-kubernetes-preserve-unknown-fields": True}]
)
async def test_declared_map_keys_may_omit_their_type(server, cli, replica):
    """When a CRD declares capitalized properties without `type: object`, `scan` should still look below them."""
    server.create(CRDS, nodepools_crd(replicaSpecs={"properties": {"Launcher": replica, "Worker": replica}}))
    for name, value in {"good": "true", "bad": True}.items():
        create(server, name, {"replicaSpecs": {"Worker": {"env": [{"value": value}]}}})
    found = await cli("scan", "--error", go("bool", "spec.replicaSpecs.env.value", "string"), "-o", "json")
    assert fields(found.json["bad"]) == ["bad spec.replicaSpecs.Worker.env[0].value"]


async def test_schema_below_a_declared_map_key_still_rules_out_a_value(server, cli):
    """When the CRD declares a string below a capitalized property, an error about a string should not list that field."""
    worker = {"type": "object", "properties": {"size": TEXT}}
    server.create(CRDS, nodepools_crd(replicaSpecs={"type": "object", "properties": {"Worker": worker}}))
    create(server, "good", {"replicaSpecs": {"Worker": {"size": "auto"}}})
    found = await cli("scan", "--error", go("string", "spec.replicaSpecs.size", "int32"), "-o", "json")
    assert (found.json["bad"], found.json["possible"]) == ([], [])


async def test_kind_in_two_groups_is_disambiguated_by_the_schema(server: FakeApiServer, cli: Cli) -> None:
    """When the CLI is asked to diagnose a controller's decode error about a NodePool, and two API groups define that
    kind, it should use the CRD's field types to tell which group is meant.
    """
    other = Resource("other.test", "v1beta1", "nodepools", kind="NodePool")
    server.add_resource(other)
    server.create(CRDS, nodepools_crd(size=TEXT))
    create(server, "good", {"size": "large"})
    create(server, "fine", {"size": 1}, other)
    create(server, "bad", {"size": "2"}, other)
    found = await cli("scan", "--error", go("string", "spec.size", "int32"), "-o", "json")
    assert (fields(found.json["bad"]), found.json["resource"]) == (["bad spec.size"], str(other))
    assert "naming the RESOURCE" in found.json["possible"][0]["note"]


async def test_progress_is_shown_only_on_a_terminal(
    server: FakeApiServer, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When the CLI searches several resource types for an invalid object, it should show a progress line only if stderr
    is a terminal, and erase that line at the end.
    """
    server.add_resource(SHOPS)
    assert "\r" not in (await cli("scan", "--error", WEEK)).err
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    assert "2 of 2: shops.v1.shop.test\r\x1b[Klooking at" in (await cli("scan", "--error", WEEK)).err


async def test_piped_log_with_two_errors_finds_both_invalid_objects(
    server: FakeApiServer, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a controller's log with two different decode errors is piped to `kube-informer scan --error -`, the command
    should search all namespaces and find the object that caused each error.
    """
    server.add_resource(SHOPS)
    server.create(NODEPOOLS, pool("a", "1w", namespace="elsewhere"))
    create(server, "b", {"resources": {"limits": {"memory": "1GB"}}}, SHOPS)
    log = f"{LIST}{WEEK}\n{'x' * 2**21}\nFailed to watch *v1.Shop: {QUANTITY}\n" * 2
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(log.encode())))
    found = await cli("scan", "--error", "-")
    assert found.out.splitlines()[:2] == [
        'understood: kind: NodePool; fault: a string that is not a duration; value: "1w" (not given: trail)',
        "understood: kind: Shop; fault: a value that is not a quantity (not given: value, trail)",
    ]
    assert found.out.endswith("searched 2 objects of 2 resources in the whole cluster: 2 invalid\n")
    assert "note: skipped 2 lines of more than 1 MB" in found.err
    assert (await cli("scan", "--error", LIST + WEEK, "-n", "clusters")).code == 0


async def test_incomplete_search_that_finds_nothing_exits_with_2(server: FakeApiServer, cli: Cli) -> None:
    """When `kube-informer scan --error` is given a controller's log with too many decode errors to investigate them
    all, and finds no invalid object, it should exit with 2 instead of reporting success.
    """
    server.create(NODEPOOLS, pool("a", "1w"))
    log = "".join(f'{LIST}time: invalid duration "x{number}"\n' for number in range(MAX_ERRORS)) + LIST + WEEK
    found = await cli("scan", "--error", log, "-o", "json")
    assert (found.code, found.json["moreErrors"]) == (2, True)


async def test_every_offending_object_is_reported_not_just_a_sample(
    server: FakeApiServer, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When the CLI searches for the objects behind a decode error about the invalid duration "1w" and many objects
    contain that value, it should report all of them, not just a sample.
    """
    monkeypatch.setattr(survey, "_SAMPLE", 10)
    for number in range(90):
        server.create(NODEPOOLS, pool(f"p{number}", "1h" if number % 3 else "1w"))
    found = await cli("scan", "nodepools", "--error", WEEK, "-o", "json")
    assert (len(found.json["bad"]), found.json["checked"], found.json["kind"]) == (30, 90, "NodePool")


async def test_forbidden_resource_is_named_and_exits_with_2(server: FakeApiServer, cli: Cli) -> None:
    """When `scan --error` finds no object that explains a decode error, but was forbidden to list one custom resource,
    it should name that resource and exit with 2.
    """
    server.add_resource(SHOPS)
    server.faults.add(match(verb="list", resource=SHOPS), faults.status_answer(403, "Forbidden", "no"), times=None)
    found = await cli("scan", "--error", "failed to list *v1.Unicorn: " + WEEK)
    assert found.code == 2
    assert found.out.endswith("none fits the error; 1 could not be listed; the cluster has no kind Unicorn\n")
    assert "has no kind Unicorn" in found.err
    assert "could not list shops.v1.shop.test: 403" in found.err
    assert "403" in (await cli("scan", "shops", "--error", WEEK)).error


async def test_secret_values_are_not_printed(server: FakeApiServer, cli: Cli) -> None:
    """When the CLI searches Secrets for the one that caused a controller's decode error, it should not print the data
    of the other Secrets.
    """
    secrets = Resource("", "v1", "secrets", kind="Secret")
    server.add_resource(secrets)
    for name, value in {"a": "1w", "b": "planted", "c": "1h"}.items():
        server.put_raw(
            secrets, name, json.dumps(pool(name) | {"data": {"timeout": value}}).encode(), namespace="clusters"
        )
    found = await cli("scan", "secrets", "--error", WEEK)
    assert found.code == 1
    assert "planted" not in found.out + found.err


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (["--error", "connection refused"], "give the whole line, or the whole log with --error -"),
        (["--error", ""], "found no error of a decoder"),
        (["--error", __file__], "--error - < "),
        (["--error", WEEK, "--crd-schema"], "run --crd-schema without --error"),
        ([], "requires a RESOURCE, or --error"),
    ],
)
async def test_unusable_error_argument_exits_with_2_and_a_hint(cli: Cli, arguments: list[str], says: str) -> None:
    """When `scan --error` gets something other than a decode error, such as "connection refused" or a file name, or is
    combined with `--crd-schema`, it should exit with 2 and say what to run instead.
    """
    assert says in (await cli("scan", *arguments)).error


async def test_kind_of_an_unrelated_log_line_is_not_searched(server: FakeApiServer, cli: Cli) -> None:
    """When a controller log passed to `scan --error` has "connection refused" for one kind and a decode error for
    another, the command should search only the second kind for invalid objects.
    """
    server.add_resource(SHOPS)
    create(server, "good", {"timeout": "1w"}, SHOPS)
    create(server, "bad", {"timeout": "1w"})
    lines = ["failed to list *v1.Shop: dial tcp: connection refused", LIST + WEEK]
    for prefix in ("shop-7d9f8b6c5-x2v4k manager ", "Jan 31 12:00:00 node-1 k3s[812]: ", "any other tool > "):
        found = await cli("scan", "--error", "\n".join(prefix + line for line in lines), "-o", "json")
        assert (fields(found.json["bad"]), found.json["checked"]) == (["bad spec.timeout"], 1)


@pytest.mark.parametrize(
    "schema",
    [
        {"format": "duration"},
        {"description": "A duration."},
        {"description": "As time.ParseDuration, and also 1d or 1w."},
    ],
)
async def test_error_that_names_no_kind_yields_only_a_possible_cause(
    server: FakeApiServer, cli: Cli, schema: dict[str, str]
) -> None:
    """When the CLI is asked to diagnose an error that quotes the invalid duration "1w" but names no kind, it should
    report an object containing "1w" as a possible cause, not a certain one.
    """
    server.create(CRDS, nodepools_crd(timeout=TEXT | schema))
    for name, timeout in {"a": "1w", "b": "1h", "c": "5m"}.items():
        create(server, name, {"timeout": timeout})
    found = await cli("scan", "--error", WEEK, "-o", "json")
    assert (found.code, found.json["bad"], fields(found.json["possible"])) == (0, [], ["a spec.timeout"])
    assert "decide" in found.json["possible"][0]["note"]
    advice = (await cli("scan", "--error", WEEK)).out.partition("To decide:\n")[2].splitlines()[0]
    words = [WEEK if word == "..." else word for word in shlex.split(advice.partition("kube-informer ")[2])]
    assert fields((await cli(*words, "-o", "json")).json["bad"]) == ["a spec.timeout"]


@pytest.mark.parametrize("line", [LIST + WEEK, f"other.test/v1, Kind=Shop: {WEEK}", f"controllerKind=NodePool {WEEK}"])
async def test_unknown_kind_suggests_that_the_cluster_is_wrong(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, line: str
) -> None:
    """When a logged decode error names a kind that the cluster does not serve, `scan --error` should say that the log
    is probably from another cluster, report no object as invalid, and exit with 2.
    """
    async with FakeApiServer([SHOPS]) as other:
        monkeypatch.setenv("KUBECONFIG", str(other.kubeconfig(tmp_path / "other")))
        create(other, "good", {"timeout": "1w"}, SHOPS)
        found = await cli("scan", "--error", line, "-o", "json")
    assert (found.code, found.json["bad"], len(found.json["missingKinds"])) == (2, [], 1)
    assert "probably from another cluster" in found.err


async def test_field_documented_as_a_name_is_only_a_possible_match(server: FakeApiServer, cli: Cli) -> None:
    """When the CLI searches for the invalid duration "1w" from a controller's error, and finds it in a field that the
    CRD describes as a name, it should report only a possible cause.
    """
    server.create(CRDS, nodepools_crd(account=TEXT | {"description": "The name of the account."}))
    create(server, "a", {"account": "1w"})
    create(server, "b", {"account": "10m"})
    found = await cli("scan", "--error", LIST + WEEK, "-o", "json")
    assert (found.json["bad"], fields(found.json["possible"])) == ([], ["a spec.account"])


async def test_objects_are_not_blamed_for_an_error_about_another_served_kind(server: FakeApiServer, cli: Cli) -> None:
    """When a user has the CLI search NodePools for the cause of a decode error, but the error names another kind in the
    cluster, the CLI should say so instead of blaming a NodePool.
    """
    server.add_resource(SHOPS)
    create(server, "a", {"timeout": "1w"})
    assert (await cli("scan", "nodepools", "--error", f"failed to list *v1.Source: {WEEK}")).code == 1
    found = await cli("scan", "nodepools", "--error", f"failed to list *v1.Shop: {WEEK}")
    assert (found.code, "kubectl patch" in found.out) == (0, False)
    assert "the log names shops.v1.shop.test, which was not searched" in found.err


async def test_no_match_lists_what_was_not_searched(cli: Cli) -> None:
    """When a user asks the CLI which object caused a controller's decode error and none is found, the CLI should say
    what it did not search, such as other namespaces, and how to widen the search.
    """
    found = await cli("scan", "--error", WEEK, "-n", "clusters")
    assert found.code == 0
    assert "not searched: built-in kinds, other namespaces, labels and annotations" in found.err
    assert "leave out -n and the selectors; or name a kind that the program reads" in found.err
    assert "not searched: other kinds, labels" in (await cli("scan", "--error", LIST + WEEK)).err


async def test_python_client_error_gets_a_command_that_finds_the_object(server: FakeApiServer, cli: Cli) -> None:
    """When a user asks the CLI which object caused the Python client's error about missing `containers`, the CLI should
    point the user to a different command that finds pods without `spec.containers`.
    """
    server.put_raw(PODS, "a", b'{"metadata":{"name":"a","namespace":"n"},"spec":{}}', namespace="n")
    said = (await cli("scan", "--error", "ValueError: Invalid value for `containers`, must not be `None`")).error
    assert "nothing was searched" in said
    command = said.partition("and the field: ")[2].partition(";")[0]
    assert fields((await cli(*command.split(), "-o", "json")).json["bad"]) == ["a spec.containers"]


@pytest.mark.parametrize("selector", [("-l", "!other"), ("--field-selector", "metadata.name!=b")], ids=str)
async def test_repeated_check_keeps_the_selector(server: FakeApiServer, cli: Cli, selector: tuple[str, str]) -> None:
    """When a search has a selector, it should print a command that finds the same objects and no others."""
    server.create(NODEPOOLS, pool("a", "1w"))
    server.create(NODEPOOLS, pool("b", "1w", labels={"other": "team"}))
    found = await cli("scan", "--error", LIST + WEEK, *selector)
    (command,) = [line for line in found.out.splitlines() if line.startswith("  kube-informer scan")]
    again = await cli(*shlex.split(command)[1:], "-o", "json")
    assert fields(again.json["bad"]) == ["a spec.nodeDrainTimeout"]


@pytest.mark.parametrize("output", [(), ("-o", "json")], ids=str)
async def test_printed_check_quotes_no_hidden_key(server: FakeApiServer, cli: Cli, output: tuple[str, ...]) -> None:
    """When the invalid value is under a key that is a URL, the search should print a check with `[*]` in its place."""
    create(server, "bad", {"hooks": {"https://a.test/hunter": {"timeout": "1w"}}})
    found = await cli("scan", "--error", LIST + WEEK, *output)
    assert "duration:spec.hooks[*].timeout" in found.out
    assert "hunter" not in found.out + found.err
