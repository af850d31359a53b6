"""No log record, error or other output of an informer contains a token or the content of a Secret."""

import asyncio
from collections.abc import Callable
from typing import Any

import msgspec
import pytest
from prometheus_client import CollectorRegistry

from informer import (
    Added,
    ApiError,
    ApiListerWatcher,
    DegradedListerWatcher,
    InformerOptions,
    KubeObject,
    ListOptions,
    Problem,
    QuarantinedError,
    Resource,
    SharedInformer,
    SyncError,
    checks,
    scan,
)
from informer._core.invalid.quarantined import content_of
from informer.testing import End, FakeApiServer, faults, match
from informer.testing.faults import Fault, Script

from .secrets import ENCODED, PASSWORD, PLANTED, SECRETS, TOKEN, TOKENS, Outlet, logging_into, secret, to_bytes

LOGGERS = ("informer", "asyncio", "aiohttp", "kubernetes_asyncio")


def event(kind: str, obj: object) -> bytes:
    return to_bytes({"type": kind, "object": obj}) + b"\n"


def listing(*items: object) -> bytes:
    return to_bytes({"kind": "SecretList", "apiVersion": "v1", "metadata": {"resourceVersion": "5"}, "items": items})


def status(message: str, code: int = 500) -> dict[str, Any]:
    return {"kind": "Status", "apiVersion": "v1", "message": message, "reason": "InternalError", "code": code}


GO = (
    "couldn't decode: v1.Secret.Data: decode base64: illegal base64 data at input byte 0, error found in #10 byte of ...|"
    f'"{PASSWORD}"}}|..., bigger context ...|{{"password":"{ENCODED}"|...'
)
WHOLE = to_bytes(secret("whole"))
DATA_FIRST = to_bytes({"data": {"name": PASSWORD, "password": ENCODED}, **secret("first")})

LISTS: dict[str, Fault] = {
    "not valid JSON": faults.Answer(200, b"[" + WHOLE),
    "cut in the middle": faults.Answer(200, listing(secret("a"))[:-60]),
    "one Secret": faults.Answer(200, WHOLE),
    "a Secret with NaN": faults.Answer(200, listing(secret("a", extra=float("nan")))),
    "a Secret without a name": faults.Answer(200, listing({**secret("a"), "metadata": {}})),
    "a Secret in a bad key": faults.Answer(200, listing({**secret("a"), "metadata": {"name": 5, "note": PASSWORD}})),
    "data that are no map": faults.Answer(200, listing(secret("a", data=PASSWORD))),
    "labels with a secret": faults.Answer(200, listing(secret("a", labels={"x": PASSWORD}))),
    "a page that says so": faults.Answer(502, f"upstream said {PASSWORD}", content_type="text/plain"),
    "a page with the request": faults.Answer(
        500, f"<pre>GET /\nAuthorization: Bearer {TOKEN}\nX: Basic {ENCODED}</pre>", content_type="text/html"
    ),
    "an echo in JSON": faults.Answer(400, {"headers": {"Authorization": f"Bearer {TOKEN}"}}),
    "what Go quotes": faults.Answer(500, status(GO)),
    "half an answer": Script(listing(secret("a"))[:200], End.RESET),
    "not the promised bytes": Script(WHOLE, End.DROP),
}
WATCHES: dict[str, Fault] = {
    "a broken line": Script(event("ADDED", secret("a"))[:-30] + b"\n"),
    "half a line": Script(event("ADDED", secret("a"))[:-30], End.CLOSE),
    "no event": Script(WHOLE + b"\n"),
    "a Secret as a type": Script(to_bytes({"type": {"a": PASSWORD}, "object": secret("a")}) + b"\n"),
    "a broken Secret": Script(event("ADDED", secret("a", extra=float("nan")))),
    "a Secret without a name": Script(event("MODIFIED", {**secret("a"), "metadata": {"resourceVersion": "9"}})),
    "a Secret without anything": Script(event("MODIFIED", {**secret("a"), "metadata": {}})),
    "a deleted one without a key": Script(event("DELETED", {**secret("a"), "metadata": {}})),
    "a deleted one that is broken": Script(event("DELETED", secret("a", extra=float("nan")))),
    "a bad Secret": Script(event("ADDED", secret("a"))),
    "a bad Secret, terminating": Script(event("ADDED", secret("a", spec={"timeout": 5, "x": PASSWORD}))),
    "an ERROR with what Go quotes": Script(event("ERROR", status(GO))),
    "an ERROR with a Secret": Script(event("ERROR", secret("a"))),
    "a very large Secret": Script(event("ADDED", secret("a", filler="x" * 5000))),
    "a very large Secret, data first": Script(
        b'{"type":"ADDED","object":' + DATA_FIRST[:-1] + b',"filler":"' + b"x" * 5000 + b'"}}\n', End.STALL
    ),
    "a page that says so": faults.Answer(502, f"upstream said {PASSWORD}", content_type="text/plain"),
}


class Strict(msgspec.Struct):
    """Refuses every planted Secret, and msgspec says why."""

    data: dict[str, int] = {}


def quoting(obj: KubeObject) -> object:
    """A decoder that quotes what it refuses, as pydantic and many others do."""
    raise ValueError(f"cannot use {obj.to_dict()!r}")


def own_check(obj: KubeObject) -> list[Problem]:
    return [Problem(("data", "password"), str(obj["data"]), f"{obj['data']} is weak", f"not {ENCODED}")]


JUDGES: dict[str, dict[str, Any]] = {
    "a ready-made check": {"checks": [checks.duration("spec.timeout")]},
    "a check over values": {"checks": [checks.quantity("data[*]")]},
    "a check of one's own": {"checks": [own_check]},
    "msgspec": {"decode": lambda obj: msgspec.json.decode(obj.raw, type=Strict)},
    "a decoder that quotes": {"decode": quoting},
}


async def follow(
    resource: Resource,
    outlet: Outlet,
    judge: dict[str, Any],
    prepare: Callable[[FakeApiServer], object],
    minutes: int = 10,
) -> None:
    """Run an informer over planted Secrets, and take all that comes out."""
    registry = CollectorRegistry()
    async with FakeApiServer([resource]) as server, server.api_client(token=TOKEN) as client:
        server.tokens = {TOKEN}
        server.put_raw(resource, "stored", lambda version: to_bytes(secret("stored", version)))
        prepare(server)
        raw = ApiListerWatcher(client, resource, max_object_bytes=4096)
        source: DegradedListerWatcher[Any] = DegradedListerWatcher(raw, **judge)
        informer = SharedInformer(source, options=InformerOptions(registry=registry))
        with logging_into(outlet, *LOGGERS), source.quarantine.subscribe(outlet.take):
            try:
                async with informer:
                    for _ in range(minutes // 5):
                        await asyncio.sleep(300)
                        outlet.take(informer, informer.health, raw, source, source.quarantine, informer.lister)
                        for entry in source.quarantine.values():
                            outlet.take(entry, entry.problems, entry.summary, entry.metadata, content_of(entry))
                            outlet.take(entry.fix_commands(), QuarantinedError(entry))
                            with pytest.raises(Exception) as refused:
                                entry.to_dict()
                            outlet.take(refused.value)
                        outlet.metrics(registry)
                        outlet.take(informer._runtime.scopes[""].connection.last_error)  # type: ignore[union-attr]
                    with pytest.raises(Exception) as missing:
                        informer.lister.get("nobody")
                    outlet.take(missing.value)
            except SyncError as error:
                outlet.take(error)
        with pytest.raises(Exception) as unsynced:
            await informer.wait_for_sync(timeout=1)
            raise LookupError
        outlet.take(unsynced.value)


@pytest.mark.long
@pytest.mark.parametrize("resource", [SECRETS, TOKENS], ids=str)
@pytest.mark.parametrize("judge", JUDGES)
async def test_content_of_an_invalid_secret_is_not_leaked(judge: str, resource: Resource):
    """When an informer receives a Secret that fails validation or decoding, its logs, errors and metrics should contain
    none of the Secret's content.
    """
    outlet = Outlet()
    await follow(resource, outlet, JUDGES[judge], lambda _: None)
    assert not outlet.leaks
    assert any("stored" in text and "cannot be read" in text for text in outlet.texts)  # it was named all the same


@pytest.mark.long
@pytest.mark.parametrize(("verb", "answers"), [("list", LISTS), ("watch", WATCHES)], ids=["list", "watch"])
async def test_faulty_responses_leak_neither_secrets_nor_tokens(verb: str, answers: dict[str, Fault]):
    """When an informer for Secrets gets a bad response, such as truncated JSON or an error page, its logs and error
    messages should contain neither Secret data nor the client's bearer token.
    """
    outlet = Outlet()
    rules = []

    def prepare(server: FakeApiServer) -> None:
        # A list that is read ends the row of LISTs; what comes after a broken line or a relist comes in later ones.
        for answer in answers.values():
            rules.append(server.faults.add(match(verb), answer))
            if verb == "list":
                server.faults.add(match("watch"), faults.status_answer(410, "Expired", "list again"))

    await follow(SECRETS, outlet, {"checks": [checks.duration("spec.timeout")]}, prepare, minutes=60)
    assert not outlet.leaks
    assert [rule.hits for rule in rules] == [1] * len(answers)


def quote(*seen: object) -> list[str]:
    """An index function or a handler with a bug, whose message and local variables quote the object."""
    password = [obj.to_dict() for obj in seen if isinstance(obj, KubeObject)]
    raise ValueError(f"cannot use {password}")


async def quote_later(*seen: object) -> None:
    try:
        quote(*seen)
    except ValueError as error:
        raise LookupError("see above") from error


@pytest.mark.parametrize("resource", [SECRETS, TOKENS], ids=str)
async def test_callback_errors_are_logged_without_secret_values(resource: Resource):
    """When an index function or event handler raises while processing a Secret, the log should name the function and
    the code location, but omit the exception's message and the Secret's data.
    """
    outlet = Outlet()
    async with FakeApiServer([resource]) as server, server.api_client(token=TOKEN) as client:
        server.put_raw(resource, "stored", lambda version: to_bytes(secret("stored", version)))
        informer = SharedInformer(ApiListerWatcher(client, resource))
        informer.add_index("before", quote)
        informer.add_handler(on_add=quote, on_update=quote, on_delete=quote, name="plain")
        informer.add_handler(on_add=quote_later, on_change=quote_later, name="async")
        informer.add_handler(on_add=quote, in_thread=True, name="thread")
        with logging_into(outlet, *LOGGERS):
            async with informer:
                await informer.wait_for_sync()
                informer.add_index("after", quote)
                server.put_raw(resource, "stored", lambda version: to_bytes(secret("stored", version, more=1)))
                server.delete(resource, "stored")
                await asyncio.sleep(5)
    assert not outlet.leaks
    said = "\n".join(outlet.texts)
    for name in ("index 'before'", "index 'after'", "handler plain", "handler async", "handler thread"):
        assert name in said
    assert "ValueError (its message is not shown: the resource is sensitive)" in said
    assert "in quote" in said


async def test_invalid_value_of_a_custom_resource_is_not_redacted():
    """When `scan` reports an invalid value in an ordinary custom resource, the value should be visible in its output.
    This proves that the tests of Secret redaction would notice a leaked value.
    """
    plain = Resource("example.test", "v1", "tokens", kind="Token")
    outlet = Outlet()
    async with FakeApiServer([plain]) as server, server.api_client() as client:
        server.put_raw(plain, "stored", lambda version: to_bytes(secret("stored", version)))
        with logging_into(outlet, *LOGGERS):
            found = await scan(ApiListerWatcher(client, plain), checks=[checks.duration("spec.timeout")])
    outlet.take(found.bad[0].summary)
    assert outlet.leaks


def test_reprs_and_errors_omit_the_content():
    """When a `KubeObject` for a Secret is printed or its JSON cannot be parsed, neither the repr nor the error should
    contain the Secret's data.
    """
    outlet = Outlet()
    raw = to_bytes(secret("a"))
    obj = KubeObject.parse(raw)
    outlet.take(obj, obj.metadata, Added(obj, initial=True))
    for bad in (raw[:-5], b'{"data":{"password":"' + PASSWORD.encode() + b'"}}', PASSWORD.encode()):
        with pytest.raises(ValueError, match="no Kubernetes object") as error:
            KubeObject.parse(bad)
        outlet.take(error.value)
    broken = KubeObject(raw[:-5] + b"\xff", "a")
    for use in (broken.to_dict, lambda: broken["data"], lambda: obj[TOKEN + "x"[:0] or "nothing"]):
        with pytest.raises((ValueError, KeyError)) as failed:
            use()
        if not isinstance(failed.value, KeyError):  # which only repeats what was asked for
            outlet.take(failed.value)
    assert not outlet.leaks


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(
    "said",
    [
        f"proxy: Authorization: Bearer {TOKEN}",
        f"bearer  {TOKEN}, go away",
        f'{{"authorization": "Bearer {TOKEN}"}}',
        f"cannot reach https://user:{PASSWORD}@proxy.test:3128/",
        f"basic {ENCODED}",
    ],
)
@pytest.mark.parametrize("code", [401, 403, 407, 500, 503])
async def test_echoed_credentials_are_redacted(said: str, code: int):
    """When a proxy's error response echoes the client's token or password, the ApiError should show `***` instead."""
    outlet = Outlet()
    resource = Resource("", "v1", "pods", kind="Pod")
    async with FakeApiServer([resource]) as server, server.api_client(token=TOKEN) as client:
        for body, kind in ((said, "text/plain"), (status(said, code), "application/json")):
            server.faults.add(match("list"), faults.Answer(code, body, content_type=kind))
            with pytest.raises(ApiError) as refused:
                await ApiListerWatcher(client, resource).list(ListOptions())
            outlet.take(refused.value)
            assert "***" in str(refused.value)
    assert not outlet.leaks


def test_sample_secret_contains_the_values_that_must_not_leak():
    """When the test helper `secret()` builds a Secret, the result should contain the confidential values that other
    tests search for in logs. Otherwise those tests could never detect a leak.
    """
    texts = to_bytes(secret("a")).decode()
    assert all(planted in texts for planted in PLANTED if planted != TOKEN)
