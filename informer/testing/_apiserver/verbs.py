"""The handlers of the REST verbs. Each parses a request, calls the object store, and sends the response."""

import re
from collections.abc import Callable, Mapping
from typing import Any, get_args

from attrs import define

from informer._codec import kube_yaml
from informer.testing._apiserver import api_errors, metadata_rules, scale
from informer.testing._apiserver.api_errors import StatusError
from informer.testing._apiserver.encoding import copy, decode, encode
from informer.testing._apiserver.exchange import Exchange
from informer.testing._apiserver.history import Key, Stored
from informer.testing._apiserver.lists import list_page, selection
from informer.testing._apiserver.objects import Object, Objects, Propagation, Served, WriteOptions
from informer.testing._apiserver.patches import Patch, without_directives
from informer.testing._apiserver.requests import RecordedRequest
from informer.testing._apiserver.unknown_fields import FieldValidation

type _Write = Callable[[RecordedRequest, Served, FieldValidation], tuple[int, bytes]]

_PATCHES = ("application/json-patch+json", "application/merge-patch+json")
_STRATEGIC = "application/strategic-merge-patch+json"
_APPLY = "application/apply-patch+yaml"
_SURROGATE = re.compile(rb"(?<!\\)(\\\\)*\\u[dD][89a-fA-F]")


@define(eq=False)
class Verbs:
    """Handles all resource requests except watches and the subresources that a test has added."""

    objects: Objects

    async def handle(self, exchange: Exchange, served: Served) -> None:
        """Dispatch a request by subresource and verb. A rejected request raises `StatusError`."""
        request = exchange.request
        match request.subresource:
            case "scale" if served.has_scale:
                await exchange.answer(200, self._scale(request, served))
            case "log" if served.has_log:
                await _answer_empty_log(exchange, served)
            case name if not name or (name == "status" and served.has_status):
                await self._handle_object(exchange, served)
            case _:
                raise api_errors.no_such_resource()

    def _scale(self, request: RecordedRequest, served: Served) -> Mapping[str, Any]:
        key, options = (request.namespace, request.name), _options(request)
        match request.verb:
            case "get":
                return scale.read(served, served.get(key))
            case "update":
                body = _json(request.body, "couldn't get version/kind; json parse error")
                if not isinstance(body, dict):
                    raise api_errors.bad_request("the object provided is unrecognized (must be of type Scale)")
                return scale.update(self.objects, served, key, body, options)
            case "patch":
                change = _yaml(request.body) if _content_type(request) == _APPLY else _patch_of(request, served)
                return scale.patch(self.objects, served, key, change, options)
            case _:
                raise api_errors.method_not_allowed()

    async def _handle_object(self, exchange: Exchange, served: Served) -> None:
        request = exchange.request
        key = (request.namespace, request.name)
        match request.verb:
            case "list":
                await exchange.answer_json(200, list_page(self.objects.history, served, request))
            case "get":
                await exchange.answer_json(200, served.get(key).whole)
            case "create" if not request.name:
                await self._write(exchange, served, self._create)
            case "update" if request.name:
                await self._write(exchange, served, self._update)
            case "patch" if request.name:
                await self._write(exchange, served, self._patch)
            case "delete" if not request.subresource:
                await exchange.answer_json(*self._delete(request, served))
            case "deletecollection":
                await exchange.answer_json(200, self._delete_collection(request, served))
            case _:
                raise api_errors.method_not_allowed()

    async def _write(self, exchange: Exchange, served: Served, verb: _Write) -> None:
        fields = FieldValidation(served, self.objects.schema(served), exchange.request)
        status, body = verb(exchange.request, served, fields)
        await exchange.answer_json(status, body, headers=fields.headers)

    def _create(self, request: RecordedRequest, served: Served, fields: FieldValidation) -> tuple[int, bytes]:
        obj = _object(request, served)
        fields.validate_body(obj)
        return 201, self.objects.create(served, request.namespace, obj, _options(request)).whole

    def _update(self, request: RecordedRequest, served: Served, fields: FieldValidation) -> tuple[int, bytes]:
        obj, key = _object(request, served), (request.namespace, request.name)
        fields.validate_body(obj)
        self.objects.check_key(key, obj.get("metadata") or {})
        if key not in served.table.objects and served.built_in and served.built_in.put_creates:
            return 201, self.objects.create_by_put(served, key, obj, _options(request)).whole
        served.get(key)
        if served.needs_version and not (obj.get("metadata") or {}).get("resourceVersion"):
            text = "0: must be specified for an update"
            fault = ("metadata.resourceVersion", "Invalid value", text)
            raise api_errors.invalid(served.resource, request.name, served.resource.plural, [fault])
        return 200, self.objects.update(served, key, obj, _options(request)).whole

    def _patch(self, request: RecordedRequest, served: Served, fields: FieldValidation) -> tuple[int, bytes]:
        if _content_type(request) == _APPLY:
            return self._apply(request, served, fields)
        patch, key = _patch_of(request, served), (request.namespace, request.name)
        options = _options(request)
        before = served.get(key)
        is_strategic = _content_type(request) == _STRATEGIC
        plain = without_directives(patch) if is_strategic else patch
        after = self.objects.patch(served, key, plain, options, fields.validate_patched)
        if is_strategic:
            self.objects.differences.check_strategic_patch(served.kind, before.tree, patch)
        return 200, after.whole

    def _apply(self, request: RecordedRequest, served: Served, fields: FieldValidation) -> tuple[int, bytes]:
        if not request.query.get("fieldManager"):
            raise api_errors.invalid_option("patch", "fieldManager", "Required value", "is required for apply patch")
        key = (request.namespace, request.name)
        if request.subresource:
            served.get(key)
        config = _yaml(request.body)
        if not isinstance(config, dict) or (config.get("kind"), config.get("apiVersion")) != (
            served.kind,
            served.api_version,
        ):
            raise api_errors.bad_request(
                f"invalid object type: the body must be a {served.kind} of {served.api_version}"
            )
        if error := metadata_rules.apply_error(config.get("metadata") or {}):
            raise StatusError(500, "", f"failed to create typed patch object: {error}")
        config = copy(config)  # pruning one part must not change another that is a YAML alias of it
        fields.validate_applied(config)
        created, stored = self.objects.apply(served, key, config, _options(request), force=request._flag("force"))
        return (201 if created else 200), stored.whole

    def _delete(self, request: RecordedRequest, served: Served) -> tuple[int, bytes]:
        options = _delete_options(request)
        gone, last = self._delete_one(served, (request.namespace, request.name), options)
        if not gone:
            return (202 if options.get("orphanDependents") is False else 200), last.whole
        if served.built_in and served.built_in.delete_returns_object:
            return 200, last.whole
        details = api_errors.details(served.resource, request.name, uid=last.metadata.get("uid", ""))
        return 200, encode(api_errors.success(details))

    def _delete_one(self, served: Served, key: Key, options: Mapping[str, Any]) -> tuple[bool, Stored]:
        return self.objects.delete(
            served,
            key,
            propagation=_propagation(options),
            preconditions=options.get("preconditions"),
            dry_run=bool(options.get("dryRun")),
        )

    def _delete_collection(self, request: RecordedRequest, served: Served) -> bytes:
        selected = selection(served, request)
        page = list_page(self.objects.history, served, request)
        for key, stored in sorted(served.table.objects.items()):
            if selected(stored):
                self._delete_one(served, key, _delete_options(request))
        return page


async def _answer_empty_log(exchange: Exchange, served: Served) -> None:
    """Send an empty pod log, because no container runs. A test can supply a log with `add_subresource`."""
    request = exchange.request
    if request.verb != "get":
        raise api_errors.method_not_allowed()
    spec = served.get((request.namespace, request.name)).tree.get("spec") or {}
    kinds = ("containers", "initContainers", "ephemeralContainers")
    names = [container.get("name") for kind in kinds for container in spec.get(kind) or ()]
    wanted = request.query.get("container")
    if wanted and wanted not in names:
        raise api_errors.bad_request(f"container {wanted} is not valid for pod {request.name}")
    if not wanted and len(spec.get("containers") or ()) > 1:
        choice = " ".join(map(str, names))
        raise api_errors.bad_request(
            f"a container name must be specified for pod {request.name}, choose one of: [{choice}]"
        )
    await exchange.answer(200 if spec.get("nodeName") else 204, b"", content_type="text/plain")


def _content_type(request: RecordedRequest) -> str:
    return request.headers.get("content-type", "").partition(";")[0].strip()


def _patch_of(request: RecordedRequest, served: Served) -> Patch:
    """Parse and validate the body of a PATCH request that is not a server-side apply."""
    kind = _content_type(request)
    if request._flag("force"):
        raise api_errors.invalid_option("patch", "force", "Forbidden", "may not be specified for non-apply patch")
    if kind not in _PATCHES and not (kind == _STRATEGIC and served.built_in):
        accepted = ", ".join((*_PATCHES, *([_STRATEGIC] if served.built_in else []), _APPLY))
        message = f"the body of the request was in an unknown format - accepted media types include: {accepted}"
        raise StatusError(415, "UnsupportedMediaType", message)
    patch: Patch = _json(request.body, "error decoding patch")
    wanted = list if kind == _PATCHES[0] else dict
    if not isinstance(patch, wanted) or (wanted is list and not all(isinstance(step, dict) for step in patch)):
        raise api_errors.bad_request(
            f"error decoding patch: a {kind} must be a JSON {'list' if wanted is list else 'object'}"
        )
    return patch


def _options(request: RecordedRequest) -> WriteOptions:
    agent = request.headers.get("user-agent", "").partition("/")[0][:128]
    manager = request.query.get("fieldManager") or agent or "unknown"
    if len(manager.encode()) > 128:
        raise api_errors.invalid_option(request.verb, "fieldManager", "Too long", "may not be more than 128 bytes")
    if not manager.isprintable():
        raise api_errors.invalid_option(request.verb, "fieldManager", "Invalid value", "invalid character")
    if (dry_run := request.query.get("dryRun")) not in (None, "All"):
        raise api_errors.invalid_option(request.verb, "dryRun", "Unsupported value", 'supported values: "All"')
    return WriteOptions(manager=manager, subresource=request.subresource, dry_run=bool(dry_run))


def _yaml(body: bytes) -> Any:
    """Parse the YAML body of a server-side apply.

    Most clients send JSON. That is valid YAML, except that the real server rejects escaped UTF-16 surrogate pairs.
    """
    if _SURROGATE.search(body):
        text = "error converting YAML to JSON: yaml: found invalid Unicode character escape code"
        raise api_errors.bad_request(f"error decoding YAML: {text}")
    try:
        return kube_yaml.load(body)
    except ValueError as error:
        raise api_errors.bad_request(f"error decoding YAML: error converting YAML to JSON: {error}") from None


def _json(body: bytes, problem: str) -> Any:
    try:
        return decode(body)
    except ValueError as error:
        raise api_errors.bad_request(f"{problem}: {error}") from None


def _object(request: RecordedRequest, served: Served) -> Object:
    problem = f"the object provided is unrecognized (must be of type {served.kind})"
    obj = _json(request.body, f"{problem}: couldn't get version/kind; json parse error")
    if not isinstance(obj, dict):
        raise api_errors.bad_request(f"{problem}: it is no JSON object")
    expected = {"kind": served.kind, "apiVersion": served.api_version}
    for name, value in expected.items():
        found = obj.get(name)
        # A built-in object may omit `kind` and `apiVersion`. A custom resource needs both, but a wrong `kind` is
        # rejected later, by validation (422).
        if found != value and (found if served.built_in else name != "kind" or not found):
            raise api_errors.bad_request(f"{problem}: its {name} is {found!r}, not {value!r}")
    if error := metadata_rules.type_error(obj.get("metadata")):
        raise api_errors.bad_request(f"{problem}: {error}")
    return obj


def _delete_options(request: RecordedRequest) -> Mapping[str, Any]:
    """Return the DeleteOptions. Like the real server, ignore the query string, even `dryRun`, if there is a body."""
    if not request.body:
        orphan = request._flag("orphanDependents") if "orphanDependents" in request.query else None
        return {**request.query, "orphanDependents": orphan}
    options = _json(request.body, "error decoding DeleteOptions")
    if not isinstance(options, dict):
        raise api_errors.bad_request("error decoding DeleteOptions: it is no JSON object")
    return options


def _propagation(options: Mapping[str, Any]) -> Propagation | None:
    policy: Propagation | None = options.get("propagationPolicy")
    if (orphan := options.get("orphanDependents")) is not None:
        if policy is not None:
            text = f'"{policy}": orphanDependents and deletionPropagation cannot be both set'
            raise api_errors.invalid_option("delete", "propagationPolicy", "Invalid value", text)
        return "Orphan" if orphan else "Background"
    if policy not in (None, *get_args(Propagation.__value__)):
        text = f'"{policy}": supported values: "Foreground", "Background", "Orphan", "nil"'
        raise api_errors.invalid_option("delete", "propagationPolicy", "Unsupported value", text)
    return policy
