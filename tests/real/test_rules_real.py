"""Which writes a real API server rejects and accepts under the rules from `scan --print-rules`."""

import asyncio
import json
import shlex
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from kubernetes_asyncio.client import ApiException

from informer import ApiListerWatcher, Resource, scan
from informer._cli.checks import parse_check
from informer._cli.main import main
from informer._cli.parser import parse
from tests.real.clusters import GIVE_UP_SECONDS, Cluster
from tests.real.test_schema_real import create_dry

pytestmark = [pytest.mark.real, pytest.mark.one_client]

TEXT: dict[str, Any] = {"type": "string"}
SCHEMA: dict[str, Any] = {
    "type": "object",
    "properties": {
        "drainTimeout": TEXT,
        "waitTimeout": {"type": "string", "nullable": True},
        "ready-at": TEXT,
        "size": TEXT,
        "limits": {"type": "object", "maxProperties": 20, "additionalProperties": {"x-kubernetes-int-or-string": True}},
        "many": {"type": "array", "items": TEXT},
        "percent": {"x-kubernetes-int-or-string": True},
        "groups": {"type": "array", "maxItems": 50, "items": {"type": "object", "properties": {"timeout": TEXT}}},
        "after": TEXT,
        "mode": TEXT,
        "key": TEXT,
        "count": {"type": "integer"},
        "owner": {"type": "object", "properties": {"name": TEXT}},
        "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
    },
}


CHECKS = [
    "duration:spec.drainTimeout",
    "duration:spec.waitTimeout",
    "timestamp:spec.ready-at",
    "quantity:spec.size",
    'quantity:spec.limits["example.test/gpu"]',
    "quantity:spec.limits[*]",
    "int-or-string:spec.percent",
    "duration:spec.groups[*].timeout",
    "duration:spec.free.timeout",
    "duration:spec.many[*]",
    "duration:spec.after --allow Never",
    "enum:spec.mode --allow Fast,it's",
    "base64:spec.key",
    "uint16:spec.count",
    "required:spec.owner.name",
]
# Where the schema says nothing, so that only a policy can have rules: the check, a good value and a bad one.
UNDECLARED: list[tuple[str, Any, Any]] = [
    ("string:spec.free.a", "1", 1),
    ("integer:spec.free.b", 1, "1"),
    ("int32:spec.free.c --allow auto", "auto", 2**31),
    ("number:spec.free.d", 0.5, "1"),
    ("boolean:spec.free.e", False, "false"),
    ("array:spec.free.f", [], {}),
    ("object:spec.free.g", {}, []),
    ("string:spec.free.h[*][*].i[*]", [{"k": {"i": ["a"]}}], [{"k": {"i": {"l": 1}}}]),
    ("required:spec.free.j[*].k", [{"k": 1}], [{"k": 1}, {}]),
    ("absent:spec.free.l.m", {"n": 1}, {"m": 1}),
]
LOOSE = [check for check, _, _ in UNDECLARED]
DURATIONS = ["10m", "1h30m", "-1.5h", "0", "+0", ".5s", "1.s", "5us", "5\u00b5s", "5\u03bcs", "2562047h47m16s"]
NO_DURATIONS = ["1", "", "1 m", "m", "1d", ".s", "1h ", "10m\n", "2562048h", "\u0661s", "0x1s", "-"]
SPECS: list[tuple[dict[str, Any], bool]] = [
    *[({"drainTimeout": text}, True) for text in DURATIONS],
    *[({"drainTimeout": text}, False) for text in NO_DURATIONS],
    ({}, True),
    ({"waitTimeout": None}, True),
    ({"waitTimeout": "1"}, False),
    ({"ready-at": "2026-01-31T12:00:00Z"}, True),
    ({"ready-at": "2026-01-31T12:00:00.123456789+01:00"}, True),
    ({"ready-at": "2026-02-30T12:00:00Z"}, False),
    ({"ready-at": "2026-01-31"}, False),
    ({"size": "1.5Gi"}, True),
    ({"size": "1.5 Gi"}, False),
    ({"limits": {"cpu": 1, "example.test/gpu": "2"}}, True),
    ({"limits": {"cpu": "a lot"}}, False),
    ({"limits": {"example.test/gpu": "two"}}, False),
    ({"percent": "25%"}, True),
    ({"percent": 2**31}, False),
    ({"groups": [{"timeout": "1m"}, {}]}, True),
    ({"groups": [{"timeout": "1m"}, {"timeout": "1"}]}, False),
    ({"after": "Never", "mode": "it's", "key": "Ym\nFyYQ==\n", "count": 65535, "owner": {"name": ""}}, True),
    *[
        (spec, False)
        for spec in ({"after": "never"}, {"mode": "Slow"}, {"key": "bar1bar"}, {"count": -1}, {"owner": {}})
    ],
]


@pytest.fixture
def printed(capsys: pytest.CaptureFixture[str]) -> Any:
    async def run(cluster: Cluster, resource: Resource, *checks: str) -> str:
        await cluster.discovered(resource)
        arguments = ["scan", str(resource), "--kubeconfig", str(cluster.kubeconfig), "--print-rules"]
        words = [word for check in checks for word in ("--check", *check.split(" "))]
        code = await asyncio.to_thread(main, [*arguments, *words])
        found = capsys.readouterr()
        assert code == 0, found.err
        return found.out

    return run


async def patch_crd(cluster: Cluster, printed: str) -> None:
    (command,) = [line.lstrip("# ") for line in printed.splitlines() if "kubectl patch crd" in line]
    await cluster.shell(command)


@asynccontextmanager
async def policy_applied(cluster: Cluster, printed: str) -> AsyncIterator[None]:
    await cluster.kubectl("apply", "-f", "-", stdin=printed)
    try:
        yield
    finally:
        await cluster.kubectl("delete", "-f", "-", stdin=printed)


async def refused(cluster: Cluster, resource: Resource, namespace: str, spec: Any) -> bool:
    body = {"apiVersion": f"{resource.group}/v1", "kind": "Widget", "metadata": {"name": "probe"}, "spec": spec}
    return await create_dry(cluster, resource, namespace, body) is not None


async def in_force(cluster: Cluster, resource: Resource, namespace: str, bad: Any) -> None:
    async with asyncio.timeout(GIVE_UP_SECONDS):
        while not await refused(cluster, resource, namespace, bad):  # noqa: ASYNC110 - a server is asked
            await asyncio.sleep(0.1)


def found_bad(spec: Any) -> bool:
    from informer import KubeObject

    obj = KubeObject.parse(json.dumps({"metadata": {"name": "a"}, "spec": spec}).encode())
    options = parse(["scan", "widgets", *(word for check in CHECKS + LOOSE for word in ("--check", *check.split(" ")))])
    return any(list(one.check(obj)) for one in options.check)


async def agrees_with_checks(cluster: Cluster, resource: Resource, specs: list[tuple[dict[str, Any], bool]]) -> None:
    namespace = await cluster.namespace()
    await in_force(cluster, resource, namespace, {"drainTimeout": "1"})
    for spec, good in specs:
        assert (await refused(cluster, resource, namespace, spec), found_bad(spec)) == (not good, not good), spec


async def test_generated_crd_rules_reject_objects_that_fail_client_side_checks(core: Cluster, printed: Any) -> None:
    """When `kube-informer scan --print-rules` turns client-side checks such as "this field must be a duration" into CRD
    validation rules, each rule should reject the same values as its check. A field that cannot have a rule, such as an
    unbounded list, should get a note instead.
    """
    resource = await core.widgets(schema=SCHEMA)
    rules = await printed(core, resource, *CHECKS)
    assert [line for line in rules.splitlines() if line.startswith("# Note")] == [
        "# Note: no rule in the CRD for spec.free.timeout: the schema does not declare timeout, so only the policy can have a rule for it.",
        "# Note: no rule in the CRD for spec.many[*]: spec.many has no maxItems or maxProperties, and the server refuses rules of unlimited cost; set a limit first, or use the policy.",
    ]
    await patch_crd(core, rules)
    await agrees_with_checks(core, resource, SPECS)


async def test_generated_policy_rejects_objects_that_fail_client_side_checks(core: Cluster, printed: Any) -> None:
    """When `kube-informer scan --print-rules` generates a ValidatingAdmissionPolicy from client-side checks such as
    "this field must be a duration", the policy should reject exactly the objects that fail those checks.
    """
    resource = await core.widgets(schema=SCHEMA)
    more = [
        ({"free": {"timeout": "1m"}, "many": ["1m"]}, True),
        ({"free": {"timeout": "1"}}, False),
        ({"free": {"timeout": 1}}, False),
        ({"many": ["1m", "1"]}, False),
    ]
    for check, good, bad in UNDECLARED:
        name = check.partition("spec.free.")[2][0]
        more += [({"free": {name: good}}, True), ({"free": {name: bad}}, False)]
    async with policy_applied(core, await printed(core, resource, *CHECKS, *LOOSE)):
        await agrees_with_checks(core, resource, [*SPECS, *more])


async def test_new_rule_keeps_an_existing_invalid_object_editable(core: Cluster, printed: Any) -> None:
    """When a CEL rule from `scan --print-rules` is added to a CRD, an existing object that violates the rule should
    remain editable (validation ratcheting, since Kubernetes 1.30). The API server should reject only writes that set a
    new invalid value.
    """
    resource = await core.widgets(schema=SCHEMA)
    namespace = await core.namespace()
    old = {"metadata": {"name": "old", "namespace": namespace}, "spec": {"drainTimeout": "1", "size": "1"}}
    await core.create(resource, old)
    rules = await printed(core, resource, "duration:spec.drainTimeout")
    await patch_crd(core, rules)
    await in_force(core, resource, namespace, {"drainTimeout": "1"})

    async def edit(patch: dict[str, Any]) -> dict[str, Any]:
        return await core.patch(resource, "old", patch, namespace=namespace)

    # A bad write is refused, with the field and a reason that helps.
    with pytest.raises(ApiException) as refusal:
        await core.create(
            resource, {"metadata": {"name": "new", "namespace": namespace}, "spec": {"drainTimeout": "2"}}
        )
    (cause,) = json.loads(refusal.value.reason or "")["details"]["causes"]
    assert cause["field"] == "spec.drainTimeout"
    assert "must be a duration such as 10m" in cause["message"]
    with pytest.raises(ApiException):
        await edit({"spec": {"drainTimeout": "3"}})

    # Edits that leave the bad value alone go through: of the metadata, of a finalizer, and of a field beside it.
    await edit({"metadata": {"labels": {"a": "b"}, "finalizers": ["example.test/f"]}})
    await edit({"metadata": {"finalizers": None}})
    assert (await edit({"spec": {"size": "2"}}))["spec"] == {"drainTimeout": "1", "size": "2"}
    report = await scan(
        ApiListerWatcher(core.client, resource), checks=[parse_check("duration:spec.drainTimeout").check]
    )
    assert [entry.name for entry in report.bad] == ["old"]  # the rule does not find it; the scan does

    # The fix is what the scan says, with a value in it.
    await core.shell(f"VALUE=10m; {report.bad[0].fix_commands()[0]}")
    assert (await core.get(resource, "old", namespace=namespace))["spec"]["drainTimeout"] == "10m"
    with pytest.raises(ApiException):
        await edit({"spec": {"drainTimeout": "1"}})

    again = await printed(core, resource, "duration:spec.drainTimeout")
    assert "kubectl patch" not in again
    assert "has its rule in the CRD already" in again


async def test_the_policy_lets_unchanged_values_pass(core: Cluster, printed: Any) -> None:
    """When an update leaves an already invalid field unchanged, the ValidatingAdmissionPolicy that the CLI generates
    should allow the update. Changing the field to another invalid value should be rejected.
    """
    resource = await core.widgets(schema=SCHEMA)
    namespace = await core.namespace()
    spec = {"drainTimeout": "1", "groups": [{"timeout": "1"}], "owner": {}}
    await core.create(resource, {"metadata": {"name": "old", "namespace": namespace}, "spec": spec})
    rules = await printed(
        core, resource, "duration:spec.drainTimeout", "duration:spec.groups[*].timeout", "required:spec.owner.name"
    )

    async def edit(patch: dict[str, Any]) -> None:
        await core.patch(resource, "old", patch, namespace=namespace)

    async with policy_applied(core, rules):
        await in_force(core, resource, namespace, {"drainTimeout": "1"})
        await edit({"metadata": {"labels": {"a": "b"}}})
        await edit({"spec": {"size": "1"}})
        with pytest.raises(ApiException, match="spec.drainTimeout must be a duration"):
            await edit({"spec": {"drainTimeout": "2"}})
        await edit({"spec": {"drainTimeout": "5m"}})
        with pytest.raises(ApiException, match="timeout must be a duration"):
            await edit({"spec": {"groups": [{"timeout": "2"}]}})


@pytest.mark.parametrize("path", ["waitTimeout", "free.name", "free.a-b"])
async def test_the_policy_lets_a_stored_null_pass(core: Cluster, printed: Any, path: str) -> None:
    """When a required field is null in a stored object, the policy should allow labelling and fixing that object, and
    should reject a new null.
    """

    def spec(value: Any) -> Any:
        for name in reversed(path.split(".")):
            value = {name: value}
        return value

    resource = await core.widgets(schema=SCHEMA)
    namespace = await core.namespace()
    await core.create(resource, {"metadata": {"name": "old", "namespace": namespace}, "spec": spec(None)})
    old = ("-n", namespace, str(resource), "old")
    set_null = json.dumps([{"op": "replace", "path": "/spec", "value": spec(None)}])

    async with policy_applied(core, await printed(core, resource, f"required:spec.{path}")):
        await in_force(core, resource, namespace, spec(None))
        await core.kubectl("label", *old, "a=b")
        assert (await core.get(resource, "old", namespace=namespace))["spec"] == spec(None)
        await core.patch(resource, "old", {"spec": spec("1m")}, namespace=namespace)
        with pytest.raises(AssertionError, match="denied request"):
            await core.kubectl("patch", *old, "--type=json", "-p", set_null)


@pytest.mark.usefixtures("realapi_cluster")
@pytest.mark.parametrize("default", ["", "-1"])
async def test_offered_check_and_policy_accept_the_default(core: Cluster, capsys: Any, default: str) -> None:
    """When a duration's default is not a duration, the check that `scan --error` offers should find only the object
    that the error is about, and its policy should admit an object that omits the field.
    """
    resource = await core.widgets(schema={"type": "object", "properties": {"timeout": TEXT | {"default": default}}})
    namespace = await core.namespace()
    await core.discovered(resource)
    for number, spec in enumerate([{"timeout": "1d"}, {"timeout": "1h"}, {}, {}, {}, {}]):
        await core.create(resource, {"metadata": {"name": f"w{number}", "namespace": namespace}, "spec": spec})

    async def run(*arguments: str) -> str:
        await asyncio.to_thread(main, ["scan", *arguments, "--kubeconfig", str(core.kubeconfig)])
        return capsys.readouterr().out

    report = await run(str(resource), "--error", 'time: unknown unit "d" in duration "1d"')
    (command,) = [line for line in report.splitlines() if "--check" in line and "--print-rules" not in line]
    offered = shlex.split(command.partition(" scan ")[2])
    assert [one["name"] for one in json.loads(await run(*offered, "-o", "json"))["bad"]] == ["w0"]
    async with policy_applied(core, await run(*offered, "--print-rules")):
        await in_force(core, resource, namespace, {"timeout": "1d"})
        created = await core.create(resource, {"metadata": {"name": "new", "namespace": namespace}, "spec": {}})
    assert created["spec"] == {"timeout": default}
