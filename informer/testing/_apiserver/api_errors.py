"""The API server's error responses. The `v1.Status` bodies are copied from Kubernetes 1.34."""

from collections.abc import Mapping, Sequence
from typing import Any

from informer._core.resource import Resource

Json = Mapping[str, Any]
Cause = tuple[str, str, str]
"""One validation error: the field path, the error type (such as `Forbidden`) and the message."""

NO_SUCH_RESOURCE = "the server could not find the requested resource"
_MODIFIED = "the object has been modified; please apply your changes to the latest version and try again"
_CONTINUE_EXPIRED = (
    "The provided continue parameter is too old to display a consistent list result. You can start a new list without the "
    "continue parameter, or use the continue token in this response to retrieve the remainder of the results. Continuing with "
    "the provided token results in an inconsistent list - objects that were created, modified, or deleted between the time "
    "the first chunk was returned and now may show up in the list."
)


class StatusError(Exception):
    """An API error with its Kubernetes `Status` body.

    The methods of `FakeCluster` and `FakeApiServer` raise it where a real server would reject the request. A
    `SubresourceHandler` can raise it to send an error response.

    Args:
        code: The HTTP status code.
        reason: The machine-readable reason, such as `NotFound`. It may be empty.
        message: The human-readable message.
        details: The `details` field of the Status.
        metadata: The `metadata` field of the Status.
        headers: Additional response headers, such as Retry-After.

    Attributes:
        code: The HTTP status code.
        reason: The machine-readable reason.
        body: The whole Status, as a dict.
        headers: The additional response headers.
    """

    __module__ = "informer.testing"  # the name in tracebacks

    code: int
    reason: str
    body: dict[str, Any]
    headers: dict[str, str]

    def __init__(
        self,
        code: int,
        reason: str,
        message: str,
        *,
        details: Json | None = None,
        metadata: Json | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(f"{code} {reason}: {message}")
        self.code = code
        self.reason = reason
        self.headers = dict(headers or {})
        self.body = status_body(code, reason, message, details=details, metadata=metadata)


def status_body(
    code: int, reason: str, message: str, *, details: Json | None = None, metadata: Json | None = None
) -> dict[str, Any]:
    """Build the `v1.Status` of a failure. Like the real server, omit an empty reason and absent details."""
    body: dict[str, Any] = {
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": dict(metadata or {}),
        "status": "Failure",
    }
    body["message"] = message
    if reason:
        body["reason"] = reason
    if details is not None:
        body["details"] = dict(details)
    body["code"] = code
    return body


def success(details: Json) -> dict[str, Any]:
    """Build the Status that is returned when a DELETE has removed the object."""
    return {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "details": dict(details)}


def group_resource(resource: Resource) -> str:
    """Format a resource as most error messages do: `widgets.example.test`, or `pods` for the core group."""
    return f"{resource.plural}.{resource.group}" if resource.group else resource.plural


def group_kind(resource: Resource, kind: str) -> str:
    """Format a kind as validation and precondition errors do: `Widget.example.test`."""
    return f"{kind}.{resource.group}" if resource.group else kind


def details(resource: Resource, name: str = "", *, kind: str = "", **more: Any) -> dict[str, Any]:
    """Build the `details` of a Status. Their `kind` field holds the resource's plural unless `kind` is given."""
    parts = {"name": name, "group": resource.group, "kind": kind or resource.plural}
    return {**{key: value for key, value in parts.items() if value}, **more}


def no_such_resource() -> StatusError:
    """404: the URL path is not served, for example because its CRD was deleted."""
    return StatusError(404, "NotFound", NO_SUCH_RESOURCE, details={})


def method_not_allowed() -> StatusError:
    """405: the URL path exists but does not support this HTTP method."""
    message = "the server does not allow this method on the requested resource"
    return StatusError(405, "MethodNotAllowed", message, details={})


def not_found(resource: Resource, name: str) -> StatusError:
    """404: no such object."""
    message = f'{group_resource(resource)} "{name}" not found'
    return StatusError(404, "NotFound", message, details=details(resource, name))


def already_exists(resource: Resource, name: str) -> StatusError:
    """409: the name is taken."""
    message = f'{group_resource(resource)} "{name}" already exists'
    return StatusError(409, "AlreadyExists", message, details=details(resource, name))


def generated_name_exists(resource: Resource, name: str) -> StatusError:
    """409: the name is taken, and the object has a `generateName`. The server sends this even if it has a name too."""
    why = "the server was not able to generate a unique name for the object"
    message = f'{group_resource(resource)} "{name}" already exists, {why}'
    about = {**details(resource, name), "retryAfterSeconds": 1}
    return StatusError(409, "AlreadyExists", message, details=about, headers={"Retry-After": "1"})


def conflict(resource: Resource, name: str, why: str = _MODIFIED, *, kind: str = "") -> StatusError:
    """409: a `resourceVersion` or UID precondition failed."""
    named = group_kind(resource, kind) if kind else group_resource(resource)
    message = f'Operation cannot be fulfilled on {named} "{name}": {why}'
    return StatusError(409, "Conflict", message, details=details(resource, name, kind=kind))


def bad_request(message: str) -> StatusError:
    """400: the request is malformed."""
    return StatusError(400, "BadRequest", message)


def no_name(name: str) -> StatusError:
    """400: the URL names an object, but the body has no `metadata.name`."""
    return bad_request(f"the name of the object ({name} based on URL) was undeterminable: name must be provided")


def invalid(resource: Resource, name: str, kind: str, faults: Sequence[Cause]) -> StatusError:
    """422: validation failed."""
    said = [f"{path}: {fault}: {text}" for path, fault, text in faults]
    text = said[0] if len(said) == 1 else f"[{', '.join(said)}]"
    message = f'{group_kind(resource, kind)} "{name}" is invalid: {text}'
    causes = [
        {"reason": _FAULTS.get(fault, "FieldValueInvalid"), "message": f"{fault}: {text}", "field": path}
        for path, fault, text in faults
    ]
    return StatusError(422, "Invalid", message, details=details(resource, name, kind=kind, causes=causes))


def undecodable(resource: Resource, kind: str, why: str) -> StatusError:
    """400: the body of a POST or PUT does not fit the kind."""
    return bad_request(f'{kind} in version "{resource.version}" cannot be handled as a {kind}: {why}')


def invalid_patch(text: str) -> StatusError:
    """422: the result of a patch does not fit the kind. The server names neither the kind nor the object."""
    cause = {"reason": "FieldValueInvalid", "message": f"Invalid value: {text}", "field": "patch"}
    return StatusError(422, "Invalid", f' "" is invalid: patch: {cause["message"]}', details={"causes": [cause]})


def null_object(resource: Resource, name: str, kind: str, field: str) -> StatusError:
    """422: an apply removed the last field of `spec` or `status`. That leaves null, which the schema forbids."""
    text = f'"null": {field if field == "spec" else ""} in body must be of type object: "null"'
    error = invalid(resource, name, kind, [(field, "Invalid value", text)])
    error.body["details"]["causes"][0]["reason"] = "FieldValueTypeInvalid"
    return error


_FAULTS = {
    "Duplicate value": "FieldValueDuplicate",
    "Forbidden": "FieldValueForbidden",
    "Required value": "FieldValueRequired",
    "Too long": "FieldValueTooLong",
    "Unsupported value": "FieldValueNotSupported",
}
_OPTIONS = Resource("meta.k8s.io", "v1", "options")


def invalid_options(faults: Sequence[Cause]) -> StatusError:
    """422: the query parameters of a LIST or WATCH are an invalid combination."""
    return invalid(_OPTIONS, "", "ListOptions", faults)


def invalid_option(verb: str, name: str, fault: str, text: str) -> StatusError:
    """422: an option of a write request, such as `fieldManager`, is missing or invalid."""
    return invalid(_OPTIONS, "", f"{verb.capitalize()}Options", [(name, fault, text)])


def namespace_terminating(resource: Resource, name: str, namespace: str) -> StatusError:
    """403: nothing can be created in a namespace that is being deleted."""
    message = (
        f'{group_resource(resource)} "{name}" is forbidden: '
        f"unable to create new content in namespace {namespace} because it is being terminated"
    )
    cause = {
        "reason": "NamespaceTerminating",
        "message": f"namespace {namespace} is being terminated",
        "field": "metadata.namespace",
    }
    return StatusError(403, "Forbidden", message, details=details(resource, name, causes=[cause]))


def unauthorized() -> StatusError:
    """401: the bearer token is not accepted."""
    return StatusError(401, "Unauthorized", "Unauthorized")


def forbidden(
    resource: Resource, name: str, verb: str, namespace: str, user: str, subresource: str = ""
) -> StatusError:
    """403: RBAC denies the request."""
    named = f' "{name}"' if name else ""
    what = f"{resource.plural}/{subresource}" if subresource else resource.plural
    scope = f'in the namespace "{namespace}"' if namespace else "at the cluster scope"
    message = (
        f'{group_resource(resource)}{named} is forbidden: User "{user}" cannot {verb} resource "{what}" '
        f'in API group "{resource.group}" {scope}'
    )
    return StatusError(403, "Forbidden", message, details=details(resource, name))


def watch_expired(version: int, oldest: int) -> StatusError:
    """410: the watch starts from a version that has been compacted."""
    return StatusError(410, "Expired", f"too old resource version: {version} ({oldest})")


def list_expired() -> StatusError:
    """410: the LIST requests an exact version that has been compacted."""
    return StatusError(410, "Expired", "The resourceVersion for the provided list is too old.")


def continue_expired(token: str) -> StatusError:
    """410: the continue token's snapshot was compacted. The Status offers a token to continue from the latest state."""
    return StatusError(410, "Expired", _CONTINUE_EXPIRED, metadata={"continue": token})


def version_too_large(version: int, current: int) -> StatusError:
    """504: the requested resource version is newer than the server's latest version."""
    causes = [{"reason": "ResourceVersionTooLarge", "message": "Too large resource version"}]
    return StatusError(
        504,
        "Timeout",
        f"Timeout: Too large resource version: {version}, current: {current}",
        details={"causes": causes, "retryAfterSeconds": 1},
        headers={"Retry-After": "1"},
    )
