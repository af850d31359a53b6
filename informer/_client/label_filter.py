"""Decides what to do when the server returns an object that lacks a label which the selector requires.

There are two possible causes. Some aggregated API servers ignore label selectors, often only in a watch
(cozystack#2542), and then the object must be dropped. Others interpret the selector as a search query and never put
the label on their objects, and then the object must be kept.

A label is therefore enforced once any object has carried it. Until then, a list request decides: if it returns
objects without the label, the selector is treated as a query. This only applies with `filter_labels=None`, and to an
API group with a dot in its name. Other groups are built in, and their selectors are enforced from the start.
"""

import logging
import re
from collections.abc import Mapping
from contextlib import suppress

from informer._core.errors import ApiError
from informer._core.resource import Resource
from informer._core.selectors import LabelMatcher, compile_label_selector

_log = logging.getLogger("informer.api")

_TERM = re.compile(r"(?:\([^)]*\)|[^,])+")
_KEY = re.compile(r"[\w./-]+")


class LabelFilter:
    """The label selector of one source, and what the responses so far have revealed about how the server applies it.

    Args:
        resource: The resource. If its group has no dot, it is built in, and its selectors are never treated as
            queries.
        selector: The label selector that is sent to the server.
        enforce: The `filter_labels` argument of `ApiListerWatcher`.

    Attributes:
        keys: The keys of the labels that are checked on the client.
    """

    def __init__(self, resource: Resource, selector: str, *, enforce: bool | None) -> None:
        self._resource = resource
        self._selector = selector
        self._enforce = enforce
        self._terms: list[tuple[str, LabelMatcher]] = []
        with suppress(ValueError):  # If we cannot parse the selector, leave it to the server to reject or apply.
            compile_label_selector(selector)
            terms = [] if enforce is False else filter(str.strip, _TERM.findall(selector))
            self._terms = [(_KEY.findall(term)[0], compile_label_selector(term)) for term in terms]
        self.keys = {key for key, _ in self._terms}
        may_be_query = enforce is None and "." in resource.group
        self._unseen = {key for key, matches in self._terms if may_be_query and not matches({})}
        self._is_query = False  # Whether the labels in `_unseen` are treated as a search query.

    def matches(self, labels: Mapping[str, str]) -> bool | None:
        """Return whether an object with these labels belongs in the cache, or None if only a list request can tell.

        Raises:
            ApiError: The object has a label that was treated as a query, so earlier objects were cached by mistake.
                The status is 410, which makes the informer list again.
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
        """Return whether the server would send an object with these labels, or None if only the server can tell."""
        if compile_label_selector(self._selector)(labels):
            return True
        if self._enforce is False:
            return None
        others = (matches for key, matches in self._terms if key not in self._unseen)
        return None if self._is_query and all(matches(labels) for matches in others) else False

    def take_as_query(self) -> None:
        """Treat the selector as a query, because a list returned objects and none of them had the required labels."""
        if not self._is_query:
            self._is_query = True
            text = (
                "%s: the server returns objects without the label %s, so the selector is taken as a query and they are cached."
                " If that is right, pass filter_labels=False; if the server ignores selectors, filter_labels=True"
            )
            _log.warning(text, self._resource, ", ".join(sorted(self._unseen)))

    def list_again(self) -> ApiError:
        """Return a 410 error, which makes the informer list again."""
        message = f"{self._resource}: it has turned out how the server reads the label selector; list again"
        return ApiError(message, status=410, reason="Expired")
