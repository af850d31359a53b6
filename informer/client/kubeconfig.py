"""From kubeconfig files to one context: the same files, in the same order, as kubectl.

kubernetes-asyncio's loader takes the current context of the last file, which may be another cluster's, and looks for a user's
certificates beside the cluster's file.

No error quotes the value of a field other than a name or a path: it may be a secret.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Literal, TypeVar

import msgspec
from attrs import frozen
from msgspec import field

from informer.client.config_error import ConfigError, config_error
from informer.codec import kube_yaml

_MAX_FILE_BYTES = 16 << 20
_MAX_PATH_SHOWN = 220
"""A longer path is probably a key or a token in the wrong field."""
# A pipe can be read only once. A second connection would find it empty and, in a pod, go to another cluster.
_pipes: dict[tuple[str, int], bytes] = {}


class Fields(msgspec.Struct, rename="kebab"):
    """A part of a kubeconfig. As in Go, a field that is null or empty is not set, and unknown fields are ignored."""

    def __repr__(self) -> str:
        return f"<{type(self).__name__}>"


class Entry(Fields):
    """A cluster, a user or a context.

    Attributes:
        title: Such as `user admin`.
        file: The absolute path of the file that defines it.
    """

    title: str = ""
    file: str = ""

    def error(self, problem: str, *also: type[Exception]) -> ConfigError:
        """Make an error that says where to look."""
        return config_error(f"{self.title} in {self.file}: {problem}", *also)

    def resolve(self, path: str) -> str:
        """Return a path as an absolute one; a relative one starts at the folder of this entry's file."""
        return os.path.normpath(Path(self.file).parent / path)

    def read(self, name: str, path: str) -> bytes:
        """Read the file that the field `name` points to."""
        try:
            return _read(self.resolve(path))
        except (OSError, ValueError) as error:
            shown = self.resolve(path) if _is_like_path(path) else "(its value does not look like a path)"
            raise self.error(f"cannot read {name} {shown}: {_reason(error)}; check the file", _kind(error)) from None


class Cluster(Entry):
    """A server, and how to reach and recognise it."""

    server: str | None = None
    certificate_authority: str | None = None
    certificate_authority_data: str | None = None
    insecure_skip_tls_verify: bool | None = None
    tls_server_name: str | None = None
    proxy_url: str | None = None
    disable_compression: bool | None = None
    extensions: list[dict[str, Any]] | None = None


class _Variable(Fields):
    name: str
    value: str | None = None


class Plugin(Fields, rename="camel"):
    """The `exec` of a user."""

    command: str
    api_version: str
    args: list[str | None] | None = None
    env: list[_Variable] | None = None
    install_hint: str | None = None
    provide_cluster_info: bool | None = None
    interactive_mode: str | None = None


class User(Entry):
    """Credentials, and the user to impersonate with them."""

    token: str | None = None
    token_file: str | None = field(default=None, name="tokenFile")
    username: str | None = None
    password: str | None = None
    client_certificate: str | None = None
    client_certificate_data: str | None = None
    client_key: str | None = None
    client_key_data: str | None = None
    exec: Plugin | None = None
    auth_provider: dict[str, Any] | None = None
    as_user: str | None = field(default=None, name="as")
    as_uid: str | None = None
    as_groups: list[str] | None = None
    as_user_extra: dict[str, list[str] | None] | None = None


class _ContextEntry(Entry):
    cluster: str | None = None
    user: str | None = None
    namespace: str | None = None


class _Named(Fields):
    """An item of a file's lists. Its content is checked only when it is used."""

    name: str | None = None
    cluster: dict[str, Any] | None = None
    user: dict[str, Any] | None = None
    context: dict[str, Any] | None = None


class _File(Fields):
    kind: str | None = None
    current_context: str | None = None
    clusters: list[_Named | None] | None = None
    users: list[_Named | None] | None = None
    contexts: list[_Named | None] | None = None


_Kind = Literal["cluster", "user", "context"]
_E = TypeVar("_E", bound=Entry)
_F = TypeVar("_F", bound=Fields)


@frozen
class Context:
    """A cluster and one user of it.

    Attributes:
        name: None for the service account of a pod.
        files: The absolute paths of the kubeconfig's files.
        missing_user: The context names this user, and no file defines it. kubectl goes on without credentials then.
    """

    name: str | None
    namespace: str
    cluster: Cluster
    user: User
    files: Sequence[str] = ()
    missing_user: str | None = None


class Kubeconfig:
    """Several files as one. The first file that defines a name counts; missing files are skipped.

    Raises:
        ConfigError: A file cannot be read, or is not a kubeconfig.
    """

    def __init__(self, paths: Sequence[str]) -> None:
        self.files = {str(Path(path).absolute()): file for path in paths if (file := _load(path)) is not None}
        self.current = next((file.current_context for file in self.files.values() if file.current_context), None)

    def names(self, kind: _Kind) -> list[str]:
        """Return the names of all clusters, users or contexts."""
        return sorted({item.name for file in self.files.values() for item in _items(file, kind) if item.name})

    def context(self, name: str | None) -> Context:
        """Return a context with its cluster and its user."""
        entry = self._find("context", name, _ContextEntry) if name else None
        if entry is None:
            missing = f"context {name}" if name else "current-context"
            raise config_error(f"{os.pathsep.join(self.files)} has no {missing}; {self._choices('context')}")
        cluster = self._find("cluster", entry.cluster, Cluster)
        if cluster is None:
            problem = f"there is no cluster {entry.cluster}" if entry.cluster else "cluster is not set"
            raise entry.error(f"{problem}; {self._choices('cluster')}")
        user = self._find("user", entry.user, User)
        missing_user = entry.user if user is None else None
        user = user or User(entry.title, entry.file)
        return Context(name, entry.namespace or "default", cluster, user, tuple(self.files), missing_user)

    def _find(self, kind: _Kind, name: str | None, form: type[_E]) -> _E | None:
        for path, file in self.files.items():
            where = {"title": f"{kind} {name}", "file": path}
            found = [
                _convert((getattr(item, kind) or {}) | where, form, f"{kind} {name} in {path}")
                for item in _items(file, kind)
                if (item.name or "") == (name or "")
            ]
            if any(other != found[0] for other in found[1:]):
                raise found[0].error("it is defined twice; remove or rename one")
            if found:
                return found[0]
        return None

    def _choices(self, kind: _Kind) -> str:
        names = self.names(kind)
        more = f" and {len(names) - 20} more" if len(names) > 20 else ""
        return f"choose one of: {', '.join(names[:20])}{more}" if names else f"add a {kind}, or use another kubeconfig"


def find_context(path: str | None, name: str | None) -> Context:
    """Return the context that kubectl would use with `--kubeconfig path --context name`."""
    paths = default_paths() if path is None else [os.path.expanduser(path)]  # noqa: PTH111 - Path's raises without a home
    kubeconfig = Kubeconfig(paths)
    name = name or kubeconfig.current
    if not name and path is None and os.environ.get("KUBERNETES_SERVICE_HOST"):
        return _service_account()
    if not kubeconfig.files:
        fix = "set KUBECONFIG to the path of one" if path is None else "check the path"
        raise config_error(f"there is no kubeconfig at {os.pathsep.join(map(_show, paths)) or 'an empty path'}; {fix}")
    return kubeconfig.context(name)


def default_paths() -> list[str]:
    """Return the files that kubectl reads when none is named."""
    value = os.environ.get("KUBECONFIG") or "~/.kube/config"
    if "\n" in value.strip() or value.startswith(("{", "apiVersion:")):
        raise config_error("KUBECONFIG holds the content of a file; write it to a file, and set KUBECONFIG to its path")
    return [os.path.expanduser(path) for path in value.split(os.pathsep) if path]  # noqa: PTH111 - as above


def _service_account() -> Context:
    from kubernetes_asyncio.config import incluster_config  # noqa: PLC0415 - 0.3 s; the official client has no need of it

    host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ.get("KUBERNETES_SERVICE_PORT")
    token = Path(incluster_config.SERVICE_TOKEN_FILENAME)
    if not port:
        raise config_error("KUBERNETES_SERVICE_HOST is set and KUBERNETES_SERVICE_PORT is not; set both, or KUBECONFIG")
    if not os.path.exists(token):  # noqa: PTH110 - Path's raises for a folder that may not be entered
        fix = "set automountServiceAccountToken: true, or KUBECONFIG"
        raise config_error(f"this pod has no kubeconfig with a current-context, and no token at {token}; {fix}")
    namespace = os.environ.get("POD_NAMESPACE")
    with suppress(OSError, ValueError):
        namespace = namespace or token.with_name("namespace").read_text(encoding="utf-8").strip()
    where = ("the service account", str(token.parent))
    server = f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}"
    cluster = Cluster(*where, server=server, certificate_authority=str(incluster_config.SERVICE_CERT_FILENAME))
    return Context(None, namespace or "default", cluster, User(*where, token_file=str(token)))


def _items(file: _File, kind: _Kind) -> list[_Named]:
    return [item for item in getattr(file, f"{kind}s") or () if item is not None]


def _load(path: str) -> _File | None:
    try:
        text = _read(path)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (OSError, ValueError) as error:
        message = f"cannot read the kubeconfig {_show(path)}: {_reason(error)}; check the file"
        raise config_error(message, _kind(error)) from None
    try:
        content = kube_yaml.load(text)
    except ValueError as error:
        raise config_error(f"{path} is not YAML: {error}; fix or replace it", ValueError) from None
    if not isinstance(content, dict | None):
        raise config_error(f"{path} is not a kubeconfig: it holds no mapping; fix or replace it")
    file = _convert(content or {}, _File, path)
    if file.kind and file.kind != "Config":
        raise config_error(f"{path} is not a kubeconfig: its kind is not Config; fix or replace it")
    return file


def _convert(content: dict[str, Any], form: type[_F], where: str) -> _F:
    try:
        return msgspec.convert(content, form)
    except (msgspec.ValidationError, ValueError) as error:
        # Such as "Expected `str | null`, got `int` - at `$.token`": types and fields, never a value.
        problem, _, place = str(error).replace("`", "").replace(" | null", "").partition(" - at $.")
        needs_quotes = problem in {f"Expected str, got {kind}" for kind in ("int", "float", "bool")}
        fix = "put the value in quotes" if needs_quotes else "correct the field"
        raise config_error(f"{where}: {place}: {problem[0].lower()}{problem[1:]}; {fix}", TypeError) from None


def _read(path: str) -> bytes:
    status = os.stat(path)  # noqa: PTH116 - Path would take an empty path for the working directory
    key = (str(Path(path).absolute()), status.st_ino)
    if key in _pipes and stat.S_ISFIFO(status.st_mode):
        return _pipes[key]
    with Path(path).open("rb") as stream:
        content = stream.read(_MAX_FILE_BYTES + 1)
    if len(content) > _MAX_FILE_BYTES:
        raise ValueError(f"it is larger than {_MAX_FILE_BYTES >> 20} MiB")
    if stat.S_ISFIFO(status.st_mode):
        _pipes[key] = content
    return content


def _is_like_path(text: str) -> bool:
    return len(text) <= _MAX_PATH_SHOWN and text.isprintable() and not text.startswith(("{", "eyJ", "LS0t"))


def _show(path: str) -> str:
    return path if _is_like_path(path) else "(a value that does not look like a path)"


def _reason(error: Exception) -> str:
    return getattr(error, "strerror", None) or str(error)


def _kind(error: Exception) -> type[Exception]:
    return type(error) if isinstance(error, OSError) else ValueError
