"""The checks that `scan --error` suggests if the error's path ends above the invalid field, and there is no schema."""

import shlex
from functools import reduce

import pytest

from tests.cli.conftest import CRDS, NODEPOOLS, nodepools_crd, pool
from tests.cli.test_scan_error import ANY, LIST, TEXT, fields

pytestmark = pytest.mark.usefixtures("kubeconfig")

VALID, INVALID = "2021-09-15T10:00:00Z", "-1000000000-01-01T00:00:00Z"
# The form of the error in flyteorg/flyte#1845.
ERROR = (
    "failed to list *v1beta1.NodePool: v1beta1.NodePoolList.Items: []v1beta1.NodePool: v1beta1.NodePool.Inputs:"
    f' unmarshalerDecoder: bad Timestamp: parsing time "{INVALID}" as "2006-01-02T15:04:05.999999999Z07:00":'
    f' cannot parse "{INVALID}" as "2006"'
)


def literals(**primitives):
    return {"literals": {name: {"scalar": {"primitive": value}} for name, value in primitives.items()}}


# For each layout, a function that builds `inputs` from a time and a string, and the field that holds the time.
LAYOUTS = {
    "nested structs": (
        lambda time, text: literals(since={"datetime": time}, bucket={"stringValue": text}),
        "literals.since.scalar.primitive.datetime",
    ),
    "the same last name": (lambda time, text: {"since": {"value": time}, "bucket": {"value": text}}, "since.value"),
    "lists": (lambda time, text: {"run": {"times": [time], "buckets": [text]}}, "run.times[*]"),
    "a string beside a struct": (lambda time, text: {"run": {"since": time}, "bucket": text}, "run.since"),
}


async def run_suggested_check(server, cli, inputs):
    """Return the output of `scan --error`, the checks that it suggests, and the invalid values that they report."""
    for name, value in inputs.items():
        server.create(NODEPOOLS, pool(name) | {"inputs": value})
    printed = (await cli("scan", "--error", ERROR)).out
    _, command = printed.split("kube-informer ")
    arguments = shlex.split(command.splitlines()[0])
    report = (await cli(*arguments, "-o", "json")).json["bad"]
    checks = [word for word in arguments if word.startswith(("timestamp:", "--allow"))]
    return printed, checks, [entry["name"] for entry in report for _ in entry["problems"]]


@pytest.mark.long
@pytest.mark.parametrize("valid_objects", [0, 3])
@pytest.mark.parametrize("text", ["photos", "s3://photos"])
@pytest.mark.parametrize("layout", LAYOUTS)
async def test_suggested_check_spares_the_other_fields_of_a_struct(server, cli, layout, text, valid_objects):
    """When a struct holds an invalid timestamp and unrelated strings, the suggested check should report only the
    timestamp, and those strings should not be offered as valid timestamps.
    """
    build, field = LAYOUTS[layout]
    inputs = {f"good-{n}": build(VALID, text) for n in range(valid_objects)} | {"bad": build(INVALID, text)}
    printed, checks, reported = await run_suggested_check(server, cli, inputs)
    assert checks == [f"timestamp:inputs.{field}"]
    assert reported == ["bad"]
    assert "photos" not in printed
    assert ("kubectl patch" in printed) == bool(valid_objects)  # without peers, the object is only a possible cause


async def test_suggested_check_covers_a_whole_map(server, cli):
    """When a map holds timestamps and a special word, the suggested check should also find other invalid values."""
    inputs = {"a": {"a": VALID}, "b": {"b": "Never"}, "bad": {"c": INVALID}, "other": {"d": "15.9.2021"}}
    _, checks, reported = await run_suggested_check(server, cli, inputs)
    assert (checks, reported) == (["timestamp:inputs[*]", "--allow=Never"], ["bad", "other"])


async def test_values_under_other_keys_still_confirm_the_invalid_value(server, cli):
    """When no two objects use the same keys, the invalid object should still get a fix command."""
    inputs = {name: {name: {name: time}} for name, time in {"a": VALID, "b": VALID, "bad": INVALID}.items()}
    printed, _, reported = await run_suggested_check(server, cli, inputs)
    assert "kubectl patch" in printed
    assert reported == ["bad"]


async def test_suggested_check_spares_a_string_that_most_objects_have(server, cli):
    """When the error omits only one name, but most objects have another string there, the check should name the field."""
    times = {"a": VALID, "b": VALID, "bad": INVALID}
    inputs = {name: {"since": time, "bucket": "s3://photos"} for name, time in times.items()}
    _, checks, reported = await run_suggested_check(server, cli, inputs)
    assert (checks, reported) == (["timestamp:inputs.since"], ["bad"])


async def test_one_check_covers_a_map_of_structs(server, cli):
    """When many objects are invalid under different keys of a map, one suggested check should find them all."""
    inputs = {f"bad-{n:02}": {f"key{n}": {"since": INVALID, "bucket": "photos"}} for n in range(30)}
    _, checks, reported = await run_suggested_check(server, cli, inputs | {"good": {"key": {"since": VALID}}})
    assert (checks, reported) == (["timestamp:inputs[*].since"], [*inputs])


@pytest.mark.parametrize("text", ["photos", "s3://photos"])
async def test_no_check_is_suggested_for_two_fields_beside_a_string(server, cli, text):
    """When two fields of a struct are invalid, `scan` should name both, and suggest no check that covers a third."""
    for name, time in {"good": VALID, "bad": INVALID}.items():
        server.create(NODEPOOLS, pool(name) | {"inputs": {"run": {"from": time, "to": time, "bucket": text}}})
    printed = (await cli("scan", "--error", ERROR)).out
    assert [words in printed for words in ("run.from", "run.to", "--check", "photos")] == [True, True, False, False]
    assert "not an RFC 3339 timestamp" in printed


async def test_field_with_another_format_is_only_a_possible_cause(server, cli):
    """When another object also has a string that is no timestamp in the field, `scan` should print no fix command."""
    times = {"a": VALID, "b": VALID, "c": "15.9.2021", "d": INVALID}
    inputs = {name: {"run": {"since": time, "bucket": "s3://photos"}} for name, time in times.items()}
    printed, checks, _ = await run_suggested_check(server, cli, inputs)
    assert ("kubectl patch" in printed, checks) == (False, ["timestamp:inputs.run.since"])


# ---------------------------------------------------------------------- errors that name only `spec`

DAY_IN_SPEC = (
    "failed to list *v1beta1.NodePool: v1beta1.NodePoolList.Items: []v1beta1.NodePool: v1beta1.NodePool.Spec:"
    ' unmarshalerDecoder: time: unknown unit "d" in duration "1d"'
)
TIMEOUT = "meshConfig.connectTimeout"


async def scan_specs(server, cli, specs, line=DAY_IN_SPEC):
    """Create objects from dotted paths below `spec`, and return the exit code, and the invalid and the possible fields."""
    for name, values in specs.items():
        spec = {}
        for path, value in values.items():
            *parents, last = path.split(".")
            reduce(lambda parent, key: parent.setdefault(key, {}), parents, spec)[last] = value
        server.create(NODEPOOLS, pool(name) | {"spec": spec})
    found = await cli("scan", "--error", line, "-o", "json")
    assert not [entry for entry in found.json["possible"] if entry["commands"]]
    return found.code, fields(found.json["bad"]), sorted(fields(found.json["possible"]))


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("others", [{}, {"hub": "docker.io/istio", "values.global.hub": "docker.io/istio"}])
@pytest.mark.parametrize("retention", ["retention", "prometheus.retention", "values.prometheus.retention"])
@pytest.mark.parametrize("holder", ["a", "c"])
async def test_two_fields_below_spec_are_only_possible_causes(server, cli, holder, retention, others):
    """When an error names only `spec`, and an invalid and a valid field both have the string that it quotes, `scan`
    should list both as possible causes, even if they are in different objects.
    """
    specs = {"a": {TIMEOUT: "1d", **others}, "b": {retention: "6h", **others}}
    specs.setdefault(holder, {**others})[retention] = "1d"
    assert await scan_specs(server, cli, specs) == (0, [], [f"a spec.{TIMEOUT}", f"{holder} spec.{retention}"])


async def test_other_objects_do_not_confirm_a_field_of_a_struct_below_spec(server, cli):
    """When an error names only `spec`, and one of a struct's unrelated strings matches it, a duration in the same field
    of another object should not confirm it, because the field may have a format of its own.
    """
    retention, hub = "values.prometheus.retention", {"values.global.hub": "docker.io/istio"}
    specs = {"a": {retention: "1d", **hub}, "b": {retention: "6h", **hub}}
    assert await scan_specs(server, cli, specs) == (0, [], [f"a spec.{retention}"])


async def test_only_field_below_spec_with_the_quoted_string_is_confirmed(server, cli):
    """When an error names only `spec`, which holds nothing but durations, the one field that matches should be invalid."""
    specs = {"a": {TIMEOUT: "1d"}, "b": {TIMEOUT: "6h"}}
    assert await scan_specs(server, cli, specs) == (1, [f"a spec.{TIMEOUT}"], [])


@pytest.mark.parametrize("twin", ["values.scrapeInterval", "values.prometheus.scrapeInterval"])
@pytest.mark.parametrize("declared", ["timeout", TIMEOUT])
async def test_undeclared_twin_of_a_declared_field_is_only_a_possible_cause(server, cli, declared, twin):
    """When an error names only `spec`, and a declared and a free-form field both have the string that it quotes, `scan`
    should confirm only the declared field.
    """
    mesh_config = {"type": "object", "properties": {"connectTimeout": TEXT}}
    server.create(CRDS, nodepools_crd(timeout=TEXT, meshConfig=mesh_config, values=ANY))
    specs = {"a": {declared: "1d"}, "b": {twin: "1d"}, "c": {declared: "6h", twin: "6h"}}
    assert await scan_specs(server, cli, specs) == (1, [f"a spec.{declared}"], [f"b spec.{twin}"])


@pytest.mark.parametrize(
    "path", ["", "v1beta1.NodePoolList.Items: []v1beta1.NodePool: v1beta1.NodePool.Spec: v1beta1.Entry.Timeout: "]
)
async def test_entries_of_a_spec_that_is_a_map_are_confirmed(server, cli, path):
    """When `spec` is a map of structs, and the error has the whole path or none, `scan` should confirm every entry that
    has the quoted string.
    """
    crd = nodepools_crd()
    entry = {"type": "object", "properties": {"timeout": TEXT}}
    schema = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    schema["properties"]["spec"] = {"type": "object", "additionalProperties": entry}
    server.create(CRDS, crd)
    specs = {"a": {"web.timeout": "30"}, "b": {"db.timeout": "30"}, "c": {"web.timeout": "30s"}}
    line = f'{LIST}{path and path + "unmarshalerDecoder: "}time: missing unit in duration "30"'
    assert await scan_specs(server, cli, specs, line) == (1, ["a spec.web.timeout", "b spec.db.timeout"], [])


@pytest.mark.long
@pytest.mark.parametrize("parent", ["timeouts", "values.timeouts"])
async def test_two_keys_of_one_free_form_map_are_confirmed(server, cli, parent):
    """When an error names only `spec`, and two keys of one free-form map have its string, `scan` should confirm both."""
    server.create(CRDS, nodepools_crd(timeouts=ANY, values=ANY))
    read, write = f"{parent}.read", f"{parent}.write"
    specs = {"a": {read: "1d"}, "b": {write: "1d"}, "c": {read: "6h", write: "6h"}}
    assert await scan_specs(server, cli, specs) == (1, [f"a spec.{read}", f"b spec.{write}"], [])


@pytest.mark.parametrize("first", ["timeouts.read", "values.timeout", "values.mesh.timeout"])
async def test_keys_of_different_free_form_maps_are_only_possible_causes(server, cli, first):
    """When an error names only `spec`, and keys of two free-form maps have its string, `scan` should confirm neither."""
    server.create(CRDS, nodepools_crd(timeouts=ANY, values=ANY))
    second = "values.prometheus.scrapeInterval"
    specs = {"a": {first: "1d"}, "b": {second: "1d"}, "c": {first: "6h", second: "6h"}}
    assert await scan_specs(server, cli, specs) == (0, [], [f"a spec.{first}", f"b spec.{second}"])


async def test_fields_of_a_free_form_list_item_are_only_possible_causes(server, cli):
    """When an error names only `spec`, and two fields of a list item have its string, `scan` should confirm neither."""
    server.create(CRDS, nodepools_crd(values=ANY))
    items = {"a": {"timeout": "1d"}, "b": {"retention": "1d"}, "c": {"timeout": "6h", "retention": "6h"}}
    specs = {name: {"values.jobs": [item]} for name, item in items.items()}
    possible = ["a spec.values.jobs[0].timeout", "b spec.values.jobs[0].retention"]
    assert await scan_specs(server, cli, specs) == (0, [], possible)
