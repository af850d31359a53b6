"""The formats of `checks.schema`, compared with the API server on generated values."""

import json
import random
import re

import pytest

from informer import KubeObject, Resource, checks
from informer.checks import _openapi_formats as openapi_formats
from tests.checks.schema_cases import crd
from tests.real.clusters import Cluster
from tests.real.test_schema_real import create_dry, verdict

pytestmark = [pytest.mark.real, pytest.mark.one_client]

ADDRESSES = ["10.0.0.255", "::1", "2001:db8:0:0:1:0:0:abcd", "::ffff:1.2.3.4", "1:2:3:4:5:6:7::"]
UUIDS = [f"123e4567-e89b-{version}2d3-a456-426614174000" for version in "345"]
EXAMPLES = {
    "byte": ["YQ==", "YWI=", "YWJj", "+/+/YWJj"],
    "cidr": [f"{address}/{bits}" for address in ADDRESSES for bits in (8, 32, 128)],
    "date": ["2024-02-29", "0000-12-31"],
    "date-time": ["2024-02-29T23:59:59Z", "2023-01-01t00:00:00.123+01:00"],
    "duration": ["1h30m", "-1.5s", "3 days", "0", "2w"],
    "ipv4": ADDRESSES,
    "ipv6": ADDRESSES,
    "mac": ["01:23:45:67:89:ab", "01-23-45-67-89-ab-cd-ef", "0123.4567.89ab"],
    "uri": ["mongodb://db-0:27017,db-1:27017/shop", "s3://u:p@host:80/a b?c=%#d", "/a%20b", "a:b", "x://[::1]:8", "*"],
    **dict.fromkeys(("uuid", "uuid3", "uuid4", "uuid5"), UUIDS),
}
PIECES = [*"00129afgtTzZ:::..--//+,=%@#?[]_|<\\ \n\téµ", "", "", "", "000", "%25", "%41", "%c3", "9" * 20]


def mutated(text: str, rng: random.Random) -> str:
    for _ in range(rng.randint(1, 2)):
        start = rng.randint(0, len(text))
        text = text[:start] + rng.choice(PIECES) + text[start + rng.choice((0, 0, 1, 1, 4)) :]
    return text


def depends_on_go_version(name: str, value: str) -> bool:
    """Return whether an older server may accept a value that this server rejects."""
    if name == "ipv6":
        return "." in value and re.search(r"[:.]0[0-9]", value) is not None
    return name == "uri" and "[" in value


@pytest.mark.parametrize("name", EXAMPLES)
async def test_a_format_agrees_with_the_server(core: Cluster, name: str) -> None:
    """When valid strings of an OpenAPI `format` are randomly altered, `openapi_formats.problem` should reject the same
    strings as the API server.
    """
    resource = await core.widgets(schema={"type": "array", "items": {"type": "string", "format": name}})
    namespace = await core.namespace()
    rng = random.Random(0)
    disagreements = {}
    for _ in range(10):
        values = [*EXAMPLES[name], *(mutated(rng.choice(EXAMPLES[name]), rng) for _ in range(100))]
        rejected = await verdict(core, resource, namespace, values)
        for index, value in enumerate(values):
            problem = openapi_formats.problem(name, value, "string")
            if problem is None and depends_on_go_version(name, value):
                continue
            if bool(problem) != (f"spec[{index}]" in rejected):
                disagreements[value] = problem
    assert not disagreements, f"{len(disagreements)} values, such as {list(disagreements.items())[:25]}"


async def test_property_count_limits_include_api_version_kind_and_metadata(core: Cluster) -> None:
    """When a CRD limits the number of top-level fields with `minProperties` and `maxProperties`, both the API server
    and this library's client-side validator should include `apiVersion`, `kind` and `metadata` in the count.
    """
    namespace = await core.namespace()
    resource = Resource(f"{namespace}.kube-informer.test", "v1", "widgets", kind="Widget")
    definition = crd({"type": "object"}, name=f"widgets.{resource.group}")
    del definition["spec"]["names"]["shortNames"]
    root = definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    root |= {"minProperties": 4, "maxProperties": 4}
    root["properties"]["more"] = {"type": "object"}
    await core.install(definition, resource)
    for names, is_valid in [([], False), (["spec"], True), (["spec", "pruned"], True), (["spec", "more"], False)]:
        body = {"apiVersion": resource.api_version, "kind": "Widget", "metadata": {"name": "a"}}
        body |= {name: {} for name in names}
        problems = list(checks.schema(definition)(KubeObject.parse(json.dumps(body).encode())))
        assert (not await create_dry(core, resource, namespace, body), not problems) == (is_valid, is_valid)
