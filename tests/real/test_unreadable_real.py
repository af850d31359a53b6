"""Objects that a real server cannot convert or decrypt: the informer says so, and `scan` names them."""

import asyncio
import base64
import json
import shlex
import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from aiohttp import web
from attrs import evolve

from informer import InformerFactory, InformerOptions, Resource
from informer._cli.main import execute
from informer._cli.parser import parse
from tests.docs.pages import page, tables
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, wait_until
from tests.real.servers import OwnServer, own_server

pytestmark = [pytest.mark.real, pytest.mark.one_client]

SECRETS = Resource("", "v1", "secrets", kind="Secret")
STORED = Resource("unreadable.test", "v1", "widgets", kind="Widget")
CONVERTED = evolve(STORED, version="v2")


def coded(data: bytes) -> str:
    return base64.b64encode(data).decode()


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[OwnServer]:
    providers = [{"aesgcm": {"keys": [{"name": "present", "secret": coded(b"k" * 32)}]}}]
    head = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration"}
    file = tmp_path_factory.mktemp("encryption") / "configuration.json"
    file.write_text(json.dumps({**head, "resources": [{"resources": ["secrets"], "providers": providers}]}))
    with own_server("cluster", f"--encryption-provider-config={shlex.quote(str(file))}", controllers=False) as running:
        yield running


async def convert(request: web.Request) -> web.Response:
    review = await request.json()
    asked = review.pop("request")
    objects = [one | {"apiVersion": asked["desiredAPIVersion"]} for one in asked["objects"]]
    failed = any(one["spec"]["size"] == "huge" for one in objects)
    result = {"status": "Failed", "message": "no such size"} if failed else {"status": "Success"}
    return web.json_response(
        review | {"response": {"uid": asked["uid"], "result": result, "convertedObjects": objects}}
    )


@asynccontextmanager
async def widgets_with_webhook(server: OwnServer, cluster: Cluster, handler: Any = convert) -> AsyncIterator[None]:
    pki, tls, app = server.directory / "pki", ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), web.Application()
    tls.load_cert_chain(pki / "server.crt", pki / "server.key")
    app.router.add_post("/", handler)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
        hook = {"url": f"https://127.0.0.1:{runner.addresses[0][1]}/", "caBundle": coded((pki / "ca.crt").read_bytes())}
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        spec = {
            "group": STORED.group,
            "scope": "Namespaced",
            "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{"name": v, "served": True, "storage": v == "v1", "schema": schema} for v in ("v1", "v2")],
            "conversion": {
                "strategy": "Webhook",
                "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": hook},
            },
        }
        await cluster.install({"metadata": {"name": f"widgets.{STORED.group}"}, "spec": spec}, STORED)
        await cluster.discovered(CONVERTED)
        yield
    finally:
        await runner.cleanup()


async def scan(cluster: Cluster, capsys: pytest.CaptureFixture[str], *arguments: str) -> dict[str, Any]:
    """The bad objects by name."""
    code = await execute(parse(["scan", *arguments, "-o", "json", "--kubeconfig", str(cluster.kubeconfig)]))
    printed = capsys.readouterr()
    assert code != 2, printed.err
    assert "may be more" not in printed.err
    bad = {one["name"]: one for one in json.loads(printed.out)["bad"]}
    assert code == bool(bad)
    return bad


async def test_scan_finds_the_object_that_fails_conversion(
    server: OwnServer, capsys: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    """When a conversion webhook fails for one object, the informer should log a suggestion to run `python -m informer
    scan`. That scan should find the object and print a command with which the user can fix it.
    """
    async with (
        server.cluster() as cluster,
        widgets_with_webhook(server, cluster),
        InformerFactory(cluster.client, options=InformerOptions(relist_period=2)) as factory,
    ):
        for number in range(20):
            metadata = {"name": f"w{number}", "namespace": "default"}
            await cluster.create(STORED, {"metadata": metadata, "spec": {"size": "small"}})
        informer = factory.informer(CONVERTED)
        await informer.wait_for_sync(timeout=GIVE_UP_SECONDS)
        await cluster.patch(STORED, "w7", {"spec": {"size": "huge"}}, namespace="default")
        async with asyncio.timeout(GIVE_UP_SECONDS):
            while f"`python -m informer scan {CONVERTED} -A`" not in caplog.text:  # noqa: ASYNC110 - another process
                await asyncio.sleep(0.1)

        bad = await scan(cluster, capsys, str(CONVERTED), "-A")
        assert [*bad] == ["w7"]
        assert (informer.health.state, informer.health.quarantined, len(informer.lister)) == ("failing", 0, 20)

        await cluster.shell(f"KUBE_EDITOR='sed -i s/huge/large/' {bad['w7']['commands'][0]}")
        await informer.wait_until(
            "default/w7", lambda obj: obj is not None and obj["spec"]["size"] == "large", timeout=GIVE_UP_SECONDS
        )


async def test_scan_finds_every_secret_that_cannot_be_decrypted(
    server: OwnServer, capsys: pytest.CaptureFixture[str]
) -> None:
    """When the encryption-at-rest key of several Secrets is lost, `scan` should name all of those Secrets, although the
    server's error names only the first.
    """
    lost = [coded(f"/registry/secrets/{key}".encode()) for key in ("default/b", "default/c", "kube-public/e")]
    async with server.cluster() as cluster:
        for name in "ad":
            await cluster.create(SECRETS, {"metadata": {"name": name, "namespace": "default"}})
        for key in lost:
            server.api.etcd("put", {"key": key, "value": coded(b"k8s:enc:aesgcm:v1:lost:" + b"x" * 60)})
        assert [*await scan(cluster, capsys, "secrets.v1", "-A")] == ["b", "c", "e"]
        assert [*await scan(cluster, capsys, "secrets.v1", "-n", "default", "-l", "app")] == ["b", "c"]
        for key in lost:
            server.api.etcd("deleterange", {"key": key})
        assert not await scan(cluster, capsys, "secrets.v1", "-A")


@pytest.fixture
def gated_server(gate: bool) -> Iterator[OwnServer]:
    # Without the watch cache, a list shows the webhook's failure and its recovery immediately.
    flags = f"--feature-gates=AllowUnsafeMalformedObjectDeletion={gate} --watch-cache=false"
    with own_server("cluster", flags, controllers=False) as running:
        yield running


@pytest.mark.parametrize(("gate", "exit_code"), [(False, 2), (True, 1)])
async def test_scan_advises_no_deletion_of_intact_objects(gated_server, capsys, exit_code):
    """When a conversion webhook is broken and the stored version is not served, `scan` should show the webhook's error
    and advise no deletion. Once the webhook is repaired, every object should be readable again.
    """
    is_broken = False

    async def webhook(request):
        return web.Response(status=500, text="out of order") if is_broken else await convert(request)

    async def stored_version_is_hidden():
        return len((await cluster.request("GET", f"/apis/{STORED.group}"))["versions"]) == 1

    async with gated_server.cluster() as cluster, widgets_with_webhook(gated_server, cluster, webhook):
        bodies = [{"metadata": {"name": name, "namespace": "default"}, "spec": {"size": name}} for name in "abc"]
        created = [await cluster.create(CONVERTED, body) for body in bodies]
        patch = json.dumps([{"op": "replace", "path": "/spec/versions/0/served", "value": False}])
        await cluster.kubectl("patch", "crd", f"widgets.{STORED.group}", "--type=json", "-p", patch)
        await wait_until(stored_version_is_hidden)

        is_broken = True
        assert (
            await execute(parse(["scan", str(CONVERTED), "-A", "--kubeconfig", str(cluster.kubeconfig)])) == exit_code
        )
        printed = "".join(capsys.readouterr())
        words = ("conversion webhook for", "out of order", "may be intact", "delet", "etcdctl")
        assert [word in printed for word in words] == [True, True, True, False, False], printed

        is_broken = False
        assert not await scan(cluster, capsys, str(CONVERTED), "-A")
        assert [await cluster.get(CONVERTED, name, namespace="default") for name in "abc"] == created


DAMAGES = {
    "unexpected end of JSON input": lambda value: value[:-20],
    "invalid character": lambda value: value.replace(b'"spec":', b'"spec"x'),
    "'Kind' is missing": lambda value: value.replace(b'"kind":', b'"lost":'),
    "is unstructured": lambda value: value.replace(b'"apiVersion":', b'"lost":'),
    "invalid metadata": lambda value: value.replace(b'"metadata":', b'"metadata":1,"lost":'),
}


def runbook_verdict(printed):
    """Return the column "Stored data" of the runbook's first row that matches the reason in the output of `scan`."""
    rows = tables(page("on-call"))["An object that the server cannot read"]
    reason = printed.partition("The stored data may be intact")[0]
    return next(row[1] for row in rows if any(words in reason for words in row[0].split("`")[1::2]))


@pytest.mark.parametrize(("gate", "place"), [(False, "follows default/a;"), (True, "widgets/default/b:")])
async def test_scan_locates_damaged_json_without_quoting_it(gated_server, capsys, place):
    """When a custom object's stored JSON is damaged, `scan` should locate it without printing its content. When a
    conversion webhook returns invalid JSON, the runbook should call the objects intact.
    """

    async def webhook(_request):
        return web.Response(text='{"cut off', content_type="application/json")

    async def output_of_scan(resource):
        assert await execute(parse(["scan", str(resource), "-A", "--kubeconfig", str(cluster.kubeconfig)]))
        return " ".join("".join(capsys.readouterr()).split())

    async with gated_server.cluster() as cluster, widgets_with_webhook(gated_server, cluster, webhook):
        for name in "abc":
            await cluster.create(STORED, {"metadata": {"name": name, "namespace": "default"}, "spec": {"a": "hunter2"}})
        assert runbook_verdict(await output_of_scan(CONVERTED)) == "Intact"

        key, intact = stored_value(gated_server, "b")
        for reason, damage in DAMAGES.items():
            gated_server.api.etcd("put", {"key": key, "value": coded(damage(intact))})
            printed = await output_of_scan(STORED)
            assert [words in printed for words in (reason, place, "hunter2")] == [True, True, False], printed
            assert runbook_verdict(printed) == "May be intact"

        # The runbook's confirmation fails for the damaged object, and not for the one that "the list fails" names.
        get = f"kubectl -n default get {STORED}"
        assert "Error from server" in await cluster.shell(f"{get} a && ! {get} b 2>&1")


def stored_value(server, name):
    key = coded(f"/registry/{STORED.group}/widgets/default/{name}".encode())
    return key, base64.b64decode(server.api.etcd("range", {"key": key})["kvs"][0]["value"])
