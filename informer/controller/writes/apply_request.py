"""The request of an apply, once `apply` has decided to send one."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from attrs import define, field

from informer.controller.writes.merge_patch import encode
from informer.controller.writes.owner_references import Reference, references_of
from informer.controller.writes.ownership import MARK
from informer.controller.writes.run_writer import RunWriter
from informer.core.errors import ApiError
from informer.core.objects import KubeObject
from informer.core.resource import Resource

# The clients would write JSON with escapes that a YAML reader refuses, such as those of an emoji; of another type they take bytes.
_APPLY = "application/apply-patch+yaml; charset=utf-8"
_ONLY_CREATE = "1"
"""A version that no object has. The server ignores the version when an apply creates."""
_BLOCKING_REFUSALS = ("cannot set blockOwnerDeletion", "cannot set an ownerRef")
_BLOCKING_RETRY_SECONDS = 600.0


@define(eq=False)
class ApplyRequest:
    """One attempt to apply a body. Its methods take the known state of the object, or None if it is to be created.

    Attributes:
        manager: The field manager.
        preconditions: The uid and the version that the author has put into the body.
        exact: The server refuses it if the known state is out of date.
        marks: It adds the mark that shows whose the object is.
        adopts: The author has not forbidden to take objects over.
    """

    run: RunWriter
    resource: Resource
    key: str
    body: Mapping[str, Any]
    manager: str
    preconditions: Mapping[str, Any]
    exact: bool = field(kw_only=True)
    marks: bool = field(kw_only=True)
    adopts: bool = field(kw_only=True)

    async def send(self, known: KubeObject | None, owners: list[Reference]) -> KubeObject:
        """Apply with these owner references in place of the body's."""
        resource, metadata = self.resource, dict(self.body["metadata"])
        if owners:
            metadata["ownerReferences"] = owners
        elif metadata.get("ownerReferences"):
            del metadata["ownerReferences"]
        if self.marks:
            metadata["annotations"] = {MARK: self.run.writer.name}
        if known:
            metadata["uid"] = known.uid
        if self.exact:
            metadata["resourceVersion"] = known.resource_version if known else _ONLY_CREATE
        head = {"apiVersion": resource.api_version, "kind": await self.run.writer.kind_of(resource)}
        body = encode({**head, **self.body, "metadata": {**metadata, **self.preconditions}})
        # `FakeApiServer.role` tells by a creation without force that the operator adopts nothing.
        query = {"fieldManager": self.manager, "force": str(known is not None or self.adopts).lower()}
        return await self.run.patch(resource, self.key, body, content_type=_APPLY, query=query)

    async def send_blocking(
        self, known: KubeObject | None, owner: Reference, check_again: Callable[[], Awaitable[list[Reference]]]
    ) -> KubeObject:
        """Apply with `blockOwnerDeletion`, unless the server refuses that to this account, as OpenShift may.

        After a refusal, `check_again` returns the references that are still safe.
        """
        run, now = self.run, asyncio.get_running_loop().time()
        blocking: Reference = {**owner, "blockOwnerDeletion": True}
        case = (run.resource, self.resource, known is not None)
        refused = now - run.writer.blocking_refused.get(case, -math.inf) < _BLOCKING_RETRY_SECONDS
        if refused and blocking not in references_of(known):
            return await self.send(known, [owner])
        try:
            return await self.send(known, [blocking])
        except ApiError as error:
            if error.status != 403 or not any(text in error.message for text in _BLOCKING_REFUSALS):
                raise
        found = await self.send(known, await check_again())
        run.writer.blocking_refused[case] = now
        run.writer.warn_once(
            f"the server refuses blockOwnerDeletion, so a foreground deletion of {run.resource} may not wait for what they own."
            f" To fix it, allow `update` on {run.resource.plural}/finalizers, and `delete` on owned objects that exist already"
        )
        return found
