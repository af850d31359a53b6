"""`Context.get_or_create`: a server-side apply that can only create, so that an existing object is never changed."""

from attrs import evolve

from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._writes.encode.json_values import Body
from informer.controller._writes.managed_fields import entries, is_partial
from informer.controller._writes.ownership import adoption
from informer.controller._writes.ownership.provenance import creator_name
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.verb import Attempt
from informer.controller._writes.verbs.apply import Apply
from informer.controller._writes.verbs.apply_spec import ApplySpec


class GetOrCreate(Apply):
    """One call of `Context.get_or_create`."""

    def __init__(self, reconcile: ReconcileWriter, resource: Resource, body: Body, *, owned: bool) -> None:
        spec = ApplySpec.of(reconcile, resource, body, owned=owned)
        # The digest is constant because a body with a generated password differs each time, yet is the same write.
        super().__init__(reconcile, evolve(spec, manager=creator_name(reconcile), preconditions={}, digest=0))

    async def detect_noop_early(self) -> KubeObject | None:
        """Return the object from the cache, or from a read if it probably exists but no cache has all of it."""
        if self._should_read():
            await self._read()
        elif self._may_be_decoded() or await self._may_hide_other_parent():
            await self.reconcile.read(self.resource, self.key)  # a LIST, which the informer proves to be permitted
        existing = self.skip_if("apply", lambda obj: not is_partial(obj))
        return await self._accept(existing) if existing else None

    def _should_read(self) -> bool:
        observed = self.reconcile.observed
        last = self._last_record()  # looking the record up also keeps it for the next reconcile
        current = observed.newest_if_current(self.resource, self.key)
        if current:
            return is_partial(current)
        return last is not None or observed.newest(self.resource, self.key) is not None

    def _may_be_decoded(self) -> bool:
        observed = self.reconcile.observed
        current = observed.newest_if_current(self.resource, self.key)
        return current is not None and observed.may_be_decoded(self.resource, current)

    async def _may_hide_other_parent(self) -> bool:
        current = self.reconcile.observed.newest_if_current(self.resource, self.key)
        if current is None or entries(current):
            return False
        wanted = await self.wanted_owners(self.body)
        return await adoption.reuse_depends_on_managers(self.reconcile, current, wanted)

    async def choose_base(self) -> None:
        """Assume that the object does not exist. If it does, the server responds 409 and `recover` fetches it."""

    def plan(self, attempt: Attempt) -> None:
        """Make every request create-only."""
        attempt.has_precondition = True

    async def detect_noop(self, attempt: Attempt) -> KubeObject | None:
        """Return the existing object that `recover` has fetched after a conflict."""
        return await self._accept(attempt.comparable_base) if attempt.comparable_base else None

    async def _accept(self, existing: KubeObject) -> KubeObject:
        await adoption.require_reusable(self.reconcile, self.resource, existing, await self.wanted_owners(self.body))
        return existing
