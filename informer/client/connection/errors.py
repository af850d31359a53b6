"""`ConfigError`, for any problem with a kubeconfig, a service account or the credentials."""

from __future__ import annotations

from functools import cache

from informer.core.errors import InformerError


class ConfigError(InformerError):
    """The configuration for connecting to the cluster is missing or cannot be used.

    The message is one line that names the file, the field and the fix. An `except` clause for kubernetes-asyncio's
    `ConfigException` also catches this error.
    """


def config_error(message: str, *also: type[Exception]) -> ConfigError:
    """Create a `ConfigError` that is also caught by `except` clauses written for kubernetes-asyncio's loader.

    Args:
        message: The message, which is converted to one printable line.
        also: The built-in exceptions that the loader raises in the same situation, such as `FileNotFoundError`.
    """
    line = " ".join(message.strip().splitlines())
    return _subclass(also)("".join(c if c.isprintable() else ascii(c)[1:-1] for c in line))


@cache
def _subclass(also: tuple[type[Exception], ...]) -> type[ConfigError]:
    from kubernetes_asyncio.config import ConfigException  # noqa: PLC0415 - 0.3 s that `import informer` must not take

    members = {
        "__module__": "informer",
        "__str__": Exception.__str__,  # SSLError would print a tuple
        "__reduce__": lambda error: (config_error, (str(error), *also)),
    }
    return type("ConfigError", (*also, ConfigError, ConfigException), members)
