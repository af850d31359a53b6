"""The manual's operators for Websites, in the scenes of `scenes.py`."""

import asyncio

from informer import checks
from informer.resources import CONFIG_MAPS
from tests.controller.operating import WEBSITES
from tests.docs.scenes import Change, Operator


class TestRoutes(Operator):
    program = "howto/ownership: register"
    resources = (WEBSITES, CONFIG_MAPS)
    checks = ((WEBSITES, checks.duration("spec.refresh")),)
    typos = (Change(WEBSITES, "shop/a", {"spec": {"refresh": "1"}}),)
    omissions = (Change(WEBSITES, "shop/a", {"spec": None}),)
    edits = (Change(WEBSITES, "shop/a", {"spec": {"domain": "new.test"}}),)

    def arrange(self):
        for name in "ab":
            metadata = {"name": name, "namespace": "shop"}
            self.server.create(WEBSITES, {"metadata": metadata, "spec": {"domain": f"{name}.test"}})

    async def story(self):
        await asyncio.sleep(10)
        self.server.delete(WEBSITES, "b", namespace="shop")

    def routes(self):
        return [route["data"]["domain"] for route in self.server.objects(CONFIG_MAPS)]

    def check_safe(self):
        assert "b" in self.objects(WEBSITES) or "b.test" not in self.routes()

    def check_others(self):
        assert "b" not in self.objects(WEBSITES)

    def check_done(self):
        self.check_others()
        assert self.routes() == [self.objects(WEBSITES)["a"]["spec"]["domain"]]
