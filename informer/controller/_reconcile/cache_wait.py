"""Decides which of a reconcile's writes an informer will receive, and waits until its cache has them."""

import re
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from informer._cache.store import Cache
from informer._core.errors import InformerError
from informer._core.objects import KubeObject
from informer._core.selectors import compile_field_selector, field_terms
from informer._core.versions import is_decimal, is_older
from informer._informers import waiting
from informer._informers.scope import Scope
from informer._informers.shared_informer import SharedInformer
from informer._listerwatcher.source_info import Origin
from informer.controller._writes.managed_fields import is_partial
from informer.controller._writes.send.results import Write
from informer.controller._writes.send.writer import scope_of

_COMPUTED_FIELDS = {"name", "reportingComponent", "source", "status.podIPs", "status.successful"}
"""Selectable fields of Namespaces, Events, Pods and Jobs for which the server does not use the value at that path."""


def is_terminating(obj: object) -> bool:
    """Return whether a value is a `KubeObject` that has a deletionTimestamp."""
    return isinstance(obj, KubeObject) and obj.metadata.deletion_timestamp is not None


async def wait_until_seen(informer: SharedInformer[Any], writes: Sequence[Write]) -> None:
    """Wait until an informer's cache has seen the writes. Writes to objects that it does not watch are ignored."""
    for write in reversed(writes):  # once the last write has arrived, the earlier ones usually need no wait
        scope = _readable_scope(informer, write)
        if scope is None:
            continue
        with suppress(ValueError, InformerError):  # the informer has stopped watching this namespace
            if write.object is None or write.removed:
                await waiting.for_object(scope, write.key, partial(_is_deleted, scope.cache, write), None)
            elif _is_pending(informer, scope, write):
                await scope.cache.wait_for_version(int(write.version))


def is_unseen(informers: Sequence[SharedInformer[Any]], create: Write) -> bool:
    """Return whether any informer has yet to receive an object that was created."""
    scopes = ((informer, _readable_scope(informer, create)) for informer in informers)
    return any(scope is not None and _is_pending(informer, scope, create) for informer, scope in scopes)


def _readable_scope(informer: SharedInformer[Any], write: Write) -> Scope[Any] | None:
    """Return the part of an informer from which a reconcile could read a stale state of a written object, if any."""
    watched = informer.resource
    if write.resource.plural != watched.plural or write.resource.group != watched.group:
        return None
    scope = scope_of(informer, write.key.rpartition("/")[0])
    if scope is None or (not scope.cache.synced and scope.last_error is not None):
        return None
    return scope


def _is_pending(informer: SharedInformer[Any], scope: Scope[Any], write: Write) -> bool:
    """Return whether a cache will receive a write that is not a deletion, and has not received it yet."""
    if not is_decimal(write.version):  # other resourceVersions cannot be compared
        return False
    if scope.cache.ended or scope.cache.reached(int(write.version)):
        return False
    # A cached key counts even if the response does not match the selector. The response may be a Scale, which has no
    # labels, or the write may have moved the object out of the selector.
    return write.key in scope.cache.state.items or _selects(informer, scope.info.origin, write)


def _selects(informer: SharedInformer[Any], origin: Origin, write: Write) -> bool:
    """Return whether an informer selects a written object. False if in doubt, because the object may never arrive."""
    obj = write.object
    assert obj is not None
    selects = informer.selects(obj)
    if selects is not None:
        return selects
    if not origin.field_selector or obj.get("kind") == "Scale":
        return False
    paths = {re.split(r"[!=]", term)[0] for term in field_terms(origin.field_selector)}
    if paths & _COMPUTED_FIELDS:
        return False
    shows_all_fields = write.resource.version == informer.resource.version and not is_partial(obj)
    if not shows_all_fields and paths - {"metadata.name", "metadata.namespace"}:
        return False
    return compile_field_selector(origin.field_selector)(obj.to_dict())


def _is_deleted(cache: Cache[Any], write: Write, obj: object) -> bool:
    """Return whether a cached value reflects a deletion. After a DELETE, a terminating object is enough."""
    item = cache.state.items.get(write.key)
    if item is None or item.uid != write.uid:
        return True
    if write.removed:
        return False
    if isinstance(obj, KubeObject):
        return is_terminating(obj)
    # The result of `decode` does not show a deletionTimestamp. If the response had no version, the object is gone.
    return bool(write.version) and not is_older(item.resource_version, write.version)
