"""The checks that `scan --error` suggests if the error's path ends above the invalid field, and there is no schema."""

from __future__ import annotations

import shlex

import pytest

from tests.cli.conftest import NODEPOOLS, pool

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


# For each layout, a function that builds `inputs` from a time and a string, and the fields that hold the time.
LAYOUTS = {
    "nested structs": (
        lambda time, text: literals(since={"datetime": time}, bucket={"stringValue": text}),
        ["literals.since.scalar.primitive.datetime"],
    ),
    "the same last name": (lambda time, text: {"since": {"value": time}, "bucket": {"value": text}}, ["since.value"]),
    "lists": (lambda time, text: {"run": {"times": [time], "buckets": [text]}}, ["run.times[*]"]),
    "a string beside a struct": (lambda time, text: {"run": {"since": time}, "bucket": text}, ["run.since"]),
    "one struct": (lambda time, text: {"since": time, "bucket": text}, ["since"]),
    "two times": (lambda time, text: {"run": {"from": time, "to": time, "bucket": text}}, ["run.from", "run.to"]),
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


@pytest.mark.parametrize("valid_objects", [0, 3])
@pytest.mark.parametrize("text", ["photos", "s3://photos"])
@pytest.mark.parametrize("layout", LAYOUTS)
async def test_suggested_check_spares_the_other_fields_of_a_struct(server, cli, layout, text, valid_objects):
    """When a struct holds an invalid timestamp and unrelated strings, the suggested check should report only the
    timestamp, and those strings should not be offered as valid timestamps.
    """
    build, fields = LAYOUTS[layout]
    inputs = {f"good-{n}": build(VALID, text) for n in range(valid_objects)} | {"bad": build(INVALID, text)}
    printed, checks, reported = await run_suggested_check(server, cli, inputs)
    assert checks == [f"timestamp:inputs.{field}" for field in fields]
    assert reported == ["bad"] * len(fields)
    assert "photos" not in printed
    if valid_objects:
        assert "kubectl patch" in printed


async def test_suggested_check_covers_a_whole_map(server, cli):
    """When nearly all values of a map are timestamps, the suggested check should also find another invalid one."""
    inputs = {"a": {"a": VALID}, "b": {"b": VALID}, "bad": {"c": INVALID}, "other": {"d": "15.9.2021"}}
    _, checks, reported = await run_suggested_check(server, cli, inputs)
    assert (checks, reported) == (["timestamp:inputs[*]"], ["bad", "other"])


async def test_values_under_other_keys_still_confirm_the_invalid_value(server, cli):
    """When no two objects use the same keys, the invalid object should still get a fix command."""
    inputs = {name: {name: {name: time}} for name, time in {"a": VALID, "b": VALID, "bad": INVALID}.items()}
    printed, _, reported = await run_suggested_check(server, cli, inputs)
    assert "kubectl patch" in printed
    assert reported == ["bad"]


async def test_special_word_is_allowed_only_in_its_own_field(server, cli):
    """When two fields of a struct are invalid and one of them accepts `Never`, only that one should allow the word."""
    times = {"a": (VALID, VALID), "b": (VALID, "Never"), "bad": (INVALID, INVALID)}
    inputs = {name: {"run": {"from": start, "to": end}} for name, (start, end) in times.items()}
    _, checks, reported = await run_suggested_check(server, cli, inputs)
    assert checks == ["timestamp:inputs.run.from", "timestamp:inputs.run.to", "--allow=Never"]
    assert reported == ["bad", "bad"]
    (entry,) = (await cli("scan", "--error", ERROR, "-o", "json")).json["bad"]
    assert ["Never" in problem["expected"] for problem in entry["problems"]] == [False, True]
