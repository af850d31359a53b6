"""The programs of the page on waiting do what the page says."""

import asyncio

import pytest

from informer import SyncError, WaitError, wait_for
from informer.conditions import pod_ready
from informer.resources import DEPLOYMENTS, JOBS, PODS
from informer.testing import FakeApiServer
from tests.controller.managing import Calls
from tests.controller.operating import EVENTS, WEBSITES, operating, website
from tests.docs.pages import blocks, load, program
from tests.waits.objects import COMPLETE, FAILED, condition, job, now, set_status

DONE = {"observedGeneration": 1, "replicas": 1, "updatedReplicas": 1, "availableReplicas": 1, "conditions": None}
STUCK = {
    **DONE,
    "availableReplicas": 0,
    "conditions": [condition("Progressing", "False", reason="ProgressDeadlineExceeded")],
}


@pytest.mark.long
def test_blocking_wait_reports_a_completed_or_failed_job(capsys) -> None:
    """When the synchronous `wait_for_migration` example in docs/scripts.md waits for a Job that has completed, it
    should print the completion time. If the Job has failed, the example should raise WaitError.
    """
    client = pytest.importorskip("kubernetes.client")
    wait_for_migration = program("scripts", "wait_for_migration")["wait_for_migration"]
    with FakeApiServer([JOBS]) as server, client.ApiClient(client.Configuration(host=server.url)) as api:
        server.create(JOBS, job(status={**COMPLETE, "completionTime": "2026-01-01T00:00:00Z"}))
        wait_for_migration(client.BatchV1Api(api))
        assert capsys.readouterr().out == "completed at 2026-01-01T00:00:00Z\n"
        set_status(server, FAILED)
        with pytest.raises(WaitError):
            wait_for_migration(client.BatchV1Api(api))


async def test_paused_stuck_and_finished_rollouts_are_distinguished() -> None:
    """When a rollout is paused, stuck or complete, `check_rollout` from docs/scripts.md should report which of these it
    is.
    """
    check_rollout = program("scripts", "check_rollout")["check_rollout"]
    async with FakeApiServer([DEPLOYMENTS]) as server, server.api_client() as api:
        server.create(DEPLOYMENTS, {"metadata": {"name": "web", "namespace": "shop"}, "spec": {"paused": True}})
        assert "after 60 s: it is paused" in await check_rollout(api)
        for status, expected in ((STUCK, "failed: ProgressDeadlineExceeded"), (DONE, "rolled out")):
            server.patch(DEPLOYMENTS, "web", {"status": status}, namespace="shop")
            assert await check_rollout(api) == expected


async def test_quoted_timeout_message_is_the_real_one() -> None:
    """When `wait_for` times out on a pod in ImagePullBackOff, the error message should equal the one quoted in
    docs/scripts.md.
    """
    waiting = {"reason": "ImagePullBackOff", "message": 'Back-off pulling image "web:9"'}
    status = {
        "phase": "Pending",
        "conditions": [condition("Ready", "False", reason="ContainersNotReady")],
        "containerStatuses": [{"name": "web", "state": {"waiting": waiting}}],
    }
    async with FakeApiServer([PODS]) as server, server.api_client() as api:
        server.create(PODS, {"metadata": {"name": "web", "namespace": "shop"}, "status": status})
        with pytest.raises(TimeoutError) as raised:
            await wait_for(api, PODS, "web", pod_ready, namespace="shop", timeout=60)
    assert blocks("scripts", "text") == [f"TimeoutError: {raised.value}\n"]


READY = {"phase": "Running", "conditions": [condition("Ready")]}


def pod(name, status, app="web", **metadata):
    return {"metadata": {"name": name, "namespace": "shop", "labels": {"app": app}, **metadata}, "status": status}


async def test_wait_for_pods_needs_enough_ready_pods() -> None:
    """When `wait_for_pods` from docs/scripts.md is given `at_least=2`, it should wait until two or more pods match and
    all are Ready. Terminating and finished pods should not count.
    """
    wait_for_pods = program("scripts", "wait_for_pods")["wait_for_pods"]
    async with FakeApiServer([PODS]) as server, server.api_client() as api:
        waiting = asyncio.create_task(wait_for_pods(api, "app=web", at_least=2))

        async def keeps_waiting() -> None:
            await asyncio.sleep(5)
            assert not waiting.done()

        await keeps_waiting()
        server.create(PODS, pod("terminating", READY, finalizers=["example.test/hold"]))
        server.delete(PODS, "terminating", namespace="shop")
        server.create(PODS, pod("completed", {"phase": "Succeeded"}))
        server.create(PODS, pod("evicted", {"phase": "Failed", "reason": "Evicted"}))
        server.create(PODS, pod("other", {"phase": "Pending"}, app="db"))
        server.create(PODS, pod("a", READY))
        await keeps_waiting()
        for name in "bc":
            server.create(PODS, pod(name, {"phase": "Pending"}))
        server.patch(PODS, "b", {"status": READY}, namespace="shop")
        await keeps_waiting()
        server.delete(PODS, "c", namespace="shop")
        assert await waiting == ["a", "b"]
        assert await wait_for_pods(api, "app=web") == ["a", "b"]


@pytest.mark.long
async def test_wait_for_pods_fails_without_pods_or_permission() -> None:
    """When no pod matches, `wait_for_pods` from docs/scripts.md should time out after five minutes. If listing pods is
    forbidden, it should raise SyncError instead.
    """
    wait_for_pods = program("scripts", "wait_for_pods")["wait_for_pods"]
    async with FakeApiServer([PODS]) as server, server.api_client() as api:
        began = now()
        with pytest.raises(TimeoutError):
            await wait_for_pods(api, "app=web")
        assert now() - began == pytest.approx(300, abs=1)
        server.forbid(PODS)
        with pytest.raises(SyncError, match="403"):
            await wait_for_pods(api, "app=web")


async def test_website_condition_tracks_the_rollout() -> None:
    """When a Deployment's rollout gets stuck and later completes, a controller that calls `rolled_out` should
    report "ProgressDeadlineExceeded" and then "RolledOut" in a status condition of its Website custom resource.
    """
    add_website_controller = load("tests/docs/described/rollout_operator.py")["add_website_controller"]
    async with FakeApiServer([WEBSITES, DEPLOYMENTS, EVENTS]) as server:
        server.create(WEBSITES, website(image="web:1"))

        async def reason() -> str:
            await asyncio.sleep(5)
            return server.get(WEBSITES, "a", namespace="shop")["status"]["conditions"][0]["reason"]

        async with operating(server, Calls(), lambda manager, _: add_website_controller(manager), name="idle"):
            assert await reason() == "RollingOut"
            for status, expected in ((STUCK, "ProgressDeadlineExceeded"), (DONE, "RolledOut")):
                server.patch(DEPLOYMENTS, "a", {"status": status}, namespace="shop")
                assert await reason() == expected
