"""`RecordedRequest`: an HTTP request, with its URL path parsed into the parts of a Kubernetes API request."""

from collections.abc import Mapping
from typing import Final
from urllib.parse import unquote

from attrs import define, field

from informer._core.resource import Resource

_TRUE: Final = frozenset({"1", "t", "T", "true", "TRUE", "True"})  # as in Go's strconv.ParseBool
_VERBS: Final = {"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
_SECRET_HEADERS: Final = frozenset({"authorization", "cookie", "proxy-authorization"})


@define(eq=False)
class RecordedRequest:
    """An HTTP request that a `FakeApiServer` has received. `server.requests` lists them all.

    Attributes:
        method: The HTTP method.
        path: The percent-decoded URL path.
        query: The query parameters.
        headers: The request headers, with lower-case names. Headers that carry credentials are omitted.
        time: The value of `loop.time()` when the request arrived.
        body: The raw request body.
        verb: The RBAC verb: `get`, `list`, `watch`, `create`, `update`, `patch`, `delete` or `deletecollection`. It
            is empty if the path names no resource, as in discovery.
        group: The resource's API group. It is empty for the core group, and if the path names no resource.
        version: The resource's API version.
        plural: The resource's plural name.
        namespace: The namespace. It is empty for a request across all namespaces and for a cluster-scoped resource.
        name: The object's name. It is empty for a request to a collection.
        subresource: The subresource, such as `status` or `eviction`, or an empty string.
        status: The HTTP status code of the response, or None if no response has been started.
    """

    method: str
    path: str
    query: Mapping[str, str]
    headers: Mapping[str, str]
    time: float
    body: bytes = field(default=b"", repr=False)
    verb: str = ""
    group: str = ""
    version: str = ""
    plural: str = ""
    namespace: str = ""
    name: str = ""
    subresource: str = ""
    status: int | None = None

    @classmethod
    def _read(
        cls, method: str, raw_path: str, query: Mapping[str, str], headers: Mapping[str, str], time: float, body: bytes
    ) -> RecordedRequest:
        """Parse an HTTP request. The server calls this for each request that it receives.

        If the path names no resource, `verb` and the resource's attributes stay empty.
        """
        shown = {name.lower(): value for name, value in headers.items() if name.lower() not in _SECRET_HEADERS}
        record = cls(method, unquote(raw_path), dict(query), shown, time, body)
        parts = [unquote(part) for part in raw_path.strip("/").split("/")]
        if parts[0] == "api" and len(parts) > 2:
            record.version, rest = parts[1], parts[2:]
        elif parts[0] == "apis" and len(parts) > 3:
            record.group, record.version, rest = parts[1], parts[2], parts[3:]
        else:
            return record
        if rest[0] == "namespaces" and len(rest) > 2 and rest[2] not in ("status", "finalize"):
            record.namespace, rest = rest[1], rest[2:]
        record.plural, record.name, record.subresource = rest[0], "".join(rest[1:2]), "/".join(rest[2:])
        record.verb = record._verb()
        return record

    @property
    def _wants_watch(self) -> bool:
        """Whether the query parameter `watch` is true."""
        return self.query.get("watch", "") in _TRUE

    def _asks_for(self, resource: Resource) -> bool:
        """Return whether the request is for this resource: its collection, one of its objects, or a subresource."""
        return (self.group, self.version, self.plural) == (resource.group, resource.version, resource.plural)

    @property
    def metadata_only(self) -> bool:
        """Whether the Accept header requests objects as `PartialObjectMetadata`."""
        return "as=PartialObjectMetadata" in self.headers.get("accept", "")

    def _flag(self, name: str) -> bool:
        """Return whether a boolean query parameter is present and true, in any spelling that Go accepts."""
        return self.query.get(name, "") in _TRUE

    def _verb(self) -> str:
        if self.method in ("GET", "HEAD"):
            return "watch" if self._wants_watch else "get" if self.name else "list"
        if self.method == "DELETE" and not self.name:
            return "deletecollection"
        return _VERBS.get(self.method, self.method.lower())
