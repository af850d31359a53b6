"""The Events `Unreadable` and `Readable`, and the text that the first shares with `QuarantinedObject.safe_summary`."""

import asyncio
from collections import Counter

import attrs
import pytest

from informer import Duration, Problem, checks
from informer.testing import FakeApiServer
from tests.controller.operating import EVENTS, WEBSITES, operating, website
from tests.models.reading import REQUIRED, each_library, make

TTL = [checks.duration("spec.ttl")]
UNKNOWN_UNIT = (
    "spec.ttl is invalid: not a duration: unknown unit; units are ns, us, ms, s, m, h"
    " (expected: a duration such as 10m)"
)


async def nothing(_site, _context):
    pass


def set_ttl(server, ttl, name="a"):
    server.patch(WEBSITES, name, {"spec": {"ttl": ttl}}, namespace="shop")


def reasons(server):
    return [(event["type"], event["reason"], event["count"]) for event in server.objects(EVENTS)]


async def described(server, resource=WEBSITES, **options):
    """Return the only quarantined object of an informer with these options, and the message of its Event."""
    async with operating(server, nothing, lambda manager, _: manager.factory.informer(resource, **options)) as made:
        await asyncio.sleep(15)
        (entry,) = made[0].factory.quarantined()
    (event,) = server.objects(EVENTS)
    return entry, event["message"]


async def test_event_gives_the_reason_of_a_check(server):
    """When a check rejects the duration `1d`, it should list the units in the Event and in `safe_summary`."""
    server.create(WEBSITES, website(ttl="1d"))
    entry, message = await described(server, namespace="shop", checks=TTL)
    assert entry.safe_summary == UNKNOWN_UNIT
    assert message.startswith(f"cannot be read and is withheld: {UNKNOWN_UNIT}. To fix it, run: kubectl patch")
    assert "1d" not in message


@pytest.mark.quick_cases(1)
@each_library
@pytest.mark.parametrize("hint", [Duration, Duration | None])
async def test_event_gives_the_reason_of_a_model(server, library, hint):
    """When a model rejects the duration `1d`, it should give the same text as a check does."""
    server.create(WEBSITES, website(ttl="1d"))
    model = make(library, spec=(make(library, "Spec", ttl=(hint, REQUIRED)), REQUIRED))
    entry, message = await described(server, namespace="shop", model=model)
    assert entry.safe_summary == UNKNOWN_UNIT
    assert UNKNOWN_UNIT in message


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("check", "value", "reason"),
    [
        (checks.duration, "1", "not a duration: missing unit"),
        (checks.quantity, "5GB", "not a quantity: unknown unit; units are n, u, m, k,"),
        (checks.timestamp, "2030-02-30T00:00:00Z", "not an RFC 3339 timestamp: there is no such day"),
        (checks.int_or_string, 1.5, "not a whole number"),
    ],
)
async def test_each_format_gives_its_reason(server, check, value, reason):
    """When a value does not have one of Kubernetes' formats, it should say why in the Event."""
    server.create(WEBSITES, website(ttl=value))
    _, message = await described(server, namespace="shop", checks=[check("spec.ttl")])
    assert f"spec.ttl is invalid: {reason}" in message


def own_check(reason, **options):
    return lambda _obj: [Problem(("spec", "ttl"), '"3weeks"', reason, "a time", **options)]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("check", "summary"),
    [
        (checks.FieldCheck("spec.ttl", bytes.decode, "a time"), "spec.ttl is invalid (expected: a time)"),
        (own_check("3weeks is wrong", expected_is_constant=True), "spec.ttl is invalid (expected: a time)"),
        (
            own_check("not a duration: missing unit in 3weeks"),
            "spec.ttl is invalid (the operator's log has the reason)",
        ),
        (lambda obj: int(obj["spec"]["ttl"]), "the operator's log has the reason"),
    ],
    ids=["FieldCheck", "expected_is_constant", "extended constant", "exception"],
)
async def test_reason_of_the_program_is_not_shown(server, check, summary):
    """When a reason is no constant of the library, it should be left out, because it may quote the value."""
    server.create(WEBSITES, website(ttl="3weeks"))
    entry, message = await described(server, namespace="shop", checks=[check])
    assert "3weeks" in entry.summary
    assert entry.safe_summary == summary
    assert summary in message
    assert "3weeks" not in message


async def test_sensitive_resource_gives_no_reason():
    """When an object of a sensitive resource is invalid, it should not give even a constant reason."""
    secret_sites = attrs.evolve(WEBSITES, plural="vaults", kind="Vault", sensitive=True)
    async with FakeApiServer([WEBSITES, secret_sites, EVENTS]) as server:
        server.create(secret_sites, website(ttl="1d"))
        entry, message = await described(server, secret_sites, checks=TTL)
    assert entry.safe_summary == "spec.ttl is missing or invalid (expected: a duration such as 10m)"
    assert "unit" not in message


async def test_reasons_are_dropped_before_the_fix_command(server):
    """When the reasons and the fix command do not both fit into an Event, it should keep the command."""
    spec = {f"wait{number}": "1d" for number in range(6)}
    server.create(WEBSITES, website(**spec))
    entry, message = await described(server, namespace="shop", checks=[checks.duration(f"spec.{one}") for one in spec])
    assert entry.safe_summary.count("unknown unit") == 6
    assert "unknown unit" not in message
    assert message.count("is invalid (expected: a duration such as 10m)") == 6
    assert "kubectl patch" in message


async def test_constant_reason_survives_a_copy_in_the_object(server):
    """When another field has the text of a constant reason, it should not mask that reason."""
    server.create(WEBSITES, website(ttl="1d", note=UNKNOWN_UNIT))
    model = make("attrs", spec=(make("attrs", "Spec", ttl=(Duration, REQUIRED)), REQUIRED))
    entry, _ = await described(server, namespace="shop", model=model)
    assert entry.safe_summary == UNKNOWN_UNIT


@pytest.mark.long
async def test_repaired_object_gets_a_normal_event(server):
    """When an object with the Event `Unreadable` is repaired, it should get the Event `Readable`, once per repair."""
    server.create(WEBSITES, website())
    async with operating(server, nothing, checks=TTL):
        for count in (1, 2):
            set_ttl(server, "1d")
            await asyncio.sleep(15)
            set_ttl(server, "24h")
            await asyncio.sleep(4000)
            assert sorted(reasons(server)) == [("Normal", "Readable", count), ("Warning", "Unreadable", count)]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    "steps",
    [["delete"], ["delete", "create"], ["24h", "1d"], ["24h", "1d", "delete"]],
    ids=" then ".join,
)
async def test_object_that_is_gone_or_invalid_again_is_not_called_readable(server, steps):
    """When an object with the Event `Unreadable` is deleted, replaced or invalid again, it should get no `Readable`."""
    server.create(WEBSITES, website(ttl="1d"))
    async with operating(server, nothing, checks=TTL):
        await asyncio.sleep(12)
        for step in steps:
            if step == "delete":
                server.delete(WEBSITES, "a", namespace="shop")
            elif step == "create":
                server.create(WEBSITES, website())
            else:
                set_ttl(server, step)
            await asyncio.sleep(1)
        await asyncio.sleep(60)
    assert reasons(server) == [("Warning", "Unreadable", 1)]


async def test_object_without_a_warning_is_not_called_readable(server):
    """When an object is repaired before it has had the Event `Unreadable`, it should get no Event at all."""
    server.create(WEBSITES, website())
    async with operating(server, nothing, checks=TTL):
        for ttl in ("1d", "24h"):
            await asyncio.sleep(2)
            set_ttl(server, ttl)
        await asyncio.sleep(60)
    assert reasons(server) == []


async def test_object_is_readable_once_every_informer_accepts_it(server):
    """When two informers quarantine an object, it should get the Event `Readable` only after both have released it."""
    server.create(WEBSITES, website(ttl="1d", wait="1d"))

    def setup(manager, _controller):
        manager.factory.informer(WEBSITES, namespace="shop", checks=[checks.duration("spec.wait")])

    async with operating(server, nothing, setup, checks=TTL):
        await asyncio.sleep(15)
        set_ttl(server, "24h")
        await asyncio.sleep(60)
        assert {event["reason"] for event in server.objects(EVENTS)} == {"Unreadable"}
        server.patch(WEBSITES, "a", {"spec": {"wait": "24h"}}, namespace="shop")
        await asyncio.sleep(15)
    assert ("Normal", "Readable", 1) in reasons(server)


@pytest.mark.long
async def test_each_of_many_recovered_objects_gets_its_event(server):
    """When 300 objects recover at once, it should give each its Event, and not hold up a new warning meanwhile."""
    names = [f"site-{number}" for number in range(300)]
    for name in names:
        server.create(WEBSITES, website(name, ttl="1d"))
    async with operating(server, nothing, checks=TTL):
        await asyncio.sleep(75)
        for name in names:
            set_ttl(server, "24h", name)
        server.create(WEBSITES, website("late", ttl="1d"))
        await asyncio.sleep(15)
        assert "late" in {event["involvedObject"]["name"] for event in server.objects(EVENTS)}
        await asyncio.sleep(75)
    assert Counter(reasons(server)) == {("Warning", "Unreadable", 1): 301, ("Normal", "Readable", 1): 300}
