"""What a controller remembers about one key between reconciles: its last writes, and when it may be reconciled again.

During a reconcile, `add` records each write and reports whether the previous reconcile made the same one. If that write
had to be repeated because someone undid it, the pipeline passes a `WriteFight` to `add_fights`, which sets aside new
requests (see `metadata_checks.py`). `end_reconcile` then starts or extends an exponential backoff, which the runner reads
through `wait_seconds`.
"""

import asyncio
import math
from collections.abc import Callable, Mapping
from itertools import chain
from typing import Any, NamedTuple

import msgspec
from attrs import Factory, define

from informer._cache.backoff import RETRY_AFTER_CAP
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._failures import TerminalError, is_race, requested_wait
from informer.controller._queue.workqueue import Backoff
from informer.controller._writes.managed_fields import FieldPath
from informer.controller._writes.noop.server_side_apply import Fingerprint
from informer.controller._writes.record.fights import WriteFight, spec_revision
from informer.controller._writes.record.hot_loops import HotLoopDetector
from informer.controller._writes.record.metadata_checks import (
    MIN_REQUEST_SECONDS,
    REQUEST_PATHS,
    MetadataCheck,
    MetadataChecks,
)
from informer.controller._writes.record.pool import Pool
from informer.controller._writes.send.results import AppliedPart, Write

FIGHT_SECONDS = 60.0
"""A write that must be repeated within this time is part of a fight. It is also the longest backoff in a fight."""
_WARN_AT_REPEATS = 5
_MAX_OWNERS = 1000
_MAX_UNCONFIRMED_CREATES = 1000

type WriteId = tuple[Resource, str, str | int | None]
"""Identifies a write across reconciles: the resource, the key, and a part that separates writes to the same object.

That part is the field manager for an apply, None for a delete, and the digest of the body for other verbs.
"""


def _now() -> float:
    return asyncio.get_running_loop().time()


def _stage(obj: KubeObject | QuarantinedObject | None) -> tuple[str, str]:
    """Return an object's uid and the function that it goes to. A singleton has no object, and so only one stage."""
    if obj is None:
        return "", "reconcile"
    if obj.metadata.deletion_timestamp is not None:
        return obj.uid, "finalize"
    return obj.uid, "on_quarantined" if isinstance(obj, QuarantinedObject) else "reconcile"


class WriteRecord(msgspec.Struct, gc=False, frozen=True):
    """What is remembered about one write.

    Attributes:
        digest: A hash of what the caller asked for.
        uid: The uid of the object.
        version: For an apply, the latest resourceVersion at which repeating it is known to be a no-op.
        fingerprint: For an apply, hashes of the fields that it owned afterwards and of their values.
        uncached: For an apply, the object's metadata if no informer caches the object. With it, the next apply needs
            one request instead of three.
        not_taken: For an apply, a hash of the fields that `take_fields_of` had to leave with their field managers.
        name_only: For an apply, whether its body had only a name, so that it says nothing about who owns the object.
        held: For a shared apply, the fields that it may take back. See `ownership/shared_fields.py`.
        holds_all: For a shared apply, whether `held` has all of its fields.
        omits_replicas: For an apply to a workload, whether neither it nor a later request has set `replicas`.
        futile_on: For a patch that changed the resourceVersion without taking effect, a hash of the stored values that
            it failed to change.
        pool: For a create with `generateName`, the objects that were made from the same body.
        metadata_check: For a write to the reconciled object, whether its labels and annotations stayed as we left them.
        time: The event loop's time at the write.
    """

    digest: int
    uid: str
    version: str = ""
    fingerprint: Fingerprint | None = None
    uncached: KubeObject | None = None
    not_taken: int = 0
    name_only: bool = False
    held: frozenset[FieldPath] = frozenset()
    holds_all: bool = False
    omits_replicas: bool = False
    futile_on: int | None = None
    pool: Pool | None = None
    metadata_check: MetadataCheck | None = None
    time: float = msgspec.field(default_factory=_now)

    @property
    def is_recent(self) -> bool:
        """Whether the write was made less than `FIGHT_SECONDS` ago."""
        return _now() - self.time < FIGHT_SECONDS


class DeferredOwner(NamedTuple):
    """An owner reference that is still to be added to an object.

    Attributes:
        uid: The uid of the object.
        reference: The owner reference.
        is_loaded: It comes from an annotation, and not from a write of this process.
    """

    uid: str
    reference: Mapping[str, Any]
    is_loaded: bool = False


@define(eq=False)
class History:
    """What a controller remembers about one key between reconciles.

    Attributes:
        uid: The uid of the reconciled object. Empty for a singleton.
        metadata_checks: Starts the checks that tell a new request from a fight. None if fights cause no backoff.
        fights: The writes that the running reconcile had to repeat because someone undid them.
        hot_loop: Counts consecutive reconciles that were each triggered by the writes of the one before.
        races: The number of consecutive reconciles that failed because another writer got there first.
        list_conflicts: The objects for which this reconcile (True) or an earlier attempt (False) was refused a patch of a
            list. The cause may be our own write, so writes to them get a precondition as proof. Otherwise every retry
            could fail.
        refused_states: For those that were read through `decode`, the last state that the earlier attempts saw, and then
            the result of this reconcile's last write. One of them stands in for a retry's `OpaqueRead`, which would
            otherwise be refused whenever any field of the object changes.
        has_logged_traceback: Whether one of the current consecutive failures was logged with its traceback.
        deferred_owners: The objects that a finalizer created without their owner reference. See
            `ownership/deferred_owners.py`.
        saved_owners: The annotation in which `deferred_owners` was last saved. None until it has been read.
        collection_deadlines: For the uid of each dependent of the reconciled object's deleted predecessor, the time
            from which it causes a warning, or infinity once it has. See `ownership/adoption.py`.
        left_uids: The objects that a finalizer's delete has left with a warning, because they are someone else's.
        parts: The recorded applies that are parts, which this keeps alive in `Writer.parts`. See `ownership/parts.py`.
        new_creates: The creates of the running reconcile.
        unseen_creates: The creates of earlier reconciles that a cache lacked when the running reconcile began.
    """

    uid: str
    metadata_checks: MetadataChecks | None = None
    fights: list[WriteFight] = Factory(list)
    hot_loop: HotLoopDetector = Factory(HotLoopDetector)
    races: int = 0
    list_conflicts: dict[tuple[Resource, str], bool] = Factory(dict)
    refused_states: dict[tuple[Resource, str], list[KubeObject]] = Factory(dict)
    has_logged_traceback: bool = False
    deferred_owners: dict[WriteId, DeferredOwner] = Factory(dict)
    saved_owners: str | None = None
    collection_deadlines: dict[str, float] = Factory(dict)
    left_uids: set[str] = Factory(set)
    parts: dict[WriteId, AppliedPart] = Factory(dict)
    new_creates: list[Write] = Factory(list)
    unseen_creates: list[Write] = Factory(list)
    _owners: dict[tuple[str, str], None] = Factory(dict)  # an ordered set of (object's uid, owner's uid)
    _earlier: dict[WriteId, WriteRecord] = Factory(dict)  # from the last reconcile that sent a write
    _current: dict[WriteId, WriteRecord] = Factory(dict)  # written or looked up by the running reconcile
    _unconfirmed_creates: list[tuple[Resource, str, int]] = Factory(list)  # resource, generated key, digest
    _retried_stage: tuple[str, str] | None = None  # the object's `_stage`, if the last reconcile will be retried
    _has_written: bool = False
    _own_version: str = ""  # of the last write to the reconciled object while it was valid
    _has_broken_object: bool = False  # that write has made the object invalid, and it still is
    _has_new_request: bool = False  # the running reconcile has removed or reset what was set as a request
    _repeats: int = 0  # reconciles in the current fight
    _backoff_until: float = -math.inf
    _backoff_revision: int | None = None  # of the reconciled object's spec; None if an edit does not end the backoff
    _backoff_while_finalizing: bool = False
    _retry_after_until: float = -math.inf

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to remember, so that the runner can discard this history."""
        if self._earlier or self._owners or self._unconfirmed_creates or self._retried_stage or self.left_uids:
            return False
        if self.collection_deadlines or self.unseen_creates or self.list_conflicts:
            return False  # they must outlast a reconcile that catches the error
        return not self.races and self._retry_after_until <= _now()

    # ------------------------------------------------------------------ writes

    def last(self, write_id: WriteId) -> WriteRecord | None:
        """Return the latest record of a write, and keep it for the next reconcile. Unused records expire."""
        if write_id in self._earlier:
            return self._current.setdefault(write_id, self._earlier[write_id])
        return self._current.get(write_id)

    def add(self, write_id: WriteId, record: WriteRecord) -> WriteRecord | None:
        """Record a write that was sent. If an earlier reconcile recently sent the same write, return that record."""
        self._current[write_id] = record
        self._has_written = True
        earlier = self._earlier.get(write_id)
        if earlier is None or earlier.digest != record.digest:
            return None
        return earlier if self.quiet_seconds(earlier) < FIGHT_SECONDS else None

    def has_written(self, write_id: WriteId) -> bool:
        """Return whether the running reconcile has already sent this write."""
        return write_id in self._current and self._current[write_id] is not self._earlier.get(write_id)

    def quiet_seconds(self, record: WriteRecord) -> float:
        """Return how long the key has been free to repeat a write.

        Time spent in backoff does not count. Otherwise the longest backoff would make a fight look finished.
        """
        return _now() - max(record.time, self._backoff_until)

    def confirm(self, write_id: WriteId, record: WriteRecord, version: str) -> None:
        """Record that a write is a no-op at this resourceVersion, without counting it as sent."""
        self._current[write_id] = msgspec.structs.replace(record, version=version)
        if not self._has_written:
            self._earlier[write_id] = self._current[write_id]

    # ------------------------------------------------------------------ fights and requests

    def add_fights(self, fights: list[WriteFight], earlier: WriteRecord) -> None:
        """Note what was undone since the write that `earlier` records. If it had lasted, that is a new request."""
        for fight in fights:
            if self._is_new_request(fight, earlier):
                self._has_new_request = True
            else:
                self.fights.append(fight)

    def add_own_metadata_write(self, write_id: WriteId, before: KubeObject, after: KubeObject) -> None:
        """Tell the checks of all other writes which labels and annotations this write to the reconciled object has changed."""
        for other_id, record in chain(self._earlier.items(), self._current.items()):
            if record.metadata_check is not None and other_id != write_id:
                record.metadata_check.add_own_write(before, after)

    def _is_new_request(self, fight: WriteFight, earlier: WriteRecord) -> bool:
        if not fight.is_only_over(self.uid, REQUEST_PATHS):
            return False
        if earlier.metadata_check is None:  # the earlier apply was skipped as a no-op, so there was no write to check
            return self.quiet_seconds(earlier) >= MIN_REQUEST_SECONDS
        return earlier.metadata_check.have_lasted(fight.fields)

    def _take_fights(self) -> list[WriteFight]:
        """Return and reset the fights of the reconcile that has ended."""
        fights = self.fights
        if self._has_new_request:
            # The reconciled object's status may go through the same phases for every request.
            fights = [fight for fight in fights if not fight.is_only_over(self.uid, [("status",)])]
        self.fights = []
        self._has_new_request = False
        return fights

    # ------------------------------------------------------------------ creates whose outcome is unknown

    def add_unconfirmed_create(self, resource: Resource, key: str, digest: int) -> None:
        """Remember a generated name that the server may or may not have created. See `verbs/create.py`."""
        self._unconfirmed_creates.append((resource, key, digest))
        del self._unconfirmed_creates[:-_MAX_UNCONFIRMED_CREATES]

    def pop_unconfirmed_create(self, resource: Resource, digest: int) -> str | None:
        """Remove and return the key of an unconfirmed create of the same body, if there is one."""
        for index, (created, key, created_digest) in enumerate(self._unconfirmed_creates):
            if (created, created_digest) == (resource, digest):
                del self._unconfirmed_creates[index]
                return key
        return None

    def confirm_creates(self, cached: Callable[[Resource, str], object]) -> None:
        """Forget the unconfirmed creates whose objects are in a cache when a reconcile begins.

        That reconcile sees those objects in its lister, so if it calls `create`, it wants an additional object.
        """
        self._unconfirmed_creates = [one for one in self._unconfirmed_creates if not cached(*one[:2])]

    # ------------------------------------------------------------------ owners

    def add_owners(self, obj: KubeObject | QuarantinedObject) -> None:
        """Remember an object's owners for `has_lost_owner`. The reconciled object is omitted: we can always read it."""
        self._owners |= {(obj.uid, one.uid): None for one in obj.metadata.owner_references if one.uid != self.uid}
        while len(self._owners) > _MAX_OWNERS:
            del self._owners[next(iter(self._owners))]

    def has_lost_owner(self, obj: KubeObject | QuarantinedObject, uid: str) -> bool:
        """Return whether an object once had an owner with this uid and no longer has it."""
        return (obj.uid, uid) in self._owners and all(one.uid != uid for one in obj.metadata.owner_references)

    # ------------------------------------------------------------------ when the next reconcile may begin

    def honour_retry_after(self, outcome: object) -> None:
        """Delay the next reconcile if `outcome` is an error with a Retry-After, by at most `RETRY_AFTER_CAP`."""
        seconds = requested_wait(outcome)
        if seconds:
            until = _now() + min(seconds, RETRY_AFTER_CAP)
            self._retry_after_until = max(self._retry_after_until, until)

    def note_validity(self, obj: KubeObject | QuarantinedObject | None, own_version: str) -> None:
        """Before `end_reconcile`, note whether the object is quarantined because of the reconcile function's own write.

        If `on_quarantined` then repairs the object, the two functions alternate without end. The reconcile function's
        records therefore outlast the quarantine, so that repeating the write counts as a fight.

        Args:
            obj: The state that the reconcile was given.
            own_version: The resourceVersion of the reconcile's last write to that object, or an empty string.
        """
        if not isinstance(obj, QuarantinedObject) or obj.terminating:
            self._own_version = own_version
            self._has_broken_object = False
        elif obj.resource_version == self._own_version:
            self._has_broken_object = True

    def end_reconcile(
        self, obj: KubeObject | QuarantinedObject | None, outcome: object, backoff: Backoff | None
    ) -> str:
        """Close the records of a reconcile, and back off if it was part of a fight, unless `backoff` is None.

        Returns:
            The description of the fight if it should be logged now, otherwise an empty string.
        """
        self.honour_retry_after(outcome)
        self.races = self.races + 1 if is_race(outcome) else 0
        is_retried = isinstance(outcome, Exception) and not isinstance(outcome, TerminalError)
        self._retried_stage = _stage(obj) if is_retried else None
        if self._has_written and not self._has_broken_object:
            self._earlier = self._unreached_contributions() | self._current
        self.parts = {write_id: part for write_id, part in self.parts.items() if write_id in self._earlier}
        self._carry_over_list_conflicts()
        self._current = {}
        self._has_written = False
        self.hot_loop.evidence = []

        fights = self._take_fights()
        if not fights or backoff is None:
            self._backoff_until = min(self._backoff_until, _now())
            return ""
        self._back_off(obj, fights, backoff)
        return fights[0].description if self._repeats == _WARN_AT_REPEATS else ""

    def _carry_over_list_conflicts(self) -> None:
        """Keep the conflicts that the next reconcile needs to know.

        After a refusal, that includes the earlier conflicts of the objects that this reconcile has written again.
        Otherwise the retries of a reconcile that patches two objects could be refused for each of them in turn.
        """
        kept = {target for target, is_new in self.list_conflicts.items() if is_new}
        if kept:
            kept |= self.list_conflicts.keys() & {write_id[:2] for write_id in self._current}
        self.list_conflicts = dict.fromkeys(kept, False)
        self.refused_states = {target: states[-1:] for target, states in self.refused_states.items() if target in kept}

    def _unreached_contributions(self) -> dict[WriteId, WriteRecord]:
        """Return the fields that earlier shared applies hold, if the reconcile has made none, as after an early return.

        The digests are dropped, because this reconcile may have undone those applies, and a repetition is then no fight.
        Another shared apply ends the records, or they would grow without limit. Any other write ends the record of its
        object, because it may have removed the fields, which someone else may then set.
        """
        if any(record.held for record in self._current.values()):
            return {}
        written = {write_id[:2] for write_id in self._current}
        return {
            write_id: WriteRecord(0, one.uid, held=one.held)
            for write_id, one in self._earlier.items()
            if one.held and write_id[:2] not in written
        }

    def _back_off(self, obj: KubeObject | QuarantinedObject | None, fights: list[WriteFight], backoff: Backoff) -> None:
        now = _now()
        is_same_fight = now - self._backoff_until < FIGHT_SECONDS
        self._repeats = self._repeats + 1 if is_same_fight else 1
        self._backoff_until = now + min(backoff.delay(self._repeats), FIGHT_SECONDS)
        self._backoff_while_finalizing = obj is not None and obj.metadata.deletion_timestamp is not None
        if obj is None or any(fight.spec_of == obj.uid for fight in fights):
            # If the fight is about the reconciled object's own spec, each edit of it is just the opponent's next move.
            self._backoff_revision = None
        else:
            self._backoff_revision = spec_revision(obj)

    def are_failures_obsolete(self, obj: KubeObject | QuarantinedObject | None) -> bool:
        """Return whether the last reconcile failed, and the object was recreated or goes to another function now."""
        return self._retried_stage not in {None, _stage(obj)}

    def wait_seconds(self, obj: KubeObject | QuarantinedObject | None) -> float:
        """Return how long the next reconcile must wait because of a fight or a Retry-After."""
        now = _now()
        until = max(now, self._retry_after_until)
        if now < self._backoff_until and not (obj and self._ends_backoff(obj)):
            until = max(until, self._backoff_until)
        return until - now

    def _ends_backoff(self, obj: KubeObject | QuarantinedObject) -> bool:
        """Return whether the object was recreated or deleted, or its spec was edited in a fight over other fields."""
        if obj.uid != self.uid:
            return True
        if self._backoff_while_finalizing != (obj.metadata.deletion_timestamp is not None):
            return True
        return self._backoff_revision is not None and self._backoff_revision != spec_revision(obj)
