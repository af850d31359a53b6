"""Bytes become items: an object with its identity, one withheld for its bytes, or nothing with a usable key."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from datetime import UTC, datetime
from typing import TypeVar

from attrs import frozen

from informer.codec import metadata, raw_json
from informer.core.errors import ItemTooLargeError
from informer.core.objects import KubeObject, make_key
from informer.core.problems import Problem
from informer.core.quarantined import QuarantinedObject
from informer.core.resource import Resource
from informer.listerwatcher.protocol import Item, Withheld

T = TypeVar("T")
Text = TypeVar("Text", bytes, bytearray)

# A text that no JSON parser reads is split by its brackets in Python, at up to a microsecond for each three bytes.
_INLINE_BYTES = 32 << 10


async def call_aside(function: Callable[[Text], T], text: Text) -> T:
    """Call a function of a text that may have to be split by its brackets; of a large one in a thread, so that the loop goes on."""
    if len(text) <= _INLINE_BYTES:
        return function(text)
    handed_over = [text]  # a pool of threads holds the arguments of a call for a moment longer than the call lasts
    return await asyncio.to_thread(lambda: function(handed_over.pop()))


@frozen
class ItemDecoder:
    """Reads the head of an item, and nothing else unless the head or the text is doubtful.

    Attributes:
        resource: what the items are.
        max_object_bytes: the largest that is accepted.
        managed_fields: whether objects keep their `metadata.managedFields`.
    """

    resource: Resource
    max_object_bytes: int
    managed_fields: bool = True

    def decode(self, raw: bytes) -> Item[KubeObject] | Withheld | None:
        """Return a good object, one withheld for its text, or None for one without a usable key."""
        return self.decode_fast(raw) or self.decode_tolerant(raw)

    def decode_fast(self, raw: bytes) -> Item[KubeObject] | None:
        """Return a good object; None when these bytes have to be looked at more closely."""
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
        """Return what `decode` does, for bytes that `decode_fast` would not take."""
        head = metadata.read_head_tolerant(raw)
        if not has_usable_key(head):
            return None
        key = make_key(head.namespace, head.name)
        if len(raw) > self.max_object_bytes:
            raise ItemTooLargeError(
                f"{self.resource} {key} is {len(raw)} bytes large; max_object_bytes is {self.max_object_bytes}"
            )
        reason = raw_json.text_problem(raw) or raw_json.json_problem(raw)
        if reason is None:  # a good object, but for metadata of a wrong type, such as `labels: null`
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
    """True when the head makes a key that no other object can have."""
    return bool(head.name) and "/" not in head.name and "/" not in head.namespace
