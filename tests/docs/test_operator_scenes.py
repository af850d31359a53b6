"""The manual's operators for Websites, in the scenes of `scenes.py`."""

import asyncio
import sqlite3
from contextlib import closing
from types import SimpleNamespace

from informer import Shard
from informer.checks import duration
from informer.resources import CLUSTER_ROLES, CONFIG_MAPS, DEPLOYMENTS, EVENTS, NAMESPACES, PODS, SECRETS
from informer.testing import now
from tests.controller.managing import named
from tests.controller.operating import WEBSITES
from tests.docs.pages import blocks, key_hash
from tests.docs.recipes import user
from tests.docs.scenes import Change, Operator
from tests.docs.tenants import publish_domains

TYPO = Change(WEBSITES, "shop/a", {"spec": {"refresh": "1"}})
NO_SPEC = Change(WEBSITES, "shop/a", {"spec": None})
NEW_DOMAIN = Change(WEBSITES, "shop/a", {"spec": {"domain": "new.test"}})
OTHER_FINALIZER = Change(WEBSITES, "shop/a", {"metadata": {"finalizers": ["other.test/backup"]}})
# An object of any kind can be quarantined with these two.
VALID_TTL = duration("metadata.annotations.ttl")
INVALID_TTL = {"metadata": {"annotations": {"ttl": "1"}}}


class Websites(Operator):
    """Two Websites, of which only `a` ever has a problem."""

    resources = (WEBSITES, CONFIG_MAPS)
    seconds = 30
    checks = ((WEBSITES, duration("spec.refresh")),)
    typos = (TYPO,)
    omissions = (NO_SPEC,)
    edits = (NEW_DOMAIN,)

    def spec(self, name):
        return {"domain": f"{name}.test", "refresh": "1m"}

    def arrange(self):
        for name in "ab":
            self.server.create(WEBSITES, named(f"shop/{name}") | {"spec": self.spec(name)})

    def site(self, name):
        return self.objects(WEBSITES)[name]

    def domain(self, name):
        return "new.test" if (name, self.changed) == ("a", NEW_DOMAIN) else f"{name}.test"

    def check_site(self, name):
        raise NotImplementedError

    def check_others(self):
        self.check_site("b")

    def check_done(self):
        self.check_others()
        self.check_site("a")


class Finalizing(Websites):
    """`b` is deleted, and must not disappear before its domain has been cleaned up."""

    edits = (NEW_DOMAIN, OTHER_FINALIZER)

    def published(self):
        raise NotImplementedError

    async def story(self):
        await asyncio.sleep(10)
        self.server.delete(WEBSITES, "b", namespace="shop")

    def check_safe(self):
        assert "b" in self.objects(WEBSITES) or "b.test" not in self.published()
        if self.changed == OTHER_FINALIZER:
            assert "other.test/backup" in self.site("a")["metadata"]["finalizers"]

    def check_others(self):
        assert "b" not in self.objects(WEBSITES)

    def check_site(self, name):
        assert [*self.published()] == [self.domain(name)]


class TestCompleteOperator(Websites):
    program = "controller: operate"
    checks = ()
    omissions = (NO_SPEC, Change(WEBSITES, "shop/a", {"spec": {"refresh": None}}))

    async def run(self):
        await self.names["operate"]()

    def check_site(self, name):
        assert self.objects(CONFIG_MAPS)[name]["data"]["domain"] == self.domain(name)


class TestShards(Websites):
    program = "tests/docs/described/shards.py"

    async def run(self):
        self.names["Shard"] = SimpleNamespace(from_hostname=lambda _count: Shard(0, 1))
        await self.names["share"]()

    def check_site(self, name):
        assert self.objects(CONFIG_MAPS)[name]["data"] == {"domain": self.domain(name)}


class TestTutorial(Finalizing):
    program = "examples/tutorial.py"  # test_tutorial.py checks that this is the page's program
    checks = ()

    async def run(self):
        await self.names["run"](self.manager())

    def published(self):
        return [site.get("status", {}).get("domain") for site in self.server.objects(WEBSITES)]

    def check_site(self, name):
        super().check_site(name)
        assert self.domain(name) in self.objects(CONFIG_MAPS)[f"{name}-site"]["data"]["site.conf"]


class TestDnsRecords(Finalizing):
    program = "controller: manage_records"

    def arrange(self):
        super().arrange()
        self.records = {}

    def register(self, manager):
        self.names["records"] = self.records
        super().register(manager)

    def published(self):
        return self.records.values()


class TestRoutes(Finalizing):
    program = "writes: add_route_controller"

    def published(self):
        return [route["data"]["domain"] for route in self.server.objects(CONFIG_MAPS)]


class TestSharedIndex(Finalizing):
    program = "writes: remove_entry"
    edits = (NEW_DOMAIN, Change(CONFIG_MAPS, "shop/index", {"data": {"manual": "manual.test"}}))

    def register(self, manager):
        controller = manager.controller(manager.factory.informer(WEBSITES), self.names["add_entry"])
        controller.finalizer("example.test/index", self.names["remove_entry"])

    def published(self):
        return self.objects(CONFIG_MAPS).get("index", {}).get("data", {}).values()

    def check_site(self, name):
        manual = {"manual.test"} if self.changed == self.edits[1] else set()
        assert set(self.published()) == {self.domain(name), *manual}


class TestAutoscaledDeployment(Websites):
    """An autoscaler is in charge of the Deployment of `a`."""

    program = "writes: deploy"
    resources = (WEBSITES, DEPLOYMENTS)
    checks = ((DEPLOYMENTS, VALID_TTL),)
    typos = (Change(DEPLOYMENTS, "shop/a", INVALID_TTL),)
    omissions = ()
    edits = (Change(DEPLOYMENTS, "shop/a", {"spec": {"replicas": 9}}),)

    def arrange(self):
        super().arrange()
        owner = {"apiVersion": WEBSITES.api_version, "kind": "Website", "name": "a", "controller": True}
        owner["uid"] = self.site("a")["metadata"]["uid"]
        self.server.create(DEPLOYMENTS, named("shop/a", ownerReferences=[owner]) | {"spec": {"replicas": 7}})

    def register(self, manager):
        deployments = manager.factory.informer(DEPLOYMENTS)

        async def reconcile(website, context):
            body = {"metadata": {"name": website.name}, "spec": {"minReadySeconds": 3}}
            await self.names["deploy"](context, deployments, body, None if website.name == "a" else 5)

        manager.controller(manager.factory.informer(WEBSITES), reconcile).owns(deployments)

    def replicas(self, name):
        return {"a": 9 if self.changed in self.edits else 7, "b": 5}[name]

    def check_safe(self):
        assert self.objects(DEPLOYMENTS)["a"]["spec"]["replicas"] == self.replicas("a")

    def check_site(self, name):
        assert self.objects(DEPLOYMENTS)[name]["spec"] == {"minReadySeconds": 3, "replicas": self.replicas(name)}


class TestWorkers(Websites):
    """`a` has a running and a failed worker and needs two. `b` has three and needs two."""

    program = "writes: add_worker_controller"
    resources = (WEBSITES, PODS)
    checks = (*Websites.checks, (PODS, VALID_TTL))
    typos = (TYPO, Change(PODS, "shop/a-1", INVALID_TTL))
    omissions = (NO_SPEC, Change(PODS, "shop/a-1", {"status": None}))
    edits = (Change(PODS, "shop/a-2", None), Change(PODS, "shop/b-1", {"status": {"phase": "Failed"}}))

    def spec(self, _name):
        return {"workers": 2}

    def arrange(self):
        super().arrange()
        for pod in ("a-1", "a-2", "b-1", "b-2", "b-3"):
            uid = self.site(pod[0])["metadata"]["uid"]
            owner = {"apiVersion": WEBSITES.api_version, "kind": "Website", "name": pod[0], "uid": uid}
            owners = [owner | {"controller": True}]
            body = named(
                f"shop/{pod}", labels={"example.test/worker-of": key_hash(f"shop/{pod[0]}")}, ownerReferences=owners
            )
            self.server.create(PODS, body | {"status": {"phase": "Failed" if pod == "a-2" else "Running"}})

    def phases(self, name):
        return [pod.get("status", {}).get("phase") for key, pod in self.objects(PODS).items() if key[0] == name]

    def check_safe(self):
        assert "a-1" in self.objects(PODS)
        assert len(self.phases("a")) <= 2

    def check_site(self, name):
        assert len(self.phases(name)) == 2
        assert "Failed" not in self.phases(name)


class TestManifests(Websites):
    program = "writes: register"
    resources = (WEBSITES, CONFIG_MAPS, CLUSTER_ROLES)
    edits = (Change(CONFIG_MAPS, "shop/a-settings", {"data": {"font": "serif"}}),)

    def arrange(self):
        super().arrange()
        (self.directory / "site.yaml").write_text(blocks("writes", "yaml")[0])

    def check_safe(self):
        if self.changed in self.edits:
            assert self.objects(CONFIG_MAPS)["a-settings"]["data"]["font"] == "serif"

    def check_site(self, name):
        assert self.objects(CONFIG_MAPS)[f"{name}-settings"]["data"]["theme"] == "dark"
        assert f"website-{key_hash(f'shop/{name}')}" in self.objects(CLUSTER_ROLES)


class TestThemes(Websites):
    program = "controller: watch_themes"
    checks = (*Websites.checks, (CONFIG_MAPS, VALID_TTL))
    typos = (TYPO, Change(CONFIG_MAPS, "shop/a", INVALID_TTL))
    omissions = (NO_SPEC, Change(CONFIG_MAPS, "shop/a", {"data": None}))
    edits = (Change(CONFIG_MAPS, "shop/a", {"data": {"colour": "navy"}}),)

    def spec(self, name):
        return {"theme": name}

    def arrange(self):
        super().arrange()
        for name in "ab":
            self.server.create(CONFIG_MAPS, named(f"shop/{name}") | {"data": {"colour": "black"}})

    async def story(self):
        await asyncio.sleep(10)
        self.server.patch(CONFIG_MAPS, "b", {"data": {"colour": "red"}}, namespace="shop")

    def check_safe(self):
        assert "ThemeMissing" not in str(self.server.objects(WEBSITES))

    def check_site(self, name):
        assert self.site(name)["status"]["colour"] == self.objects(CONFIG_MAPS)[name]["data"]["colour"]


class TestSecrets(Websites):
    program = "controller: ask_the_server"
    resources = (WEBSITES, SECRETS)
    omissions = (NO_SPEC, Change(SECRETS, "shop/a", {"data": None}))
    edits = (Change(WEBSITES, "shop/a", {"spec": {"secret": "b"}}),)

    def spec(self, name):
        return {"secret": name}

    def arrange(self):
        super().arrange()
        for name in "ab":
            self.server.create(SECRETS, named(f"shop/{name}") | {"data": user(name)})

    def reports(self):
        warnings = [event for event in self.server.objects(EVENTS) if event["type"] == "Warning"]
        return ["{namespace}/{name}".format(**event["involvedObject"]) for event in warnings]

    def check_site(self, name):
        assert self.site(name)["status"]["user"] == ("b" if self.changed in self.edits else name)


class TestPolling(Websites):
    program = "controller: poll_websites"

    def arrange(self):
        super().arrange()
        self.last_polls = {}

    def register(self, manager):
        self.names["PERIOD_SECONDS"] = 8
        self.names["poll_websites"](manager, self.poll)

    async def poll(self, domain):
        self.last_polls[domain] = now()

    def check_site(self, name):
        assert (now() - self.last_polls[self.domain(name)]).total_seconds() < 9


class TestExpiry(Websites):
    program = "controller: expire_previews"
    omissions = (NO_SPEC, Change(WEBSITES, "shop/a", {"spec": {"lifetime": None}}))
    edits = (Change(WEBSITES, "shop/a", {"spec": {"lifetime": 3600}}),)

    def spec(self, name):
        return {"lifetime": {"a": 10, "b": 5}[name]}

    def arrange(self):
        super().arrange()
        self.created = now()

    def must_stay(self, name):
        return name == "a" and self.changed in (*self.edits, *self.omissions)

    def check_safe(self):
        if self.must_stay("a") or (now() - self.created).total_seconds() < 10:
            assert "a" in self.objects(WEBSITES)
        assert "KeyError" not in str(self.output), "a Website without a lifetime is not an error"

    def check_site(self, name):
        assert (name in self.objects(WEBSITES)) == self.must_stay(name)


class TestListOfDomains(Websites):
    program = "controller: list_domains"
    was_published = False

    def arrange(self):
        super().arrange()
        self.server.create(WEBSITES, named("shop/closed") | {"spec": self.spec("closed")})

    def register(self, manager):
        self.names["list_domains"](manager, manager.factory.informer(WEBSITES))

    async def story(self):
        await asyncio.sleep(10)
        self.server.patch(WEBSITES, "b", {"spec": {"domain": "moved.test"}}, namespace="shop")
        self.server.delete(WEBSITES, "closed", namespace="shop")

    def published(self):
        return {domain for one in self.server.objects(CONFIG_MAPS) for domain in one["data"]["all"].split()}

    def check_safe(self):
        is_published = bool(self.published() & {"a.test", "new.test"})
        assert is_published or not self.was_published, "a live Website was unpublished"
        self.was_published = is_published

    def check_others(self):
        assert self.published() - {self.domain("a")} == {"moved.test"}

    def check_site(self, name):
        assert (self.domain(name) in self.published()) == (self.changed != NO_SPEC)


class TestDomainsOfTenants(TestListOfDomains):
    program = "informer: follow"
    resources = (WEBSITES, CONFIG_MAPS, NAMESPACES)

    def arrange(self):
        self.server.create(NAMESPACES, {"metadata": {"name": "shop", "labels": {"tenant": "yes"}}})
        self.server.create(NAMESPACES, {"metadata": {"name": "ops"}})
        super().arrange()

    async def run(self):
        async with self.manager() as manager:
            await publish_domains(manager, WEBSITES, "tenant")


class TestDatabase(Websites):
    program = "controller: store_domains"

    def check_site(self, name):
        assert self.site(name)["status"]["domain"] == self.domain(name)
        with closing(sqlite3.connect(self.directory / "websites.db")) as database:
            assert dict(database.execute("SELECT * FROM domains"))[f"shop/{name}"] == self.domain(name)
