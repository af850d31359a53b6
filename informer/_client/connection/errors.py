"""`ConfigError`, for any problem with a kubeconfig, a service account or the credentials."""

from __future__ import annotations

from functools import cache

from informer._core.errors import InformerError


class ConfigError(InformerError):
    """The configuration for connecting to the cluster is missing or cannot be used.

    The message is one line that names the file, the field and the fix. An `except` clause for kubernetes-asyncio's
    `ConfigException` also catches this error, unless it comes from `informer.blocking` or `eviction.blocking`.
    """

    __module__ = "informer"  # the name in tracebacks


def plain_config_error(message: str) -> ConfigError:
    """Create a `ConfigError` whose message is one printable line, without importing kubernetes-asyncio."""
    line = " ".join(message.strip().splitlines())
    return ConfigError("".join(c if c.isprintable() else ascii(c)[1:-1] for c in line))


def copy_of(error: ConfigError, *, loader_base: bool) -> ConfigError:
    """Copy an error without its traceback. With `loader_base`, the copy is also a `ConfigException`."""
    return config_error(str(error)) if loader_base else ConfigError(str(error))


def config_error(message: str) -> ConfigError:
    """Create a `ConfigError` that is also caught by `except` clauses written for kubernetes-asyncio's loader."""
    return _with_loader_base()(message)


@cache
def _with_loader_base() -> type[ConfigError]:
    from informer._client.generated_package import config  # noqa: PLC0415 - keeps `import informer` fast

    members = {"__module__": "informer", "__reduce__": lambda error: (config_error, (str(error),))}
    return type("ConfigError", (ConfigError, config.ConfigException), members)
