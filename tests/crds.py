"""A small CustomResourceDefinition, for tests that install one."""

import kubernetes_asyncio
import pytest

from informer import Resource

GADGETS = Resource("gadgets.test", "v1", "gadgets", kind="Gadget")
ANYTHING = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}

knows_built_in_fields = pytest.mark.skipif(
    int(kubernetes_asyncio.__version__.partition(".")[0]) < 34,
    reason="the fake server takes the fields of built-in kinds from kubernetes-asyncio 34 or later",
)


def crd(
    *, group="gadgets.test", kind="Gadget", scope="Namespaced", versions=None, subresources=("status",), schema=ANYTHING
):
    """Return the CRD of `GADGETS`. `versions` says whether each version is served, and the first one is stored."""
    common = {"schema": {"openAPIV3Schema": schema}, "subresources": {name: {} for name in subresources}}
    listed = [
        {"name": name, "served": served, "storage": index == 0, **common}
        for index, (name, served) in enumerate((versions or {"v1": True}).items())
    ]
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"gadgets.{group}"},
        "spec": {"group": group, "scope": scope, "names": {"plural": "gadgets", "kind": kind}, "versions": listed},
    }
