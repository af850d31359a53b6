"""Divides objects among replicas by a hash of their UID, computed as the API server does (KEP-5866)."""

import re
import socket
from functools import lru_cache
from typing import Self

from attrs import field, frozen

from informer._core.arguments import describe_argument, require_number, require_string

_HASHES = 1 << 64
_FNV_OFFSET = 0xCBF29CE484222325
_FNV_PRIME = 0x100000001B3
_ORDINAL = re.compile(r".*-([0-9]+)")


# The size covers the node Leases of a large cluster, which are updated in turn. The cache takes about 2 MB.
@lru_cache(maxsize=8192)
def hash_uid(uid: str) -> int:
    """Return the 64-bit FNV-1a hash of a UID."""
    value = _FNV_OFFSET
    for byte in uid.encode("utf-8", "surrogatepass"):
        value = (value ^ byte) * _FNV_PRIME & 0xFFFFFFFFFFFFFFFF
    return value


@frozen
class Shard:
    """The subset of objects that one of several replicas watches. Every object belongs to exactly one shard.

    An object's shard depends on its own UID, so it usually differs from its owner's shard. Objects without a UID,
    which some aggregated APIs return, all fall into the same shard. To change `total`, restart all replicas. Until
    the last one has restarted, an object may be handled by two replicas or by none.

    On Kubernetes 1.36 with the feature gate `ShardedListAndWatch`, the API server sends each replica only its own
    objects. Other servers send every object, and discarding an event costs at least two thirds of the CPU time of
    processing it. There, sharding mainly reduces each replica's memory use and its number of reconciles.

    Attributes:
        index: The number of this shard, from 0 to `total - 1`.
        total: The number of shards.

    Raises:
        ValueError: `index` is out of range.
        TypeError: `index` or `total` is not an integer, for example a string from an environment variable.
    """

    index: int
    total: int
    _first: int = field(init=False, repr=False, eq=False)
    _end: int = field(init=False, repr=False, eq=False)

    def __attrs_post_init__(self) -> None:
        if not isinstance(self.index, int) or not isinstance(self.total, int):
            raise TypeError(f"the index and total of a Shard must be integers, not {self.index!r} and {self.total!r}")
        if not 0 <= self.index < self.total:
            raise ValueError(f"shard {self.index} of {self.total}: the index goes from 0 to total - 1")
        object.__setattr__(self, "_first", _HASHES * self.index // self.total)
        object.__setattr__(self, "_end", _HASHES * (self.index + 1) // self.total)

    @classmethod
    def from_hostname(cls, total: int, *, hostname: str | None = None) -> Self:
        """Return the shard of a StatefulSet's pod, whose host name ends in its ordinal, as in `operator-2`.

        Do not use this with `hostNetwork: true`, where the host name is the node's. Instead, expose the pod's label
        `apps.kubernetes.io/pod-index` as an environment variable, and write `Shard(int(os.environ["POD_INDEX"]),
        total)`.

        Args:
            total: The StatefulSet's `replicas`. Its ordinals must start at 0.
            hostname: The host name to use. The default is this machine's.

        Raises:
            ValueError: The host name does not end in a number below `total`.
        """
        name = socket.gethostname() if hostname is None else hostname
        require_string("hostname", name)
        require_number("total", total)
        found = _ORDINAL.fullmatch(name.partition(".")[0])
        if found is None:
            raise ValueError(f"host name {name!r} must end in the ordinal of a StatefulSet pod, as in 'operator-2'")
        if int(found[1]) >= total:
            raise ValueError(
                f"the ordinal in host name {name!r} must be less than total={total}; set total to the StatefulSet's"
                " number of replicas (ordinals start at 0)"
            )
        return cls(int(found[1]), total)

    def __str__(self) -> str:
        return f"{self.index}/{self.total}"

    @property
    def selector(self) -> str:
        """The value of the `shardSelector` query parameter. A server that does not support sharding ignores it."""
        return f"shardRange(object.metadata.uid, '{self._first:#018x}', '{self._end:#018x}')"

    def may_have(self, uid: str) -> bool:
        """Return whether the object with this UID belongs to the shard. An empty UID counts as unknown, and returns
        True.
        """
        return not uid or self.has(uid)

    def has(self, uid: str) -> bool:
        """Return whether the object with this UID belongs to the shard."""
        require_string("uid", uid)
        return self._first <= hash_uid(uid) < self._end


def require_shard(value: object) -> None:
    """Raise a TypeError that shows what to write instead, unless the value is a `Shard` or None."""
    if value is not None and not isinstance(value, Shard):
        raise TypeError(
            f"shard must be a Shard, not {describe_argument(value)}; for the first of three shards, write shard=Shard(0, 3)"
        )
