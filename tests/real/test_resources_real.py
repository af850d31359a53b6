"""The constants of `informer.resources`, compared with a real API server's discovery."""

import pytest

from informer import resources
from informer._client.adapters.api_client import find_api_client
from informer._client.discovery import CRDS, Discovery
from tests.docs.pages import page, tables
from tests.real.clusters import Cluster

pytestmark = [pytest.mark.real, pytest.mark.one_client]


async def test_constants_match_discovery(core: Cluster) -> None:
    """When the constants in `informer.resources`, such as `PODS`, are compared with a server's discovery, they should
    match its stable, listable built-in kinds exactly.
    """
    await compare_with_discovery(core)


async def test_constants_match_an_old_server(old: Cluster) -> None:
    """When the API server runs Kubernetes 1.20, its stable, listable built-in resources should match the constants,
    such as `PODS`, that docs/reference.md lists as available in 1.20.
    """
    await compare_with_discovery(old)


async def compare_with_discovery(cluster: Cluster) -> None:
    preferred, others = await Discovery(find_api_client(await cluster.api_client())).everything()
    custom = {crd["spec"]["group"] for crd in (await cluster.request("GET", CRDS))["items"]}
    served = {
        (kind.full_name, kind.kind, kind.namespaced)
        for kind in (*preferred, *others)
        if "list" in kind.verbs
        and kind.version in {"v1", "v2"}
        and ("." not in kind.group or kind.group.endswith(".k8s.io"))
        and kind.group not in custom
        and kind.full_name != "horizontalpodautoscalers.v1.autoscaling"  # The constant names v2.
    }

    minor = int((await cluster.request("GET", "/version"))["minor"].rstrip("+"))
    rows = tables(page("reference"))["Built-in resources"]
    names = [name.strip("` ") for since, row in rows for name in row.split(",") if int(since[2:]) <= minor]
    constants = [getattr(resources, name) for name in names]
    assert served == {(str(resource), resource.kind, resource.namespaced) for resource in constants}
