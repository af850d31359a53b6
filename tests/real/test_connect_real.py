"""`informer.connect` on real API servers, which report the authenticated user, compared with kubectl."""

import asyncio
import base64
import json
import os
import random
import subprocess
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from kubernetes_asyncio.client import CoreV1Api
from kubernetes_asyncio.watch import Watch

from informer import ApiError, ApiListerWatcher, ConfigError, InformerFactory, ListOptions, Resource, connect
from informer._codec import kube_yaml
from informer.controller import LeaderElector
from tests.kubeconfigs import V1, Plugin, data, isolate, write
from tests.processes import finished
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, may_read, token_of, wait_until
from tests.real.test_certificates_real import authority_of
from tests.real.watching import until
from tests.sending import request

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]

CONFIG_MAPS = Resource.parse("configmaps.v1")
SECRETS = Resource("", "v1", "secrets", kind="Secret")
EXAMPLES = int(os.environ.get("INFORMER_FAULT_EXAMPLES") or 80)


@pytest.fixture
def path(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    isolate(monkeypatch, tmp_path)
    return tmp_path / "config"


def entry(cluster: Cluster, kind: str) -> dict[str, Any]:
    """The `cluster` of a server's kubeconfig, or the `user` who administers it."""
    return dict(yaml.safe_load(cluster.kubeconfig.read_text())[f"{kind}s"][0][kind])


async def kubectl(*arguments: str) -> Any:
    """The output of kubectl in this process's environment; None if it fails."""
    process = await asyncio.create_subprocess_exec(
        "kubectl", *arguments, "-o=json", stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE
    )
    output, _ = await finished(process, GIVE_UP_SECONDS)
    return None if process.returncode else json.loads(output)


async def whoami(api: Any) -> Any:
    path = "/apis/authentication.k8s.io/v1/selfsubjectreviews"
    return json.loads(await request(api, "POST", path, body={}, timeout=GIVE_UP_SECONDS))["status"]["userInfo"]


async def test_impersonation_in_the_kubeconfig_limits_the_permissions(core: Cluster, path: Path) -> None:
    """When an administrator's kubeconfig impersonates a service account, the client should have only that account's
    RBAC permissions.
    """
    leases = {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["get", "create", "update"]}
    async with connect(await core.account(leases, may_read(CONFIG_MAPS))) as api:
        name = (await whoami(api))["username"]
    namespace = name.split(":")[2]
    async with connect(write(path, entry(core, "cluster"), me=entry(core, "user") | {"as": name})) as api:
        async with Watch() as watch:
            event = await anext(watch.stream(CoreV1Api(api).list_namespaced_config_map, namespace))
            assert event["object"].metadata.name == "kube-root-ca.crt"
        async with asyncio.timeout(GIVE_UP_SECONDS), LeaderElector(api, "lease", namespace=namespace).lead():
            pass
        with pytest.raises(ApiError, match="403"):
            await ApiListerWatcher(api, SECRETS, namespace=namespace).list(ListOptions())
        refused: Any = await CoreV1Api(api).list_namespaced_secret(namespace, watch=True, _preload_content=False)
        assert refused.status == 403
        assert f'User "{name}" cannot watch' in (await refused.json())["message"]


async def test_revoked_token_is_replaced_without_a_failed_request(core: Cluster, path: Path) -> None:
    """When a token from a file or an exec plugin is revoked, the client should load the next token without failing a
    request.
    """
    namespace = await core.namespace()
    accounts = Resource("", "v1", "serviceaccounts", kind="ServiceAccount")
    await core.create(accounts, {"metadata": {"name": "robot", "namespace": namespace}})
    await core.create(SECRETS, {"metadata": {"name": "first", "namespace": namespace}})
    issue = ("create", "token", "robot", "-n", namespace)
    first = (await core.kubectl(*issue, "--bound-object-kind=Secret", "--bound-object-name=first")).strip()
    second = (await core.kubectl(*issue)).strip()
    plugin, admin = Plugin(path.with_name("plugin"), token=first), Plugin(path.with_name("admin"), token="admin-token")
    path.with_name("token").write_text(f"{first}\n")
    write(path, entry(core, "cluster"), admin=admin.user, file={"tokenFile": "token"}, plugin=plugin.user)
    async with connect(path, "file") as by_file, connect(path, "plugin") as by_plugin:
        before = await whoami(by_file)
        path.with_name("token").write_text(f"{second}\n")
        plugin.answers(token=second)
        await core.delete(SECRETS, "first", namespace=namespace)

        async def renewed() -> bool:  # the server remembers a token for 10 s
            await asyncio.sleep(0.5)
            users = await asyncio.gather(*map(whoami, [by_file, by_plugin] * 3))
            assert {user["username"] for user in users} == {f"system:serviceaccount:{namespace}:robot"}
            return all(user["extra"] != before["extra"] for user in users)  # it has the token's ID

        await wait_until(renewed)
    assert (len(plugin.calls), len(admin.calls)) == (2, 0)


async def test_plugin_certificate_is_replaced_without_closing_watches(cluster: Cluster, path: Path) -> None:
    """When an exec plugin's certificate is rejected or expires, the client should fetch a new certificate without
    closing watches that are already open.
    """
    authority = authority_of(cluster, path.with_name("authority"))
    widgets, namespace = await cluster.widgets(), await cluster.namespace()

    def issue(seconds: float) -> dict[str, str]:
        made = authority.issue("robot", subject="/O=system:masters", seconds=seconds)
        return {"clientCertificateData": made.cert.read_text(), "clientKeyData": made.key.read_text()}

    plugin = Plugin(path.with_name("plugin"), **issue(-60))
    async with connect(write(path, entry(cluster, "cluster"), me=plugin.user)) as api, InformerFactory(api) as factory:
        plugin.answers(**issue(3600), expirationTimestamp="2000-01-01T00:00:00Z")
        watch: Any = await api.call_api(f"{widgets.path()}?watch=1&resourceVersion=0", "GET", _preload_content=False)
        assert (watch.status, len(plugin.calls)) == (200, 2)
        plugin.answers(**issue(3600))
        informer = factory.informer(widgets)
        await factory.wait_for_sync(timeout=GIVE_UP_SECONDS)
        await cluster.create(widgets, {"metadata": {"name": "later", "namespace": namespace}})
        await until(lambda: len(informer.lister) == 1)
        assert b'"later"' in await asyncio.wait_for(watch.content.readline(), GIVE_UP_SECONDS)
        watch.close()
    assert len(plugin.calls) == 3


@pytest.mark.parametrize("provide", [True, False])
async def test_plugin_receives_the_same_input_as_from_kubectl(core: Cluster, path: Path, provide: bool) -> None:
    """When an exec plugin runs with or without `provideClusterInfo`, it should receive the same input as from kubectl."""
    plugin = Plugin(path.with_name("plugin"), token="viewer-token")
    plugin.user["exec"]["provideClusterInfo"] = provide
    cluster = entry(core, "cluster") | {"certificate-authority": "ca", "tls-server-name": "localhost"}
    path.with_name("ca").write_bytes(base64.b64decode(cluster.pop("certificate-authority-data")))
    cluster["extensions"] = [
        {"name": n, "extension": {"for": n}} for n in ("other", "client.authentication.k8s.io/exec")
    ]
    async with connect(write(path, cluster, me=plugin.user)) as api:
        assert await whoami(api) == (await kubectl("auth", "whoami", f"--kubeconfig={path}"))["status"]["userInfo"]
    ours, theirs = plugin.calls
    assert ours == theirs


class Generator:
    """Makes kubeconfigs in three folders. In each of them the same relative paths lead to another user's credentials."""

    NAMES = ("a", "2024-01-01")
    ODD: tuple[Any, ...] = (None, None, "", 7, True, [], {}, ["s3cret"], {"x": "s3cret"}, "junk")

    def __init__(self, core: Cluster, home: Path, tokens: list[str]) -> None:
        self.cluster = entry(core, "cluster")
        self.tokens = tokens
        self.folders = [home / ".kube", home / "team", home / "my own"]
        url = self.cluster["server"]
        self.servers = [url, f"{url}/", url.replace("127.0.0.1", "localhost")]
        authority = authority_of(core, home / "authority")
        for number, (folder, token) in enumerate(zip(self.folders, tokens, strict=True)):
            folder.mkdir()
            issued = authority.issue(f"user-{number}", subject="/O=system:masters")
            issued.cert.rename(folder / "crt")
            issued.key.rename(folder / "key")
            (folder / "ca").write_bytes(base64.b64decode(self.cluster["certificate-authority-data"]))
            (folder / "token").write_text(f"{token}\n")
            answer = json.dumps({"apiVersion": V1, "kind": "ExecCredential", "status": {"token": "%s"}})
            (folder / "login").write_text(f"#!/bin/sh\nprintf '{answer}' \"${{TOKEN:-{token}}}\"")
            (folder / "login").chmod(0o700)

    def file(self, rng: random.Random) -> Any:
        content: dict[str, Any] = {"current-context": rng.choice([*self.NAMES * 2, ""]), "kind": "Config"}
        for kind, make in (("cluster", self._cluster), ("user", self._user), ("context", self._context)):
            names = rng.sample(self.NAMES, rng.choice([0, 1, 2, 2, 2, 2]))
            content[f"{kind}s"] = [{"name": name, kind: make(rng)} for name in names] or None
        return content

    def _cluster(self, rng: random.Random) -> Any:
        trust: Any = rng.choice([self.cluster, {"certificate-authority": "ca"}, {"insecure-skip-tls-verify": True}])
        return trust | {"server": rng.choice([*self.servers, f"{self.servers[0]}/{rng.random()}"])}

    def _context(self, rng: random.Random) -> Any:
        return {
            "cluster": rng.choice(self.NAMES),
            "user": rng.choice(self.NAMES),
            "namespace": rng.choice(["", *"xyz"]),
        }

    def _user(self, rng: random.Random) -> Any:
        folder = rng.choice(self.folders)
        variables = rng.choice([None, [{"name": "TOKEN", "value": rng.choice(self.tokens)}]])
        certificates = [
            {"client-certificate": "crt", "client-key": "./key"},
            {"client-certificate-data": data(folder / "crt"), "client-key-data": data(folder / "key")},
        ]
        kinds: list[Any] = [
            {"token": rng.choice(self.tokens)},
            {"tokenFile": rng.choice(["token", "../team/token", str(folder / "token"), "missing"])},
            {"exec": {"apiVersion": V1, "command": "./login", "interactiveMode": "Never", "env": variables}},
            rng.choice(certificates),
        ]
        user = rng.choice(kinds) | rng.choice(kinds)
        if rng.random() < 0.3:
            user |= {"as": "zoë", "as-uid": "7", "as-groups": ["a, b", "c"], "as-user-extra": {"x.test/é%": ["1", "2"]}}
        return user

    def damage(self, rng: random.Random, content: Any) -> tuple[str, str]:
        """Return a file with one odd value, and the same with that value in the type that kubectl demands."""

        def places(value: Any) -> Iterator[tuple[Any, Any]]:
            for key in value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ():
                yield value, key
                yield from places(value[key])

        holder, key = rng.choice(list(places(content)))
        was, odd = holder[key], rng.choice(self.ODD)
        holder[key] = odd
        damaged = json.dumps(content)
        holder[key] = "7" if odd == 7 and isinstance(was, str) and not str(key).endswith(("kind", "-data")) else None
        return damaged, json.dumps(content)


async def target_of_kubectl(flags: list[str], context: str | None) -> tuple[str, str, str] | None:
    """The context, server and namespace that kubectl takes; None if it cannot read the files. Contacts no server."""
    # --minify refuses a context whose user is missing, which other commands accept.
    view = await kubectl("config", "view", "--minify", *flags) or await kubectl("config", "view", *flags)
    if view is None:
        return None
    contexts, clusters = ({one["name"]: one[kind] for one in view[f"{kind}s"] or ()} for kind in ("context", "cluster"))
    name = context or view["current-context"]
    chosen = contexts.get(name, {})
    return (
        name,
        clusters.get(chosen.get("cluster"), {}).get("server", "").rstrip("/"),
        chosen.get("namespace", "default"),
    )


@pytest.mark.exhaustive
async def test_generated_kubeconfigs_resolve_as_in_kubectl(
    core: Cluster, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When `KUBECONFIG` lists randomly generated files, `informer.connect` should choose the same cluster and user as
    kubectl. It may fail only if kubectl cannot authenticate either, and then with a one-line ConfigError that contains
    no credentials.
    """
    home = path.parent
    generator = Generator(core, home, ["admin-token", "viewer-token", token_of(await core.account())])
    monkeypatch.chdir(home)
    monkeypatch.setenv("KUBERNETES_MASTER", generator.servers[0])  # in place of kubectl's default, localhost:8080
    outcomes = Counter[str]()
    for seed in range(EXAMPLES):
        rng = random.Random(seed)
        files = {folder / "config": generator.file(rng) for folder in generator.folders}
        names = [rng.choice([str(file), str(file.relative_to(home))]) for file in files]
        monkeypatch.setenv("KUBECONFIG", os.pathsep.join(rng.sample([*names, "no/config", ""], rng.randint(0, 5))))
        named, context = rng.choice([*names, *[None] * 15]), rng.choice([*generator.NAMES, None, None, None])
        flags = [f"--{flag}={value}" for flag, value in (("kubeconfig", named), ("context", context)) if value]
        for file, content in files.items():
            file.write_text(kube_yaml.dump(content).replace("'2024-01-01'", "2024-01-01"))
        meant = None
        if seed % 2:
            file = rng.choice(list(files))
            damaged, well_typed = generator.damage(rng, files[file])
            file.write_text(well_typed)
            meant = await target_of_kubectl(flags, context)
            file.write_text(damaged)
        target = await target_of_kubectl(flags, context)
        review = await kubectl("auth", "whoami", *flags) if target and target[1] in generator.servers else None
        try:
            async with connect(named, context) as api:
                # Every wrong type stops kubectl; we go on where it is not used or its meaning is plain.
                assert (api.context, api.configuration.host, api.namespace) == (target or meant), seed
                assert not review or await whoami(api) == review["status"]["userInfo"], seed
                outcomes["same user" if review else "same cluster"] += 1
        except ConfigError as error:
            text = str(error)
            assert not review, (seed, text)
            assert (text.isprintable(), "/config" in text, "; " in text) == (True, True, True), (seed, text)
            assert not any(secret in text for secret in ("s3cret", "LS0t", *generator.tokens)), seed
            outcomes["error"] += 1
    assert min(outcomes["same user"], outcomes["error"]) >= EXAMPLES // 10, outcomes
