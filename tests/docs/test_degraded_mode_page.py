"""The programs of docs/degraded-mode.md do what the page says."""

import asyncio

import pytest

from informer import (
    DegradedListerWatcher,
    IncompleteError,
    InformerFactory,
    InformerOptions,
    Resource,
    SharedInformer,
    checks,
)
from informer.controller import Manager
from informer.resources import CONFIG_MAPS
from informer.testing import FakeApiServer, FakeDeployment, FakeListerWatcher
from tests.docs.pages import blocks, page, program
from tests.docs.scenes import Change, Example, Operator

PAGE = "degraded-mode"
NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")
ROUTES = Resource("example.test", "v1", "routes", kind="Route")


async def test_first_program_survives_an_invalid_node_pool(
    capsys: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    """When one NodePool is invalid, the first program should serve the other, log the page's error, and serve both
    after the fix.
    """
    names = program(PAGE, "main")
    resource = names["NODEPOOLS"]
    async with FakeApiServer([resource]) as server:
        for name, timeout in {"pool-a": "1", "pool-b": "10m"}.items():
            pool = {"metadata": {"name": name, "namespace": "clusters"}, "spec": {"nodeDrainTimeout": timeout}}
            server.create(resource, pool)
        names["connect"] = server.api_client
        running = asyncio.create_task(names["main"]())
        await asyncio.sleep(1)
        assert capsys.readouterr().out.splitlines() == ["quarantined clusters/pool-a", "serving clusters/pool-b"]
        assert [f"ERROR {message}\n" for message in caplog.messages] == blocks(PAGE, "text")
        server.patch(resource, "pool-a", {"spec": {"nodeDrainTimeout": "10m"}}, namespace="clusters")
        await asyncio.sleep(1)
        assert capsys.readouterr().out == "serving clusters/pool-a\n"
        assert running.cancel()
        await asyncio.wait([running])


async def test_denylist_changes_reach_the_handlers_and_the_log(
    capsys: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    """When the `set_known_bad` example in docs/degraded-mode.md adds a NodePool to a denylist and then removes it, the
    informer should notify its handlers both times, and log both changes.
    """
    names = program("custom-sources", "node_pools")
    set_known_bad = program(PAGE, "set_known_bad")["set_known_bad"]
    resource, known_bad = names["NODEPOOLS"], set[str]()
    async with FakeApiServer([resource]) as server, server.api_client() as api:
        for name, timeout in {"pool-a": "1", "pool-b": "10m"}.items():
            pool = {"metadata": {"name": name, "namespace": "clusters"}, "spec": {"nodeDrainTimeout": timeout}}
            server.create(resource, pool)
        async with names["node_pools"](api, "clusters", known_bad) as pools:
            await pools.wait_for_sync(timeout=5)
            caplog.clear()
            await set_known_bad(pools, known_bad, {"clusters/pool-b"})
            await set_known_bad(pools, known_bad, set())
            await asyncio.sleep(1)
    printed = capsys.readouterr().out.splitlines()
    assert printed == ["quarantined pool-a", "serving pool-b", "quarantined pool-b", "serving pool-b"]
    logged = [
        f"{record.levelname} {record.getMessage()}" for record in caplog.records if "pool-b" in record.getMessage()
    ]
    assert logged == [
        (
            "ERROR NodePool clusters/pool-b cannot be read and is withheld: its key is among the known-bad keys."
            " (no fix command: remove the key from the known-bad keys, then call relist())"
        ),
        "WARNING NodePool clusters/pool-b has recovered and is no longer withheld",
    ]


async def test_informer_hides_the_objects_listed_in_a_config_map(caplog: pytest.LogCaptureFixture) -> None:
    """When a ConfigMap holds a denylist of objects, the example informer in docs/degraded-mode.md should hide exactly
    those objects from its lister. This should remain true as the ConfigMap is edited, emptied and deleted.
    """
    resource = program("custom-sources", "node_pools")["NODEPOOLS"]
    async with FakeApiServer([resource, CONFIG_MAPS]) as server, server.api_client() as api:
        for name in "abc":
            server.create(resource, {"metadata": {"name": name, "namespace": "x"}})
        server.create(CONFIG_MAPS, {"metadata": {"name": "known-bad", "namespace": "ops"}, "data": {"keys": "x/a\n"}})
        async with InformerFactory(api) as factory:
            pools = await program(PAGE, "guarded_informer")["guarded_informer"](factory, resource, "ops")
            await pools.wait_for_sync(timeout=5)
            assert sorted(pools.lister) == ["x/b", "x/c"]
            for data, served in [({"keys": "x/b\r\n\nx/c "}, "a"), (None, "abc"), ({"keys": "x/c"}, "ab")]:
                server.patch(CONFIG_MAPS, "known-bad", {"data": data}, namespace="ops")
                await asyncio.sleep(30)
                assert sorted(pools.lister) == [f"x/{name}" for name in served]
            server.delete(CONFIG_MAPS, "known-bad", namespace="ops")
            await asyncio.sleep(30)
            assert len(pools.lister) == 3
    assert ("never match" in caplog.text, "handler" in caplog.text) == (False, False)


async def test_malformed_keys_log_one_warning(caplog: pytest.LogCaptureFixture) -> None:
    """When an informer's denylist of `namespace/name` strings has entries that lack a namespace or end in a newline,
    the informer should name them in one warning. Such entries can never match.
    """
    names = program("custom-sources", "node_pools")
    async with FakeApiServer([names["NODEPOOLS"]]) as server, server.api_client() as api:
        async with names["node_pools"](api, "clusters", {"pool-b", "clusters/pool-b\n"}) as pools:
            await pools.wait_for_sync(timeout=5)
    assert caplog.messages == [
        (
            "these known-bad keys can never match an object of nodepools.v1beta1.hypershift.openshift.io, so they"
            " quarantine nothing: 'clusters/pool-b\\n' has surrounding whitespace or an unprintable character;"
            " 'pool-b' has no namespace (write namespace/name)"
        )
    ]


async def test_informer_recovers_once_few_enough_objects_are_marked_invalid() -> None:
    """When a user's denylist declares two objects invalid but the informer tolerates only one invalid object, the
    informer's `health.state` should be "failing" until the user removes one from the denylist.
    """
    resource = program("custom-sources", "node_pools")["NODEPOOLS"]
    async with FakeApiServer([resource, CONFIG_MAPS]) as server, server.api_client() as api:
        for name in "abc":
            server.create(resource, {"metadata": {"name": name, "namespace": "x"}})
        server.create(CONFIG_MAPS, {"metadata": {"name": "known-bad", "namespace": "ops"}})
        async with InformerFactory(api, options=InformerOptions(max_bad=1)) as factory:
            pools = await program(PAGE, "guarded_informer")["guarded_informer"](factory, resource, "ops")
            await pools.wait_for_sync(timeout=5)
            for keys, expected in [("x/a x/b", ("failing", 3)), ("x/a", ("live", 2))]:
                server.patch(CONFIG_MAPS, "known-bad", {"data": {"keys": keys}}, namespace="ops")
                await asyncio.sleep(120)
                assert (pools.health.state, len(pools.lister)) == expected


async def test_three_choices_before_and_after_a_restart() -> None:
    """When one Route gets a typo and another changes, each function in "Act on a whole list" should do what that
    section's table says, both in the same process and in a new one.
    """
    names, source = program(PAGE, "stop_if_incomplete"), FakeListerWatcher(ROUTES)
    typo, other = (source.create(name, {"host": name}).uid for name in ("typo", "other"))

    def tables(lister):
        with pytest.raises(IncompleteError, match="default/typo"):
            names["stop_if_incomplete"](lister)
        return names["keep_published"](lister, published), names["use_last_valid"](lister)

    both, one = {typo: "typo", other: "new"}, {other: "new"}
    async with SharedInformer(DegradedListerWatcher(source, model=names["Route"])) as routes:
        await routes.wait_for_sync()
        published = names["stop_if_incomplete"](routes.lister)
        source.update("typo", {"hots": "typo"})
        source.update("other", {"host": "new"})
        await asyncio.sleep(1)
        assert tables(routes.lister) == (both, both)
    async with SharedInformer(DegradedListerWatcher(source, model=names["Route"])) as routes:
        await routes.wait_for_sync()
        assert tables(routes.lister) == (both, one)
        source.delete("typo")
        source.create("typo", {})
        await asyncio.sleep(1)
        assert tables(routes.lister) == (one, one)


@pytest.mark.long
async def test_a_handler_misses_the_deletion_of_a_route_that_was_never_valid() -> None:
    """When a published Route is invalid at a restart and is then deleted, `keep_published` should drop it if a
    singleton or a timer calls the function. A handler is not called, as the page warns.
    """
    names = program(PAGE, "stop_if_incomplete")

    async def run(manager: Manager) -> None:
        def publish(caller: str) -> None:
            tables[caller] = names["keep_published"](routes.lister, tables[caller])

        async def singleton(_context) -> None:
            publish("singleton")

        async def timer() -> None:
            while True:
                publish("timer")
                await asyncio.sleep(10)

        async with manager:
            routes = manager.factory.informer(ROUTES, model=names["Route"])
            routes.add_handler(on_change=lambda _change: publish("handler"))
            manager.singleton(singleton).watches(routes)
            manager.task(timer)
            await manager.run()

    async with FakeApiServer([ROUTES]) as server:
        route = server.create(ROUTES, {"metadata": {"name": "typo", "namespace": "x"}, "spec": {"hots": "typo"}})
        published = {route["metadata"]["uid"]: "typo"}
        tables = dict.fromkeys(["handler", "singleton", "timer"], published)
        deployment = FakeDeployment(server)
        await deployment.start(run, [])
        await asyncio.sleep(30)
        assert tables == {"handler": published, "singleton": published, "timer": published}

        server.delete(ROUTES, "typo", namespace="x")
        await asyncio.sleep(30)
        await deployment.stop()
    assert tables == {"handler": published, "singleton": {}, "timer": {}}


class TestShowProblems(Operator):
    """The NodePool `invalid` is invalid throughout, and `a` is ready unless it has a typo."""

    program = f"{PAGE}: show_problems"
    resources = (NODEPOOLS,)
    seconds = 30
    typos = (Change(NODEPOOLS, "x/a", {"spec": {"nodeDrainTimeout": "1d"}}),)
    edits = (Change(NODEPOOLS, "x/invalid", {"spec": {"replicas": 3}}),)

    def arrange(self) -> None:
        for name, timeout in {"a": "10m", "invalid": "1"}.items():
            pool = {"metadata": {"name": name, "namespace": "x"}, "spec": {"nodeDrainTimeout": timeout}}
            self.server.create(NODEPOOLS, pool)

    def register(self, manager) -> None:
        pools = manager.factory.informer(NODEPOOLS, checks=[checks.duration("spec.nodeDrainTimeout")])
        self.names["show_problems"](manager, pools)

    def ready(self, name: str) -> dict:
        pool = self.objects(NODEPOOLS)[name]
        (condition,) = pool["status"]["conditions"]
        assert condition["observedGeneration"] == pool["metadata"]["generation"]
        return condition

    def check_others(self) -> None:
        assert self.ready("invalid")["status"] == "False"
        assert f"`{self.ready('invalid')['message']}`" in page(PAGE)

    def check_done(self) -> None:
        self.check_others()
        assert self.ready("a")["status"] == "True"


class TestKeepPublished(Operator):
    """A singleton stores the table in a ConfigMap. The Route `live` is published already, and `new` is not."""

    program = f"{PAGE}: stop_if_incomplete"
    resources = (ROUTES, CONFIG_MAPS)
    typos = (Change(ROUTES, "x/live", {"spec": {"host": 1}}),)
    omissions = (Change(ROUTES, "x/live", {"spec": None}),)
    edits = (Change(CONFIG_MAPS, "x/table", {"metadata": {"labels": {"team": "a"}}}),)

    def table(self, routes, published):
        return self.names["keep_published"](routes, published)

    def arrange(self) -> None:
        for name in ("live", "new"):
            self.server.create(ROUTES, {"metadata": {"name": name, "namespace": "x"}, "spec": {"host": name}})
        data = {self.objects(ROUTES)["live"]["metadata"]["uid"]: "live", "uid-of-a-deleted-route": "deleted"}
        self.server.create(CONFIG_MAPS, {"metadata": {"name": "table", "namespace": "x"}, "data": data})

    def register(self, manager) -> None:
        async def publish(context) -> None:
            published = (await context.get(CONFIG_MAPS, "table", namespace="x"))["data"]
            data = dict.fromkeys(published) | self.table(routes.lister, published)
            await context.patch_object(CONFIG_MAPS, "table", {"data": data}, namespace="x")

        routes = manager.factory.informer(ROUTES, model=self.names["Route"])
        manager.singleton(publish).watches(routes)

    def hosts(self) -> set[str]:
        return set(self.objects(CONFIG_MAPS)["table"]["data"].values())

    def check_safe(self) -> None:
        assert "live" in self.hosts()

    def check_others(self) -> None:
        assert self.hosts() - {"live"} == {"new"}

    def check_done(self) -> None:
        assert self.hosts() == {"live", "new"}


class TestUseLastValid(TestKeepPublished):
    """As the page says, the entry is lost if the process has started while the Route was invalid."""

    has_started_with_a_typo = False

    def table(self, routes, published):
        return self.names["use_last_valid"](routes)

    def register(self, manager) -> None:
        self.has_started_with_a_typo |= self.changed in (*self.typos, *self.omissions)
        super().register(manager)

    def check_safe(self) -> None:
        assert "live" in self.hosts() or self.has_started_with_a_typo


class TestStopIfIncomplete(TestKeepPublished):
    """As the page says, the other Routes wait for the fix."""

    def table(self, routes, published):
        return self.names["stop_if_incomplete"](routes)

    def check_others(self) -> None:
        assert any("objects in scope cannot be read: x/live" in line for line in self.output)


class TestGuardedInformer(Example):
    """One key is in the ConfigMap from the start, and another is added later."""

    program = f"{PAGE}: guarded_informer"
    resources = (ROUTES, CONFIG_MAPS)
    seconds = 120
    checks = ((ROUTES, checks.duration("spec.timeout")),)
    typos = (Change(ROUTES, "x/other", {"spec": {"timeout": "1"}}),)
    omissions = (Change(ROUTES, "x/other", {"spec": None}),)

    def arrange(self) -> None:
        self.served = set()
        for name in ("good", "other", "bad", "later"):
            self.server.create(ROUTES, {"metadata": {"name": name, "namespace": "x"}, "spec": {"timeout": "1m"}})
        self.server.create(
            CONFIG_MAPS, {"metadata": {"name": "known-bad", "namespace": "x"}, "data": {"keys": "x/bad"}}
        )

    async def story(self) -> None:
        await asyncio.sleep(10)
        self.server.patch(CONFIG_MAPS, "known-bad", {"data": {"keys": "x/bad\nx/later"}}, namespace="x")

    def serve(self, routes) -> None:
        self.served.clear()
        routes.add_handler(
            on_add=lambda route: self.served.add(route.name),
            on_quarantined=lambda _, entry: self.served.discard(entry.name),
        )

    async def run(self) -> None:
        async with InformerFactory(self.api) as factory:
            self.serve(await self.names["guarded_informer"](factory, ROUTES, "x"))
            await asyncio.Event().wait()

    def check_safe(self) -> None:
        assert "bad" not in self.served

    def check_others(self) -> None:
        assert self.served - {"other"} == {"good"}

    def check_done(self) -> None:
        assert self.served == {"good", "other"}


class TestSetKnownBad(TestGuardedInformer):
    program = f"{PAGE}: set_known_bad"

    async def run(self) -> None:
        async with InformerFactory(self.api) as factory:
            known_bad = {"x/bad", "x/good"}
            routes = factory.informer(ROUTES, checks=[checks.known_bad(known_bad)])
            self.serve(routes)
            await asyncio.sleep(10)
            await self.names["set_known_bad"](routes, known_bad, {"x/bad", "x/later"})
            await asyncio.Event().wait()
