"""Reads the error with which the API server rejects a request that has `fieldValidation=Strict`."""

import re
from collections.abc import Iterable

from informer._core.errors import ApiError, unknown_fields_of
from informer._core.invalid.problems import Path
from informer._core.resource import Resource, built_in_kind

_MAX_NAMED_IN_BUILT_IN_KIND = 100
"""The decoder of built-in kinds, sigs.k8s.io/json, names no more unknown fields than this."""


def unknown_fields_in(message: str) -> tuple[int, ...]:
    """Return a fingerprint of each path that a server's message names as unknown, such as `spec.ports[0].name`.

    Only the message has them, and they come last, after any object that it quotes.
    """
    _, is_strict_error, complaints = message.rpartition('strict decoding error: unknown field "')
    paths = complaints.removesuffix('"').split('", unknown field "') if is_strict_error else []
    return tuple(map(_fingerprint, paths))


def rejects_only_other_fields(error: ApiError, resource: Resource, paths: Iterable[Path]) -> bool:
    """Return whether an error is about unknown fields, and shows that none of them is at one of these paths."""
    unknown = unknown_fields_of(error)
    if not unknown:
        return False
    if len(unknown) >= _MAX_NAMED_IN_BUILT_IN_KIND and built_in_kind(resource):
        return False
    return set(unknown).isdisjoint(_fingerprint(".".join(map(str, path))) for path in paths)


def _fingerprint(path: str) -> int:
    """Return the hash of a dotted path. An exception must not hold the path itself, because a map's key may be secret.

    List indexes are ignored, because all items have one schema, and a JSON Patch may add one at `-`.
    """
    return hash(tuple(step for step in re.split(r"[.\[\]]", path) if step.strip("-0123456789")))
