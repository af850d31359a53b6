"""`scan` when the server itself cannot read some objects. tests/real has the server that this one imitates."""

import asyncio
import json
import random
from collections.abc import Collection

import pytest
from attrs import evolve

from informer import InformerFactory, Resource
from informer._cli import unreadable
from informer.resources import SECRETS
from informer.testing import FakeApiServer, faults, match
from informer.testing._apiserver.lists import list_page
from tests.cli.conftest import NODEPOOLS, Cli

pytestmark = pytest.mark.usefixtures("kubeconfig")

STORED = evolve(NODEPOOLS, version="v1alpha1")
NODES = Resource.parse("nodes.v1")
NOT_CONVERTED = f"conversion webhook for {STORED.api_version}, Kind=NodePool failed: "
NOT_DECRYPTED = 'Internal error occurred: unable to transform key "/registry/things/{}": no matching prefix found'


def fill(server: FakeApiServer, count: int) -> list[str]:
    server.add_resource(STORED)
    keys = sorted(f"team-{number % 3}/p{number:04}" for number in range(count))
    for resource in (NODEPOOLS, STORED):
        for key in keys:
            namespace, name = key.split("/")
            server.create(resource, {"metadata": {"name": name, "namespace": namespace}})
    return keys


def choke_on(server: FakeApiServer, bad: Collection[str], message: str) -> None:
    """Fail each request whose answer would have one of these objects."""

    async def fault(exchange: faults.Exchange, proceed: faults.Proceed) -> None:
        request = exchange.request
        keys = [f"{request.namespace}/{request.name}"]
        if request.verb == "list":
            served, history = server._table(NODEPOOLS)
            items = json.loads(list_page(history, served, request))["items"]
            keys = ["{namespace}/{name}".format(**item["metadata"]) for item in items]
        first = next((key for key in keys if key in bad), None)
        await (faults.status_answer(500, "", message.format(first)) if first else faults.Pass())(exchange, proceed)

    server.faults.add(match(resource=NODEPOOLS), fault, times=None)


def named(output: str) -> list[str]:
    return ["{namespace}/{name}".format(**one) for one in json.loads(output)["bad"]]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("message", [NOT_CONVERTED + 'Post "https://hook": EOF', NOT_DECRYPTED])
@pytest.mark.parametrize(("count", "bad"), [(1, 1), (9, 1), (40, 20), (600, 3)])
async def test_objects_that_break_the_list_are_all_named(
    cli: Cli, server: FakeApiServer, message: str, count: int, bad: int
) -> None:
    """When a LIST fails because the API server cannot convert or decrypt some stored objects, the command
    `kube-informer scan` should name exactly those objects, using only a limited number of read requests.
    """
    keys = sorted(random.Random(count).sample(fill(server, count), bad))
    choke_on(server, keys, message)
    outcome = await cli("scan", str(NODEPOOLS), "-A", "-o", "json")
    assert (outcome.code, named(outcome.out)) == (1, keys)
    assert "may be more" not in outcome.err
    assert len(server.requests) < 10 + 30 * bad
    assert {request.method for request in server.requests} == {"GET"}


@pytest.mark.parametrize(
    ("cause", "said"),
    [('Post "https://hook": no endpoints available for service "hook"', "cannot reach"), ("no", "all 20 objects")],
)
async def test_broken_conversion_webhook_blames_no_object(
    cli: Cli, server: FakeApiServer, cause: str, said: str
) -> None:
    """When a conversion webhook fails for every object, the `scan` command should report one overall error instead of
    listing the objects as invalid.
    """
    choke_on(server, fill(server, 20), NOT_CONVERTED + cause)
    assert said in (await cli("scan", str(NODEPOOLS), "-A")).error


async def test_unnamed_undecodable_object_is_located_by_its_predecessor(cli: Cli, server: FakeApiServer) -> None:
    """When a list fails on a stored object and the API server's error does not name the object, `scan` should identify
    it as "the object that follows" the last readable object.
    """
    keys = fill(server, 50)
    choke_on(server, [keys[37]], "unexpected EOF")
    assert f"the object that follows {keys[36]};" in (await cli("scan", str(NODEPOOLS), "-A")).error


@pytest.mark.parametrize("limit", ["MAX_OBJECTS", "MAX_READS"])
async def test_search_limit_gives_a_partial_result_with_a_note(
    cli: Cli, server: FakeApiServer, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    """When `scan` reaches `MAX_OBJECTS` or `MAX_READS` while looking for objects that the API server cannot decrypt, it
    should list the objects found so far and say that there may be more.
    """
    monkeypatch.setattr(unreadable, limit, 5)
    keys = fill(server, 20)
    choke_on(server, keys, NOT_DECRYPTED)
    outcome = await cli("scan", str(NODEPOOLS), "-A", "-o", "json")
    assert named(outcome.out) == keys[:5]
    assert "there may be more" in outcome.err


async def test_scan_stops_retrying_when_a_storage_read_error_repeats(cli: Cli, server: FakeApiServer) -> None:
    """When every LIST of nodes fails with a StorageReadError for the same two etcd keys, the `scan` command should
    print the node names from those keys and stop retrying.
    """
    causes = [{"field": f"/registry/minions/{name}"} for name in ("one", "two\x1b[2J")]
    server.faults.add(match("list"), faults.status_answer(500, "StorageReadError", "failed", causes=causes), times=None)
    outcome = await cli("scan", str(NODES))
    assert outcome.code == 1
    assert [line[:4] for line in outcome.out.splitlines()[:3]] == ["NAME", "one ", "two\\"]
    assert len(server._list_requests()) == 3


async def test_forbidden_get_ends_the_search(cli: Cli, server: FakeApiServer) -> None:
    """When `kube-informer scan` fetches objects individually to find out which one makes a LIST fail, but RBAC forbids
    `get`, the command should give up and report the 403.
    """
    server.faults.add(match("get", NODEPOOLS), faults.status_answer(403, "Forbidden", "cannot get"), times=None)
    choke_on(server, fill(server, 3)[:1], NOT_CONVERTED)
    assert "the search ended at 403" in (await cli("scan", str(NODEPOOLS), "-A")).error


def fail_with_causes(server: FakeApiServer, reason: str, count: int) -> None:
    """Fail every list of Secrets as an API server with the feature gate AllowUnsafeMalformedObjectDeletion does."""
    server.add_resource(SECRETS)
    preamble = "StorageError: corrupt object, Code: 7, Key: {}, ResourceVersion: 0, AdditionalErrorMsg: "
    keys = [f"/registry/secrets/default/s{number:03}" for number in range(count)]
    causes = [{"field": key, "message": preamble.format(key) + reason} for key in keys]
    message = "failed to read one or more secrets from the storage"
    server.faults.add(match("list"), faults.status_answer(500, "StorageReadError", message, causes=causes), times=None)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("reason", "shown", "count"),
    [
        ("got unexpected nil transformer", "got unexpected nil transformer", 1),
        ("failed to decrypt DEK: " + "denied " * 280, "failed to decrypt DEK: denied denied", 100),
        ("not decodable: error found in #9 byte of ...|hunter2|...", "not decodable: (not shown", 2),
        ("Post https://me:hunter2@vault:\nBearer\nhunter2 \x1b", r"Post https://***@vault: Bearer *** \u001b", 2),
    ],
    ids=["short", "long", "quotes the Secret", "quotes credentials"],
)
async def test_reason_in_the_causes_is_shown(cli, server, caplog, reason, shown, count):
    """When the server gives its reason only in the causes of a StorageReadError, both `scan` and the informer should
    show that reason, without secrets and without advising a deletion.
    """
    fail_with_causes(server, reason, count)
    outcome = await cli("scan", str(SECRETS), "-A", "-o", "json")
    assert outcome.code == 1
    assert [shown in one["problems"][0]["reason"] for one in json.loads(outcome.out)["bad"]] == [True] * count
    async with server.api_client() as api, InformerFactory(api) as factory:
        informer = factory.informer(SECRETS)
        await asyncio.sleep(0.5)
        assert shown in informer.health.last_error
    assert shown in caplog.text
    for word in ("hunter2", "delet", "etcdctl"):
        assert word not in outcome.out + outcome.err + caplog.text


@pytest.mark.parametrize("reason", ["unexpected EOF", "request to convert CR from an invalid group/version: a.test/v1"])
async def test_unnamed_object_is_reported_with_its_own_reason(cli, server, reason):
    """When the list fails at a named object and then at an unnamed one, `scan` should give each its own reason."""
    keys = fill(server, 5)
    first = faults.status_answer(500, "", NOT_DECRYPTED.format(keys[0]))
    server.faults.add(match("list", NODEPOOLS), first, times=2)
    choke_on(server, [keys[3]], reason)
    outcome = await cli("scan", str(NODEPOOLS), "-A")
    assert "no matching prefix found" in outcome.out
    assert f"follows {keys[2]}; its error is: {reason}. The stored data may be intact" in outcome.err
    assert "etcdctl" not in outcome.out + outcome.err


WITHOUT_KIND = """Object 'Kind' is missing in '{{"spec": {{"a": "it's",\n"password": "hunter2"}}}}'"""
DAMAGED_JSON = [
    "unexpected end of JSON input",
    "invalid character 'x' after object key",
    "invalid metadata: expected object, got string",
    '/, Kind=NodePool is unstructured and is not suitable for converting to "a.test/v1"',
    WITHOUT_KIND,
]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("sensitive", [False, True])
@pytest.mark.parametrize("reason", DAMAGED_JSON)
async def test_damaged_json_is_located(cli, server, caplog, reason, sensitive):
    """When the stored JSON of a custom object is damaged, the informer should recommend `scan`, which should say where
    the list fails. Neither should quote the object.
    """
    keys = fill(server, 5)
    choke_on(server, [keys[3]], reason)
    async with server.api_client() as api, InformerFactory(api) as factory:
        factory.informer(evolve(NODEPOOLS, sensitive=sensitive))
        await asyncio.sleep(0.5)
    assert "python -m informer scan" in caplog.text
    error = (await cli("scan", str(NODEPOOLS), "-A")).error
    assert f"follows {keys[2]}; its error is: {reason[:25]}" in error
    assert "hunter2" not in error + caplog.text


@pytest.mark.parametrize("reason", DAMAGED_JSON)
async def test_invalid_json_of_an_authorizer_blames_no_object(cli, server, reason):
    """When an authorization webhook returns invalid JSON, `scan` should not look for a damaged object."""
    choke_on(server, fill(server, 3), f'Internal Server Error: "/apis/a.test/v1/nodepools": {reason}')
    assert "the list fails at" not in (await cli("scan", str(NODEPOOLS), "-A")).error


async def test_damaged_json_is_located_after_an_error_of_the_watch_cache(cli, server):
    """When the watch cache reports damaged JSON in a 429, as in Kubernetes 1.36, `scan` should search for the object."""
    keys = fill(server, 5)
    message = f"storage is (re)initializing: failed to list a.test/v1, Kind=NodePool: {DAMAGED_JSON[0]}"
    server.faults.add(match("list", NODEPOOLS), faults.status_answer(429, "TooManyRequests", message))
    choke_on(server, [keys[3]], DAMAGED_JSON[0])
    assert f"follows {keys[2]};" in (await cli("scan", str(NODEPOOLS), "-A")).error


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("padding", [0, 300_000], ids=["small", "cut off"])
@pytest.mark.parametrize("has_gate", [False, True])
async def test_object_without_a_kind_is_not_quoted(cli, server, has_gate, padding):
    """When the server quotes a stored object in its message or in a cause, `scan` should show only the reason."""
    reason = WITHOUT_KIND.format() + "x" * padding
    causes = [{"field": "/registry/nodepools/default/a", "message": reason}]
    gated = faults.status_answer(500, "StorageReadError", "failed to read one or more nodepools", causes=causes)
    server.faults.add(
        match("list", NODEPOOLS), gated if has_gate else faults.status_answer(500, "", reason), times=None
    )
    outcome = await cli("scan", str(NODEPOOLS), "-A")
    assert "Object 'Kind' is missing in {...}" in outcome.out + outcome.err
    assert "hunter2" not in outcome.out + outcome.err
