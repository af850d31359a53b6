"""The command line against real servers: discovery, credentials, a scan and a watch."""

import asyncio
import json
import sys
from pathlib import Path

import pytest
import yaml
from attrs import frozen

from informer import Resource
from informer._cli.errors import CommandError
from informer._cli.main import execute
from informer._cli.parser import parse
from tests.real.clusters import CRDS, GIVE_UP_SECONDS, Cluster, may_read, token_of
from tests.sending import resolve

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@frozen
class Outcome:
    code: int
    out: str
    err: str


async def run(kubeconfig: Path, capsys: pytest.CaptureFixture[str], *arguments: str) -> Outcome:
    capsys.readouterr()
    code = await execute(parse([*arguments, "--kubeconfig", str(kubeconfig)]))
    found = capsys.readouterr()
    return Outcome(code, found.out, found.err)


async def test_every_name_of_a_custom_resource_resolves(cluster: Cluster) -> None:
    """When a CRD is installed, the CLI should resolve every name that kubectl accepts for the resource."""
    resource = await cluster.widgets()
    full = f"widgets.{resource.group}"
    short = f"w{resource.group[1:9]}"
    names = [{"op": "add", "path": "/spec/names/shortNames", "value": [short]}]
    await cluster.patch(CRDS, full, names)
    await cluster.discovered(resource)
    async with asyncio.timeout(GIVE_UP_SECONDS):
        while True:
            try:
                assert await resolve(cluster.client, short) == resource
            except CommandError:
                await asyncio.sleep(0.2)  # discovery follows a CRD in its own time
            else:
                break
    for name in (full, f"widget.{resource.group}", f"Widget.{resource.group}", f"widgets.v1.{resource.group}"):
        found = await resolve(cluster.client, name)
        assert (found, found.kind, found.namespaced) == (resource, "Widget", True)
    assert (await resolve(cluster.client, "crd")).namespaced is False
    with pytest.raises(CommandError, match=f"no widgets in x.{resource.group}"):
        await resolve(cluster.client, f"widgets.x.{resource.group}")


async def test_names_of_built_in_kinds_resolve(core: Cluster) -> None:
    """When given the plural, kind or short name of a built-in resource, the CLI should resolve the resource."""
    expected = {
        "po": "pods.v1",
        "Pod": "pods.v1",
        "no": "nodes.v1",
        "deploy": "deployments.v1.apps",
        "events": "events.v1",
    }
    expected |= {"deployments.apps": "deployments.v1.apps", "pdb": "poddisruptionbudgets.v1.policy"}
    for name, full in expected.items():
        assert str(await resolve(core.client, name)) == full


async def test_ambiguous_short_name_is_rejected(old: Cluster) -> None:
    """When the CLI is given a short name that matches resources in two API groups, as `ing` does on Kubernetes 1.20, it
    should fail and list both full names.
    """
    with pytest.raises(
        CommandError, match="use one of these full names: ingresses.v1.networking.k8s.io, ingresses.v1beta1.extensions"
    ):
        await resolve(old.client, "ing")


async def test_scan_finds_an_invalid_object_and_its_command_fixes_it(
    core: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    """When an object has an invalid duration, `kube-informer scan` should report the object and print a kubectl command
    that fixes it.
    """
    resource = await core.widgets()
    await core.discovered(resource)
    namespace = await core.namespace()
    for name, timeout in (("good", "10m"), ("bad", "1")):
        spec = {"drainTimeout": timeout, "size": 5}
        await core.create(resource, {"metadata": {"name": name, "namespace": namespace}, "spec": spec})
    arguments = ("scan", str(resource), "-n", namespace, "--check", "duration:spec.drainTimeout", "-o", "json")
    found = await run(core.kubeconfig, capsys, *arguments)
    assert (found.code, found.err) == (1, "")
    (bad,) = json.loads(found.out)["bad"]
    await core.shell(f"VALUE=10m; {bad['commands'][0]}")
    found = await run(core.kubeconfig, capsys, *arguments)
    assert (found.code, json.loads(found.out)["checked"]) == (0, 2)


async def test_api_server_accepts_the_cel_rule_that_scan_prints_for_nodepools(
    core: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    """When `kube-informer scan --print-rules` is asked for a CEL rule that requires a HyperShift NodePool's
    `spec.nodeDrainTimeout` to be a duration, it should print a CRD patch that the API server accepts.
    """
    await core.discovered(await core.nodepools())
    arguments = ("scan", "nodepools.hypershift.openshift.io", "-A", "--check", "duration:spec.nodeDrainTimeout")
    found = await run(core.kubeconfig, capsys, *arguments, "--crd-schema")
    assert found.code == 0
    assert "CEL rules (x-kubernetes-validations)" in found.err
    found = await run(core.kubeconfig, capsys, *arguments, "--print-rules")
    assert found.code == 0
    command = next(line for line in found.out.splitlines() if "kubectl patch crd" in line)
    assert "nodepools.hypershift.openshift.io patched\n" in await core.shell(command.lstrip("# "))


async def test_scan_uses_the_credentials_of_the_kubeconfig(
    core: Cluster, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    """When the kubeconfig has a token or an exec plugin, `kube-informer scan` should use those credentials, and report
    missing RBAC permissions in one line.
    """
    reader = await core.account(may_read(Resource.parse("pods.v1")))
    assert (await run(reader, capsys, "scan", "pods")).code == 0
    refused = await run(await core.account(), capsys, "scan", "pods", "-A")
    assert refused.code == 2
    assert refused.err.startswith("error: 403 Forbidden: list pods.v1: ")
    assert refused.err.count("\n") == 1

    content = yaml.safe_load(core.kubeconfig.read_text())
    version = "client.authentication.k8s.io/v1"
    answer = {"apiVersion": version, "kind": "ExecCredential", "status": {"token": token_of(reader)}}
    script = f"print({json.dumps(json.dumps(answer))})"
    content["users"].append(
        {"name": "plugin", "user": {"exec": {"apiVersion": version, "command": sys.executable, "args": ["-c", script]}}}
    )
    content["contexts"].append(
        {"name": "plugin", "context": {"cluster": content["clusters"][0]["name"], "user": "plugin"}}
    )
    file = tmp_path / "kubeconfig"
    file.write_text(yaml.safe_dump(content))
    capsys.readouterr()
    assert await execute(parse(["scan", "po", "--kubeconfig", str(file), "--context", "plugin"])) == 0


async def test_watch_prints_a_line_for_each_change(core: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    """When `kube-informer watch --check` validates a duration field, it should print ADDED for a new object,
    QUARANTINED when the duration becomes malformed, RECOVERED when it is corrected, and DELETED on deletion.
    """
    resource = await core.widgets()
    await core.discovered(resource)
    namespace = await core.namespace()
    arguments = ["watch", str(resource), "-n", namespace, "--check", "duration:spec.drainTimeout"]
    task = asyncio.create_task(execute(parse([*arguments, "--kubeconfig", str(core.kubeconfig)])))
    seen = ""

    async def until(text: str) -> None:
        nonlocal seen
        async with asyncio.timeout(GIVE_UP_SECONDS):
            while text not in seen:
                await asyncio.sleep(0.05)
                seen += capsys.readouterr().out

    try:
        await until("synced: 0 objects")
        obj = {"metadata": {"name": "a", "namespace": namespace}, "spec": {"drainTimeout": "1m"}}
        await core.create(resource, obj)
        await until(f"ADDED       {namespace}/a")
        await core.patch(resource, "a", {"spec": {"drainTimeout": "1"}}, namespace=namespace)
        await until(f"QUARANTINED {namespace}/a")
        await core.patch(resource, "a", {"spec": {"drainTimeout": "2m"}}, namespace=namespace)
        await until(f"RECOVERED   {namespace}/a")
        await core.delete(resource, "a", namespace=namespace)
        await until(f"DELETED     {namespace}/a")
    finally:
        task.cancel()
        await asyncio.wait([task])
