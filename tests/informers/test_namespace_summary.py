"""Indexes and health across a list of namespaces agree with the caches, whatever happens to those."""

import asyncio
import random

import pytest

from informer.testing import FakeListerWatcher
from tests.bench.growth_cases import per_namespace
from tests.support import WIDGETS


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("seed", range(10))
async def test_index_and_health_follow_every_change(seed: int) -> None:
    """When objects change, turn invalid or are deleted, and namespaces are relisted, removed and added, `by_index`,
    `withheld` and `health` should agree with a full read of the cache.
    """
    rng = random.Random(seed)
    sources = {namespace: FakeListerWatcher(WIDGETS) for namespace in "abc"}
    existing: set[tuple[str, str]] = set()
    async with per_namespace(sources) as informer:
        informer.add_index("color", lambda obj: [obj["spec"]["color"]])
        await informer.wait_for_sync()
        lister = informer.lister
        for _ in range(40):
            namespace, name = rng.choice("abc"), rng.choice("xy")
            spec = {"color": rng.choice("rgb"), "timeout": rng.choice(["1", "1s"])}
            if (namespace, name) in existing:
                sources[namespace].delete(name, namespace=namespace)
                existing.remove((namespace, name))
            if rng.random() < 0.7:
                sources[namespace].create(name, spec, namespace=namespace)
                existing.add((namespace, name))
            if rng.random() < 0.3:
                is_watched = namespace in informer.health.namespaces
                await (informer.remove_namespace if is_watched else informer.add_namespace)(namespace)
            elif rng.random() < 0.3:
                await informer.relist()
            await asyncio.sleep(1)

            for color in "rgb":
                expected = {obj.key for obj in lister.list() if obj["spec"]["color"] == color}
                assert {obj.key for obj in lister.by_index("color", color)} == expected
                holders = informer._runtime.group.namespaces_under("color", color)
                assert set(holders) == {key.partition("/")[0] for key in expected}
            withheld = lister.withheld()
            for watched, health in informer.health.namespaces.items():
                own = [entry for entry in withheld if entry.namespace == watched]
                assert lister.withheld(namespace=watched) == own
                assert health.all_withheld is (bool(own) and len(withheld) > 1 and not len(lister))
