"""The manual's examples of single writes, in the scenes of `scenes.py`."""

from informer.checks import duration
from informer.resources import CONFIG_MAPS, NODES
from tests.controller.managing import named
from tests.controller.operating import WEBSITES
from tests.docs.scenes import Change, Operator

INVALID = {"metadata": {"annotations": {"ttl": "1"}}}


class WebsiteWrite(Operator):
    """A function that is called in each reconcile of two objects, of which only `a` ever has a problem."""

    resources = (WEBSITES, CONFIG_MAPS)  # the first is reconciled
    seconds = 30
    checks = ((WEBSITES, duration("metadata.annotations.ttl")),)
    typos = (Change(WEBSITES, "shop/a", INVALID),)
    omissions = (Change(WEBSITES, "shop/a", {"spec": None}),)

    def arrange(self):
        spec = {"domain": "old.test", "aliases": ["m"], "containers": [{"name": "web", "image": "v1", "args": ["-v"]}]}
        for name in "ab":
            self.server.create(WEBSITES, named(f"shop/{name}") | {"spec": spec})

    async def reconcile(self, obj, context):
        await self.names[self.program.partition(": ")[2]](obj, context)

    def register(self, manager):
        manager.controller(manager.factory.informer(self.resources[0]), self.reconcile)

    def check_object(self, obj, change):
        """Assert the result for one object, given what another client has done to it."""
        raise NotImplementedError

    def check_others(self):
        self.check_object(self.objects(self.resources[0])["b"], None)

    def check_done(self):
        self.check_others()
        self.check_object(self.objects(self.resources[0])["a"], self.changed)


class NodeWrite(WebsiteWrite):
    resources = (NODES,)
    checks = ((NODES, duration("metadata.annotations.ttl")),)
    typos = (Change(NODES, "a", INVALID),)
    omissions = (Change(NODES, "a", {"spec": None}),)

    def arrange(self):
        spec = {"unschedulable": True, "taints": [{"key": "ours"}, {"key": "theirs"}]}
        for name in "ab":
            metadata = {"name": name, "labels": {"example.test/cordoned": ""}}
            self.server.create(NODES, {"metadata": metadata, "spec": spec})


class TestPublish(WebsiteWrite):
    program = "writes: publish"
    edits = (Change(WEBSITES, "shop/a", {"spec": {"domain": "new.test"}}),)

    def check_object(self, obj, change):
        data = self.objects(CONFIG_MAPS)[obj["metadata"]["name"]]["data"]
        assert data["domain"] == obj["status"]["domain"] == ("new.test" if change in self.edits else "old.test")


class TestAddAlias(WebsiteWrite):
    program = "writes: add_alias"
    edits = (Change(WEBSITES, "shop/a", {"spec": {"aliases": ["m", "api"]}}),)

    def check_object(self, obj, change):
        if change in self.omissions:
            assert obj["spec"]["aliases"] == ["www"]
        else:
            assert obj["spec"]["aliases"] == (["m", "api", "www"] if change in self.edits else ["m", "www"])


class TestSetImage(WebsiteWrite):
    program = "models: set_image"
    edits = (Change(WEBSITES, "shop/a", {"spec": {"containers": [{"name": "log"}, {"name": "web", "args": ["-v"]}]}}),)

    async def reconcile(self, obj, context):
        await self.names["set_image"](context, obj.name, "v2")

    def check_object(self, obj, change):
        web = {"name": "web", "image": "v2", "args": ["-v"]}
        if change in self.omissions:
            assert "spec" not in obj
        else:
            assert obj["spec"]["containers"] == ([{"name": "log"}, web] if change in self.edits else [web])


class TestRemoveTaint(NodeWrite):
    program = "writes: remove_taint"
    edits = (Change(NODES, "a", {"spec": {"taints": [{"key": "theirs"}, {"key": "ours"}]}}),)

    async def reconcile(self, obj, context):
        await self.names["remove_taint"](obj, context, "ours")

    def check_object(self, obj, change):
        assert obj.get("spec", {}).get("taints") == (None if change in self.omissions else [{"key": "theirs"}])
