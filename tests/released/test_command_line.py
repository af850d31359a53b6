"""Flags, exit codes and JSON, as a pipeline uses them."""

import asyncio
import json
import subprocess
import sys

import pytest
import yaml

from informer import Resource
from tests.released.shop_operator import SHOPS

pytestmark = pytest.mark.real_time
CHECK = "--check duration:spec.refresh"
CRDS = Resource(
    "apiextensions.k8s.io", "v1", "customresourcedefinitions", kind="CustomResourceDefinition", namespaced=False
)
SPEC = {"type": "object", "properties": {"refresh": {"type": "string", "enum": ["1h"]}}}
SCHEMA = {"openAPIV3Schema": {"type": "object", "properties": {"spec": SPEC}}}
CRD = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "shops.released.test"},
    "spec": {
        "group": "released.test",
        "scope": "Namespaced",
        "names": {"plural": "shops", "kind": "Shop"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": SCHEMA}],
    },
}


@pytest.fixture
def run(server, tmp_path):
    server.add_resource(CRDS)
    server.create(CRDS, CRD)
    for name, refresh in (("good", "1h"), ("bad", "1")):
        metadata = {"name": name, "namespace": "web", "labels": {"state": name}}
        server.create(SHOPS, {"metadata": metadata, "spec": {"refresh": refresh}})
    cluster = ["--kubeconfig", server.kubeconfig(tmp_path / "config"), "--context", "fake"]

    async def run(line, *more):
        command = [sys.executable, "-m", "informer", *line.split(), *more, *cluster]
        return await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, timeout=120)

    return run


async def test_report(server, run):
    """When a scan finds a bad object, it should exit with 1 and print at least these members."""
    done = await run(f"scan shops -A {CHECK} -o json")
    report = json.loads(done.stdout)
    assert done.returncode == 1
    summary = {
        "context": "fake",
        "server": server.url,
        "resource": "shops.v1.released.test",
        "kind": "Shop",
        "namespace": None,
        "checked": 2,
        "unidentifiable": 0,
    }
    assert report.items() >= summary.items()
    (bad,) = report["bad"]
    stored = server.get(SHOPS, "bad", namespace="web")["metadata"]
    identity = {name: stored[name] for name in ("namespace", "name", "uid", "resourceVersion")}
    assert bad.items() >= {**identity, "terminating": False, "finalizers": [], "note": ""}.items()
    (problem,), (command,) = bad["problems"], bad["commands"]
    assert problem.items() >= {"field": "spec.refresh", "path": ["spec", "refresh"], "value": '"1"'}.items()
    assert "duration" in problem["reason"]
    assert "10m" in problem["expected"]
    assert command.startswith("kubectl patch shops.v1.released.test bad -n web ")
    assert "${VALUE:?" in command


@pytest.mark.parametrize(
    ("line", "code"),
    [
        (f"scan shops -n web -l state=good {CHECK}", 0),
        (f"scan shops --namespace web --field-selector metadata.name=good {CHECK} -v", 0),
        ("scan shops --all-namespaces --selector state --crd-schema", 1),
        (f"watch shops {CHECK} --seconds 0.1", 0),
        ("scan unicorns", 2),
        ("scan shops --check colour:spec", 2),
    ],
)
async def test_exit_codes(run, line, code):
    """When all is clean, something is bad, or it cannot look, it should exit with 0, 1 or 2."""
    done = await run(line)
    assert done.returncode == code, done.stderr
    assert done.stderr.startswith("error: ") == (code == 2)


async def test_crd_file(run, tmp_path):
    """When the next CRD is in a file, it should name the objects that its schema refuses."""
    (tmp_path / "crd.yaml").write_text(yaml.safe_dump(CRD))
    done = await run("scan shops -A --output yaml --crd-file", tmp_path / "crd.yaml")
    assert (done.returncode, [bad["name"] for bad in yaml.safe_load(done.stdout)["bad"]]) == (1, ["bad"])


async def test_rules(run):
    """When rules are asked for as JSON, it should print at least these members."""
    done = await run(f"scan shops {CHECK} --print-rules -o json")
    assert done.returncode == 0
    rules = json.loads(done.stdout)
    assert [rules[name]["kind"] for name in ("crd", "policy", "binding")] == [
        "CustomResourceDefinition",
        "ValidatingAdmissionPolicy",
        "ValidatingAdmissionPolicyBinding",
    ]
    assert rules["patch"][-1]["path"].endswith("/spec/properties/refresh/x-kubernetes-validations")
    assert isinstance(rules["notes"], list)
