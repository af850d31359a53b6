"""The programs of docs/scripts.md that write or act on a list, in the shared scenes."""

import asyncio

from informer import checks
from informer.resources import DEPLOYMENTS, PODS
from tests.controller.operating import WEBSITES
from tests.docs.scenes import Change, Example, Operator
from tests.docs.test_waiting_page import READY, pod


class TestWaitForPods(Example):
    program = "scripts: wait_for_pods"
    resources = (PODS,)
    checks = ((PODS, checks.duration("metadata.annotations.ttl")),)
    typos = (Change(PODS, "shop/slow", {"metadata": {"annotations": {"ttl": "1"}}}),)
    omissions = (Change(PODS, "shop/slow", {"status": {"phase": None}}),)
    ready = None

    def arrange(self):
        self.server.create(PODS, pod("quick", READY))
        self.server.create(PODS, pod("slow", {"phase": "Pending"}))

    async def story(self):
        await asyncio.sleep(5)
        self.server.patch(PODS, "slow", {"status": READY}, namespace="shop")

    async def run(self):
        self.ready = await self.names["wait_for_pods"](self.api, "app=web")
        stored = READY | {"conditions": [one | {"lastProbeTime": None} for one in READY["conditions"]]}
        assert self.objects(PODS)["slow"]["status"] == stored, "the wait has ended although a pod is not ready"

    def check_others(self):
        assert self.ready != ["quick"]  # the wait concerns all pods, so it has no partial result

    def check_done(self):
        assert self.ready == ["quick", "slow"]


class TestRolloutOperator(Operator):
    program = "tests/docs/described/rollout_operator.py"
    resources = (WEBSITES, DEPLOYMENTS)
    checks = ((WEBSITES, checks.of_type("spec.image", "string")),)
    typos = (Change(WEBSITES, "shop/a", {"spec": {"image": 1}}),)
    omissions = (Change(WEBSITES, "shop/a", {"spec": None}),)
    edits = (Change(DEPLOYMENTS, "shop/a", {"spec": {"replicas": 3}}),)

    def arrange(self):
        for name in "ab":
            self.server.create(WEBSITES, {"metadata": {"name": name, "namespace": "shop"}, "spec": {"image": "web:1"}})

    def register(self, manager):
        self.names["add_website_controller"](manager)

    async def story(self):
        while "b" not in self.objects(DEPLOYMENTS):  # noqa: ASYNC110 - on virtual time
            await asyncio.sleep(5)
        status = dict.fromkeys(["observedGeneration", "replicas", "updatedReplicas", "availableReplicas"], 1)
        self.server.patch(DEPLOYMENTS, "b", {"status": status}, namespace="shop")

    def reason(self, name):
        return self.objects(WEBSITES)[name]["status"]["conditions"][0]["reason"]

    def check_safe(self):
        for deployment in self.server.objects(DEPLOYMENTS):
            assert deployment["spec"]["template"]["spec"]["containers"][0]["image"] == "web:1"

    def check_others(self):
        assert self.reason("b") == "RolledOut"

    def check_done(self):
        assert [self.reason(name) for name in sorted(self.objects(DEPLOYMENTS))] == ["RollingOut", "RolledOut"]
        if self.changed in self.edits:
            assert self.objects(DEPLOYMENTS)["a"]["spec"]["replicas"] == 3
