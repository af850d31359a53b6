"""LIST requests: resource version semantics, pagination from a snapshot, selectors, and validation of the options."""

import base64
import json
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from attrs import frozen

from informer._core.selectors import compile_field_selector, compile_label_selector
from informer.testing._apiserver import api_errors
from informer.testing._apiserver.api_errors import StatusError
from informer.testing._apiserver.encoding import encode, encode_metadata
from informer.testing._apiserver.history import History, Key, Stored
from informer.testing._apiserver.objects import Served
from informer.testing._apiserver.requests import RecordedRequest

type Selection = Callable[[Stored], bool]

_VERSION: Final = re.compile(r"[0-9]{1,19}")
_MATCHES: Final = ("Exact", "NotOlderThan")


def selection(served: Served, request: RecordedRequest) -> Selection:
    """Return a predicate for the request's namespace and selectors. An invalid selector raises a 400 error."""
    namespace = request.namespace
    label_text, field_text = request.query.get("labelSelector", ""), request.query.get("fieldSelector", "")
    try:
        labels, fields = compile_label_selector(label_text), compile_field_selector(field_text)
    except ValueError as error:
        raise api_errors.bad_request(str(error)) from None
    _check_fields(served, field_text)

    def selected(stored: Stored) -> bool:
        return (
            (not namespace or stored.key[0] == namespace)
            and (not label_text or labels(stored.labels))
            and (not field_text or fields(_selectable_fields(served, stored)))
        )

    return selected


def _selectable_fields(served: Served, stored: Stored) -> Mapping[str, Any]:
    """Return an object as a field selector sees it. Two selectable fields are stored under other names."""
    obj: Mapping[str, Any] = stored.tree or _fields_of_unreadable(stored)
    match served.resource.group, served.resource.plural, obj:
        case "", "events", {"source": {"component": component}} if component:
            return {**obj, "source": component}
        case "", "events", _:
            return {**obj, "source": obj.get("reportingComponent")}
        case "batch", "jobs", {"status": {"succeeded": int(succeeded)}}:
            return {**obj, "status": {"successful": succeeded}}
        case "batch", "jobs", _:
            return {**obj, "status": {"successful": 0}}
    return obj


def _fields_of_unreadable(stored: Stored) -> dict[str, dict[str, str]]:
    """Extract the name and node of an object that is not valid JSON, so that field selectors still match it."""
    node = re.search(rb'"nodeName":\s*"([-.a-z0-9]*)"', stored.whole)
    namespace, name = stored.key
    return {"metadata": {"namespace": namespace, "name": name}, "spec": {"nodeName": node[1].decode() if node else ""}}


def _check_fields(served: Served, selector: str) -> None:
    if served.built_in is None:
        return  # a CRD declares its own selectable fields, and the fake has no CRDs
    more = served.built_in.selectable
    for term in re.findall(r"(?:\\.|[^,\\])+", selector):
        path = re.split("[!=]", term, maxsplit=1)[0]
        if path in {"metadata.name", "metadata.namespace"}:
            continue
        if not more:
            known = 'only "metadata.name", "metadata.namespace"'
            raise api_errors.bad_request(f'"{path}" is not a known field selector: {known}')
        if path not in more:
            raise api_errors.bad_request(f"field label not supported: {path}")


def read_version(text: str, prefix: str = "", code: int = 400, reason: str = "BadRequest") -> int:
    """Parse a `resourceVersion` query parameter. An empty string is parsed as 0."""
    if text and not _VERSION.fullmatch(text):
        problem = (
            f'{prefix}resourceVersion: Invalid value: "{text}": strconv.ParseUint: parsing "{text}": invalid syntax'
        )
        raise StatusError(code, reason, problem)
    return int(text or 0)


def list_page(history: History, served: Served, request: RecordedRequest) -> bytes:
    """Build the response body for a LIST request."""
    selected, limit = selection(served, request), _limit(request.query)
    _check(request.query)
    page = snapshot(history, served, request.query, limit)
    taken, token, left = page.cut(selected, limit)
    meta: dict[str, Any] = {"resourceVersion": str(page.version)}
    if token or (served.built_in is None and not request.metadata_only):
        meta["continue"] = token
    if token and not request.query.get("labelSelector") and not request.query.get("fieldSelector"):
        meta["remainingItemCount"] = left
    if request.metadata_only:
        head = encode({"kind": "PartialObjectMetadataList", "apiVersion": "meta.k8s.io/v1", "metadata": meta})
        return head[:-1] + b',"items":[' + b",".join(encode_metadata(stored.whole) for stored in taken) + b"]}"
    return served.list_body(meta, [stored.item for stored in taken])


@frozen
class Snapshot:
    """The objects of a resource at one resource version, from which a LIST takes its pages.

    Attributes:
        version: The resource version of the list.
        objects: All objects, before any selector is applied.
        after: The key of the last object on the previous page.
        whole: Whether to ignore `limit` and return all objects, as the watch cache does.
    """

    version: int
    objects: Mapping[Key, Stored]
    after: Key = ("", "")
    whole: bool = False

    def cut(self, selected: Selection, limit: int) -> tuple[Sequence[Stored], str, int]:
        """Return the next page's objects, its continue token (empty on the last page), and how many objects remain."""
        keys = sorted(key for key, stored in self.objects.items() if key > self.after and selected(stored))
        taken = keys[:limit] if limit and not self.whole else keys
        left = len(keys) - len(taken)
        return [self.objects[key] for key in taken], _token(self.version, taken[-1]) if left else "", left


def snapshot(history: History, served: Served, query: Mapping[str, str], limit: int) -> Snapshot:
    """Choose the snapshot for a LIST from its resource version or continue token, or raise a 400, 410 or 504 error."""
    now = Snapshot(history.version, served.table.objects)
    if token := query.get("continue"):
        if query.get("resourceVersion", "") not in ("", "0"):
            raise api_errors.bad_request("specifying resource version is not allowed when using continue")
        version, after = _read_token(token)
        if version == -1:  # the token from a 410 response, which continues from the latest state
            return Snapshot(now.version, now.objects, after)
        if version < history.compacted:
            raise api_errors.continue_expired(_token(-1, after))
        return Snapshot(version, served.table.at(version), after)
    text, match = query.get("resourceVersion", ""), query.get("resourceVersionMatch", "")
    version = read_version(text, "invalid resource version: ")
    if text in ("", "0"):
        # The real server serves resourceVersion=0 from its watch cache, which ignores `limit`.
        return Snapshot(now.version, now.objects, whole=text == "0")
    if version > history.version:
        raise api_errors.version_too_large(version, history.version)
    if match == "Exact" or (not match and limit):
        # Without `resourceVersionMatch`, a `limit` makes the version exact, and the real server reads it from etcd.
        if version < history.compacted:
            raise api_errors.list_expired()
        return Snapshot(version, served.table.at(version))
    return now


def _limit(query: Mapping[str, str]) -> int:
    text = query.get("limit", "")
    if text and not re.fullmatch(r"-?[0-9]+", text):
        raise api_errors.bad_request(f'strconv.ParseInt: parsing "{text}": invalid syntax')
    return max(0, int(text or 0))


def _check(query: Mapping[str, str]) -> None:
    match, faults = query.get("resourceVersionMatch", ""), []
    path = "resourceVersionMatch"
    if match:
        if not query.get("resourceVersion"):
            faults.append((path, "Forbidden", "resourceVersionMatch is forbidden unless resourceVersion is provided"))
        if query.get("continue"):
            faults.append((path, "Forbidden", "resourceVersionMatch is forbidden when continue is provided"))
        if match not in _MATCHES:
            faults.append((path, "Unsupported value", f'"{match}": supported values: "Exact", "NotOlderThan"'))
        if match == "Exact" and query.get("resourceVersion") == "0":
            text = 'resourceVersionMatch "exact" is forbidden for resourceVersion "0"'
            faults.append((path, "Forbidden", text))
    if "sendInitialEvents" in query:
        faults.append(("sendInitialEvents", "Forbidden", "sendInitialEvents is forbidden for list"))
    if faults:
        raise api_errors.invalid_options(faults)


def _token(version: int, after: Key) -> str:
    text = json.dumps({"v": "meta.k8s.io/v1", "rv": version, "start": "/".join(after)})
    return base64.urlsafe_b64encode(text.encode()).decode().rstrip("=")


def _read_token(token: str) -> tuple[int, Key]:
    try:
        value = json.loads(base64.urlsafe_b64decode(token + "=" * (-len(token) % 4)))
        namespace, _, name = value["start"].partition("/")
        return int(value["rv"]), (namespace, name)
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise api_errors.bad_request(f"invalid continue token: continue key is not valid: {error}") from None
