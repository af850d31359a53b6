"""Keeps out what a server sends beside what was asked for.

Aggregated API servers and proxies implement selectors themselves, and some forget them in a WATCH (cozystack#2542).
Only what is certain is left out: a field selector beyond name and namespace means what the server says it means.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Mapping
from contextlib import suppress

import msgspec

from informer.client.shard import Shard
from informer.codec.raw_json import DECODE_ERRORS
from informer.listerwatcher import Bookmark, Deleted, Event, Item, OnItem, Withheld
from informer.objects import KubeObject
from informer.resource import Resource
from informer.selectors import compile_field_selector, compile_label_selector, field_terms

_log = logging.getLogger("informer.api")

_KEY_TERM = re.compile(r"metadata\.name(space)?[!=]")
# As a server begins each object of one kind. The members of a custom resource are sorted, so `data` comes before `kind`.
_OPENING = re.compile(rb'\{(?:"apiVersion":"[^"\\]*",)?"kind":"[^"\\]*"|\{"apiVersion":"[^"\\]*","[a-j][^"\\]*":')


class Selection:
    """The objects that a source asks for: by namespace, labels, name and shard."""

    def __init__(self, resource: Resource, namespace: str, labels: str, fields: str, shard: Shard | None) -> None:
        self._resource = resource
        self._namespace = namespace
        self._shard = shard
        self._labels = self._fields = None
        self._warned = False
        with suppress(ValueError):  # the server refuses such a selector, or understands more than we do
            self._labels = compile_label_selector(labels) if labels else None
            terms = ",".join(filter(_KEY_TERM.match, field_terms(fields)))
            self._fields = compile_field_selector(terms) if terms else None

    def filter_item(self, on_item: OnItem[KubeObject], item: Item[KubeObject] | Withheld) -> None:
        """Hand on an item of a list if it was asked for."""
        if self.filter_event(item) is item:
            on_item(item)

    def filter_event(self, event: Event[KubeObject]) -> Event[KubeObject] | None:
        """Return the event that a server should have sent in its place; None for none."""
        if isinstance(event, Bookmark):
            return event
        if self._shard is not None and not self._shard.has(event.uid):
            return None  # no fault: most servers do not know shards
        if not self._has_key(event.key):
            self._warn(event.key)
            return None
        if self._labels is None or (labels := _known_labels(event)) is None or self._labels(labels):
            return event
        self._warn(event.key)
        return Deleted(event.key, event.uid, event.resource_version, None)  # it may have matched until now

    def _has_key(self, key: str) -> bool:
        namespace, _, name = key.rpartition("/")
        if self._namespace and namespace and namespace != self._namespace:
            return False
        return self._fields is None or self._fields({"metadata": {"name": name, "namespace": namespace}})

    def _warn(self, key: str) -> None:
        if not self._warned:
            self._warned = True
            text = "%s: ignoring objects that were not asked for, such as %.530r: the server skips a selector or the namespace"
            _log.warning(text, self._resource, key)


def _known_labels(event: Item[KubeObject] | Withheld | Deleted[KubeObject]) -> Mapping[str, str] | None:
    if isinstance(event, Item):
        return event.labels
    # If a damaged object seems to have none, they may be the damaged part.
    return (event.entry.metadata.labels or None) if isinstance(event, Withheld) else None


class _Typed(msgspec.Struct, gc=False):
    kind: str = ""


_read_type = msgspec.json.Decoder(_Typed).decode


def _kind_of(raw: bytes) -> str:
    try:
        return _read_type(raw).kind
    except DECODE_ERRORS:
        return ""


class KindFilter:
    """Tells the objects of another kind in a watch.

    `Resource.kind` may be empty or misspelt, and a CRD chooses the kind of its lists freely. So nothing is left out until
    the server has named a kind that fits the resource or its listed objects.

    Attributes:
        opening: an object that begins so is accepted without a pass over it.
    """

    def __init__(self, resource: Resource) -> None:
        self._resource = resource
        self._listed = ""
        self._known = False
        self._warned = False
        self.opening = b"\0"

    def on_list(self, list_kind: str, item: bytes) -> None:
        """Learn the kind anew from a list and one of its items: a CRD may have been replaced."""
        kind = list_kind.removesuffix("List")
        self._listed = _kind_of(item)
        self._known = kind != list_kind and self._fits(kind) and kind != "PartialObjectMetadata"
        self.opening = b"\0"

    def accepts(self, raw: bytes) -> bool:
        """Return False for an object that is certainly of another kind."""
        if raw.startswith(self.opening):
            return True
        kind = _kind_of(raw)
        if self._fits(kind):
            self._known = True
        elif self._known and kind not in {"", "PartialObjectMetadata", "Status"}:  # a Status may stand for a lost event
            if not self._warned:
                self._warned = True
                _log.warning("%s: ignoring objects that were not asked for, of the kind %.100r", self._resource, kind)
            return False
        if kind and (opening := _OPENING.match(raw)):
            self.opening = opening[0]
        return True

    def _fits(self, kind: str) -> bool:
        name = kind.lower()
        plurals = (name, f"{name}s", f"{name}es", f"{name[:-1]}ies")
        return bool(kind) and (kind in {self._listed, self._resource.kind} or self._resource.plural in plurals)
