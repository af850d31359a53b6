"""Finds a context in the kubeconfig files, which are merged with the same precedence as in kubectl.

kubernetes-asyncio's loader is not used, because it takes `current-context` from the last file instead of the first,
which may select another cluster. It also resolves a user's certificate paths against the cluster's file.

Only the entries that are used are validated, and an unambiguous value is accepted even where kubectl demands another
type. Errors only quote names and paths, because any other value may be a secret.
"""

import os
import stat
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Literal

import msgspec
from attrs import frozen
from msgspec import field
from msgspec.structs import replace

from informer._client.connection.errors import ConfigError, config_error
from informer._codec import kube_yaml

_NAME_KEYS = ("name", "cluster", "user", "namespace", "current-context")
TEXT_KEYS = (*_NAME_KEYS, "token", "username", "password", "args", "value", "client-id", "client-secret")
"""The fields that are read as strings even if unquoted, as in `namespace: 2024` or an AWS account with a leading zero.
"""
_SERVICE_ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
_MAX_FILE_BYTES = 16 << 20
_NO_FILE = ""
"""The placeholder for the path of a kubeconfig in memory."""
# The content of each pipe that has been read. A pipe can be read only once, so a second `connect` would find it empty.
# In a pod it would then fall back on the service account, and reach the wrong cluster.
_pipes: dict[tuple[str, int], bytes] = {}


class Fields(msgspec.Struct, rename="kebab"):
    """A section of a kubeconfig. As in Go, a null or empty field counts as unset, and unknown fields are ignored."""

    def __repr__(self) -> str:
        return f"<{type(self).__name__}>"


class Entry(Fields):
    """A cluster, a user or a context.

    Attributes:
        title: Such as `user admin`.
        file: The absolute path of the file that defines it. It is empty for a kubeconfig in memory.
    """

    title: str = ""
    file: str = ""

    @property
    def name(self) -> str:
        """The entry's name in the kubeconfig."""
        return self.title.partition(" ")[2]

    @property
    def in_memory(self) -> bool:
        """Whether the entry comes from a kubeconfig in memory, whose credentials must never be written to disk."""
        return self.file == _NO_FILE

    @property
    def location(self) -> str:
        """The entry and its kubeconfig, for messages."""
        return f"{self.title} in {_source(self.file)}"

    def error(self, problem: str) -> ConfigError:
        """Create a ConfigError that names this entry and its file."""
        return config_error(f"{self.location}: {problem}")

    def resolve(self, path: str) -> str:
        """Resolve a relative path against the directory of this entry's file, or else the working directory."""
        return os.path.normpath(Path(self.file).parent / path)

    def read(self, name: str, path: str) -> bytes:
        """Read the file at `path`. `name` is the field that contains the path, for error messages."""
        try:
            return _read(self.resolve(path))
        except (OSError, ValueError) as error:
            raise self.error(_cannot_read(name, _show(path, self.resolve(path)), error)) from None


class Cluster(Entry):
    """A `cluster` entry: the server's address, and the settings for reaching and verifying it."""

    server: str = ""
    certificate_authority: str | None = None
    certificate_authority_data: str | None = None
    insecure_skip_tls_verify: bool | None = None
    tls_server_name: str | None = None
    proxy_url: str | None = None
    disable_compression: bool | None = None
    extensions: list[Any] | dict[str, Any] | None = None


class _Variable(Fields):
    name: str
    value: str = ""


class Plugin(Fields, rename="camel"):
    """The `exec` section of a `user` entry."""

    command: str
    api_version: str
    args: Sequence[str | None] = ()
    env: Sequence[_Variable] = ()
    install_hint: str | None = None
    provide_cluster_info: bool | None = None
    interactive_mode: str | None = None


class User(Entry):
    """A `user` entry: the credentials, and optionally an identity to impersonate."""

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
    as_user: str = field(default="", name="as")
    as_uid: str | None = None
    as_groups: Sequence[str] = ()
    as_user_extra: dict[str, list[str] | None] | None = None


class _ContextEntry(Entry):
    cluster: str = ""
    user: str = ""
    namespace: str = "default"


class _File(Fields):
    current_context: str | None = None
    clusters: Sequence[Any] = ()
    users: Sequence[Any] = ()
    contexts: Sequence[Any] = ()

    def entries(self, kind: _Kind) -> list[tuple[str, Any]]:
        """Return the name and unvalidated content of each cluster, user or context."""
        items = [item for item in getattr(self, f"{kind}s") if isinstance(item, dict)]
        return [(name, item.get(kind, {})) for item in items if isinstance(name := item.get("name", ""), str)]


_TOP_LEVEL_KEYS = frozenset(
    {"apiVersion", "kind", "clusters", "users", "contexts", "current-context", "preferences", "extensions"}
)
_Kind = Literal["cluster", "user", "context"]


@frozen
class KubeContext:
    """A resolved context, with its cluster and user.

    Attributes:
        name: The context's name, or None for a pod's service account.
        files: The absolute paths of the kubeconfig files, which are read again to find renewed credentials.
        missing_user: The name of the context's user if no file defines it. Like kubectl, we then send no
            credentials.
    """

    name: str | None
    namespace: str
    cluster: Cluster
    user: User
    files: Sequence[str] = ()
    missing_user: str | None = None


class Kubeconfig:
    """Several kubeconfig files, merged. The first file that defines a name wins, and missing files are skipped.

    Raises:
        ConfigError: A file cannot be read, or is not a kubeconfig.
    """

    def __init__(self, paths: Sequence[str]) -> None:
        self._merge({str(Path(path).absolute()): _load(path) for path in paths})

    @classmethod
    def in_memory(cls, content: object) -> Kubeconfig:
        """Parse the content of one kubeconfig, without reading any file."""
        source = _source(_NO_FILE)
        if not isinstance(content, bytes | str):
            problem = f"{source} is of type {type(content).__name__}; pass its YAML or JSON as bytes or str"
            raise config_error(problem)
        if len(content) > _MAX_FILE_BYTES:
            raise config_error(f"{source} is larger than {_MAX_FILE_BYTES >> 20} MiB; check its origin")
        parsed = _parse(content, source)
        if isinstance(parsed, str):
            fix = "pass its content and not a path, and decode the base64 of a Secret's data first"
            raise config_error(f"{source} is not a kubeconfig: {parsed}; {fix}")
        kubeconfig = cls(())
        kubeconfig._merge({_NO_FILE: parsed})
        return kubeconfig

    def _merge(self, loaded: Mapping[str, _File | None]) -> None:
        """Merge the files. `loaded` maps each path to its result from `_load`, in order of precedence."""
        self.files = {path: file for path, file in loaded.items() if file is not None}
        self.current = next((file.current_context for file in self.files.values() if file.current_context), None)

    def names(self, kind: _Kind) -> list[str]:
        """Return the names of all clusters, users or contexts."""
        return sorted({name for file in self.files.values() for name, _ in file.entries(kind) if name})

    def context(self, name: str | None) -> KubeContext:
        """Return a context with its cluster and its user."""
        entry = None if name is None else self._find("context", name, _ContextEntry)
        if entry is None:
            missing = f"context {name}" if name else "current-context"
            raise config_error(
                f"{os.pathsep.join(map(_source, self.files))} has no {missing}; {self._choices('context')}"
            )
        cluster = self._find("cluster", entry.cluster, Cluster)
        if cluster is None:
            problem = f"there is no cluster {entry.cluster}" if entry.cluster else "cluster is not set"
            raise entry.error(f"{problem}; {self._choices('cluster')}")
        user = self.user(entry.user)
        missing_user = entry.user if user is None else None
        user = user or User(entry.title, entry.file)
        files = tuple(path for path in self.files if path != _NO_FILE)
        return KubeContext(name, entry.namespace, cluster, user, files, missing_user)

    def user(self, name: str) -> User | None:
        """Return the user with this name, or None."""
        return self._find("user", name, User)

    def _find[E: Entry](self, kind: _Kind, name: str, form: type[E]) -> E | None:
        for path, file in self.files.items():
            where = f"{kind} {name} in {_source(path)}"
            found = [content for one, content in file.entries(kind) if one == name]
            if any(other != found[0] for other in found):
                raise config_error(f"{where}: it is defined twice; remove or rename one")
            if found:
                return replace(_convert(found[0], form, where), title=f"{kind} {name}", file=path)
        return None

    def _choices(self, kind: _Kind) -> str:
        names = self.names(kind)
        more = f" and {len(names) - 20} more" if len(names) > 20 else ""
        return f"choose one of: {', '.join(names[:20])}{more}" if names else f"add a {kind}, or use another kubeconfig"


def find_context(path: str | None, name: str | None) -> KubeContext:
    """Return the context that kubectl would use with `--kubeconfig path --context name`.

    In a pod, fall back on the service account if neither argument is given and no file sets `current-context`.
    """
    paths = default_paths() if path is None else [os.path.expanduser(path)]  # noqa: PTH111 - pathlib needs a home
    kubeconfig = Kubeconfig(paths)
    name = name or kubeconfig.current
    if not name and path is None and os.environ.get("KUBERNETES_SERVICE_HOST"):
        return _service_account()
    if not kubeconfig.files:
        fix = "set KUBECONFIG to the path of one" if path is None else "check the path"
        raise config_error(f"there is no kubeconfig at {os.pathsep.join(map(_show, paths)) or 'an empty path'}; {fix}")
    return kubeconfig.context(name or "")  # kubectl accepts a context whose name is empty.


def digest(paths: Sequence[str]) -> int:
    """Return a hash of the files' content, to detect changes without parsing them. Pipes are skipped, as they may
    block.
    """
    contents = []
    for path in filter(os.path.isfile, paths):
        with suppress(OSError, ValueError):
            contents.append(_read(path))
    return hash(tuple(contents))


def default_paths() -> list[str]:
    """Return the kubeconfig paths that kubectl reads by default."""
    value = os.environ.get("KUBECONFIG") or "~/.kube/config"
    if "\n" in value.strip() or value.startswith(("{", "apiVersion:")):
        raise config_error("KUBECONFIG holds the content of a file; write it to a file, and set KUBECONFIG to its path")
    return [os.path.expanduser(path) for path in value.split(os.pathsep) if path]  # noqa: PTH111 - as above


def _service_account() -> KubeContext:
    token = Path(_SERVICE_ACCOUNT, "token")
    authority = str(token.with_name("ca.crt"))
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ.get("KUBERNETES_SERVICE_PORT")
    if not port:
        raise config_error("KUBERNETES_SERVICE_HOST is set and KUBERNETES_SERVICE_PORT is not; set both, or KUBECONFIG")
    if not os.path.exists(token):  # noqa: PTH110 - Path.exists raises for an inaccessible directory
        fix = "set automountServiceAccountToken: true, or KUBECONFIG"
        raise config_error(f"this pod has no kubeconfig with a current-context, and no token at {token}; {fix}")
    namespace = ""
    with suppress(OSError, ValueError):
        namespace = token.with_name("namespace").read_text(encoding="utf-8").strip()
    where = ("the service account", str(token.parent))
    server = f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}"
    cluster = Cluster(*where, server=server, certificate_authority=authority)
    return KubeContext(None, namespace or "default", cluster, User(*where, token_file=str(token)))


def _load(path: str) -> _File | None:
    """Return a parsed kubeconfig file, or None if it does not exist.

    A damaged file is never skipped, because the next file or the service account would lead to another cluster.
    """
    try:
        text = _read(path)
    except FileNotFoundError, NotADirectoryError:
        return None
    except (OSError, ValueError) as error:
        raise config_error(_cannot_read("the kubeconfig", _show(path), error)) from None
    parsed = _parse(text, path)
    if isinstance(parsed, str):
        raise config_error(f"{path} is not a kubeconfig: {parsed}; decode it if it is base64, or replace it")
    return parsed


def _parse(text: bytes | str, source: str) -> _File | str:
    """Return a parsed kubeconfig, or the reason why the text is not a kubeconfig. `source` names it in errors."""
    try:
        loaded = kube_yaml.load(text, TEXT_KEYS)
        content = _normalize(loaded)
    except (ValueError, RecursionError) as error:
        raise config_error(f"{source} is not YAML: {error}; fix or replace it") from None
    if content is None:  # The file is empty, or has only comments.
        return _File()
    if not isinstance(content, dict):
        return "it holds no mapping"
    file = _convert(content, _File, source)
    if file != _File() or content.get("kind") == "Config":
        return file
    if "kind" in content:
        return "its kind is not Config"
    # A saved message such as `error: Unauthorized` is a mapping too.
    return file if _TOP_LEVEL_KEYS.issuperset(loaded) else "it has other fields, and no cluster, user or context"


def _normalize(value: Any, key: str = "") -> Any:
    """Recursively drop empty fields, and convert integers in `TEXT_KEYS` to strings.

    The free-form mappings `extensions`, `auth-provider` and `as-user-extra` stay unchanged.
    """
    if isinstance(value, list):
        return [_normalize(item, key) for item in value]
    if isinstance(value, dict) and key not in ("extensions", "auth-provider", "as-user-extra"):
        return {name: _normalize(item, name) for name, item in value.items() if item not in (None, "", [], {})}
    return str(value) if key in TEXT_KEYS and type(value) is int else value


def _convert[F: Fields](content: Any, form: type[F], where: str) -> F:
    try:
        return msgspec.convert(content, form, strict=False)  # Lax mode accepts a quoted "true".
    except (msgspec.ValidationError, ValueError) as error:
        # msgspec's message, such as "Expected `str | null`, got `int` - at `$.token`", names types and fields but never
        # a value, so it is safe to show.
        problem, _, place = str(error).replace("`", "").replace(" | null", "").partition(" - at $.")
        needs_quotes = problem in {f"Expected str, got {kind}" for kind in ("int", "float", "bool")}
        fix = "put the value in quotes" if needs_quotes else "correct the field"
        where = f"{where}: {place}" if place else where
        raise config_error(f"{where}: {problem[0].lower()}{problem[1:]}; {fix}") from None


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


def _source(path: str) -> str:
    return path or "the kubeconfig in memory"


def _show(path: str, resolved: str = "") -> str:
    """Return a path to quote in a message, or a placeholder if it looks like a key or token in the wrong field."""
    if len(path) > 220 or not path.isprintable() or path.startswith(("{", "eyJ", "LS0t", "sha256~")):
        return "(a value that does not look like a path)"
    return resolved or path


def _cannot_read(what: str, path: str, error: Exception) -> str:
    return f"cannot read {what} {path}: {getattr(error, 'strerror', None) or error}; check the file"
