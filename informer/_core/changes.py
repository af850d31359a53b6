"""The change notifications that handlers receive.

Every watch event creates one or two of these, so they are msgspec Structs. A Struct is created in a fifth of the
time of a frozen attrs class, and the cyclic garbage collector does not track it if it refers only to untracked
values, such as a `KubeObject`.
"""

from typing import Generic, TypeVar

from msgspec import Struct

from informer._core.invalid.quarantined import QuarantinedObject

# With a type parameter, Pyright would infer that these classes are invariant, although they are frozen.
T_co = TypeVar("T_co", covariant=True)


class Added(Struct, Generic[T_co], frozen=True):  # noqa: UP046
    """An object is new to this handler, or has recovered from quarantine.

    Attributes:
        object: The object.
        initial: True if the object was in the first list of its informer or namespace, or was already cached when
            the handler was added.
    """

    object: T_co
    initial: bool


class Updated(Struct, Generic[T_co], frozen=True):  # noqa: UP046
    """An object has changed, or is delivered again by a periodic resync.

    Attributes:
        old: The previous state.
        new: The current state.
        resync: True if `InformerOptions.resync_period` caused this notification. In that case nothing has changed,
            and `old` is `new`.
    """

    old: T_co
    new: T_co
    resync: bool


class Removed(Struct, Generic[T_co], frozen=True):  # noqa: UP046
    """An object was deleted, or no longer matches the informer's selectors.

    Attributes:
        object: The object's final state, or its last known state if `final_state_unknown` is True.
        final_state_unknown: True if the informer did not receive a usable final state, for example because it missed
            the DELETED event. This flag replaces client-go's separate `DeletedFinalStateUnknown` type, which
            handlers easily overlook.
    """

    object: T_co
    final_state_unknown: bool


class Quarantined(Struct, Generic[T_co], frozen=True):  # noqa: UP046
    """An object still exists but is invalid, so it stays out of the cache until it is fixed.

    Attributes:
        old: The valid state that was cached until now, or None if the object was not in the cache.
        entry: The object's identity, problems and fix commands.
    """

    old: T_co | None
    entry: QuarantinedObject


type Change[T] = Added[T] | Updated[T] | Removed[T] | Quarantined[T]
