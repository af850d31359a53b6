"""The memory of a controller between two runs for a key: the last writes, and when the next run may begin."""

from __future__ import annotations

import asyncio
import math
from collections import OrderedDict
from typing import Any, TypeAlias

import msgspec
from attrs import Factory, define

from informer.cache.backoff import RETRY_AFTER_CAP
from informer.controller.failures import is_race
from informer.controller.workqueue import Backoff
from informer.controller.writes.loops import Loop
from informer.controller.writes.managed_fields import Fingerprint
from informer.controller.writes.quarrel import Quarrel, revision
from informer.core.errors import ApiError
from informer.core.objects import KubeObject
from informer.core.quarantined import QuarantinedObject
from informer.core.resource import Resource

RUNS_PER_SECOND = 20
QUARREL_SECONDS = 60.0
"""A write that is needed again within this time is part of a quarrel. Also the longest rest."""
_WARN_AT = 5
_MAX_OWNERS = 1000

Target: TypeAlias = tuple[Resource, str, str | int | None]
"""Resource, key, and the field manager of an apply, the digest of a patch, or None for a deletion."""


def _now() -> float:
    return asyncio.get_running_loop().time()


class Record(msgspec.Struct, gc=False, frozen=True):
    """One write.

    Attributes:
        digest: A hash of what the author asked for.
        uid: The uid of the object.
        version: Its version after an apply.
        fingerprint: Hashes of the applied fields and their values.
        uncached: The object's metadata, if no informer follows it. That saves the next apply two of three requests.
        not_taken: A hash of the fields of `take_fields_of` that an apply has had to leave with their managers.
        futile_on: A hash of the values that a patch has left as they were, although the object got a new version.
        time: When it was written.
    """

    digest: int
    uid: str
    version: str = ""
    fingerprint: Fingerprint | None = None
    uncached: KubeObject | None = None
    not_taken: int = 0
    futile_on: int | None = None
    time: float = msgspec.field(default_factory=_now)

    @property
    def is_recent(self) -> bool:
        """It was written less than a minute ago."""
        return _now() - self.time < QUARREL_SECONDS


@define(eq=False)
class History:
    """The memory about one key.

    Attributes:
        uid: The uid of its object; empty without one.
        quarrels: The writes that the present run has had to repeat.
        loop: The runs that have caused each other.
        races: How many runs in a row have failed because another writer was faster.
        deferred_owners: The uid of each object whose owner is still to be set, and that reference.
    """

    uid: str
    quarrels: list[Quarrel] = Factory(list)
    loop: Loop = Factory(Loop)
    races: int = 0
    deferred_owners: dict[Target, tuple[str, Any]] = Factory(dict)
    _owners: dict[tuple[str, str], None] = Factory(dict)  # uids of an object and its owner, oldest first
    _earlier: dict[Target, Record] = Factory(dict)
    _current: dict[Target, Record] = Factory(dict)
    _wrote: bool = False
    _repeats: int = 0
    _rest_until: float = -math.inf
    _rest_revision: int | None = None  # None if an edit does not end the rest
    _rest_finalizing: bool = False
    _retry_at: float = -math.inf

    @property
    def is_empty(self) -> bool:
        """True when there is nothing to remember."""
        return not (self._earlier or self._owners or self.races or self._retry_at > _now())

    def last(self, target: Target) -> Record | None:
        """Return the last write to a target, and remember it beyond this run."""
        if target in self._earlier:
            return self._current.setdefault(target, self._earlier[target])
        return self._current.get(target)

    def add(self, target: Target, record: Record) -> Record | None:
        """Remember a write. Returns the same write of the run before, if that was less than a minute ago, rests aside."""
        self._current[target], self._wrote = record, True
        earlier = self._earlier.get(target)
        if earlier is None or earlier.digest != record.digest:
            return None
        return earlier if record.time - max(earlier.time, self._rest_until) < QUARREL_SECONDS else None

    def confirm(self, target: Target, record: Record, version: str) -> None:
        """Remember that a write holds at a version, without having been sent."""
        self._current[target] = msgspec.structs.replace(record, version=version)
        if not self._wrote:
            self._earlier[target] = self._current[target]

    def add_owners(self, obj: KubeObject | QuarantinedObject) -> None:
        """Remember the owners of an object, except the reconciled one, which can always be read."""
        self._owners |= {(obj.uid, one.uid): None for one in obj.metadata.owner_references if one.uid != self.uid}
        while len(self._owners) > _MAX_OWNERS:
            del self._owners[next(iter(self._owners))]

    def has_lost_owner(self, obj: KubeObject | QuarantinedObject, uid: str) -> bool:
        """True when an object had this owner, and no longer does."""
        return (obj.uid, uid) in self._owners and all(one.uid != uid for one in obj.metadata.owner_references)

    def honour_retry_after(self, outcome: object) -> None:
        """Hold the next run back for as long as the server has asked."""
        if isinstance(outcome, ApiError) and outcome.retry_after:
            self._retry_at = max(self._retry_at, _now() + min(outcome.retry_after, RETRY_AFTER_CAP))

    def end_run(self, obj: KubeObject | QuarantinedObject | None, outcome: object, backoff: Backoff) -> str:
        """Decide about the rest after a run. Returns the description of a quarrel when it is time to log it."""
        self.honour_retry_after(outcome)
        self.races = self.races + 1 if is_race(outcome) else 0
        if self._wrote:
            self._earlier = self._current
        quarrels, now = self.quarrels, _now()
        self._current, self._wrote, self.quarrels, self.loop.changes = {}, False, [], []
        if not quarrels:
            self._rest_until = min(self._rest_until, now)
            return ""
        self._repeats = self._repeats + 1 if now - self._rest_until < QUARREL_SECONDS else 1
        self._rest_until = now + min(backoff.delay(self._repeats), QUARREL_SECONDS)
        self._rest_revision = None if not obj or any(one.spec_of == obj.uid for one in quarrels) else revision(obj)
        self._rest_finalizing = obj is not None and obj.metadata.deletion_timestamp is not None
        return quarrels[0].description if self._repeats == _WARN_AT else ""

    def rest_seconds(self, obj: KubeObject | QuarantinedObject | None) -> float:
        """Return how long the next run must wait. An edit or a deletion ends the rest in a quarrel, but no Retry-After."""
        now = _now()
        resting = now < self._rest_until and not (obj and self._ends_rest(obj))
        return max(self._retry_at, self._rest_until if resting else now) - now

    def _ends_rest(self, obj: KubeObject | QuarantinedObject) -> bool:
        return (
            obj.uid != self.uid
            or self._rest_finalizing != (obj.metadata.deletion_timestamp is not None)
            or self._rest_revision not in {None, revision(obj)}
        )


class RateLimit:
    """Keeps the runs for each key apart, so that no second has more than `RUNS_PER_SECOND`."""

    def __init__(self) -> None:
        self._next: OrderedDict[str, float] = OrderedDict()  # only the keys that have just run

    def start(self, key: str) -> None:
        """Count a run that begins now."""
        now = _now()
        while self._next and next(iter(self._next.values())) <= now:
            self._next.popitem(last=False)
        self._next[key] = now + 1.01 / RUNS_PER_SECOND  # with 1, a run at each end of a second would make 21
        self._next.move_to_end(key)

    def wait_seconds(self, key: str) -> float:
        """Return how long the next run must wait."""
        return max(0.0, self._next.get(key, -math.inf) - _now())
