"""Keeps the credentials and certificates of one context up to date, for all requests of a client."""

import asyncio
import copy
import logging
import math
import ssl
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from informer._client.connection import oidc, route
from informer._client.connection.errors import ConfigError
from informer._client.connection.identity import Credentials, fetch_credentials, impersonation_headers
from informer._client.connection.kubeconfig import Cluster, Kubeconfig, KubeContext, User, digest
from informer._client.connection.tls import Pem, Tls, read_authority
from informer._client.connection.tokens import claims
from informer._core import logs
from informer._core.concurrency.tasks import create_task

_log = logging.getLogger("informer.api")

_FILE_SECONDS = 60.0
"""The interval at which token files, certificate files and the kubeconfig's CA certificate are read again."""
_PROVIDER_RETRY_SECONDS = 10.0
"""The interval at which a failing routine renewal is retried if it involves an `auth-provider`."""
_WAIT_SECONDS = 1.0
"""How long a request waits for a routine renewal before it continues with the old, still valid credentials."""


class Login:
    """The connection settings of a context, and its current credentials.

    A renewal runs in its own task, which all waiting requests share. Cancelling a request therefore does not kill a
    slow exec plugin.

    Throughout this class, `needed` means that the current credentials have expired or were rejected. Otherwise the
    renewal is a routine check for changed files.

    Raises:
        ConfigError: The context cannot be used.
    """

    def __init__(self, context: KubeContext) -> None:
        self.server = route.find_server(context.cluster)
        self.proxy = route.find_proxy(context.cluster)
        self._is_unencrypted = route.is_unencrypted(self.server, self.proxy)  # As in kubectl, it gets no credentials.
        self.proxy_headers: Mapping[str, str] = {}
        self.identity_headers: Sequence[tuple[str, str]] = impersonation_headers(context.user)
        self.keeps_cookies = True
        self.disable_compression = bool(context.cluster.disable_compression)
        self.credentials = Credentials()
        self.tls: Tls | None = None
        self.ssl_context: ssl.SSLContext | None = None
        self._attempts = 0  # The number of finished attempts to replace expired or rejected credentials.
        self._closed = False
        self._failure = ""
        self.context = context
        self._configuration: Any = None
        # The hash of each token and each tuple of certificate paths that `_configuration` has had. A copy of it may
        # have been made at any time.
        self._published: set[int] = set()
        self._user_in_file = context.user
        self._user = copy.deepcopy(context.user)  # A copy, because `fetch_credentials` modifies it.
        self._cluster = context.cluster  # Updated when the kubeconfig gets a new CA certificate.
        self._authority_failure = ""  # Why the kubeconfig's new CA certificate could not be loaded.
        self._digest = digest(context.files)
        self._read_files_at = -math.inf
        self._renewal: asyncio.Task[None] | None = None

    @property
    def host(self) -> str:
        """The server's URL as the kubeconfig spells it, ready for a path to be appended."""
        plain = self.server.with_user(None).with_query(None).with_fragment(None)
        return str(self.context.cluster.server if plain == self.server else plain).strip().rstrip("/")

    async def start(self) -> None:
        """Get the initial credentials.

        Raises:
            ConfigError: The credentials or certificates cannot be loaded.
        """
        with logs.attributed_to(self.host):  # The caller may be a task of another cluster's `Manager`.
            await self._fetch(needed=False, ahead=0)
            for warning in self._warnings():
                _log.warning("%s", warning)

    def configure(self, own: Any) -> None:
        """Fill in a kubernetes-asyncio `Configuration`, and keep its credentials up to date from now on."""
        cluster = self.context.cluster
        self._configuration = own
        self._publish()
        own.host = self.host
        own.proxy = str(self.proxy) if self.proxy else None
        own.trust_env = False
        own.verify_ssl = not cluster.insecure_skip_tls_verify
        own.tls_server_name = cluster.tls_server_name
        own.disable_strict_ssl_verification = True
        # Keep copies of the configuration up to date too, such as the one that `Configuration.set_default` makes.
        own.refresh_api_key_hook = lambda other: None if other is own else self._update_copy(other)

    async def renew_if_due(self) -> int:
        """Renew expired credentials, or reread the files if that is due.

        Return the number of renewal attempts so far. If the request then gets a 401, pass that number to
        `renew_refused`.
        """
        before = self._attempts
        if time.time() >= self.credentials.expires:
            await self._renew(needed=True)
        elif (not self._renewal or self._renewal.done()) and asyncio.get_running_loop().time() >= self._read_files_at:
            await self._renew(needed=False)
        # After a failed renewal, return the old count, so that a 401 does not run the failing plugin again for the same
        # request.
        return before if self._failure else self._attempts

    async def renew_refused(self, attempts: int) -> None:
        """Renew the credentials after a 401, unless a renewal has been attempted since the request began."""
        while self._attempts == attempts and not self._closed:
            await self._renew(needed=True)

    async def read_files(self) -> None:
        """Reread the files now, because the server's certificate may be signed by a new CA."""
        await self._renew(needed=False)

    async def close(self) -> None:
        """Cancel any renewal in progress, and delete the temporary certificate files."""
        self._closed = True
        if self.tls:
            self.tls.close()
        if self._renewal and self._renewal.cancel():
            await asyncio.wait([self._renewal])

    def _warnings(self) -> Iterator[ConfigError]:
        user = self.context.user
        if self._is_unencrypted:
            if self.server.user or user != User(user.title, user.file):
                yield self.context.cluster.error("server begins with http:, so no credentials are sent; use https:")
            return
        if name := self.context.missing_user:
            yield user.error(f"there is no user {name}, so no credentials are sent; add the user")
        if user.exec and not self.credentials.from_plugin:
            yield user.error("exec is not run, since the user has other credentials; remove those, or exec")

    async def _renew(self, *, needed: bool) -> None:
        if self._closed:
            return
        if not self._renewal or self._renewal.done():
            self._renewal = create_task(self._try_to_fetch(needed=needed), name="renew credentials")
        await asyncio.wait([self._renewal], timeout=None if needed else _WAIT_SECONDS)

    async def _try_to_fetch(self, *, needed: bool) -> None:
        # After a failure, the next request tries again. That is cheap for files, but would flood an OIDC issuer.
        if self._user.auth_provider:
            self._read_files_at = asyncio.get_running_loop().time() + _PROVIDER_RETRY_SECONDS
        try:
            # A routine check renews an OIDC token early, so that no request has to wait for a slow issuer. Such a wait
            # could cost a leader its Lease.
            await self._fetch(needed=needed, ahead=0 if needed else 2 * _FILE_SECONDS)
            self._failure = ""
        except ConfigError as error:
            if str(error) != self._failure:
                _log.warning("cannot renew the credentials, so the old ones stay in use: %s", str(error))
            self._failure = str(error)
        finally:
            self._attempts += needed

    async def _fetch(self, *, needed: bool, ahead: float) -> None:
        """Replace the credentials and certificates together, or neither on an error.

        An exec plugin is only run again if the credentials have expired or were rejected (`needed`).
        """
        credentials = self.credentials
        self._read_kubeconfig_again(needed=needed)
        is_due = needed or not credentials.from_plugin
        if is_due and not self._is_unencrypted:
            credentials = await fetch_credentials(self._user, self._cluster, ahead=ahead)
        tls = self.tls
        if self.server.scheme == "https":
            pems = (self._read_authority(), credentials.certificate, credentials.key)
            if tls is None or tls.pems != pems:
                tls = Tls(self._cluster, *pems)
                if self.tls:
                    tls.take_over_files(self.tls)
        if (credentials, tls) != (self.credentials, self.tls):
            self.credentials, self.tls = credentials, tls
            self.ssl_context = tls.context if tls else None
            if self._configuration is not None:
                self._publish()
        self.credentials = credentials  # The comparison above ignores the expiry time, which may have changed.
        self._read_files_at = asyncio.get_running_loop().time() + _FILE_SECONDS

    def _read_authority(self) -> Pem | None:
        try:
            return read_authority(self._cluster)
        except ConfigError:
            if self.tls is None:
                raise
            return self.tls.pems[0]  # Keep the old CA, so that a missing CA file does not block renewing the token.

    def _read_kubeconfig_again(self, *, needed: bool) -> None:
        """Pick up a new CA certificate from the kubeconfig, provided that the context still names the same server.

        New credentials in the kubeconfig are picked up in two cases: the CA has changed too, or the current
        credentials have expired or were rejected (`needed`) and did not come from an exec plugin.
        """
        if not self.context.files:  # A service account, or a kubeconfig in memory.
            return
        before, self._digest = self._digest, digest(self.context.files)
        needed &= not self.credentials.from_plugin
        # A CA file that was missing or incomplete may become usable while the kubeconfig stays the same.
        may_have_changed = before != self._digest or bool(self._authority_failure)
        if not may_have_changed and not needed:
            return
        # If the kubeconfig is broken now, the files that it referred to may still be renewed.
        with suppress(ConfigError):
            now = Kubeconfig(self.context.files).context(self.context.name)
            if now.cluster.server == self._cluster.server and (self._take_authority(now.cluster) or needed):
                self._take_secrets(now.user)

    def _take_authority(self, cluster: Cluster) -> bool:
        """Adopt the cluster's CA certificate if it is new and usable, and return whether it was adopted."""
        last_failure = self._authority_failure
        self._authority_failure = ""
        fields = {name: getattr(cluster, name) for name in ("certificate_authority", "certificate_authority_data")}
        if not any(fields.values()) or replace(self._cluster, **fields) == self._cluster:
            return False
        cluster = replace(self._cluster, file=cluster.file, **fields)
        try:
            Tls(cluster, read_authority(cluster), None, None).close()
        except ConfigError as error:
            if str(error) != last_failure:
                _log.warning("the old authority stays in use: %s", str(error))
            self._authority_failure = str(error)
            return False
        self._cluster = cluster
        return True

    def _take_secrets(self, user: User) -> None:
        """Adopt the kubeconfig's current user entry, if only its secrets differ and a JWT has the same subject."""
        old = self._user_in_file
        subject = claims(old.token).get("sub") if old.token else oidc.subject(self._user)
        new_subject = claims(user.token).get("sub") if user.token else oidc.subject(user)
        if user != old and (_without_secrets(user), new_subject) == (_without_secrets(old), subject):
            self._user_in_file, self._user = user, copy.deepcopy(user)

    def _publish(self) -> None:
        """Copy the credentials into our `Configuration`, for other clients that are built from it, such as a
        `WsApiClient`.
        """
        own = self._configuration
        own.ssl_ca_cert, certificate, key = self.tls.paths if self.tls else (None, None, None)
        if self.identity_headers:
            return  # Such a client would not impersonate, so it would act with the real user's permissions.
        own.cert_file, own.key_file = certificate, key
        self._set_token(own)
        self._published |= {hash(self.credentials.authorization or None), hash(_certificate_paths(own))}

    def _update_copy(self, other: Any) -> None:
        """Renew the credentials in a copy of our `Configuration`, unless it now has another server or token."""
        if other.host.rstrip("/") not in {self.host, self._configuration.host.rstrip("/")}:
            return
        if hash(other.api_key.get("BearerToken")) not in self._published:
            return
        self._set_token(other)
        if hash(_certificate_paths(other)) in self._published:  # Otherwise the program has set its own certificates.
            other.ssl_ca_cert, other.cert_file, other.key_file = _certificate_paths(self._configuration)

    def _set_token(self, configuration: Any) -> None:
        configuration.api_key.pop("BearerToken", None)
        if self.credentials.authorization:
            configuration.api_key["BearerToken"] = self.credentials.authorization


def _certificate_paths(configuration: Any) -> tuple[str | None, str | None, str | None]:
    return configuration.ssl_ca_cert, configuration.cert_file, configuration.key_file


def _without_secrets(user: User) -> User:
    """Return a copy of a user entry without the fields that change when the user logs in again."""
    secrets = ("token", "password", "client_certificate_data", "client_key_data", "auth_provider")
    return replace(user, **dict.fromkeys(secrets))
