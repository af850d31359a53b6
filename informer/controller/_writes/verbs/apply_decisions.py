"""What an apply decides, as pure functions. `Apply` gathers their arguments and sends the requests.

- `needs_live_base`: whether the cached object is enough to plan against.
- `is_permitted`: whether the apply may write an object that does not show that it is the operator's own.
- `choose_force` and `needs_precondition`: how one attempt is sent.
- `classify_failure`: whether another attempt can help.
"""

from collections.abc import Collection
from enum import Enum, auto

from attrs import frozen

from informer._core.errors import ApiError
from informer._core.objects import KubeObject
from informer.controller._writes import managed_fields
from informer.controller._writes.ownership import atomic_values
from informer.controller._writes.ownership.provenance import APPLIED_BY_ANNOTATION, Standing
from informer.controller._writes.record.history import WriteRecord
from informer.controller._writes.verbs.apply_spec import ApplySpec, OwnershipMode

ATTEMPTS_WITH_PRECONDITION = 5
"""If the object changes before each of these attempts, the apply may drop its resourceVersion precondition.

It then relies on the read just before it, and on live reads of the owners.
"""
MAX_ATTEMPTS = 20
"""An apply that must keep its precondition raises the conflict after this many attempts."""


# ---------------------------------------------------------------------- the base


def needs_live_base(spec: ApplySpec, cached: KubeObject | None, *, may_be_stale: bool) -> bool:
    """Return whether a wrong assumption about the object would not end in a 409, so that it must be read first."""
    if cached is None:
        return spec.must_not_create or (spec.depends_on_base and bool(spec.preconditions))
    lacks_managers = not managed_fields.entries(cached)  # the informer may have stripped them
    if lacks_managers and _must_know_who_has_applied_by(spec, cached):
        return True
    if not spec.depends_on_base:
        return False
    if spec.preconditions:
        return True  # the caller's uid and resourceVersion replace ours in the request
    if may_be_stale:
        return True  # an ownership error is raised locally, so no 409 would correct a stale base
    # If the only owner is a controller, then that reference decides whose the object is.
    has_only_a_controller = [one.controller for one in cached.metadata.owner_references] == [True]
    return lacks_managers and (bool(spec.take_from) or not has_only_a_controller)


def _must_know_who_has_applied_by(spec: ApplySpec, obj: KubeObject) -> bool:
    if spec.is_reconciled and not spec.shared:
        return APPLIED_BY_ANNOTATION in obj.metadata.annotations
    return may_release_applied_by(spec, obj)


def may_release_applied_by(spec: ApplySpec, obj: KubeObject) -> bool:
    """Return whether the apply gives up all of its fields, and `applied-by` may be one of them."""
    releases = spec.mode in {OwnershipMode.RELEASE, OwnershipMode.NAME_ONLY}
    return releases and APPLIED_BY_ANNOTATION in obj.metadata.annotations


def if_repeated(spec: ApplySpec, last: WriteRecord | None, obj: KubeObject | None) -> WriteRecord | None:
    """Return the record of our last apply if that sent the same body to the same object."""
    if last is None or obj is None:
        return None
    return last if (last.digest, last.uid) == (spec.digest, obj.uid) else None


# ---------------------------------------------------------------------- ownership


def is_permitted(spec: ApplySpec, obj: KubeObject, last: WriteRecord | None, contributors: Collection[str]) -> bool:
    """Return whether the apply may write an object even if nothing in it shows that it is the operator's own."""
    # Other field managers may have taken all the fields of our last apply since.
    has_applied_fields = last is not None and last.uid == obj.uid and not last.name_only
    if not spec.shared and not spec.is_name_only:
        return has_applied_fields
    # Objects of stored format 2 have no `applied-by`, so an apply may join the contributions. `choose_force` protects the rest.
    if spec.mode is OwnershipMode.GIVEN_OWNERS:
        return bool(managed_fields.owner_uids(obj, contributors))  # the first owner would get the object deleted
    return bool(contributors) or has_applied_fields


# ---------------------------------------------------------------------- one attempt


@frozen
class Situation:
    """What is known when an attempt is planned.

    Attributes:
        standing: What the base shows about whose the object is.
        retries: The number of earlier attempts.
        has_met_field_conflict: A shared apply has failed without force. Each base since then comes from a live read.
        has_only_held_fields: A shared apply repeats its last body, in which no other client had set a field too.
        is_only_contributor: The base has no contribution of another reconcile, so a precondition will rarely fail.
        is_remembered: The base comes from the record of our last apply, so no watch updates it.
        finalizing: The caller is a finalizer.
        may_be_rolled_back: The apply may lack a precondition, and sets a list in an object that the caller has read.
        has_list_conflict: A patch of a list in the object has just been refused (see `History.list_conflicts`).
    """

    standing: Standing
    retries: int = 0
    has_met_field_conflict: bool = False
    has_only_held_fields: bool = False
    is_only_contributor: bool = False
    is_remembered: bool = False
    finalizing: bool = False
    may_be_rolled_back: bool = False
    has_list_conflict: bool = False

    @property
    def is_busy(self) -> bool:
        """Whether the object changes so often that a precondition may never hold."""
        return self.retries >= ATTEMPTS_WITH_PRECONDITION


class Force(Enum):
    """Whether an attempt takes fields from other field managers."""

    NO = auto()
    YES = auto()
    IF_UNCHANGED = auto()
    """Under a precondition, because another parent may have adopted the object since the base."""
    AFTER_DRY_RUN = auto()
    """Under a precondition, and only if a dry run shows that `ownership/shared_fields.py` permits each field that it takes."""


def choose_force(spec: ApplySpec, situation: Situation) -> Force:
    """Return whether an attempt takes fields from other field managers."""
    if spec.adopt or spec.mode in {OwnershipMode.FIELDS_ONLY, OwnershipMode.RELEASE}:
        return Force.YES
    if situation.standing is Standing.ABSENT:
        return Force.NO
    if not spec.shared:
        return Force.YES  # the ownership check has accepted the object, or the body has no field
    if not _may_take_from_anyone(spec, situation):
        return Force.AFTER_DRY_RUN if situation.has_met_field_conflict else Force.NO
    if situation.standing is Standing.RECONCILED_OR_CHILD or situation.is_busy:
        return Force.YES
    return Force.IF_UNCHANGED


def _may_take_from_anyone(spec: ApplySpec, situation: Situation) -> bool:
    """Return whether a shared apply may take each of its fields, whoever has set it, so that it needs no dry run."""
    if atomic_values.may_be_in(spec.body):
        return False  # someone may have added an item
    match situation.standing:
        case Standing.RECONCILED_OR_CHILD:
            return True
        case Standing.OWN:
            return situation.has_met_field_conflict or situation.is_only_contributor
        case Standing.UNPROVEN:
            return situation.has_met_field_conflict and situation.has_only_held_fields
        case _:
            return False


def needs_precondition(spec: ApplySpec, situation: Situation, force: Force) -> bool:
    """Return whether an attempt must carry the resourceVersion of its base."""
    if force in {Force.IF_UNCHANGED, Force.AFTER_DRY_RUN}:
        return True
    if _needs_proof(spec, situation):
        return True
    if not spec.depends_on_base:
        return False
    if situation.standing is Standing.ABSENT:
        return True  # create only: do not overwrite an object that has appeared meanwhile
    if spec.shared and spec.mode is OwnershipMode.UNOWNED:
        # Many parents apply at once, so a precondition would often fail, and `choose_force` protects their fields.
        return situation.is_remembered
    return not (situation.is_busy and _is_safe_without_precondition(spec, situation))


def _needs_proof(spec: ApplySpec, situation: Situation) -> bool:
    """Return whether a precondition should show a later patch that the apply's changes to a list are our own."""
    if situation.standing is Standing.ABSENT or situation.is_busy:
        return False
    if situation.has_list_conflict:
        return True
    # Many parents apply a shared object at once, so there a precondition would often fail.
    return situation.may_be_rolled_back and (situation.is_only_contributor or not spec.shared)


def _is_safe_without_precondition(spec: ApplySpec, situation: Situation) -> bool:
    if situation.finalizing:
        return False  # the owner is terminating, so a live read of it would drop its reference
    if spec.shared:
        return True
    if not spec.sets_owner:
        return spec.is_reconciled
    # Another parent may adopt any object that has no controller, but only in its own turn.
    return situation.standing is Standing.RECONCILED_OR_CHILD


# ---------------------------------------------------------------------- errors


class Failure(Enum):
    """Why an attempt has failed."""

    FINAL = auto()
    """Another attempt would not help."""
    INVALID_FIELD = auto()
    """The server has rejected a field of the result, which the existing object may explain."""
    FIELD_CONFLICT = auto()
    """A shared apply has met another field manager's value."""
    CONFLICT = auto()
    """The base may have been stale."""


def classify_failure(spec: ApplySpec, error: ApiError, *, was_create_only: bool, retries: int) -> Failure:
    """Return why the request of an attempt has failed."""
    if error.status == 422 and error.causes:
        return Failure.FINAL if was_create_only else Failure.INVALID_FIELD
    if error.status != 409 or error.retry_after:
        return Failure.FINAL  # after a Retry-After, `Calls` repeats the whole call
    if retries + 1 >= MAX_ATTEMPTS:
        return Failure.FINAL
    # The server checks fields first, so it may report such a conflict for a failed create-only precondition too.
    names_a_field = any(cause.get("reason") == "FieldManagerConflict" for cause in error.causes)
    if spec.shared and names_a_field and not was_create_only:
        return Failure.FIELD_CONFLICT
    if "resourceVersion" in spec.preconditions:
        return Failure.FINAL  # the caller's own precondition has failed, and it would fail again
    return Failure.CONFLICT
