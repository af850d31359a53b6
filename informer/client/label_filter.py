"""Decides whether an object that lacks a selected label was sent by mistake, or is the answer to a query.

Some aggregated API servers forget the selector, often only in a WATCH (cozystack#2542). Others take it as a query, and none of their
objects has the label. So a label counts once an object has carried it. Until then a LIST decides: what it returns was asked for.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Mapping
from contextlib import suppress

from informer.core.errors import ApiError
from informer.core.resource import Resource
from informer.core.selectors import LabelMatcher, compile_label_selector

_log = logging.getLogger("informer.api")

_TERM = re.compile(r"(?:\([^)]*\)|[^,])+")
_KEY = re.compile(r"[\w./-]+")


class LabelFilter:
    """The label selector of one source, and what the server's answers have shown about it.

    Args:
        resource: for messages; one of a group without a dot is built in, and its selectors are never queries.
        selector: as it is sent.
        enforce: `filter_labels` of `ApiListerWatcher`.

    Attributes:
        keys: the labels that are checked.
    """

    def __init__(self, resource: Resource, selector: str, *, enforce: bool | None) -> None:
        self._resource = resource
        self._selector = selector
        self._enforce = enforce
        self._terms: list[tuple[str, LabelMatcher]] = []
        with suppress(ValueError):  # the server refuses such a selector, or understands more than we do
            compile_label_selector(selector)
            terms = [] if enforce is False else filter(str.strip, _TERM.findall(selector))
            self._terms = [(_KEY.findall(term)[0], compile_label_selector(term)) for term in terms]
        self.keys = {key for key, _ in self._terms}
        may_be_query = enforce is None and "." in resource.group
        self._unseen = {key for key, matches in self._terms if may_be_query and not matches({})}
        self._is_query = False  # the unseen ones are

    def matches(self, labels: Mapping[str, str]) -> bool | None:
        """Return whether an object belongs in the cache; None if only a LIST can tell.

        Raises:
            ApiError: 410, which makes an informer list again: this object disproves why others were let in.
        """
        if self._unseen and not self._unseen.isdisjoint(labels):
            self._unseen -= labels.keys()
            if self._is_query:
                self._is_query = False
                raise self.list_again()
        for key, matches in self._terms:
            if key not in self._unseen and not matches(labels):
                return False
        return None if self._unseen and not self._is_query else True

    def selects(self, labels: Mapping[str, str]) -> bool | None:
        """Return whether the server would send an object with these labels; None if only the server can tell."""
        if compile_label_selector(self._selector)(labels):
            return True
        if self._enforce is False:
            return None
        others = (matches for key, matches in self._terms if key not in self._unseen)
        return None if self._is_query and all(matches(labels) for matches in others) else False

    def take_as_query(self) -> None:
        """Note that a LIST has returned objects, and none of them with the unseen labels."""
        if not self._is_query:
            self._is_query = True
            text = (
                "%s: the server returns objects without the label %s, so the selector is taken as a query and they are cached."
                " If that is right, pass filter_labels=False; if the server ignores selectors, filter_labels=True"
            )
            _log.warning(text, self._resource, ", ".join(sorted(self._unseen)))

    def list_again(self) -> ApiError:
        """Return the error that makes an informer start over."""
        message = f"{self._resource}: it has turned out how the server reads the label selector; list again"
        return ApiError(message, status=410, reason="Expired")
