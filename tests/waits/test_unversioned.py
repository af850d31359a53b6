"""Waits on an API that has no resource versions, such as `metrics.k8s.io`."""

import asyncio
import json

import pytest

from informer import ApiListerWatcher, Item, KubeObject, Page, WaitError, wait_for_deletion
from informer.resources import JOBS
from tests.waits.objects import begin, now, serving_a_job


@pytest.fixture
def samples(monkeypatch: pytest.MonkeyPatch) -> list[dict[str, int]]:
    """The content of the listed object, or an empty list while that object is missing."""
    samples = []

    async def list_samples(_self, _options):
        objects = [KubeObject(json.dumps(sample).encode(), "migrate", "shop") for sample in samples]
        return Page([Item(obj.key, "", "", {}, obj) for obj in objects], "")

    monkeypatch.setattr(ApiListerWatcher, "list", list_samples)
    return samples


@pytest.mark.parametrize("seconds", [600, None])
async def test_true_condition_ends_the_wait_promptly(samples, seconds, caplog) -> None:
    """When the condition is already true, `wait_for` should return promptly, without a watch or a warning."""
    samples.append({"cpu": 1})
    async with serving_a_job() as (server, api):
        waiting = await begin(api, lambda obj: obj["cpu"], timeout=seconds)
        assert waiting.result()["cpu"] == 1
        assert not server._open_watches()
    assert caplog.records == []


async def test_missing_and_incomplete_states_do_not_end_the_wait(samples) -> None:
    """When the object is missing or incomplete for a while, `wait_for` should still notice success within a poll."""
    async with serving_a_job() as (_, api):
        waiting = await begin(api, lambda obj: obj["cpu"])
        for state in ([{"memory": 1}], [{"cpu": 0}], [], [{"cpu": 1}]):
            samples[:] = state
            await asyncio.sleep(5)
        assert waiting.result()["cpu"] == 1


@pytest.mark.parametrize(
    ("state", "error"), [([], WaitError), ([{"memory": 1}], KeyError), ([{"cpu": 0}], TimeoutError)]
)
async def test_state_at_the_timeout_decides_the_error(samples, state, error) -> None:
    """When the condition never becomes true, `wait_for` should raise the error for the state at the timeout."""
    samples[:] = state
    async with serving_a_job() as (_, api):
        began = now()
        with pytest.raises(error):
            await (await begin(api, lambda obj: obj["cpu"], timeout=12))
        assert now() - began == pytest.approx(12, abs=0.1)


async def test_deletion_is_noticed_by_polling(samples) -> None:
    """When the object disappears, `wait_for_deletion` should return at the next poll."""
    samples.append({"cpu": 1})
    async with serving_a_job() as (_, api):
        began = now()
        asyncio.get_running_loop().call_later(7, samples.clear)
        await wait_for_deletion(api, JOBS, "migrate", namespace="shop", timeout=600)
        assert now() - began == pytest.approx(10, abs=0.1)
