"""The request of an apply, for one known state of its object."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from typing import Any

from attrs import frozen

from informer.controller.writes.merge_patch import encode
from informer.controller.writes.owner_references import Reference, references_of
from informer.controller.writes.ownership import MARK, controller_of, creator_name
from informer.controller.writes.run_writer import RunWriter
from informer.controller.writes.wanted import Claim, Wanted
from informer.core.errors import ApiError
from informer.core.objects import KubeObject
from informer.core.resource import Resource

_ONLY_CREATE = "1"
"""A version that no object has. The server ignores the version when an apply creates."""
_BLOCKING_REFUSALS = ("cannot set blockOwnerDeletion", "cannot set an ownerRef")
_BLOCKING_RETRY_SECONDS = 600.0


@frozen(eq=False)
class ApplyRequest:
    """Turns what is wanted into the body that is sent.

    Attributes:
        known: The state of the object; None if it is to be created.
    """

    run: RunWriter
    wanted: Wanted
    known: KubeObject | None

    def body(self, owners: list[Reference]) -> dict[str, Any]:
        """Return all fields that the apply sets, with these owner references in place of the body's."""
        metadata = dict(self.wanted.body["metadata"])
        if owners:
            metadata["ownerReferences"] = self._blocking(owners)
        elif metadata.get("ownerReferences"):
            del metadata["ownerReferences"]
        if self._needs_mark():
            metadata["annotations"] = {MARK: self.run.writer.name}
        return {**self.wanted.body, "metadata": metadata}

    async def send(
        self, owners: list[Reference], check_again: Callable[[], Awaitable[list[Reference]]], *, exact: bool
    ) -> KubeObject:
        """Apply; without `blockOwnerDeletion` if the server refuses that to this account, as OpenShift may.

        Args:
            owners: The owner references that can be sent.
            check_again: Returns those that are still safe after a refusal.
            exact: The server refuses the request if the known state is out of date.
        """
        body = self.body(owners)
        try:
            return await self._send(body, exact=exact)
        except ApiError as error:
            has_blocked = owners and references_of(body) != owners
            if not has_blocked or error.status != 403 or not any(text in error.message for text in _BLOCKING_REFUSALS):
                raise
        body = self.body([])
        if owners := await check_again():
            body["metadata"]["ownerReferences"] = owners
        found = await self._send(body, exact=exact)
        own = self._case()[0]
        self.run.writer.blocking_refused[self._case()] = asyncio.get_running_loop().time()
        self.run.writer.warn_once(
            f"the server refuses blockOwnerDeletion, so a foreground deletion of {own} may not wait for what they own."
            f" To fix it, allow `update` on {own.plural}/finalizers, and `delete` on owned objects that exist already"
        )
        return found

    async def _send(self, body: dict[str, Any], *, exact: bool) -> KubeObject:
        wanted, known, metadata = self.wanted, self.known, dict(body["metadata"])
        if known:
            metadata["uid"] = known.uid
        if exact:
            metadata["resourceVersion"] = known.resource_version if known else _ONLY_CREATE
        head = {"apiVersion": wanted.resource.api_version, "kind": await self.run.writer.kind_of(wanted.resource)}
        text = encode({**head, **body, "metadata": {**metadata, **wanted.preconditions}})
        # Force takes fields from their managers. Under adopt=False, that is allowed only in an object that was checked.
        force = "true" if known or wanted.adopt is not False else "false"
        return await self.run.patch(
            "apply", wanted.resource, wanted.key, text, fieldManager=wanted.manager, force=force
        )

    def _blocking(self, owners: list[Reference]) -> list[Reference]:
        """Add `blockOwnerDeletion` to the reference to the run's object, unless the server has lately refused that."""
        if self.wanted.claim is not Claim.CONTROLLER:
            return owners
        blocking: Reference = {**owners[0], "blockOwnerDeletion": True}
        refused_at = self.run.writer.blocking_refused.get(self._case(), -math.inf)
        is_refused = asyncio.get_running_loop().time() - refused_at < _BLOCKING_RETRY_SECONDS
        return owners if is_refused and blocking not in references_of(self.known) else [blocking]

    def _case(self) -> tuple[Resource, Resource, bool]:
        assert self.run.own
        return self.run.own.resource, self.wanted.resource, self.known is not None

    def _needs_mark(self) -> bool:
        """True when nothing else would show that the object is ours, once a person has changed its content."""
        run, wanted, metadata = self.run, self.wanted, self.wanted.body["metadata"]
        if wanted.adopt is not False or wanted.claim not in {Claim.GIVEN_OWNERS, Claim.AUTHOR}:
            return False
        if metadata.get("labels") or metadata.get("annotations") or run.is_own(wanted.resource, wanted.key):
            return False
        if wanted.manager == run.writer.name:
            controller = controller_of(references_of(wanted.body))
            return controller is None or controller["uid"] != run.uid
        # A share joins in the mark of an object that was created with one.
        is_share = wanted.manager != creator_name(run)
        return is_share and (self.known is None or MARK in self.known.metadata.annotations)
