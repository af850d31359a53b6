"""How `informer.connect` selects a cluster and reports an invalid kubeconfig. No test here sends a request."""

import json
import os
import pickle
from pathlib import Path
from typing import Any

import pytest

import informer.testing
from informer import ConfigError, connect
from tests.kubeconfigs import NOWHERE, V1, data, failure, isolate, write

AUTHORITY = Path(informer.testing.__file__).with_name("authority.pem")


@pytest.fixture(autouse=True)
def _isolated(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    isolate(monkeypatch, tmp_path)


@pytest.fixture
def pod(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """The folder of a service account."""
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "::1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "1")
    monkeypatch.setattr("informer._client.connection.kubeconfig._SERVICE_ACCOUNT", str(tmp_path))
    AUTHORITY.copy(tmp_path / "ca.crt")
    (tmp_path / "token").write_text("of-the-pod\n")
    (tmp_path / "namespace").write_text("mine\n")
    return tmp_path


async def chosen(kubeconfig: str | Path | None = None, context: str | None = None) -> tuple[Any, ...]:
    async with connect(kubeconfig, context) as api:
        return api.context, api.configuration.host, api.configuration.api_key.get("BearerToken"), api.namespace


async def test_path_argument_overrides_the_environment_and_home(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """When several kubeconfigs exist, `informer.connect` should prefer a path passed to it, then KUBECONFIG, then
    ~/.kube/config.
    """
    write(tmp_path / ".kube/config", home={})
    assert (await chosen())[0] == "home"
    monkeypatch.setenv("KUBECONFIG", str(write(tmp_path / "one", variable={})))
    assert (await chosen())[0] == "variable"
    assert (await chosen(write(tmp_path / "a:b", argument={})))[0] == "argument"
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "missing"))
    assert str(await failure()) == f"there is no kubeconfig at {tmp_path}/missing; set KUBECONFIG to the path of one"


async def test_first_definition_wins_when_files_are_merged(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """When several files in KUBECONFIG define the same cluster or user, `informer.connect` should use the first
    definition. A relative `tokenFile` should be resolved against the directory of the kubeconfig that contains it.
    """
    write(tmp_path / "first", f"{NOWHERE}/first/", a={"token": "first"})
    write(
        tmp_path / "own/second", f"{NOWHERE}/second", b={"tokenFile": "token"}, a={"token": "second"}, unused={"as": 1}
    )
    (tmp_path / "own/token").write_text("\ufeff own \r\n")
    (tmp_path / "empty").touch()
    (tmp_path / "nulls").write_text("users:\nclusters: [null]\ncurrent-context: ''")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KUBECONFIG", os.pathsep.join(["missing", "empty", "", "nulls", "first", "own/second"]))
    assert await chosen() == ("a", f"{NOWHERE}/first", "Bearer first", "default")
    assert await chosen(context="b") == ("b", f"{NOWHERE}/first", "Bearer own", "default")
    assert str(await failure(context="x")).endswith("has no context x; choose one of: a, b, unused")
    assert str(await failure(context="unused")).startswith(f"user unused in {tmp_path}/own/second: as: ")


async def test_context_argument_selects_the_namespace(tmp_path: Path) -> None:
    """When `connect` is given a file and a context, `api.namespace` should be the namespace of that context."""
    path = write(tmp_path / "config", current={}, other={})
    config = json.loads(path.read_text())
    config["contexts"][1]["context"]["namespace"] = "books"
    path.write_text(json.dumps(config))
    assert await chosen(path, "other") == ("other", NOWHERE, None, "books")


async def test_unknown_context_is_named(tmp_path: Path) -> None:
    """When the kubeconfig lacks the context, it should raise a ConfigError that names the context."""
    error = await failure(write(tmp_path / "config"), "toys")
    assert isinstance(error, ConfigError)
    assert "has no context toys" in str(error)


@pytest.mark.parametrize("content", [None, "", "contexts: [{name: a}]"])
async def test_pod_falls_back_to_its_service_account(
    pod: Path, monkeypatch: pytest.MonkeyPatch, content: str | None
) -> None:
    """When `connect()` runs in a pod and KUBECONFIG yields no current context, it should use the pod's service account.
    If the caller passed a kubeconfig path or a context, it should fail instead.
    """
    if content is not None:
        (pod / "config").write_text(content)
    monkeypatch.setenv("KUBECONFIG", str(pod / "config"))
    assert await chosen() == (None, "https://[::1]:1", "Bearer of-the-pod", "mine")
    monkeypatch.setenv("POD_NAMESPACE", "other")
    assert (await chosen())[3] == "mine"  # where the Lease is, too
    await failure(pod / "config")
    await failure("")
    await failure(context="a")
    (pod / "token").unlink()
    assert "automountServiceAccountToken" in str(await failure())


@pytest.mark.usefixtures("pod")
async def test_unnamed_context_is_the_default(tmp_path: Path) -> None:
    """When a kubeconfig has an empty current-context and a context with an empty name, `informer.connect` should use
    that context, as kubectl does.
    """
    async with connect(write(tmp_path / "config", **{"": {"token": "t"}})) as api:
        assert (api.context, api.configuration.api_key) == ("", {"BearerToken": "Bearer t"})


async def test_piped_kubeconfig_serves_every_connection(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """When KUBECONFIG points to a pipe, which can be read only once, a second `connect()` should reuse the content from
    the first instead of falling back to the in-cluster config.
    """
    reading, writing = os.pipe()
    os.write(writing, write(tmp_path / "config", me={"token": "piped"}).read_bytes())
    os.close(writing)
    monkeypatch.setenv("KUBECONFIG", f"/dev/fd/{reading}")
    try:
        assert [await chosen(), await chosen()] == [("me", NOWHERE, "Bearer piped", "default")] * 2
    finally:
        os.close(reading)


@pytest.mark.parametrize("word", ["2024", "012345678901", "12e3", "1.10", "y"])
async def test_unquoted_scalars_are_read_verbatim(tmp_path: Path, word: str) -> None:
    """When a kubeconfig has an unquoted token, namespace or name such as `1.10` or `y`, `connect` should read it as
    that exact string instead of a YAML number or boolean.
    """
    authority = data(AUTHORITY)
    (tmp_path / "config").write_text(f"""
        kind: config
        current-context: {word}
        contexts: [junk, {{name: unused, context: 1}}, {{name: {word}, context: {{cluster: 1, user: no, namespace: {word}}}}}]
        users: [{{name: no, user: {{token: {word}, as-groups: {{}}}}}}]
        clusters:
        - name: 1
          cluster: {{server: "{NOWHERE}\\n", insecure-skip-tls-verify: "false", certificate-authority-data: {authority}%}}
    """)
    assert await chosen(tmp_path / "config") == (word, NOWHERE, f"Bearer {word}", word)
    async with connect(tmp_path / "config") as api:
        assert api.configuration.verify_ssl


@pytest.mark.quick_cases(8)
@pytest.mark.parametrize(
    "damage", ["base64", "manifest", "list", "false", "directory", "message", "status", "empty field", "untyped"]
)
@pytest.mark.parametrize("others", [["production"], []], ids=["next file", "service account"])
async def test_damaged_file_never_leads_to_another_cluster(
    pod: Path, monkeypatch: pytest.MonkeyPatch, damage: str, others: list[str]
) -> None:
    """When a file in KUBECONFIG is not a kubeconfig, it should raise instead of using the next file or the pod's cluster."""
    staging = pod / "staging"
    if damage == "directory":
        staging.mkdir()
    else:
        texts = {"base64": data(write(staging)), "manifest": "kind: Secret", "list": "[]", "false": "false"}
        texts |= {"message": "error: Unauthorized", "status": '{"code": 401}', "empty field": "error:"}
        texts |= {"untyped": "apiVersion: v1\ndata: {value: YQ==}"}
        staging.write_text(texts[damage])
    write(pod / "production", production={})
    monkeypatch.chdir(pod)
    monkeypatch.setenv("KUBECONFIG", os.pathsep.join(["staging", *others]))
    assert "staging" in str(await failure())


async def test_missing_and_empty_files_are_skipped(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """When files in KUBECONFIG are missing, empty or only a comment, it should use the next file, as kubectl does."""
    (tmp_path / "empty").touch()
    (tmp_path / "comment").write_text("# nothing yet\n")
    write(tmp_path / "config", me={"token": 1234})
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KUBECONFIG", os.pathsep.join(["missing", "empty", "comment", "config"]))
    assert await chosen() == ("me", NOWHERE, "Bearer 1234", "default")


BROKEN_FILES = [
    ("", "has no current-context; add a context"),
    ("s3cret", "it holds no mapping"),
    ('{contexts: [{name: a}], current-context: "a\\u200b"}', r"no context a\u200b; choose one of: a"),
    ("kind: Secret", "its kind is not Config"),
    ("a: {token: s3cret, x: [}", "line 1"),
    ("a: *s3cret", "is not YAML"),
    ("a: s3cret\n\0", "line 2, column 1: control characters"),
    ("a: b\nusers: [s3cret\xfc]", "line 2, column 15: the text is not valid UTF-8"),
    ("users:\n- name: s3cret\n\xc2\xa0\xc2\xa0user: {}", "line 3, column 1: YAML does not read the no-break space"),
    ("a: !!bool s3cret", "is not YAML"),
    ("{contexts: [{name: a, context: s3cret}], current-context: a}", "config: expected object, got str"),
    ("contexts: s3cret", "contexts: expected array, got str"),
    ('{"current-context": true}', "current-context: expected str, got bool; put the value in quotes"),
    ("{contexts: [{name: a}], current-context: a}", "cluster is not set"),
    ("{contexts: [{name: a, context: {cluster: x}}], current-context: a}", "there is no cluster x"),
    ("{contexts: [{name: a, context: {cluster: x}}, {name: a}], current-context: a}", "defined twice"),
]


@pytest.mark.usefixtures("pod")
@pytest.mark.parametrize(("content", "message"), BROKEN_FILES, ids=range(len(BROKEN_FILES)))
async def test_malformed_file_is_named_in_the_error(tmp_path: Path, content: str, message: str) -> None:
    """When `informer.connect` reads a malformed kubeconfig, it should raise an error that names the file and the cause
    without quoting the file's content.
    """
    (tmp_path / "config").write_bytes(content.encode("latin-1"))
    text = str(await failure(tmp_path / "config"))
    assert message in text
    assert str(tmp_path / "config") in text


BROKEN_FIELDS: list[tuple[str, dict[str, Any], str]] = [
    ("cluster", {"server": None}, "server is not set"),
    ("cluster", {"server": "localhost:1"}, "server is not an http or https address"),
    ("cluster", {"server": "https://me:s3cret@localhost:port"}, "server is not"),
    ("cluster", {"insecure-skip-tls-verify": "maybe"}, "insecure-skip-tls-verify: expected bool"),
    ("cluster", {"certificate-authority": "missing"}, "cannot read certificate-authority /"),
    ("cluster", {"certificate-authority-data": "s3cret"}, "certificate-authority-data is not base64"),
    ("cluster", {"certificate-authority-data": "s3cretAA"}, "holds no PEM certificate"),
    (
        "cluster",
        {"certificate-authority": AUTHORITY, "insecure-skip-tls-verify": True},
        "would disable certificate-auth",
    ),
    ("cluster", {"tls-server-name": ".a"}, "tls-server-name is not a host name"),
    ("cluster", {"proxy-url": "socks5://me:s3cret@localhost:1"}, "proxy-url is a socks5 proxy"),
    ("cluster", {"proxy-url": "s3cret:s3cret@localhost"}, "proxy-url is not an address"),
    ("user", {"token": ["s3cret"]}, "token: expected str, got array"),
    ("user", {"token": "s3cret\nX: y"}, "token holds a line break"),
    ("user", {"tokenFile": "missing"}, "cannot read tokenFile /"),
    ("user", {"tokenFile": os.devnull}, "is empty"),
    ("user", {"tokenFile": "eyJs3cret"}, "does not look like a path"),
    ("user", {"client-certificate": AUTHORITY}, "has no key"),
    ("user", {"client-certificate": AUTHORITY, "client-key": "s3cret" * 60}, "cannot read client-key"),
    ("user", {"client-certificate": AUTHORITY, "client-key-data": "s3cretAA"}, "unencrypted key"),
    ("user", {"as-groups": ["viewers"]}, "as-groups is set without a user"),
    ("user", {"as": "a", "as-groups": "viewers"}, "as-groups: expected array"),
    ("user", {"as": "a\r\nImpersonate-Group: b"}, "as holds a line break"),
    ("user", {"auth-provider": {"name": "azure"}}, "exec plugin"),
    ("user", {"auth-provider": {"name": "oidc", "config": {"id-token": "s3cret"}}}, "gave no token"),
    ("user", {"exec": {"apiVersion": V1}}, "exec: object missing required field command"),
    ("user", {"exec": {"apiVersion": V1, "command": "./x s3cret"}}, "put its arguments in args"),
    ("user", {"exec": {"apiVersion": V1, "command": "./x", "installHint": "get\nit"}}, "; get it"),
    ("user", {"exec": {"apiVersion": V1, "command": "./x", "args": ["s3cret\0"]}}, "cannot pass args"),
]


@pytest.mark.parametrize(("part", "fields", "message"), BROKEN_FIELDS, ids=range(len(BROKEN_FIELDS)))
async def test_invalid_field_is_named_in_the_error(tmp_path: Path, part: str, fields: Any, message: str) -> None:
    """When a cluster or user entry in a kubeconfig has an invalid field, `connect` should raise an error that names the
    entry and the field.
    """
    cluster, user = (fields, {}) if part == "cluster" else ({}, fields)
    path = write(tmp_path / "config", {"server": NOWHERE} | cluster, c=user)
    error = pickle.loads(pickle.dumps(await failure(path)))
    assert str(error).startswith(f"{part} c in {path}: ")
    assert message in str(error)
    assert type(error) is ConfigError


async def test_unusable_path_is_rejected_without_leaking_content(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """When the kubeconfig path is a directory, `/dev/zero`, or kubeconfig content passed by mistake, connecting should
    fail with an error that does not quote that content.
    """
    assert "Is a directory" in str(await failure(tmp_path))
    assert "larger than 16 MiB" in str(await failure("/dev/zero"))
    for content in ("users:\n- token: s3cret", json.dumps({"token": "s3cret"}), "s3cret" * 100):
        await failure(content)
        monkeypatch.setenv("KUBECONFIG", content)
        await failure()


@pytest.mark.parametrize(
    ("cluster", "token"),
    [
        ({"server": "http://localhost:1"}, "Bearer t"),
        ({"server": "http://[::1]:1", "proxy-url": "http://127.0.0.1:1"}, "Bearer t"),
        ({"server": "http://localhost:1", "proxy-url": "http://proxy.test"}, None),
        ({"server": "http://localhost.test"}, None),
    ],
)
async def test_token_is_used_without_tls_only_on_loopback(tmp_path: Path, cluster: Any, token: str | None) -> None:
    """When a server begins with `http:`, it should use the token only if both the server and its proxy are local."""
    assert (await chosen(write(tmp_path / "config", cluster, me={"token": "t"})))[2] == token


async def test_questionable_kubeconfig_connects_with_a_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """When a kubeconfig is usable but questionable (for example, it has credentials for a remote `http:` server,
    or its context names an undefined user), it should be accepted with a warning that contains no secret.
    """
    path = tmp_path / "config"
    await chosen(write(path, "http://localhost:1", me={"token": "s3cret"}))
    await chosen(write(path, "http://cluster.test"))
    assert caplog.messages == []
    assert (await chosen(write(path, "http://me:s3cret@cluster.test/a")))[1] == "http://cluster.test/a"
    path.write_text(write(path).read_text().replace('"user": "me"', '"user": "you"'))
    await chosen(path)
    await chosen(write(path, me={"token": "s3cret", "exec": {"apiVersion": V1, "command": "./x"}}))
    for message, expected in zip(
        caplog.messages, ("no credentials are sent; use https:", "no user you", "exec is not run"), strict=True
    ):
        assert expected in message
    assert "s3cret" not in caplog.text


@pytest.mark.parametrize(
    ("host", "direct", "proxied"),
    [
        (
            "api.cluster.test:6443",
            ["*", "API.cluster.test:6443", "cluster.test", ".cluster.test", "*.test:6443", "a, test ,b"],
            ["", "api.cluster.test:443", ".api.cluster.test", "luster.test", ":6443", "0.0.0.0/0"],
        ),
        ("192.0.2.7", ["192.0.2.7", "192.0.2.7:443", "192.0.2.1/24"], ["192.0.2.7:80", "2.7", "192.0.2.0/99", "::/0"]),
        ("[2001:db8::1]", ["2001:db8::/32", "2001:DB8:0::1", "[2001:db8::1]:443"], ["[2001:db8::1]:1"]),
        ("localhost", [""], []),
        ("[::1]:1", [""], []),
    ],
)
async def test_no_proxy_is_interpreted_as_in_go(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, host: str, direct: list[str], proxied: list[str]
) -> None:
    """When HTTPS_PROXY is set, `connect` should use the proxy unless NO_PROXY matches the API server by Go's rules for
    domain suffixes, ports and CIDR ranges.
    """
    monkeypatch.setenv("HTTPS_PROXY", "localhost:1")
    monkeypatch.setenv("https_proxy", "localhost:2")
    for entry in direct + proxied:
        monkeypatch.setenv("no_proxy", entry)
        async with connect(write(tmp_path / "config", f"https://{host}")) as api:
            assert api.configuration.proxy == (None if entry in direct else "http://localhost:1"), entry


async def test_socks_proxy_is_rejected_only_if_it_applies(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """When `https_proxy` names a SOCKS proxy, which is unsupported, `informer.connect` should raise an error only if
    requests to the cluster would go through that proxy. The error should name the variable.
    """
    monkeypatch.setenv("https_proxy", "socks5h://me:s3cret@localhost:1")
    await chosen(write(tmp_path / "config"))
    error = await failure(write(tmp_path / "config", "https://cluster.test"))
    assert str(error).startswith("https_proxy is a socks5h proxy")
