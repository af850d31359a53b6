"""A failed write gives an error tracker no sensitive value."""

import asyncio
import traceback
from contextlib import suppress
from dataclasses import dataclass

import pytest

from informer import ApiError, QuarantinedError
from informer.testing.faults import Delay, NoAnswer, match, status_answer
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, once, operating
from tests.security.secrets import ENCODED, PASSWORD, SECRETS, TOKENS
from tests.security.trackers.programs import Model, fail, log, logged, reconcile_once
from tests.security.trackers.sentry import tracking

DATA = {"data": {"new": ENCODED}}
BODY = {"metadata": {"name": "b"}, "stringData": {"DATABASE_URL": PASSWORD}}
WRITES = {
    "apply": lambda context, resource: context.apply(resource, BODY),
    "create": lambda context, resource: context.create(resource, BODY),
    "get_or_create": lambda context, resource: context.get_or_create(resource, BODY),
    "patch": lambda context, _: context.patch(DATA),
    "patch_status": lambda context, _: context.patch_status(DATA),
    "patch_object": lambda context, resource: context.patch_object(resource, "a", DATA),
    "json_patch": lambda context, resource: context.json_patch(
        resource, "a", [{"op": "add", "path": "/data/new", "value": ENCODED}]
    ),
    "edit": lambda context, resource: context.edit(resource, "a", lambda obj: obj | DATA),
    "delete": lambda context, resource: context.delete(resource, "a", foreign=True),
    "set_finalizer": lambda context, _: context._set_finalizer("example.test/f", present=True),
}
ANY_WRITE = match(when=lambda request: request.method != "GET")
REJECTION = status_answer(422, "Invalid", f'data[url]: Invalid value: "{ENCODED}": is wrong')


@pytest.mark.quick_cases(10)
@pytest.mark.parametrize("resource", [SECRETS, TOKENS], ids=str)
@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("failure", ["rejected", "no response", "own timeout"])
@pytest.mark.parametrize("handling", ["caught", "logged", "not caught"])
async def test_failed_write_shows_no_value(server, tracker, resource, write, failure, handling):
    """When a write to a sensitive resource fails, it should cause no event if the program catches the error, and
    otherwise no event with a value in the library's frames.
    """
    server.faults.add(ANY_WRITE, REJECTION if failure == "rejected" else NoAnswer(), times=None)
    seen = []

    async def reconcile(_obj, context):
        try:
            async with asyncio.timeout(1 if failure == "own timeout" else None):
                await WRITES[write](context, resource)
        except (ApiError, TimeoutError) as error:
            seen.append(getattr(error, "status", None))
            if handling == "not caught":
                raise
            if handling == "logged":
                log.exception("the write failed")

    if write in {"patch", "patch_status", "set_finalizer"}:
        await reconcile_once(server, resource, reconcile, Model)
    else:
        await reconcile_once(server, WEBSITES, reconcile)
    assert seen == [{"rejected": 422, "no response": 0, "own timeout": None}[failure]]
    assert tracker.leaks() == []
    assert bool(tracker.events) == (handling != "caught")


@dataclass
class Unfit:
    data: dict[str, int]


MISTAKES = {
    "no name": lambda context: context.apply(SECRETS, DATA),
    "no JSON": lambda context: context.create(SECRETS, BODY | {"type": object()}),
    "edit without a result": lambda context: context.edit(SECRETS, "a", lambda _: None, model=Model),
    "edit with a bug": lambda context: context.edit(SECRETS, "a", lambda obj: obj["missing"]),
    "unfit model": lambda context: context.get(SECRETS, "a", model=Unfit),
    "unknown kind": lambda context: context.resource_for(BODY | {"apiVersion": "v2", "kind": "Secret"}),
    "no response": lambda context: context.wrote(SECRETS, BODY),
    "own task": lambda context: asyncio.gather(context.apply(SECRETS, BODY)),
    "other resource": lambda context: context.apply(CONFIG_MAPS, config_map()),
}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("mistake", MISTAKES)
async def test_other_errors_of_a_context_show_no_value(server, tracker, mistake):
    """When a call fails in a reconcile that has read and written a Secret, it should show no value of that Secret."""

    async def act(_obj, context):
        await context.get(SECRETS, "a", model=Model)
        await context.patch_object(SECRETS, "a", DATA)
        server.faults.add(ANY_WRITE, status_answer(403, "Forbidden", "no"), times=None)
        with logged((ApiError, KeyError, QuarantinedError, TypeError, ValueError)):
            await MISTAKES[mistake](context)

    await once(server, act)
    assert tracker.exceptions
    assert tracker.leaks() == []


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("resource", [SECRETS, WEBSITES], ids=str)
async def test_caller_gets_the_same_exception_and_its_location(server, tracker, resource):
    """When a write raises, it should pass on that very exception with its location, and hide the variables only for a
    sensitive resource. An exception that the caller was already handling should keep its variables.
    """
    raised = KeyError("mine")

    def change(obj):
        raise raised from OSError()

    async def act(_obj, context):
        try:
            raise LookupError
        except LookupError as earlier:
            with pytest.raises(KeyError) as caught:
                await context.edit(resource, "a", change)
            assert "context" in earlier.__traceback__.tb_frame.f_locals
        return [caught.value]

    assert await once(server, act) == [raised]
    assert (raised.args, vars(raised), type(raised.__cause__)) == (("mine",), {}, OSError)
    last = traceback.TracebackException.from_exception(raised, capture_locals=True).stack[-1]
    assert (last.filename, last.name, last.line) == (__file__, "change", "raise raised from OSError()")
    # IPython hangs on a negative instruction offset, and pdb takes the line from the frame.
    entry = raised.__traceback__
    while entry.tb_next:
        entry = entry.tb_next
    assert entry.tb_lasti >= 0
    assert entry.tb_frame.f_lineno == last.lineno
    assert ("obj" in (last.locals or {})) == (not resource.sensitive)


@pytest.mark.quick_cases(1)
async def test_write_continues_after_its_reconcile_is_cancelled(server, tracker):
    """When a reconcile times out while a write waits for an earlier one, it should still send that write."""
    server.faults.add(ANY_WRITE, Delay(5))

    async def reconcile(_obj, context):
        if not context.failures:
            with suppress(TimeoutError):
                await asyncio.wait_for(context.patch_object(SECRETS, "a", DATA), 1)
            await context.patch_object(SECRETS, "a", {"data": {"last": ENCODED}})

    async with operating(server, reconcile, timeout=2):
        await asyncio.sleep(20)
    assert set(server.get(SECRETS, "a", namespace="shop")["data"]) == {"url", "new", "last"}
    assert (tracker.unhandled, tracker.leaks()) == ([], [])


@pytest.mark.parametrize(("resource", "reported"), [(SECRETS, "InformerError"), (WEBSITES, "KeyError")], ids=str)
async def test_bug_in_an_abandoned_write_is_reported(server, resource, reported):
    """When the function of an edit raises after its caller has timed out, it should reach the tracker without a value."""
    server.create(resource, {"metadata": {"name": "b", "namespace": "shop"}} | (DATA if resource.sensitive else {}))
    server.faults.add(ANY_WRITE, Delay(3))

    async def act(_obj, context):
        label = {"metadata": {"labels": {"a": "b"}}}
        for write in (context.patch_object(resource, "b", label), context.edit(resource, "b", fail)):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(write, 1)

    with tracking() as tracker:
        await reconcile_once(server, WEBSITES, act)
    assert (tracker.unhandled, tracker.leaks(in_program=True)) == ([reported], [])
