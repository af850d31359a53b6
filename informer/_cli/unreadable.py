"""Finds the stored objects that the API server itself cannot read, after such an object has made a LIST fail.

- If the API server cannot decrypt an object, its error names the object. `_walk` then continues the LIST after it.
- If it cannot convert an object, the error has no name. `_compare_versions` then takes the names from a version that
  needs no conversion, and `_narrow` bisects each failing page until few enough objects remain to get each one.

Every LIST has a limit and no selector, because only such a request bypasses the API server's watch cache, which the
same object prevents from initializing.
"""

import asyncio
import base64
import json
import shlex
from collections.abc import Sequence

from attrs import Factory, define, evolve, frozen

from informer._cli.errors import CHUNK_SIZE_ADVICE, may_need_smaller_pages, one_line
from informer._client.discovery import Discovery
from informer._client.http.single_request import request
from informer._client.http.transport import Transport
from informer._client.lister_watcher import ApiListerWatcher
from informer._core.errors import ApiError, is_gone
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._listerwatcher import storage_errors
from informer._listerwatcher.protocol import ListOptions, Page

MAX_OBJECTS = 100
MAX_READS = 2000
MAX_SECONDS = 600.0
_PAGE_SIZE = 500
_ONE_BY_ONE = 8  # For this many objects or fewer, getting each one takes fewer requests than bisecting.

_NOT_CONVERTED = (
    "Fix the conversion webhook, or the objects: the commands open them in a version that the server can read."
)
# This advice must be safe for every cause, because no error proves that a stored value is damaged.
_NOT_READ = (
    "The stored data may be intact, because a failing conversion webhook or KMS plugin, a missing encryption key and "
    "an unknown API version all cause such errors. Repair the cause that the server names, and scan again. "
    "See docs/on-call.md#an-object-that-the-server-cannot-read"
)


@frozen
class Unreadable:
    """An object that the API server cannot read, with the server's `reason` and advice for the user."""

    namespace: str
    name: str
    reason: str
    advice: str
    commands: tuple[str, ...] = ()


class _GaveUpError(Exception):
    """The search cannot continue. The message says why."""


@define
class Search:
    """One search for objects that the API server cannot read, in one namespace or in all.

    Attributes:
        found: The objects that the server has named in an error or failed to return, by key.
        unfinished: Why the search ended early, or an empty string if it covered all objects.
    """

    _api: Transport
    _resource: Resource
    _namespace: str | None
    _request_timeout: float
    _page_size: int | None = None
    found: dict[str, Unreadable] = Factory(dict)
    unfinished: str = ""
    _reads: int = 0

    async def run(self, error: ApiError) -> None:
        """Search for the objects that caused a LIST to fail with `error`."""
        try:
            async with asyncio.timeout(MAX_SECONDS):
                if not await self._compare_versions(error):
                    await self._walk()
        except TimeoutError:
            self.unfinished = f"the search was given up after {MAX_SECONDS:g} s; try one namespace with -n"
        except _GaveUpError as end:
            self.unfinished = str(end)
        except ApiError as refusal:
            self.unfinished = f"the search ended at {one_line(refusal)}"

    # ------------------------------------------------------------------ objects that cannot be converted

    async def _compare_versions(self, error: ApiError) -> bool:
        """Search for objects that fail conversion. Return False for another error, or if no version can be listed."""
        stored = storage_errors.unconverted_version(error)
        if not stored:
            return False
        if storage_errors.webhook_is_unreachable(error):
            raise _GaveUpError("the server cannot reach the conversion webhook, so no object is to blame: repair it")
        served = {*await Discovery(self._api).versions(self._resource.group)} - {self._resource.version}
        for version in sorted(served, key=lambda version: (version != stored, version)):
            try:
                await self._compare_with(evolve(self._resource, version=version))
            except ApiError as refusal:
                if refusal.status != 404 and not storage_errors.is_storage_error(refusal):
                    raise
            else:
                return True
        return False

    async def _compare_with(self, readable: Resource) -> None:
        token, count = "", 0
        while True:
            page = await self._list(readable, token, self._page_size or _PAGE_SIZE)
            await self._narrow(readable, token, [item.key for item in page.items])
            token, count = page.continue_token, count + len(page.items)
            if not token:
                break
        if self._namespace is None and len(self.found) == count > 1:
            self.found.clear()
            raise _GaveUpError(f"it fails for all {count} objects, so look at the conversion webhook first")

    async def _narrow(self, readable: Resource, token: str, keys: Sequence[str]) -> None:
        """Find the objects among `keys` that fail conversion, by bisecting with LIST requests in the failing version.

        `token` is the continue token of the page that starts with `keys`. It comes from a list of the version
        `readable`, but a token is valid for all versions of a resource.
        """
        if len(keys) <= _ONE_BY_ONE:
            for key in keys:
                await self._get(readable, key)
        elif isinstance(await self._try_list(token, len(keys)), ApiError):
            half = len(keys) // 2
            middle = (await self._list(readable, token, half)).continue_token
            await self._narrow(readable, token, keys[:half])
            await self._narrow(readable, middle, keys[half:])

    async def _get(self, readable: Resource, key: str) -> None:
        namespace, _, name = key.rpartition("/")
        path = self._resource.path(namespace, name)
        self._count_read()
        try:
            await request(self._api, "GET", path, timeout=self._request_timeout)
        except ApiError as error:
            if is_gone(error):  # The object was deleted during the search.
                return
            if not storage_errors.is_storage_error(error) or storage_errors.webhook_is_unreachable(error):
                raise
            command = shlex.join(["kubectl", "edit", f"{readable}/{name}", *(["-n", namespace] if namespace else [])])
            self.found[key] = Unreadable(namespace, name, storage_errors.server_text(error), _NOT_CONVERTED, (command,))

    # ------------------------------------------------------------------ objects that no version can list

    async def _walk(self) -> None:
        """List all objects, recording and skipping each one that an error names.

        If an error names no object, halve the page size. The search ends if a page of one object still fails that
        way.
        """
        token, limit, last = "", self._page_size or _PAGE_SIZE, ""
        while True:
            answer = await self._try_list(token, limit)
            if isinstance(answer, Page):
                token, last = answer.continue_token, answer.items[-1].key if answer.items else last
                if not token:
                    return
            elif named := self._add_named(answer):
                if max(named) <= last:
                    raise _GaveUpError(f"the server does not list what follows {one_line(last)}")
                last = max(named)
                token = _token_after(last.rpartition("/")[2] if self._namespace else last)
            elif limit > 1:
                limit //= 2
            else:
                place = f"the object that follows {one_line(last)}" if last else "the first object"
                reason = one_line(storage_errors.server_text(answer))  # can differ from that of the first error
                raise _GaveUpError(f"the list fails at {place}; its error is: {reason}. {_NOT_READ}")

    def _add_named(self, error: ApiError) -> list[str]:
        named = storage_errors.named_objects(error, namespaced=self._resource.namespaced)
        for key, reason in named.items():
            namespace, _, name = key.rpartition("/")
            self.found[key] = Unreadable(namespace, name, reason, _NOT_READ)
        return [*named]

    # ------------------------------------------------------------------ reads

    async def _try_list(self, token: str, limit: int) -> Page[KubeObject] | ApiError:
        try:
            return await self._list(self._resource, token, limit)
        except ApiError as error:
            if storage_errors.is_storage_error(error):
                return error
            raise

    async def _list(self, resource: Resource, token: str, limit: int) -> Page[KubeObject]:
        source = ApiListerWatcher(self._api.as_argument(), resource, namespace=self._namespace, metadata_only=True)
        options = ListOptions(limit=limit, continue_token=token, request_timeout=self._request_timeout)
        while True:
            self._count_read()
            try:
                return await source.list(options)
            except ApiError as error:
                if may_need_smaller_pages(error):
                    raise _GaveUpError(f"the search ended at {one_line(error)}; {CHUNK_SIZE_ADVICE}") from None
                # During its first half minute, the stalled watch cache rejects every continue token as too new, so
                # retry.
                busy = error.status == 429 and not storage_errors.is_storage_error(error)
                if not (error.version_too_large or busy):
                    raise
                await asyncio.sleep(error.retry_after or 1.0)

    def _count_read(self) -> None:
        if len(self.found) >= MAX_OBJECTS:
            raise _GaveUpError(f"the search stops at {MAX_OBJECTS} objects; so many have a common cause")
        if self._reads >= MAX_READS:
            raise _GaveUpError(f"the search was given up after {MAX_READS} reads; try one namespace with -n")
        self._reads += 1


def _token_after(key: str) -> str:
    """Forge a continue token that resumes after `key` at the latest resource version. A failed LIST returns no token.

    The API server issues such tokens after a 410, but their format is not part of the API. If a server rejects the
    token, the search ends with what it has found so far.
    """
    text = json.dumps({"v": "meta.k8s.io/v1", "rv": -1, "start": f"{key}\0"})
    return base64.urlsafe_b64encode(text.encode()).decode().rstrip("=")
