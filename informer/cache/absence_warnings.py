"""Warns when a lister's read makes existing objects look absent.

These reads keep their results and do not raise, because working programs make the same calls.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import Any

from attrs import define

from informer.cache.state import State
from informer.cache.store import Cache
from informer.core.resource import Resource

_log = logging.getLogger("informer.store")


@define(eq=False)
class AbsenceWarnings:
    """The three warnings of one lister, each of which is logged once.

    The methods receive the caches as arguments, so that a lister can release those when its informer is removed.
    """

    _resource: Resource
    _has_warned_of_bare_name: bool = False
    _has_warned_of_needless_namespace: bool = False
    _has_warned_of_additions: bool = False

    def check_bare_name(self, key: object, cache: Cache[Any] | None, right_call: str) -> None:
        """Warn if a key that was not found is only a name, although the cached keys have a namespace."""
        if self._has_warned_of_bare_name or not self._resource.namespaced:
            return
        is_bare_name = isinstance(key, str) and key != "" and "/" not in key
        if is_bare_name and cache is not None and cache.state.keys_have_namespaces():
            self._has_warned_of_bare_name = True
            text = "%.300r was looked up without a namespace, so it can match no object of %s; write %s"
            _log.warning(text, key, self._resource, right_call)

    def check_namespace_in_key(self, key: str, state: State[Any]) -> None:
        """Warn if a cluster-scoped object exists, and was not found only because the key has a namespace."""
        if self._resource.namespaced:
            return
        name = key.partition("/")[2]
        if name in state.items or name in state.quarantined:
            self._warn_of_needless_namespace("key", key)

    def check_namespace_of_list(self, namespace: str, state: State[Any]) -> None:
        """Warn if cluster-scoped objects exist, which the list of a namespace cannot contain."""
        # Keys can have namespaces if the resource is wrongly declared as cluster-scoped. The list then works.
        if self._resource.namespaced or state.keys_have_namespaces():
            return
        if state.items or state.quarantined:
            self._warn_of_needless_namespace("namespace", namespace)

    def _warn_of_needless_namespace(self, argument: str, value: str) -> None:
        if not self._has_warned_of_needless_namespace:
            self._has_warned_of_needless_namespace = True
            text = "nothing was found for the %s %.300r, because %s is cluster-scoped; omit the namespace"
            _log.warning(text, argument, value, self._resource)

    def check_additions(self, caches: Mapping[str, Cache[Any]]) -> None:
        """Warn if a read across all namespaces omits a namespace that `add_namespace` is still listing."""
        if self._has_warned_of_additions or "" in caches:  # "" means that the informer has no list of namespaces
            return
        # The dict is copied in one atomic step, because another thread may be changing it.
        adding = [namespace for namespace, cache in {**caches}.items() if not (cache.awaited or cache.synced)]
        if adding:
            self._has_warned_of_additions = True
            _log.warning(
                "a read of %s with require_complete=True omitted namespaces that are still being added, such as %r;"
                " their objects only look absent; see docs/howto/namespaces.md#keep-what-belongs-to-unsynced-namespaces",
                self._resource,
                min(adding),
            )
