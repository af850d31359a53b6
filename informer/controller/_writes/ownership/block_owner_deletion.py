"""Set `blockOwnerDeletion` on the reference to the reconciled object, where the cluster permits it.

The admission plugin OwnerReferencesPermissionEnforcement, which OpenShift enables, requires `update` on the owner's
`finalizers` subresource to set the flag, and `delete` on an existing object to change its owner references. An operator
without those RBAC permissions must still be able to write, so the flag is left out for a while after a rejection.
"""

import asyncio
import math

from informer._core.errors import ApiError
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._writes.ownership.owner_references import Reference, references_of
from informer.controller._writes.reconcile_writer import ReconcileWriter

_REJECTION_MESSAGES = ("cannot set blockOwnerDeletion", "cannot set an ownerRef")
_RETRY_SECONDS = 600.0
"""How long the flag is left out after a rejection. It is then tried again, in case the Role has been fixed."""


class BlockOwnerDeletion:
    """Decides whether one write sets `blockOwnerDeletion`. `base` is None if the write creates the object."""

    def __init__(
        self, reconcile: ReconcileWriter, resource: Resource, base: KubeObject | QuarantinedObject | None
    ) -> None:
        assert reconcile.reconciled
        self._writer = reconcile.writer
        self._base = base
        self._owner_resource = reconcile.reconciled.resource
        # Creating and updating need different permissions, so their rejections are remembered separately.
        self._case = (self._owner_resource, resource, base is not None)

    def add_to(self, owners: list[Reference]) -> list[Reference]:
        """Return the single reference in `owners` with the flag set, unless the server has recently rejected that."""
        blocking: Reference = {**owners[0], "blockOwnerDeletion": True}
        rejected_at = self._writer.blocking_rejected_at.get(self._case, -math.inf)
        if asyncio.get_running_loop().time() - rejected_at >= _RETRY_SECONDS:
            return [blocking]
        if isinstance(self._base, KubeObject) and blocking in references_of(self._base):
            return [blocking]  # keeping a reference unchanged needs no permission
        return owners

    @staticmethod
    def is_rejection(error: ApiError) -> bool:
        """Return whether the admission plugin has rejected the owner reference."""
        return error.status == 403 and any(text in error.message for text in _REJECTION_MESSAGES)

    def remember_rejection(self) -> None:
        """Leave the flag out of similar writes for a while, and warn once."""
        self._writer.blocking_rejected_at[self._case] = asyncio.get_running_loop().time()
        owner = self._owner_resource
        self._writer.warn_once(
            f"the server refuses blockOwnerDeletion, so a foreground deletion of {owner} may not wait for what they own."
            f" To fix it, allow `update` on {owner.plural}/finalizers, and `delete` on owned objects that exist already"
        )
