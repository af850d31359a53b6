"""The programs of the page on waiting, on a real control plane."""

import asyncio
from pathlib import Path

import pytest

from informer import InformerFactory, WaitError, connect
from informer.conditions import pod_ready
from informer.controller import Manager
from informer.resources import DEPLOYMENTS, JOBS, PODS
from tests.docs.pages import load, program
from tests.real.clusters import GIVE_UP_SECONDS
from tests.real.waiting import PATIENCE_SECONDS, Stage, staged

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]


def in_namespace(stage: Stage, wait):
    """Return a function that does the same, but replaces the page's namespace with the test's."""
    return lambda *arguments, **keywords: wait(*arguments, **keywords | {"namespace": stage.namespace})


async def test_job_wait_raises_on_failure_and_returns_on_completion(
    core_kubeconfig: Path, monkeypatch: pytest.MonkeyPatch, capsys
) -> None:
    """When the example `wait_for_migration` in docs/scripts.md waits for a Job, it should raise WaitError if the Job
    fails, and print the completion time if the Job succeeds.
    """
    config = pytest.importorskip("kubernetes.config")
    names = program("scripts", "wait_for_migration")
    async with staged(core_kubeconfig, nodes=1) as stage:
        monkeypatch.setattr(names["blocking"], "wait_for", in_namespace(stage, names["blocking"].wait_for))

        async def migrate(phase: str) -> None:
            job = await stage.job("migrate")
            waiting = asyncio.to_thread(names["wait_for_migration"], names["client"].BatchV1Api(api))
            await asyncio.gather(waiting, stage.spawn(stage.finish(job, phase)))

        with config.new_client_from_config(str(core_kubeconfig)) as api:
            with pytest.raises(WaitError, match="BackoffLimitExceeded"):
                await migrate("Failed")
            await stage.delete(JOBS, "migrate")
            await migrate("Succeeded")
    assert "completed at 20" in capsys.readouterr().out


async def test_pod_wait_ignores_terminating_and_completed_pods(
    core_kubeconfig: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a label selector matches no pods, or only terminating and completed ones, `wait_for_pods` from
    docs/scripts.md should keep waiting until new pods are Ready.
    """
    wait_for_pods = program("scripts", "wait_for_pods")["wait_for_pods"]
    async with staged(core_kubeconfig, nodes=1) as stage, connect(core_kubeconfig) as api:
        monkeypatch.setattr(InformerFactory, "informer", in_namespace(stage, InformerFactory.informer))
        waiting = stage.spawn(wait_for_pods(api, "app=web"))
        await asyncio.sleep(PATIENCE_SECONDS)
        assert not waiting.done()

        await stage.pod("terminating", stops_after="never")
        await stage.pod("completed")
        for name in ("terminating", "completed"):
            await stage.wait(PODS, name, pod_ready)
        await stage.delete(PODS, "terminating")
        await stage.patch(PODS, "completed", {"status": {"phase": "Succeeded"}}, "status")
        for name in ("terminating", "completed"):
            await stage.patch(PODS, name, {"metadata": {"labels": {"app": "web"}}})
        await asyncio.sleep(PATIENCE_SECONDS)
        assert not waiting.done()

        both = stage.spawn(wait_for_pods(api, "app=web", at_least=2))
        await stage.workload(DEPLOYMENTS, "web", replicas=2, ready_after=0.3)
        first, second = await asyncio.wait_for(asyncio.gather(waiting, both), GIVE_UP_SECONDS)
        assert [name.partition("-")[0] for name in second] == ["web", "web"]
        assert first in (second, second[:1], second[1:])
        await stage.delete(PODS, "terminating", "gracePeriodSeconds=0")


async def test_operator_condition_tracks_the_rollout(core_kubeconfig: Path) -> None:
    """When a Deployment's rollout gets stuck and later recovers, an operator that calls `rolled_out` should report
    each change in a status condition of the custom resource that owns the Deployment.
    """
    operator, check = load("tests/docs/described/rollout_operator.py"), program("scripts", "check_rollout")
    async with staged(core_kubeconfig, nodes=1) as stage, connect(core_kubeconfig) as api:
        check["wait_for"] = in_namespace(stage, check["wait_for"])
        websites = operator["WEBSITES"] = await stage.cluster.widgets()
        website = await stage.create(websites, "web", spec={"image": "example.test/v1"})
        # The test creates the Deployment, in order to own the fields that keep its pods on the test's node.
        owner = {"apiVersion": websites.api_version, "kind": "Widget", "name": "web", "controller": True}
        metadata = {"name": "web", "namespace": stage.namespace}
        metadata["ownerReferences"] = [{**owner, "uid": website["metadata"]["uid"]}]
        template = stage.pool.template("web")
        template["metadata"]["labels"] = labels = {"website": "web"}
        template["spec"]["containers"] = [{"name": "web", "image": "example.test/v1"}]
        spec = {"selector": {"matchLabels": labels}, "template": template}
        await stage.cluster.create(DEPLOYMENTS, {"metadata": metadata, "spec": spec})

        async def update(ready_after: str, seconds: int) -> None:
            template = {"metadata": {"annotations": {"realapi/ready-after": ready_after}}}
            await stage.patch(DEPLOYMENTS, "web", {"spec": {"template": template, "progressDeadlineSeconds": seconds}})

        async def reaches(reason: str) -> None:
            await stage.wait(websites, "web", lambda obj: f"'{reason}'" in str(obj.get("status")))

        async with Manager("websites", api=api, leader_election=False, port=None, handle_signals=False) as manager:
            operator["add_website_controller"](manager)
            running = asyncio.create_task(manager.run())
            await reaches("RolledOut")
            await update("never", 2)
            await reaches("ProgressDeadlineExceeded")
            assert await check["check_rollout"](api) == "failed: ProgressDeadlineExceeded"
            await update("0", 600)
            await reaches("RolledOut")
            assert await check["check_rollout"](api) == "rolled out"
            await manager.stop()
            await running
