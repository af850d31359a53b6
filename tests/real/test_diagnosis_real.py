"""`scan --error` on the real server: public reports with their projects' own CRDs, and a line that client-go has just written."""

import asyncio
import gzip
import json
import re
import shlex
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from informer import Resource
from informer._cli.main import main
from tests.docs.pages import blocks
from tests.processes import finished
from tests.real.clusters import CRDS, GIVE_UP_SECONDS, Cluster, shared_files, wait_until

pytestmark = [pytest.mark.real, pytest.mark.one_client]

REPORTS = [
    "argo_events_2354",
    "giantswarm_201",
    "hazelcast_11",
    "hbase_operator_360",
    "karpenter_2055",
    "sealed_secrets_201",
    "strimzi_2314",
    "velero_6552",
]
LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


@pytest.fixture
def scan(core: Cluster, capsys: pytest.CaptureFixture[str]) -> Any:
    async def run(*arguments: str, kubeconfig: Path = core.kubeconfig) -> dict[str, Any]:
        capsys.readouterr()
        code = await asyncio.to_thread(main, ["scan", "--kubeconfig", str(kubeconfig), "-o", "json", *arguments])
        printed = capsys.readouterr()
        assert printed.out, printed.err
        return {**json.loads(printed.out), "code": code, "notes": printed.err}

    return run


def fields(report: dict[str, Any]) -> dict[str, set[str]]:
    return {bad["name"]: {problem["field"] for problem in bad["problems"]} for bad in report["bad"]}


def assignments(command: str, value: object) -> str:
    word = shlex.quote(value if isinstance(value, str) else json.dumps(value))
    return "".join(f"VALUE{number}={word}; " for number in ("", "1", "2")) + command


def crds_in(folder: Path) -> list[Any]:
    return [yaml.load(gzip.decompress(file.read_bytes()), Loader=LOADER) for file in sorted(folder.glob("crd*.gz"))]


async def store(core: Cluster, folder: Path, labels: dict[str, str]) -> tuple[Resource, str | None]:
    """Install the CRD of a report and create its objects; the bad one under the earlier CRD, if there is one."""
    crds = crds_in(folder)
    *good, bad = yaml.load_all((folder / "objects.yaml").read_text(), Loader=LOADER)
    spec, (group, _, version) = crds[-1]["spec"], bad["apiVersion"].partition("/")
    resource = Resource(
        group, version, spec["names"]["plural"], kind=bad["kind"], namespaced=spec["scope"] != "Cluster"
    )
    namespace = await core.namespace() if resource.namespaced else None
    for obj in (*good, bad):
        obj["metadata"] = {"name": obj["metadata"]["name"], "namespace": namespace, "labels": labels}
    await core.lock(crds[0]["metadata"]["name"])
    await core.install(crds[0], resource)
    await core.create(resource, bad)
    if len(crds) > 1:
        await core.patch(CRDS, crds[0]["metadata"]["name"], [{"op": "replace", "path": "/spec", "value": spec}])

        async def pruned() -> bool:
            return not bad["spec"].keys() <= (await core.get(resource, "bad", namespace=namespace))["spec"].keys()

        await wait_until(pruned)
        await core.served(resource)
    for obj in good:
        await core.create(resource, obj)
    await core.discovered(resource)
    return resource, namespace


@pytest.mark.parametrize("name", REPORTS)
async def test_scan_traces_a_logged_decoding_error_to_the_invalid_field(core: Cluster, scan: Any, name: str) -> None:
    """When `kube-informer scan --error` is given a decoding error from a controller's log, it should search the cluster
    and name the object and field that cause the error. The cases reproduce public bug reports.
    """
    folder = shared_files() / "data" / "unreadable" / name
    case = json.loads((folder / "case.json").read_text())
    resource, namespace = await store(core, folder, {"report": name})
    ours = ["-l", f"report={name}"]  # other tests have bad objects in this cluster

    found = await scan("--error", case["log_line"], *ours)
    assert (found["code"], [*fields(found)], found["possible"]) == (1, ["bad"], []), found
    assert {case["bad_field"]} <= fields(found)["bad"] <= {case["bad_field"], *case["other_bad_fields"]}
    (check,) = found["checks"]
    assert fields(await scan(check["resource"], "-A", *check["arguments"])) == fields(found)
    assert (await scan(check["resource"], *check["arguments"], "--print-rules"))["policy"]

    if case["right_value"] is None:  # the CRD wants a date and the program a time
        (remove,) = [block for block in blocks("on-call", "sh") if '"remove"' in block]
        names = {"NAMESPACE": namespace or "default", "RESOURCE": str(resource), "NAME": "bad"}
        names["FIELD"] = case["bad_field"][5:]
        await core.shell(re.sub("|".join(names), lambda name: names[name[0]], remove))
    else:
        (command,) = found["bad"][0]["commands"]
        await core.shell(assignments(command, case["right_value"]))
    after = await scan("--error", case["log_line"], *ours)
    assert (after["bad"], after["possible"]) == ([], []), after


async def test_client_go_log_identifies_the_invalid_nodepool(core: Cluster, scan: Any) -> None:
    """When client-go logs that it cannot decode a NodePool and a user passes that log to the command `kube-informer
    scan --error`, the command should name the invalid NodePool and field.
    """
    resource, namespace = await core.nodepools(), await core.namespace()
    for name, timeout in {"good": "10m", "bad": "1"}.items():
        spec = {
            "clusterName": "1",
            "release": {"image": "release"},
            "platform": {"type": "None"},
            "nodeDrainTimeout": timeout,
        }
        spec["management"] = {"upgradeType": "Replace"}
        await core.create(resource, {"metadata": {"name": name, "namespace": namespace}, "spec": spec})
    await core.discovered(resource)
    peer = [shared_files() / "peers" / "peer", "client-go-nodepools", "-kubeconfig", core.kubeconfig, "-secs", "3"]
    log = ""
    async with asyncio.timeout(GIVE_UP_SECONDS):
        while "missing unit" not in log:
            process = await asyncio.create_subprocess_exec(*peer, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
            log = (await finished(process, GIVE_UP_SECONDS))[0].decode()
    reader = await core.account({"apiGroups": [resource.group], "resources": [resource.plural], "verbs": ["list"]})
    for kubeconfig in (core.kubeconfig, reader):
        found = await scan("--error", log, "-n", namespace, kubeconfig=kubeconfig)
        assert fields(found) == {"bad": {"spec.nodeDrainTimeout"}}
        assert [(error["kind"], error["value"]) for error in found["errors"]] == [("NodePool", '"1"')]
    assert "could not read the CRD of nodepools" in found["notes"]


async def test_forbidden_resource_is_reported_with_exit_code_2(core: Cluster, scan: Any) -> None:
    """When `kube-informer scan --error` searches the cluster for the cause of a decoding error and is forbidden to list
    one resource, it should report that and exit with 2.
    """
    allowed, forbidden = await core.widgets(), await core.widgets()
    await core.discovered(allowed)
    await core.discovered(forbidden)
    reader = await core.account({"apiGroups": [allowed.group], "resources": ["widgets"], "verbs": ["list"]})
    found = await scan("--error", 'time: invalid duration "soon"', kubeconfig=reader)
    assert (found["code"], str(allowed) in found["notListed"]) == (2, False)
    assert f"could not list {forbidden}: 403" in found["notes"]
