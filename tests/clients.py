"""The two clients a user may bring: kubernetes-asyncio's, and `kubernetes.aio` of the official package.

Tests that take the `client` parameter run with both, and so do those in `tests/real`, see its conftest; with the official one
they are skipped where it is not installed.
"""

import importlib
import importlib.util
from typing import Any

import pytest

_MISSING = "the official package is not installed: pip install 'kubernetes>=37'"


def _installed(package: str) -> bool:
    try:
        return importlib.util.find_spec(package) is not None
    except ModuleNotFoundError:
        return False


CLIENTS = [
    pytest.param("kubernetes_asyncio", id="kubernetes_asyncio"),
    pytest.param(
        "kubernetes.aio", id="kubernetes", marks=pytest.mark.skipif(not _installed("kubernetes.aio"), reason=_MISSING)
    ),
]
needs_official = pytest.mark.skipif(not _installed("kubernetes"), reason=_MISSING)
SENDERS = ["sender", pytest.param("borrowed", marks=needs_official)]
"""The library's own small client, with a kubeconfig and with the official package's blocking client."""


def official_client(url: str, *, token: str | None = None, **settings: Any) -> Any:
    """A blocking `ApiClient` of the official package, of any version from 33 on."""
    module = importlib.import_module("kubernetes.client")
    configuration = module.Configuration(host=url)
    if token is not None:
        configuration.api_key = {"authorization": f"Bearer {token}"}
    for name, value in ({"proxy": None} | settings).items():
        setattr(configuration, name, value)
    return module.ApiClient(configuration)


def open_client(package: str, url: str, *, token: str | None = None, **settings: Any) -> Any:
    """An `ApiClient` of that package, to be used with `async with`."""
    module = importlib.import_module(f"{package}.client")
    configuration = module.Configuration(host=url)
    if token is not None:
        configuration.api_key = {"BearerToken": f"Bearer {token}"}
    for name, value in settings.items():
        setattr(configuration, name, value)
    return module.ApiClient(configuration)


def open_blocking_client(package: str) -> Any:
    """The client that blocks: of the official package, where `package` is that one, or something that looks like it."""
    if package == "kubernetes_asyncio":
        return type("ApiClient", (), {"param_serialize": lambda _: None})()
    return importlib.import_module("kubernetes.client").ApiClient()


async def open_configured(package: str, kubeconfig: str, context: str | None = None) -> Any:
    """As `open_client`, from a kubeconfig."""
    config = importlib.import_module(f"{package}.config")
    return await config.new_client_from_config(kubeconfig, context, persist_config=False)
