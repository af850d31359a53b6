"""Compares `resourceVersion` strings."""


def is_older(one: str, other: str) -> bool:
    """Return whether both resource versions are decimal numbers and `one` is lower than `other`."""
    return (len(one), one) < (len(other), other) and is_decimal(one) and is_decimal(other)


def is_decimal(version: str) -> bool:
    """Return whether a resource version is a decimal without leading zeros, which Kubernetes 1.35 defines as ordered."""
    return version.isascii() and version.isdigit() and version[0] != "0" and len(version) <= 1000
