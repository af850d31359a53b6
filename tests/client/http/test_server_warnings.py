"""What the server says in Warning headers reaches the log, once."""

import json

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from multidict import CIMultiDict

from informer import ApiListerWatcher, ListOptions, Resource, connect_from_data
from informer._client.http.server_warnings import REMEMBERED, log_warnings
from informer.testing import FakeApiServer, faults, match
from tests.clients import CLIENTS, open_client
from tests.sending import request

WIDGETS = Resource("example.test", "v1", "widgets", kind="Widget")


async def test_repeated_warning_is_logged_once_per_resource(caplog):
    """When the API server repeats a Warning header such as "v1 is deprecated" on several requests for the same resource
    type, the client should log it only once.
    """
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        for verb, header in (
            ("list", '299 - "v1 is deprecated", 110 proxy "stale"'),
            ("patch", r'299 - "unknown field \"a, b\"", 299 - "hunter2 is weak"'),
        ):
            answer = faults.Answer(
                200, {"metadata": {"resourceVersion": "2"}, "items": []}, headers={"Warning": header}
            )
            server.faults.add(match(verb), answer, times=None)
        for name in "ab":
            await ApiListerWatcher(api, WIDGETS, namespace=name).list(ListOptions())
            await request(api, "PATCH", WIDGETS.path(name, name), body={}, timeout=5, sensitive=True)
    assert [line.partition("warns: ")[2] for line in caplog.messages] == [
        "v1 is deprecated",
        'unknown field "a, b"',
        "(not shown: the resource is sensitive)",
    ]


def test_least_recently_seen_warning_is_forgotten(caplog):
    """When the server sends more distinct Warning headers than `log_warnings` remembers for deduplication, the least
    recently seen warning should be logged again if it recurs. A warning in every response should be logged only once.
    """
    for number in (*range(REMEMBERED), 0):
        headers = CIMultiDict([("Warning", '299 - "always"'), ("Warning", f'299 - "{number}"')])
        log_warnings(caplog, "GET", "/version", headers, sensitive=False)
    assert (caplog.text.count("warns: always"), caplog.text.count("warns: 0\n")) == (1, 2)


def test_unknown_field_of_many_items_is_logged_once(caplog):
    """When the server warns of the same unknown field in each item of a list, it should log only the first."""
    headers = CIMultiDict(("Warning", f'299 - "unknown field \\"status.pools[{n}].note\\""') for n in range(100))
    log_warnings(caplog, "PATCH", "/apis/a/v1/pools", headers, sensitive=False)
    assert [line.partition("warns: ")[2] for line in caplog.messages] == ['unknown field "status.pools[0].note"']


def our_client(url):
    context = {"name": "a", "context": {"cluster": "a"}}
    cluster = {"name": "a", "cluster": {"server": url}}
    return connect_from_data(json.dumps({"clusters": [cluster], "contexts": [context]}), "a")


@pytest.mark.parametrize("package", [None, *CLIENTS])
@pytest.mark.parametrize("texts", [[f"f{number}" for number in range(300)], ["x" * 16_500]], ids=["many", "long"])
async def test_response_with_the_most_warnings_is_read(caplog, package, texts):
    """When a stored write has 300 warnings, or one of 16 kB, our own client and the caller's should return the response."""

    async def respond(_request):
        return web.json_response({}, headers=[("Warning", f'299 - "{text}"') for text in texts])

    async with RawTestServer(respond) as server:
        url = f"http://{server.host}:{server.port}"
        async with open_client(package, url) if package else our_client(url) as api:
            assert await request(api, "POST", WIDGETS.path("a"), body={}, timeout=5) == b"{}"
    assert caplog.text.count("the server warns") == len(texts)
