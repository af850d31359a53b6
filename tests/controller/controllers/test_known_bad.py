"""None of an operator's code runs on an object whose key is known-bad, except for its finalizer function."""

import asyncio
import json

import attrs
import pytest

from informer import Metadata, checks
from informer.controller import Manager
from tests.controller.managing import named
from tests.controller.operating import WEBSITES, operating

FINALIZER = "example.test/dns"


@pytest.mark.long
@pytest.mark.parametrize("is_wrapped", [False, True], ids=["last in the list", "inside the first check"])
async def test_only_the_finalizer_runs_until_the_key_is_released(server, is_wrapped):
    """When two keys are known-bad, only a finalizer should see their objects, and a released one should be checked."""
    seen = {"check": set(), "field check": set(), "model": set(), "index": set(), "reconcile": set()}
    keys, finalized = {"shop/doomed", "shop/released"}, []

    @attrs.frozen
    class Website:
        metadata: Metadata

        def __attrs_post_init__(self):
            seen["model"].add(self.metadata.name)

    async def reconcile(website, _context):
        seen["reconcile"].add(website.metadata.name)

    async def clean_up(entry, _context):
        finalized.append(entry.name)

    known_bad = checks.known_bad(keys)
    others = [
        checks.FieldCheck("metadata.name", lambda name: seen["field check"].add(json.loads(name)), "a name"),
        lambda obj: seen["check"].add(obj.name) or [],
    ]
    for name in ("doomed", "released", "valid"):
        server.create(WEBSITES, named(f"shop/{name}", finalizers=[FINALIZER]))
    options = {"leader_election": False, "port": None, "handle_signals": False}
    async with server.api_client() as api, Manager("websites", api=api, **options) as manager:
        listed = [lambda obj: [*known_bad(obj)], *others] if is_wrapped else [*others, known_bad]
        websites = manager.factory.informer(WEBSITES, model=Website, checks=listed)
        websites.add_index("all", lambda website: seen["index"].add(website.metadata.name) or [])
        manager.controller(websites, reconcile).finalizer(FINALIZER, clean_up)
        running = asyncio.create_task(manager.run())
        await asyncio.sleep(5)
        server.patch(WEBSITES, "released", {"spec": {"domain": "b.test"}}, namespace="shop")
        server.delete(WEBSITES, "doomed", namespace="shop")
        await asyncio.sleep(10)
        assert seen == {step: {"valid"} for step in seen}
        assert (finalized, len(server.objects(WEBSITES))) == (["doomed"], 2)
        keys.clear()
        await websites.relist()
        await asyncio.sleep(10)
        assert seen == {step: {"valid", "released"} for step in seen}
        await manager.stop()
        await running


@pytest.mark.parametrize("is_wrapped", [False, True])
async def test_entry_has_no_other_problem_and_no_last_valid_state(server, is_wrapped):
    """When an invalid object's key becomes known-bad, that should be its only problem until the key is released."""
    keys = set()
    known_bad = checks.known_bad(keys, reason="it hangs")
    listed = [checks.duration("spec.timeout"), (lambda obj: [*known_bad(obj)]) if is_wrapped else known_bad]

    async def state():
        await controller.informer.relist()
        (entry,) = controller.informer.lister.withheld()
        has_last_valid = controller.informer.lister.last_valid("shop/a") is not None
        return [problem.path_text or problem.reason for problem in entry.problems], has_last_valid

    server.create(WEBSITES, named("shop/a"))
    async with operating(server, lambda _obj, _context: asyncio.sleep(0), checks=listed) as (_, controller):
        await asyncio.sleep(5)
        server.patch(WEBSITES, "a", {"spec": {"timeout": "1"}}, namespace="shop")
        keys.add("shop/a")
        assert await state() == (["it hangs"], False)
        keys.clear()
        assert await state() == (["spec.timeout"], True)
