"""`Controller.on_quarantined`: when the function is called, and what its writes cost."""

import asyncio
import json
import re
from collections import Counter
from contextlib import asynccontextmanager
from itertools import count

import attrs
import pytest
from prometheus_client import CollectorRegistry

from informer import Duration, InformerOptions, Problem, QuarantinedError, checks
from informer.controller import Condition, Manager, Requeue, TerminalError
from informer.testing import FakeApiServer, faults, match
from tests.controller.operating import CONFIG_MAPS, EVENTS, LEASES, WEBSITES, config_map, lag_watches, website, writes
from tests.models.reading import REQUIRED, each_library, make

TTL = [checks.duration("spec.ttl")]
MISSING_UNIT = "spec.ttl is invalid: not a duration: missing unit (expected: a duration such as 10m)"
STATUS_PATCH = "PATCH shop/websites/a/status"
FINALIZER = "example.test/dns"


async def mark_ready(_site, context):
    await context.patch_status({}, Condition("Ready", True, "Published"))


async def mark_invalid(entry, context):
    await context.patch_status({}, Condition("Ready", False, "Invalid", entry.safe_summary))


class Operator:
    """An operator that records which of its functions are called, each with the name and `context.failures`."""

    def __init__(self, server, reconcile=mark_ready, report=mark_invalid, resource=WEBSITES):
        self.server = server
        self.resource = resource
        self.functions = {"reconcile": reconcile, "report": report}
        self.calls = []
        self.registry = CollectorRegistry()

    def _recording(self, role):
        async def call(obj, context):
            self.calls.append((role, context.key.rpartition("/")[2], context.failures))
            return await self.functions[role](obj, context)

        return call

    def count(self, role):
        return sum(called == role for called, _, _ in self.calls)

    @property
    def failing_keys(self):
        return self.registry.get_sample_value("informer_failing_keys", {"controller": "websites"})

    @asynccontextmanager
    async def running(self, *, elects=False, max_bad=None, changed=None, **informer):
        options = InformerOptions(registry=self.registry, max_bad=max_bad)
        async with self.server.api_client() as api:
            self.manager = Manager(
                "websites", api=api, leader_election=elects, port=None, handle_signals=False, options=options
            )
            await self.manager.start()
            self.informer = self.manager.factory.informer(self.resource, **(informer or {"checks": TTL}))
            self.controller = self.manager.controller(self.informer, self._recording("reconcile"), changed=changed)
            if self.functions["report"] is not None:
                self.controller.on_quarantined(self._recording("report"))
            try:
                await asyncio.sleep(5)
                yield self
            finally:
                await self.manager.stop()


def edit(server, name="a", **spec):
    server.patch(WEBSITES, name, {"spec": spec}, namespace="shop")


def set_status(server, **status):
    server.patch(WEBSITES, "a", {"status": status}, namespace="shop")


def status(server, name="a"):
    return server.get(WEBSITES, name, namespace="shop").get("status", {})


def ready(server, name="a"):
    (condition,) = status(server, name)["conditions"]
    return condition


def reads(server):
    """Return the requests that have read one Website, by name or with a field selector."""
    gets = [one for one in server.requests if (one.method, one.plural) == ("GET", "websites")]
    return [one for one in gets if one.name or "fieldSelector" in one.query]


@pytest.mark.parametrize("changed", [None, lambda site: site.metadata.generation], ids=["any change", "generation"])
async def test_condition_follows_a_mistake_and_its_repair(server, changed):
    """When a ready object becomes invalid and is then repaired, it should show the problem only in between."""
    server.create(WEBSITES, website())
    async with Operator(server).running(changed=changed):
        assert ready(server)["status"] == "True"
        edit(server, ttl="1")
        await asyncio.sleep(1)
        assert [ready(server)[field] for field in ("status", "reason", "message")] == ["False", "Invalid", MISSING_UNIT]
        edit(server, ttl="1h")
        await asyncio.sleep(1)
        assert (ready(server)["status"], ready(server)["observedGeneration"]) == ("True", 3)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("outlet", ["log", "Event"])
@pytest.mark.parametrize("then", ["nothing", "edit", "recreation"])
async def test_fix_command_outlasts_the_status_write(server, caplog, outlet, then):
    """When the function marks an object whose list item cannot be quoted, it should leave the fix command usable until
    the spec is edited or the object is recreated.
    """

    async def slowly(entry, context):
        await asyncio.sleep(20)
        await mark_invalid(entry, context)

    site = website(waits=["one hour, or two"])
    server.create(WEBSITES, site)
    async with Operator(server, report=slowly).running(checks=[checks.duration("spec.waits[*]")]):
        await asyncio.sleep(30)
    assert ready(server)["status"] == "False"
    if then == "edit":
        edit(server, waits=["5m", "one hour, or two"])
    elif then == "recreation":
        server.delete(WEBSITES, "a", namespace="shop")
        server.create(WEBSITES, site)
    text = caplog.text if outlet == "log" else server.objects(EVENTS)[0]["message"]
    tests = [json.loads(one) for one in re.findall(r'\{"op":"test".*?\}', text)]
    metadata = server.get(WEBSITES, "a", namespace="shop")["metadata"]
    passes = all(metadata[one["path"].removeprefix("/metadata/")] == one["value"] for one in tests)
    assert passes == (then == "nothing")


@pytest.mark.long
async def test_nothing_is_written_without_the_function(server):
    """When a controller has no such function, it should never write to an invalid object."""
    server.create(WEBSITES, website(ttl="1"))
    async with Operator(server, report=None).running() as operator:
        edit(server, domain="other.test")
        await asyncio.sleep(600)
    assert (operator.calls, writes(server)) == ([], [])


@pytest.mark.quick_cases(1)
@each_library
async def test_stored_summary_does_not_change_the_next_one(server, library):
    """When a model rejects an object and the summary is stored in its status, it should stay the same summary."""
    server.create(WEBSITES, website(ttl="1"))
    spec = make(library, "Spec", ttl=(Duration, REQUIRED), domain=(int, REQUIRED))
    async with Operator(server).running(model=make(library, spec=(spec, REQUIRED))) as operator:
        await operator.informer.relist()
        await asyncio.sleep(60)
        (entry,) = operator.informer.lister.withheld()
    assert MISSING_UNIT in entry.safe_summary
    assert (ready(server)["message"], operator.count("report")) == (entry.safe_summary, 1)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("part", ["status", "spec"])
async def test_own_write_causes_no_further_call(server, part):
    """When the function writes a new value each time, even one that changes the generation, it should be called once."""
    stamps = count()

    async def stamp(_entry, context):
        if part == "status":
            await context.patch_status({"checked": next(stamps)})
        else:
            await context.patch({"spec": {"checked": next(stamps)}})

    server.create(WEBSITES, website(ttl="1"))
    lag_watches(server, WEBSITES, 1)
    async with Operator(server, report=stamp).running(checks=TTL, field_selector="metadata.name=a") as operator:
        await asyncio.sleep(120)
    assert (operator.count("report"), len(writes(server))) == (1, 1)


@pytest.mark.parametrize("informer", [{}, {"decode": lambda obj: obj}], ids=["plain", "decode"])
async def test_restart_sends_no_request_for_a_marked_object(server, informer):
    """When the operator restarts, it should call the function, and recognize its write as a no-op without a read."""
    server.create(WEBSITES, website(ttl="1"))
    for _ in range(2):
        async with Operator(server).running(checks=TTL, **informer) as operator:
            assert operator.count("report") == 1
    assert (writes(server), reads(server)) == ([STATUS_PATCH], [])


async def test_restart_reads_once_if_the_content_is_not_kept():
    """When the quarantine keeps no content, as for a sensitive resource, it should read the object and not write."""
    sensitive = attrs.evolve(WEBSITES, sensitive=True)
    async with FakeApiServer([sensitive, EVENTS]) as server:
        server.create(sensitive, website(ttl="1"))
        for starts in (1, 2):
            async with Operator(server, resource=sensitive).running():
                assert (writes(server), len(reads(server))) == ([STATUS_PATCH], starts)


@pytest.mark.parametrize("through", ["watch", "relist"])
async def test_edit_with_the_same_problem_is_observed(server, through):
    """When an edit keeps the problem, it should move `observedGeneration`, and tell no handler of the informer."""
    server.create(WEBSITES, website(ttl="1"))
    since = "2020-01-01T00:00:00Z"
    set_status(server, conditions=[{"type": "Ready", "status": "False", "lastTransitionTime": since}])
    if through == "relist":
        server.faults.add(match("watch", WEBSITES), faults.DropEvents(lambda event: b"other.test" in event), times=None)
    changes = []
    async with Operator(server).running() as operator:
        operator.informer.add_handler(on_change=changes.append)
        await asyncio.sleep(1)
        changes.clear()
        edit(server, domain="other.test")
        if through == "relist":
            await asyncio.sleep(1)
            assert operator.count("report") == 1
            await operator.informer.relist()
        await asyncio.sleep(1)
        assert (ready(server)["observedGeneration"], ready(server)["lastTransitionTime"]) == (2, since)
        assert (operator.count("report"), changes) == (2, [])


async def test_edit_with_another_problem_causes_one_call(server):
    """When an edit changes both the generation and the problem, it should call the function once."""
    server.create(WEBSITES, website(ttl="1"))
    async with Operator(server).running() as operator:
        edit(server, ttl="1d")
        await asyncio.sleep(60)
    assert "unknown unit" in ready(server)["message"]
    assert operator.count("report") == 2


async def test_edit_during_the_call_causes_another_call(server):
    """When an edit that keeps the problem arrives during the call, it should be observed by the next call."""

    async def slowly(entry, context):
        await asyncio.sleep(10)
        await mark_invalid(entry, context)

    server.create(WEBSITES, website(ttl="1"))
    async with Operator(server, report=slowly).running() as operator:
        edit(server, domain="other.test")
        await asyncio.sleep(60)
    assert (operator.count("report"), ready(server)["observedGeneration"]) == (2, 2)


@pytest.mark.parametrize("fails", [False, True])
async def test_repair_during_the_call_ends_with_a_ready_object(server, fails):
    """When an object is repaired while the function runs, it should be reconciled afterwards, with no failures."""

    async def slowly(entry, context):
        await asyncio.sleep(10)
        await mark_invalid(entry, context)
        if fails:
            raise KeyError

    server.create(WEBSITES, website(ttl="1"))
    async with Operator(server, report=slowly).running() as operator:
        edit(server, ttl="1h")
        await asyncio.sleep(6)
        assert ready(server)["status"] == "True"
        assert operator.calls[:2] == [("report", "a", 0), ("reconcile", "a", 0)]
        assert operator.failing_keys == 0


async def test_mistake_during_a_reconcile_ends_with_a_marked_object(server):
    """When a reconcile sets `Ready=True` just after the object has become invalid, it should be marked afterwards."""

    async def slowly(site, context):
        await asyncio.sleep(10)
        await mark_ready(site, context)

    server.create(WEBSITES, website())
    lag_watches(server, WEBSITES, 1)
    async with Operator(server, slowly).running():
        edit(server, ttl="1")
        await asyncio.sleep(60)
    assert (ready(server)["status"], ready(server)["observedGeneration"]) == ("False", 2)


@pytest.mark.long
async def test_neither_function_inherits_the_failures_of_the_other(server):
    """When a failing object is quarantined or repaired, it should be handled at once, with `context.failures` at 0."""

    async def fail(_obj, _context):
        raise KeyError

    server.create(WEBSITES, website())
    async with Operator(server, fail, fail).running() as operator:
        for ttl, role in (("1", "report"), ("1h", "reconcile")):
            await asyncio.sleep(300)
            operator.calls.clear()
            edit(server, ttl=ttl)
            await asyncio.sleep(0.1)
            assert operator.calls == [(role, "a", 0)]


@pytest.mark.long
async def test_rejected_write_backs_off_until_it_succeeds(server):
    """When the server rejects the status with 422, it should back off, and stop counting as failing after a success."""
    server.create(WEBSITES, website(ttl="1"))
    rule = server.faults.add(match("patch", WEBSITES), faults.status_answer(422, "Invalid", "a rule"), times=None)
    async with Operator(server).running() as operator:
        await asyncio.sleep(120)
        assert [failures for _, _, failures in operator.calls] == [*range(len(operator.calls))]
        assert 3 < len(operator.calls) < 15
        assert operator.failing_keys == 1
        server.faults.remove(rule)
        await asyncio.sleep(300)
        assert (ready(server)["status"], operator.failing_keys) == ("False", 0)


async def test_invalid_field_of_the_status_is_kept(server):
    """When the invalid field is in the status, it should set the condition and leave that field alone."""
    server.create(WEBSITES, website())
    set_status(server, age="1")
    async with Operator(server).running(checks=[checks.duration("status.age")]) as operator:
        await asyncio.sleep(60)
    assert (status(server)["age"], ready(server)["status"], operator.count("report")) == ("1", "False", 1)


def no_bare_age(obj):
    return [Problem((), "", "the age needs a unit")] if b'"age":"1"' in obj.raw else []


@pytest.mark.long
@pytest.mark.parametrize("check", [checks.duration("status.age"), no_bare_age], ids=["path", "no path"])
async def test_alternating_with_the_reconcile_counts_as_a_fight(server, check, caplog):
    """When the reconcile writes an invalid field and the function repairs it, it should back off and warn."""

    async def break_it(_site, context):
        await context.patch_status({"age": "1"})

    async def repair(_entry, context):
        await context.patch_status({"age": "1s"})

    server.create(WEBSITES, website())
    async with Operator(server, break_it, repair).running(checks=[check]):
        await asyncio.sleep(115)
    assert 10 < len(writes(server)) < 40
    assert "keeps repeating a write" in caplog.text


@pytest.mark.long
@pytest.mark.parametrize("error", [None, TerminalError("no"), RuntimeError("no")], ids=repr)
@pytest.mark.parametrize("seconds", [0, 1], ids=["at once", "after the watch event"])
async def test_object_that_its_reconcile_breaks_is_marked_once(server, error, seconds):
    """When a reconcile makes its own object invalid, it should call the function once, however the reconcile ends."""

    async def break_it(_site, context):
        await context.patch_status({"age": "1"}, Condition("Ready", True, "Published"))
        await asyncio.sleep(seconds)
        if error:
            raise error

    server.create(WEBSITES, website())
    async with Operator(server, break_it).running(checks=[checks.duration("status.age")]) as operator:
        assert ready(server)["status"] == "False"
        await asyncio.sleep(600)
        assert operator.failing_keys == 0
    assert operator.calls == [("reconcile", "a", 0), ("report", "a", 0)]


@pytest.mark.long
@pytest.mark.parametrize("error", [TerminalError("no"), RuntimeError("no")], ids=repr)
async def test_alternating_with_a_failing_reconcile_backs_off(server, error):
    """When the reconcile writes an invalid field and then fails, and the function repairs it, it should back off."""

    async def break_it(_site, context):
        await context.patch_status({"age": "1"})
        raise error

    async def repair(_entry, context):
        await context.patch_status({"age": "1s"})

    server.create(WEBSITES, website())
    async with Operator(server, break_it, repair).running(checks=[checks.duration("status.age")]):
        await asyncio.sleep(115)
    assert 10 < len(writes(server)) < 40


@pytest.mark.long
async def test_failing_function_that_changes_the_problems_backs_off(server):
    """When the function writes another invalid value and then fails, it should not be called before its backoff ends."""

    async def make_it_worse(_entry, context):
        await context.patch_status({"age": str(context.failures + 2)})
        raise RuntimeError("no")

    server.create(WEBSITES, website())
    set_status(server, age="1")
    async with Operator(server, report=make_it_worse).running(checks=[checks.duration("status.age")]) as operator:
        await asyncio.sleep(115)
    assert 3 < operator.count("report") < 20


async def test_function_can_repair_the_spec(server):
    """When the function corrects the invalid field with `edit`, it should be followed by a reconcile."""

    async def add_unit(entry, context):
        await context.edit(WEBSITES, entry.name, lambda site: site | {"spec": {"ttl": site["spec"]["ttl"] + "h"}})

    server.create(WEBSITES, website(ttl="1"))
    async with Operator(server, report=add_unit).running() as operator:
        assert (ready(server)["status"], operator.count("report")) == ("True", 1)
    assert server.get(WEBSITES, "a", namespace="shop")["spec"]["ttl"] == "1h"


@pytest.mark.long
async def test_owner_who_keeps_making_mistakes_is_no_fight(server, caplog):
    """When an annotation is broken and repaired again and again, it should show each state at once, and not warn."""
    server.create(WEBSITES, website())
    async with Operator(server).running(checks=[checks.duration("metadata.annotations.ttl")]):
        for ttl, expected in [("1", "False"), ("1h", "True")] * 10:
            server.patch(WEBSITES, "a", {"metadata": {"annotations": {"ttl": ttl}}}, namespace="shop")
            await asyncio.sleep(1)
            assert ready(server)["status"] == expected
    assert "keeps repeating" not in caplog.text


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("conditions", ["Ready", ["Ready"], {"type": "Ready"}, [None], 1])
async def test_malformed_conditions_are_not_overwritten(server, conditions, caplog):
    """When `status.conditions` is not a list of objects, it should fail with a ValueError that names the field."""
    server.create(WEBSITES, website(ttl="1"))
    set_status(server, conditions=conditions)
    async with Operator(server).running():
        assert "ValueError: status.conditions of websites.v1.example.test shop/a must be a list" in caplog.text
    assert writes(server) == []


async def test_conditions_without_a_type_are_kept(server):
    """When several stored conditions have no `type`, it should keep all of them in their places."""
    stored = [{"note": "first"}, {"type": "Other"}, {"note": "second"}, {"type": ""}, {"type": None}, {"type": ""}]
    server.create(WEBSITES, website(ttl="1"))
    set_status(server, conditions=stored)
    stored = status(server)["conditions"]
    async with Operator(server).running():
        *kept, added = status(server)["conditions"]
    assert (kept, added["reason"]) == (stored, "Invalid")


async def test_known_bad_object_gets_no_call(server):
    """When an invalid object's key is known-bad, it should not be passed to the function until the key is released."""
    keys = {"shop/a"}
    server.create(WEBSITES, website(ttl="1"))
    async with Operator(server).running(checks=[*TTL, checks.known_bad(keys)]) as operator:
        edit(server, domain="other.test")
        await asyncio.sleep(60)
        assert (operator.calls, writes(server)) == ([], [])
        keys.clear()
        await operator.informer.relist()
        await asyncio.sleep(1)
    assert ready(server)["message"] == MISSING_UNIT


async def test_terminating_object_goes_only_to_the_finalizer(server):
    """When an invalid object is deleted, it should be finalized without another call, even if it outlives that."""
    finalized = []

    async def finalize(entry, _context):
        finalized.append(entry.name)

    site = website(ttl="1")
    site["metadata"]["finalizers"] = [FINALIZER, "example.test/other"]
    server.create(WEBSITES, site)
    async with Operator(server).running() as operator:
        operator.controller.finalizer(FINALIZER, finalize)
        await asyncio.sleep(1)
        operator.calls.clear()
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(1)
        edit(server, domain="other.test")
        await asyncio.sleep(60)
    assert (operator.calls, finalized) == ([], ["a"])
    assert server.get(WEBSITES, "a", namespace="shop")["metadata"]["finalizers"] == ["example.test/other"]


async def test_quarantined_object_gets_no_finalizer_and_keeps_its_children(server):
    """When the function marks objects, it should add no finalizer to them, and leave their dependents alone."""

    async def publish(_site, context):
        await context.apply(CONFIG_MAPS, config_map())

    server.create(WEBSITES, website())
    async with Operator(server, publish).running() as operator:
        children = server.objects(CONFIG_MAPS)
        edit(server, ttl="1")
        await asyncio.sleep(1)
        operator.controller.finalizer(FINALIZER, mark_invalid)
        await asyncio.sleep(60)
    assert "finalizers" not in server.get(WEBSITES, "a", namespace="shop")["metadata"]
    assert (len(children), server.objects(CONFIG_MAPS)) == (1, children)


@pytest.mark.exhaustive
@pytest.mark.long
async def test_many_invalid_objects_cost_one_write_each_and_let_others_pass(server):
    """When 5,000 objects are invalid, it should mark each once, even across a restart, and serve a new object first."""
    for number in range(5000):
        server.create(WEBSITES, website(f"bad-{number}", ttl="1"))
    server.create(WEBSITES, website("good"))
    server.faults.add(match("patch", WEBSITES), faults.Delay(0.05), times=None)
    async with Operator(server).running() as operator:
        assert operator.calls[0][:2] == ("reconcile", "good")
        before = operator.count("report")
        server.create(WEBSITES, website("new"))
        await asyncio.sleep(300)
    waited_for = Counter(role for role, _, _ in operator.calls[: operator.calls.index(("reconcile", "new", 0))])
    assert 0 < before < 1000
    assert waited_for["report"] - before <= operator.controller.workers
    assert len(writes(server)) == 5002

    server.requests.clear()
    async with Operator(server).running() as operator:
        assert operator.count("report") == 5000
    assert (writes(server), reads(server)) == ([], [])


@pytest.mark.long
@pytest.mark.parametrize("change", [{"ttl": "1d"}, {"domain": "other.test"}], ids=["other problem", "same problem"])
async def test_mass_edit_of_invalid_objects_lets_a_new_object_pass(server, change):
    """When many objects are edited and stay invalid, it should reconcile a new valid object before most of them."""
    names = [f"bad-{number}" for number in range(100)]
    for name in names:
        server.create(WEBSITES, website(name, ttl="1"))
    async with Operator(server).running() as operator:
        server.faults.add(match("patch", WEBSITES), faults.Delay(1), times=None)
        operator.calls.clear()
        for name in names:
            edit(server, name, **change)
        server.create(WEBSITES, website("new"))
        await asyncio.sleep(120)
    assert operator.calls.index(("reconcile", "new", 0)) <= operator.controller.workers + 1  # the fifth turn is theirs
    assert operator.count("report") == 100


@pytest.mark.long
async def test_wrong_program_marks_every_object_until_it_is_corrected(server):
    """When a check rejects every object, it should mark all unless `max_bad` is set. A correct program unmarks them."""
    for name in "abc":
        server.create(WEBSITES, website(name))
    wrong = [checks.duration("spec.domain")]
    async with Operator(server).running(elects=True, max_bad=2, checks=wrong):
        await asyncio.sleep(300)
    assert writes(server) == []
    for used, expected in ((wrong, "False"), (TTL, "True")):
        async with Operator(server).running(elects=True, checks=used):
            await asyncio.sleep(60)
        assert [ready(server, name)["status"] for name in "abc"] == [expected] * 3


@pytest.mark.long
async def test_only_the_leader_calls_the_function(server):
    """When two replicas run, it should be called in the leader, and in the other only after a failover."""
    server.create(WEBSITES, website(ttl="1"))
    async with Operator(server).running(elects=True) as first, Operator(server).running(elects=True) as second:
        assert (first.count("report"), second.count("report"), len(server.objects(LEASES))) == (1, 0, 1)
        await first.manager.stop()
        await asyncio.sleep(30)
        assert (second.count("report"), writes(server)) == (1, [STATUS_PATCH])


async def test_function_that_is_registered_late_sees_existing_objects(server):
    """When the function is registered on a running controller, it should be called for what is quarantined already."""
    server.create(WEBSITES, website(ttl="1"))
    async with Operator(server, report=None).running() as operator:
        operator.controller.on_quarantined(mark_invalid)
        await asyncio.sleep(1)
    assert ready(server)["message"] == MISSING_UNIT


async def test_function_can_requeue_and_has_no_valid_object(server):
    """When the function returns a requeue, it should be called again then. `context.object` should raise in it."""

    async def remind(_entry, context):
        with pytest.raises(QuarantinedError):
            _ = context.object
        return Requeue.after(60)

    server.create(WEBSITES, website(ttl="1"))
    async with Operator(server, report=remind).running() as operator:
        await asyncio.sleep(150)
    assert operator.calls == [("report", "a", 0)] * 3


async def test_function_with_another_signature_is_refused_at_once(server):
    """When the function cannot take an entry and a context, it should raise before any object is invalid."""
    async with Operator(server, report=None).running() as operator:
        with pytest.raises(TypeError, match="the function of on_quarantined must accept 2 positional arguments"):
            operator.controller.on_quarantined(lambda _entry: None)
