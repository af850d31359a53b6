import pytest

from informer import SharedInformer
from informer.resources import PODS
from informer.testing import FakeListerWatcher


@pytest.mark.asyncio
async def test_pods_by_node() -> None:
    source = FakeListerWatcher(PODS)
    source.create("web", {"nodeName": "node-1"}, namespace="shop")
    async with SharedInformer(source) as pods:
        by_node = pods.add_index("node", lambda pod: [pod["spec"]["nodeName"]])
        await pods.wait_for_sync(timeout=30)
        assert [pod.key for pod in by_node["node-1"]] == ["shop/web"]
