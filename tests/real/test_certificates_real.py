"""Client certificates that expire, come from an unknown CA, or are renewed as the manual describes."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import yaml
from attrs import frozen

from informer import ApiListerWatcher, SyncError
from tests.clients import open_configured
from tests.real.clusters import Cluster
from tests.real.test_access_real import ShortWatches
from tests.real.watching import Counting, followed, until
from tests.security.renewing import LOGGERS, renewing
from tests.security.secrets import Outlet, logging_into
from tests.security.tls import Authority, Issued

pytestmark = pytest.mark.real

LIVES = (8.0, 48.0, 192.0)
"""Seconds that the first certificate lives: the informers have to be running by then, and on a slow machine need a longer one."""


@frozen
class Home:
    """Where an administrator keeps a kubeconfig that names two files, and where a rotating program puts them."""

    kubeconfig: Path

    @classmethod
    def make(cls, directory: Path, cluster: Cluster) -> Home:
        directory.mkdir()
        server = yaml.safe_load(cluster.kubeconfig.read_text())["clusters"][0]["cluster"]
        config = {
            "clusters": [{"name": "c", "cluster": server}],
            "users": [{"name": "u", "user": {"client-certificate": "user.crt", "client-key": "user.key"}}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        }
        made = cls(directory / "kubeconfig")
        made.kubeconfig.write_text(json.dumps(config))
        return made

    def install(self, issued: Issued) -> None:
        (self.kubeconfig.parent / "user.crt").write_bytes(issued.cert.read_bytes())
        (self.kubeconfig.parent / "user.key").write_bytes(issued.key.read_bytes())

    def renewing(self, api: Any, package: str) -> Callable[[], Awaitable[None]]:
        renew = renewing(package, self.kubeconfig)
        return lambda: renew(api)


def authority_of(cluster: Cluster, directory: Path) -> Authority:
    """That of the server's clients, whose key the control plane leaves beside its kubeconfig."""
    pki = cluster.kubeconfig.parent / "pki"
    root = Issued(pki / "ca.crt", pki / "ca.key")
    if not root.key.exists():
        pytest.skip(f"{root.key} is not there: nobody can issue certificates for that server")
    directory.mkdir()
    return Authority(root, directory)


async def test_watch_resumes_after_an_expired_certificate_is_renewed(
    core: Cluster, package: str, tmp_path: Path
) -> None:
    """When the client certificate expires, the informer should report the 401 and keep its cache until the certificate
    is renewed, and then resume without a relist.
    """
    widgets, namespace = await core.widgets(), await core.namespace()
    for name in ("a", "b"):
        await core.create(widgets, {"metadata": {"name": name, "namespace": namespace}, "spec": {}})
    authority, home = authority_of(core, tmp_path / "authority"), Home.make(tmp_path / "home", core)
    second = authority.issue("second", subject="/O=system:masters")
    outlet = Outlet()
    for life in LIVES:
        first = authority.issue(f"first-{life:.0f}", subject="/O=system:masters", seconds=life)
        home.install(first)
        with logging_into(outlet, *LOGGERS):
            async with (
                await open_configured(package, str(home.kubeconfig)) as one,
                await open_configured(package, str(home.kubeconfig)) as other,
            ):
                fresh, stale = Counting(one), Counting(other)
                watchful = ApiListerWatcher(fresh, widgets, on_unauthorized=home.renewing(one, package))
                async with (
                    followed(ShortWatches(watchful), fresh, synced=False) as seen,
                    followed(ShortWatches(ApiListerWatcher(stale, widgets)), stale, synced=False) as left_behind,
                ):
                    with suppress(SyncError):
                        for each in (seen, left_behind):
                            await each.informer.wait_for_sync(timeout=life)
                    home.install(second)
                    if fresh.statuses[401] or {seen.state, left_behind.state} != {"live"}:
                        continue
                    await left_behind.failing("401 Unauthorized: watch widgets")
                    await until(lambda fresh=fresh: fresh.statuses[401])  # its watch may have begun a little later
                    await core.create(widgets, {"metadata": {"name": "c", "namespace": namespace}, "spec": {}})
                    await seen.in_step(core.client)
                    assert fresh.statuses[401] == 1
                    outlet.take(left_behind.informer.health)
                    assert {obj.name for obj in left_behind.informer.lister.list()} == {"a", "b"}, "still to be read"
                    await home.renewing(other, package)()
                    await left_behind.in_step(core.client)
                    assert left_behind.states[-3:] == ["live", "failing", "live"]
                    assert (fresh.verbs["list"], stale.verbs["list"]) == (1, 1)
        break
    else:
        pytest.fail(f"no informer was running within {LIVES[-1]:.0f} s")
    for issued in (first, second):
        assert not issued.leaks(outlet.texts)
    assert any("401 Unauthorized" in text and "in a row" in text and "\n" not in text for text in outlet.texts)


async def test_certificate_from_an_unknown_ca_is_reported_as_401(core: Cluster, package: str, tmp_path: Path) -> None:
    """When the server does not trust the client certificate's CA, the informer should report a 401 and not a connection
    error.
    """
    widgets, home = await core.widgets(), Home.make(tmp_path / "home", core)
    home.install(await asyncio.to_thread(lambda: Authority.create(tmp_path / "unknown").issue("nobody")))
    async with await open_configured(package, str(home.kubeconfig)) as api:
        counted = Counting(api)
        async with followed(ApiListerWatcher(counted, widgets), counted, synced=False) as seen:
            with pytest.raises(SyncError, match="401 Unauthorized"):
                await seen.informer.wait_for_sync()
            home.install(authority_of(core, tmp_path / "authority").issue("known", subject="/O=system:masters"))
            await home.renewing(api, package)()
            await seen.in_step(core.client)


async def test_certificate_renewal_during_a_watch_needs_no_relist(core: Cluster, package: str, tmp_path: Path) -> None:
    """When an informer's client certificate is renewed during a watch, the informer should keep receiving events
    without a relist.
    """
    widgets, namespace = await core.widgets(), await core.namespace()
    authority, home = authority_of(core, tmp_path / "authority"), Home.make(tmp_path / "home", core)
    home.install(authority.issue("first", subject="/O=system:masters"))
    async with await open_configured(package, str(home.kubeconfig)) as api:
        counted = Counting(api)
        async with followed(ApiListerWatcher(counted, widgets), counted) as seen:
            await until(lambda: counted.verbs["watch"])
            home.install(authority.issue("second", subject="/O=system:masters"))
            await home.renewing(api, package)()
            await core.create(widgets, {"metadata": {"name": "a", "namespace": namespace}, "spec": {}})
            await until(lambda: f"{namespace}/a" in seen.informer.lister)
            assert counted.verbs["list"] == 1
