"""The check that quarantines objects by key, whatever their content is."""

from collections import deque
from collections.abc import Container, Sequence
from itertools import islice
from typing import Any

from attrs import field, frozen

from informer._core.invalid.problems import KnownBadProblem, Problem, excerpt
from informer._core.objects import KubeObject
from informer._core.resource import Resource, require_namespace
from informer.checks._field_checks import Check

_INSPECTED_KEYS = 10_000
_BUILT_IN_CONTAINERS: tuple[Any, ...] = (set, frozenset, list, tuple, deque, dict, type({}.keys()))
_LONGEST_KEY = 320  # a namespace, a name and their quotes
# What remains of a list or a pattern if a text such as `shop/a, shop/b` is only split at whitespace.
_LIST_PUNCTUATION = ",;\"'[]*"
_RBAC = "rbac.authorization.k8s.io"  # Its objects are often named after users, so their names may have punctuation.


def known_bad(keys: Container[str], /, *, reason: str = "its key is among the known-bad keys") -> Check:
    """Return a check that quarantines every object whose key is in `keys`.

    Such an object reaches no other check, no `model` or `decode`, no index and no reconcile function, so you can exclude
    an object on which they hang or run out of memory. A controller's finalizer function still runs. The position in
    `checks` does not matter, but if you call this check from a check of your own, the earlier checks may have run. The
    object's entry lists no other problem, and `Lister.last_valid` returns None for it.

    If the informer has a `model` or `decode`, it does not decode the object's deletion either, so handlers receive the
    last cached state. If you call this check from a check of your own, that applies only once the object is
    quarantined, because checks do not run on deletions.

    The check keeps a reference to `keys` and consults it each time that it validates an object, so you can add and
    remove keys while the informer runs. A change takes effect at the object's next watch event or at the next list.
    Call `SharedInformer.relist` to apply it to all objects. If you change the keys from another thread, as a blocking
    program does, never clear and refill the container, because an object could be validated in between.

    A built-in container, such as a set, list or dict, compares keys exactly. The informer looks at up to 10,000 of its
    keys after each list, and warns once about those that can never match, such as a key that lacks its namespace or
    ends in a line break. A container whose class defines its own `__contains__` is never iterated.

    During an outage, an object whose key you have just added is still served, and `relist` waits. The same happens
    while the keys make a list exceed `InformerOptions.max_bad`, which counts each namespace of a list of namespaces
    separately.

    Args:
        keys: A set, or any other container that supports `in`. A key is `namespace/name`, or `name` for a
            cluster-scoped object. The lookup runs on the event loop for every object, so it must not block.
        reason: The explanation that the log line and the object's `Problem` show.

    Returns:
        A check to pass in `checks=[...]`.

    Raises:
        TypeError: `keys` is a single string, or is not a container.
    """
    # With a string, `in` would match substrings. With an iterator, the first lookup would consume the keys.
    if isinstance(keys, str | bytes) or not isinstance(keys, Container):
        raise TypeError(
            f"the argument of known_bad() must be a container of keys, such as {{'shop/web'}},"
            f" not {type(keys).__name__}"
        )
    advice = "remove the key from the known-bad keys, then call relist()"
    return KnownBadKeys(keys, KnownBadProblem((), "", reason, no_command=advice))


@frozen
class KnownBadKeys:
    """The check that `known_bad` returns.

    A factory shares an informer between callers whose checks are equal. Two of these checks are equal only if they
    consult the same container, because two containers with the same content today may differ tomorrow.
    """

    keys: Container[str] = field(eq=id)
    problem: Problem
    # Kept here, because an informer of several namespaces shares the check between its sources.
    _warned: dict[Resource, set[str]] = field(factory=dict, init=False, eq=False, repr=False)

    def __call__(self, obj: KubeObject, /) -> Sequence[Problem]:
        """Return the problem if the object's key is among the keys at this moment."""
        return [self.problem] if obj.key in self.keys else []

    def new_mistakes(self, resource: Resource, matched: Container[str], *, in_a_cluster: bool) -> list[str]:
        """Describe each key that no object of the resource can have, unless the previous call has described it.

        Args:
            resource: The resource that the check is applied to.
            matched: The keys of the quarantined objects. They do match, however odd they look.
            in_a_cluster: Whether the objects come from an API server, which restricts names and namespaces.
        """
        mistakes = set()
        for key in _some_of(self.keys):
            why = _why_it_cannot_match(key, resource, in_a_cluster=in_a_cluster)
            if why and not (isinstance(key, str) and key in matched):
                mistakes.add(f"{excerpt(ascii(key), _LONGEST_KEY)} {why}")
        new = mistakes - self._warned.get(resource, set())
        self._warned[resource] = mistakes
        return sorted(new)


def _some_of(keys: Any) -> Sequence[object]:
    """Return the first keys of a container, or nothing unless it has the `__contains__` of a built-in container.

    Any other container may treat its items as patterns, or may query a database to iterate over them.
    """
    contains = getattr(type(keys), "__contains__", None)
    if not any(contains is built_in.__contains__ for built_in in _BUILT_IN_CONTAINERS):
        return ()
    try:
        return list(islice(keys, _INSPECTED_KEYS))
    except Exception:  # noqa: BLE001 - the check needs only `in`, so a failed iteration must not fail the list
        return ()


def _why_it_cannot_match(key: object, resource: Resource, *, in_a_cluster: bool) -> str:
    """Return why no object of the resource has this key, or an empty string if one may have it."""
    if not isinstance(key, str):
        return "is not a string"
    if key != key.strip() or not key.isprintable():
        return "has surrounding whitespace or an unprintable character"
    *namespaces, name = key.split("/")
    if not name:
        return "has no name"
    if why := _fault_of_namespace(namespaces, resource, in_a_cluster=in_a_cluster):
        return why
    if in_a_cluster and resource.group != _RBAC:
        for character in _LIST_PUNCTUATION:
            if character in name:
                return f"has {character!r} in its name (write each key by itself, without punctuation or wildcards)"
    return ""


def _fault_of_namespace(namespaces: Sequence[str], resource: Resource, *, in_a_cluster: bool) -> str:
    """Return what is wrong with the parts of a key that precede its name, or an empty string."""
    if not resource.namespaced:
        return "has a '/', but the resource is cluster-scoped (write only the name)" if namespaces else ""
    if len(namespaces) > 1:
        return "has more than one '/' (write namespace/name)"
    if not any(namespaces):
        return "has no namespace (write namespace/name)"
    if in_a_cluster:
        try:
            require_namespace(namespaces[0])
        except ValueError:
            return "does not start with a valid namespace name"
    return ""
