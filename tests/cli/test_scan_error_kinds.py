"""`scan --error`: the kind that a log record names outside the error, and errors about a missing field."""

import json
from typing import Any

import pytest

from informer import Resource
from informer.testing import FakeApiServer
from tests.cli.conftest import CRDS, Cli, nodepools_crd
from tests.cli.test_scan_error import SHOPS, TEXT, WEEK, create, fields, java
from tests.support import PODS

pytestmark = pytest.mark.usefixtures("kubeconfig")

TIME = "2030-01-31T12:00:00.123456Z"
FAILED = f"kubert::errors: stream failed error=Error reading events stream: {WEEK}"
SHOP_LIST = '{"kind":"ShopList","items":[{"spec":{"watches":"nodepools.hypershift.openshift.io"}}]}'


@pytest.fixture(autouse=True)
def lookalikes(server: FakeApiServer) -> None:
    """A Shop and a NodePool with the same value, so that only the kind tells which of them is invalid."""
    server.add_resource(SHOPS)
    server.add_resource(Resource("", "v1", "events", kind="Event"))
    create(server, "shop", {"timeout": "1w"}, SHOPS)
    create(server, "pool", {"timeout": "1w"})


async def scan(cli: Cli, log: str, *arguments: str) -> tuple[list[str | None], list[str]]:
    """Return the kinds that were understood and the fields that were reported as invalid."""
    report = (await cli("scan", *arguments, "--error", log, "-o", "json")).json
    return [error["kind"] for error in report["errors"]], fields(report["bad"])


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    "log",
    [
        f"{TIME}  INFO shops.shop.test: {FAILED}",
        f"{TIME}  INFO shops.shop.test: kubert::errors: stream failed error.sources=[Error\ndeserializing, {WEEK}]",
        f"{TIME}  INFO shops: {FAILED}",
        f"level=error resource=shops err={json.dumps(WEEK)}",
        f"level=error err={json.dumps(WEEK)} resource=shops.v1.shop.test",
        json.dumps({"level": "INFO", "fields": {"error": WEEK}, "spans": [{"name": "shops"}]}, separators=",:"),
        f"{TIME}  WARN kube_client::client: {SHOP_LIST}, Error({json.dumps(WEEK)}, line: 1, column: 9)",
        f"{TIME}  WARN kube_client::client: {SHOP_LIST}\n{TIME}  INFO {FAILED}",
        f"{json.dumps({'level': 'WARN', 'message': SHOP_LIST})}\n{json.dumps({'level': 'INFO', 'error': WEEK})}",
        f"{SHOP_LIST}\n{WEEK}",
    ],
)
async def test_kind_is_taken_from_the_surrounding_log_record(cli: Cli, log: str) -> None:
    """When a user asks the CLI which object caused an error in a controller's log, the CLI should recognize the kind
    even if it appears outside the error message, as in `resource=shops err=...`.
    """
    assert await scan(cli, log) == (["Shop"], ["shop spec.timeout"])
    assert await scan(cli, log, "shops") == (["Shop"], ["shop spec.timeout"])


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(
    "log",
    [
        f"{TIME}  INFO {FAILED}",
        f"{TIME}  INFO shops.other.test: {FAILED}",
        f"{TIME}  INFO shops.shop.test: nodepools.hypershift.openshift.io: {FAILED}",
        f"{TIME}  INFO shops.shop.test: watching\n{TIME}  INFO {FAILED}",
        f"{TIME}  INFO shops.shop.test: watching\n{WEEK}",
        f"{TIME}  WARN {SHOP_LIST}\n{TIME}  INFO retrying\n{TIME}  INFO {FAILED}",
        f"annotation shops.shop.test/timeout: {WEEK}",
        f"level=error namespace=shops name=shops err={json.dumps(WEEK)}",
        f"cannot sync namespace shops: {WEEK}",
        f"the list of shops is stale: {WEEK}",
        'time: invalid duration "shops.shop.test"',
    ],
)
async def test_kind_is_not_guessed_from_unrelated_text_in_the_log(cli: Cli, log: str) -> None:
    """When the CLI analyzes a log with a decode error, it should not guess the failing object's Kubernetes kind from
    unrelated text, such as a resource name in a different log entry.
    """
    assert await scan(cli, log) == ([None], [])


@pytest.mark.parametrize(
    "other", [f"INFO nodepools.hypershift.openshift.io: {FAILED}", f"INFO failed to list *v1beta1.NodePool: {WEEK}"]
)
@pytest.mark.parametrize("order", [1, -1])
async def test_same_error_for_two_kinds_searches_both(cli: Cli, other: str, order: int) -> None:
    """When the CLI is asked to diagnose a controller's log that repeats the same decode error for two different kinds,
    it should find the invalid object of each kind and report it once.
    """
    kinds, bad = await scan(cli, "\n".join([f"INFO shops.shop.test: {FAILED}", other][::order] * 2))
    assert (sorted(map(str, kinds)), sorted(bad)) == (["NodePool", "Shop"], ["pool spec.timeout", "shop spec.timeout"])


@pytest.mark.parametrize("before", ['WARN kube_client::client: {"kind":"PodList","items":[]}\nINFO', "INFO pods:"])
async def test_built_in_kind_is_searched_when_the_log_names_it(server: FakeApiServer, cli: Cli, before: str) -> None:
    """When a controller log passed to `scan --error` has `pods:` or `PodList` just before a decode error, the command
    should search Pods for the cause. By default it searches only custom resources.
    """
    for name, sources in {"bad": None, "good": [{"secret": {}}]}.items():
        spec = {"volumes": [{"projected": {"sources": sources}}]}
        pod = {"metadata": {"name": name, "namespace": "n"}, "spec": spec}
        server.put_raw(PODS, name, json.dumps(pod).encode(), namespace="n")
    log = f"{before} stream failed error=invalid type: null, expected a sequence at line 1 column 9"
    report = (await cli("scan", "--error", log, "-o", "json")).json
    assert fields(report["bad"] + report["possible"]) == ["bad spec.volumes[0].projected.sources"]


REPLICAS = "json: cannot unmarshal string into Go struct field NodePoolSpec.spec.replicas of type int32"


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    "before",
    [
        'WARN response {"kind":"PodList","items":[]}\nERROR',
        "ERROR cannot create shops.shop.test for the pool:",
        "ERROR pods:",
        "ERROR resource=shops",
    ],
)
async def test_mention_of_an_unrelated_kind_does_not_hide_the_object(
    server: FakeApiServer, cli: Cli, before: str
) -> None:
    """When a NodePool caused a decode error, but the log passed to `scan --error` mentions an unrelated kind such as
    Pods, the command should still find the invalid NodePool.
    """
    create(server, "bad", {"replicas": "3"})
    outcome = await cli("scan", "--error", f"{before} {REPLICAS}", "-o", "json")
    assert (outcome.code, fields(outcome.json["bad"])) == (1, ["bad spec.replicas"])


async def test_resource_argument_overrides_a_kind_mentioned_in_the_log(cli: Cli) -> None:
    """When a user tells the CLI to search NodePools for the cause of a logged decode error, the CLI should report the
    matching NodePool, even if the log line mentions another resource in passing.
    """
    log = f"ERROR cannot create shops.shop.test: {WEEK}\nERROR failed to list *v1.Shop: illegal base64 data"
    assert await scan(cli, log, "nodepools") == ([None, "Shop"], ["pool spec.timeout"])


async def test_fully_qualified_kind_wins_over_an_ambiguous_one_in_the_log(server: FakeApiServer, cli: Cli) -> None:
    """When `kube-informer scan` diagnoses a controller's log about a kind that exists in two API groups, it should pick
    the group that the log names, even if another line omits the group.
    """
    server.add_resource(Resource("other.test", "v1", "shops", kind="Shop"))
    log = f"ERROR failed to list shop.test/v1, Kind=Shop: {WEEK}\nERROR ShopList: {WEEK}"
    assert (await scan(cli, log))[1] == ["shop spec.timeout"]


KOTLIN = (
    "Instantiation of [simple type, class a.NodePoolSpec] value failed for JSON property zones due to missing"
    " (therefore NULL) value for creator parameter zones which is a non-nullable type\n at [Source: UNKNOWN]"
    ' (through reference chain: a.NodePool["spec"]->a.NodePoolSpec["placement"]->a.Placement["zones"])'
)


@pytest.mark.parametrize("valid", [0, 2])
@pytest.mark.parametrize("placement", [{}, {"zones": None}])
async def test_objects_without_the_missing_field_are_listed_as_possible_causes(
    server: FakeApiServer, cli: Cli, valid: int, placement: Any
) -> None:
    """When a user asks the CLI which object caused a controller's error about a missing `spec.placement.zones`, the CLI
    should list as possible causes the objects that have a `spec.placement` in which `zones` is absent or null.
    """
    for number in range(valid):
        create(server, f"good-{number}", {"placement": {"zones": ["a"]}, "backup": {"zones": ["a"]}})
    for name in ("a", "b", "c"):
        create(server, name, {"placement": placement, "backup": {}})
    report = (await cli("scan", "--error", KOTLIN, "-o", "json")).json
    assert (report["bad"], fields(report["possible"])) == ([], [f"{name} spec.placement.zones" for name in "abc"])


async def test_missing_field_that_the_crd_requires_is_invalid(server: FakeApiServer, cli: Cli) -> None:
    """When a user asks the CLI which object caused a controller's "missing field" error, and the CRD requires that
    field, the CLI should report an object without the field as definitely invalid.
    """
    zones = {"type": "array", "items": TEXT}
    server.create(
        CRDS, nodepools_crd(placement={"type": "object", "required": ["zones"], "properties": {"zones": zones}})
    )
    create(server, "good", {"placement": {"zones": ["a"]}})
    create(server, "bad", {"placement": {}})
    assert await scan(cli, KOTLIN) == (["NodePool"], ["bad spec.placement.zones"])


@pytest.mark.parametrize("auth", [{}, {"type": None}])
async def test_objects_without_a_jackson_type_id_are_listed_as_possible_causes(
    server: FakeApiServer, cli: Cli, auth: Any
) -> None:
    """When a user gives the CLI a Java (Jackson) decode error saying that a field named `auth` has no `type`, the CLI
    should list objects with a missing or null `spec.auth.type` as possible causes.
    """
    create(server, "good", {"auth": {"type": "tls"}})
    create(server, "bad", {"auth": auth})
    log = java("Could not resolve subtype of [simple type, class a.Auth]: missing type id property 'type'", '"auth"')
    report = (await cli("scan", "--error", log, "-o", "json")).json
    assert fields(report["possible"]) == ["bad spec.auth.type"]


NO_ZONES = "missing field `zones` at line 1 column 9"
ZONES = {"type": "object", "properties": {"zones": TEXT}}


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(
    ("log", "arguments", "schema", "spec", "older"),
    [
        (f"nodepools.hypershift.openshift.io: {NO_ZONES}", [], {}, {}, True),
        (NO_ZONES, [], {}, {}, True),
        (NO_ZONES, ["nodepools"], {}, {}, True),
        (KOTLIN, [], {}, {"placement": {}}, True),
        (KOTLIN, [], {"backup": ZONES}, {"backup": {"zones": "a"}}, True),
        (KOTLIN, [], {"placement": ZONES}, {"placement": {}}, False),
        (KOTLIN, [], {}, {"placement": {"zones": "a"}}, False),
        (NO_ZONES, [], {"placement": ZONES}, {}, False),
        (NO_ZONES, [], {}, {"placement": {"zones": "a"}}, False),
        (NO_ZONES, [], None, {}, False),
    ],
)
async def test_field_unknown_to_the_cluster_suggests_an_outdated_crd(
    server: FakeApiServer, cli: Cli, log, arguments, schema, spec, older
) -> None:
    """When the CLI is asked to diagnose a controller's "missing field" error, and neither the CRD nor any object has
    that field, it should suggest that the CRD is older than the controller.
    """
    if schema is not None:
        server.create(CRDS, nodepools_crd(timeout=TEXT, **schema))
    create(server, "other", spec)
    found = await cli("scan", *arguments, "--error", log)
    assert (found.code, "the CRD may be older than the controller" in found.err) == (0, older)
