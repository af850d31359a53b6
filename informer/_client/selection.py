"""Drops objects that the server sends although they do not match the request.

Aggregated API servers and proxies implement selectors themselves, and some ignore them in a watch (cozystack#2542).
An object is only dropped if it certainly does not match. Field selectors on anything other than the name and
namespace are left to the server, because their meaning depends on the resource.
"""

import logging
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

import msgspec

from informer._client.label_filter import LabelFilter
from informer._codec.raw_json import DECODE_ERRORS
from informer._core.invalid.quarantined import content_of
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._core.selectors import compile_field_selector, field_terms, optional_selector
from informer._listerwatcher.protocol import Bookmark, Deleted, Event, Item, OnItem, Withheld
from informer._listerwatcher.shard import Shard

_log = logging.getLogger("informer.api")

_KEY_TERM = re.compile(r"metadata\.name(space)?[!=]")
# Matches the first bytes of an object, which are the same for all objects of one kind. The second alternative is for
# custom resources, whose fields are sorted, so that a field such as `data` can come before `kind`.
_OPENING = re.compile(rb'\{(?:"apiVersion":"[^"\\]*",)?"kind":"[^"\\]*"|\{"apiVersion":"[^"\\]*","[a-j][^"\\]*":')


UNDECIDED = sentinel("UNDECIDED")
"""The result for an object that lacks a required label which no object has carried so far. See `LabelFilter`."""


class Selection:
    """The objects that a source requests, by namespace, label selector, field selector and shard.

    Attributes:
        query: The selectors as URL query parameters.
        restricts: False if all objects are requested, so that no filtering is needed.
        labels: The filter for the label selector.
    """

    def __init__(
        self,
        resource: Resource,
        namespace: str,
        labels: str | None,
        fields: str | None,
        shard: Shard | None,
        *,
        filter_labels: bool | None = None,
    ) -> None:
        self._resource = resource
        self._namespace = namespace
        self.shard = shard
        labels = optional_selector("label_selector", labels)
        fields = optional_selector("field_selector", fields)
        selectors = {
            "labelSelector": labels,
            "fieldSelector": fields,
            "shardSelector": "" if shard is None else shard.selector,
        }
        self.query = {name: text for name, text in selectors.items() if text}
        self.restricts = bool(namespace or self.query)
        self.labels = LabelFilter(resource, labels, enforce=filter_labels)
        self._fields = None
        self._warned = False
        with suppress(ValueError):  # If we cannot parse the selector, leave it to the server to reject or apply.
            terms = ",".join(filter(_KEY_TERM.match, field_terms(fields)))
            self._fields = compile_field_selector(terms) if terms else None

    def selects(self, namespace: str, labels: Mapping[str, str], uid: str) -> bool | None:
        """Return whether an object would be listed, or None if only the server can tell."""
        if self._namespace not in {"", namespace}:
            return False
        if (matches := self.labels.selects(labels)) is False:
            return False
        if self.shard is not None and not self.shard.may_have(uid):
            return False
        return None if "fieldSelector" in self.query or (self.shard is not None and not uid) else matches

    @contextmanager
    def filtering(self, on_item: OnItem[KubeObject]) -> Iterator[OnItem[KubeObject]]:
        """Yield a callback for the items of one page, which forwards the matching items to `on_item`."""
        undecided: list[Item[KubeObject] | Withheld] = []

        def filter_item(item: Item[KubeObject] | Withheld) -> None:
            if (found := self.filter_event(item)) is item:
                on_item(item)
            elif found is UNDECIDED:
                undecided.append(item)

        yield filter_item if self.restricts else on_item
        for item in undecided:  # Decide again, because a later item of the page may have carried the label.
            if self.filter_event(item) is UNDECIDED:
                self.labels.take_as_query()
            filter_item(item)

    def filter_event(self, event: Event[KubeObject]) -> Event[KubeObject] | UNDECIDED | None:
        """Return the event that a server which applied the selectors would have sent, or None for no event.

        An object whose labels do not match becomes a `Deleted`. The result is `UNDECIDED` if the object lacks a
        required label, and it is not yet known whether the server treats the selector as a search query.
        """
        if isinstance(event, Bookmark):
            return event
        if self.shard is not None and not self.shard.has(event.uid):
            return None  # No warning, because most servers do not support sharding.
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
        """Return a deletion for an object that does not match the selector, because it may have matched until now."""
        self._warn(item.key)
        return Deleted(item.key, item.uid, item.resource_version, None)

    def _has_readable_labels(self, item: Item[KubeObject] | Withheld, labels: Mapping[str, str]) -> bool:
        """Return False if a label that the selector uses may be missing from `labels` only because it is malformed."""
        raw = item.object.raw if isinstance(item, Item) else content_of(item.entry).raw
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
    """Detects objects of the wrong kind in a watch stream.

    `Resource.kind` may be empty or misspelled, and a CRD can give its list kind any name. Nothing is therefore
    dropped until the server has sent a kind that matches the resource or its listed objects.

    Attributes:
        opening: The first bytes of the last accepted object. An object with the same prefix is accepted without
            parsing.
    """

    def __init__(self, resource: Resource) -> None:
        self._resource = resource
        self._listed = ""
        self._known = False
        self._warned = False
        self.opening = b"\0"

    def on_list(self, list_kind: str, item: bytes) -> None:
        """Learn the kind again from a list and one of its items, because the CRD may have been replaced."""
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
        # A Status is passed on, because it may indicate a lost event.
        elif self._known and kind not in {"", "PartialObjectMetadata", "Status"}:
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
