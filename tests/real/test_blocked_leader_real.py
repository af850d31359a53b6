"""A leader whose event loop is blocked, on a real server with TLS, client certificates and a proxy."""

import asyncio
import time
from unittest import mock
from urllib.parse import urlsplit

import pytest
import yaml

from informer import connect
from informer._client.http.direct import DirectClient
from informer.controller import NotLeaderError
from tests.clients import open_configured
from tests.controller.leaderelection.short_terms import LONG_BLOCK, Fatal, elector
from tests.controller.operating import LEASES
from tests.security.tls import proxy_to

pytestmark = pytest.mark.real

PROXY_PASSWORD = {"Proxy-Authorization": "Basic bWU6cEBzcw=="}


def on_another_loop(coroutine):
    """Run a coroutine that blocks its event loop, without blocking the test's."""
    return asyncio.to_thread(asyncio.run, coroutine)


async def survive_a_block(api, namespace):
    fatal = Fatal()
    async with elector(api, fatal, namespace=namespace).lead() as leadership:
        time.sleep(LONG_BLOCK)  # noqa: ASYNC251
        leadership.check()
    assert fatal.reasons == []


@pytest.mark.parametrize("has_proxy", [False, True], ids=["direct", "proxy"])
@pytest.mark.parametrize("client", ["connect", "own"])
async def test_blocked_leader_keeps_its_lease(core, client, has_proxy, tmp_path):
    """When a leader blocks its event loop for longer than the Lease lasts, it should keep the Lease, also through a
    proxy that needs a password.
    """
    namespace, tunnels = await core.namespace(), []
    config = yaml.safe_load(core.kubeconfig.read_text())
    cluster = config["clusters"][0]["cluster"]

    async def lead(proxy):
        if client == "own":
            async with await open_configured(core.package, str(core.kubeconfig)) as api:
                if proxy:
                    api.configuration.proxy, api.configuration.proxy_headers = f"http://{proxy}", PROXY_PASSWORD
                await survive_a_block(api, namespace)
            return
        if proxy:
            cluster["proxy-url"] = f"http://me:p%40ss@{proxy}"
        (tmp_path / "config").write_text(yaml.safe_dump(config))
        async with connect(tmp_path / "config") as api:
            await survive_a_block(api, namespace)

    async with proxy_to(urlsplit(cluster["server"]).port, tunnels) as proxy:
        await on_another_loop(lead(proxy if has_proxy else None))
    assert len(tunnels) >= 2 if has_proxy else tunnels == []  # one for the loop, and one for the thread


@pytest.mark.one_client
async def test_thread_does_not_recreate_a_lease(core):
    """When the Lease is deleted between the thread's read and its write, the write should not create it again."""
    namespace, fatal = await core.namespace(), Fatal()
    loop, path = asyncio.get_running_loop(), LEASES.path(namespace, "operator")
    request = DirectClient.request

    def delete_first(self, route, method, *args, **kwargs):
        if method == "PUT":
            asyncio.run_coroutine_threadsafe(core.request("DELETE", path), loop).result()
        return request(self, route, method, *args, **kwargs)

    async def lead():
        async with connect(core.kubeconfig) as api, elector(api, fatal, namespace=namespace).lead():
            fatal.wait()
            await asyncio.sleep(60)

    with mock.patch.object(DirectClient, "request", delete_first), pytest.raises(NotLeaderError):
        await on_another_loop(lead())
    assert (await core.request("GET", LEASES.path(namespace)))["items"] == []
