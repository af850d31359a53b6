"""Builds an SSL context from a kubeconfig's certificates that accepts the same servers as Go's TLS client."""

import base64
import os
import re
import ssl
import sys
import tempfile
import weakref
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from attrs import field, frozen

from informer._client.connection.errors import ConfigError
from informer._client.connection.kubeconfig import Cluster, Entry
from informer._client.connection.route import find_server

_PRIVATE_KEY = re.compile(rb"-----BEGIN [A-Z0-9 ]*PRIVATE KEY-----.*?(?:-----END [A-Z0-9 ]*-----|\z)", re.DOTALL)


@frozen
class Pem:
    """A certificate or private key in PEM format.

    Attributes:
        entry: The cluster or user entry that it belongs to.
        name: The name of its kubeconfig field, for error messages.
        path: The path of its file, or None if it does not come from a regular file.
    """

    entry: Entry = field(eq=False)
    name: str
    content: bytes = field(repr=False)
    path: str | None = None


def read_pem(entry: Entry, name: str, path: str | None, data: str | None) -> Pem | None:
    """Return the PEM in the field `<name>-data`, or else in the file that the field `<name>` names, or else None."""
    if data:
        try:
            return Pem(entry, f"{name}-data", base64.b64decode(data))
        except ValueError:
            raise entry.error(f"{name}-data is not base64; copy the whole value again") from None
    if not path:
        return None
    content, path = entry.read(name, path), entry.resolve(path)
    return Pem(entry, name, content, path if Path(path).is_file() else None)


def read_authority(cluster: Cluster) -> Pem | None:
    """Return the cluster's CA certificates, or None if the system's trust store applies."""
    return read_pem(cluster, "certificate-authority", cluster.certificate_authority, cluster.certificate_authority_data)


class NamingContext(ssl.SSLContext):
    """An SSL context that applies `tls-server-name`, which aiohttp's own argument would also apply after a redirect."""

    names: Mapping[str | None, str] = {}
    """The name to verify for each host. An HTTPS proxy uses the same context, and must be verified by its own name."""

    def wrap_bio(self, *args: Any, **named: Any) -> ssl.SSLObject:
        """Start a TLS connection that sends and verifies the name from `names`."""
        host = named.get("server_hostname")
        named["server_hostname"] = self.names.get(host, host)
        return super().wrap_bio(*args, **named)


class Tls:
    """An SSL context for one combination of CA certificate, client certificate and key.

    Attributes:
        pems: The CA certificate, the client certificate and its key.
        paths: The same three as file paths, for `ssl` and for a client's `Configuration`. All are None for a
            kubeconfig in memory, and if a temporary file is needed but cannot be written.
        context: The SSL context for new connections.
    """

    def __init__(self, cluster: Cluster, authority: Pem | None, certificate: Pem | None, key: Pem | None) -> None:
        self.pems = (authority, certificate, key)
        self._files: dict[int, _TemporaryFile] = {}  # by index in `paths`
        # Do not use `create_default_context`. It requires key identifiers in certificates, which EKS
        # clusters from before 2020 lack.
        self.context = NamingContext(ssl.PROTOCOL_TLS_CLIENT)
        self.context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # As in Go, the CA need not be a root certificate.
        self.context.hostname_checks_common_name = False  # As in Go, only subject alternative names count.
        self._in_memory = cluster.in_memory
        self.paths: list[str | None] = [None, None, None]
        try:
            if not self._in_memory:
                self._write_files(authority, certificate, key)
            self._verify_server(cluster, authority)
            if certificate:
                self._identify_client(certificate, key)
        except BaseException:
            self.close()
            raise

    def take_over_files(self, old: Tls) -> None:
        """Move into the temporary files of the `Tls` that this one replaces, because copies of a `Configuration` have
        their paths.
        """
        for index, inherited in old._files.items():
            if own := self._files.get(index):
                try:
                    inherited.write(own.path.read_bytes())
                except OSError:  # A cleaner of temporary files may have deleted it.
                    continue
                own.close()
                self.paths[index] = str(inherited.path)
            self._files[index] = inherited

    def close(self) -> None:
        """Delete the temporary files."""
        for file in self._files.values():
            file.close()

    def _verify_server(self, cluster: Cluster, authority: Pem | None) -> None:
        if cluster.tls_server_name:
            self.context.names = {find_server(cluster).raw_host: cluster.tls_server_name}
            try:
                self.context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_hostname=cluster.tls_server_name)
            except ValueError, TypeError, OSError:
                raise cluster.error("tls-server-name is not a host name; correct the field") from None
        if cluster.insecure_skip_tls_verify and authority is not None:
            raise cluster.error(f"insecure-skip-tls-verify would disable {authority.name}; remove one of them")
        if cluster.insecure_skip_tls_verify:
            self.context.check_hostname = False
            self.context.verify_mode = ssl.CERT_NONE
        elif authority is None:
            self.context.load_default_certs()
        else:
            try:
                if self._in_memory:
                    self.context.load_verify_locations(cadata=authority.content.decode("ascii", errors="ignore"))
                else:
                    self.context.load_verify_locations(self.paths[0])
            except OSError, ValueError:
                problem = f"{authority.name} holds no PEM certificate; get it again"
                raise cluster.error(problem) from None

    def _identify_client(self, certificate: Pem, key: Pem | None) -> None:
        try:
            with ExitStack() as pipes:
                certificate_path, key_path = self.paths[1:]
                if self._in_memory:
                    certificate_path = pipes.enter_context(_piped(certificate))
                    key_path = pipes.enter_context(_piped(key or certificate))  # One PEM may contain both.
                # Without a password, OpenSSL would prompt for an encrypted key at the terminal and block the event
                # loop.
                self.context.load_cert_chain(str(certificate_path), key_path, password=b"")
        except OSError:
            problem = f"{certificate.name} has no key; set client-key or client-key-data"
            if key:
                problem = (
                    f"{certificate.name} and {key.name} are not a PEM certificate and its unencrypted key; replace both"
                )
            raise certificate.entry.error(problem) from None

    def _write_files(self, authority: Pem | None, certificate: Pem | None, key: Pem | None) -> None:
        """Give each PEM a path, or else switch to loading them from memory, as under `readOnlyRootFilesystem`."""
        if certificate and not key and _PRIVATE_KEY.search(certificate.content):
            key = certificate  # One PEM may contain both.
        try:
            self.paths = [
                self._path_for(0, authority),
                self._path_for(1, certificate),
                self._path_for(2, key, secret=True),
            ]
        except ConfigError:
            if certificate and not _pipes_have_paths():
                raise
            self._files.clear()
            self._in_memory = True

    def _path_for(self, index: int, pem: Pem | None, *, secret: bool = False) -> str | None:
        """Return the path of a PEM's own file, or else of a temporary copy. Only a `secret` copy keeps private keys."""
        if pem is None:
            return None
        if pem.path:
            return pem.path
        try:
            file = self._files[index] = _TemporaryFile(secret=secret)
            file.write(pem.content if secret else _PRIVATE_KEY.sub(b"", pem.content))
        except OSError as error:
            problem = f"{pem.name} needs a temporary file: {error.strerror}; set TMPDIR to a writable folder"
            raise pem.entry.error(problem) from None
        return str(file.path)


class _TemporaryFile:
    """A file that only this user can read.

    On Linux, a private key goes into a file without a name, so that a killed process leaves no key behind. A
    certificate always gets a uniquely named file. Descriptor numbers are reused, so otherwise the paths in an
    outdated `Configuration` could lead to another user's certificate and key.

    Attributes:
        path: The path under which the file can be opened.
        close: A function that deletes the file. The garbage collector calls it too.
    """

    def __init__(self, *, secret: bool) -> None:
        cleanup = ExitStack()
        self.close = weakref.finalize(self, cleanup.close)
        if sys.platform == "linux" and secret:
            with suppress(OSError):  # Fall back on a named file if /proc is unavailable.
                self._descriptor = _nameless_file()
                cleanup.callback(os.close, self._descriptor)
                self.path = Path("/proc/self/fd").resolve() / str(self._descriptor)
                self.path.chmod(0o600)
                return
        self._descriptor, name = tempfile.mkstemp(prefix="informer-", suffix=".pem")
        self.path = Path(name)
        cleanup.callback(_delete, self.path, os.getpid())
        cleanup.callback(os.close, self._descriptor)

    def write(self, content: bytes) -> None:
        """Replace the content, or raise OSError if the file has been deleted."""
        self.path.stat()  # Writing to the descriptor of a deleted file would succeed.
        os.lseek(self._descriptor, 0, os.SEEK_SET)
        os.ftruncate(self._descriptor, os.write(self._descriptor, content))


def _nameless_file() -> int:
    """Return the descriptor of a new file that the kernel frees when the process ends, in memory if possible."""
    if sys.platform == "linux":
        with suppress(OSError, AttributeError):  # Python lacks this function if it was built for an old glibc.
            return os.memfd_create("informer-key")
    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())


def _pipes_have_paths() -> bool:
    return Path("/dev/fd").is_dir()  # Windows lacks it.


@contextmanager
def _piped(pem: Pem) -> Iterator[str]:
    """Yield a path from which the PEM can be read once, and that is backed by a pipe and not by a file.

    `ssl` can only load a client certificate from a path. Unlike `memfd_create`, pipes also exist on macOS and in every
    build of Python.
    """
    if not _pipes_have_paths():
        raise pem.entry.error(f"{pem.name} cannot be loaded from memory on a system without /dev/fd; use a token")
    reader, writer = os.pipe()
    try:
        try:
            os.set_blocking(writer, False)  # Nobody reads yet, so a full pipe would block forever.
            written = os.write(writer, pem.content)
        finally:
            os.close(writer)
        if written < len(pem.content):
            raise pem.entry.error(f"{pem.name} is larger than {written} bytes; remove what does not belong to it")
        yield f"/dev/fd/{reader}"
    finally:
        os.close(reader)


def _delete(path: Path, owner: int) -> None:
    if os.getpid() == owner:  # A forked child also runs this finalizer, and must not delete its parent's file.
        path.unlink(missing_ok=True)
