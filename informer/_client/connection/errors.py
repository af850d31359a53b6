"""`ConfigError`, for any problem with a kubeconfig, a service account or the credentials."""

from informer._core.errors import InformerError


class ConfigError(InformerError):
    """The configuration for connecting to the cluster is missing or cannot be used.

    The message is one line that names the file, the field and the fix.
    """

    __module__ = "informer"  # the name in tracebacks


def config_error(message: str) -> ConfigError:
    """Create a `ConfigError` whose message is one printable line."""
    line = " ".join(message.strip().splitlines())
    return ConfigError("".join(c if c.isprintable() else ascii(c)[1:-1] for c in line))
