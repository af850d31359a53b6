"""Keeps out what a server sends beside what was asked for.

Aggregated API servers and proxies implement selectors themselves, and some forget them in a WATCH (cozystack#2542).
Only what is certain is left out: a field selector beyond name and namespace means what the server says it means.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import msgspec

from informer.client.shard import Shard
from informer.codec.raw_json import DECODE_ERRORS
from informer.core.objects import KubeObject
from informer.core.resource import Resource
from informer.core.selectors import compile_field_selector, compile_label_selector, field_terms, require_selector
from informer.listerwatcher.protocol import Bookmark, Deleted, Event, Item, OnItem, Withheld

_log = logging.getLogger("informer.api")

_KEY_TERM = re.compile(r"metadata\.name(space)?[!=]")
# As a server begins each object of one kind. The members of a custom resource are sorted, so `data` comes before `kind`.
_OPENING = re.compile(rb'\{(?:"apiVersion":"[^"\\]*",)?"kind":"[^"\\]*"|\{"apiVersion":"[^"\\]*","[a-j][^"\\]*":')


class Selection:
    """The objects that a source asks for: by namespace, labels, name and shard.

    Attributes:
        query: the selectors, as parameters of a request.
        restricts: False when all objects are asked for, so that none needs a look.
    """

    def __init__(self, resource: Resource, namespace: str, labels: str, fields: str, shard: Shard | None) -> None:
        self._resource = resource
        self._namespace = namespace
        self.shard = shard
        selectors = {
            "labelSelector": require_selector("label_selector", labels),
            "fieldSelector": require_selector("field_selector", fields),
            "shardSelector": "" if shard is None else shard.selector,
        }
        self.query = {name: text for name, text in selectors.items() if text}
        self.restricts = bool(namespace or self.query)
        self._label_words = re.findall(r"[\w./-]+", labels)
        self._labels = self._fields = None
        self._warned = False
        with suppress(ValueError):  # the server refuses such a selector, or understands more than we do
            self._labels = compile_label_selector(labels) if labels else None
            terms = ",".join(filter(_KEY_TERM.match, field_terms(fields)))
            self._fields = compile_field_selector(terms) if terms else None

    def selects(self, namespace: str, labels: Mapping[str, str], uid: str) -> bool | None:
        """As in `ApiListerWatcher`."""
        if self._namespace not in {"", namespace}:
            return False
        if not compile_label_selector(self.query.get("labelSelector", ""))(labels):
            return False
        if self.shard is not None and not self.shard.may_have(uid):
            return False
        return None if "fieldSelector" in self.query or (self.shard is not None and not uid) else True

    def filter_item(self, on_item: OnItem[KubeObject], item: Item[KubeObject] | Withheld) -> None:
        """Hand on an item of a list if it was asked for."""
        if self.filter_event(item) is item:
            on_item(item)

    def filter_event(self, event: Event[KubeObject]) -> Event[KubeObject] | None:
        """Return the event that a server should have sent in its place; None for none."""
        if isinstance(event, Bookmark):
            return event
        if self.shard is not None and not self.shard.has(event.uid):
            return None  # no fault: most servers do not know shards
        if not self._has_key(event.key):
            self._warn(event.key)
            return None
        if self._labels is None or isinstance(event, Deleted):
            return event
        labels = event.labels if isinstance(event, Item) else event.entry.metadata.labels
        if self._labels(labels) or not self._has_readable_labels(event, labels):
            return event
        self._warn(event.key)
        return Deleted(event.key, event.uid, event.resource_version, None)  # it may have matched until now

    def _has_readable_labels(self, item: Item[KubeObject] | Withheld, labels: Mapping[str, str]) -> bool:
        """False when `labels` may lack one that the selector names: those that are damaged or no text are not in it."""
        raw = item.object.raw if isinstance(item, Item) else item.entry.content.raw
        try:
            written = _read_labels(raw or b"").metadata.labels or {}
        except DECODE_ERRORS:
            return bool(labels)
        return (written.keys() - labels.keys()).isdisjoint(self._label_words)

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


class _Labels(msgspec.Struct):
    labels: dict[str, Any] | None = None


class _Labelled(msgspec.Struct):
    metadata: _Labels


class _Typed(msgspec.Struct, gc=False):
    kind: str = ""


_read_labels = msgspec.json.Decoder(_Labelled).decode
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
