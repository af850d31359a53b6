"""`KeptBytes`: enforces a quarantine's `max_bytes`."""

import weakref
from collections import OrderedDict, deque

from informer._core.invalid.quarantined import Content, QuarantinedObject, content_of


class KeptBytes:
    """Limits the total size of the JSON that quarantine entries keep.

    A finalizer needs the JSON of an invalid object, but thousands of invalid objects must not exhaust the memory. An
    entry that has left the quarantine counts for as long as it is referenced, because the backlog of a stuck handler
    can hold thousands. Over the limit, such outdated entries lose their JSON first, then the oldest current entries,
    and terminating objects last.

    Args:
        limit: The maximum total size in bytes.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._total = 0
        # Two dicts by key, each in order of age: index False has the objects that are not terminating, and index True
        # those that are.
        self._current: tuple[OrderedDict[str, Content], OrderedDict[str, Content]] = OrderedDict(), OrderedDict()
        self._outdated: OrderedDict[weakref.ref[Content], int] = OrderedDict()  # with their sizes, in order of age
        # The outdated entries that are gone. Any thread can drop the last reference, so the callback only appends here.
        self._freed: deque[weakref.ref[Content]] = deque()

    def keep(self, entry: QuarantinedObject) -> None:
        """Count an entry's JSON in place of its key's previous JSON, then drop JSON until the total fits."""
        self.release(entry.key)
        content = content_of(entry)
        if content.raw is None:
            return
        self._total -= self._outdated.pop(weakref.ref(content), 0)  # a source may deliver the same entry again
        self._current[entry.terminating][entry.key] = content
        self._total += len(content.raw)
        while self._total > self._limit:
            self._drop_oldest()

    def release(self, key: str) -> None:
        """Record that a key's entry is outdated. Within the limit, its JSON stays available to whoever holds it."""
        while self._freed:
            self._total -= self._outdated.pop(self._freed.popleft(), 0)
        for contents in self._current:
            if (content := contents.pop(key, None)) is not None:
                self._outdated[weakref.ref(content, self._freed.append)] = len(content.raw or b"")

    def _drop_oldest(self) -> None:
        if self._outdated:
            reference, size = self._outdated.popitem(last=False)
            content = reference()
        else:
            _, content = (self._current[False] or self._current[True]).popitem(last=False)
            size = len(content.raw or b"")
        self._total -= size
        if content is not None:
            content.raw = None  # `Content` is shared, so this also frees the bytes for caches that hold the entry
