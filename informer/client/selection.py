"""Keeps out what a server sends beside what was asked for.

Aggregated API servers and proxies implement selectors themselves, and some forget them in a WATCH (cozystack#2542).
Only what is certain is left out: a field selector beyond name and namespace means what the server says it means.
"""

from __future__ import annotations

import enum
import logging
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, Final

import msgspec

from informer.client.label_filter import LabelFilter
from informer.client.shard import Shard
from informer.codec.raw_json import DECODE_ERRORS
from informer.core.objects import KubeObject
from informer.core.resource import Resource
from informer.core.selectors import compile_field_selector, field_terms, require_selector
from informer.listerwatcher.protocol import Bookmark, Deleted, Event, Item, OnItem, Withheld

_log = logging.getLogger("informer.api")

_KEY_TERM = re.compile(r"metadata\.name(space)?[!=]")
# As a server begins each object of one kind. The members of a custom resource are sorted, so `data` comes before `kind`.
_OPENING = re.compile(rb'\{(?:"apiVersion":"[^"\\]*",)?"kind":"[^"\\]*"|\{"apiVersion":"[^"\\]*","[a-j][^"\\]*":')


class Undecided(enum.Enum):
    """Stands for an object that lacks a label which no object has had: see `LabelFilter`."""

    UNDECIDED = enum.auto()


UNDECIDED: Final = Undecided.UNDECIDED


class Selection:
    """The objects that a source asks for: by namespace, labels, name and shard.

    Attributes:
        query: the selectors, as parameters of a request.
        restricts: False when all objects are asked for, so that none needs a look.
        labels: the label selector.
    """

    def __init__(
        self,
        resource: Resource,
        namespace: str,
        labels: str,
        fields: str,
        shard: Shard | None,
        *,
        filter_labels: bool | None = None,
    ) -> None:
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
        self.labels = LabelFilter(resource, labels, enforce=filter_labels)
        self._fields = None
        self._warned = False
        with suppress(ValueError):  # the server refuses such a selector, or understands more than we do
            terms = ",".join(filter(_KEY_TERM.match, field_terms(fields)))
            self._fields = compile_field_selector(terms) if terms else None

    def selects(self, namespace: str, labels: Mapping[str, str], uid: str) -> bool | None:
        """As in `ApiListerWatcher`."""
        if self._namespace not in {"", namespace}:
            return False
        if (matches := self.labels.selects(labels)) is False:
            return False
        if self.shard is not None and not self.shard.may_have(uid):
            return False
        return None if "fieldSelector" in self.query or (self.shard is not None and not uid) else matches

    @contextmanager
    def filtering(self, on_item: OnItem[KubeObject]) -> Iterator[OnItem[KubeObject]]:
        """Yield a function for the items of one page, which hands on those that were asked for."""
        undecided: list[Item[KubeObject] | Withheld] = []

        def filter_item(item: Item[KubeObject] | Withheld) -> None:
            if (found := self.filter_event(item)) is item:
                on_item(item)
            elif found is UNDECIDED:
                undecided.append(item)

        yield filter_item if self.restricts else on_item
        for item in undecided:  # a later one may have had the label
            if self.filter_event(item) is UNDECIDED:
                self.labels.take_as_query()
            filter_item(item)

    def filter_event(self, event: Event[KubeObject]) -> Event[KubeObject] | Undecided | None:
        """Return the event that a server should have sent in its place; None for none."""
        if isinstance(event, Bookmark):
            return event
        if self.shard is not None and not self.shard.has(event.uid):
            return None  # no fault: most servers do not know shards
        if not self._has_key(event.key):
            self._warn(event.key)
            return None
        if not self.labels.keys or isinstance(event, Deleted):
            return event
        labels = event.labels if isinstance(event, Item) else event.entry.metadata.labels
        if (matches := self.labels.matches(labels)) or not self._has_readable_labels(event, labels):
            return event
        return UNDECIDED if matches is None else self.refuse(event)

    def refuse(self, item: Item[KubeObject] | Withheld) -> Deleted[KubeObject]:
        """Return the event for an object that does not match: it may have until now."""
        self._warn(item.key)
        return Deleted(item.key, item.uid, item.resource_version, None)

    def _has_readable_labels(self, item: Item[KubeObject] | Withheld, labels: Mapping[str, str]) -> bool:
        """False when `labels` may lack one that the selector names: those that are damaged or no text are not in it."""
        raw = item.object.raw if isinstance(item, Item) else item.entry.content.raw
        try:
            written = _read_labels(raw or b"").metadata.labels or {}
        except DECODE_ERRORS:
            return bool(labels)
        return (written.keys() - labels.keys()).isdisjoint(self.labels.keys)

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
