"""`connect` and `connect_from_data`, which create an authenticated client for a cluster.

1. `kubeconfig.py` finds a context in the kubeconfig files, or `in_memory.py` in untrusted content.
2. From the context's cluster, `route.py` derives the server and proxy, and `tls.py` the SSL context.
3. From the context's user, `identity.py` gets credentials, with the help of `exec_plugin.py` or `oidc.py` if needed.
4. `login.py` keeps the credentials and certificates up to date, and `session.py` adds them to each request.
5. `sender.py` puts that session into a small transport, which only serves the library's own requests.
6. If the program needs an `ApiClient`, `client.py` creates one on the same session. Only this step imports
   kubernetes-asyncio, through `../generated_package.py`.

`borrowed.py` replaces steps 1 to 3 with the settings of the official package's blocking client.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager

from informer._client.connection.errors import ConfigError
from informer._core.arguments import wrong_type

# These modules load aiohttp, which `import informer` must not pay for.
lazy from informer._client.connection.client import ConnectedClient
lazy from informer._client.connection.in_memory import find_context_in
lazy from informer._client.connection.kubeconfig import KubeContext, find_context
lazy from informer._client.connection.login import Login
lazy from informer._client.connection.sender import Sender, logged_in


@asynccontextmanager
async def connect(
    kubeconfig: str | os.PathLike[str] | None = None, context: str | None = None
) -> AsyncIterator[ConnectedClient]:
    """Open a client for the cluster and user that kubectl would use, and renew its credentials while it is open.

    ```python
    async with informer.connect() as api:
        pods = await CoreV1Api(api).list_namespaced_pod(api.namespace)
    ```

    Certificates from `-data` fields or from a plugin are stored in temporary files that only your user can read. A
    process that is killed leaves them behind. On Linux, that does not include the private key, because its file has no
    name. If no temporary directory is writable, the certificates are loaded from memory, and a `WsApiClient` that is
    built from this client's `configuration` gets none of them. Error trackers that record local variables, such as
    Sentry, do not receive your token.

    The TLS certificate of an OIDC issuer is verified against `idp-certificate-authority` or
    `idp-certificate-authority-data`. If neither is set, it is verified against the system's trust store.

    Renewed OIDC tokens are written back to the kubeconfig. Only the `id-token` and the `refresh-token` change, and the
    file is replaced atomically with the same mode and owner. If the file cannot be replaced, for example because it is
    bind-mounted into a container, it is overwritten in place. If something restores an old copy of the file, the client
    keeps using its newer tokens, and writes them to the file at the next renewal. If you close the client during a
    renewal, it waits up to 5 s for the issuer's response, so that the new tokens are not lost.

    A request that gets a 401 is retried once if new credentials are available. Changes to the kubeconfig take effect
    only while the context names the same server, and a `token` that is replaced with a JWT for another subject is
    ignored. A `copy.deepcopy` of `api.configuration` receives renewed tokens until you give it another `host` or token.
    `KUBECONFIG` may name a pipe, as in `KUBECONFIG=<(sops -d cluster.yaml)`.

    To run a command in a pod, use kubernetes-asyncio's `WsApiClient(api.configuration)`, which gets the most recently
    renewed credentials. It does not support `proxy-url`, `tls-server-name` or impersonation. If the kubeconfig has
    `as`, it gets no credentials, because it would act with the real user's permissions. With `readOnlyRootFilesystem`
    and inline certificates, it needs an `emptyDir` volume at `/tmp`.

    `api.user_agent = "my-operator/1.0"` names your program in the audit log. It also makes `my-operator` the default
    field manager of the client's own writes, including Leases and Events, but not of the objects that a reconcile's
    `context` writes. The command line's `User-Agent` is `OpenAPI-Generator/kube-informer/python`, and so is a
    `Manager`'s, unless you pass it `api=` or have read `manager.api` or `factory.api_client`.

    The client differs from kubectl in these ways:

    - There is no default server address, `server` must begin with `https://` or `http://`, and SOCKS proxies are not
      supported.
    - `POD_NAMESPACE`, `~/.netrc` and `kuberc` are ignored. If a kubeconfig sets no namespace, the namespace is
      `default`, even inside a pod.
    - Credentials are sent to a plain `http:` server if it is on loopback. An OIDC issuer needs `https:`, unless it is
      on loopback too.
    - A file that is not valid UTF-8 or UTF-16 is rejected.
    - The certificate of an `https:` proxy is verified against the cluster's CA certificate.
    - Some kubeconfigs that kubectl rejects are accepted. For example, if a certificate is given both as a file and as a
      `-data` field, the `-data` field is used.
    - An exec plugin times out after 60 s, or after 600 s in an interactive terminal. A request to an OIDC issuer times
      out after 60 s.
    - The `gcp` auth provider still works, although kubectl has removed it. Its token is not written back to the
      kubeconfig.

    Args:
        kubeconfig: The path of the only kubeconfig file to read. By default, the files in `KUBECONFIG` or else
            `~/.kube/config` are read. If neither they nor `context` select a context, a pod uses its service
            account.
        context: The name of the context to use. The default is the kubeconfig's `current-context`.

    Yields:
        A kubernetes-asyncio `ApiClient` with two extra attributes: `context`, which is None for a service account,
        and `namespace`. It has not contacted the API server yet.

    Raises:
        ConfigError: No configuration was found, or it cannot be used.
    """
    path = _path_of(kubeconfig)
    async with _open_client(lambda: find_context(path, context)) as api:
        yield api


def connect_from_data(
    kubeconfig: bytes | str,
    context: str | None = None,
    *,
    allow_exec: bool = False,
    allow_auth_provider: bool = False,
    allow_files: bool = False,
) -> AbstractAsyncContextManager[ConnectedClient]:
    """Open a client from the content of a kubeconfig, such as one that was read from a Secret.

    ```python
    content = base64.b64decode(secret["data"]["value"])
    async with informer.connect_from_data(content) as api:
        nodes = await CoreV1Api(api).list_node()
    ```

    The kubeconfig is treated as untrusted. By default it cannot run programs or read local files, and its server only
    receives the credentials that the kubeconfig itself contains. Nothing is written to disk. The kubeconfig still
    chooses the server and the proxy, so it can direct requests to any address that this process can reach.

    Because no files are written, three limitations apply:

    - A client certificate is loaded through `/dev/fd`, which Windows lacks. Use a token there.
    - A `WsApiClient` that is built from this client's `configuration` gets the token, but no CA or client certificate.
      It can therefore fail to verify the API server.
    - Renewed OIDC tokens are lost when the process exits.

    Args:
        kubeconfig: The kubeconfig's YAML or JSON.
        context: The name of the context to use. The default is the kubeconfig's `current-context`.
        allow_exec: Allow an `exec` plugin. The kubeconfig can then run any program with this process's privileges.
        allow_auth_provider: Allow an `auth-provider`. Renewed OIDC tokens are kept in memory only. The `gcp` provider
            runs a program, so it also needs `allow_exec`.
        allow_files: Allow fields that name local files, such as `tokenFile`. The kubeconfig can then send any readable
            token to its server. Relative paths start at the working directory.

    Returns:
        An asynchronous context manager that yields the same kind of client as `connect`.

    Raises:
        ConfigError: On entering the block, if the kubeconfig cannot be used or needs something that is not allowed.
    """

    # A closure keeps the content out of the local variables that error trackers record with a traceback.
    def find() -> KubeContext:

        return find_context_in(
            kubeconfig, context, allow_exec=allow_exec, allow_auth_provider=allow_auth_provider, allow_files=allow_files
        )

    return _open_client(find)


@asynccontextmanager
async def open_sender(
    kubeconfig: str | os.PathLike[str] | None = None, context: str | None = None
) -> AsyncIterator[Sender]:
    """Connect like `connect`, but yield a `Sender`, and do not import kubernetes-asyncio.

    Raises:
        ConfigError: No configuration was found, or it cannot be used.
    """
    path = _path_of(kubeconfig)
    async with _log_in(lambda: find_context(path, context)) as (_, sender):
        yield sender


@asynccontextmanager
async def open_lazy_client() -> AsyncIterator[tuple[Sender, Callable[[], ConnectedClient]]]:
    """Connect like `connect()`, but yield a `Sender`, and a function that creates the `ApiClient` on its session."""
    loop = asyncio.get_running_loop()
    async with (
        _log_in(lambda: find_context(None, None)) as (login, sender),
        AsyncExitStack() as stack,
    ):

        def create() -> ConnectedClient:
            if sender.session.closed or not _is_running(loop):
                raise RuntimeError(
                    "with lazy_api=True, the ApiClient can only be created in the event loop of a running manager;"
                    " read manager.api once inside `async with manager:`"
                )
            return _add_api_client(login, sender, stack)

        yield sender, create


@asynccontextmanager
async def _open_client(find_context: Callable[[], KubeContext]) -> AsyncIterator[ConnectedClient]:
    async with _log_in(find_context) as (login, sender), AsyncExitStack() as stack:
        yield _add_api_client(login, sender, stack)


@asynccontextmanager
async def _log_in(find_context: Callable[[], KubeContext]) -> AsyncIterator[tuple[Login, Sender]]:
    """Yield a started login and its sender."""
    async with AsyncExitStack() as stack:
        try:
            login = Login(find_context())
            sender = await stack.enter_async_context(logged_in(login))
        except ConfigError as error:
            failure = ConfigError(str(error))
        else:
            yield login, sender
            return
        # Raise a copy, and outside of the `except` block, to drop the original's traceback. Rich and Sentry record
        # local variables, and those of its frames hold secrets.
        raise failure from None


def _add_api_client(login: Login, sender: Sender, stack: AsyncExitStack) -> ConnectedClient:
    """Create an `ApiClient` that shares a sender's login and connections, and is closed with the stack."""
    api = ConnectedClient(login, sender.session)
    stack.push_async_callback(api.close)
    return api


def _path_of(kubeconfig: str | os.PathLike[str] | None) -> str | None:
    try:
        return None if kubeconfig is None else os.fspath(kubeconfig)
    except TypeError:
        raise wrong_type("kubeconfig", kubeconfig, "the path of a file") from None


def _is_running(loop: asyncio.AbstractEventLoop) -> bool:
    """Return whether the calling thread is running this loop."""
    try:
        return asyncio.get_running_loop() is loop
    except RuntimeError:
        return False
