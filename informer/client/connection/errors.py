"""The error for everything that is wrong with a kubeconfig, a service account or a login."""

from __future__ import annotations

from functools import cache

from informer.core.errors import InformerError


class ConfigError(InformerError):
    """The cluster's configuration is missing or cannot be used. One line that names the file, the field and the fix.

    `except ConfigException` of kubernetes-asyncio catches it, too.
    """


def config_error(message: str, *also: type[Exception]) -> ConfigError:
    """Make a `ConfigError` that is caught by an `except` written for kubernetes-asyncio's loader.

    Args:
        message: Is made one printable line.
        also: The built-in exception that the loader lets through in this case, such as `FileNotFoundError`.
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
