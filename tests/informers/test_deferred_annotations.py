"""A program without `from __future__ import annotations`, whose annotations name imports under TYPE_CHECKING."""

from typing import TYPE_CHECKING

import pytest

from informer import SharedInformer
from informer.resources import PODS
from informer.testing import FakeListerWatcher

if TYPE_CHECKING:
    from informer import KubeObject, ListOptions, Page


async def test_annotated_handler_is_called():
    """When a handler's annotations cannot be evaluated, it should be accepted and called."""
    source, names = FakeListerWatcher(PODS), []
    source.create("web")

    def on_add(pod: KubeObject) -> None:
        names.append(pod.name)

    async with SharedInformer(source) as pods:
        await pods.add_handler(on_add=on_add).wait_for_sync(timeout=5)
    assert names == ["web"]


async def test_annotated_handler_with_a_wrong_signature_is_refused():
    """When such a handler has too many parameters, it should raise the usual TypeError."""

    def on_add(old: KubeObject, new: KubeObject) -> None: ...

    with pytest.raises(TypeError, match=r"must accept 1 positional argument.*old: KubeObject, new: KubeObject"):
        SharedInformer(FakeListerWatcher(PODS)).add_handler(on_add=on_add)


async def test_annotated_source_is_listed():
    """When the annotations of a source's `list` cannot be evaluated, the informer should sync."""

    class Source(FakeListerWatcher):
        async def list(self, options: ListOptions) -> Page[KubeObject]:
            return await super().list(options)

    source = Source(PODS)
    source.create("web")
    async with SharedInformer(source) as pods:
        await pods.wait_for_sync(timeout=5)
        assert [pod.name for pod in pods.lister.list()] == ["web"]
