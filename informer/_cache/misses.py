"""Decides whether a read that found nothing has shown that nothing exists.

The cached keys decide whether a kind has namespaces. `Resource.namespaced` cannot, because `Resource.parse` assumes
that every custom resource is namespaced.
"""

from collections.abc import Collection
from typing import Any

from attrs import frozen

from informer._cache.state import State
from informer._core.errors import NotFollowedError
from informer._core.resource import Resource, is_namespace_name


@frozen
class Misses:
    """The rules for the misses of one lister.

    Attributes:
        resource: The informer's resource.
        namespace: The informer's only namespace. It is empty if the informer watches all namespaces, or a list of them.
    """

    resource: Resource
    namespace: str

    def require_absent(self, key: object, state: State[Any]) -> None:
        """Raise `NotFollowedError` if a key that is not in `state` may refer to an object that exists."""
        if not isinstance(key, str):
            return
        namespace, slash, name = key.partition("/")
        if not slash or (not namespace and state.keys_have_namespaces()):  # `/name` has no namespace either
            if state.keys_have_namespaces() and is_possible_key(key):
                raise self.bare_name(key)
        elif state.keys_lack_namespaces():
            if state.get(name) is not None:
                raise NotFollowedError(f"{self.resource} is cluster-scoped, so use the key {name!r} instead of {key!r}")
        elif self.namespace not in ("", namespace) and is_possible_key(key):
            raise self.unwatched(namespace, [self.namespace])

    def require_listable(self, namespace: str, state: State[Any]) -> None:
        """Raise `NotFollowedError` if `state` cannot tell which objects a namespace has."""
        if namespace in state.namespaces:  # also if a custom source delivers more than its namespace
            return
        if state.keys_lack_namespaces():
            raise NotFollowedError(f"{self.resource} is cluster-scoped, so omit namespace={namespace!r}")
        if self.namespace not in ("", namespace):
            raise self.unwatched(namespace, [self.namespace])

    def lacks_namespace(self, key: str, state: State[Any]) -> bool:
        """Return whether a key is only a name, although the kind is namespaced as far as `state` shows."""
        return self.resource.namespaced and "/" not in key and not state.keys_lack_namespaces()

    def bare_name(self, name: str) -> NotFollowedError:
        """Return the error for a name that lacks its namespace."""
        return NotFollowedError(
            f"{self.resource} is namespaced, but {name!r:.300} has no namespace;"
            " use the key 'namespace/name', or get(name, namespace=…)"
        )

    def unwatched(self, namespace: str, watched: Collection[str]) -> NotFollowedError:
        """Return the error for a namespace that is not among those that the informer watches."""
        names = ", ".join(sorted(watched)) or "no namespace"
        return NotFollowedError(f"{self.resource} is followed in {names}, and not in {namespace!r}")


def is_possible_key(key: str) -> bool:
    """Return whether an API server could have an object with this key, or with this name in some namespace."""
    namespace, _, name = key.rpartition("/")
    if namespace and not is_namespace_name(namespace):
        return False
    return name not in ("", ".", "..")
