"""A CRD file that kubectl applies, scanned, and the printed commands run through kubectl."""

import asyncio
import json
import uuid
from pathlib import Path

import pytest

from informer import Resource
from informer._cli.main import main
from tests.real.clusters import Cluster

pytestmark = [pytest.mark.real, pytest.mark.one_client]

CRD = """\
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: NAMEs.GROUP}
spec:
  group: GROUP
  scope: Namespaced
  names: {plural: NAMEs, kind: NAME}
  versions:
  - name: v1
    served: y
    storage: y
    subresources: SUBRESOURCES
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec: &part
            type: object
            required:
            properties:
              match: {type: string, enum: [=, =~], default: =}
              since: {type: string, default: 2024-01-01}
              size: {type: integer, maximum: 1e3, default: 0o17}
              wait: {type: string, maxLength: 5}
          status: *part
"""


async def test_fix_command_works_with_and_without_a_status_subresource(
    core: Cluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """When `scan --crd-file` finds an invalid status, the kubectl command that it prints should fix the object whether
    or not the CRD has a status subresource, and should fail if the server rejects the new value.
    """
    group, file = f"g{uuid.uuid4().hex[:10]}.kube-informer.test", tmp_path / "crds.yaml"
    kinds = {"plain": "{}", "split": "{status: {}}"}
    crds = "".join(CRD.replace("NAME", kind).replace("SUBRESOURCES", below) for kind, below in kinds.items())
    file.write_text(crds.replace("GROUP", group))
    namespace = await core.namespace()

    async def commands(resource: Resource) -> list[str]:
        arguments = ["scan", str(resource), "--kubeconfig", str(core.kubeconfig), "-n", namespace, "-o", "json"]
        checks = ["--crd-file", str(file), "--check", "duration:spec.wait", "--check", "duration:status.wait"]
        await asyncio.to_thread(main, [*arguments, *checks])
        return [" && ".join(bad["commands"]) for bad in json.loads(capsys.readouterr().out)["bad"]]

    await core.kubectl("apply", "-f", str(file))
    try:
        for kind in kinds:
            resource = Resource(group, "v1", f"{kind}s", kind=kind)
            await core.served(resource)
            await core.create(resource, {"metadata": {"name": "a", "namespace": namespace}, "spec": {"wait": "1"}})
            below = "status" if kind == "split" else ""
            await core.patch(resource, "a", {"status": {"wait": "1"}}, namespace=namespace, subresource=below)
            await core.discovered(resource)
            await core.shell(f"until kubectl get {resource}; do sleep 1; done")  # its group may be listed before it is
            (command,) = await commands(resource)
            with pytest.raises(AssertionError, match="Too long"):
                await core.shell(f"VALUE1=1m VALUE2=1000000m; {command}")
            await core.shell(f"VALUE1=1m VALUE2=2m; {command}")
            assert await commands(resource) == []
    finally:
        await core.kubectl("delete", "-f", str(file))
