"""Kubeconfigs and exec plugins for the tests of `informer.connect`."""

import base64
import json
import os
from pathlib import Path
from typing import Any

import pytest

from informer import ConfigError, connect

NOWHERE = "https://127.0.0.1:1"
"""For tests that send no request."""
V1 = "client.authentication.k8s.io/v1"


def isolate(monkeypatch: pytest.MonkeyPatch, home: Path) -> None:
    """Hide the clusters and the proxies of the machine that runs the tests."""
    for name in list(os.environ):
        if name.upper().endswith("_PROXY") or name.startswith(("KUBE", "POD_NAMESPACE")):
            monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(home))


def write(path: Path, cluster: str | dict[str, Any] = NOWHERE, /, **users: object) -> Path:
    """Write a kubeconfig with the cluster `c`, and a context of the same name for each user. The first is the current one."""
    users = users or {"me": {}}
    content = {
        "clusters": [{"name": "c", "cluster": {"server": cluster} if isinstance(cluster, str) else cluster}],
        "users": [{"name": name, "user": user} for name, user in users.items()],
        "contexts": [{"name": name, "context": {"cluster": "c", "user": name}} for name in users],
        "current-context": next(iter(users)),
    }
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(content, default=str))
    return path


def data(file: Path) -> str:
    """Return a file as the value of a field that ends in `-data`."""
    return base64.b64encode(file.read_bytes()).decode()


async def failure(kubeconfig: str | Path | None = None, context: str | None = None) -> ConfigError:
    """Return the error of `connect`, which must be one line that ends with a fix, and lead to no other."""
    with pytest.raises(ConfigError) as caught:
        async with connect(kubeconfig, context):
            pass
    error = caught.value
    assert str(error).isprintable()
    assert "; " in str(error)
    assert "s3cret" not in str(error)
    assert (error.__cause__, error.__context__) == (None, None)
    return error


class Plugin:
    """An exec plugin that answers what the test says. `user` is its entry in a kubeconfig."""

    def __init__(self, folder: Path, **status: str) -> None:
        folder.mkdir()
        self.folder = folder
        script = 'cd "$0" && printf "%s\\n" "$KUBERNETES_EXEC_INFO" >> calls && . ./script'
        self.user: dict[str, Any] = {
            "exec": {"apiVersion": V1, "command": "sh", "args": ["-c", script, str(folder)], "interactiveMode": "Never"}
        }
        (folder / "calls").touch()
        self.answers(**status)

    def answers(self, **status: str) -> None:
        (self.folder / "answer").write_text(json.dumps({"apiVersion": V1, "kind": "ExecCredential", "status": status}))
        self.runs("cat answer")

    def runs(self, script: str) -> None:
        (self.folder / "script").write_text(script)

    @property
    def calls(self) -> list[Any]:
        """The KUBERNETES_EXEC_INFO of each call."""
        return [json.loads(line) for line in (self.folder / "calls").read_text().splitlines() if line]
