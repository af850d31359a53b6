"""A proxy's web page or JSON error with the status 200 is not an accepted eviction."""

import asyncio

import pytest

from eviction import DrainError, EvictionThrottle, Outcome, RefusalKind, drain, evict, evict_node
from informer.resources import PODS
from informer.testing import faults, match

CAUSE = "the response is a web page, probably from a proxy"
LOGIN = b'<!DOCTYPE html><input name="csrf" value="s3cret">'


@pytest.fixture
async def api(server):
    server.nodes(1)
    server.pod("n0")
    async with server.api_client() as api:
        yield api


def intercept(server, status, body):
    removal = match(resource=PODS, when=lambda request: request.verb in {"create", "delete"})
    return server.faults.add(removal, faults.Answer(status, body, content_type="text/html"), times=None)


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize("status", [200, 201, 203])
@pytest.mark.parametrize("body", [LOGIN, b"\r\n\t <html>", b"\xef\xbb\xbf<html>", b"<?xml?>\xff"])
async def test_web_page_is_a_transient_refusal(server, api, status, body):
    """When an eviction gets a 2xx with a web page, it should name that cause without quoting the page."""
    intercept(server, status, body)
    result = await evict(api, server.objects(PODS)[0])
    assert result.outcome is Outcome.REFUSED
    assert (result.refusal.kind, result.refusal.status, result.refusal.message) == (
        RefusalKind.TRANSIENT,
        status,
        CAUSE,
    )


@pytest.mark.quick_cases(4)
@pytest.mark.parametrize(
    "body",
    [
        b"",
        b" ",
        b"{}",
        b"null",
        b"ok <b>",
        b'"<"',
        b'{"status": "Success"}',
        b'{"kind": "Eviction"}',
        b'{"metadata": {}}',
    ],
)
async def test_any_other_2xx_is_an_eviction(server, api, body):
    """When an eviction gets a 2xx with any other body, as from a mock, it should count as accepted."""
    intercept(server, 200, body)
    assert (await evict(api, server.objects(PODS)[0])).outcome is Outcome.EVICTED


@pytest.mark.long
async def test_web_pages_are_throttled_and_explained(server, api):
    """When a controller calls `evict_node` twice a second behind such a proxy, it should back off, say why, and recover."""
    throttle = EvictionThrottle(clock=asyncio.get_running_loop().time)
    proxy = intercept(server, 200, LOGIN)
    pods = server.objects(PODS)
    for _ in range(1200):
        assert CAUSE in (await evict_node(api, "n0", pods, throttle=throttle)).message
        await asyncio.sleep(0.5)
    assert 20 <= proxy.hits <= 25
    server.faults.remove(proxy)
    await asyncio.sleep(30)
    await evict_node(api, "n0", pods, throttle=throttle)
    assert len(server.evicted) == 1


@pytest.mark.long
@pytest.mark.parametrize("disable_eviction", [False, True])
async def test_drain_reports_the_web_page(server, api, disable_eviction):
    """When a drain's evictions or deletions get a web page, it should name the cause and report no pod as evicted."""
    intercept(server, 200, LOGIN)
    preview = await drain(api, "n0", dry_run=True, disable_eviction=disable_eviction)
    with pytest.raises(DrainError, match=CAUSE) as raised:
        await drain(api, "n0", timeout=60, disable_eviction=disable_eviction)
    assert preview.nodes["n0"].evicted == raised.value.result.nodes["n0"].evicted == ()


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("body", [b'{"error": "login required"}', b'{"kind": "Status", "status": "Failure"}'])
@pytest.mark.parametrize("status", [200, 202])
async def test_gateways_json_is_a_transient_refusal(server, api, status, body):
    """When an eviction gets a 2xx with JSON that confirms nothing, it should not count as accepted, also in a drain."""
    intercept(server, status, body)
    assert (await evict(api, server.objects(PODS)[0])).refusal.kind is RefusalKind.TRANSIENT
    with pytest.raises(DrainError, match="does not confirm the eviction") as raised:
        await drain(api, "n0", timeout=60)
    assert "login" not in str(raised.value)
