"""`python -m informer scan`: what is found, in which form, and the exit code."""

import asyncio
import json
import shlex
from pathlib import Path

import pytest
import yaml

from informer import Resource
from informer._cli.parser import parse
from informer.testing import FakeApiServer, faults, match
from tests.cli.conftest import CRDS, NODEPOOLS, PODS, Cli, nodepools_crd, pool

CHECK = ("--check", "duration:spec.nodeDrainTimeout")
CRD = nodepools_crd(
    nodeDrainTimeout={"type": "string"},
    replicas={"type": "integer", "x-kubernetes-validations": [{"rule": "self > 0"}]},
)

pytestmark = pytest.mark.usefixtures("kubeconfig")


async def test_valid_objects_exit_with_0(server: FakeApiServer, cli: Cli) -> None:
    """When the `scan` command finds no invalid object, it should print how many objects it scanned and exit with 0."""
    server.create(NODEPOOLS, pool("a"))
    server.create(NODEPOOLS, pool("b", namespace="elsewhere"))
    found = await cli("scan", "nodepools", "-A", *CHECK)
    assert found.code == 0
    assert found.out == (
        "scanned 2 objects of nodepools.v1beta1.hypershift.openshift.io in the whole cluster, and none is invalid (validated with 1 check)\n"
    )
    assert found.err == f"looking at the whole cluster of {server.url} (context fake)\n"


async def test_invalid_objects_are_listed_with_fix_commands(server: FakeApiServer, cli: Cli) -> None:
    """When the `scan` command finds invalid objects, it should list each with the field, the value and the reason, and
    exit with 1. It should also print a kubectl command for correcting each object.
    """
    server.create(NODEPOOLS, pool("good"))
    server.create(NODEPOOLS, pool("bad", "1"))
    server.create(NODEPOOLS, pool("dying", "", finalizers=["a/b"]))
    server.delete(NODEPOOLS, "dying", namespace="clusters")
    found = await cli("scan", "nodepools", "-A", *CHECK)
    assert found.code == 1
    lines = found.out.splitlines()
    assert lines[0].split() == ["NAMESPACE", "NAME", "FIELD", "VALUE", "REASON"]
    assert lines[1].split()[:4] == ["clusters", "bad", "spec.nodeDrainTimeout", '"1"']
    assert lines[1].endswith("not a duration: missing unit (expected: a duration such as 10m)")
    assert lines[2].startswith("clusters    dying (terminating)   spec.nodeDrainTimeout")
    commands = [shlex.split(line) for line in lines if line.startswith("  kubectl ")]
    assert [words[3] for words in commands] == ["bad", "dying"]
    assert "  clusters/dying is terminating, and its finalizers wait (a/b)" in lines
    assert lines[-1] == ("2 of 3 objects of nodepools.v1beta1.hypershift.openshift.io in the whole cluster are invalid")
    assert "\x1b" not in found.out


@pytest.mark.parametrize("output", ["json", "yaml"])
async def test_json_and_yaml_output_contain_the_whole_report(server: FakeApiServer, cli: Cli, output: str) -> None:
    """When the `scan` command is run with `-o json` or `-o yaml`, it should print only one document, which says what
    was scanned and describes each invalid object.
    """
    server.create(NODEPOOLS, pool("good"))
    server.create(NODEPOOLS, pool("bad", "1", finalizers=["a/b", "c/d"]))
    found = await cli("scan", "nodepools", "-n", "clusters", *CHECK, "-o", output)
    assert (found.code, found.err) == (1, "")
    report = json.loads(found.out) if output == "json" else yaml.safe_load(found.out)
    (bad,) = report.pop("bad")
    assert report == {
        "context": "fake",
        "server": server.url,
        "resource": "nodepools.v1beta1.hypershift.openshift.io",
        "kind": "NodePool",
        "namespace": "clusters",
        "checked": 2,
        "unidentifiable": 0,
    }
    assert (bad["namespace"], bad["name"], bad["terminating"], bad["note"]) == ("clusters", "bad", False, "")
    assert bad["finalizers"] == ["a/b", "c/d"]
    stored = server.get(NODEPOOLS, "bad", namespace="clusters")["metadata"]
    assert (bad["uid"], bad["resourceVersion"]) == (stored["uid"], stored["resourceVersion"])
    assert bad["problems"] == [
        {
            "field": "spec.nodeDrainTimeout",
            "path": ["spec", "nodeDrainTimeout"],
            "value": '"1"',
            "reason": "not a duration: missing unit",
            "expected": "a duration such as 10m",
        }
    ]
    (command,) = bad["commands"]
    assert command.startswith("kubectl patch nodepools.v1beta1.hypershift.openshift.io bad -n clusters ")
    assert "${VALUE:?" in command


@pytest.mark.parametrize(
    ("flags", "namespace"), [(["--namespace", "clusters"], "clusters"), (["--all-namespaces"], None)]
)
async def test_long_flags_work_like_the_short_ones(
    server: FakeApiServer, cli: Cli, flags: list[str], namespace: str | None
) -> None:
    """When `scan` gets the long forms of `-n`, `-A`, `-l` and `-o`, it should honour them and report its namespace."""
    server.create(NODEPOOLS, pool("a", "1"))
    server.create(NODEPOOLS, pool("b", labels={"team": "x"}))
    found = await cli("scan", "nodepools", *flags, "--selector", "team", *CHECK, "--output", "json", "-v")
    report = json.loads(found.out)
    assert (found.code, report["namespace"], report["checked"], report["bad"]) == (0, namespace, 1, [])


@pytest.mark.parametrize(
    ("options", "names"),
    [
        ((), ["in-default"]),
        (("-n", "clusters"), ["a", "b"]),
        (("-A",), ["a", "b", "in-default"]),
        (("-n", "clusters", "-l", "team=x"), ["b"]),
        (("-A", "--field-selector", "metadata.name=a"), ["a"]),
    ],
    ids=["context's namespace", "-n", "-A", "-l", "--field-selector"],
)
async def test_namespace_and_selectors_limit_the_scan(
    server: FakeApiServer, cli: Cli, options: tuple[str, ...], names: list[str]
) -> None:
    """When the `scan` command is given a namespace, a label selector or a field selector, it should report only the
    invalid objects that match.
    """
    server.create(NODEPOOLS, pool("a", "1"))
    server.create(NODEPOOLS, pool("b", "1", labels={"team": "x"}))
    server.create(NODEPOOLS, pool("in-default", "1", "default"))
    found = await cli("scan", "nodepools", *options, *CHECK, "-o", "json")
    assert sorted(bad["name"] for bad in json.loads(found.out)["bad"]) == names


UNNAMED = "namespace default has no such objects; pass -n for another namespace, or -A for all of them"
MISSING = "(context fake) has no namespace"


@pytest.mark.quick_cases(4)
@pytest.mark.parametrize(
    ("options", "namespaces", "said"),
    [
        ((), "default", UNNAMED),
        ((), None, UNNAMED),
        (
            (),
            "",
            f"{MISSING} default; it comes from the kubeconfig context; name another with -n, or -A for all of them",
        ),
        (("-n", "default"), "default", ""),
        (("-n", "nonesuch"), "default", f"{MISSING} nonesuch; check its spelling"),
        (("-n", "nonesuch"), "forbidden", "namespace nonesuch has no such objects; is the namespace spelled right?"),
        (("-n", "nonesuch"), None, "namespace nonesuch has no such objects; is the namespace spelled right?"),
        (("-A",), "default", ""),
    ],
    ids=str,
)
@pytest.mark.parametrize("command", ["scan", "watch"])
async def test_empty_result_hints_that_the_namespace_may_be_wrong(
    server: FakeApiServer, cli: Cli, command: str, options: tuple[str, ...], namespaces: str | None, said: str
) -> None:
    """When `kube-informer scan` or `watch` finds no objects, the command should hint that the namespace may be wrong.
    No hint is needed if `-n` names a namespace that is known to exist.
    """
    # `namespaces` is the existing namespace, "forbidden" if GETs are rejected, or None if Namespaces are not served.
    kind = Resource("", "v1", "namespaces", kind="Namespace", namespaced=False)
    if namespaces is not None:
        server.add_resource(kind)
    if namespaces == "default":
        server.create(kind, {"metadata": {"name": "default"}})
    if namespaces == "forbidden":
        server.forbid(kind, "get")
    more = ("--seconds", "5") if command == "watch" else ()
    found = await cli(command, "nodepools", *options, *CHECK, *more)
    assert found.code == 0
    looking, *notes = found.err.splitlines()
    assert looking.startswith("looking at ")
    if said.startswith(MISSING):
        said = f"{server.url} {said}"
    assert notes == ([f"note: {said}"] if said else [])


async def test_namespace_is_ignored_for_a_cluster_scoped_resource(server: FakeApiServer, cli: Cli) -> None:
    """When the user runs `kube-informer scan nodes -n NAMESPACE`, the command should ignore `-n`, as kubectl does,
    because nodes are cluster-scoped.
    """
    found = await cli("scan", "nodes", "-n", "clusters", "--check", "quantity:status.capacity[*]", "-o", "json")
    assert (found.code, json.loads(found.out)["namespace"]) == (0, None)


async def test_invalid_utf8_and_nameless_items_are_found_without_checks(server: FakeApiServer, cli: Cli) -> None:
    """When a LIST response contains an object with invalid UTF-8 and another without a name, the `scan` command should
    report both, even if no field validation was requested with `--check`.
    """
    server.put_raw(PODS, "a", b'{"metadata":{"name":"a","namespace":"default","uid":"u"},"spec":"\xff"}')
    server.put_raw(PODS, "b", b'{"metadata":null}')
    found = await cli("scan", "pods", "-A")
    assert found.code == 1
    assert "invalid UTF-8" in found.out
    assert "no fix command for 1 of 1 problems" in found.out
    assert "1 item could not be checked for lack of a valid name" in found.out
    assert "the objects were only checked for being valid JSON" in found.err


async def test_nameless_item_alone_exits_with_1(server: FakeApiServer, cli: Cli) -> None:
    """When the only problem in a LIST response is an object without `metadata.name`, the `scan` command should say that
    one item could not be checked, and exit with 1.
    """
    server.put_raw(PODS, "b", b'{"metadata":null}')
    found = await cli("scan", "pods", "-A")
    assert found.code == 1
    assert "none is invalid; 1 item could not be checked for lack of a valid name" in found.out


async def test_secret_values_stay_secret(server: FakeApiServer, cli: Cli) -> None:
    """When `kube-informer scan` validates Secrets and finds an invalid value, it should not print that value in table,
    JSON or YAML output.
    """
    secrets = Resource("", "v1", "secrets", kind="Secret")
    server.add_resource(secrets)
    server.create(secrets, {"metadata": {"name": "s"}, "data": {"timeout": "hunter22"}})
    for output in ("table", "json", "yaml"):
        found = await cli("scan", "secrets", "--check", "duration:data.timeout", "-o", output)
        assert found.code == 1
        assert "hunter2" not in found.out + found.err


async def test_field_that_no_object_has_gets_a_spelling_note(server: FakeApiServer, cli: Cli) -> None:
    """When `--check` names a field that no object has, such as the typo `spec.nodeDrainTimout`, `scan` should print a
    note to check the spelling.
    """
    server.create(NODEPOOLS, pool("a", "1"))
    found = await cli("scan", "nodepools", "-A", "--check", "duration:spec.nodeDrainTimout", *CHECK)
    assert found.code == 1
    assert found.err.splitlines()[1:] == [
        "note: no object has a field spec.nodeDrainTimout; if that is a surprise, check its spelling"
    ]


async def test_expired_continue_token_restarts_the_scan(server: FakeApiServer, cli: Cli) -> None:
    """When a continue token expires during a paginated LIST, the `scan` command should restart the LIST and count each
    object only once.
    """
    for number in range(1200):
        server.create(NODEPOOLS, pool(f"p-{number}", "1" if number % 100 == 7 else "1h"))
    server.faults.add(
        match("list", NODEPOOLS, when=lambda request: "continue" in request.query),
        faults.status_answer(410, "Expired", "The provided continue parameter is too old"),
    )
    found = await cli("scan", "nodepools", "-A", *CHECK, "-o", "json")
    report = json.loads(found.out)
    assert (found.code, report["checked"], len(report["bad"])) == (1, 1200, 12)
    assert len(server._list_requests(NODEPOOLS)) == 2 + 3


async def test_crd_schema_reports_violations_and_unchecked_rules(server: FakeApiServer, cli: Cli) -> None:
    """When the `scan` command is run with `--crd-schema`, it should report the fields that violate the CRD's schema,
    and note which CEL rules it did not evaluate.
    """
    server.create(CRDS, CRD)
    server.create(NODEPOOLS, {"metadata": {"name": "a"}, "spec": {"nodeDrainTimeout": 5, "replicas": "3"}})
    found = await cli("scan", "nodepools", "--crd-schema", "-o", "json")
    assert found.code == 1
    (bad,) = json.loads(found.out)["bad"]
    assert [problem["field"] for problem in bad["problems"]] == ["spec.nodeDrainTimeout", "spec.replicas"]
    assert found.err.startswith("note: 1 part of the schema could not be checked: v1beta1: spec.replicas: 1 CEL rule")


async def test_several_fix_commands_get_a_hint_to_unset_value(server: FakeApiServer, cli: Cli) -> None:
    """When the CLI suggests several `kubectl patch` commands that each replace an invalid field with `$VALUE`, it
    should advise `unset VALUE` between them, so that one object's value is not accidentally written to the next.
    """
    hint = "with `unset VALUE` before the next one"
    server.create(NODEPOOLS, pool("a", "1"))
    assert hint not in (await cli("scan", "nodepools", "-A", *CHECK)).out
    server.create(NODEPOOLS, pool("b", "2"))
    assert hint in (await cli("scan", "nodepools", "-A", *CHECK)).out


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize(
    ("arguments", "by"),
    [
        ((), ""),
        (CHECK, " (validated with 1 check)"),
        ((*CHECK, *CHECK), " (validated with 2 checks)"),
        (("--crd-schema",), " (validated with the schema of the CRD)"),
        ((*CHECK, "--crd-schema"), " (validated with 1 check and the schema of the CRD)"),
        (("--crd-file", "crd.yaml"), " (validated with the schema in crd.yaml)"),
    ],
    ids=str,
)
async def test_clean_result_names_the_validators(
    server: FakeApiServer,
    cli: Cli,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    arguments: tuple[str, ...],
    by: str,
) -> None:
    """When the `scan` command finds no invalid object, its summary should say how the objects were validated, for
    example "validated with the schema of the CRD".
    """
    server.create(CRDS, CRD)
    server.create(NODEPOOLS, pool("a"))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "crd.yaml").write_text(yaml.safe_dump(CRD))
    found = await cli("scan", "nodepools", "-A", *arguments)
    assert (found.code, found.out.rpartition(", ")[2]) == (0, f"and none is invalid{by}\n")


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("command", ["scan", "watch"])
async def test_errors_name_the_cluster(server: FakeApiServer, cli: Cli, command: str) -> None:
    """When the `scan` or `watch` command fails because a kind or CRD is missing or a LIST is forbidden, its error
    should name the server's URL and the kubeconfig context.
    """
    cluster = f"{server.url} (context fake)"
    assert (await cli(command, "zebra")).error.startswith(f"{cluster} has no kind called zebra; ")
    assert (await cli(command, "zebras.v1.example.test")).error.startswith(f"{cluster} has no zebras in ")
    assert (await cli(command, "nodepools", "--crd-schema")).error.startswith(f"{cluster} has no CRD nodepools.")
    server.forbid(NODEPOOLS, "list")
    assert f", says {cluster}; ask for the right to list and watch" in (await cli(command, "nodepools")).err


async def test_crd_file_replaces_the_crd_of_the_cluster(server: FakeApiServer, cli: Cli, tmp_path: Path) -> None:
    """When the `scan` command is run with `--crd-file`, it should validate the cluster's objects against the CRD in
    that file, without listing the cluster's CRDs.
    """
    server.create(NODEPOOLS, {"metadata": {"name": "a"}, "spec": {"nodeDrainTimeout": 5}})
    file = tmp_path / "crd.yaml"
    file.write_text(f"kind: Other\n---\n{yaml.safe_dump(CRD)}")
    found = await cli("scan", "nodepools", "--crd-file", str(file))
    assert found.code == 1
    assert "an integer, not a string" in found.out
    assert server._list_requests(CRDS) == []


@pytest.mark.quick_cases(5)
@pytest.mark.parametrize(
    ("content", "message"),
    [
        (None, "cannot read"),
        ("a: [", "cannot read"),
        ("kind: Pod", "contains no CustomResourceDefinition; pass a file that has one"),
        (yaml.safe_dump({**CRD, "spec": {"names": {"plural": "x"}}}), "does not define nodepools.v1beta1"),
        (
            yaml.safe_dump({**CRD, "spec": {**CRD["spec"], "versions": []}}),
            "has no spec.versions",
        ),
        (
            yaml.safe_dump(CRD).replace("v1beta1", "v1"),
            "has no schema of version v1beta1, only of v1; name the resource with a version that both",
        ),
    ],
    ids=["missing", "broken", "no CRD", "another CRD", "no versions", "other versions"],
)
async def test_unusable_crd_file_is_a_one_line_error(
    cli: Cli, tmp_path: Path, content: str | None, message: str
) -> None:
    """When the file passed to `scan --crd-file` is unreadable or has no schema for the scanned resource, the command
    should print a one-line error.
    """
    file = tmp_path / "crd.yaml"
    if content is not None:
        file.write_text(content)
    assert message in (await cli("scan", "nodepools", "--crd-file", str(file))).error


async def test_crd_schema_without_a_crd_is_an_error(cli: Cli) -> None:
    """When `scan --crd-schema` is run for a resource that has no CRD, it should print a one-line error. For a built-in
    kind, the error should suggest validating individual fields with `--check` instead.
    """
    assert (
        "has no CRD; name each field to check instead, as in --check quantity:spec.size"
        in (await cli("scan", "pods", "--crd-schema")).error
    )
    assert "has no CRD nodepools" in (await cli("scan", "nodepools", "--crd-schema")).error


@pytest.mark.parametrize("resource", ["pods", "nodepools"])
async def test_print_rules_without_a_crd_says_that_it_needs_a_custom_resource(cli: Cli, resource: str) -> None:
    """When `scan --print-rules` is run for a resource that has no CRD, the error should say that the flag works only
    for custom resources.
    """
    found = await cli("scan", resource, *CHECK, "--print-rules")
    assert "--print-rules works only for custom resources" in found.error


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize(
    ("fault", "message"),
    [
        (faults.status_answer(403, "Forbidden", "nodepools is forbidden"), "403 Forbidden: list nodepools"),
        (faults.status_answer(401, "Unauthorized", "Unauthorized"), "log in again"),
        (faults.status_answer(503, "ServiceUnavailable", "starting"), "try again in a minute"),
        (faults.status_answer(500, "InternalError", "etcd is gone"), "etcd is gone"),
        (faults.Answer(200, "<html>Log in</html>", content_type="text/html"), "really a Kubernetes API server"),
        (faults.Answer(200, b"\x1b[31m not json \x00"), "no JSON list"),
        (faults.Answer(200, {"kind": "Status", "status": "Failure", "code": 500, "message": "x"}), "500"),
        (faults.NoAnswer(), "cannot reach"),
        (faults.Cut(after_bytes=5), "cannot reach"),
    ],
    ids=["403", "401", "503", "500", "login page", "bytes", "a Status with 200", "silence", "cut off"],
)
async def test_failed_list_is_a_one_line_error(
    server: FakeApiServer, cli: Cli, fault: faults.Fault, message: str
) -> None:
    """When the `scan` command's LIST request is rejected, hangs or gets a malformed response, the command should
    explain the failure in one line without control characters.
    """
    server.create(NODEPOOLS, pool("a"))
    server.faults.add(match("list", NODEPOOLS), fault, times=None)
    error = (await cli("scan", "nodepools", "-A", *CHECK)).error
    assert message in error
    assert error.isprintable()


@pytest.mark.quick_cases(13)
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("scan",), "RESOURCE"),
        (("scan", "nodepools", "--check", "duration"), "not a valid check; write a type, a colon and a field"),
        (("scan", "nodepools", "pods"), "unrecognized arguments: pods; scan takes only one resource"),
        (
            ("scan", "nodepools", "--check", "time:spec.a"),
            "The types are duration, quantity, int-or-string, timestamp",
        ),
        (("scan", "nodepools", "--check", "duration:spec..a"), "not a valid field path"),
        (("scan", "nodepools", "-A", "-n", "a"), "not allowed with"),
        (("scan", "nodepools", "-n", ""), "-n must not be empty"),
        (("scan", "nodepools", "--crd-file", ""), "--crd-file must not be empty"),
        (("watch", "nodepools", "--crd-file", ""), "--crd-file must not be empty"),
        (
            ("scan", "nodepools", "-n", "def*"),
            "must be the name of one namespace, not 'def*'; use -A for all namespaces",
        ),
        (("watch", "nodepools", "-n", "a,b"), "must be the name of one namespace, not 'a,b'"),
        (("scan", "nodepools", "-o", "xml"), "invalid choice"),
        (("scan", "nodepools", "--print-rules"), "requires at least one --check"),
        (("scan", "nodepools", "--crd-schema", "--crd-file", "x"), "not allowed with"),
        (("watch", "nodepools", "--seconds", "nan"), "must be a finite, non-negative number of seconds"),
        (("fly",), "invalid choice"),
    ],
    ids=str,
)
async def test_usage_error_exits_with_2_and_one_line(cli: Cli, arguments: tuple[str, ...], message: str) -> None:
    """When the command line is invalid, such as `scan` without a resource, the CLI should print a one-line explanation
    and exit with 2.
    """
    assert message in (await cli(*arguments)).error


async def test_print_rules_outputs_a_crd_patch_and_a_policy(server: FakeApiServer, cli: Cli) -> None:
    """When `scan --check duration:FIELD` is run with `--print-rules`, it should list no objects, and instead print a
    CRD patch and a ValidatingAdmissionPolicy that require a valid duration in that field.
    """
    server.create(CRDS, CRD)
    found = await cli("scan", "nodepools", *CHECK, "--print-rules")
    assert (found.code, found.err, server._list_requests(NODEPOOLS)) == (0, "", [])
    policy, binding = yaml.safe_load_all(found.out)
    _, *fragment = (line[1:] for line in found.out.splitlines() if line.startswith("#  "))
    crd = yaml.safe_load("\n".join(fragment))
    field = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]
    (rule,) = field["nodeDrainTimeout"]["x-kubernetes-validations"]
    assert rule["message"] == "spec.nodeDrainTimeout must be a duration such as 10m"
    assert rule["rule"].endswith("&& duration(self) == duration(self)")
    command = next(line for line in found.out.splitlines() if "kubectl patch crd" in line)
    words = shlex.split(command.lstrip("# "))
    patch = json.loads(words[words.index("-p") + 1])
    assert patch[0] == {"op": "test", "path": "/spec/versions/0/name", "value": "v1beta1"}
    assert patch[1]["value"] == [rule]
    assert (policy["kind"], policy["apiVersion"]) == (
        "ValidatingAdmissionPolicy",
        "admissionregistration.k8s.io/v1",
    )
    assert policy["spec"]["matchConstraints"]["resourceRules"][0]["resources"] == ["nodepools"]
    assert binding["spec"] == {"policyName": policy["metadata"]["name"], "validationActions": ["Deny"]}


async def test_print_rules_as_json_has_stable_keys(server: FakeApiServer, cli: Cli) -> None:
    """When `--print-rules` is combined with `-o json`, it should print the CRD, its patch, the policy and the binding."""
    server.create(CRDS, CRD)
    found = await cli("scan", "nodepools", *CHECK, "--print-rules", "-o", "json")
    rules = json.loads(found.out)
    assert found.code == 0
    assert [rules[name]["kind"] for name in ("crd", "policy", "binding")] == [
        "CustomResourceDefinition",
        "ValidatingAdmissionPolicy",
        "ValidatingAdmissionPolicyBinding",
    ]
    assert rules["patch"][-1]["path"].endswith("/spec/properties/nodeDrainTimeout/x-kubernetes-validations")
    assert isinstance(rules["notes"], list)


async def test_print_rules_explains_why_no_rule_is_possible(server: FakeApiServer, cli: Cli) -> None:
    """When `kube-informer scan --print-rules` is asked for a CEL rule that validates a field as a duration, but the CRD
    lacks that field or declares an incompatible type, the command should fail and say why.
    """
    server.create(CRDS, CRD)
    arguments = ("scan", "nodepools", "--print-rules", "--check")
    assert "the schema has no field x: the server drops it" in (await cli(*arguments, "duration:spec.x")).error
    assert "which no duration is" in (await cli(*arguments, "duration:spec.replicas")).error


OTHER_CRD = {**CRD, "spec": {**CRD["spec"], "group": "other.test", "versions": []}}


@pytest.mark.parametrize(
    "documents",
    [
        [OTHER_CRD, None, CRD, OTHER_CRD],
        [{**CRD, "spec": {**CRD["spec"], "versions": []}}, CRD],
        [{"kind": "List", "items": [{"kind": "Namespace"}, CRD, OTHER_CRD]}],
        [{"kind": "CustomResourceDefinitionList", "items": [{"spec": CRD["spec"]}]}],
    ],
    ids=["several", "twice", "a List", "a typed list"],
)
async def test_matching_crd_is_selected_from_a_bundle(
    server: FakeApiServer, cli: Cli, tmp_path: Path, documents: list[object]
) -> None:
    """When `--crd-file` contains several YAML documents or a List, `scan` should validate against the CRD of the
    scanned resource. If that CRD appears twice, the last definition should win, as with kubectl.
    """
    server.create(NODEPOOLS, {"metadata": {"name": "a"}, "spec": {"nodeDrainTimeout": 1}})
    file = tmp_path / "bundle.yaml"
    file.write_text(yaml.safe_dump_all(documents), encoding="utf-16")
    assert "an integer, not a string" in (await cli("scan", "nodepools", "-A", "--crd-file", str(file))).out


@pytest.mark.long
@pytest.mark.parametrize("given", ["200", "3m20s"])
async def test_request_timeout_allows_a_slow_list(server: FakeApiServer, cli: Cli, given: str) -> None:
    """When a LIST takes 199 s, the `scan` and `watch` commands should succeed with a `--request-timeout` of `200` or
    `3m20s`. Without that flag, `scan` should time out and suggest it.
    """
    server.create(NODEPOOLS, {"metadata": {"name": "slow"}})
    server.faults.add(match("list", NODEPOOLS), faults.Delay(199), times=None)
    assert "raise --request-timeout" in (await cli("scan", "nodepools")).error
    assert (await cli("scan", "nodepools", "--request-timeout", given)).code == 0
    assert (await cli("watch", "nodepools", "--request-timeout", given, "--seconds", "210")).code == 0


@pytest.mark.parametrize("given", ["0", "10ms", "nan", "inf", "soon"])
def test_invalid_request_timeout_is_rejected(given: str, capsys: pytest.CaptureFixture[str]) -> None:
    """When the `scan` command is given a `--request-timeout` that is too short or not a finite duration, it should exit
    with 2 and show examples of valid values.
    """
    with pytest.raises(SystemExit, match="2"):
        parse(["scan", "nodepools", "--request-timeout", given])
    assert "such as 300 or 5m" in capsys.readouterr().err


async def test_allow_applies_only_to_the_preceding_check(server: FakeApiServer, cli: Cli) -> None:
    """When `scan` gets several `--check` flags and one is followed by `--allow Never`, it should accept the value
    `Never` for that check only.
    """
    for name, timeout in {"never": "Never", "comma": "a,b", "bad": "never"}.items():
        server.create(NODEPOOLS, pool(name, timeout))
    words = ["--check", "enum:metadata.name", "--allow", "never,comma", "--allow", "bad", *CHECK]
    found = await cli("scan", "nodepools", "-A", *words, "--allow", r"Never,a\,b", "-o", "json")
    assert [(bad["name"], len(bad["problems"])) for bad in found.json["bad"]] == [("bad", 1)]
    assert "must come after the --check" in (await cli("scan", "nodepools", "--allow", "Never", *CHECK)).error
    assert "--allow A,B" in (await cli("scan", "nodepools", "--check", "enum:spec.mode")).error


async def test_fields_that_the_schema_cannot_validate_are_named(server: FakeApiServer, cli: Cli) -> None:
    """When `kube-informer scan` validates objects against their CRD's schema and finds nothing wrong, it should name
    the fields that the schema does not constrain, because those could still hold invalid values.
    """
    server.create(CRDS, CRD)
    server.create(NODEPOOLS, pool("bad", "1"))
    found = await cli("scan", "nodepools", "-A", "--crd-schema")
    assert found.code == 0
    assert "at spec.nodeDrainTimeout, so these fields were not validated" in found.err
    assert "with --error, or a stricter CRD with --crd-file" in found.err


async def test_suggested_fix_asks_the_user_for_the_correct_values(server: FakeApiServer, cli: Cli) -> None:
    """When the `scan` command suggests a kubectl patch for two invalid quantities, it should ask the user to put the
    correct values in the shell variables VALUE1 and VALUE2, instead of guessing them.
    """
    server.create(NODEPOOLS, pool("bad") | {"spec": {"sizes": ["10GB", "1TB"]}})
    found = await cli("scan", "nodepools", "-A", "--check", "quantity:spec.sizes[*]")
    assert "run `VALUE1=...; VALUE2=...` with the correct value on a line of its own." in found.out
    assert "10Gi for bytes" in found.out


async def test_kubectl_edit_is_suggested_for_a_field_that_must_be_a_string(server: FakeApiServer, cli: Cli) -> None:
    """When `kube-informer scan` finds a number in a field that must be a string, it should suggest `kubectl edit`,
    because a `kubectl patch` command that safely quotes any string would be too long to read.
    """
    server.create(NODEPOOLS, pool("bad", 5))
    arguments = ("scan", "nodepools", "-A", "--check", "string:spec.nodeDrainTimeout")
    table = (await cli(*arguments)).out
    assert f"correct spec.nodeDrainTimeout with:\n  kubectl edit {NODEPOOLS} bad -n clusters\n" in table
    assert "VALUE=" not in table
    assert (await cli(*arguments, "-o", "json")).json["bad"][0]["commands"][0].startswith("kubectl patch ")


@pytest.mark.parametrize("field", ["spec.version", "metadata.labels.team"])
@pytest.mark.parametrize("fault", [faults.Delay(3600), faults.status_answer(403, "Forbidden", "no")])
async def test_required_check_works_without_openapi(
    server: FakeApiServer, cli: Cli, field: str, fault: faults.Fault
) -> None:
    """When `kube-informer scan` is asked to find objects that lack a required field, it should report them promptly
    even if its request for the server's OpenAPI document hangs or is forbidden.
    """
    server.create(NODEPOOLS, pool("a", labels={"tier": "web"}))
    server.faults.add(match(when=lambda request: request.path.startswith("/openapi/")), fault)
    loop = asyncio.get_running_loop()
    start = loop.time()
    found = await cli("scan", "nodepools", "-A", "--check", f"required:{field}", "-o", "json")
    (bad,) = json.loads(found.out)["bad"]
    assert (found.code, bad["problems"][0]["expected"]) == (1, "a value")
    assert loop.time() - start < 10
