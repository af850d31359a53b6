"""`informer.connect`: the one place that decides how a cluster is reached.

`kubeconfig` turns files into a context. Its cluster gives the `route` and `tls`; its user gives the `identity`, perhaps from an
`exec_plugin` or from `oidc`. `login` keeps these fresh, and `client` adds them to each request.
"""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import TYPE_CHECKING

from informer.client.connection.errors import ConfigError

if TYPE_CHECKING:
    from informer.client.connection.client import ConnectedClient


@asynccontextmanager
async def connect(
    kubeconfig: str | os.PathLike[str] | None = None, context: str | None = None
) -> AsyncIterator[ConnectedClient]:
    """Open a client for the cluster that kubectl would reach, as the same user. Its credentials are renewed as long as it is open.

    ```python
    async with informer.connect() as api:
        pods = await CoreV1Api(api).list_namespaced_pod(api.namespace)
    ```

    Args:
        kubeconfig: Read this file alone. By default the files of KUBECONFIG, or `~/.kube/config`; if they have no current
            context, the service account of the pod is used.
        context: By default the current one.

    Yields:
        An `ApiClient` of kubernetes-asyncio with two more attributes: `context` (None for a service account) and `namespace`.
        It has sent no request yet.

    Raises:
        ConfigError: There is no configuration, or it cannot be used.
    """
    # 0.3 s and 72 MB, which `import informer` must not take.
    from informer.client.connection.client import ConnectedClient  # noqa: PLC0415
    from informer.client.connection.kubeconfig import find_context  # noqa: PLC0415

    path = None if kubeconfig is None else os.fspath(kubeconfig)
    async with AsyncExitStack() as stack:
        try:
            api = ConnectedClient(find_context(path, context))
            stack.push_async_callback(api.close)
            await api.log_in()
        except ConfigError as error:
            # Rich and Sentry print the local variables of a traceback, and those below here hold secrets.
            error.__context__ = None
            raise error.with_traceback(None) from None
        yield api
