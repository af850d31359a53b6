"""Events: their names, their counts, their limits, and what happens when they cannot be written."""

import asyncio
from unittest.mock import Mock

import pytest

from informer import checks
from informer.controller._writes.events import EventRecorder, report_troubles, unreadable
from informer.testing import faults, match
from tests.controller.operating import EVENTS, WEBSITES, operating, website
from tests.controller.writes.stepping import BROKEN, stepping, warnings
from tests.models.reading import REQUIRED, make


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


def saying(*messages):
    async def act(context):
        for message in messages:
            context.event("Said", message)

    return act


def counts(server):
    return [event["count"] for event in server.objects(EVENTS)]


async def test_repeated_event_increments_the_count_across_restarts(server):
    """When an operator records the same Event repeatedly, even across its own restarts, it should increment `count` on
    a single Event object. That Event's name should start with the involved object's name.
    """
    for expected in (3, 6):
        async with stepping(server) as step:
            for _ in range(3):
                await step(saying("hello"))
        assert counts(server) == [expected]
    assert server.objects(EVENTS)[0]["metadata"]["name"].startswith("a.")


async def test_expired_event_is_recreated_with_a_count_of_one(server):
    """When an Event has expired on the API server and the operator records it again, the operator should create a new
    Event with `count: 1`.
    """
    async with stepping(server) as step:
        await step(saying("hello", "hello"))
        server.delete(EVENTS, server.objects(EVENTS)[0]["metadata"]["name"], namespace="shop")
        await step(saying("hello"))
        assert counts(server) == [1]
        await step(saying("hello"))
    assert counts(server) == [2]


async def test_event_is_recreated_if_it_expires_before_its_count_is_updated(server):
    """When creating an Event gets AlreadyExists but that Event has expired before its count can be incremented,
    `Context.event` should create it again.
    """
    server.faults.add(match("create", EVENTS), faults.status_answer(409, "AlreadyExists", "exists"))
    async with stepping(server) as step:
        await step(saying("hello"))
    assert counts(server) == [1]


@pytest.mark.parametrize(("message", "is_cut"), [("é" * 500, False), ("x" * 1001, True), ("é" * 501, True)])
async def test_message_is_truncated_to_1000_bytes(server, message, is_cut):
    """When an Event's message is longer than 1,000 bytes in UTF-8, `Context.event` should truncate it to that limit. A
    message that fits should be sent unchanged.
    """
    async with stepping(server) as step:
        await step(saying(message))
    written = server.objects(EVENTS)[0]["message"]
    assert (written != message, len(written.encode()) <= 1000) == (is_cut, True)


async def test_events_are_rate_limited_per_object_uid(server):
    """When an object has used up its burst of 25 Events, `Context.event` should allow only one more after five minutes.
    A recreated object of the same name should get a new burst of 25.
    """
    async with stepping(server) as step:
        await step(saying(*["hello"] * 30))
        await step(saying("hello"))
        assert counts(server) == [25]
        await asyncio.sleep(300)
        await step(saying(*["hello"] * 30))
        assert counts(server) == [26]
        server.delete(WEBSITES, "a", namespace="shop")
        server.create(WEBSITES, website())
        await step(saying(*["hello"] * 30))
    assert sorted(counts(server)) == [25, 26]


@pytest.mark.parametrize(
    ("answer", "cause"), [(BROKEN, "events: broken"), (faults.Answer(201, "<p>"), "too: DecodeError")]
)
async def test_failed_event_writes_log_one_warning(server, caplog, answer, cause):
    """When requests to create Events keep failing, the operator should log a single warning that gives the cause, such
    as the API server's error message.
    """
    server.faults.add(match("create", EVENTS), answer, times=None)
    async with stepping(server) as step:
        await step(saying("one", "two"))
        await asyncio.sleep(125)
    (text,) = warnings(caplog)
    assert text.endswith(cause)


async def test_new_event_is_sent_as_application_json(server):
    """When the operator creates an Event, it should send `Content-Type: application/json`. Most of its other writes are
    patches, whose content types a real API server rejects in a POST.
    """
    async with stepping(server) as step:
        await step(saying("hello"))
    assert [one.headers["content-type"] for one in server.requests if one.plural == "events"] == ["application/json"]


async def quarantined(server, setup=lambda *_: None, **options):
    """Run an operator until it has reported its only quarantined object, and return that object."""
    async with stepping(server, setup, **options) as step:
        await asyncio.sleep(15)
        (entry,) = step.manager.factory.quarantined()
    return entry


async def test_quarantine_event_is_renewed_every_half_hour(server):
    """When an object stays quarantined as invalid, the Event that reports this should be recorded again every 30
    minutes, so that it never expires.
    """
    entry = await quarantined(server, checks=[checks.duration("spec.domain")])
    events = Mock(EventRecorder)
    reporting = asyncio.create_task(report_troubles(events, lambda: [unreadable(entry)], list))
    await asyncio.sleep(1795)
    assert events.record.call_count == 1
    await asyncio.sleep(1795)
    assert events.record.call_count == 2
    reporting.cancel()
    await asyncio.wait([reporting])


async def test_invalid_object_event_states_only_the_problem_if_no_fix_is_known(server):
    """When the operator reports an invalid object in a Kubernetes Event and knows no kubectl command that would fix the
    object, the Event's message should only describe the problem.
    """
    model = make("attrs", spec=(make("attrs", domian=(str, REQUIRED)), REQUIRED))
    entry = await quarantined(
        server, lambda manager, _: manager.factory.informer(WEBSITES, namespace="shop", model=model)
    )
    (event,) = server.objects(EVENTS)
    assert entry.fix_commands() == ()
    assert event["message"] == "cannot be read and is withheld: spec.domian is missing or invalid (expected: a string)"


async def test_invalid_object_event_omits_a_fix_command_that_is_too_long(server):
    """When the operator reports an invalid object in a Kubernetes Event, it should leave out a suggested kubectl
    command that is too long for the message, because a truncated command is unsafe to run.
    """
    spec = {f"wait{n}": "x" for n in range(7)}
    server.create(WEBSITES, website("b" * 250, **spec))
    entry = await quarantined(server, checks=[checks.duration(f"spec.{field}") for field in spec])
    problem = "is invalid: not a duration: a number is missing (expected: a duration such as 10m)"
    fields = "; ".join(f"spec.{field} {problem}" for field in spec)
    assert entry.fix_commands()
    assert server.objects(EVENTS)[0]["message"] == f"cannot be read and is withheld: {fields}"


@pytest.mark.parametrize("warning", [False, True])
async def test_routine_events_do_not_suppress_the_unreadable_warning(server, warning):
    """When an object has used up its Event rate limit and then fails validation, the controller should still report the
    failure in an Event with the reason `Unreadable`.
    """

    async def reconcile(_site, context):
        for _ in range(30):
            context.event("Checked", "as usual", warning=warning)

    async with operating(server, reconcile, checks=[checks.duration("spec.ttl")]):
        await asyncio.sleep(1)
        server.patch(WEBSITES, "a", {"spec": {"ttl": "soon"}}, namespace="shop")
        await asyncio.sleep(15)
    assert {one["reason"]: one["count"] for one in server.objects(EVENTS)} == {"Checked": 25, "Unreadable": 1}


@pytest.mark.parametrize("processes", [[[False, True, False]], [[False], [True], [False]]], ids=["one", "restarts"])
async def test_event_that_repeats_as_a_warning_becomes_a_warning(server, processes):
    """When the same Event is recorded as Normal, then as Warning and then as Normal again, the API server should end up
    with one Event of type Warning and count 3.
    """
    for occurrences in processes:
        async with stepping(server) as step:
            for warning in occurrences:

                async def act(context, warning=warning):
                    context.event("Said", "hello", warning=warning)

                await step(act)
    assert [(event["type"], event["count"]) for event in server.objects(EVENTS)] == [("Warning", 3)]


@pytest.mark.parametrize("routine_is_warning", [False, True])
async def test_each_type_has_its_own_allowance(server, routine_is_warning):
    """When Events of one type have used up an object's allowance, an Event of the other type should be written."""

    async def act(context):
        for _ in range(40):
            context.event("Routine", "again", warning=routine_is_warning)
        context.event("Rare", "once", warning=not routine_is_warning)

    async with stepping(server) as step:
        await step(act)
    assert {event["reason"]: event["count"] for event in server.objects(EVENTS)} == {"Routine": 25, "Rare": 1}
