"""Turns the raw JSON of one object into an `Item`, or quarantines it as a `Withheld` if the JSON is malformed."""

import asyncio
from collections.abc import Callable
from datetime import UTC, datetime

from attrs import frozen

from informer._codec import metadata, raw_json
from informer._core.errors import ItemTooLargeError
from informer._core.invalid.problems import Problem
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject, make_key
from informer._core.resource import Resource
from informer._listerwatcher.protocol import Item, Withheld

# Malformed JSON is split by counting brackets in Python, which takes up to a microsecond for every three bytes. Larger
# inputs than this are therefore handled in a thread.
_INLINE_BYTES = 32 << 10


async def call_aside[Text: (bytes, bytearray), T](function: Callable[[Text], T], text: Text) -> T:
    """Call `function(text)`, in a thread if the input is large enough that parsing it could block the event loop."""
    if len(text) <= _INLINE_BYTES:
        return function(text)
    # Pass the input in a list that the call empties, because a thread pool keeps its arguments alive after the call.
    handed_over = [text]
    return await asyncio.to_thread(lambda: function(handed_over.pop()))


@frozen
class ItemDecoder:
    """Reads the identifying metadata of an object (its "head"), and only parses the rest if something looks wrong.

    Attributes:
        resource: The resource that the objects belong to.
        max_object_bytes: The size of the largest object that is accepted.
        managed_fields: Whether objects keep their `metadata.managedFields`.
    """

    resource: Resource
    max_object_bytes: int
    managed_fields: bool = True

    def decode(self, raw: bytes) -> Item[KubeObject] | Withheld | None:
        """Return an `Item`, a `Withheld` if the JSON is malformed, or None if the object has no usable key.

        Raises:
            ItemTooLargeError: The object is larger than `max_object_bytes`.
        """
        return self.decode_fast(raw) or self.decode_tolerant(raw)

    def decode_fast(self, raw: bytes) -> Item[KubeObject] | None:
        """Return an `Item` for a well-formed object, or None if the bytes need `decode_tolerant`."""
        head = metadata.read_head(raw)
        if head is not None and len(raw) <= self.max_object_bytes and (raw.isascii() or not raw_json.text_problem(raw)):
            name, namespace = head.name, head.namespace
            if name and "/" not in name and "/" not in namespace:
                if not self.managed_fields and head.managed_fields:
                    raw = metadata.without_managed_fields(raw, head)
                return Item(
                    f"{namespace}/{name}" if namespace else name,
                    head.uid,
                    head.resource_version,
                    head.labels,
                    KubeObject(raw, name, namespace, head.uid, head.resource_version),
                )
        return None

    def decode_tolerant(self, raw: bytes) -> Item[KubeObject] | Withheld | None:
        """Decode bytes that `decode_fast` has rejected. The possible results are those of `decode`."""
        head = metadata.read_head_tolerant(raw)
        if not has_usable_key(head):
            return None
        key = make_key(head.namespace, head.name)
        if len(raw) > self.max_object_bytes:
            raise ItemTooLargeError(
                f"{self.resource} {key} is {len(raw)} bytes large; max_object_bytes is {self.max_object_bytes}"
            )
        reason = raw_json.text_problem(raw) or raw_json.json_problem(raw)
        if reason is None:  # The JSON is valid, and only a metadata field has an unexpected type, as in `labels: null`.
            if not self.managed_fields:
                raw = metadata.without_managed_fields(raw, head)
            obj = KubeObject(raw, head.name, head.namespace, head.uid, head.resource_version)
            return Item(key, head.uid, head.resource_version, head.labels, obj)
        now = datetime.now(UTC)
        problem = Problem((), "", reason, "a JSON text in UTF-8, as the API server writes it")
        entry = QuarantinedObject(
            resource=self.resource,
            key=key,
            uid=head.uid,
            resource_version=head.resource_version,
            problems=(problem,),
            first_seen=now,
            last_seen=now,
            times_seen=1,
            metadata=metadata.read_metadata(raw),
            raw=None if self.resource.sensitive else raw,
        )
        return Withheld(key, head.uid, head.resource_version, entry)


def has_usable_key(head: metadata.Head) -> bool:
    """Return whether the name and namespace form an unambiguous `namespace/name` key."""
    return bool(head.name) and "/" not in head.name and "/" not in head.namespace
