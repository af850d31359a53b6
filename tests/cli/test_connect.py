"""The cluster, the user and the namespace of a command."""

import json
import os
import socket
from pathlib import Path

import pytest

from informer.testing import FakeApiServer
from tests.cli.conftest import NODEPOOLS, Cli, pool
from tests.kubeconfigs import Plugin, write


def config(path: Path, *contexts: str, current: str = "", server: str = "http://127.0.0.1:9") -> Path:
    """A kubeconfig whose contexts, clusters and users have the same names, and namespaces `ns-NAME`."""
    content = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": name, "cluster": {"server": f"{server}/{name}"}} for name in contexts],
        "users": [{"name": name, "user": {"token": f"token-{name}"}} for name in contexts],
        "contexts": [
            {"name": name, "context": {"cluster": name, "user": name, "namespace": f"ns-{name}"}} for name in contexts
        ],
        "current-context": current,
    }
    path.write_text(json.dumps(content))
    return path


async def test_files_in_kubeconfig_variable_are_merged(
    server: FakeApiServer, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, cli: Cli
) -> None:
    """When KUBECONFIG lists one file with the cluster and another with the user, the CLI should merge them and connect.
    A relative `tokenFile` should be resolved against the directory of the file that defines the user.
    """
    whole = json.loads(server.kubeconfig(tmp_path / "k").read_text())
    (tmp_path / "own").mkdir()
    (tmp_path / "own" / "token").write_text("t1")
    own = {"users": [{"name": "fake", "user": {"tokenFile": "token"}}], "clusters": None, "current-context": "other"}
    (tmp_path / "own" / "config").write_text(json.dumps(own))
    (tmp_path / "team").write_text(json.dumps(whole | {"users": None}))
    (tmp_path / "empty").touch()
    names = ("empty", "team", "own/config")
    monkeypatch.setenv("KUBECONFIG", os.pathsep.join(str(tmp_path / name) for name in names))
    server.tokens = {"t1"}
    done = await cli("scan", "nodepools")
    assert (done.code, done.err.count("error")) == (0, 0)


async def test_namespace_defaults_to_that_of_the_context(server: FakeApiServer, cli: Cli, tmp_path: Path) -> None:
    """When the `scan` command is run without `-n`, it should look for invalid objects only in the namespace of the
    kubeconfig context.
    """
    path = config(tmp_path / "k", "c", current="c", server=server.url)
    content = json.loads(path.read_text())
    content["clusters"][0]["cluster"]["server"] = server.url
    path.write_text(json.dumps(content))
    server.tokens = {"token-c"}
    server.create(NODEPOOLS, pool("here", "1", "ns-c"))
    server.create(NODEPOOLS, pool("there", "1", "default"))
    arguments = ("scan", "nodepools", "--kubeconfig", str(path), "--check", "duration:spec.nodeDrainTimeout")
    found = await cli(*arguments)
    assert "here" in found.out
    assert "there" not in found.out
    assert (await cli(*arguments, "-n", "default")).out.count("there") > 0


async def test_invalid_context_namespace_is_an_error_unless_overridden(
    server: FakeApiServer, cli: Cli, tmp_path: Path
) -> None:
    """When the kubeconfig context has an invalid namespace name such as `team*`, the `scan` command should exit with 2,
    unless `-n` overrides that namespace.
    """
    content = json.loads(server.kubeconfig(tmp_path / "k").read_text())
    content["contexts"][0]["context"]["namespace"] = "team*"
    (tmp_path / "k").write_text(json.dumps(content))
    asked = ("scan", "nodepools", "--check", "duration:spec.nodeDrainTimeout", "--kubeconfig", str(tmp_path / "k"))
    done = await cli(*asked)
    assert (done.code, done.out) == (2, "")
    assert "the context's namespace 'team*' is not a valid namespace name; pass a namespace with -n" in done.err
    assert (await cli(*asked, "-n", "team")).code == 0


async def test_unknown_context_lists_the_available_ones(cli: Cli, tmp_path: Path) -> None:
    """When `--context` names a context that is not in the kubeconfig, the command should exit with 2 and print one line
    that lists the available contexts.
    """
    path = config(tmp_path / "k", "a", "b", current="a")
    done = await cli("scan", "pods", "--kubeconfig", str(path), "--context", "x")
    assert (done.code, done.err) == (2, f"error: {path} has no context x; choose one of: a, b\n")


async def test_unreachable_server_is_named_without_its_password(cli: Cli, tmp_path: Path) -> None:
    """When the API server's URL contains a password and the connection is refused, `scan` should print the URL and the
    kubeconfig context, but not the password.
    """
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        path = config(tmp_path / "k", "a", current="a", server=f"http://me:s3cret@{address}")
        error = (await cli("scan", "pods", "--kubeconfig", str(path))).error
    assert f"cannot reach http://{address}/a (context a)" in error
    assert "s3cret" not in error


@pytest.mark.real_time
async def test_token_of_an_exec_plugin_is_used(server: FakeApiServer, cli: Cli, tmp_path: Path) -> None:
    """When the kubeconfig's user has an exec plugin, `scan` should authenticate with the plugin's token, and advise
    logging in again if the server rejects it.
    """
    server.tokens = {"t1"}
    path = write(tmp_path / "k", server.url, me=Plugin(tmp_path / "plugin", token="t1").user)
    assert (await cli("scan", "nodepools", "--kubeconfig", str(path))).code == 0
    server.tokens = {"t2"}
    assert "log in again" in (await cli("scan", "nodepools", "--kubeconfig", str(path))).error
