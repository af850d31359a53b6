"""The check that quarantines objects by key, whatever their content is."""

from __future__ import annotations

from collections.abc import Container, Sequence

from attrs import field, frozen

from informer.checks.field_checks import Check
from informer.core.objects import KubeObject
from informer.core.problems import Problem

_HOW_TO_RELEASE = "remove the key from the known-bad keys, then call relist()"


def known_bad(keys: Container[str], /, *, reason: str = "its key is among the known-bad keys") -> Check:
    """Return a check that quarantines every object whose key is in `keys`.

    The check keeps a reference to `keys` and consults it each time that it validates an object, so you can add and
    remove keys while the informer runs. A change takes effect at the object's next watch event or at the next list.
    Call `SharedInformer.relist` to apply it at once.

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
        raise TypeError(f"known_bad takes a container of keys, such as {{'shop/web'}}, not a {type(keys).__name__}")
    return KnownBadKeys(keys, Problem((), "", reason, no_command=_HOW_TO_RELEASE))


@frozen
class KnownBadKeys:
    """The check that `known_bad` returns.

    A factory shares an informer between callers whose checks are equal. Two of these checks are equal only if they
    consult the same container, because two containers with the same content today may differ tomorrow.
    """

    keys: Container[str] = field(eq=id)
    problem: Problem

    def __call__(self, obj: KubeObject, /) -> Sequence[Problem]:
        """Return the problem if the object's key is among the keys at this moment."""
        return [self.problem] if obj.key in self.keys else []
