"""`Context.create`: create a new object with a POST, without creating a duplicate when the call is retried.

A request can be stored although its response is lost. If the server chose the name for `generateName`, we could not
tell afterwards, and a retry would create a duplicate. We therefore generate the name ourselves, by the server's rules.
If the outcome is unknown, the history keeps that name, and the next create of the same body uses it again. That request
either creates the object, or fails with AlreadyExists, which proves that the first request did.

If consecutive reconciles create the same body without a visible cause (see `record/pool.py`), they are slowed down.
"""

import asyncio
import secrets

from informer._codec.json_equality import canonical_json
from informer._core.errors import ApiError
from informer._core.objects import KubeObject, make_key
from informer._core.resource import Resource
from informer.controller._failures import RetryError
from informer.controller._writes.encode.body import encode_object, locate
from informer.controller._writes.encode.json_values import Body
from informer.controller._writes.ownership.owner_references import should_be_owned
from informer.controller._writes.ownership.provenance import APPLIED_BY_ANNOTATION, creator_name, sets_no_field
from informer.controller._writes.reconcile_writer import ReconcileWriter, may_have_been_stored
from informer.controller._writes.record.fights import WriteFight, spec_revision
from informer.controller._writes.record.history import FIGHT_SECONDS, WriteId, WriteRecord
from informer.controller._writes.record.hot_loops import Creation, LoopEvidence
from informer.controller._writes.record.pool import MIN_LIFETIME_SECONDS, Pool
from informer.controller._writes.send.request import Request
from informer.controller._writes.send.results import LastWrite, Write, object_id
from informer.controller._writes.verb import Attempt, Verb

# As in k8s.io/apiserver/pkg/storage/names: at most 63 characters in all, and no vowels that could spell a word.
_MAX_PREFIX_LENGTH = 58
_SUFFIX_LENGTH = 5
_SUFFIX_CHARACTERS = "bcdfghjklmnpqrstvwxz2456789"
_MAX_GENERATED_NAMES = 8
"""How many names are tried if each one is taken, as in the API server's `maxNameGenerationCreateAttempts`."""


class Create(Verb):
    """One call of `Context.create`."""

    def __init__(self, reconcile: ReconcileWriter, resource: Resource, given: Body, *, owned: bool) -> None:
        body = encode_object(reconcile, resource, given)
        metadata = body.get("metadata") or {}
        digest = hash((canonical_json(body), owned))
        self._prefix = "" if metadata.get("name") else metadata.get("generateName")
        self._may_exist = False  # an earlier request for this generated name has an unknown outcome
        self._pool: Pool | None = None
        if self._prefix:
            earlier_key = reconcile.history.pop_unconfirmed_create(resource, digest)
            self._may_exist = earlier_key is not None
            metadata["name"] = earlier_key.rpartition("/")[2] if earlier_key else _generate_name(self._prefix)
        elif not metadata.get("name"):
            raise ValueError(f"an object to create needs metadata.name or generateName; this {resource} has neither")
        key = locate(reconcile, resource, metadata)
        owned = owned and should_be_owned(reconcile, resource, key, metadata)
        super().__init__(reconcile, resource, key, body, digest=digest, owned=owned)

    async def choose_base(self) -> None:
        """Assume that the object does not exist. The server rejects the request if it does.

        Raises:
            RetryError: The name is generated, and the caller may have counted from a cache that lacks an earlier create.
        """
        if not self._prefix:
            return
        for create in self.reconcile.history.unseen_creates:
            if (create.resource.group, create.resource.plural) == (self.resource.group, self.resource.plural):
                raise RetryError(
                    f"the cache of {self.resource} lacked {create.key}, which an earlier reconcile has created, so"
                    " another object with a generated name might be a duplicate"
                )

    async def request(self, attempt: Attempt) -> Request:
        """Return the POST."""
        if sets_no_field(attempt.body):
            attempt.set_metadata("annotations", {APPLIED_BY_ANNOTATION: self.reconcile.writer.name})
        type_meta = {
            "apiVersion": self.resource.api_version,
            "kind": await self.reconcile.writer.kind_of(self.resource),
        }
        query = {"fieldManager": creator_name(self.reconcile)}
        return Request("create", "POST", {**type_meta, **attempt.body}, query=query)

    async def send(self, request: Request) -> KubeObject | None:
        """Send the POST. If it turns out that an earlier request has created the object, return that object."""
        try:
            return await super().send(request)
        except (ApiError, asyncio.CancelledError) as error:  # the time limit arrives as a cancellation
            if self._may_exist and isinstance(error, ApiError) and error.reason == "AlreadyExists":
                return await self._created_earlier(error)
            if self._prefix and may_have_been_stored(error):
                self._may_exist = True
            raise

    async def _created_earlier(self, already_exists: ApiError) -> KubeObject:
        try:
            existing = await self.reconcile.read(self.resource, self.key)
        except ApiError as error:
            if error.status != 403:
                raise
            return KubeObject.parse(canonical_json(self.body))  # without `get`, what we sent is all that we know
        if existing is None:
            raise already_exists  # it has just been deleted, so the next attempt creates it
        self.reconcile.add_write(self.resource, existing, is_whole_object=True)
        return existing

    async def recover(self, attempt: Attempt, error: ApiError) -> None:
        """Draw another name if ours is taken, unless the object that has it may come from our own earlier request."""
        if error.reason != "AlreadyExists" or not self._prefix or self._may_exist:
            raise error
        if attempt.retries + 1 >= _MAX_GENERATED_NAMES:
            raise error
        name = _generate_name(self._prefix)
        self.key = self._key_of(name)
        self.body = {**self.body, "metadata": {**self.body["metadata"], "name": name}}

    async def undo(self) -> None:
        """Keep the generated name for the next create of this body, if the object may exist."""
        if self._may_exist:
            self.reconcile.history.add_unconfirmed_create(self.resource, self.key, self.digest)

    @property
    def write_id(self) -> WriteId:
        """Creates of the same body count as the same write, even though each one generates another name."""
        return self.resource, self._key_pattern, self.digest

    @property
    def _key_pattern(self) -> str:
        return self._key_of(f"{self._prefix}*") if self._prefix else self.key

    def _key_of(self, name: str) -> str:
        return make_key(self.key.rpartition("/")[0], name)

    def history_record(self, attempt: Attempt, response: KubeObject) -> WriteRecord:
        """Note the create. For a generated name, also add the object to the pool of the recent creates of this body."""
        history = self.reconcile.history
        history.new_creates.append(Write(self.resource, self.key, response.uid, response.resource_version, response))
        if not self._prefix:
            return super().history_record(attempt, response)
        last = history.last(self.write_id)
        revision = spec_revision(self.reconcile.object) if self.reconcile.object else 0
        now = asyncio.get_running_loop().time()
        if last is None or last.pool is None or history.quiet_seconds(last) >= FIGHT_SECONDS:
            self._pool = Pool(revision)
        else:
            self._pool = last.pool
            if not history.has_written(self.write_id):
                alive = self._living_siblings(self._pool)
                quiet_seconds = history.quiet_seconds(last)
                self._pool.count(alive, revision, now=now, last_create=last.time, quiet_seconds=quiet_seconds)
        # An object that no cache will show would look as if it had been deleted.
        if any(informer.selects(response) for informer in self.reconcile.writer.informers_of(self.resource)):
            self._pool.add(self.key, now)
        return WriteRecord(self.digest, response.uid, pool=self._pool)

    def _living_siblings(self, pool: Pool) -> set[str]:
        """Return the keys of the other objects with our prefix and owner that are neither deleted nor terminating."""
        writer = self.reconcile.writer
        alive = set()
        for obj in writer.cached_with_prefix(self.resource, self.key[:-_SUFFIX_LENGTH]):
            is_ours = not self.owned or any(one.uid == self.reconcile.uid for one in obj.metadata.owner_references)
            if is_ours and obj.metadata.deletion_timestamp is None:
                alive.add(obj.key)
        # The caches may lag behind our own creates, and they have not seen the deletions of this reconcile.
        for key in pool.keys:
            is_unseen = writer.unseen.get(object_id(self.resource, key), LastWrite()).version
            if is_unseen and writer.cached(self.resource, key) is None:
                alive.add(key)
        deleted = {write.key for write in self.reconcile.writes if write.resource == self.resource and not write.object}
        return alive - deleted

    def loop_evidence(self, attempt: Attempt, response: KubeObject) -> LoopEvidence:  # noqa: ARG002 - of the interface
        """Report the creation, since there is no earlier state to compare with."""
        return Creation(self.resource, self._key_pattern)

    async def find_fights(self, attempt: Attempt, response: KubeObject, earlier: WriteRecord) -> list[WriteFight]:  # noqa: ARG002
        """Back off if the same body is created again without a cause, so that a mistake cannot fill the cluster."""
        if self._pool:
            if self._pool.justifies_create():
                return []
            return [WriteFight.generated_again(self.resource, self._key_pattern)]
        if self.reconcile.history.quiet_seconds(earlier) >= MIN_LIFETIME_SECONDS:
            return []  # the name was free again, so this object replaces one that has lived for a while
        return [WriteFight.deleted_again(self.resource, self.key)]


def _generate_name(prefix: object) -> str:
    if not isinstance(prefix, str):
        raise TypeError(f"metadata.generateName must be a string, not {type(prefix).__name__}")
    # Not the module `random`, which the program may have seeded, so that each restart would repeat the names.
    return prefix[:_MAX_PREFIX_LENGTH] + "".join(secrets.choice(_SUFFIX_CHARACTERS) for _ in range(_SUFFIX_LENGTH))
