"""Splits a list response into objects while it arrives, so that the whole response is never in memory.

Finding the exact end of an item requires counting brackets in Python, which costs ten times as much as everything
else. So the reader guesses instead:

1. `_read_head` finds the start of the `items` array.
2. `_read_items` derives a "seam" from an item: the bytes expected between two items, such as `},{"metadata":`.
3. `_read_alike` cuts at each seam. The decoder verifies the cut, because only a correct cut yields valid JSON.
4. If that fails, `_end_of_item` counts brackets for that one item, and the reader returns to step 2.
5. `read` parses what surrounds the array, to get the resource version and the continue token.
"""

import logging
import re
from collections.abc import Awaitable, Callable

from informer._client.decoder import ItemDecoder, call_aside
from informer._client.http.body import item_too_large
from informer._codec import brackets, raw_json
from informer._core.concurrency.aio import TimeSlice
from informer._core.errors import ApiError
from informer._core.objects import KubeObject
from informer._listerwatcher.protocol import Item, OnItem, Page, Withheld
lazy from informer._client.http import api_errors

_log = logging.getLogger("informer.api")

_LOGGED_ITEMS = 10
"""The number of items without a usable key that are logged individually for each page."""
_HEAD_BYTES = 16 << 10
"""The maximum number of bytes before `items`. They contain the list's kind, version and continue token."""
_LOOKAHEAD = 512 << 10
"""How many bytes to search for the boundary between two items. The search goes further after a large item."""
_CUTS = 8
"""How many candidate ends to try for one item. A nested list such as `volumeClaimTemplates` can cause false ones."""
_SCANNED_AT_ONCE = 2 << 10
_SPACE = b" \t\r\n"
_ITEMS = re.compile(rb'"items"\s*:\s*\[')
# Matches an item up to its first field other than `apiVersion` and `kind`. That field is needed to tell a custom
# resource from an entry of its managedFields, which also starts with `apiVersion`.
_OPENING = re.compile(rb'(\s*)\{\s*(?:"(?:apiVersion|kind)": ?"[^"\\]*",\s*)*"[^"\\]+":')
_OPENING_BYTES = 512


class ListReader:
    """Reads one list response.

    Args:
        read: A function that returns the next bytes of the response, and empty bytes at its end.
        decoder: Turns the bytes of each object into an item.
        on_item: Is called with each item, before it is known whether the rest of the response is valid.

    Attributes:
        kind: The kind of the list, which is set once the response has been read.
        last_item: The raw JSON of the last item.
    """

    def __init__(self, read: Callable[[], Awaitable[bytes]], decoder: ItemDecoder, on_item: OnItem[KubeObject]) -> None:
        self.kind = ""
        self.last_item = b""
        self._read = read
        self._decoder = decoder
        self._on_item = on_item
        self._what = f"list {decoder.resource}"
        self._buffer = bytearray()  # Bytes that have been received but not yet consumed.
        self._ended = False
        self._count = 0
        self._unidentifiable = 0
        self._time_slice = TimeSlice()

    async def read(self) -> Page[KubeObject]:
        """Pass every item to `on_item`, and return a page without items. Yield to the event loop every few
        milliseconds.

        Raises:
            ApiError: The response is not a valid list.
        """
        try:
            if head := await self._read_head():
                await self._read_items()
                # The list's metadata may come before or after the items, so parse both parts with `0` in place of the
                # items.
                self._buffer[:0] = head + b"0"
            while await self._more():
                pass
            body = await call_aside(raw_json.split_list, self._buffer)
        except brackets.ScanError as error:
            raise self._unreadable(f"the answer is no JSON list: {error}") from None
        except raw_json.WireError as error:
            raise self._unreadable(f"{error}") from None
        self._require_list(body)
        self.kind = body.kind
        if not head:  # The items were not found early in the response, which no real API server causes.
            for raw in body.items or ():
                await self._add(bytes(raw))
        elif not _has_placeholder(body):
            raise self._unreadable("the answer has two lists of items")
        if (more := self._unidentifiable - _LOGGED_ITEMS) > 0:
            _log.error("%s: %d more items of this page have no usable key", self._decoder.resource, more)
        return Page([], body.resource_version, body.continue_token, self._unidentifiable)

    async def _read_head(self) -> bytes:
        """Consume and return everything before the first item. Return empty bytes if the `items` array is not found."""
        while (found := _ITEMS.search(self._buffer, 0, _HEAD_BYTES)) is None:
            if len(self._buffer) >= _HEAD_BYTES or not await self._more():
                return b""
        head = self._copy(found.end())
        try:
            if not _has_placeholder(raw_json.split_list(head + b"0]}")):
                return b""
        except raw_json.WireError:  # This `items` field is nested in something else.
            return b""
        del self._buffer[: len(head)]
        return head

    async def _read_items(self) -> None:
        """Consume all items, up to the bracket that closes the array."""
        buffer, text, seam = self._buffer, b"", b""
        while True:
            while len(buffer) < _OPENING_BYTES and await self._more():
                pass
            if opening := _OPENING.match(buffer, 0, _OPENING_BYTES):
                separator = text[len(text.rstrip(_SPACE)) :] + b"," + opening[1]
                seam = _fitting_both(seam, b"}" + separator + opening[0].lstrip())
                del buffer[: opening.end(1)]
                await self._read_alike(seam, len(separator), max(_LOOKAHEAD, 2 * len(text)))
            text = self._copy(await self._end_of_item())
            del buffer[: len(text)]
            last = not buffer.startswith(b",")
            if (raw := text.strip(_SPACE)) or not last:
                await self._add(raw)
            if last:
                return
            del buffer[:1]

    async def _read_alike(self, seam: bytes, gap: int, lookahead: int) -> None:
        """Consume items for as long as the bytes up to the next `seam` form a well-formed object.

        `seam` is the byte sequence expected between two items. Its first byte is an item's closing brace, and the
        next item starts `gap` bytes after that brace.
        """
        buffer, decode, on_item, time_slice = self._buffer, self._decoder.decode_fast, self._on_item, self._time_slice
        # The next item starts with `buffer + data[start:]`. Most bytes bypass the buffer, because copying them through
        # it cost 12,000 instructions for each pod.
        data = bytes(buffer)
        buffer.clear()
        start = end = cuts = 0
        while cuts < _CUTS:
            if time_slice.expired():
                await time_slice.yield_to_loop()
            if end := data.find(seam, end) + 1:
                raw = b"".join((buffer, data[start:end])) if buffer else data[start:end]
                if (item := decode(raw)) is None:
                    cuts += 1
                    continue
                buffer.clear()
                start, cuts = end + gap, 0
                self._count += 1
                self.last_item = raw
                on_item(item)
                continue
            buffer += data[start:]
            if len(buffer) > lookahead or not (data := await self._next()):
                return
            start, overlap = 0, len(seam) - 1
            if seam in buffer[-overlap:] + data[:overlap]:
                data = bytes(buffer[-overlap:]) + data
                del buffer[-overlap:]
        buffer += data[start:]

    async def _end_of_item(self) -> int:
        """Return the offset in the buffer at which the first item ends, counting brackets if necessary."""
        # Shortcut: if the response has ended and only one item is left, that item ends at the last `}]`.
        if self._ended and (end := self._buffer.rfind(b"}]") + 1) and self._decoder.decode_fast(self._copy(end)):
            return end
        scanner = brackets.Scanner()
        while True:
            until = scanner.at + _SCANNED_AT_ONCE
            if scanner.find_end(self._buffer, until):
                return scanner.at
            if scanner.at > (limit := self._decoder.max_object_bytes):
                raise item_too_large(f"{self._what}: an item", limit, self._copy(api_errors.ERROR_BYTES))
            if until >= len(self._buffer) and not await self._more():
                raise brackets.ScanError("the brackets do not match")
            if self._time_slice.expired():
                await self._time_slice.yield_to_loop()

    async def _add(self, raw: bytes) -> None:
        self.last_item = raw
        if self._time_slice.expired():
            await self._time_slice.yield_to_loop()
        item: Item[KubeObject] | Withheld | None
        item = self._decoder.decode_fast(raw) or await call_aside(self._decoder.decode_tolerant, raw)
        if item is not None:
            self._count += 1
            self._on_item(item)
            return
        if self._unidentifiable < _LOGGED_ITEMS:
            index = self._count + self._unidentifiable
            _log.error("%s: unidentifiable item at index %d: it has no usable key", self._decoder.resource, index)
        self._unidentifiable += 1

    async def _next(self) -> bytes:
        """Return the next bytes of the response, or empty bytes at its end."""
        data = b"" if self._ended else await self._read()
        self._ended = not data
        return data

    async def _more(self) -> bool:
        """Append the next bytes of the response to the buffer. Return False at its end."""
        self._buffer += await self._next()
        return not self._ended

    def _copy(self, end: int) -> bytes:
        return memoryview(self._buffer)[:end].tobytes()

    def _require_list(self, body: raw_json.ListBody) -> None:
        """Raise an ApiError if a 200 response is not a list. If it is a `Status`, the error reports that `Status`."""
        if body.kind == "Status":
            answer = self._copy(api_errors.ERROR_BYTES)
            raise api_errors.status_error(self._what, 200, answer, {}, sensitive=self._decoder.resource.sensitive)
        table = body.kind == "Table" and body.api_version.startswith("meta.k8s.io/")
        if table or (body.items is None and not body.kind.endswith("List")):
            what = f"a {body.kind:.100}" if body.kind else "an object without a kind"
            raise self._unreadable(f"expected a list, got {what}{'' if table else ' without items'}")

    def _unreadable(self, why: str) -> ApiError:
        return ApiError(f"{self._what}: {why}", reason="UnreadableAnswer")


def _fitting_both(old: bytes, new: bytes) -> bytes:
    """Return the bytes to expect between two items: `new`, or only up to its first field if `old` differs after that.

    The fields of a custom resource are sorted, so optional fields before `kind` make those bytes vary between items.
    """
    first = b"".join(new.partition(b'",')[:2])
    return first if old != new and old.startswith(first) else new


def _has_placeholder(body: raw_json.ListBody) -> bool:
    """Return whether the parsed list's items are exactly the `0` that was substituted for the real items."""
    return [bytes(item) for item in body.items or ()] == [b"0"]
