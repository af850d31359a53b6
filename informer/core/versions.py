"""The order of resource versions."""

from __future__ import annotations


def is_older(one: str, other: str) -> bool:
    """True when both are decimals, and the first is lower."""
    return is_decimal(one) and is_decimal(other) and (len(one), one) < (len(other), other)


def is_decimal(version: str) -> bool:
    """True for a version that may be ordered: a decimal without leading zeros (Kubernetes 1.35 made that official)."""
    return version.isascii() and version.isdigit() and version[0] != "0" and len(version) <= 1000
